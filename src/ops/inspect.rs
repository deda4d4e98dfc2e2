//! `inspect`: lists the node's certificates and what is broken, with the first cause.

use crate::diagnose::defect::RenewBefore;
use crate::diagnose::finding::{self, Code, Finding, Severity};
use crate::diagnose::remedy::Remedy;
use crate::host::fs::StoreError;
use crate::node::inventory::Inventory;
use crate::observe::Depth;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::verify::verdict;

pub struct Inspection {
    pub inventory: Inventory,
    pub findings: Vec<Finding>,
    /// The finding that explains the others.
    pub cause: Option<String>,
    /// Why the running node is not well.
    pub failure: Option<String>,
}

pub fn inspect_node(target: &Target, renew_before: RenewBefore) -> Result<Inspection, StoreError> {
    let inventory = target.observe(true, Depth::Running)?;
    let mut findings = finding::findings(&inventory, &target.profile, renew_before);
    let left = runs::left_open(target)?;
    if let Some((run, remedy)) = left.half_way {
        // A new run would be refused, and the end of this one restarts the components.
        for finding in findings
            .iter_mut()
            .filter(|one| one.remedy == Remedy::Restart)
        {
            finding.remedy = remedy.clone();
        }
        findings.push(Finding::of_unfinished(&run, remedy));
    }
    let now = inventory.at;
    let active = left.standing.iter();
    findings.extend(active.map(|grant| Finding::of_active_grant(grant, now)));
    let failure = verdict::failure(&inventory, &target.profile);
    // The exit code, the metrics and the page of all hosts know only findings. The metrics leave out those about disks.
    let reports_it = |one: &Finding| {
        one.severity == Severity::Critical && one.code != Code::Disk
            || matches!(one.code, Code::Unwell | Code::Peer)
            || failure.as_ref() == Some(&one.text)
    };
    if !findings.iter().any(reports_it) {
        findings.extend(failure.clone().map(Finding::of_failure));
    }
    finding::sort(&mut findings, &target.profile);
    let cause = finding::cause(&findings, &target.profile);
    Ok(Inspection {
        inventory,
        findings,
        cause,
        failure,
    })
}
