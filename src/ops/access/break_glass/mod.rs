//! Gives an operator emergency access for an hour at most, if every kubeconfig is lost or expired but the cluster runs.
//!
//! | what is left | what is created |
//! | --- | --- |
//! | the CA's key on this node | a client certificate for a new user without a group, a `ClusterRoleBinding` for that user |
//! | a kubeconfig that the API server accepts | a `ServiceAccount`, a `ClusterRoleBinding`, a token that expires |
//! | the key that signs tokens | a token of an existing `ServiceAccount`; nothing in the cluster changes |
mod draft;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::apply::journal::{Body, Direction, RunEnd};
use crate::apply::run_dir::{self, Run};
use crate::diagnose::remedy::Remedy;
use crate::host::clock;
use crate::host::fs::{Disk, Rights};
use crate::host::kube::Kube;
use crate::node::inventory::Inventory;
use crate::node::template::kubeconfig::{Credential, NewKubeconfig};
use crate::node::temporary_access::{Grant, Kind};
use crate::observe::Depth;
use crate::observe::clients::{Access, Login, with_causes};
use crate::ops::access::certify;
use crate::ops::access::granting;
use crate::ops::access::granting::{refuse_existing, remove, write_new};
use crate::ops::access::kubeconfigs::{TIMEOUT, is_refusal};
use crate::ops::access::living;
use crate::ops::access::mint;
use crate::ops::access::user;
use crate::ops::access::user::Cluster;
use crate::ops::failure::{AccessError, GrantError};
use crate::ops::rescue;
use crate::ops::run_options::RunOptions;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::token::Token;
use crate::pki::utc::Utc;
use crate::report::audit::Written;

use draft::{CredentialSource, Draft, by_account, by_certificate, by_minted_token};

/// The name of the kubeconfig in the run's directory, unless `--out` names another file.
const KUBECONFIG: &str = "kubeconfig";
const HINT_OTHER: &str = "name another kubeconfig: --with KUBECONFIG";
const EMPTY_ROLE: &str =
    "; the role has no rules yet: if it is an aggregated one, the controller manager fills it";
/// How long the API server's informers may take to see new objects.
const INFORMER_DELAY: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct AccessRequest<'a> {
    /// The `ClusterRole`.
    pub role: &'a str,
    /// The validity in seconds.
    pub seconds: i64,
    pub way: AccessMethod<'a>,
    /// The token is kept in a Secret and does not expire.
    pub lasting: bool,
    /// Where to write the kubeconfig on this host; by default into the run's directory.
    pub out: Option<&'a Path>,
}

/// How the access is obtained.
#[derive(Clone, Copy)]
pub enum AccessMethod<'a> {
    /// With the CA's key if this node has it, else with a kubeconfig that the API server accepts.
    Best,
    /// With a token that this tool signs for the `ServiceAccount` of this namespace, name and, if known, uid.
    Mint(&'a str, &'a str, Option<&'a str>),
    /// With this kubeconfig of this host.
    With(&'a Path),
}

/// An access that works.
pub struct Given {
    pub inventory: Inventory,
    /// The run that gave the access; revoking takes its name.
    pub run: String,
    pub grant: Grant,
    /// How the access was created, for the operator.
    pub how: String,
    /// The user name that the API server reports for it.
    pub seen: Option<String>,
    pub audit: Written,
    /// The path of the audit.
    pub evidence: PathBuf,
}

/// The result of a test login.
struct Tested {
    seen: Option<String>,
    /// Whether the role allows anything yet.
    useful: bool,
    not_after: Option<Utc>,
    serial: String,
}

/// Returns what [`break_glass`] would give and how, without creating anything.
pub fn rehearse_break_glass(
    target: &Target,
    request: &AccessRequest,
) -> Result<(Inventory, Grant, String), AccessError> {
    let inventory = target.observe(false, Depth::Running)?;
    let name = runs::free_run_name(target, inventory.at)?;
    let draft = draft(target, &inventory, request, &name)?;
    Ok((inventory, draft.grant, draft.how))
}

/// Gives access. The caller has locked the target. If the access does not work, everything created for it is deleted.
pub fn break_glass(
    target: &Target,
    request: &AccessRequest,
    options: &RunOptions,
) -> Result<Given, AccessError> {
    let inventory = target.observe(false, Depth::Running)?;
    let name = runs::free_run_name(target, inventory.at)?;
    let mut draft = draft(target, &inventory, request, &name)?;
    let cluster = user::cluster(target, &inventory)?;
    if let Some(out) = request.out {
        refuse_existing(out)?;
    }
    let mut run = granting::begin_access(target, &name, &inventory, options)?;
    let out = request
        .out
        .map_or_else(|| run.dir.path().join(KUBECONFIG), Path::to_path_buf);
    draft.grant.kubeconfig = Some(out.clone());
    run.append(Body::Granting {
        grant: Box::new(draft.grant.clone()),
        issued: std::mem::take(&mut draft.issued),
    })?;
    let tested = match create(target, &draft, &cluster, &out, &inventory) {
        Ok(tested) => tested,
        Err(error) => return Err(roll_back(target, run, &name, &draft, error, options)),
    };
    draft.grant.not_after = tested.not_after;
    if !tested.useful {
        draft.how.push_str(EMPTY_ROLE);
    }
    run.append(Body::Granted {
        seen: tested.seen.clone(),
        not_after: tested.not_after,
        serial: tested.serial,
    })?;
    run.append(Body::End(RunEnd::Done))?;
    let audit = rescue::write_audit(target, &run, &name, options)?;
    Ok(Given {
        inventory,
        run: name,
        grant: draft.grant,
        how: draft.how,
        seen: tested.seen,
        audit,
        evidence: run.dir.path().join(run_dir::AUDIT),
    })
}

fn draft(
    target: &Target,
    inventory: &Inventory,
    request: &AccessRequest,
    name: &str,
) -> Result<Draft, AccessError> {
    if inventory.live.is_none() {
        let why = "nothing runs below this root, so no API server can give access";
        let hint = "--print prints the manifest; or make a user: rescue-kit kubeconfig user";
        return Err(AccessError::refused(why, hint));
    }
    certify::refuse_clock(inventory)?;
    let access = access(target, inventory);
    let draft = match request.way {
        AccessMethod::Mint(namespace, account, uid) => {
            let token = mint::mint(target, &access, (namespace, account, uid), request.seconds)?;
            return Ok(by_minted_token(
                token,
                namespace,
                account,
                request.seconds,
                inventory.at,
            ));
        },
        AccessMethod::With(path) => by_account(
            living::client_of_kubeconfig(target, &access, Some(path), HINT_OTHER)?,
            request,
            name,
            inventory,
        )?,
        AccessMethod::Best if request.lasting => {
            let admin = match certify::client_authority(target, inventory) {
                Ok(authority) => living::client_of_ca(&access, &authority, name)?,
                Err(_) => living::client_of_kubeconfig(target, &access, None, Remedy::MintToken)?,
            };
            by_account(admin, request, name, inventory)?
        },
        AccessMethod::Best => match certify::client_authority(target, inventory) {
            Ok(authority) => by_certificate(&access, &authority, request, name)?,
            Err(_) => by_account(
                living::client_of_kubeconfig(target, &access, None, Remedy::MintToken)?,
                request,
                name,
                inventory,
            )?,
        },
    };
    draft.refuse_unknown_role(request.role)?;
    Ok(draft)
}

/// Creates the objects, the credential and the kubeconfig, and logs in with it. After an error, the kubeconfig is gone.
fn create(
    target: &Target,
    draft: &Draft,
    cluster: &Cluster,
    out: &Path,
    inventory: &Inventory,
) -> Result<Tested, GrantError> {
    if let Some(kube) = &draft.kube {
        for object in &draft.manifests {
            kube.create_from(object.collection, &object.text)?;
        }
    }
    let (token, not_after) = draft.token()?;
    let pems = draft.certificate();
    let by = match (&token, &pems) {
        (Some(token), _) => Credential::Token(token),
        (None, Some((cert, key))) => Credential::Certificate(cert.as_bytes(), key.as_bytes()),
        (None, None) => return Err(GrantError::NoCredential),
    };
    let kubeconfig = NewKubeconfig {
        cluster: &cluster.name,
        server: &cluster.server,
        ca: &cluster.ca,
        user: &draft.grant.user,
        by,
    };
    let text = kubeconfig.text();
    let failed = |error: AccessError| GrantError::File(Box::new(error));
    write_new(out, text.as_bytes()).map_err(failed)?;
    let log_in = || {
        let host = Disk::open(Path::new("/")).map_err(|error| failed(error.into()))?;
        let login = Login::parse(&host, out, Rights::Own, text.as_bytes())?;
        let permission = draft.permission();
        let seen = test_login(target, &login, draft, permission.as_ref(), inventory)?;
        let claims = token.as_ref().and_then(Token::claims).unwrap_or_default();
        let (not_after, serial) = match &draft.credential {
            CredentialSource::Certificate(made) => {
                (Some(made.cert.not_after), made.cert.serial_hex())
            },
            _ => (not_after, claims.id.unwrap_or_default()),
        };
        Ok(Tested {
            seen,
            useful: permission.is_some() || draft.grant.role.is_none(),
            not_after,
            serial,
        })
    };
    let tested = log_in();
    if tested.is_err() {
        remove(out).map_err(failed)?;
    }
    tested
}

/// Logs in until the API server accepts the user and applies the role.
fn test_login(
    target: &Target,
    login: &Login,
    draft: &Draft,
    permission: Option<&(String, String, String)>,
    inventory: &Inventory,
) -> Result<Option<String>, GrantError> {
    let kube = access(target, inventory).kube_of(login, TIMEOUT)?;
    let by = Instant::now() + INFORMER_DELAY;
    let seen = clock::retry(by, POLL_INTERVAL, || match kube.accepts_us() {
        // The API server rejects a new account until its informers have seen it. Other errors do not pass with time.
        Err(error) if is_refusal(&error) => Err(error),
        answer => Ok(answer),
    });
    let seen = seen??;
    if let Some(seen) = seen.as_ref().filter(|seen| **seen != draft.grant.user) {
        return Err(GrantError::OtherUser {
            seen: seen.clone(),
            wanted: draft.grant.user.clone(),
        });
    }
    let allowed = clock::wait_for(by, POLL_INTERVAL, || {
        let Some((verb, group, resource)) = permission else {
            return Some(());
        };
        kube.may(verb, group, resource, "").ok()?.then_some(())
    });
    allowed.ok_or(GrantError::NoRights)?;
    Ok(seen)
}

/// Deletes what was created for an access that does not work.
fn roll_back(
    target: &Target,
    mut run: Run,
    name: &str,
    draft: &Draft,
    error: GrantError,
    options: &RunOptions,
) -> AccessError {
    let run_name = || name.to_owned();
    let why = with_causes(&error);
    if draft.grant.kind == Kind::Minted && matches!(error, GrantError::File(_)) {
        return AccessError::Stuck {
            run: run_name(),
            why: format!("{why}; the owner of that directory may have the token"),
        };
    }
    let mut undo = || {
        run.append(Body::Resume {
            goal: Direction::Back,
            operator: None,
        })?;
        let mut removed = Vec::new();
        if let Some(kube) = &draft.kube {
            removed = delete(kube, &draft.grant.objects)?;
        }
        run.append(Body::Revoked {
            removed,
            seen: vec![why.clone()],
            issued: Vec::new(),
        })?;
        run.append(Body::End(RunEnd::RolledBack))?;
        rescue::write_audit(target, &run, name, options)?;
        Ok::<(), AccessError>(())
    };
    match undo() {
        Ok(()) => AccessError::Failed {
            run: run_name(),
            why: Box::new(error),
        },
        Err(then) => AccessError::Stuck {
            run: run_name(),
            why: format!("{why}; then {}", with_causes(&then)),
        },
    }
}

pub(super) fn access<'a>(target: &'a Target, inventory: &'a Inventory) -> Access<'a> {
    Access {
        disk: &target.disk,
        profile: &target.profile,
        inventory,
    }
}

/// Deletes objects in reverse order and returns those that existed.
pub(super) fn delete(kube: &Kube, objects: &[String]) -> Result<Vec<String>, AccessError> {
    let mut removed = Vec::new();
    for path in objects.iter().rev() {
        let gone = kube.delete(path).map_err(|error| {
            AccessError::refused(with_causes(&error), "try again, or --with KUBECONFIG")
        })?;
        if gone {
            removed.push(path.clone());
        }
    }
    Ok(removed)
}
