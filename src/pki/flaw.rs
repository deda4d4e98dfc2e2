//! Finds what Go refuses in certificates that other programs read. All components of Kubernetes are written in Go, and one with such a
//! certificate does not start, or refuses its peer (`crypto/x509/parser.go`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::cert::{Cert, KNOWN_EXTENSIONS};
use super::key::KeyAlgorithm;
use super::oid;
use super::san::San;
use super::tlv::{self, Tlv};

const BOOLEAN: u8 = 0x01;
/// The tags of a `GeneralName` (RFC 5280, section 4.2.1.6).
const EMAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const URI: u8 = 0x86;
const ADDRESS: u8 = 0x87;
/// The address of the CA (RFC 5280, section 4.2.2.1).
const AUTHORITY_ACCESS: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x01\x01";
/// `id-ce-nameConstraints` (section 4.2.1.10).
const NAME_CONSTRAINTS: &[u8] = b"\x55\x1d\x1e";
/// `id-ce-certificatePolicies` (section 4.2.1.4).
const POLICIES: &[u8] = b"\x55\x1d\x20";

/// `id-ce-policyConstraints` (section 4.2.1.11).
const POLICY_CONSTRAINTS: &[u8] = b"\x55\x1d\x24";

/// The extensions that Go reads besides those of [`Cert`]. The last four are revocation lists, policy mappings and constraints, and the
/// right to any policy.
const PROCESSED: [&[u8]; 7] = [
    AUTHORITY_ACCESS,
    NAME_CONSTRAINTS,
    POLICIES,
    b"\x55\x1d\x1f",
    b"\x55\x1d\x21",
    POLICY_CONSTRAINTS,
    b"\x55\x1d\x36",
];

/// Whether Go reads this extension of a certificate.
pub(super) fn is_processed(id: &[u8]) -> bool {
    KNOWN_EXTENSIONS.contains(&id) || PROCESSED.contains(&id)
}

impl Cert {
    /// Why Go refuses the certificate, whoever signed it and whatever its names and dates are. The text follows the file's name.
    pub fn flaw(&self) -> Option<String> {
        let fields = tlv::one(self.tbs()).and_then(|body| body.children(tlv::SEQUENCE));
        let fields = fields.unwrap_or_default();
        let has_version = fields.first().is_some_and(|field| field.tag == 0xa0);
        let after_version = fields.get(usize::from(has_version)..).unwrap_or_default();
        let [serial, algorithm, issuer, validity, subject, ..] = after_version else {
            return Some("has a malformed body".to_owned());
        };
        let version = fields.first().filter(|_| has_version);
        let dates = validity.children(tlv::SEQUENCE).unwrap_or_default();
        let is_bad = [
            (
                version.is_some_and(|version| !starts_with(version.value, tlv::INTEGER)),
                "has a malformed version",
            ),
            (is_negative(serial), "has a negative serial number"),
            (is_padded(serial), "has a malformed serial number"),
            // The signature covers one of them only, so anybody can change the other one.
            (
                algorithm.raw != self.signature_algorithm(),
                "names two signature algorithms",
            ),
            (!is_name(issuer), "has a malformed issuer"),
            (!is_name(subject), "has a malformed subject"),
            (
                dates.len() < 2 || !dates.iter().all(is_time),
                "has a malformed date",
            ),
            (
                self.sans.iter().any(San::is_malformed),
                "has a malformed name",
            ),
            (
                self.has_large_exponent(),
                "has an RSA key with a large exponent, which Kubernetes refuses",
            ),
            (
                self.lacks_null(),
                "has an RSA key with malformed parameters",
            ),
        ];
        let first = is_bad.into_iter().find(|(is_bad, _)| *is_bad);
        first
            .map(|(_, why)| why.to_owned())
            .or_else(|| self.flaw_of_extensions())
    }

    /// Go takes no exponent above 2^31 - 1.
    fn has_large_exponent(&self) -> bool {
        let numbers = tlv::one(self.public_bits()).and_then(|key| key.children(tlv::SEQUENCE));
        let exponent = numbers.as_ref().and_then(|numbers| numbers.get(1));
        let is_rsa = matches!(self.key, KeyAlgorithm::Rsa(_));
        is_rsa && exponent.is_some_and(|exponent| exponent.value.len() > 4)
    }

    /// The parameters of an RSA key must be NULL (RFC 3279, section 2.3.1).
    fn lacks_null(&self) -> bool {
        let parameters = || {
            let key = inside(&self.spki, tlv::SEQUENCE)?;
            Some(key.first()?.children(tlv::SEQUENCE)?.get(1)?.raw)
        };
        matches!(self.key, KeyAlgorithm::Rsa(_)) && parameters() != Some(&[5, 0])
    }

    fn flaw_of_extensions(&self) -> Option<String> {
        if let Some(id) = self.unreadable.first() {
            return Some(format!("has the malformed extension {id}"));
        }
        let Some(all) = self.extensions() else {
            return Some("has a malformed extension".to_owned());
        };
        // Anybody can add thousands of them to a certificate.
        let mut known = BTreeSet::new();
        for extension in &all {
            let is_unknown = extension.is_critical && !extension.is_handled();
            let id = || oid::dotted(extension.id);
            if !known.insert(extension.id) {
                return Some(format!("has the extension {} twice", id()));
            }
            if extension.is_malformed() {
                return Some(format!("has the malformed extension {}", id()));
            }
            if is_unknown {
                return Some(format!(
                    "has the critical extension {}, which Kubernetes does not know",
                    id()
                ));
            }
        }
        // Those of a root do not count.
        let is_without = !self.self_issued() && self.wants_policies() && !self.has_policies();
        is_without.then(|| "requires a certificate policy, and has none".to_owned())
    }

    /// Whether each certificate from here to the leaf needs a policy.
    pub(super) fn wants_policies(&self) -> bool {
        self.extensions().into_iter().flatten().any(|one| {
            let limits = inside(one.value, tlv::SEQUENCE).unwrap_or_default();
            one.id == POLICY_CONSTRAINTS && limits.iter().any(|limit| limit.tag == 0x80)
        })
    }

    pub(super) fn has_policies(&self) -> bool {
        let mut extensions = self.extensions().into_iter().flatten();
        extensions.any(|one| one.id == POLICIES)
    }

    /// All extensions; `None` if Go cannot read one.
    fn extensions(&self) -> Option<Vec<Extension<'_>>> {
        let fields = tlv::one(self.tbs())?.children(tlv::SEQUENCE)?;
        let Some(list) = fields.iter().find_map(|field| field.expect(0xa3)) else {
            return Some(Vec::new());
        };
        inside(list, tlv::SEQUENCE)?
            .iter()
            .map(Extension::read)
            .collect()
    }
}

/// The parts of an extension, as Go reads them.
struct Extension<'a> {
    id: &'a [u8],
    is_critical: bool,
    value: &'a [u8],
}

impl<'a> Extension<'a> {
    fn read(element: &Tlv<'a>) -> Option<Self> {
        let parts = element.children(tlv::SEQUENCE)?;
        let (id, parts) = parts.split_first()?;
        let (is_critical, value) = match parts.split_first()? {
            (flag, parts) if flag.tag == BOOLEAN => (boolean(flag)?, parts.first()?),
            (value, _) => (false, value),
        };
        let id = id.expect(tlv::OID).filter(|id| is_short(id))?;
        let value = value.expect(tlv::OCTET_STRING)?;
        Some(Self {
            id,
            is_critical,
            value,
        })
    }

    /// Whether Go takes the extension into account. Of names, it knows four kinds.
    fn is_handled(&self) -> bool {
        let is_known = |name: &Tlv<'_>| [ADDRESS, DNS, EMAIL, URI].contains(&name.tag);
        match self.id {
            oid::SAN => {
                inside(self.value, tlv::SEQUENCE).is_some_and(|names| names.iter().any(is_known))
            },
            NAME_CONSTRAINTS => {
                limits(self.value).is_some_and(|limits| limits.iter().all(is_known))
            },
            id => is_processed(id),
        }
    }

    fn is_malformed(&self) -> bool {
        let inside = || inside(self.value, tlv::SEQUENCE);
        let is_right = match self.id {
            oid::AKI | AUTHORITY_ACCESS => !self.is_critical && inside().is_some(),
            oid::SKI => !self.is_critical && starts_with(self.value, tlv::OCTET_STRING),
            oid::KEY_USAGE => starts_with(self.value, tlv::BIT_STRING),
            oid::BASIC_CONSTRAINTS => inside().is_some_and(|limits| {
                let flag = limits.first().filter(|limit| limit.tag == BOOLEAN);
                flag.is_none_or(|flag| boolean(flag).is_some())
            }),
            oid::EXTENDED_KEY_USAGE => inside().is_some_and(|usages| {
                let mut usages = usages.iter();
                usages.all(|usage| usage.expect(tlv::OID).is_some_and(is_short))
            }),
            NAME_CONSTRAINTS => {
                let limits = limits(self.value);
                limits.is_some_and(|limits| !limits.is_empty() && limits.iter().all(is_limit))
            },
            POLICIES => inside().is_some_and(|policies| are_policies(&policies)),
            _ => true,
        };
        !is_right
    }
}

/// The names in name constraints; `None` if they cannot be read.
fn limits(bytes: &[u8]) -> Option<Vec<Tlv<'_>>> {
    let trees = inside(bytes, tlv::SEQUENCE)?;
    let tags: Vec<u8> = trees.iter().map(|tree| tree.tag).collect();
    // Those that are permitted, then those that are excluded.
    if ![&[0xa0][..], &[0xa1], &[0xa0, 0xa1]].contains(&&*tags) {
        return None;
    }
    let trees = trees.into_iter();
    let trees: Option<Vec<_>> = trees.map(|trees| tlv::all(trees.value)).collect();
    let trees = trees?.into_iter().flatten();
    trees
        .map(|tree| tree.children(tlv::SEQUENCE)?.into_iter().next())
        .collect()
}

/// Whether Go reads a name constraint. It skips names of other kinds.
fn is_limit(name: &Tlv<'_>) -> bool {
    let text = str::from_utf8(name.value)
        .ok()
        .filter(|text| text.is_ascii());
    match (name.tag, text) {
        (ADDRESS, _) => {
            let mask = &name.value[name.value.len() / 2..];
            let ones = mask.iter().map(|byte| byte.leading_ones()).sum::<u32>();
            let is_mask = mask.iter().map(|byte| byte.count_ones()).sum::<u32>() == ones;
            let is_ended = mask
                .iter()
                .skip_while(|byte| **byte == 0xff)
                .skip(1)
                .all(|byte| *byte == 0);
            [4, 16].contains(&mask.len())
                && name.value.len() == 2 * mask.len()
                && is_mask
                && is_ended
        },
        (EMAIL, Some(text)) => match text.split_once('@') {
            Some((user, host)) => !user.is_empty() && !host.is_empty() && is_domain(host),
            None => is_domain(text),
        },
        (DNS, Some(text)) => is_domain(text),
        (URI, Some(text)) => text.parse::<IpAddr>().is_err() && is_domain(text),
        (DNS | EMAIL | URI, None) => false,
        _ => true,
    }
}

fn is_domain(text: &str) -> bool {
    let text = text.strip_prefix('.').unwrap_or(text);
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

/// The elements inside the first element of some bytes. Like Go, ignores what follows it.
fn inside(bytes: &[u8], tag: u8) -> Option<Vec<Tlv<'_>>> {
    tlv::next(bytes)?.children(tag)
}

fn starts_with(bytes: &[u8], tag: u8) -> bool {
    tlv::next(bytes).is_some_and(|element| element.tag == tag)
}

/// DER has one value for true.
fn boolean(element: &Tlv<'_>) -> Option<bool> {
    match element.value {
        [0] => Some(false),
        [0xff] => Some(true),
        _ => None,
    }
}

fn is_negative(integer: &Tlv<'_>) -> bool {
    integer.value.first().is_some_and(|byte| byte & 0x80 != 0)
}

/// Whether it is no INTEGER, or begins with more zeros than its sign needs.
fn is_padded(integer: &Tlv<'_>) -> bool {
    integer.tag != tlv::INTEGER || matches!(integer.value, [] | [0, 0..=0x7f, ..])
}

/// Go accepts seconds or none, and another time zone, but no fractions and no needless offset.
fn is_time(date: &Tlv<'_>) -> bool {
    let text = date.value;
    // UTCTime or GeneralizedTime.
    [0x17, 0x18].contains(&date.tag)
        && !text.contains(&b'.')
        && !text.ends_with(b"+0000")
        && !text.ends_with(b"-0000")
}

/// Whether Go reads a distinguished name.
pub(super) fn is_name(name: &Tlv<'_>) -> bool {
    let is_attribute = |pair: &Tlv<'_>| match pair.children(tlv::SEQUENCE).as_deref() {
        Some([id, value, ..]) => id.expect(tlv::OID).is_some_and(is_short) && is_text(value),
        _ => false,
    };
    let is_rdn = |rdn: &Tlv<'_>| {
        let pairs = rdn.children(tlv::SET);
        pairs.is_some_and(|pairs| pairs.iter().all(is_attribute))
    };
    let rdns = name.children(tlv::SEQUENCE);
    rdns.is_some_and(|rdns| rdns.iter().all(is_rdn))
}

/// Whether a string has only characters of its type. Go knows fewer types than X.690.
fn is_text(string: &Tlv<'_>) -> bool {
    let all = |is_allowed: fn(&u8) -> bool| string.value.iter().all(is_allowed);
    match string.tag {
        // UTF8String, NumericString, PrintableString with the two characters that Go adds, T61String, IA5String, BMPString.
        0x0c => str::from_utf8(string.value).is_ok(),
        0x12 => all(|byte| byte.is_ascii_digit() || *byte == b' '),
        0x13 => all(|byte| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte)),
        0x14 => true,
        0x16 => all(u8::is_ascii),
        0x1e => {
            let (units, rest) = string.value.as_chunks::<2>();
            let mut units = units.iter().map(|unit| u16::from_be_bytes(*unit));
            rest.is_empty()
                && units.all(|unit| !matches!(unit, 0xd800..=0xdfff | 0xfdd0..=0xfdef | 0xfffe..))
        },
        _ => false,
    }
}

/// Whether all numbers of an identifier are minimal.
fn is_minimal(id: &[u8]) -> bool {
    let mut numbers = id.split_inclusive(|byte| byte & 0x80 == 0);
    let is_ended = id.last().is_some_and(|byte| byte & 0x80 == 0);
    is_ended && numbers.all(|number| number[0] != 0x80)
}

/// Whether all numbers of an identifier are minimal and fit in 31 bits.
pub(super) fn is_short(id: &[u8]) -> bool {
    let is_small = |number: &str| number.parse::<i32>().is_ok();
    // Four bytes hold 28 bits.
    let is_usual = id
        .split_inclusive(|byte| byte & 0x80 == 0)
        .all(|number| number.len() <= 4);
    is_minimal(id) && (is_usual || oid::dotted(id).split('.').all(is_small))
}

fn are_policies(policies: &[Tlv<'_>]) -> bool {
    let id = |policy: &Tlv<'_>| {
        let parts = policy.children(tlv::SEQUENCE)?;
        Some(parts.first()?.expect(tlv::OID)?.to_vec())
    };
    let mut known = BTreeSet::new();
    let mut ids = policies.iter().map(id);
    ids.all(|id| id.is_some_and(|id| is_minimal(&id) && known.insert(id)))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};
    use std::process::Command;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    /// Changes each bit of a real certificate but those of its key, which fits no private key then.
    #[test]
    fn what_go_cannot_parse_has_a_flaw() {
        let lab = std::env::var_os("RESCUE_KIT_LAB").map(PathBuf::from);
        let lab = lab.expect("RESCUE_KIT_LAB is not set; run ./scripts/test");
        let text = fs::read(lab.join("trees/p256/fresh/etc/kubernetes/pki/apiserver.crt")).unwrap();
        let judge = lab.join("bin/judge");
        assert_none_missed(&Cert::all_from_pem(&text).unwrap()[0], &judge);
        let limits = "nameConstraints=critical,permitted;DNS:.lab.test,permitted;IP:10.0.0.0/255.0.0.0,\
            excluded;email:lab.test,excluded;URI:.lab.test";
        let made = Command::new("openssl")
            .args([
                "req",
                "-x509",
                "-newkey",
                "ed25519",
                "-nodes",
                "-keyout",
                "/dev/null",
            ])
            .args([
                "-subj",
                "/CN=x",
                "-addext",
                limits,
                "-addext",
                "certificatePolicies=1.2.3.4",
            ])
            .output();
        let text = made.unwrap().stdout;
        assert_none_missed(&Cert::all_from_pem(&text).unwrap()[0], &judge);
    }

    fn assert_none_missed(cert: &Cert, judge: &Path) {
        let der = &cert.der;
        let key = der
            .windows(cert.spki.len())
            .position(|part| part == cert.spki);
        let key = key.unwrap()..key.unwrap() + cert.spki.len();
        let changed = |bit: usize| {
            let mut der = der.clone();
            der[bit / 8] ^= 1 << (bit % 8);
            der
        };
        let changed: Vec<Vec<u8>> = (0..der.len() * 8)
            .filter(|bit| !key.contains(&(bit / 8)))
            .map(changed)
            .collect();
        let list = tempfile::NamedTempFile::new().unwrap();
        let lines: Vec<String> = changed.iter().map(|der| STANDARD.encode(der)).collect();
        fs::write(&list, lines.join("\n")).unwrap();
        let judge = Command::new(judge).arg("parse").arg(list.path()).output();
        let refused = String::from_utf8(judge.unwrap().stdout).unwrap();
        let is_missed = |line: &&str| {
            let (number, _) = line.split_once(' ').unwrap();
            let cert = Cert::from_der(&changed[number.parse::<usize>().unwrap()]);
            cert.is_ok_and(|cert| cert.flaw().is_none())
        };
        let missed: Vec<&str> = refused.lines().filter(is_missed).collect();
        assert!(refused.lines().count() > 1000);
        assert!(missed.is_empty(), "{}: {missed:#?}", missed.len());
    }
}
