//! Subject alternative names (RFC 5280, section 4.2.1.6).

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer as _;

use super::digest::{hex, unhex};
use super::name::printable;
use super::tlv;

/// A subject alternative name.
///
/// Serialised with its type: `dns:localhost`, `ip:10.0.0.1`, `email:a@b`, `uri:spiffe://x`, or `other:` and the DER in
/// hexadecimal. Displayed without the type, and with unprintable characters replaced.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum San {
    Dns(String),
    Email(String),
    Ip(IpAddr),
    Uri(String),
    /// Any other or malformed name: the DER of the `GeneralName` in hexadecimal.
    Other(String),
}

impl San {
    /// Parses the input of an operator: an IP address (also in brackets), a DNS name (RFC 1123, with an optional leading
    /// wildcard), `x@y` or `scheme://...`. A prefix `ip:`, `dns:`, `email:` or `uri:` is allowed.
    ///
    /// Returns `None` for anything else, also for a mistyped address such as `10.0.0.256`.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if let Ok(address) = unbracketed(text).parse() {
            return Some(Self::Ip(address));
        }
        if let Some((kind, rest)) = text.split_once(':')
            && !rest.starts_with("//")
        {
            return match kind.to_ascii_lowercase().as_str() {
                "dns" => dns(rest),
                "email" => email(rest),
                "ip" => unbracketed(rest).parse().ok().map(Self::Ip),
                "other" => Self::tagged(text),
                "uri" => uri(rest),
                _ => None,
            };
        }
        dns(text).or_else(|| email(text)).or_else(|| uri(text))
    }

    /// Whether a certificate with this name is valid for `wanted`. DNS names are compared without case, and IPv4 addresses
    /// equal their mapped IPv6 form. `*.x` covers names with exactly one more label (RFC 6125, section 6.4.3).
    pub fn covers(&self, wanted: &Self) -> bool {
        match (self, wanted) {
            (Self::Dns(have), Self::Dns(want)) => {
                let below = |name: &str| {
                    name.split_once('.')
                        .map(|(_, rest)| rest.to_ascii_lowercase())
                };
                have.eq_ignore_ascii_case(want)
                    || (have.starts_with("*.")
                        && !want.starts_with('*')
                        && below(have) == below(want))
            },
            (Self::Ip(have), Self::Ip(want)) => have.to_canonical() == want.to_canonical(),
            _ => self == wanted,
        }
    }

    /// Whether clients may know the API server of any cluster by this name.
    pub fn is_of_any_api_server(&self) -> bool {
        match self {
            Self::Dns(name) => {
                let name = name.to_ascii_lowercase();
                ["localhost", "kubernetes"].contains(&name.trim_end_matches('.'))
                    || name.starts_with("kubernetes.default")
            },
            Self::Ip(address) => address.to_canonical().is_loopback(),
            _ => false,
        }
    }

    /// Whether it is the name of a Service, such as a webhook, or of one of its pods.
    pub fn is_of_service(&self) -> bool {
        let is_svc = |label: &str| label.eq_ignore_ascii_case("svc");
        // The user name of a node has colons.
        matches!(self, Self::Dns(name) if !name.contains(':') && name.split('.').skip(2).any(is_svc))
    }

    /// Whether it should be a name that Go reads, but is not: an address of the wrong length, a text that is not ASCII, or a URI that Go
    /// cannot parse.
    pub fn is_malformed(&self) -> bool {
        match self {
            Self::Other(digits) => {
                let mut tags = ["81", "82", "86", "87"].iter();
                tags.any(|tag| digits.starts_with(tag))
            },
            Self::Uri(text) => !is_parsed_by_go(text),
            _ => false,
        }
    }

    /// Encodes the `GeneralName` element. Does not check that the text is ASCII.
    pub fn to_der(&self) -> Vec<u8> {
        match self {
            Self::Dns(text) => tlv::wrap(0x82, &[text.as_bytes()]),
            Self::Email(text) => tlv::wrap(0x81, &[text.as_bytes()]),
            Self::Ip(IpAddr::V4(address)) => tlv::wrap(0x87, &[&address.octets()]),
            Self::Ip(IpAddr::V6(address)) => tlv::wrap(0x87, &[&address.octets()]),
            Self::Uri(text) => tlv::wrap(0x86, &[text.as_bytes()]),
            Self::Other(digits) => unhex(digits).unwrap_or_default(),
        }
    }

    /// Parses a `GeneralName` element.
    pub(crate) fn read(raw: &[u8]) -> Self {
        let ascii = |text: &str| text.is_ascii().then(|| text.to_owned());
        // Go ignores a name with a constructed tag, and OpenSSL reads another name inside it.
        let is_constructed = raw.first().is_some_and(|tag| tag & 0x20 != 0);
        let known = match GeneralName::from_der(raw) {
            _ if is_constructed => None,
            Ok((_, GeneralName::RFC822Name(text))) => ascii(text).map(Self::Email),
            Ok((_, GeneralName::DNSName(text))) => ascii(text).map(Self::Dns),
            Ok((_, GeneralName::URI(text))) => ascii(text).map(Self::Uri),
            Ok((_, GeneralName::IPAddress(octets))) => address(octets).map(Self::Ip),
            _ => None,
        };
        known.unwrap_or_else(|| Self::Other(hex(raw)))
    }

    /// Parses the value of the extension.
    pub(crate) fn read_all(value: &[u8]) -> Option<Vec<Self>> {
        let names = tlv::one(value)?.children(tlv::SEQUENCE)?;
        Some(names.iter().map(|name| Self::read(name.raw)).collect())
    }

    /// Parses the serialised form. It may come from a certificate, so it is not checked like an operator's input.
    fn tagged(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_once(':')?;
        match kind {
            "dns" => Some(Self::Dns(rest.to_owned())),
            "email" => Some(Self::Email(rest.to_owned())),
            "ip" => rest.parse().ok().map(Self::Ip),
            "uri" => Some(Self::Uri(rest.to_owned())),
            "other" => {
                let der = unhex(rest)?;
                tlv::one(&der).map(|_| Self::Other(hex(&der)))
            },
            _ => None,
        }
    }
}

impl fmt::Display for San {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dns(text) | Self::Email(text) | Self::Uri(text) => f.write_str(&printable(text)),
            Self::Ip(address) => address.fmt(f),
            Self::Other(digits) => write!(f, "#{digits}"),
        }
    }
}

impl Serialize for San {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Dns(text) => serializer.collect_str(&format_args!("dns:{text}")),
            Self::Email(text) => serializer.collect_str(&format_args!("email:{text}")),
            Self::Ip(address) => serializer.collect_str(&format_args!("ip:{address}")),
            Self::Uri(text) => serializer.collect_str(&format_args!("uri:{text}")),
            Self::Other(digits) => serializer.collect_str(&format_args!("other:{digits}")),
        }
    }
}

impl<'de> Deserialize<'de> for San {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::tagged(&text).ok_or_else(|| {
            de::Error::custom(format!(
                "`{text}` is not dns:, email:, ip:, uri: or other: and a name"
            ))
        })
    }
}

/// Whether Go parses a URI (`net/url`) and takes its host for a domain (`crypto/x509`).
fn is_parsed_by_go(text: &str) -> bool {
    let Some((_, rest)) = text.split_once("://") else {
        return !text.starts_with(':') && !text.contains(|c: char| c.is_ascii_control());
    };
    let digits = |escape: &str| escape.bytes().take(2).filter(u8::is_ascii_hexdigit).count();
    let are_escapes_whole = rest.split('%').skip(1).all(|escape| digits(escape) == 2);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default();
    let end = match host.strip_prefix('[') {
        Some(_) => host.find(']').map(|at| at + 1),
        None => host.rfind(':').or(Some(host.len())),
    };
    let Some((name, port)) = end.map(|end| host.split_at(end)) else {
        return false;
    };
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    let is_of_host =
        |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~!$&'()*+,;=:[]<>\"%".contains(&byte);
    are_escapes_whole
        && !text.contains(|c: char| c.is_ascii_control())
        && (port.is_empty() || port.strip_prefix(':').is_some_and(is_port))
        && name.bytes().all(is_of_host)
        && (host.is_empty() || name.split('.').all(|label| !label.is_empty()))
}

fn unbracketed(text: &str) -> &str {
    text.strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(text)
}

fn dns(text: &str) -> Option<San> {
    let labels = || text.strip_prefix("*.").unwrap_or(text).split('.');
    let label = |label: &str| {
        let inner = label
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let edges = !label.starts_with('-') && !label.ends_with('-');
        inner && edges && (1..=63).contains(&label.len())
    };
    let numeric = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    let mistyped_address = labels().count() == 4 && labels().all(numeric);
    let valid = text.len() <= 253 && labels().all(label) && !mistyped_address;
    valid.then(|| San::Dns(text.to_owned()))
}

fn email(text: &str) -> Option<San> {
    let (local, host) = text.rsplit_once('@')?;
    let plain = local
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b'@');
    let valid = plain && !local.is_empty() && !host.starts_with('*') && dns(host).is_some();
    valid.then(|| San::Email(text.to_owned()))
}

fn uri(text: &str) -> Option<San> {
    let (scheme, rest) = text.split_once("://")?;
    let mut letters = scheme.bytes();
    let valid = letters
        .next()
        .is_some_and(|byte| byte.is_ascii_alphabetic())
        && letters.all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
        && !rest.is_empty()
        && rest.bytes().all(|byte| byte.is_ascii_graphic());
    valid.then(|| San::Uri(text.to_owned()))
}

fn address(octets: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    four.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_a_constructed_tag_is_no_host_name() {
        assert_eq!(San::read(b"\x82\x02w1"), San::Dns("w1".to_owned()));
        assert_eq!(San::read(b"\xa2\x02w1").to_string(), "#a2027731");
    }

    /// The verdicts are those of Go.
    #[test]
    fn knows_which_uris_go_parses() {
        let is_malformed = |text: &str| San::Uri(text.to_owned()).is_malformed();
        for good in [
            "spiffe://cluster.local/ns/x/sa/y",
            "https://u:p@[::1]:6443/a%20b?c#d",
            "https://api:6443",
            "urn:uuid:1",
            "x:///y",
        ] {
            assert!(!is_malformed(good), "{good}");
        }
        for bad in [
            "http://[::1",
            "x://a b/c",
            "spiffe://a..b/c",
            "a\x7f",
            "x://a:b/",
            "x://a/%zz",
        ] {
            assert!(is_malformed(bad), "{bad}");
        }
    }

    fn san(text: &str) -> San {
        San::parse(text).unwrap_or_else(|| panic!("{text}"))
    }

    #[test]
    fn parses_the_input_of_an_operator() {
        assert_eq!(san("10.0.0.1"), San::Ip([10, 0, 0, 1].into()));
        assert_eq!(san("[::1]"), san("ip:::1"));
        assert_eq!(san("::1"), San::Ip("::1".parse().unwrap()));
        assert_eq!(san("IP:[fd00::7]"), San::Ip("fd00::7".parse().unwrap()));
        assert_eq!(san("*.Example.org"), San::Dns("*.Example.org".into()));
        assert_eq!(san("DNS:node-1"), San::Dns("node-1".into()));
        assert_eq!(san("a@b.c"), San::Email("a@b.c".into()));
        assert_eq!(san("spiffe://x/y"), San::Uri("spiffe://x/y".into()));
        for none in [
            "",
            "10.0.0.256",
            "10.0.0.0/8",
            "a_b",
            "-a",
            "a..b",
            "a.",
            "x y",
            "*",
            "a.*.b",
            "host:6443",
        ] {
            assert_eq!(San::parse(none), None, "{none}");
        }
    }

    #[test]
    fn covers_by_wildcard_one_label_deep() {
        assert!(san("*.x.org").covers(&san("A.X.org")));
        assert!(san("*.x.org").covers(&san("*.X.org")));
        assert!(!san("*.x.org").covers(&san("a.b.x.org")));
        assert!(!san("*.x.org").covers(&san("x.org")));
        assert!(!san("a.x.org").covers(&san("*.x.org")));
        assert!(san("::ffff:10.0.0.1").covers(&san("10.0.0.1")));
        assert!(!san("10.0.0.1").covers(&San::Dns("10.0.0.1".into())));
    }

    #[test]
    fn round_trips_through_der_and_json() {
        let other = San::Other("a4023000".into());
        for name in [
            san("10.0.0.1"),
            san("::1"),
            san("x.y"),
            san("a@b"),
            san("u://v"),
            other,
        ] {
            let der = name.to_der();
            assert_eq!(San::read(&der), name);
            let json = serde_json::to_string(&name).unwrap();
            assert_eq!(serde_json::from_str::<San>(&json).unwrap(), name, "{json}");
        }
        assert_eq!(
            serde_json::to_string(&san("10.0.0.1")).unwrap(),
            "\"ip:10.0.0.1\""
        );
        assert!(serde_json::from_str::<San>("\"other:zz\"").is_err());
    }

    #[test]
    fn keeps_malformed_names_raw() {
        let odd = tlv::wrap(0x87, &[&[10, 0, 0]]);
        assert_eq!(San::read(&odd).to_der(), odd);
        assert_eq!(San::Dns("a\u{1b}b".into()).to_string(), "a\u{fffd}b");
    }
}
