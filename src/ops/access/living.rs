//! Finds or creates an API client that may create and delete the objects of an emergency access.

use std::path::Path;
use std::time::Instant;

use crate::apply::journal::Issued;
use crate::diagnose::listing::kubeconfig::Answer;
use crate::diagnose::remedy::Remedy;
use crate::host::fs::Disk;
use crate::host::kube::{Kube, KubeError};
use crate::node::temporary_access::NAMESPACE;
use crate::observe::clients::{Access, ClientError};
use crate::ops::access::certify::Client;
use crate::ops::access::kubeconfigs;
use crate::ops::access::kubeconfigs::{TIMEOUT, acceptance};
use crate::ops::failure::AccessError;
use crate::ops::target::Target;
use crate::pki::issue::Authority;
use crate::pki::key::KeyAlgorithm;

use crate::ops::access::user::MASTERS;
use crate::pki::name::Shown as _;

/// The user name of the short-lived administrator certificate; the run's name follows.
const HELPER: &str = "rescue-kit:break-glass-helper:";
/// The validity of that certificate in seconds, including [`SLACK`].
const HELPER_VALIDITY: i64 = 180;
/// How many seconds before now a short-lived certificate becomes valid, for clocks that are behind.
pub(super) const SLACK: i64 = 60;

/// The rights that this client needs: verb, API group, resource, namespace.
const NEEDED: [(&str, &str, &str, &str); 3] = [
    (
        "create",
        "rbac.authorization.k8s.io",
        "clusterrolebindings",
        "",
    ),
    ("create", "", "serviceaccounts", NAMESPACE),
    ("create", "", "serviceaccounts/token", NAMESPACE),
];

/// A client that may create and delete the objects of an emergency access.
pub(super) struct AdminClient {
    pub(super) kube: Kube,
    /// The credential that the client uses, for the operator and the audit.
    pub(super) who: String,
    /// The certificate, if one was issued for the client.
    pub(super) issued: Option<Issued>,
}

/// Issues a certificate of `system:masters` for three minutes. The certificate stays in memory; the journal records that it was
/// issued.
pub(super) fn client_of_ca(
    access: &Access,
    authority: &Authority,
    run: &str,
) -> Result<AdminClient, AccessError> {
    let now = access.inventory.at;
    let name = format!("{HELPER}{run}");
    let client = Client {
        name: &name,
        groups: &[MASTERS.to_owned()],
        valid: (now.plus(-SLACK), now.plus(HELPER_VALIDITY - SLACK)),
        key: KeyAlgorithm::EcdsaP256,
    };
    let refused = |why: String| AccessError::refused(why, "rescue-kit verify");
    let made = client.certify(authority);
    let made = made.map_err(|error| refused(error.to_string()))?;
    let identity = made
        .identity()
        .map_err(|error| refused(error.to_string()))?;
    let kube = access.kube_with(&identity, TIMEOUT);
    let kube = kube.map_err(|error| refused(error.to_string()))?;
    let end = made.cert.not_after;
    Ok(AdminClient {
        kube,
        who: format!("a certificate of {MASTERS} that exists only in memory and ends at {end}"),
        issued: Some(made.facts("break-glass-helper")),
    })
}

/// Returns a client for the first kubeconfig of this cluster that the API server accepts and that has the rights of [`NEEDED`]. If
/// `with` is given, only that file of this host is tried. `hint` is for the error.
pub(super) fn client_of_kubeconfig(
    target: &Target,
    access: &Access,
    with: Option<&Path>,
    remedy: impl Into<Remedy>,
) -> Result<AdminClient, AccessError> {
    let host = Disk::open(Path::new("/"))?;
    let candidates = if let Some(path) = with {
        vec![(&host, path.to_path_buf())]
    } else {
        let found = kubeconfigs::kubeconfig_paths(target, access.inventory)?;
        found.into_iter().map(|path| (&target.disk, path)).collect()
    };
    let mut reasons = Vec::new();
    let end = kubeconfigs::patience();
    for (disk, path) in candidates {
        match try_kubeconfig(access, (disk, &path), end) {
            Ok(client) => return Ok(client),
            Err(why) => reasons.push(format!("{}: {why}", path.shown())),
        }
    }
    let why = match reasons.as_slice() {
        [] => "no kubeconfig was found".to_owned(),
        reasons => format!(
            "no kubeconfig has the rights for this; {}",
            reasons.join("; ")
        ),
    };
    Err(AccessError::refused(why, remedy))
}

/// Why a kubeconfig cannot create or delete an emergency access.
#[derive(Debug, thiserror::Error)]
enum LoginError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("it may not {verb} {resource}")]
    Forbidden {
        verb: &'static str,
        resource: &'static str,
    },
    #[error(transparent)]
    Kube(#[from] KubeError),
    /// The API server rejects the credential or could not be asked.
    #[error("{0}")]
    NotAccepted(String),
    /// It names another API server.
    #[error("it is not for this cluster")]
    OtherCluster,
}

/// A client with the credential of a kubeconfig, if that has the rights of [`NEEDED`].
fn try_kubeconfig(
    access: &Access,
    (disk, path): (&Disk, &Path),
    end: Instant,
) -> Result<AdminClient, LoginError> {
    if Instant::now() > end {
        let why = "not tried, because others took too long".to_owned();
        return Err(LoginError::NotAccepted(why));
    }
    let login = kubeconfigs::login(access, disk, path)?;
    if !access.is_for_this_cluster(&login)? {
        return Err(LoginError::OtherCluster);
    }
    let accepted = acceptance(access, &login, end);
    if accepted.answer != Answer::Yes {
        let why = accepted.why;
        let why = why.unwrap_or_else(|| "the API server rejects it".to_owned());
        return Err(LoginError::NotAccepted(why));
    }
    let kube = access.kube_of(&login, TIMEOUT)?;
    for (verb, group, resource, namespace) in NEEDED {
        if !kube.may(verb, group, resource, namespace)? {
            return Err(LoginError::Forbidden { verb, resource });
        }
    }
    let user = accepted.seen.unwrap_or_else(|| "its user".to_owned());
    Ok(AdminClient {
        kube,
        who: format!("the access of {user} in {}", path.shown()),
        issued: None,
    })
}
