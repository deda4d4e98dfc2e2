//! Creates certificate signing requests for expired and defective certificates. The new keys stay in the state directory; the
//! requests go into a folder that the operator carries to the CA, or into a text that goes through a pipe.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::apply::run_dir;
use crate::diagnose::finding::{Code, Finding, Severity};
use crate::host::fs::{Readers, RunDir, absolute, complete_together, write_together};
use crate::host::parallel;
use crate::node::inventory::{AuthorityState, CredentialState, Inventory};
use crate::node::location::{Blob, Observed, Place};
use crate::node::passwd::AS_USER;
use crate::observe::Depth;
use crate::ops::csr::files::Text;
use crate::ops::csr::{CsrError, KEPT, refuse_state_elsewhere, requests_dir};
use crate::ops::target::Target;
use crate::pki::crypto::{self, Signer};
use crate::pki::csr::{self, Request};
use crate::pki::digest::Digest;
use crate::pki::issue;
use crate::pki::key::{KeyAlgorithm, PrivateKey};
use crate::pki::name::Shown as _;
use crate::pki::san::San;
use crate::pki::utc::Utc;
use crate::plan::csr_folder::{Asks, Entry, Issuer, MANIFEST, Manifest, Node, SCHEMA};
use crate::plan::step::{KeyPlan, Origin, Recipe};
use crate::plan::{self, Policy, recipe};

/// A credential that needs a new certificate.
#[derive(Clone, Debug)]
pub struct Due {
    pub id: String,
    /// The ids of all credentials in the same file, including this one.
    pub serves: Vec<String>,
    pub recipe: Recipe,
    /// The reasons, as sentence fragments.
    pub why: Vec<String>,
}

pub struct Generated {
    pub manifest: Manifest,
    /// The digest of the manifest's file, for whoever signs.
    pub sha256: Digest,
    /// The digests of the requests' files by their names, for other signers.
    pub files: BTreeMap<String, Digest>,
    /// The directory of the new keys on this host.
    pub keys: PathBuf,
    /// The requests, unless they are in a folder.
    pub text: Option<Text>,
}

/// A request and its new key; `None` if the existing key is reused.
struct Made {
    csr: Request,
    key: Option<PrivateKey>,
}

/// Returns the credentials that need a request. Needs no CA key. Refuses with all reasons if any request cannot be made.
pub fn due_requests(target: &Target, policy: &Policy) -> Result<(Inventory, Vec<Due>), CsrError> {
    let inventory = target.observe(false, Depth::Running)?;
    let mut credentials: Vec<&CredentialState> = inventory.credentials.iter().collect();
    // As in a plan, the first of several credentials in one file represents the others.
    credentials.sort_by_key(|credential| target.profile.rank(&credential.id));
    let (mut due, mut refusals): (Vec<Due>, Vec<Finding>) = (Vec::new(), Vec::new());
    for credential in credentials {
        let why = plan::reasons(credential, &inventory, &target.profile, policy);
        let known = due.iter().any(|due| due.serves.contains(&credential.id));
        if why.is_empty() || known || !policy.selects(&credential.id) {
            continue;
        }
        match recipe(target, credential, &inventory, policy) {
            Ok(recipe) => due.push(Due {
                id: credential.id.clone(),
                serves: inventory
                    .sharing(credential)
                    .map(|c| c.id.clone())
                    .collect(),
                recipe,
                why,
            }),
            Err(finding) => refusals.push(finding),
        }
    }
    if refusals.is_empty() {
        Ok((inventory, due))
    } else {
        Err(CsrError::Refused(refusals))
    }
}

fn recipe(
    target: &Target,
    credential: &CredentialState,
    inventory: &Inventory,
    policy: &Policy,
) -> Result<Recipe, Finding> {
    let unknown = || recipe::unknown_server(credential, inventory, &target.profile);
    // Do not make a key for a certificate that could not be installed.
    if let Some(refusal) = plan::unusable_place(credential, inventory).or_else(unknown) {
        return Err(refusal);
    }
    let authority = inventory.authority(&credential.signer);
    if authority.and_then(AuthorityState::cert).is_none() {
        let at = authority.map(|authority| authority.cert_path.shown());
        let at = at.unwrap_or_else(|| credential.signer.clone());
        return Err(Finding {
            code: Code::CaUnusable,
            severity: Severity::Critical,
            subject: credential.id.clone(),
            text: format!(
                "{at} cannot be read, so the request for {} cannot name its CA",
                credential.id
            ),
            remedy: format!("put the CA's certificate there as the owner of its directory ({AS_USER}) and compare its sha256sum, or leave out the certificates that it signs: --skip").into(),
        });
    }
    recipe::recipe(credential, inventory, &target.profile, policy)
}

/// Creates the keys and requests, and writes the folder; without a path, a text. The caller has locked the target. Deletes the
/// new keys after an error.
pub fn generate(
    target: &Target,
    inventory: &Inventory,
    due: &[Due],
    out: Option<&Path>,
) -> Result<Generated, CsrError> {
    refuse_state_elsewhere(target)?;
    let out = out.map(absolute);
    if let Some(out) = &out {
        complete_together(out, |_, name| {
            name.strip_suffix(".csr").is_some() || name == MANIFEST
        })?;
        // A request that was there before would pass for one of this node.
        let is_taken = |name: &OsString| {
            name == MANIFEST || name.to_string_lossy().to_lowercase().ends_with("csr")
        };
        if out.is_dir() && RunDir::on_host(out)?.list_all("")?.iter().any(is_taken) {
            return Err(CsrError::Taken(out.clone()));
        }
    }
    // Only RSA keys take longer than the start of a thread.
    let is_slow = |due: &Due| {
        matches!(
            due.recipe.key,
            KeyPlan::New {
                algorithm: KeyAlgorithm::Rsa(_),
                ..
            }
        )
    };
    let per_core = usize::from(due.iter().any(is_slow));
    let made = parallel::each(due, per_core, |due| make_one(target, inventory, due))?;
    let name = run_dir::name_after(&target.state.names(&requests_dir(target))?, inventory.at)?;
    let manifest = manifest(&name, inventory, &target.profile.name, due, &made);
    let all = target.state.run_dir(&requests_dir(target), true)?;
    let dir = target
        .state
        .run_dir(&requests_dir(target).join(&name), true)?;
    let json = manifest.to_json();
    let entries = || manifest.requests.iter().zip(&made);
    let requests =
        entries().map(|(entry, made)| (entry.request_file(), csr::to_pem(&made.csr.der)));
    let requests: BTreeMap<String, String> = requests.collect();
    let write = || {
        for (entry, made) in entries() {
            if let Some(key) = &made.key {
                dir.write_unsynced(&entry.key_file(), key.to_pem().as_bytes())?;
            }
        }
        dir.sync()?;
        // Write the manifest last: if it exists, so do all keys that it names.
        dir.write(KEPT, &json)?;
        let Some(out) = &out else {
            return Ok(());
        };
        let files = requests.iter().map(|(name, pem)| (&**name, pem.as_bytes()));
        let files: Vec<_> = files.chain([(MANIFEST, &json[..])]).collect();
        write_together(out, &files, Readers::Owner)
    };
    if let Err(error) = write() {
        all.remove_tree(&name)?;
        return Err(error.into());
    }
    let files = requests.iter();
    let files = files.map(|(name, pem)| (name.clone(), Digest::of(pem.as_bytes())));
    Ok(Generated {
        sha256: Digest::of(&json),
        files: files.collect(),
        keys: dir.path(),
        text: out.is_none().then(|| text_of(&manifest, requests)),
        manifest,
    })
}

/// The text of a node that needs no certificate.
pub fn nothing_due(target: &Target, inventory: &Inventory) -> Text {
    let manifest = manifest("", inventory, &target.profile.name, &[], &[]);
    text_of(&manifest, BTreeMap::new())
}

fn text_of(manifest: &Manifest, files: BTreeMap<String, String>) -> Text {
    Text {
        // Plain values always serialise.
        manifest: serde_json::to_value(manifest).unwrap_or_default(),
        files,
    }
}

fn make_one(target: &Target, inventory: &Inventory, due: &Due) -> Result<Made, CsrError> {
    let issue = |source| CsrError::Issue {
        id: due.id.clone(),
        source,
    };
    let recipe = &due.recipe;
    let (key, is_new) = if let KeyPlan::New { algorithm, form } = &recipe.key {
        (crypto::generate(algorithm, *form)?, true)
    } else {
        (key_in_place(target, inventory, &due.id)?, false)
    };
    let model = match &recipe.origin {
        Origin::Old(cert) => (**cert).clone(),
        Origin::New(template) => {
            let subject = template.subject();
            let subject = subject.map_err(|source| CsrError::name(&due.id, source))?;
            issue::prototype(&subject, &template.usages, &template.hosts).map_err(issue)?
        },
    };
    let add: Vec<San> = recipe.add.iter().map(|name| name.san.clone()).collect();
    let signer = Signer::load(&key)?;
    let der = issue::request(&model, &signer, None, &add).map_err(issue)?;
    let csr = Request::from_der(&der).map_err(|source| CsrError::Reread {
        id: due.id.clone(),
        source,
    })?;
    crypto::verify_request(&csr)?;
    let key = is_new.then_some(key);
    Ok(Made { csr, key })
}

/// Reads the existing private key of a credential.
fn key_in_place(target: &Target, inventory: &Inventory, id: &str) -> Result<PrivateKey, CsrError> {
    let lost = || {
        CsrError::Refused(vec![Finding {
            code: Code::Unreadable,
            severity: Severity::Critical,
            subject: id.to_owned(),
            text: format!("the key of {id} cannot be read, or has just been changed"),
            remedy: "request a new key: --key new".into(),
        }])
    };
    let credential = inventory.credential(id).ok_or_else(lost)?;
    let placement = &credential.placement;
    let at = Place::File(placement.key_path().to_path_buf());
    match target.disk.read(&at)? {
        // The owner of its directory may have put his own key there since.
        Observed::Present((version, Blob::File(text)))
            if inventory
                .version(at.path())
                .is_some_and(|seen| seen.same(&version)) =>
        {
            placement.key_in(&text).map_err(|_| lost())
        },
        _ => Err(lost()),
    }
}

fn manifest(
    name: &str,
    inventory: &Inventory,
    profile: &str,
    due: &[Due],
    made: &[Made],
) -> Manifest {
    let requests: Vec<Entry> = due
        .iter()
        .zip(made)
        .map(|(due, made)| entry(due, made, inventory))
        .collect();
    let asked = |authority: &&AuthorityState| requests.iter().any(|e| e.signer == authority.id);
    let authorities = inventory.authorities.iter().filter(asked).map(|authority| {
        let chain = authority.chain.present().into_iter().flatten();
        (authority.id.clone(), chain.map(Issuer::of).collect())
    });
    Manifest {
        schema: SCHEMA.to_owned(),
        tool: format!("rescue-kit {}", env!("CARGO_PKG_VERSION")),
        request: name.to_owned(),
        node: Node {
            name: inventory.node.name.as_ref().map(|name| name.value.clone()),
            id: inventory.node.id,
        },
        profile: profile.to_owned(),
        at: inventory.at,
        authorities: authorities.collect(),
        requests,
    }
}

fn entry(due: &Due, made: &Made, inventory: &Inventory) -> Entry {
    Entry {
        id: due.id.clone(),
        file: format!("{}.csr", due.id),
        signer: due.recipe.issuer.clone(),
        serves: due.serves.clone(),
        asks: Asks::of(&made.csr),
        validity_seconds: validity(&due.recipe, inventory),
        chain: due.recipe.chain,
    }
}

/// The requested validity: that of the plan, or a year if the CA itself has expired and has to be renewed first.
fn validity(recipe: &Recipe, inventory: &Inventory) -> i64 {
    match recipe.not_after.since(inventory.at) {
        seconds if seconds > 0 => seconds,
        _ => 365 * Utc::DAY,
    }
}
