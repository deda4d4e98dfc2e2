//! Creates a kubeconfig with a new client certificate for a named user.

use std::path::Path;

use zeroize::Zeroizing;

use crate::apply::journal::{Body, Issued, RunEnd};
use crate::node::inventory::{AuthorityState, CredentialState, Inventory};
use crate::node::template::kubeconfig::{Credential, NewKubeconfig};
use crate::node::temporary_access::{Grant, Kind};
use crate::observe::clients::Login;
use crate::ops::access::certify;
use crate::ops::access::certify::Client;
use crate::ops::access::granting;
use crate::ops::access::granting::{refuse_existing, remove, write_new};
use crate::ops::access::refresh;
use crate::ops::failure::AccessError;
use crate::ops::rescue;
use crate::ops::run_options::RunOptions;
use crate::ops::runs;
use crate::ops::target;
use crate::ops::target::Target;
use crate::pki::cert::Cert;
use crate::pki::key::KeyAlgorithm;

/// The user in kubeadm's `admin.conf`.
pub const ADMIN: &str = "kubernetes-admin";
/// The API server grants this group everything without asking RBAC, so no binding can limit it.
pub const MASTERS: &str = "system:masters";

/// The first minor release in which kubeadm's administrators are a group with a `ClusterRoleBinding` (kubeadm PR 121305).
const CLUSTER_ADMINS: u32 = 29;

pub struct UserRequest<'a> {
    pub name: &'a str,
    /// The user's groups; by default those that this version of kubeadm gives to the user.
    pub groups: Option<&'a [String]>,
    /// The validity in seconds. The certificate never outlives its CA.
    pub seconds: i64,
    /// Where to write the kubeconfig on this host; by default it is only returned.
    pub out: Option<&'a Path>,
}

pub struct Made {
    pub inventory: Inventory,
    /// The run that recorded it.
    pub run: String,
    pub cert: Cert,
    pub groups: Vec<String>,
    /// Whether the certificate ends earlier than requested, with its CA.
    pub capped: bool,
    pub text: Zeroizing<String>,
}

/// The cluster's entry in a new kubeconfig.
pub(super) struct Cluster {
    pub(super) name: String,
    pub(super) server: String,
    pub(super) ca: Vec<u8>,
}

/// Creates a kubeconfig. The caller has locked the target.
pub fn make_user(
    target: &Target,
    request: &UserRequest,
    options: &RunOptions,
) -> Result<Made, AccessError> {
    let inventory = target.observe(false, crate::observe::Depth::Running)?;
    certify::refuse_clock(&inventory)?;
    let hint = "on a node that has the CA's key, or: rescue-kit kubeconfig break-glass";
    let authority = certify::client_authority(target, &inventory);
    let authority = authority.map_err(|error| AccessError::refused(error.to_string(), hint))?;
    let cluster = cluster(target, &inventory)?;
    if let Some(out) = request.out {
        refuse_existing(out)?;
    }
    let groups = match request.groups {
        Some(groups) => groups.to_vec(),
        None => groups_of(target, request.name, &inventory),
    };
    let (begin, end) = (inventory.at.backdated(), inventory.at.plus(request.seconds));
    let ca = &authority.cert;
    let valid = (begin.max(ca.not_before), end.min(ca.not_after));
    let client = Client {
        name: request.name,
        groups: &groups,
        valid,
        key: admin_key_algorithm(target, &inventory),
    };
    let made = client.certify(&authority);
    let made =
        made.map_err(|error| AccessError::refused(error.to_string(), "choose another name"))?;
    let (cert, key) = (made.cert.to_pem(), made.key.to_pem());
    let kubeconfig = NewKubeconfig {
        cluster: &cluster.name,
        server: &cluster.server,
        ca: &cluster.ca,
        user: request.name,
        by: Credential::Certificate(cert.as_bytes(), key.as_bytes()),
    };
    let text = kubeconfig.text();
    let grant = Grant {
        kind: Kind::User,
        user: request.name.to_owned(),
        groups: groups.clone(),
        role: None,
        not_after: Some(made.cert.not_after),
        objects: Vec::new(),
        kubeconfig: request.out.map(Path::to_path_buf),
    };
    let facts = made.facts("user");
    let run = record_and_write(target, grant, facts, &text, &inventory, options)?;
    Ok(Made {
        inventory,
        run,
        cert: made.cert,
        groups,
        capped: end > valid.1,
        text,
    })
}

/// Journals the new access, writes the kubeconfig if a path is given, and returns the run's name.
fn record_and_write(
    target: &Target,
    grant: Grant,
    issued: Issued,
    text: &str,
    inventory: &Inventory,
    options: &RunOptions,
) -> Result<String, AccessError> {
    let name = runs::free_run_name(target, inventory.at)?;
    let mut run = granting::begin_access(target, &name, inventory, options)?;
    let (out, not_after) = (grant.kubeconfig.clone(), grant.not_after);
    let serial = issued.serial.clone();
    run.append(Body::Granting {
        grant: Box::new(grant),
        issued: vec![issued],
    })?;
    if let Some(out) = &out {
        write_new(out, text.as_bytes())?;
    }
    let record = || -> Result<(), AccessError> {
        run.append(Body::Granted {
            seen: None,
            not_after,
            serial,
        })?;
        run.append(Body::End(RunEnd::Done))?;
        rescue::write_audit(target, &run, &name, options)?;
        Ok(())
    };
    let recorded = record();
    // The error says that nothing was changed.
    if let (Err(_), Some(out)) = (&recorded, &out) {
        remove(out)?;
    }
    recorded.map(|()| name)
}

/// Reads name, server and CA of the cluster from the administrator's kubeconfig and the node's files.
pub(super) fn cluster(target: &Target, inventory: &Inventory) -> Result<Cluster, AccessError> {
    let refused = |why: String| AccessError::refused(why, "rescue-kit inspect");
    let admin = refresh::admin_kubeconfig(target, inventory).ok();
    let admin =
        admin.and_then(|path| Login::of_layout(&target.disk, &path, &target.profile.anchor).ok());
    let named = admin.map(|login| (login.kubeconfig.cluster.clone(), login.kubeconfig.server));
    let (name, server) = named.unwrap_or_else(|| ("kubernetes".to_owned(), None));
    let known = || inventory.facts.first("kubeconfig").map(|f| f.value.clone());
    let server = server.or_else(known);
    let server = server.ok_or_else(|| refused("no kubeconfig names the server".to_owned()))?;
    let ca = certify::client_ca(target, inventory);
    let ca = ca.and_then(|ca| ca.chain.present());
    let ca = ca.ok_or_else(|| refused("the CA cannot be read".to_owned()))?;
    let ca: String = ca.iter().map(Cert::to_pem).collect();
    Ok(Cluster {
        name,
        server,
        ca: ca.into_bytes(),
    })
}

/// The groups that the node's version of kubeadm gives to its own users; other users have none.
fn groups_of(target: &Target, user: &str, inventory: &Inventory) -> Vec<String> {
    let group = match user {
        ADMIN => {
            let minor = minor(target);
            let ca = certify::client_ca(target, inventory).and_then(AuthorityState::cert);
            let admins = target.profile.admin.iter();
            // Whoever had a copied tree can have put any groups into a certificate of his own.
            let signed = admins
                .filter_map(|id| inventory.credential(id))
                .filter(|leaf| ca.is_some_and(|ca| leaf.is_signed_by(ca.key_digest())));
            let mut certs = signed.filter_map(CredentialState::cert);
            let own = certs.find(|cert| cert.subject.common_name().as_deref() == Some(ADMIN));
            match (minor, own) {
                (Some(minor), _) if minor < CLUSTER_ADMINS => MASTERS,
                (None, Some(own)) => return own.subject.organizations(),
                _ => "kubeadm:cluster-admins",
            }
        },
        "kubernetes-super-admin" => MASTERS,
        user if user.starts_with("system:node:") => "system:nodes",
        _ => return Vec::new(),
    };
    vec![group.to_owned()]
}

/// The minor version of the API server: 34 for `v1.34.4`.
fn minor(target: &Target) -> Option<u32> {
    let version = target::version(target)?;
    let minor = version.strip_prefix("v1.")?;
    minor.split('.').next()?.parse().ok()
}

/// The key algorithm of the administrator's certificate, for new users.
fn admin_key_algorithm(target: &Target, inventory: &Inventory) -> KeyAlgorithm {
    let mut admins = target.profile.admin.iter();
    let own = admins.find_map(|id| Some(inventory.credential(id)?.cert()?.key.clone()));
    let own = own.filter(KeyAlgorithm::can_be_made);
    own.unwrap_or(KeyAlgorithm::Rsa(2048))
}
