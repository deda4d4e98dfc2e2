//! Collects the facts about a node's certificates that the files of a handover need.

use serde::Serialize;

use crate::diagnose::defect::{self, Intermediate};
use crate::diagnose::listing::RowKind;
use crate::node::inventory::{AuthorityState, CredentialState, Inventory, Placement};
use crate::node::profile::Profile;
use crate::pki::cert::Cert;
use crate::pki::digest::Digest;
use crate::pki::utc::Utc;

/// A group of handover files.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Part {
    Alerts,
    /// A systemd timer that refreshes the metrics for the alerts.
    Timer,
    /// Calendar entries.
    Reminders,
    /// One page with all expiries.
    Calendar,
    CertManager,
    Kubeadm,
    /// A systemd timer that renews certificates.
    Renewal,
}

/// Why a part is of no use for a cluster.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Misfit {
    #[error("the key of a CA is not on this node")]
    NoCaKey,
    #[error("this node has no serving certificate")]
    NoServingCert,
    /// Contains the profile's name.
    #[error("the profile {0} is not a control plane of kubeadm")]
    NotKubeadm(String),
}

impl Part {
    /// Every part, in the order of the README.
    pub const ALL: [Self; 7] = [
        Self::Calendar,
        Self::Reminders,
        Self::Alerts,
        Self::Timer,
        Self::Renewal,
        Self::Kubeadm,
        Self::CertManager,
    ];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Alerts => "alerts",
            Self::Timer => "timer",
            Self::Reminders => "ics",
            Self::Calendar => "calendar",
            Self::CertManager => "cert-manager",
            Self::Kubeadm => "kubeadm",
            Self::Renewal => "renewal",
        }
    }

    /// Checks whether the part is useful for the cluster.
    pub fn fits(self, cluster: &Cluster) -> Result<(), Misfit> {
        match self {
            Self::CertManager if cluster.serving.is_empty() => Err(Misfit::NoServingCert),
            Self::Kubeadm if !cluster.kubeadm => Err(Misfit::NotKubeadm(cluster.profile.clone())),
            Self::Renewal if !cluster.has_ca_keys => Err(Misfit::NoCaKey),
            _ => Ok(()),
        }
    }
}

/// The facts for the handover files. None is secret.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub node: String,
    /// The node's unique id.
    pub id: Digest,
    /// The URL of the API server.
    pub server: Option<String>,
    /// The version of the API server, such as `v1.34.4`.
    pub version: Option<String>,
    /// The profile's name.
    pub profile: String,
    /// Whether the control plane runs as static pods, as kubeadm sets it up.
    pub kubeadm: bool,
    /// Whether the keys of all CAs that signed the node's certificates are on this node.
    pub has_ca_keys: bool,
    /// The time of the inspection.
    pub at: Utc,
    /// All certificates in the profile's order, CAs first.
    pub ends: Vec<End>,
    /// Serving certificates in the profile's order, without duplicates.
    pub serving: Vec<Serving>,
}

/// A certificate with its expiry.
#[derive(Clone, Debug, Serialize)]
pub struct End {
    /// The id in the profile.
    pub id: String,
    pub path: String,
    pub kind: RowKind,
    /// First second of validity.
    pub not_before: Utc,
    /// Last second of validity.
    pub not_after: Utc,
    /// What fails when the certificate expires, as a sentence fragment.
    pub breaks: String,
    /// The command or component that renews the certificate.
    pub mend: String,
}

/// Certificates that expire within a day of each other.
#[derive(Clone, Debug)]
pub struct Group<'a> {
    /// The first expiry.
    pub at: Utc,
    /// The certificates; at least one.
    pub ends: Vec<&'a End>,
}

#[derive(Clone, Debug)]
pub struct Serving {
    /// The id in the profile.
    pub id: String,
    pub cert: Cert,
}

impl Cluster {
    /// Collects the facts. `version` is that of the API server.
    pub fn of(inventory: &Inventory, profile: &Profile, version: Option<String>) -> Self {
        let authorities = inventory.authorities.iter();
        let authorities = authorities.filter_map(|a| end_of_authority(a, profile));
        let intermediates = defect::intermediates(inventory).into_iter();
        let authorities = authorities.chain(intermediates.map(end_of_intermediate));
        let credentials = inventory.credentials.iter();
        let credentials = credentials.filter_map(|c| end_of_credential(c, inventory, profile));
        let apiserver = profile.component.get("kube-apiserver");
        Self {
            node: inventory.node_name().unwrap_or("this node").to_owned(),
            id: inventory.node.id,
            server: server(inventory, profile),
            version,
            profile: profile.name.clone(),
            kubeadm: apiserver.is_some_and(|component| component.manifest.is_some()),
            has_ca_keys: has_ca_keys(inventory),
            at: inventory.at,
            ends: authorities.chain(credentials).collect(),
            serving: serving(inventory),
        }
    }

    /// The minor version: 34 for `v1.34.4`.
    pub fn minor(&self) -> Option<u32> {
        let minor = self.version.as_ref()?.strip_prefix("v1.")?;
        minor.split('.').next()?.parse().ok()
    }

    /// The validity of the API server's certificate, else the longest validity of any leaf.
    pub fn leaf_validity(&self) -> Option<i64> {
        let leaves = || self.ends.iter().filter(|end| !end.is_ca());
        let apiserver = leaves().find(|end| end.id == "apiserver");
        let validity = apiserver.map(End::validity);
        validity.or_else(|| leaves().map(End::validity).max())
    }

    /// The validity of the CA that ends first.
    pub fn ca_validity(&self) -> Option<i64> {
        let authorities = self.ends.iter().filter(|end| end.is_ca());
        let first = authorities.min_by_key(|end| end.not_after);
        first.map(End::validity)
    }
}

impl End {
    pub fn is_ca(&self) -> bool {
        self.kind == RowKind::Ca
    }

    pub fn validity(&self) -> i64 {
        self.not_after.since(self.not_before)
    }

    /// Whether `other`, which expires later, belongs into the same group.
    fn ends_with(&self, other: &Self) -> bool {
        self.is_ca() == other.is_ca() && other.not_after.since(self.not_after) < Utc::DAY
    }
}

/// Groups certificates that expire within a day, because certificates that are issued together expire together. CA groups come
/// first, then by date. Within a group the profile's order stays.
pub fn groups<'a>(ends: &'a [End]) -> Vec<Group<'a>> {
    let mut sorted: Vec<(usize, &'a End)> = ends.iter().enumerate().collect();
    sorted.sort_by_key(|(rank, end)| (!end.is_ca(), end.not_after, *rank));
    let mut groups: Vec<Vec<(usize, &'a End)>> = Vec::new();
    for (rank, end) in sorted {
        match groups.last_mut() {
            Some(group) if group[0].1.ends_with(end) => group.push((rank, end)),
            _ => groups.push(vec![(rank, end)]),
        }
    }
    let group = |mut members: Vec<(usize, &'a End)>| {
        let at = members[0].1.not_after;
        members.sort_by_key(|(rank, _)| *rank);
        Group {
            at,
            ends: members.into_iter().map(|(_, end)| end).collect(),
        }
    };
    groups.into_iter().map(group).collect()
}

fn end_of_authority(authority: &AuthorityState, profile: &Profile) -> Option<End> {
    let cert = authority.cert()?;
    let mend = match authority.pairs() {
        Some(true) if cert.self_issued() => "rescue-kit ca renew",
        Some(true) => "rescue-kit ca rotate trust --from DIR",
        _ => "rescue-kit run --ca-from DIR",
    };
    let breaks = profile.authority.get(&authority.id).map(|a| &a.breaks);
    Some(End {
        id: authority.id.clone(),
        path: authority.cert_path.display().to_string(),
        kind: RowKind::Ca,
        not_before: cert.not_before,
        not_after: cert.not_after,
        breaks: breaks.cloned().unwrap_or_default(),
        mend: mend.to_owned(),
    })
}

fn end_of_intermediate(ca: Intermediate) -> End {
    End {
        id: ca.id,
        path: ca.leaf.path().display().to_string(),
        kind: RowKind::Ca,
        not_before: ca.cert.not_before,
        not_after: ca.cert.not_after,
        breaks: "all certificates that this intermediate CA signed are refused".to_owned(),
        mend: "rescue-kit csr generate --out DIR".to_owned(),
    }
}

fn end_of_credential(
    credential: &CredentialState,
    inventory: &Inventory,
    profile: &Profile,
) -> Option<End> {
    let holder = match &credential.placement {
        Placement::Delegated { to, .. } => inventory.credential(to)?,
        _ => credential,
    };
    let cert = holder.cert()?;
    let kind = match &credential.placement {
        Placement::Delegated { .. } | Placement::Embedded { .. } | Placement::Referenced { .. } => {
            RowKind::Kubeconfig
        },
        Placement::Pem { .. } => RowKind::Kubelet,
        Placement::Pair { .. } => RowKind::Leaf,
    };
    let has_ca_key = |id: &str| inventory.authority(id)?.pairs();
    let mend = match &holder.placement {
        _ if credential.external => "its external issuer",
        // With an expired certificate the kubelet exits at start and cannot renew it.
        Placement::Pem { .. } if cert.not_after >= inventory.at => "the kubelet itself",
        _ if has_ca_key(&holder.signer) == Some(true) => "rescue-kit run",
        _ => "rescue-kit csr generate --out DIR",
    };
    let breaks = profile.credential.get(&credential.id).map(|c| &c.breaks);
    Some(End {
        id: credential.id.clone(),
        path: credential.path().display().to_string(),
        kind,
        not_before: cert.not_before,
        not_after: cert.not_after,
        breaks: breaks.cloned().unwrap_or_default(),
        mend: mend.to_owned(),
    })
}

/// The server in the administrator's kubeconfig, else in any other kubeconfig.
fn server(inventory: &Inventory, profile: &Profile) -> Option<String> {
    let mut admins = profile.admin.iter();
    let own = admins.find_map(|id| {
        let kubeconfig = inventory.credential(id)?.kubeconfig.as_ref()?;
        kubeconfig.server.clone()
    });
    own.or_else(|| Some(inventory.facts.first("kubeconfig")?.value.clone()))
}

fn has_ca_keys(inventory: &Inventory) -> bool {
    let credentials = inventory.credentials.iter();
    let mut own = credentials.filter(|c| !c.external && c.cert().is_some());
    own.all(|credential| {
        let authority = inventory.authority(&credential.signer);
        authority.is_some_and(|authority| authority.pairs() == Some(true))
    })
}

fn serving(inventory: &Inventory) -> Vec<Serving> {
    let credentials = inventory.credentials.iter();
    let servers = credentials.filter_map(|credential| {
        let cert = credential.cert()?;
        let own = matches!(credential.placement, Placement::Pair { .. })
            && credential.shares.is_none()
            && !credential.external
            && !credential.may_be_planted;
        let serves = cert
            .extended_usages
            .iter()
            .any(|usage| usage == "serverAuth");
        // etcd's client certificates may have the usage `serverAuth` too, but they have no names.
        (own && serves && !cert.sans.is_empty()).then(|| Serving {
            id: credential.id.clone(),
            cert: cert.clone(),
        })
    });
    servers.collect()
}
