//! Sources: the expressions in a profile that give a path, name or address.
//!
//! | source | value |
//! | --- | --- |
//! | `flag:COMPONENT:NAME` | a flag of a component |
//! | `fact:NAME` | `node-name`, `hostname` or `addresses`; for Secrets `tenant` or `namespace` |
//! | `kubeconfig:*` | the server URLs of the kubeconfigs that no other account can change; in Secrets, of the administrator's |
//! | `dir-of:SOURCE` | the directory of a path |
//! | `host:SOURCE` | the hosts of a comma-separated list of URLs |
//! | `port:SOURCE` | the ports of a comma-separated list of URLs |
//! | `key-of:SOURCE` | the path of a certificate's key: `X-key.pem` for `X.pem`, `X.key` for `X.crt` |
//! | `file:PATH` | the path, if it exists |
//! | `first-ip:SOURCE` | the first usable address of the first CIDR of a list |
//! | anything else | the text, with each `{name}` replaced by a variable or source |

use std::cell::Cell;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use crate::node::facts::{Fact, Facts};
use crate::node::profile::{OneOrMany, Profile, nearest, undefined};
use crate::pki::name::Name;

const FACTS: [&str; 5] = ["addresses", "hostname", "namespace", "node-name", "tenant"];

/// How deeply sources and variables may be nested.
const DEPTH: u8 = 8;

/// How many sources and variables a value may need. A small layout could otherwise keep a command busy without end.
const MOST: u16 = 1000;

/// What may still be resolved for a value.
#[derive(Clone, Copy)]
struct Limit<'a> {
    depth: u8,
    left: &'a Cell<u16>,
}

impl<'a> Limit<'a> {
    fn new(left: &'a Cell<u16>) -> Self {
        left.set(MOST);
        Self { depth: DEPTH, left }
    }

    /// The limit for what one source needs; `None` if it is reached.
    fn below(self) -> Option<Self> {
        self.left.set(self.left.get().checked_sub(1)?);
        let depth = self.depth.checked_sub(1)?;
        Some(Self { depth, ..self })
    }
}

/// What is wrong with a source.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum SourceError {
    #[error("a `{{` is not closed")]
    Unclosed,
    #[error("{}", undefined(.kind, .name, .near.as_deref()))]
    Undefined {
        /// `component`, `fact` or `variable`.
        kind: &'static str,
        name: String,
        /// The known name that is most similar.
        near: Option<String>,
    },
}

/// The value of the first source that has one.
pub fn first(sources: &OneOrMany, profile: &Profile, facts: &Facts) -> Option<Fact> {
    sources
        .sources()
        .iter()
        .find_map(|text| all(text, profile, facts).into_iter().next())
}

/// All values of a source, in order.
pub fn all(source: &str, profile: &Profile, facts: &Facts) -> Vec<Fact> {
    resolve(source, profile, facts, Limit::new(&Cell::default()))
}

/// Checks the syntax of a source and that its components, facts and variables exist.
pub fn check(source: &str, profile: &Profile) -> Result<(), SourceError> {
    if let Some((_, inner)) = transform(source) {
        return check(inner, profile);
    }
    if let Some(rest) = source.strip_prefix("flag:") {
        let component = rest.split(':').next().unwrap_or_default();
        return check_name(
            "component",
            component,
            profile.component.keys().map(String::as_str),
        );
    }
    if let Some(path) = source.strip_prefix("file:") {
        return check(path, profile);
    }
    if let Some(name) = source.strip_prefix("fact:") {
        return check_name("fact", name, FACTS.into_iter());
    }
    for placeholder in placeholders(source)? {
        if placeholder.contains(':') {
            check(placeholder, profile)?;
        } else {
            check_name(
                "variable",
                placeholder,
                profile.vars.keys().map(String::as_str),
            )?;
        }
    }
    Ok(())
}

fn check_name<'a>(
    kind: &'static str,
    name: &str,
    names: impl Iterator<Item = &'a str>,
) -> Result<(), SourceError> {
    let names: Vec<&str> = names.collect();
    if names.contains(&name) {
        return Ok(());
    }
    Err(SourceError::Undefined {
        kind,
        name: name.to_owned(),
        near: nearest(name, names.into_iter()).map(str::to_owned),
    })
}

fn resolve(source: &str, profile: &Profile, facts: &Facts, limit: Limit) -> Vec<Fact> {
    let Some(limit) = limit.below() else {
        return Vec::new();
    };
    if let Some((transform, inner)) = transform(source) {
        let values = resolve(inner, profile, facts, limit);
        return values.iter().flat_map(transform).collect();
    }
    if source == "kubeconfig:*" {
        return facts.all("kubeconfig").to_vec();
    }
    if source.starts_with("flag:") || source.starts_with("fact:") {
        return facts.all(source).to_vec();
    }
    if let Some(path) = source.strip_prefix("file:") {
        let path = expand(path, profile, facts, limit);
        return path.map_or_else(Vec::new, |path| {
            facts.all(&format!("file:{}", path.value)).to_vec()
        });
    }
    expand(source, profile, facts, limit).into_iter().collect()
}

/// The text with each `{name}` replaced by a variable or source; `None` if one has no value.
pub fn filled(text: &str, profile: &Profile, facts: &Facts) -> Option<String> {
    expand(text, profile, facts, Limit::new(&Cell::default())).map(|fact| fact.value)
}

/// The paths in `file:` sources. For each that exists, the caller adds the fact `file:PATH`.
pub fn questions(profile: &Profile, facts: &Facts) -> Vec<String> {
    let sources = profile.all_sources();
    let plain = sources.iter().map(|(_, text)| {
        let mut text = text.as_str();
        while let Some((_, inner)) = transform(text) {
            text = inner;
        }
        text
    });
    let paths = plain.filter_map(|text| text.strip_prefix("file:"));
    let paths = paths.filter_map(|path| expand(path, profile, facts, Limit::new(&Cell::default())));
    paths.map(|path| path.value).collect()
}

type Transform = fn(&Fact) -> Vec<Fact>;

fn transform(source: &str) -> Option<(Transform, &str)> {
    let (prefix, inner) = source.split_once(':')?;
    let transform: Transform = match prefix {
        "dir-of" => directory,
        "first-ip" => first_addresses,
        "host" => hosts,
        "key-of" => keys,
        "port" => ports,
        _ => return None,
    };
    Some((transform, inner))
}

/// Replaces each `{name}` in a text; `None` if one has no value.
fn expand(text: &str, profile: &Profile, facts: &Facts, limit: Limit) -> Option<Fact> {
    let mut value = String::new();
    let mut why = None;
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('{') {
        let (placeholder, tail) = after.split_once('}')?;
        let fact = if placeholder.contains(':') {
            resolve(placeholder, profile, facts, limit)
                .into_iter()
                .next()?
        } else {
            let sources = profile.vars.get(placeholder)?.sources();
            let mut found = sources.iter().map(|s| resolve(s, profile, facts, limit));
            found.find_map(|values| values.into_iter().next())?
        };
        value.push_str(before);
        value.push_str(&fact.value);
        why = Some(fact.why);
        rest = tail;
    }
    value.push_str(rest);
    Some(Fact {
        value,
        why: why.unwrap_or_else(|| "the profile".to_owned()),
    })
}

fn placeholders(text: &str) -> Result<Vec<&str>, SourceError> {
    let mut placeholders = Vec::new();
    let mut rest = text;
    while let Some((_, after)) = rest.split_once('{') {
        let (placeholder, tail) = after.split_once('}').ok_or(SourceError::Unclosed)?;
        placeholders.push(placeholder);
        rest = tail;
    }
    Ok(placeholders)
}

fn directory(fact: &Fact) -> Vec<Fact> {
    let parent = Path::new(&fact.value).parent().and_then(Path::to_str);
    parent
        .map(|dir| Fact {
            value: dir.to_owned(),
            why: fact.why.clone(),
        })
        .into_iter()
        .collect()
}

/// The path of a certificate's key, by the conventions of cfssl and openssl.
fn keys(fact: &Fact) -> Vec<Fact> {
    let value = fact.value.as_str();
    let cfssl = value
        .strip_suffix(".pem")
        .map(|stem| format!("{stem}-key.pem"));
    let other = value.strip_suffix(".crt").map(|stem| format!("{stem}.key"));
    let key = cfssl.or(other).map(|value| Fact {
        value,
        why: fact.why.clone(),
    });
    key.into_iter().collect()
}

/// The URLs of a list; without those in clear text if there are others, because they need no certificate.
fn urls(list: &str) -> impl Iterator<Item = &str> {
    let is_mixed = list.contains("https://");
    let urls = list.split(',').map(str::trim);
    urls.filter(move |url| !(is_mixed && url.starts_with("http://")))
}

/// The ports of a list such as `https://10.0.0.1:6443,https://[::1]:2379`. URLs without a port are skipped.
fn ports(fact: &Fact) -> Vec<Fact> {
    let port = |url: &str| {
        let authority = url.split_once("://").map_or(url, |(_, rest)| rest);
        let authority = authority.split('/').next().unwrap_or_default();
        let (_, port) = authority.rsplit_once(':')?;
        port.parse::<u16>().ok()
    };
    let ports = urls(&fact.value).filter_map(port);
    ports
        .map(|port| Fact {
            value: port.to_string(),
            why: fact.why.clone(),
        })
        .collect()
}

/// The hosts of a list such as `https://10.0.0.1:6443,https://[::1]:2379`, which may also have bare names and addresses.
fn hosts(fact: &Fact) -> Vec<Fact> {
    urls(&fact.value)
        .filter_map(|url| {
            let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
            let authority = rest.split('/').next().unwrap_or_default();
            let host = match authority.strip_prefix('[') {
                Some(v6) => v6.split(']').next().unwrap_or_default(),
                None if authority.matches(':').count() == 1 => {
                    authority.split(':').next().unwrap_or_default()
                },
                None => authority,
            };
            let unspecified = matches!(host, "" | "0.0.0.0" | "::");
            (!unspecified).then(|| Fact {
                value: host.to_owned(),
                why: fact.why.clone(),
            })
        })
        .collect()
}

/// The first usable address of the first CIDR in a list: kubeadm gives it to the `kubernetes` Service (`GetAPIServerVirtualIP`
/// in `cmd/kubeadm/app/constants`).
fn first_addresses(fact: &Fact) -> Vec<Fact> {
    let cidr = fact.value.split(',').next().unwrap_or_default();
    let Some((address, length)) = cidr.trim().split_once('/') else {
        return Vec::new();
    };
    let Ok(length) = length.parse::<u32>() else {
        return Vec::new();
    };
    let first = match address.parse() {
        Ok(IpAddr::V4(v4)) if length <= 32 => {
            let mask = u32::MAX.checked_shl(32 - length).unwrap_or(0);
            IpAddr::V4(Ipv4Addr::from((u32::from(v4) & mask).saturating_add(1)))
        },
        Ok(IpAddr::V6(v6)) if length <= 128 => {
            let mask = u128::MAX.checked_shl(128 - length).unwrap_or(0);
            IpAddr::V6(Ipv6Addr::from((u128::from(v6) & mask).saturating_add(1)))
        },
        _ => return Vec::new(),
    };
    vec![Fact {
        value: first.to_string(),
        why: format!("first address of {} {cidr}", fact.why),
    }]
}

/// Whether a subject has the user that the layout gives to a credential, and no other groups.
pub fn is_subject(subject: &Name, id: &str, profile: &Profile, facts: &Facts) -> bool {
    profile.credential.get(id).is_some_and(|rule| {
        let create = &rule.create;
        let user = all(&create.cn, profile, facts).into_iter().next();
        let mut groups = subject.organizations().into_iter();
        !create.cn.is_empty()
            && user.map(|user| user.value) == subject.common_name()
            && groups.all(|group| create.o.contains(&group) || create.formerly.contains(&group))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::profile::builtin;

    fn fact(value: &str) -> Fact {
        Fact {
            value: value.to_owned(),
            why: "w".to_owned(),
        }
    }

    fn values(facts: &[Fact]) -> Vec<&str> {
        facts.iter().map(|fact| fact.value.as_str()).collect()
    }

    #[test]
    fn reads_the_hosts_of_a_list_of_urls() {
        let list = fact("https://10.0.0.1:6443,https://[fd00::1]:2379/x,api.example,::1,0.0.0.0");
        assert_eq!(
            values(&hosts(&list)),
            ["10.0.0.1", "fd00::1", "api.example", "::1"]
        );
        let mixed = fact("http://127.0.0.1:2381,https://10.0.0.5:2379");
        assert_eq!(values(&hosts(&mixed)), ["10.0.0.5"]);
        assert_eq!(values(&ports(&mixed)), ["2379"]);
    }

    #[test]
    fn a_small_layout_does_not_compute_without_end() {
        let text = builtin::text("kubeadm").unwrap();
        let mut profile = builtin::load(text).unwrap();
        let mut inner = String::new();
        for name in ["a", "b", "c", "d"] {
            let value = OneOrMany::One(inner.repeat(300));
            profile.vars.insert(name.to_owned(), value);
            inner = format!("{{{name}}}");
        }
        assert_eq!(filled("{d}", &profile, &Facts::default()), None);
        assert_eq!(filled("{a}", &profile, &Facts::default()).unwrap(), "");
    }

    #[test]
    fn derives_the_path_of_the_key_from_that_of_the_certificate() {
        assert_eq!(values(&keys(&fact("/a/ca.pem"))), ["/a/ca-key.pem"]);
        assert_eq!(values(&keys(&fact("/a/ca.crt"))), ["/a/ca.key"]);
        assert!(keys(&fact("/a/ca")).is_empty());
    }

    #[test]
    fn takes_the_first_address_of_the_first_range() {
        assert_eq!(
            values(&first_addresses(&fact("10.96.0.0/12"))),
            ["10.96.0.1"]
        );
        assert_eq!(
            values(&first_addresses(&fact("fd00:10::/108,10.0.0.0/8"))),
            ["fd00:10::1"]
        );
        assert!(first_addresses(&fact("10.96.0.0/99")).is_empty());
        assert!(first_addresses(&fact("nonsense")).is_empty());
    }
}
