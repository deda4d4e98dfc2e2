//! Why there is no client for a server, or a credential cannot be read.

use std::path::PathBuf;

use crate::host::fs::StoreError;
use crate::host::https::HttpsError;
use crate::host::tls::TlsError;
use crate::node::inventory::CredentialError;
use crate::node::kubeconfig::KubeconfigError;
use crate::pki::cert::CertError;
use crate::pki::name::Shown as _;

/// Messages stand in other sentences, so each is complete without its causes.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{} does not exist", .0.shown())]
    Absent(PathBuf),
    #[error(transparent)]
    Cert(#[from] CertError),
    /// The files of a credential or CA of this node cannot be used.
    #[error("{id}: {why}")]
    Credential { id: String, why: CredentialError },
    /// The kubeconfig's user logs in with a program.
    #[error("it logs in with an exec plugin, which rescue-kit does not run")]
    Exec,
    #[error(transparent)]
    Https(#[from] HttpsError),
    /// Certificate and key of a credential of this node do not match, or TLS does not support them.
    #[error("{id}: {why}")]
    Identity { id: String, why: TlsError },
    #[error("{} {why}", path.shown())]
    Kubeconfig { path: PathBuf, why: KubeconfigError },
    /// A part of a kubeconfig cannot be used.
    #[error("its {part} {why}")]
    Login {
        part: &'static str,
        why: CredentialError,
    },
    #[error("the profile names no administrator credential")]
    NoAdmin,
    #[error("{0} has no CA")]
    NoAuthority(String),
    #[error("this layout has no such component")]
    NoComponent,
    #[error("it has no credential")]
    NoCredential,
    #[error("this layout has no kubelet")]
    NoKubelet,
    #[error("the kubelet has no kubeconfig that can be read")]
    NoKubeletLogin,
    #[error("{0} has no known port")]
    NoPort(String),
    #[error("etcd has no known peer port")]
    NoPeerPort,
    #[error("it names no server")]
    NoServer,
    /// The server's name is not in `/etc/hosts`.
    #[error("{0} is not in /etc/hosts, and DNS is not used")]
    NotResolved(String),
    /// The credential is in a kubeconfig, so no server presents it.
    #[error("{0} is not a server certificate in a file")]
    NotServed(String),
    #[error("its server URL {0}")]
    ServerUrl(&'static str),
    /// Shown without its cause.
    #[error("{0}")]
    Store(StoreError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("its token is empty or malformed")]
    Token,
    /// Whoever wrote the kubeconfig could name any file of this machine, and the server that gets it.
    #[error("it has a tokenFile instead of the token itself")]
    TokenFile,
    /// The profile or the node does not have the credential.
    #[error("there is no {0}")]
    Unknown(String),
    /// The path holds something that cannot be read as a file.
    #[error("{} {why}", path.shown())]
    Unreadable { path: PathBuf, why: String },
}
