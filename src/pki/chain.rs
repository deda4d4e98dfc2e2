//! Finds the certificate path from a leaf to a trusted CA.

use std::cell::Cell;

use super::cert::Cert;

const MAX_INTERMEDIATES: usize = 8;

/// Go gives up after as many (`maxChainSignatureChecks` in `crypto/x509`).
const MAX_SIGNATURES: u32 = 100;

/// The path from a leaf to a trust anchor.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CertPath<'a> {
    /// The intermediates, starting with the issuer of the leaf; without the anchor.
    pub between: Vec<&'a Cert>,
    /// The trusted CA that issued the last intermediate, or the leaf if there is none.
    pub anchor: &'a Cert,
}

/// Finds the path from `leaf` to one of `anchors` through intermediates from `others`, which may be in any order.
///
/// `signed(cert, issuer)` verifies the signature. Names must match byte for byte, and path lengths are checked. An anchor need
/// not be self-signed. All this is as in Go. Validity dates are not checked.
///
/// # Errors
///
/// Returns the certificate whose issuer was not found.
pub fn way<'a>(
    leaf: &'a Cert,
    others: &'a [Cert],
    anchors: &'a [Cert],
    signed: &dyn Fn(&Cert, &Cert) -> bool,
) -> Result<CertPath<'a>, &'a Cert> {
    let checks = Cell::new(0);
    let signed = |cert: &Cert, by: &Cert| {
        checks.replace(checks.get() + 1) < MAX_SIGNATURES && signed(cert, by)
    };
    continued(leaf, &[], others, anchors, &signed)
}

/// Continues a path that has these intermediates so far. Tries each issuer in turn: a CA can have certificates of several roots.
fn continued<'a>(
    leaf: &'a Cert,
    between: &[&'a Cert],
    others: &'a [Cert],
    anchors: &'a [Cert],
    signed: &dyn Fn(&Cert, &Cert) -> bool,
) -> Result<CertPath<'a>, &'a Cert> {
    let link = between.last().copied().unwrap_or(leaf);
    let below = u32::try_from(between.len()).unwrap_or(u32::MAX);
    let issued = |by: &&'a Cert| {
        let allowed = by.path_len.is_none_or(|most| below <= most);
        allowed && by.subject == link.issuer && signed(link, by)
    };
    if let Some(anchor) = anchors.iter().find(issued) {
        let between = between.to_vec();
        return Ok(CertPath { between, anchor });
    }
    if between.len() == MAX_INTERMEDIATES {
        return Err(link);
    }
    let new = |by: &&Cert| by.is_ca && *by != leaf && !between.contains(by);
    let mut first_end = None;
    for next in others.iter().filter(new).filter(issued) {
        match continued(leaf, &[between, &[next]].concat(), others, anchors, signed) {
            Ok(path) => return Ok(path),
            Err(end) => first_end = first_end.or(Some(end)),
        }
    }
    Err(first_end.unwrap_or(link))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_a_hundred_signatures_are_checked() {
        let words = "req -x509 -newkey ed25519 -nodes -subj /CN=a -keyout /dev/null -outform der";
        let made = Command::new("openssl").args(words.split(' ')).output();
        let cert = Cert::from_der(&made.unwrap().stdout).unwrap();
        let (anchors, checks) = (vec![cert.clone(); 500], Cell::new(0));
        let signed = |_: &Cert, _: &Cert| {
            checks.set(checks.get() + 1);
            false
        };
        way(&cert, &[], &anchors, &signed).unwrap_err();
        assert_eq!(checks.get(), 100);
    }
}
