//! Connects to the API server, etcd and the container runtime with the node's own credentials.

mod error;
mod login;

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use crate::host::cri::{Cri, CriError};
use crate::host::etcd::Etcd;
use crate::host::fs::{Disk, Rights};
use crate::host::https::{Client, Endpoint};
use crate::host::kube::Kube;
use crate::host::tls::ClientIdentity;
use crate::node::inventory::{CredentialError, CredentialState, Inventory, Placement};
use crate::node::kubeconfig::{Kubeconfig, Material};
use crate::node::location::{Blob, Observed, Place};
use crate::node::profile::{Consumer, ETCD_CAS, Profile, Role};
use crate::pki::cert::{Cert, CertError};
use crate::pki::key::PrivateKey;
use crate::pki::pem::PemError;
use crate::pki::san::San;

pub use error::ClientError;
pub use login::{Login, host_address};

/// The default sockets of containerd, CRI-O and cri-dockerd.
const SOCKETS: [&str; 3] = [
    "/run/containerd/containerd.sock",
    "/run/crio/crio.sock",
    "/run/cri-dockerd.sock",
];
/// The container runtime's timeout; stopping a pod takes longest.
const RUNTIME: Duration = Duration::from_secs(15);

/// Creates clients. Reads the credential files each time, because a rescue replaces them.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    /// The node's files.
    pub disk: &'a Disk,
    /// The node's layout.
    pub profile: &'a Profile,
    /// The paths of the credentials, and the ports found.
    pub inventory: &'a Inventory,
}

impl<'a> Access<'a> {
    /// A client of this node's API server that uses the first administrator credential that is valid now and has its rights. A
    /// role binding may be lost, and any user of the API can fill the priority level of all but `system:masters`.
    pub fn kube(&self, timeout: Duration) -> Result<Kube, ClientError> {
        let now = crate::host::clock::system_now();
        let is_valid = |id: &&String| {
            let chain = self
                .material(id)
                .map(|(chain, _)| chain)
                .unwrap_or_default();
            chain
                .first()
                .is_some_and(|leaf| leaf.not_before <= now && now <= leaf.not_after)
        };
        let mut valid: Vec<&String> = self.profile.admin.iter().filter(is_valid).collect();
        if valid.is_empty() {
            valid.extend(self.profile.admin.first());
        }
        let (first, others) = valid.split_first().ok_or(ClientError::NoAdmin)?;
        let kube = self.kube_as(first, timeout)?;
        let is_best = || match kube.is_administrator() {
            Ok(is_administrator) => is_administrator,
            // If the API server does not answer at all, the others do not help.
            Err(error) => !error.may_be_throttled(),
        };
        if others.is_empty() || is_best() {
            return Ok(kube);
        }
        let mut others = others
            .iter()
            .filter_map(|id| self.kube_as(id, timeout).ok());
        let other = others.find(|other| other.is_administrator().unwrap_or(false));
        Ok(other.unwrap_or(kube))
    }

    /// A client of this node's API server with one credential.
    pub fn kube_as(&self, id: &str, timeout: Duration) -> Result<Kube, ClientError> {
        let server = self.with_role(Role::ApiServer)?;
        let (at, shown) = self.port(&server.id)?;
        let client = self.client(at, shown, id, timeout)?;
        Ok(Kube::new(client))
    }

    /// A client of this node's API server with a credential that is not stored in a file.
    pub fn kube_with(
        &self,
        identity: &ClientIdentity,
        timeout: Duration,
    ) -> Result<Kube, ClientError> {
        let server = self.with_role(Role::ApiServer)?;
        let (at, shown) = self.port(&server.id)?;
        let name = name_at(&self.leaf(shown)?, at);
        let client = self.known_client(at, name, shown, identity, timeout)?;
        Ok(Kube::new(client))
    }

    /// A client of this node's etcd.
    pub fn etcd(&self, timeout: Duration) -> Result<Etcd, ClientError> {
        let etcd = self.with_role(Role::Etcd)?;
        let (at, served) = self.port(&etcd.id)?;
        let id = etcd.ask.as_deref().unwrap_or(served);
        Ok(Etcd::new(self.client(at, served, id, timeout)?))
    }

    /// A client of another etcd member, at the same client port as this node's member.
    pub fn etcd_on(&self, host: IpAddr, timeout: Duration) -> Result<Etcd, ClientError> {
        let etcd = self.with_role(Role::Etcd)?;
        let (own, served) = self.port(&etcd.id)?;
        let id = etcd.ask.as_deref().unwrap_or(served);
        let at = SocketAddr::new(host, own.port());
        Ok(Etcd::new(self.named_client(
            at,
            host.to_string(),
            served,
            id,
            timeout,
        )?))
    }

    /// A client of etcd's peer port, which lists the members even without a quorum.
    pub fn peer(&self, timeout: Duration) -> Result<Client, ClientError> {
        let etcd = self.with_role(Role::Etcd)?;
        let mut ports = self.ports(&etcd.id);
        let (at, served) = ports.nth(1).ok_or(ClientError::NoPeerPort)?;
        self.client(at, served, served, timeout)
    }

    /// The container runtime, at the socket in the kubelet's configuration, or else at the first default socket that exists.
    pub fn runtime(&self) -> Result<Cri, CriError> {
        let flags = ["container-runtime-endpoint", "containerRuntimeEndpoint"];
        let told = flags
            .iter()
            .find_map(|flag| self.inventory.facts.first(&format!("flag:kubelet:{flag}")));
        let told = told.map(|fact| fact.value.trim_start_matches("unix://").to_owned());
        let is_there = |path: &&str| {
            let kind = self.disk.kind(Path::new(path));
            matches!(kind, Ok(Observed::Present(_)))
        };
        let found = SOCKETS.iter().find(|path| is_there(path));
        let socket = told.unwrap_or_else(|| found.unwrap_or(&SOCKETS[0]).to_string());
        Cri::connect(Path::new(&socket), RUNTIME)
    }

    /// The client certificate and key of a credential, read from its files.
    pub fn identity(&self, id: &str) -> Result<ClientIdentity, ClientError> {
        let (chain, key) = self.material(id)?;
        let chain = chain.into_iter().map(|cert| cert.der).collect();
        ClientIdentity::new(chain, &key).map_err(|why| ClientError::Identity {
            id: id.to_owned(),
            why,
        })
    }

    fn material(&self, id: &str) -> Result<(Vec<Cert>, PrivateKey), ClientError> {
        let credential = self.credential(id)?;
        let fail = |why| ClientError::Credential {
            id: id.to_owned(),
            why,
        };
        let placement = &credential.placement;
        let certs = match placement {
            Placement::Pair { cert, .. } | Placement::Referenced { cert, .. } => self.read(cert)?,
            Placement::Pem { path, .. } => self.read(path)?,
            Placement::Delegated { to, .. } => return self.material(to),
            Placement::Embedded { kubeconfig } => {
                let parsed = Kubeconfig::parse(&self.read(kubeconfig)?);
                let parsed = parsed.map_err(|why| fail(why.into()))?;
                match parsed.cert {
                    Material::Embedded(cert) => cert,
                    _ => return Err(fail(CredentialError::NoCert)),
                }
            },
        };
        let chain = Cert::all_from_pem(&certs).map_err(|why| fail(why.into()))?;
        let key = self.read(placement.key_path())?;
        let key = placement.key_in(&key).map_err(fail)?;
        Ok((chain, key))
    }

    /// The leaf certificate of a server credential, read from its file.
    pub fn leaf(&self, id: &str) -> Result<Cert, ClientError> {
        let credential = self.credential(id)?;
        let path = match &credential.placement {
            Placement::Pair { cert, .. } | Placement::Referenced { cert, .. } => cert,
            Placement::Pem { path, .. } => path,
            Placement::Delegated { .. } | Placement::Embedded { .. } => {
                return Err(ClientError::NotServed(id.to_owned()));
            },
        };
        let leaf = self.certs(path)?.into_iter().next();
        Ok(leaf.ok_or(CertError::Pem(PemError::Empty))?)
    }

    /// The certificates of each CA, read from its file. Not etcd's if its account can change the file: it could add any CA to the copies in the API.
    pub fn anchors(&self) -> Vec<Vec<Cert>> {
        let owner = self.disk.owner_of_layout(&self.profile.anchor).unwrap_or(0);
        let authorities = self.inventory.authorities.iter();
        authorities
            .filter(|known| {
                !ETCD_CAS.contains(&known.id.as_str())
                    || matches!(
                        self.disk.rights_at(&known.cert_path, owner),
                        Ok(Rights::Own)
                    )
            })
            .filter_map(|known| self.certs(&known.cert_path).ok())
            .collect()
    }

    /// Reads the certificates of a file.
    pub fn certs(&self, path: &Path) -> Result<Vec<Cert>, ClientError> {
        Ok(Cert::all_from_pem(&self.read(path)?)?)
    }

    /// The ports at which a consumer serves a credential of the profile: each port's address and the credential's id.
    pub fn ports(&self, consumer: &str) -> impl Iterator<Item = (SocketAddr, &'a str)> {
        let ports = self.inventory.live.iter().flat_map(|live| &live.ports);
        let consumer = consumer.to_owned();
        ports
            .filter(move |port| port.consumer == consumer)
            .filter_map(|port| Some((port.at, port.credential.as_deref()?)))
    }

    fn port(&self, consumer: &str) -> Result<(SocketAddr, &'a str), ClientError> {
        let first = self.ports(consumer).next();
        first.ok_or_else(|| ClientError::NoPort(consumer.to_owned()))
    }

    fn client(
        &self,
        at: SocketAddr,
        served: &str,
        identity: &str,
        timeout: Duration,
    ) -> Result<Client, ClientError> {
        let name = name_at(&self.leaf(served)?, at);
        self.named_client(at, name, served, identity, timeout)
    }

    /// A client of the server called `name`, whose certificate the CA of `served` must have issued.
    fn named_client(
        &self,
        at: SocketAddr,
        name: String,
        served: &str,
        identity: &str,
        timeout: Duration,
    ) -> Result<Client, ClientError> {
        self.known_client(at, name, served, &self.identity(identity)?, timeout)
    }

    fn known_client(
        &self,
        at: SocketAddr,
        name: String,
        served: &str,
        identity: &ClientIdentity,
        timeout: Duration,
    ) -> Result<Client, ClientError> {
        let shown = self.credential(served)?;
        let authority = self.inventory.authority(&shown.signer);
        let anchors = authority.ok_or_else(|| ClientError::NoAuthority(served.to_owned()))?;
        let roots = Cert::all_from_pem(&self.read(&anchors.cert_path)?);
        let roots = roots.map_err(|why| ClientError::Credential {
            id: anchors.id.clone(),
            why: why.into(),
        })?;
        let roots: Vec<Vec<u8>> = roots.into_iter().map(|cert| cert.der).collect();
        let endpoint = Endpoint { at, name };
        Ok(Client::new(endpoint, &roots, Some(identity), timeout)?)
    }

    fn with_role(&self, role: Role) -> Result<&'a Consumer, ClientError> {
        let consumer = self.profile.with_role(role);
        consumer.ok_or(ClientError::NoComponent)
    }

    fn credential(&self, id: &str) -> Result<&'a CredentialState, ClientError> {
        let credential = self.inventory.credential(id);
        credential.ok_or_else(|| ClientError::Unknown(id.to_owned()))
    }

    pub fn read(&self, path: &Path) -> Result<zeroize::Zeroizing<Vec<u8>>, ClientError> {
        read(self.disk, path)
    }
}

fn read(disk: &Disk, path: &Path) -> Result<zeroize::Zeroizing<Vec<u8>>, ClientError> {
    read_within(disk, path, crate::host::fs::disk::LIMIT)
}

fn read_within(
    disk: &Disk,
    path: &Path,
    limit: u64,
) -> Result<zeroize::Zeroizing<Vec<u8>>, ClientError> {
    match disk.read_within(&Place::File(path.to_path_buf()), limit) {
        Ok(Observed::Present((_, Blob::File(bytes)))) => Ok(bytes),
        Ok(Observed::Unknown(why)) => Err(ClientError::Unreadable {
            path: path.to_path_buf(),
            why,
        }),
        Ok(_) => Err(ClientError::Absent(path.to_path_buf())),
        Err(error) => Err(ClientError::Store(error)),
    }
}

/// An error and its causes, in one line.
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(&format!(": {cause}"));
        source = cause.source();
    }
    text
}

/// The name to verify a server by: its address if the certificate contains it, or else the certificate's first name.
fn name_at(leaf: &Cert, at: SocketAddr) -> String {
    let wanted = San::Ip(at.ip());
    if leaf.sans.contains(&wanted) {
        return at.ip().to_string();
    }
    let mut names = leaf.sans.iter().filter_map(|san| match san {
        San::Dns(name) if !name.starts_with('*') => Some(name.clone()),
        San::Ip(ip) => Some(ip.to_string()),
        _ => None,
    });
    names.next().unwrap_or_else(|| at.ip().to_string())
}
