//! Decides which certificate requests a CA signs.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use crate::node::profile::{Create, Credential, Profile};
use crate::node::template;
use crate::pki::cert_template::Usage;
use crate::pki::csr::Request;
use crate::pki::name::{item, word};
use crate::pki::san::San;
use crate::plan::csr_folder::{Asks, Entry};

/// The beginning of a kubelet's user name, and of no other.
const KUBELET: &str = "system:node:";

/// How many characters of a request a refusal quotes.
const MOST_SHOWN: usize = 1000;

/// The extensions whose content decides whether a request is signed, and those of company CAs that open nothing: the key's identifier,
/// revocation lists, policies and the address of the CA.
const CHECKED: [&str; 8] = [
    "1.3.6.1.5.5.7.1.1",
    "2.5.29.14",
    "2.5.29.15",
    "2.5.29.17",
    "2.5.29.19",
    "2.5.29.31",
    "2.5.29.32",
    "2.5.29.37",
];

/// The CA owner's rules, in addition to the profile.
#[derive(Clone, Debug, Default)]
pub struct Terms {
    /// Patterns for common names, groups and alternative names, in which `*` matches any text. Empty allows all names.
    pub names: Vec<String>,
    /// Usages to allow besides those in the profile.
    pub usages: Vec<Usage>,
    /// User names and groups to allow besides those in the profile.
    pub subjects: Vec<String>,
    pub of_api_server: ApiServerNames,
}

/// The names in the API server's certificate, as far as the signer knows them.
#[derive(Clone, Debug, Default)]
pub struct ApiServerNames {
    pub known: Vec<San>,
    pub is_complete: bool,
}

/// The node that a request is from.
#[derive(Clone, Copy, Debug)]
pub enum Asker<'a> {
    /// According to the request's manifest, if it says so. The operator checks the subject.
    Claimed(Option<&'a str>),
    /// According to the operator.
    Known(&'a str),
}

/// Why a request is not signed. Its text follows the file's name.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Refusal {
    /// A worker requests a certificate for these names, which are or may be those of the API server.
    ApiServer(Vec<String>),
    /// It requests a CA certificate.
    Authority,
    /// A worker requests these extensions, which nothing here checks.
    Extensions(Vec<String>),
    /// These parts differ from the manifest.
    Differs(Vec<&'static str>),
    /// The subject of a worker's request is longer than anybody would read.
    LongSubject,
    /// It contains malformed extensions.
    Malformed(Vec<String>),
    /// It requests names that are not allowed.
    Names(Vec<String>),
    /// It would log in as this user or with these groups, which the profile gives to others.
    Subject(Vec<String>),
    /// The profile has no credential with this id.
    Unknown {
        /// The id, without control characters.
        id: String,
        profile: String,
    },
    /// It requests usages that the profile does not allow for this credential.
    Usages(Vec<String>),
}

impl Terms {
    /// All reasons against signing a request of this node. Does not check the request's own signature.
    pub fn refusals(
        &self,
        request: &Request,
        entry: &Entry,
        profile: &Profile,
        node: Asker,
    ) -> Vec<Refusal> {
        let asks = Asks::of(request);
        let mut found = Vec::new();
        match asks.differences(&entry.asks) {
            parts if parts.is_empty() => {},
            parts => found.push(Refusal::Differs(parts)),
        }
        if request.wish.is_ca {
            found.push(Refusal::Authority);
        }
        let unchecked = asks
            .extensions
            .iter()
            .filter(|id| !CHECKED.contains(&id.as_str()));
        let unchecked: Vec<String> = unchecked.cloned().collect();
        if is_limited(profile) && !unchecked.is_empty() {
            found.push(Refusal::Extensions(unchecked));
        }
        if is_limited(profile) && asks.subject.len() > MOST_SHOWN {
            found.push(Refusal::LongSubject);
        }
        if !request.wish.unreadable.is_empty() {
            found.push(Refusal::Malformed(request.wish.unreadable.clone()));
        }
        found.extend(self.usages_refused(&asks, entry, profile).err());
        match self.foreign_subjects(&asks, entry, profile, node) {
            names if names.is_empty() => {},
            names => found.push(Refusal::Subject(names)),
        }
        match self.names_of_api_server(&asks, entry, profile) {
            names if names.is_empty() => {},
            names => found.push(Refusal::ApiServer(names)),
        }
        match self.foreign_names(&asks, entry, profile, node) {
            names if names.is_empty() => {},
            names => found.push(Refusal::Names(names)),
        }
        found
    }

    fn usages_refused(&self, asks: &Asks, entry: &Entry, profile: &Profile) -> Result<(), Refusal> {
        let mut allowed = self.usages.clone();
        let others = entry.serves.iter().filter(|_| !is_limited(profile));
        let ids: BTreeSet<&String> = others.chain([&entry.id]).collect();
        for id in ids {
            allowed.extend(template::usages(&credential(id, profile)?.create.template));
        }
        // Without extended usages, a certificate serves every purpose.
        let is_extended = |usage: &Usage| usage.is_extended();
        let all = asks.extended_usages.is_empty()
            && (allowed.iter().any(is_extended) || profile.renewed_by.is_some());
        let all = all.then(|| Usage::Any.rfc_name().to_owned());
        let wanted = asks.key_usages.iter().chain(&asks.extended_usages);
        let wanted = wanted.chain(&all);
        let known = |usage: &&String| allowed.iter().any(|known| known.rfc_name() == **usage);
        match wanted
            .filter(|usage| !known(usage))
            .cloned()
            .collect::<Vec<_>>()
        {
            refused if refused.is_empty() => Ok(()),
            refused => Err(Refusal::Usages(refused)),
        }
    }

    /// The user name and the groups that the profile does not give to this certificate. The ids in `serves` do not count: the
    /// operator sees only the first one.
    fn foreign_subjects(
        &self,
        asks: &Asks,
        entry: &Entry,
        profile: &Profile,
        node: Asker,
    ) -> Vec<String> {
        // A later run may repeat the subject with other usages.
        let logs_in = is_limited(profile)
            || asks.extended_usages.is_empty()
            || !asks.extended_usages.iter().all(|usage| is_server(usage));
        let Ok(rule) = credential(&entry.id, profile) else {
            return Vec::new();
        };
        // A tenant can have the name of any user of the store, so the operator names the user.
        let is_of_store = is_shared(profile, &rule.signer);
        let nameless = is_of_store.then(|| "(none)".to_owned());
        let users = asks.common_name.as_ref().or(nameless.as_ref());
        let users = users.into_iter().filter(|_| logs_in);
        let users = users.filter(|name| is_of_store || !is_user(&rule.create, node, name));
        // Companies put their own name into the certificates of servers.
        let groups = asks.groups.iter();
        let groups = groups.filter(|name| logs_in || name.starts_with("system:"));
        // The former group of etcd's clients opens the API, too, if one CA signs for both.
        let is_former = |name| profile.admin.is_empty() && rule.create.formerly.contains(name);
        let groups = groups.filter(|name| is_former(*name) || !is_group(&rule.create, name));
        let foreign = users.chain(groups);
        foreign
            .filter(|name| !self.subjects.contains(name))
            .cloned()
            .collect()
    }

    /// The names in a worker's certificate by which clients may know the API server. A worker chooses its name when it joins. Its usages do
    /// not count: wget takes the certificate of a client for that of a server.
    fn names_of_api_server(&self, asks: &Asks, entry: &Entry, profile: &Profile) -> Vec<String> {
        if !profile.admin.is_empty() {
            return Vec::new();
        }
        let ApiServerNames { known, is_complete } = &self.of_api_server;
        // Only the operator can tell about the others.
        let may_be_unknown = !is_complete && entry.id.starts_with("kubelet");
        let is_taken =
            |name: &San| may_be_unknown || known.iter().any(|own| may_stand_for(name, own));
        let common = asks.common_name.iter().filter(|name| !name.contains(':'));
        let names = common
            .map(|name| San::Dns(name.clone()))
            .chain(asks.sans.iter().cloned());
        let taken: BTreeSet<String> = names
            .filter(is_taken)
            .map(|name| name.to_string())
            .collect();
        taken
            .into_iter()
            .filter(|name| !self.is_typed(name))
            .collect()
    }

    /// Whether the operator has allowed this very name. With a star, he meant a pattern, not a wildcard certificate.
    fn is_typed(&self, name: &str) -> bool {
        !name.contains('*')
            && self
                .names
                .iter()
                .any(|typed| typed.eq_ignore_ascii_case(name))
    }

    /// The names that match no pattern. Without patterns, the names of a worker or a kubelet that are not those of the node that the
    /// operator named: with the name or address of the API server, its certificate could stand in for the API server.
    fn foreign_names(
        &self,
        asks: &Asks,
        entry: &Entry,
        profile: &Profile,
        node: Asker,
    ) -> Vec<String> {
        let create = credential(&entry.id, profile).ok().map(|rule| &rule.create);
        let is_kubelet = matches!(node, Asker::Known(_))
            && create.is_some_and(|create| create.cn.starts_with(KUBELET));
        // The patterns are how the operator limits a control plane, which may have any user of the layout.
        let has_own_subject = self.names.is_empty() || is_limited(profile) || is_kubelet;
        let is_own = |name: &str, is_in_subject: bool| match node {
            Asker::Claimed(_) => false,
            Asker::Known(_) if is_limited(profile) && is_of_other_server(name) => false,
            // A tenant can have the name of the store.
            Asker::Known(node) if has_shared_ca(profile) && name.eq_ignore_ascii_case(node) => {
                false
            },
            Asker::Known(node) => {
                let of_subject =
                    |create| is_user(create, Asker::Known(node), name) || is_group(create, name);
                name.eq_ignore_ascii_case(node)
                    || is_in_subject && has_own_subject && create.is_some_and(of_subject)
            },
        };
        if self.names.is_empty() && !is_limited(profile) && !is_kubelet {
            return Vec::new();
        }
        // A pattern for the addresses or names of workers can match those of a control plane.
        let is_literal = is_kubelet && profile.admin.is_empty();
        let matches = |name: &str| {
            self.is_typed(name)
                || !is_literal && self.names.iter().any(|pattern| matches(pattern, name))
        };
        let groups = asks.groups.iter().filter(|_| !self.names.is_empty());
        // Some clients accept a common name where there is no alternative name.
        let subject = asks.common_name.iter().chain(groups);
        let subject = subject
            .filter(|name| !self.subjects.contains(name) && !is_own(name, true))
            .cloned();
        let sans = asks.sans.iter().map(ToString::to_string);
        // A worker's client certificate needs no name, and wget would take it for that of a server.
        let needs_name = !profile.admin.is_empty()
            || asks.extended_usages.is_empty()
            || asks.extended_usages.iter().any(|usage| is_server(usage));
        let names = subject.chain(sans.filter(|name| !(needs_name && is_own(name, false))));
        names.filter(|name| !matches(name)).collect()
    }
}

/// The credential of a profile that a request names. What only the kubelet's flags name (`tlsCertFile`) is in no profile, and gets the
/// terms of its serving certificate.
pub fn credential<'a>(id: &str, profile: &'a Profile) -> Result<&'a Credential, Refusal> {
    let serving = profile.credential.get("kubelet-serving");
    let serving = serving.filter(|_| id.starts_with("kubelet-"));
    profile
        .credential
        .get(id)
        .or(serving)
        .ok_or_else(|| Refusal::Unknown {
            id: word(id),
            profile: profile.name.clone(),
        })
}

/// Whether some client would take one name for the other. curl ignores a dot at the end, and OpenSSL knows wildcards such as `a*.x`.
fn may_stand_for(name: &San, other: &San) -> bool {
    let name = match name {
        San::Dns(text) => San::Dns(match text.trim_end_matches('.').split_once('.') {
            Some((first, rest)) if first.contains('*') => format!("*.{rest}"),
            _ => text.trim_end_matches('.').to_owned(),
        }),
        name => name.clone(),
    };
    other.covers(&name) || name.covers(other)
}

fn is_server(usage: &str) -> bool {
    usage == Usage::ServerAuth.rfc_name()
}

/// Whether clients may know an API server or a Service, such as a webhook, by this name. A node chooses its own when it joins.
fn is_of_other_server(name: &str) -> bool {
    let san = San::Dns(name.to_owned());
    san.is_of_service() || san.is_of_any_api_server() || name.parse::<IpAddr>().is_ok()
}

/// Whether a CA signs for all tenants of a management cluster: its key is in the same place for each.
fn is_shared(profile: &Profile, signer: &str) -> bool {
    let authority = profile.authority.get(signer);
    let keys = authority.map(|authority| authority.at.key.sources().iter());
    profile.secrets.is_some() && keys.is_some_and(|mut keys| keys.all(|key| !key.contains('{')))
}

/// Whether a layout has a CA that signs for all tenants. Which CA signs is not asked: the manifest could name another one.
fn has_shared_ca(profile: &Profile) -> bool {
    profile.authority.keys().any(|id| is_shared(profile, id))
}

/// Whether a node of this layout would gain something by the name of another one, as a worker or a tenant does. A control plane may
/// have an administrator's credential anyway.
pub fn is_limited(profile: &Profile) -> bool {
    profile.admin.is_empty() || has_shared_ca(profile)
}

/// Whether a profile gives this user name to a certificate of this node.
fn is_user(create: &Create, node: Asker, name: &str) -> bool {
    let is_known = matches!(node, Asker::Known(_));
    let node = match node {
        // The manifest could claim the name `*`, or that of a user such as `system:kube-scheduler`.
        Asker::Claimed(node) => node.filter(|node| !node.contains(['*', ':'])),
        Asker::Known(node) => Some(node),
    };
    // Other placeholders match any text, but only if the operator checks the subject.
    let mut parts = create.cn.split('{');
    let mut pattern = vec![parts.next().unwrap_or_default().to_owned()];
    for part in parts {
        let (placeholder, rest) = part.split_once('}').unwrap_or((part, ""));
        match (node, pattern.last_mut()) {
            (Some(node), Some(last))
                if ["fact:node-name", "fact:tenant"].contains(&placeholder) =>
            {
                last.push_str(node);
                last.push_str(rest);
            },
            _ if is_known => return false,
            _ => pattern.push(rest.to_owned()),
        }
    }
    let colons = |text: &str| text.matches(':').count();
    let own_colons: usize = pattern.iter().map(|part| colons(part)).sum();
    !name.is_empty()
        && has_parts(pattern.iter().map(String::as_str), name)
        && colons(name) == own_colons
}

fn is_group(create: &Create, name: &str) -> bool {
    let known = create.o.iter().chain(&create.formerly);
    known.into_iter().any(|known| known == name)
}

/// Whether a pattern matches a name; ignores letter case. `10.0.1.*` matches addresses only, and a wildcard certificate needs `*` alone
/// or a pattern with `**`.
fn matches(pattern: &str, name: &str) -> bool {
    let is_numeric = |text: &str| text.chars().all(|c| c.is_ascii_digit() || ".*".contains(c));
    let is_for_addresses = is_numeric(pattern) && pattern.contains(|c: char| c.is_ascii_digit());
    let takes_stars = pattern == "*" || pattern.contains("**");
    let is_odd = |c: char| !c.is_alphanumeric() && !"-_.:* ".contains(c) && !pattern.contains(c);
    let is_no_host = pattern != "*" && name.contains(is_odd);
    if is_no_host || is_for_addresses && !is_numeric(name) || name.contains('*') && !takes_stars {
        return false;
    }
    has_parts(pattern.to_lowercase().split('*'), &name.to_lowercase())
}

/// Whether a name consists of these parts, with any text between them.
fn has_parts<'a>(mut parts: impl DoubleEndedIterator<Item = &'a str>, name: &str) -> bool {
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = name.strip_prefix(first) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    for part in parts {
        match rest.find(part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    rest.ends_with(last)
}

/// Follows the name of the request's file.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A request can have thousands of names.
        let shown = |texts: &[String]| {
            let words: Vec<String> = texts.iter().map(|text| item(text)).collect();
            match words.join(", ") {
                all if all.chars().count() <= MOST_SHOWN => all,
                all => format!("{all:.MOST_SHOWN$}..."),
            }
        };
        match self {
            Self::ApiServer(names) => {
                write!(
                    f,
                    "requests names with which it could stand in for the API server: {}",
                    shown(names)
                )
            },
            Self::Authority => f.write_str("requests a CA certificate (CA:TRUE)"),
            Self::Extensions(ids) => {
                write!(
                    f,
                    "requests extensions that it does not need: {}",
                    shown(ids)
                )
            },
            Self::Differs(parts) => {
                write!(
                    f,
                    "does not match the manifest: {} differ",
                    parts.join(", ")
                )
            },
            Self::LongSubject => write!(f, "has a subject of more than {MOST_SHOWN} bytes"),
            Self::Malformed(ids) => write!(f, "contains malformed extensions: {}", shown(ids)),
            Self::Names(names) => {
                write!(f, "requests names that are not allowed: {}", shown(names))
            },
            Self::Subject(names) => {
                write!(
                    f,
                    "requests a user or groups that the profile does not give to it: {}",
                    shown(names)
                )
            },
            Self::Unknown { id, profile } => {
                write!(
                    f,
                    "is for `{id}`, which the profile {profile} does not contain"
                )
            },
            Self::Usages(usages) => {
                write!(
                    f,
                    "requests usages that the profile does not allow: {}",
                    shown(usages)
                )
            },
        }
    }
}

impl Refusal {
    pub fn hint(&self) -> &'static str {
        match self {
            Self::ApiServer(_) => {
                "leave that certificate out, by naming the others: --only ID; only if no client knows the API server by such a name: --allow-name NAME"
            },
            Self::Authority | Self::Extensions(_) | Self::LongSubject | Self::Malformed(_) => {
                "do not sign it; ask who made it"
            },
            Self::Differs(_) => "do not sign it; ask for the folder again",
            Self::Names(_) => "allow each that is right, in full: --allow-name NAME",
            Self::Subject(_) => {
                "do not sign it, unless you know why it needs them: --allow-subject NAME"
            },
            Self::Unknown { .. } => "name the layout of the node: --profile FILE",
            Self::Usages(_) => {
                "allow them if they are right: --allow-usage NAME, such as 'client auth'"
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::profile::builtin;

    #[test]
    fn other_spellings_stand_for_a_name() {
        let stands =
            |name: &str| may_stand_for(&San::Dns(name.into()), &San::Dns("api.x.org".into()));
        for name in ["API.x.org", "api.x.org.", "*.x.org", "*.x.org.", "a*.x.org"] {
            assert!(stands(name), "{name}");
        }
        assert!(!stands("w1.x.org.") && !stands("*.apps.x.org"));
    }

    /// The store of a management cluster takes the common name for the user.
    #[test]
    fn a_tenant_gets_no_login_of_another_one() {
        let kamaji = builtin::load(builtin::text("kamaji").unwrap()).unwrap();
        let store = &kamaji.credential["apiserver-etcd-client"].create;
        assert!(!is_user(store, Asker::Known("t1"), "t1"));
        let create = &Create {
            cn: "{fact:tenant}".to_owned(),
            ..store.clone()
        };
        for (node, name, is_right) in [
            (Asker::Known("t1"), "t1", true),
            (Asker::Known("t1"), "t2", false),
            (Asker::Known("t1"), "root", false),
            (Asker::Claimed(None), "t1", true),
            (Asker::Claimed(None), "system:kube-scheduler", false),
            (Asker::Claimed(Some("system:x")), "system:x", false),
        ] {
            assert_eq!(is_user(create, node, name), is_right, "{name}");
        }
    }

    #[test]
    fn a_placeholder_that_the_signer_cannot_fill_gives_a_node_no_name() {
        let worker = builtin::load(builtin::text("kubeadm-worker").unwrap()).unwrap();
        let mut create = worker.credential["kubelet-client"].create.clone();
        create.cn = "system:node:{fact:hostname}".to_owned();
        assert!(!is_user(&create, Asker::Known("w1"), "system:node:cp1"));
    }

    /// With other names, a tenant could stand in for the store that all of them use.
    #[test]
    fn the_ca_of_a_store_for_all_tenants_is_known() {
        let load = |name| builtin::load(builtin::text(name).unwrap()).unwrap();
        let cases = [
            ("kamaji", true),
            ("vcluster", false),
            ("cluster-api", false),
            ("kubeadm", false),
        ];
        for (profile, is) in cases {
            assert_eq!(is_shared(&load(profile), "etcd-ca"), is, "{profile}");
            assert_eq!(has_shared_ca(&load(profile)), is, "{profile}");
        }
    }

    #[test]
    fn a_star_matches_any_text() {
        for (pattern, name) in [
            ("*", ""),
            ("*", "x"),
            ("cp1", "CP1"),
            ("cp*", "cp1"),
            ("*.example.test", "api.example.test"),
            ("10.*.1", "10.96.0.1"),
            ("a*b*c", "a-b-b-c"),
            ("*a*", "a"),
            ("**.example.test", "*.example.test"),
        ] {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [
            ("", "x"),
            ("cp1", "cp10"),
            ("a*a", "a"),
            ("*.example.test", "spiffe://other/.example.test"),
            ("10.0.1.*", "10.0.1.example.test"),
            ("*.example.test", "*.example.test"),
            ("*b", "bc"),
            ("a*b*c", "ac"),
        ] {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
    }
}
