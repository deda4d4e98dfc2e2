//! Issues all certificates and writes all new content to the run directory, before the first file of the node changes.

use std::collections::BTreeMap;
use std::path::Path;

use crate::apply::content::{Fresh, blob, carried, file};
use crate::apply::journal::{Body, Content, Direction, Evidence, Issued};
use crate::apply::run_dir::{Run, RunError};
use crate::apply::{ApplyContext, ApplyError, Event};
use crate::host::parallel;
use crate::node::inventory::{AuthorityState, CredentialState};
use crate::node::location::{Blob, Observed, Place};
use crate::pki::cert::Cert;
use crate::pki::crypto::{self, Signer};
use crate::pki::issue::{self, Authority};
use crate::pki::key::PrivateKey;
use crate::pki::san::San;
use crate::plan::step::{KeyPlan, Origin, Source, Stage, StepId};

/// Issues every certificate of the plan, and saves the new and the old content of every file.
pub(super) fn stage(run: &mut Run, context: &ApplyContext) -> Result<(), ApplyError> {
    let mut authorities = authorities(run, context)?;
    for step in run
        .plan
        .phases
        .stage
        .iter()
        .map(|step| step.id)
        .collect::<Vec<_>>()
    {
        let (before, temp) = (Observed::Absent, String::new());
        run.append_unsynced(Body::Intent {
            step,
            way: Direction::Forward,
            before,
            temp,
        })?;
    }
    let (of_authorities, of_leaves): (Vec<Stage>, Vec<Stage>) = run
        .plan
        .phases
        .stage
        .iter()
        .cloned()
        .partition(|stage| is_authority(stage, context));
    let mut fresh = issue_all(&of_authorities, &authorities, context)?;
    // Sign the leaves with the renewed CA certificates.
    for stage in &of_authorities {
        if let (Some(new), Some(authority)) =
            (fresh.get(&stage.id), authorities.get_mut(&stage.credential))
        {
            authority.cert = new.cert.clone();
        }
    }
    fresh.extend(issue_all(&of_leaves, &authorities, context)?);
    for stage in run.plan.phases.stage.clone() {
        if let Some(fresh) = fresh.get(&stage.id) {
            let result = Ok(Evidence::Issued(Box::new(Issued::of(
                &stage.credential,
                &fresh.cert,
                fresh.replaces,
            ))));
            run.append_unsynced(Body::Outcome {
                step: stage.id,
                way: Direction::Forward,
                result,
            })?;
        }
    }
    let contents = write_contents(run, context, &authorities, &fresh)?;
    run.dir.sync().map_err(RunError::from)?;
    Ok(run.append(Body::Staged { contents })?)
}

fn is_authority(stage: &Stage, context: &ApplyContext) -> bool {
    let mut authorities = context.authorities.iter();
    authorities.any(|authority| authority.id == stage.credential)
}

/// Writes new content to `staged/` and old content to `undo/`; returns the digests of the new content.
fn write_contents(
    run: &Run,
    context: &ApplyContext,
    authorities: &BTreeMap<String, Authority>,
    fresh: &BTreeMap<StepId, Fresh>,
) -> Result<BTreeMap<StepId, Option<crate::pki::digest::Digest>>, ApplyError> {
    let mut contents = BTreeMap::new();
    for commit in &run.plan.phases.commit {
        let seen = context.disk.read(&commit.at)?;
        let present = Content::of(&seen.clone().map(|(version, _)| version));
        if present != Content::of(&commit.expect) || present == Content::Unknown {
            return Err(ApplyError::Blocked(commit.at.clone()));
        }
        let old = seen.present().map(|(_, blob)| blob);
        if let Some(Blob::File(bytes)) = old {
            run.dir
                .write_unsynced(&format!("undo/{}", commit.id), bytes)
                .map_err(RunError::from)?;
        }
        let new = blob(commit, old, authorities, fresh, context)?;
        if let Some(Blob::File(bytes)) = &new {
            let name = format!("staged/{}", commit.id);
            run.dir
                .write_unsynced(&name, bytes)
                .map_err(RunError::from)?;
        }
        contents.insert(commit.id, new.map(|blob| blob.digest()));
    }
    Ok(contents)
}

/// Loads the CAs that sign certificates of this plan.
fn authorities(
    run: &Run,
    context: &ApplyContext,
) -> Result<BTreeMap<String, Authority>, ApplyError> {
    let mut loaded = BTreeMap::new();
    for AuthorityState {
        id,
        cert_path,
        key_path,
        ..
    } in context.authorities
    {
        if !run
            .plan
            .phases
            .stage
            .iter()
            .any(|stage| stage.recipe.issuer == *id && stage.recipe.given.is_empty())
        {
            continue;
        }
        let at = Place::File(key_path.clone());
        let unreadable = |why: String| ApplyError::Content {
            at: at.clone(),
            why,
        };
        let key = match planned_source(run, key_path) {
            Some(Source::Carried(path)) => carried(path)?,
            _ => PrivateKey::from_pem(&file(context, &at)?)
                .map_err(|error| unreadable(error.to_string()))?,
        };
        let certs = match planned_source(run, cert_path) {
            Some(Source::Text(pem)) => Cert::all_from_pem(pem.as_bytes()),
            _ => Cert::all_from_pem(&file(context, &Place::File(cert_path.clone()))?),
        };
        let certs = certs.map_err(|error| unreadable(error.to_string()))?;
        let authority = Authority::among(&certs, &key).map_err(|source| ApplyError::Issue {
            id: id.clone(),
            source,
        })?;
        loaded.insert(id.clone(), authority);
    }
    Ok(loaded)
}

/// The source from which the plan writes the whole file, if it does.
fn planned_source<'a>(run: &'a Run, path: &Path) -> Option<&'a Source> {
    let mut commits = run.plan.phases.commit.iter();
    let commit = commits.find(|commit| commit.at == Place::File(path.to_path_buf()))?;
    match &commit.parts[..] {
        [(_, source)] => Some(source),
        _ => None,
    }
}

/// Issues certificates on all cores, because generating RSA keys takes most of the time.
fn issue_all(
    stages: &[Stage],
    authorities: &BTreeMap<String, Authority>,
    context: &ApplyContext,
) -> Result<BTreeMap<StepId, Fresh>, ApplyError> {
    let with_keys: Vec<(&Stage, Option<PrivateKey>)> = stages
        .iter()
        .map(|stage| Ok((stage, kept_key(stage, context)?)))
        .collect::<Result<_, ApplyError>>()?;
    let issued = parallel::each(&with_keys, 1, |(stage, key)| {
        issue_one(stage, authorities, key.as_ref())
    })?;
    for stage in stages {
        (context.tell)(Event::Issued(stage.credential.clone()));
    }
    let ids = stages.iter().map(|stage| stage.id);
    Ok(ids.zip(issued).collect())
}

/// The existing key, unless the plan generates a new one.
fn kept_key(stage: &Stage, context: &ApplyContext) -> Result<Option<PrivateKey>, ApplyError> {
    match &stage.recipe.key {
        // Renewing a CA certificate keeps the CA's key file, and the key may not be on this node.
        KeyPlan::Reuse if is_authority(stage, context) => Ok(None),
        KeyPlan::Reuse => old_key(stage, context).map(Some),
        KeyPlan::File(path) => requested_key(stage, path, context).map(Some),
        KeyPlan::New { .. } => Ok(None),
    }
}

fn issue_one(
    stage: &Stage,
    authorities: &BTreeMap<String, Authority>,
    old_key: Option<&PrivateKey>,
) -> Result<Fresh, ApplyError> {
    let recipe = &stage.recipe;
    if let [cert, chain @ ..] = &recipe.given[..] {
        return take_supplied(stage, cert, chain, old_key);
    }
    let failed = |source| ApplyError::Issue {
        id: stage.credential.clone(),
        source,
    };
    let authority = authorities
        .get(&recipe.issuer)
        .ok_or_else(|| ApplyError::Missing(format!("the key of {}", recipe.issuer)))?;
    let key = match (&recipe.key, old_key) {
        (KeyPlan::New { algorithm, form }, _) => Some(crypto::generate(algorithm, *form)?),
        (_, key) => key.cloned(),
    };
    let spki = match &key {
        Some(key) => Signer::load(key)?.spki().to_vec(),
        None => authority.signer.spki().to_vec(),
    };
    let add: Vec<San> = recipe.add.iter().map(|name| name.san.clone()).collect();
    let template = match &recipe.origin {
        Origin::Old(cert) => (**cert).clone(),
        Origin::New(template) => {
            let subject = template.subject().map_err(|error| failed(error.into()))?;
            issue::prototype(&subject, &template.usages, &template.hosts).map_err(failed)?
        },
    };
    let cert = issue::reissue(
        &template,
        authority,
        &spki,
        recipe.not_before,
        recipe.not_after,
        None,
        &add,
    )
    .map_err(failed)?;
    let chain = if recipe.chain {
        authority.chain.clone()
    } else {
        Vec::new()
    };
    Ok(Fresh {
        cert,
        key,
        chain,
        replaces: replaced(&recipe.origin),
    })
}

fn replaced(origin: &Origin) -> Option<crate::pki::digest::Digest> {
    match origin {
        Origin::Old(cert) => Some(cert.sha256()),
        Origin::New(_) => None,
    }
}

/// Takes a certificate that another CA issued; its public key must match the private key.
fn take_supplied(
    stage: &Stage,
    cert: &Cert,
    chain: &[Cert],
    key: Option<&PrivateKey>,
) -> Result<Fresh, ApplyError> {
    if let Some(key) = key
        && !Signer::load(key)?.fits(cert)
    {
        return Err(ApplyError::Missing(format!(
            "the key that matches the supplied certificate of {}",
            stage.credential
        )));
    }
    Ok(Fresh {
        cert: cert.clone(),
        key: key.cloned(),
        // Of a CA's file, only the first certificate was checked, and each that is written would be trusted.
        chain: if cert.is_ca {
            Vec::new()
        } else {
            chain.to_vec()
        },
        replaces: replaced(&stage.recipe.origin),
    })
}

/// The key that was generated with the certificate request.
fn requested_key(
    stage: &Stage,
    path: &Path,
    context: &ApplyContext,
) -> Result<PrivateKey, ApplyError> {
    let lost = || {
        ApplyError::Missing(format!(
            "the key of the certificate request of {}",
            stage.credential
        ))
    };
    // It is in the state directory, and so a file also where the layout has values of Secrets.
    let disk = &context.disk.again()?;
    let context = ApplyContext { disk, ..*context };
    PrivateKey::from_pem(&file(&context, &Place::File(path.to_path_buf()))?).map_err(|_| lost())
}

/// The current key of a credential.
fn old_key(stage: &Stage, context: &ApplyContext) -> Result<PrivateKey, ApplyError> {
    let lost = || ApplyError::Missing(format!("the key of {}", stage.credential));
    let found = context
        .credentials
        .iter()
        .find(|c: &&CredentialState| c.id == stage.credential);
    let placement = &found.ok_or_else(lost)?.placement;
    let at = Place::File(placement.key_path().to_path_buf());
    let text = file(context, &at)?;
    placement.key_in(&text).map_err(|_| lost())
}
