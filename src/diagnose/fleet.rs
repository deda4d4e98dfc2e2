//! Compares the results of `inspect` from all nodes of a cluster: which are broken, and which do not fit together.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::diagnose::defect::span;
use crate::diagnose::finding::Severity;
use crate::diagnose::listing::{Row, RowKind};
use crate::node::inventory::KeyPairState;
use crate::pki::digest::Digest;
use crate::pki::name::{json_fault, printable, word};
use crate::pki::utc::Utc;

/// How many hosts a sentence names.
const FEW: usize = 4;
/// The length of a reason that is no result, in characters.
const LONGEST: usize = 300;

/// What `inspect --output json` printed on a host.
#[derive(Clone, Debug, Deserialize)]
pub struct Seen {
    at: Utc,
    cause: Option<String>,
    certificates: Vec<Row>,
    #[serde(default)]
    key_pairs: Vec<KeyPairState>,
    findings: Vec<Noted>,
}

impl Seen {
    /// Drops what no comparison needs, and shortens what is shown. A list of empty texts takes ten times its size in memory.
    fn without_lists(mut self) -> Self {
        for noted in &mut self.findings {
            noted.text = format!("{:.1000}", noted.text);
        }
        for row in &mut self.certificates {
            row.id = format!("{:.300}", row.id);
            (row.sans, row.missing_sans, row.advised_sans, row.defects) = Default::default();
        }
        self
    }
}

#[derive(Clone, Debug, Deserialize)]
struct Noted {
    severity: Severity,
    text: String,
}

/// A host by the name of its file, and its result, or why there is none.
pub type Recorded = (String, Result<Seen, String>);

/// The nodes of a cluster.
#[derive(Debug, Serialize)]
pub struct Fleet {
    /// How many hosts are in each state.
    pub counts: BTreeMap<State, usize>,
    /// The certificate that expires next.
    pub next: Option<Expiry>,
    pub conflicts: Vec<Conflict>,
    /// The worst first.
    pub hosts: Vec<Host>,
}

#[derive(Debug, Serialize)]
pub struct Host {
    pub name: String,
    pub state: State,
    /// The first cause, or why there is no result.
    pub why: Option<String>,
    /// Its certificate that expires first, or has expired.
    pub next: Option<Expiry>,
    /// When it was inspected.
    pub at: Option<Utc>,
}

/// The state of a host, the worst first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Broken,
    /// There is no result: the host was not reached, or `inspect` failed there.
    Unknown,
    Attention,
    Ok,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Expiry {
    pub host: String,
    /// The certificate's id.
    pub id: String,
    pub not_after: Utc,
    /// Negative after expiry.
    pub residual_seconds: i64,
}

/// Hosts that do not fit together.
#[derive(Debug, Eq, PartialEq, Serialize)]
pub struct Conflict {
    pub kind: ConflictKind,
    /// The ids of the CAs, key pairs or certificates.
    pub ids: Vec<String>,
    /// The hosts, by what they have; the largest group first.
    pub groups: Vec<Vec<String>>,
}

/// A conflict about one id.
type Found = (ConflictKind, Vec<Vec<String>>, String);

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ConflictKind {
    /// Their CAs have different keys.
    OtherCa,
    /// Service-account tokens of some are refused by others.
    TokenKey,
    /// They have the same certificate, which is for one node.
    SameCertificate,
    /// Their CA was renewed with its key, but not on all of them.
    OtherCaCertificate,
}

impl ConflictKind {
    pub const ALL: [Self; 4] = [
        Self::OtherCa,
        Self::TokenKey,
        Self::SameCertificate,
        Self::OtherCaCertificate,
    ];

    /// The name in metrics.
    pub fn word(self) -> &'static str {
        match self {
            Self::OtherCa => "other_ca",
            Self::TokenKey => "token_key",
            Self::SameCertificate => "same_certificate",
            Self::OtherCaCertificate => "other_ca_certificate",
        }
    }
}

/// Reads a host's file: the JSON of `inspect`, or any text that says why there is none.
pub fn recorded(text: &[u8]) -> Result<Seen, String> {
    #[derive(Deserialize)]
    struct Failed {
        error: Reported,
    }
    #[derive(Deserialize)]
    struct Reported {
        text: String,
    }
    if let Ok(Failed { error }) = serde_json::from_slice(text) {
        return Err(shortened(&error.text));
    }
    let seen = serde_json::from_slice(text).map(Seen::without_lists);
    seen.map_err(|error| {
        let text = String::from_utf8_lossy(text);
        match text.trim() {
            "" => "has no result".to_owned(),
            json if json.starts_with('{') => {
                format!("has no result of `inspect`: {}", json_fault(&error))
            },
            pem if pem.contains("-----BEGIN") => "has PEM instead of a result".to_owned(),
            reason => shortened(reason),
        }
    })
}

fn shortened(text: &str) -> String {
    printable(
        &text
            .replace('\n', " ")
            .chars()
            .take(LONGEST)
            .collect::<String>(),
    )
}

impl Fleet {
    pub fn of(recorded: &[Recorded], now: Utc) -> Self {
        let mut hosts: Vec<Host> = recorded.iter().map(|host| Host::of(host, now)).collect();
        let expires = |host: &Host| host.next.as_ref().map(|next| next.not_after);
        hosts.sort_by_cached_key(|host| {
            let at = expires(host);
            (host.state, at.is_none(), at, host.name.clone())
        });
        let mut counts = BTreeMap::new();
        for host in &hosts {
            *counts.entry(host.state).or_default() += 1;
        }
        let seen: Vec<(&str, &Seen)> = recorded
            .iter()
            .filter_map(|(name, seen)| Some((name.as_str(), seen.as_ref().ok()?)))
            .collect();
        let all = seen
            .iter()
            .flat_map(|(name, seen)| expiries(name, seen, now));
        let next = all.filter(|next| next.residual_seconds > 0);
        let found = other_cas(&seen).into_iter().chain(token_keys(&seen));
        let mut conflicts: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for (kind, groups, id) in found.chain(same_certificates(&seen)) {
            conflicts.entry((kind, groups)).or_default().push(id);
        }
        let conflicts = conflicts.into_iter();
        Self {
            counts,
            next: next.min_by_key(|next| next.not_after),
            conflicts: conflicts
                .map(|((kind, groups), ids)| Conflict { kind, ids, groups })
                .collect(),
            hosts,
        }
    }

    pub fn is_well(&self) -> bool {
        self.conflicts.is_empty() && self.hosts.iter().all(|host| host.state == State::Ok)
    }
}

impl Host {
    fn of((name, seen): &Recorded, now: Utc) -> Self {
        let host = |state, why, next, at| Self {
            name: name.clone(),
            state,
            why,
            next,
            at,
        };
        let seen = match seen {
            Ok(seen) => seen,
            Err(why) => return host(State::Unknown, Some(why.clone()), None, None),
        };
        let next = expiries(name, seen, now).min_by_key(|next| next.not_after);
        let worst = seen.findings.iter().min_by_key(|noted| noted.severity);
        let mut state = match worst.map(|noted| noted.severity) {
            Some(Severity::Critical) => State::Broken,
            Some(Severity::Warning) => State::Attention,
            Some(Severity::Info) | None => State::Ok,
        };
        let first = worst.filter(|_| state != State::Ok);
        let cause = seen.cause.as_ref().map(|cause| format!("{cause:.1000}"));
        let mut why = cause.or_else(|| Some(first?.text.clone()));
        // The result may be old.
        if let Some(next) = next.as_ref().filter(|next| next.residual_seconds <= 0)
            && state != State::Broken
        {
            state = State::Broken;
            why = Some(format!("{} expired since", next.id));
        }
        let age = now.since(seen.at);
        if age > 7 * Utc::DAY && state == State::Ok {
            state = State::Attention;
        }
        let old = (age > 7 * Utc::DAY).then(|| format!("inspected {} ago", span(age)));
        let told: Vec<String> = why.into_iter().chain(old).collect();
        let why = Some(told.join("; ")).filter(|told| !told.is_empty());
        host(state, why, next, Some(seen.at))
    }
}

/// The certificates of the node's layout. Those outside of it have a path as their id.
fn of_layout(seen: &Seen) -> impl Iterator<Item = &Row> {
    let rows = seen.certificates.iter();
    rows.filter(|row| !row.id.starts_with('/'))
}

fn expiries<'a>(host: &'a str, seen: &'a Seen, now: Utc) -> impl Iterator<Item = Expiry> + 'a {
    of_layout(seen).filter_map(move |row| {
        let not_after = row.not_after?;
        Some(Expiry {
            host: host.to_owned(),
            id: row.id.clone(),
            not_after,
            residual_seconds: not_after.since(now),
        })
    })
}

/// What the hosts have, by id. Of each host, only the first with an id counts: a hostile one could name a CA many times, and be the
/// majority.
fn by_id<'a, T>(
    seen: &[(&'a str, &'a Seen)],
    has: impl Fn(&'a Seen) -> Vec<(&'a str, &'a T)>,
) -> BTreeMap<&'a str, Vec<(&'a str, &'a T)>> {
    let mut all: BTreeMap<&str, Vec<(&str, &T)>> = BTreeMap::new();
    for (host, seen) in seen {
        for (id, one) in has(seen) {
            let others = all.entry(id).or_default();
            if others.last().is_none_or(|(last, _)| last != host) {
                others.push((host, one));
            }
        }
    }
    all
}

/// CAs with the same id that differ between hosts.
fn other_cas(seen: &[(&str, &Seen)]) -> Vec<Found> {
    let cas = by_id(seen, |seen| {
        let cas = of_layout(seen).filter(|row| row.kind == RowKind::Ca);
        cas.map(|row| (row.id.as_str(), row)).collect()
    });
    let found = |(id, rows): (&str, Vec<(&str, &Row)>)| {
        let keys = groups(
            rows.iter()
                .filter_map(|(host, row)| Some((row.spki_sha256?, *host))),
        );
        // A host with another key must not hide a difference between the others.
        let mut of_key: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (_, row) in &rows {
            of_key
                .entry(row.spki_sha256)
                .or_default()
                .insert(row.sha256);
        }
        let differs = |row: &Row| of_key[&row.spki_sha256].len() > 1;
        let renewed = rows.iter().filter(|(_, row)| differs(row));
        let certs = groups(renewed.filter_map(|(host, row)| Some((row.sha256?, *host))));
        [
            (ConflictKind::OtherCa, keys, id.to_owned()),
            (ConflictKind::OtherCaCertificate, certs, id.to_owned()),
        ]
    };
    cas.into_iter()
        .flat_map(found)
        .filter(|(_, groups, _)| groups.len() > 1)
        .collect()
}

/// Hosts with different service-account keys, if the API server of one refuses the tokens that another signs. During a rotation,
/// all accept both keys.
fn token_keys(seen: &[(&str, &Seen)]) -> Vec<Found> {
    let pairs = by_id(seen, |seen| {
        let pairs = seen.key_pairs.iter();
        pairs.map(|pair| (pair.id.as_str(), pair)).collect()
    });
    let found = |(id, pairs): (&str, Vec<(&str, &KeyPairState)>)| {
        let signing = pairs.iter().filter_map(|(_, pair)| pair.private.present());
        let signing: BTreeSet<Digest> = signing.map(|key| key.public).collect();
        let accepts_all = |(_, pair): &(&str, &KeyPairState)| {
            pair.public.present().is_none_or(|own| {
                let accepted = pair.trusted_keys().into_iter().chain([*own]);
                signing.is_subset(&accepted.collect())
            })
        };
        if pairs.iter().all(accepts_all) {
            return None;
        }
        let keys = pairs.iter().filter_map(|(host, pair)| {
            let signs = pair.private.present().map(|key| key.public);
            Some((pair.public.present().copied().or(signs)?, *host))
        });
        Some((ConflictKind::TokenKey, groups(keys), id.to_owned()))
    };
    pairs.into_iter().filter_map(found).collect()
}

/// Hosts with the same certificate of a node. Administrators copy kubeconfigs on purpose.
fn same_certificates(seen: &[(&str, &Seen)]) -> Vec<Found> {
    let mut holders: BTreeMap<(&str, Digest), BTreeSet<&str>> = BTreeMap::new();
    for (host, seen) in seen {
        for row in of_layout(seen) {
            let is_kubelet = |name: &String| name.contains("CN=system:node:");
            let is_of_node = match row.kind {
                RowKind::Ca => false,
                RowKind::Kubeconfig => row.subject.iter().any(is_kubelet),
                RowKind::Kubelet | RowKind::Leaf => true,
            };
            if let Some(digest) = row.sha256.filter(|_| is_of_node) {
                holders.entry((&row.id, digest)).or_default().insert(host);
            }
        }
    }
    let shared = holders.into_iter().filter(|(_, hosts)| hosts.len() > 1);
    let found = |((id, _), hosts): ((&str, Digest), BTreeSet<&str>)| {
        let hosts = hosts.into_iter().map(str::to_owned).collect();
        (ConflictKind::SameCertificate, vec![hosts], id.to_owned())
    };
    shared.map(found).collect()
}

/// The hosts by value, the largest group first.
fn groups<'a>(values: impl Iterator<Item = (Digest, &'a str)>) -> Vec<Vec<String>> {
    let mut groups: BTreeMap<Digest, Vec<String>> = BTreeMap::new();
    for (value, host) in values {
        groups.entry(value).or_default().push(host.to_owned());
    }
    let mut groups: Vec<Vec<String>> = groups.into_values().collect();
    groups.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
    groups
}

impl Conflict {
    /// One sentence.
    pub fn text(&self) -> String {
        let ids = printable(&self.ids.join(", "));
        let most = few(self.groups.iter().take(1).flatten());
        let others = few(self.groups.iter().skip(1).flatten());
        match self.kind {
            ConflictKind::OtherCa => format!("{others}: another CA than {most} ({ids})"),
            ConflictKind::OtherCaCertificate => {
                format!("{others}: another certificate of the same CA than {most} ({ids})")
            },
            ConflictKind::SameCertificate => format!("{most}: the same certificate ({ids})"),
            ConflictKind::TokenKey => format!(
                "{others}: another service-account key than {most} ({ids}), and tokens are refused"
            ),
        }
    }

    /// What to do.
    pub fn hint(&self) -> &'static str {
        match self.kind {
            ConflictKind::OtherCa => {
                "to see how far the rotation is on each host: rescue-kit ca rotate"
            },
            ConflictKind::OtherCaCertificate => {
                "where the CA was renewed: rescue-kit ca export --out DIR; on the others: rescue-kit run --ca-from DIR"
            },
            ConflictKind::SameCertificate => {
                "on all but the node that it is for: rescue-kit run --all --only ID"
            },
            ConflictKind::TokenKey => {
                "to see how far the rotation is on each host: rescue-kit sa rotate; without a rotation, compare sha256sum of sa.pub on the control planes, and copy sa.key and sa.pub of one to the others, encrypted on the way, but never to a worker"
            },
        }
    }
}

/// The first few hosts, and how many others.
fn few<'a>(hosts: impl Iterator<Item = &'a String>) -> String {
    let hosts: Vec<String> = hosts.map(|host| word(host)).collect();
    let (first, others) = hosts.split_at(hosts.len().min(FEW));
    let names = first.join(", ");
    match others.len() {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

impl State {
    pub fn word(self) -> &'static str {
        match self {
            Self::Broken => "broken",
            Self::Unknown => "unknown",
            Self::Attention => "attention",
            Self::Ok => "ok",
        }
    }
}

impl Expiry {
    /// When, relative to the time of the report.
    pub fn when(&self) -> String {
        match self.residual_seconds {
            past @ ..=0 => format!("expired {} ago", span(-past)),
            left => format!("expires in {}", span(left)),
        }
    }
}
