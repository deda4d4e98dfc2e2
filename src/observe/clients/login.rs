//! Connects to a cluster with the server and credential of any kubeconfig.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use zeroize::Zeroizing;

use super::{Access, ClientError, name_at, read, read_within};
use crate::host::fs::rights::NOBODY;
use crate::host::fs::{Disk, Rights};
use crate::host::https::{Client, Endpoint};
use crate::host::kube::Kube;
use crate::host::tls::ClientIdentity;
use crate::node::inventory::CredentialError;
use crate::node::kubeconfig::{Bearer, Kubeconfig, Material};
use crate::node::profile::Role;
use crate::pki::cert::Cert;
use crate::pki::key::PrivateKey;
use crate::pki::token::Token;

/// The largest file that the kubeconfig of a user may name, in bytes.
const MOST_NAMED: u64 = 256 << 10;

/// The largest kubeconfig of a user, in bytes. Parsed YAML takes many times its size.
const LARGEST_OF_USER: u64 = 1 << 20;

/// Resolves server names; a rescue works without DNS.
const HOSTS: &str = "/etc/hosts";

/// A kubeconfig, and the disk with the files that it names. Has no `Debug`, so that its keys are never printed.
pub struct Login<'a> {
    disk: &'a Disk,
    path: PathBuf,
    /// The rights for reading the files that it names.
    rights: Rights,
    /// Each of these files is read once. Its owner could show one certificate for its signature, and another for its key.
    files: RefCell<BTreeMap<PathBuf, Zeroizing<Vec<u8>>>>,
    /// The content of its current context.
    pub kubeconfig: Kubeconfig,
}

impl<'a> Login<'a> {
    /// Reads a kubeconfig.
    pub fn open(disk: &'a Disk, path: &Path, rights: Rights) -> Result<Self, ClientError> {
        Self::parse(disk, path, rights, &read_by(rights, disk, path)?)
    }

    /// Reads a kubeconfig of the layout with this anchor. The files that it names are read with the rights of whoever can change it.
    pub fn of_layout(disk: &'a Disk, path: &Path, anchor: &Path) -> Result<Self, ClientError> {
        let rights = disk
            .owner_of_layout(anchor)
            .and_then(|owner| disk.rights_at(path, owner));
        Self::parse(
            disk,
            path,
            rights.unwrap_or(Rights::ANYBODY),
            &read(disk, path)?,
        )
    }

    /// Parses a kubeconfig; relative paths in it start at the directory of `path`.
    pub fn parse(
        disk: &'a Disk,
        path: &Path,
        rights: Rights,
        text: &[u8],
    ) -> Result<Self, ClientError> {
        let parsed = Kubeconfig::parse(text);
        Ok(Self {
            disk,
            path: path.to_path_buf(),
            rights,
            files: RefCell::default(),
            kubeconfig: parsed.map_err(|why| ClientError::Kubeconfig {
                path: path.to_path_buf(),
                why,
            })?,
        })
    }

    /// The client certificate with its chain; empty if the kubeconfig has none.
    pub fn chain(&self) -> Result<Vec<Cert>, ClientError> {
        let Some(pem) = self.bytes(&self.kubeconfig.cert)? else {
            return Ok(Vec::new());
        };
        Cert::all_from_pem(&pem).map_err(|why| unusable("client certificate", why))
    }

    pub fn key(&self) -> Result<Option<PrivateKey>, ClientError> {
        let Some(pem) = self.bytes(&self.kubeconfig.key)? else {
            return Ok(None);
        };
        let key = PrivateKey::from_pem(&pem);
        key.map(Some).map_err(|why| unusable("client key", why))
    }

    /// The PEM text of the client certificate or key.
    pub fn bytes(&self, material: &Material) -> Result<Option<Zeroizing<Vec<u8>>>, ClientError> {
        match material {
            Material::Absent => Ok(None),
            Material::Embedded(bytes) => Ok(Some(bytes.clone())),
            Material::File(path) => self.named(path).map(Some),
        }
    }

    /// The CA certificates for verifying the server; empty if the kubeconfig has none.
    pub fn trust(&self) -> Result<Vec<Cert>, ClientError> {
        let Some(pem) = self.bytes(&self.kubeconfig.ca)? else {
            return Ok(Vec::new());
        };
        Cert::all_from_pem(&pem).map_err(|why| unusable("CA", why))
    }

    pub fn token(&self) -> Result<Option<Token>, ClientError> {
        let text = match &self.kubeconfig.bearer {
            Bearer::Absent => return Ok(None),
            Bearer::Embedded(text) => text.clone(),
            Bearer::File(path) => {
                let bytes = self.named(path)?;
                Zeroizing::new(String::from_utf8_lossy(&bytes).into_owned())
            },
        };
        let token = Token::new(&text);
        token.map(Some).ok_or(ClientError::Token)
    }

    /// The client certificate and key, which must match.
    pub fn identity(&self) -> Result<Option<ClientIdentity>, ClientError> {
        let (chain, key) = (self.chain()?, self.key()?);
        let Some(key) = key.filter(|_| !chain.is_empty()) else {
            return Ok(None);
        };
        let chain = chain.into_iter().map(|cert| cert.der).collect();
        Ok(Some(ClientIdentity::new(chain, &key)?))
    }

    /// Whether it takes its token or its client certificate from another file.
    fn names_files(&self) -> bool {
        let of_files = [&self.kubeconfig.cert, &self.kubeconfig.key];
        let is_file = |material: &&Material| matches!(material, Material::File(_));
        matches!(self.kubeconfig.bearer, Bearer::File(_)) || of_files.iter().any(is_file)
    }

    /// A client of its server.
    pub fn kube(&self, timeout: Duration) -> Result<Kube, ClientError> {
        self.kube_at(endpoint(self)?, self.trust()?, timeout)
    }

    fn kube_at(
        &self,
        endpoint: Endpoint,
        trust: Vec<Cert>,
        timeout: Duration,
    ) -> Result<Kube, ClientError> {
        let (identity, token) = (self.identity()?, self.token()?);
        if identity.is_none() && token.is_none() {
            return Err(if self.kubeconfig.exec {
                ClientError::Exec
            } else {
                ClientError::NoCredential
            });
        }
        let roots: Vec<Vec<u8>> = trust.into_iter().map(|cert| cert.der).collect();
        let client = Client::new(endpoint, &roots, identity.as_ref(), timeout)?;
        Ok(Kube::new(match token {
            Some(token) => client.with_bearer(token),
            None => client,
        }))
    }

    /// Reads a file that the kubeconfig names.
    fn named(&self, path: &Path) -> Result<Zeroizing<Vec<u8>>, ClientError> {
        if let Some(known) = self.files.borrow().get(path) {
            return Ok(known.clone());
        }
        let text = self.read_named(path)?;
        self.files
            .borrow_mut()
            .insert(path.to_path_buf(), text.clone());
        Ok(text)
    }

    fn read_named(&self, path: &Path) -> Result<Zeroizing<Vec<u8>>, ClientError> {
        let (disk, path) = (self.disk, self.beside(path));
        let Rights::User { uid, gid } = self.rights else {
            return read(disk, &path);
        };
        // The owner of a directory need not be in its group, which may be root's.
        let gid = if uid == NOBODY { gid } else { NOBODY };
        let read = Rights::User { uid, gid }.act(|| read_within(disk, &path, MOST_NAMED));
        read.map_err(ClientError::Store)?
    }

    fn beside(&self, path: &Path) -> PathBuf {
        let directory = self.path.parent().unwrap_or_else(|| Path::new("/"));
        directory.join(path)
    }
}

impl Access<'_> {
    /// A client of the server in a kubeconfig, with its credential. If the kubeconfig belongs to this node's cluster, connects
    /// to this node's API server instead: the load balancer in front of it may be broken.
    pub fn kube_of(&self, login: &Login, timeout: Duration) -> Result<Kube, ClientError> {
        let (endpoint, trust) = match self.own_port(login)? {
            Some(own) => own,
            None => (endpoint(login)?, login.trust()?),
        };
        login.kube_at(endpoint, trust, timeout)
    }

    /// Whether a kubeconfig is for this cluster. Whoever wrote it can name a server of his own, which accepts anything; a file of root's may
    /// have come on a stick.
    pub fn is_for_this_cluster(&self, login: &Login) -> Result<bool, ClientError> {
        if self.own_port(login)?.is_some() {
            return Ok(true);
        }
        // Not the CA of etcd, nor a company's root: others have certificates of those.
        let all = self.inventory.credentials.iter();
        let signers = all.filter(|one| one.kubeconfig.is_some());
        let own: Vec<&Cert> = signers
            .filter_map(|one| self.inventory.authority(&one.signer)?.cert())
            .collect();
        let is_own = |ca: &Cert| own.iter().any(|own| own.spki == ca.spki);
        Ok(login.rights == Rights::Own
            && !matches!(login.kubeconfig.bearer, Bearer::File(_))
            && login.trust()?.iter().all(is_own))
    }

    /// Whether a login would send what another file of this host has to a server outside of this cluster. Somebody else may have written
    /// the kubeconfig.
    pub fn sends_files_away(&self, login: &Login) -> Result<bool, ClientError> {
        Ok(login.names_files() && self.own_port(login)?.is_none())
    }

    /// This node's API server and its CAs, if the kubeconfig trusts the one that issued the server's certificate. Other CAs of the
    /// kubeconfig do not count.
    fn own_port(&self, login: &Login) -> Result<Option<(Endpoint, Vec<Cert>)>, ClientError> {
        let mut trust = login.trust()?;
        let own = || {
            let server = self.profile.with_role(Role::ApiServer)?;
            let (at, shown) = self.ports(&server.id).next()?;
            let signer = &self.inventory.credential(shown)?.signer;
            let name = name_at(&self.leaf(shown).ok()?, at);
            let chain = self.inventory.authority(signer)?.chain.present()?;
            Some((Endpoint { at, name }, chain))
        };
        let Some((endpoint, chain)) = own() else {
            return Ok(None);
        };
        let same = |a: &Cert, b: &Cert| a.public_bits() == b.public_bits();
        let is_own = chain
            .first()
            .is_some_and(|own| trust.iter().any(|cert| same(cert, own)));
        trust.retain(|cert| chain.iter().any(|own| same(cert, own)));
        Ok(is_own.then_some((endpoint, trust)))
    }
}

fn read_by(rights: Rights, disk: &Disk, path: &Path) -> Result<Zeroizing<Vec<u8>>, ClientError> {
    let read = rights.act(|| match rights {
        Rights::Own => read(disk, path),
        Rights::User { .. } => read_within(disk, path, LARGEST_OF_USER),
    });
    read.map_err(ClientError::Store)?
}

fn unusable(part: &'static str, why: impl Into<CredentialError>) -> ClientError {
    ClientError::Login {
        part,
        why: why.into(),
    }
}

/// The address of a kubeconfig's server, resolved without DNS.
fn endpoint(login: &Login) -> Result<Endpoint, ClientError> {
    let server = login.kubeconfig.server.as_deref();
    let server = server.ok_or(ClientError::NoServer)?;
    let authority = server
        .strip_prefix("https://")
        .ok_or(ClientError::ServerUrl("does not begin with https://"))?;
    let (authority, path) = authority.split_once('/').unwrap_or((authority, ""));
    if !path.is_empty() {
        return Err(ClientError::ServerUrl("has a path, which is not supported"));
    }
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => {
            let port = port.parse();
            (
                host,
                port.map_err(|_| ClientError::ServerUrl("has an invalid port"))?,
            )
        },
        _ => (authority, 443),
    };
    let name = host.trim_matches(['[', ']']).to_owned();
    let ip = name
        .parse()
        .ok()
        .or_else(|| host_address(login.disk, &name));
    let ip = ip.ok_or_else(|| ClientError::NotResolved(name.clone()))?;
    Ok(Endpoint {
        at: SocketAddr::new(ip, port),
        name,
    })
}

/// Looks up a name in `/etc/hosts`.
pub fn host_address(disk: &Disk, name: &str) -> Option<IpAddr> {
    let text = read(disk, Path::new(HOSTS)).ok()?;
    let text = String::from_utf8_lossy(&text);
    let line = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let ip = words.next()?.parse().ok()?;
        words
            .any(|word| word.eq_ignore_ascii_case(name))
            .then_some(ip)
    };
    text.lines().find_map(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_a_kubeconfig_names_is_the_same_for_every_check() {
        let text = b"current-context: a
contexts: [{name: a, context: {cluster: a, user: a}}]
clusters: [{name: a, cluster: {server: 'https://a'}}]
users: [{name: a, user: {client-certificate: cert}}]";
        let root = tempfile::tempdir().unwrap();
        let disk = Disk::open(root.path()).unwrap();
        let login = Login::parse(&disk, Path::new("/config"), Rights::Own, text).unwrap();
        for content in ["first", "second"] {
            std::fs::write(root.path().join("cert"), content).unwrap();
            assert_eq!(
                *login.bytes(&login.kubeconfig.cert).unwrap().unwrap(),
                b"first"
            );
        }
    }
}
