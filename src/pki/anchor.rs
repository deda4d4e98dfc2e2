//! Compares copies of CA certificates, such as `kube-root-ca.crt`, with the CA files, and updates them.

use crate::pki::cert::Cert;
use crate::pki::digest::Digest;

/// The CA certificates that components must trust.
#[derive(Clone, Debug, Default)]
pub struct Anchors {
    /// The certificates of each CA file; the CA that signs comes first.
    pub sets: Vec<Vec<Cert>>,
    /// Digests of the keys that components must no longer trust, with whichever certificate.
    pub former: Vec<Digest>,
}

/// How a copy compares with the CA files, from best to worst.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Copied {
    /// The copy has no certificate of these CAs.
    Foreign,
    /// The copy has all certificates.
    Same,
    /// The copy has all certificates, and that of a former CA.
    Former,
    /// The copy has the CAs that sign now, but lacks the next CA.
    Different,
    /// The copy lacks a CA that signs now.
    Outdated,
}

/// Whether `new` can replace `old` without reissuing certificates: subject, issuer, key and key identifier are equal. OpenSSL finds
/// the issuer by the key identifier.
pub fn succeeds(new: &Cert, old: &Cert) -> bool {
    let names = new.subject == old.subject && new.issuer == old.issuer;
    new.is_ca && names && new.spki == old.spki && new.ski == old.ski
}

/// Replaces every certificate that `new` succeeds, and removes duplicates.
pub fn renewed(mut certs: Vec<Cert>, new: &Cert) -> Vec<Cert> {
    for cert in &mut certs {
        if succeeds(new, cert) {
            *cert = new.clone();
        }
    }
    let mut kept: Vec<Cert> = Vec::with_capacity(certs.len());
    for cert in certs {
        if !kept.iter().any(|known| known.der == cert.der) {
            kept.push(cert);
        }
    }
    kept
}

impl Anchors {
    pub fn compare(&self, certs: &[Cert]) -> Copied {
        let matching: Vec<&Vec<Cert>> = self.matching(certs).collect();
        let holds = |anchor: &Cert| certs.iter().any(|cert| cert.der == anchor.der);
        if matching.is_empty() {
            Copied::Foreign
        } else if matching.iter().any(|set| !holds(&set[0])) {
            Copied::Outdated
        } else if matching.iter().any(|set| !set.iter().all(holds)) {
            Copied::Different
        } else if certs.iter().any(|cert| self.is_former(cert)) {
            Copied::Former
        } else {
            Copied::Same
        }
    }

    /// Updates the certificates of a copy. Certificates of other CAs stay.
    pub fn mended(&self, certs: Vec<Cert>) -> Vec<Cert> {
        let matching: Vec<&Vec<Cert>> = self.matching(&certs).collect();
        let mut mended = certs;
        for anchor in matching.into_iter().flatten() {
            mended = renewed(mended, anchor);
            if mended.iter().all(|cert| cert.der != anchor.der) {
                mended.push(anchor.clone());
            }
        }
        mended.retain(|cert| !self.is_former(cert));
        mended
    }

    /// As [`Self::compare`] and [`Self::mended`], for a copy that Kubernetes made. If it has only a former CA, as after a rotation without
    /// the API, it gets the CA with the same name.
    pub fn of_kubernetes(&self, mut certs: Vec<Cert>) -> (Copied, Vec<Cert>) {
        let former = certs.iter().find(|cert| self.is_former(cert));
        if let Some(former) = former.filter(|_| self.compare(&certs) == Copied::Foreign) {
            let signing = self.sets.iter().filter_map(|set| set.first());
            let successors: Vec<&Cert> =
                signing.filter(|ca| ca.subject == former.subject).collect();
            if let [successor] = successors[..] {
                certs.push(successor.clone());
            }
            return (Copied::Former, self.mended(certs));
        }
        (self.compare(&certs), self.mended(certs))
    }

    /// The CA files of which `certs` has a current or an earlier certificate.
    fn matching(&self, certs: &[Cert]) -> impl Iterator<Item = &Vec<Cert>> {
        let sets = self.sets.iter().filter(|set| !set.is_empty());
        sets.filter(|set| {
            let mut held = certs.iter();
            held.any(|cert| set.iter().any(|anchor| succeeds(anchor, cert)))
        })
    }

    fn is_former(&self, cert: &Cert) -> bool {
        // The file from which it was dropped may be that of another CA.
        let mut signing = self.sets.iter().filter_map(|set| set.first());
        self.former.contains(&cert.key_digest()) && signing.all(|ca| ca.spki != cert.spki)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::name::{Attribute, Name};
    use crate::pki::tbs::{Body, certificate};
    use crate::pki::tlv;
    use crate::pki::utc::Utc;

    /// Certificates with the same name and key differ by their serial.
    fn ca(name: &str, key: u8, serial: u8) -> Cert {
        let name = Name::build(&[(Attribute::CommonName, name.to_owned())]).unwrap();
        let algorithm = tlv::wrap(tlv::SEQUENCE, &[&[0x06, 0x03, 0x2b, 0x65, 0x70]]);
        let bits = tlv::wrap(tlv::BIT_STRING, &[&[0], &[key; 32]]);
        let body = Body {
            serial: &[serial],
            signature_algorithm: &algorithm,
            issuer: &name,
            not_before: Utc::from_unix(0),
            not_after: Utc::from_unix(1),
            subject: &name,
            spki: &tlv::wrap(tlv::SEQUENCE, &[&algorithm, &bits]),
            subject_unique_id: &[],
            extensions: &[],
        };
        let der = certificate(&body.to_der().unwrap(), &algorithm, &[0; 64]);
        let mut cert = Cert::from_der(&der).unwrap();
        cert.is_ca = true;
        cert
    }

    #[test]
    fn compares_a_copy_with_every_ca_in_it() {
        let (old, new, other) = (ca("a", 1, 1), ca("a", 2, 2), ca("b", 3, 3));
        let anchors = |set: &[&Cert], former: &[&Cert]| Anchors {
            sets: vec![set.iter().map(|cert| (*cert).clone()).collect()],
            former: former.iter().map(|cert| cert.key_digest()).collect(),
        };
        let compare = |anchors: &Anchors, held: &[&Cert]| {
            let held: Vec<Cert> = held.iter().map(|cert| (*cert).clone()).collect();
            anchors.compare(&held)
        };
        let both = anchors(&[&old, &new], &[]);
        assert_eq!(compare(&both, &[&other]), Copied::Foreign);
        assert_eq!(compare(&both, &[&new]), Copied::Outdated);
        assert_eq!(compare(&both, &[&old]), Copied::Different);
        assert_eq!(compare(&both, &[&other, &new, &old]), Copied::Same);
        let renewed = ca("a", 1, 9);
        assert_eq!(
            compare(&anchors(&[&renewed], &[]), &[&old]),
            Copied::Outdated
        );
        let dropped = anchors(&[&new], &[&old]);
        assert_eq!(compare(&dropped, &[&new, &old]), Copied::Former);
        assert_eq!(compare(&dropped, &[&new, &renewed]), Copied::Former);
        assert_eq!(compare(&dropped, &[&new]), Copied::Same);
        assert_eq!(compare(&anchors(&[&new], &[&new]), &[&new]), Copied::Same);
    }

    #[test]
    fn a_copy_of_kubernetes_with_only_a_former_ca_gets_its_successor() {
        let (old, new, twin) = (ca("a", 1, 1), ca("a", 2, 2), ca("a", 3, 3));
        let mut anchors = Anchors {
            sets: vec![vec![ca("b", 4, 4)], vec![new.clone()]],
            former: vec![old.key_digest()],
        };
        assert_eq!(
            anchors.of_kubernetes(vec![old.clone()]),
            (Copied::Former, vec![new])
        );
        anchors.sets.push(vec![twin]);
        assert_eq!(
            anchors.of_kubernetes(vec![old]),
            (Copied::Former, Vec::new())
        );
    }

    #[test]
    fn keeps_certificates_of_other_cas() {
        let (old, new, other) = (ca("a", 1, 1), ca("a", 2, 2), ca("b", 3, 3));
        let anchors = Anchors {
            sets: vec![vec![new.clone()]],
            former: vec![old.key_digest()],
        };
        let held = vec![other.clone(), old.clone(), new.clone()];
        assert_eq!(anchors.mended(held), [other.clone(), new.clone()]);
        let both = Anchors {
            sets: vec![vec![old.clone(), new.clone()]],
            former: Vec::new(),
        };
        assert_eq!(
            both.mended(vec![old.clone(), other.clone()]),
            [old, other, new]
        );
    }
}
