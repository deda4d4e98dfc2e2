//! Finds a Node whose range for pods is outside of the cluster's. A node can register with any range. A controller manager that
//! allocates the ranges then goes on running, but exits at every later start (kubernetes/kubernetes,
//! `pkg/controller/nodeipam/ipam/range_allocator.go`, `occupyCIDRs`).

use std::net::IpAddr;

use serde::Deserialize;

use crate::host::kube::{Kube, KubeError};
use crate::node::facts::Facts;
use crate::node::kubeconfig::KUBECTL;
use crate::node::live_state::{Obstacle, ObstacleKind};
use crate::pki::name::{quoted, word};

/// `--cluster-cidr`, if the controller manager allocates the ranges from it.
fn of_cluster(facts: &Facts) -> Option<Vec<Range>> {
    let flag = |name: &str| {
        let fact = facts.first(&format!("flag:kube-controller-manager:{name}"))?;
        Some(fact.value.as_str())
    };
    let is_off = |all: &str| all.contains("-nodeipam") || all.contains("-node-ipam");
    let allocates = ["1", "t", "true"].contains(&&*flag("allocate-node-cidrs")?.to_lowercase())
        && flag("cidr-allocator-type").is_none_or(|kind| kind == "RangeAllocator")
        && !flag("controllers").is_some_and(is_off);
    Range::list(flag("cluster-cidr").filter(|_| allocates)?)
}

/// The obstacle for the first such Node, which counts even if the list cannot be read to its end.
pub(crate) fn obstacle(kube: &Kube, facts: &Facts) -> Result<Option<Obstacle>, KubeError> {
    let Some(of_cluster) = of_cluster(facts) else {
        return Ok(None);
    };
    let mut found = None;
    let listed = kube.each_as("/api/v1/nodes", &mut |node| {
        found = found.take().or_else(|| of_node(node, &of_cluster));
    });
    match found {
        None => listed.map(|()| None),
        found => Ok(found),
    }
}

/// Only these fields are read: a node can fill the others with countless objects.
#[derive(Deserialize)]
struct Node {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
}

#[derive(Deserialize)]
struct Spec {
    #[serde(rename = "podCIDRs")]
    ranges: Option<Vec<String>>,
}

fn of_node(node: &Node, of_cluster: &[Range]) -> Option<Obstacle> {
    let own = node.spec.ranges.iter().flatten();
    let (_, range) = own.enumerate().find(|(index, range)| {
        let both = Range::parse(range).zip(of_cluster.get(*index));
        !both.is_some_and(|(range, cluster)| range.overlaps(cluster))
    })?;
    let name = &node.metadata.name;
    Some(Obstacle {
        kind: ObstacleKind::Node,
        subject: "nodes".to_owned(),
        text: format!(
            "the Node {} has the pod range {}, which is outside of --cluster-cidr, so the controller manager exits at its start",
            word(name),
            word(range)
        ),
        hint: format!(
            "unless that flag is wrong, keep that node from the API server, then: \
             {KUBECTL} patch node {node} --type=merge -p '{{\"metadata\":{{\"finalizers\":null}}}}', then: {KUBECTL} delete node {node} --wait=false; \
             if the Node stays: rescue-kit explain RK0026",
            node = quoted(name)
        ),
    })
}

struct Range {
    is_ipv4: bool,
    /// The address in the highest bits.
    bits: u128,
    length: u32,
}

impl Range {
    fn list(text: &str) -> Option<Vec<Self>> {
        text.split(',').map(Self::parse).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let (address, length) = text.trim().split_once('/')?;
        let address: IpAddr = address.parse().ok()?;
        Some(Self {
            is_ipv4: address.is_ipv4(),
            bits: match address {
                IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
                IpAddr::V6(address) => address.to_bits(),
            },
            length: length.parse().ok()?,
        })
    }

    fn overlaps(&self, other: &Self) -> bool {
        let common = (self.bits ^ other.bits).leading_zeros();
        self.is_ipv4 == other.is_ipv4 && common >= self.length.min(other.length)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_range_of_a_node_must_overlap_that_of_the_cluster_at_its_position() {
        let (one, two) = ("10.244.0.0/16", "10.244.0.0/16,fd00::/48");
        for (own, of_cluster, is_foreign) in [
            (json!(null), one, false),
            (json!(["10.244.255.0/24"]), one, false),
            (json!(["10.0.0.0/8"]), one, false),
            (json!(["10.244.1.0/24", "fd00:0:0:1::/64"]), two, false),
            (json!(["10.244.1.0/24"]), two, false),
            (json!(["10.245.0.0/24"]), one, true),
            (json!(["af4::/64"]), one, true),
            (json!(["10.244.1.0/24", "fd00::/64"]), one, true),
            (json!(["fd00::/64", "10.244.1.0/24"]), two, true),
        ] {
            let node = json!({ "metadata": { "name": "w1" }, "spec": { "podCIDRs": own } });
            let node = serde_json::from_value(node).unwrap();
            let of_cluster = Range::list(of_cluster).unwrap();
            assert_eq!(of_node(&node, &of_cluster).is_some(), is_foreign, "{own}");
        }
    }
}
