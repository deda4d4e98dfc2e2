//! Collects timestamps on the disk that prove a minimum for the current time, to check the system clock against.

use std::path::Path;

use crate::host::clock;
use crate::host::fs::StoreError;
use crate::host::fs::disk::Disk;
use crate::node::facts::Facts;
use crate::node::inventory::{AuthorityState, ClockFacts, CredentialState, Witness};
use crate::node::location::{Observed, Place};
use crate::observe::ObserveOptions;
use crate::observe::reader::Reader;
use crate::pki::utc::Utc;

/// Returns the newest timestamp of each kind, newest first.
pub(super) fn facts(
    disk: &Disk,
    look: &ObserveOptions,
    reader: &Reader,
    authorities: &[AuthorityState],
    credentials: &[CredentialState],
    facts: &Facts,
) -> Result<ClockFacts, StoreError> {
    let mut witnesses = Vec::new();
    witnesses.extend(newest_file(reader));
    witnesses.extend(newest_certificate(
        authorities,
        credentials,
        disk.has_secrets(),
    ));
    let wal = facts
        .first("flag:etcd:data-dir")
        .map_or("/var/lib/etcd", |fact| &fact.value);
    let wal = Path::new(wal).join("member/wal");
    witnesses.extend(newest_below(disk, &wal, "last write of etcd")?);
    let runs = look.state_dir.join("runs");
    witnesses.extend(newest_below(disk, &runs, "last run of this tool")?);
    witnesses.sort_by_key(|witness| std::cmp::Reverse(witness.at));
    let hardware = if disk.is_live() {
        clock::rtc(disk)
    } else {
        None
    };
    Ok(ClockFacts {
        system: look.system,
        stated: look.stated,
        witnesses,
        hardware,
    })
}

fn newest_file(reader: &Reader) -> Option<Witness> {
    let objects = reader.objects();
    let newest = objects
        .iter()
        .filter(|(at, _)| matches!(at, Place::File(_)))
        .filter_map(|(at, seen)| Some((seen.present()?.meta.mtime.seconds, at)))
        .max_by_key(|(seconds, _)| *seconds)?;
    let source = format!("last change of {}", newest.1);
    Some(Witness {
        at: Utc::from_unix(newest.0),
        source,
        certificate: false,
    })
}

fn newest_certificate(
    authorities: &[AuthorityState],
    credentials: &[CredentialState],
    has_secrets: bool,
) -> Option<Witness> {
    // Whoever can write one file or Secret can put a certificate with any date there.
    let own = authorities
        .iter()
        .filter(|ca| !ca.may_be_planted && (!has_secrets || ca.pairs() == Some(true)));
    let cas = own.clone().filter_map(|a| Some((&a.id, a.cert()?)));
    let is_signed = |leaf: &&CredentialState| {
        leaf.anchor.is_some() && !leaf.may_be_planted && own.clone().any(|ca| ca.id == leaf.signer)
    };
    let leaves = credentials.iter().filter(is_signed);
    let leaves = leaves.filter_map(|c| Some((&c.id, c.cert()?)));
    let (id, cert) = cas.chain(leaves).max_by_key(|(_, cert)| cert.not_before)?;
    let source = format!("beginning of {id}");
    Some(Witness {
        at: cert.not_before,
        source,
        certificate: true,
    })
}

fn newest_below(disk: &Disk, dir: &Path, source: &str) -> Result<Option<Witness>, StoreError> {
    let mut newest: Option<i64> = None;
    let listed = match disk.list(dir) {
        // The account of etcd can put anything in the place of its directory.
        Err(StoreError::List { .. } | StoreError::TooMany { .. }) => Vec::new(),
        other => other?,
    };
    for (name, _) in listed {
        if let Observed::Present(meta) = disk.metadata(&dir.join(name))? {
            newest = newest.max(Some(meta.mtime.seconds));
        }
    }
    let witness = |seconds| Witness {
        at: Utc::from_unix(seconds),
        source: source.to_owned(),
        certificate: false,
    };
    Ok(newest.map(witness))
}
