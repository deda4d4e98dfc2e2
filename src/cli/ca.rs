//! `ca` and `sa`: renews, exports, creates, bundles and rotates CAs, and rotates the key of service-account tokens.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::json;

use crate::cli::args::{
    CaBegin, CaBundle, CaCommand, CaInit, CaRotate, Keeping, PolicyArgs, RotateArgs, SaRotate,
};
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::terminal::{stderr, stdout, warning};
use crate::cli::{config, execution, preview, run};
use crate::diagnose::listing::rotation as listing;
use crate::node::inventory::Inventory;
use crate::node::profile::Role;
use crate::observe::Depth;
use crate::ops::ca::{self, Made};
use crate::ops::rotate;
use crate::ops::rotate::RotationOptions;
use crate::ops::stage_ca::{self, Trusted};
use crate::ops::target::Target;
use crate::pki::cert_template::Template;
use crate::pki::digest::Digest;
use crate::pki::name::{Shown as _, printable, printable_path, visible};
use crate::plan::rotation::{NewPair, Phase, Rotation, Successor};
use crate::plan::{Policy, Renewal};
use crate::report::rotation as text;
use crate::report::text::Paint;

pub(super) fn ca(context: &Context, command: &CaCommand) -> Result<Exit, Failure> {
    match command {
        CaCommand::Renew {
            ids,
            policy,
            keeping,
        } => renew(context, ids, policy, keeping),
        CaCommand::Export { out } => export(context, out),
        CaCommand::Init(args) => init(context, args),
        CaCommand::Bundle(args) => bundle(context, args),
        CaCommand::Stage {
            out,
            sha256,
            without_digest,
        } => {
            let without_digest = *without_digest;
            stage(
                context,
                out,
                Trusted {
                    sha256,
                    without_digest,
                },
            )
        },
        CaCommand::Rotate { phase } => rotate(context, phase.as_ref()),
    }
}

fn renew(
    context: &Context,
    ids: &[String],
    policy: &PolicyArgs,
    keeping: &Keeping,
) -> Result<Exit, Failure> {
    let target = context.target()?;
    let mut policy = config::policy(policy, &target.profile)?;
    config::check_authority_ids(ids, &target.profile)?;
    policy.renewal = match ids {
        [] => Renewal::Due,
        named => Renewal::Named(named.to_vec()),
    };
    run::rescue(context, &target, &policy, keeping)
}

fn export(context: &Context, out: &Path) -> Result<Exit, Failure> {
    preview::refuse(context, "`ca export` replaces no file")?;
    let written = ca::export_authorities(&context.target()?, out)?;
    Ok(report_new(context, &written))
}

fn stage(context: &Context, out: &Path, trusted: Trusted) -> Result<Exit, Failure> {
    preview::refuse(context, "`ca stage` replaces no file")?;
    // Its servers would take any CA that is there.
    config::refuse_foreign_place(out)?;
    let staged = stage_ca::stage(&context.target()?, out, trusted)?;
    let warn = || {
        if staged.unknown > 0 {
            warning(&format!(
                "{} of these files were not made by this command; the server may take them, so first compare each with its original",
                staged.unknown
            ));
        }
    };
    if context.json() {
        let payload = json!({ "files": staged.files, "next": staged.next, "token": staged.token });
        context.answer("ca", None, true, payload);
        warn();
        return Ok(Exit::Done);
    }
    let exit = report(context, &staged.files);
    let [take, restart] = staged.next.each_ref().map(|line| visible(line));
    let token = printable_path(&staged.token);
    stdout(&format!(
        "next    on this server: {take}\n        then on every server, and last on the agents: {restart}\n        \
         A node whose token begins with K10 first needs the new one: {token}\n"
    ));
    warn();
    Ok(exit)
}

fn init(context: &Context, args: &CaInit) -> Result<Exit, Failure> {
    let bytes = config::instructions(&args.template)?;
    let template = Template::parse(&bytes).map_err(|error| {
        let text = format!("{} {error}", args.template.shown());
        Failure::usage(text, "see templates/ca.json for the format")
    })?;
    preview::refuse(context, "`ca init` replaces no file")?;
    config::refuse_foreign_place(&args.out)?;
    execution::ask(
        context,
        &format!(
            "Create a new CA, which no node trusts yet, in {}?",
            args.out.shown()
        ),
    )?;
    let choice = config::choice(context.global)?;
    let at = choice.stated.unwrap_or(choice.system);
    let validity = args.validity.as_deref().map(config::validity).transpose()?;
    let made = ca::init(&template, &args.name, &args.out, at, validity)?;
    Ok(report(context, &made))
}

fn bundle(context: &Context, args: &CaBundle) -> Result<Exit, Failure> {
    let mut texts = Vec::new();
    for path in &args.certs {
        texts.push((path.clone(), config::unchangeable(path, 1 << 20)?));
    }
    let choice = config::choice(context.global)?;
    let at = choice.stated.unwrap_or(choice.system);
    let name = args.config_map.as_deref();
    let (text, certs) = ca::bundle(&texts, name.map(|name| (name, &*args.namespace)), at)?;
    // Whoever uses the bundle trusts all of them, and each file could have more than the operator knows.
    if !context.global.quiet {
        for cert in certs {
            let subject = printable(&cert.subject.to_string());
            // A longer subject could hold another fingerprint.
            stderr(&format!("{subject:.60}\n  SHA-256 {}\n", cert.sha256()));
        }
    }
    let Some(out) = &args.out else {
        stdout(&text);
        return Ok(Exit::Done);
    };
    preview::refuse(context, "`ca bundle` writes a new file")?;
    Ok(report(context, &ca::write_new(out, &text)?))
}

pub(super) fn report(context: &Context, made: &[Made]) -> Exit {
    if context.json() {
        context.answer("ca", None, true, json!({ "files": made }));
    } else {
        for file in made {
            // `ca stage` lists files that came on a stick.
            let path = printable(&file.path.shown()).replace(char::is_whitespace, "\u{2423}");
            stdout(&format!("{path}  {}\n", file.what));
        }
    }
    Exit::Done
}

fn rotate(context: &Context, phase: Option<&CaRotate>) -> Result<Exit, Failure> {
    match phase {
        None => show_state(context, "ca", |inventory, paint| {
            text::authorities(&listing::authorities(inventory), paint)
        }),
        Some(CaRotate::Begin(args)) => begin(context, args),
        Some(CaRotate::Trust(args)) => rotate_authorities(context, Phase::Trust, args),
        Some(CaRotate::Sign(args)) => rotate_authorities(context, Phase::Sign, args),
        Some(CaRotate::Drop(args)) => rotate_authorities(context, Phase::Drop, args),
    }
}

pub(super) fn rotate_sa(context: &Context, phase: Option<&SaRotate>) -> Result<Exit, Failure> {
    match phase {
        None => show_state(context, "sa", |inventory, paint| {
            text::pairs(&listing::pairs(inventory), paint)
        }),
        Some(SaRotate::Begin { out, key_algorithm }) => {
            begin_pairs(context, key_algorithm.as_deref(), out)
        },
        Some(SaRotate::Trust(args)) => rotate_pairs(context, Phase::Trust, args),
        Some(SaRotate::Sign(args)) => rotate_pairs(context, Phase::Sign, args),
        Some(SaRotate::Drop(args)) => rotate_pairs(context, Phase::Drop, args),
    }
}

/// Shows the rotations of a command: `page` as text, or all as JSON.
fn show_state(
    context: &Context,
    command: &str,
    page: fn(&Inventory, &dyn Paint) -> String,
) -> Result<Exit, Failure> {
    let inventory = context.target()?.observe(false, Depth::Files)?;
    if context.json() {
        let (authorities, pairs) = (listing::authorities(&inventory), listing::pairs(&inventory));
        let payload = json!({ "authorities": authorities, "key_pairs": pairs });
        context.answer(command, Some(&inventory), false, payload);
    } else {
        stdout(&page(&inventory, &context.painter));
    }
    Ok(Exit::Done)
}

fn begin(context: &Context, args: &CaBegin) -> Result<Exit, Failure> {
    let target = context.target()?;
    config::check_authority_ids(&args.ids, &target.profile)?;
    let options = RotationOptions {
        ids: args.ids.clone(),
        algorithm: algorithm(args.key_algorithm.as_deref())?,
        validity: args.validity.as_deref().map(config::validity).transpose()?,
    };
    ask_to_begin(context, &args.out)?;
    let (made, left) = rotate::begin_rotation(&target, &options, &args.out)?;
    for id in left {
        stderr(&format!(
            "not rotated: {id}, whose key is not on this node; `ca rotate begin {id}` needs none\n"
        ));
    }
    Ok(report_keys(context, &made))
}

fn begin_pairs(context: &Context, name: Option<&str>, out: &Path) -> Result<Exit, Failure> {
    let target = context.target()?;
    let algorithm = algorithm(name)?;
    if let Some(unfit) = algorithm.as_ref().filter(|named| !named.signs_tokens()) {
        let text = format!("Kubernetes signs no tokens with {unfit} keys");
        return Err(Failure::usage(text, "--key-algorithm ecdsa-p256"));
    }
    ask_to_begin(context, out)?;
    let made = rotate::begin_pair_rotation(&target, algorithm.as_ref(), out)?;
    Ok(report_keys(context, &made))
}

fn report_keys(context: &Context, made: &[Made]) -> Exit {
    if !context.json() && !context.global.quiet {
        stderr("the new .key files are in clear: carry them only encrypted, as by `age -p`\n");
    }
    report_new(context, made)
}

/// Reports new files and the digest of those that the operator copies to every node and compares there.
fn report_new(context: &Context, made: &[Made]) -> Exit {
    let exit = report(context, made);
    // The names count, too, and so do added files: a node trusts whatever `ca.crt` or `etcd-ca.crt` has.
    // The message about a file that cannot be read must change the digest, too. Nothing enters DIR: a prompt that runs git, or an empty
    // element of `PATH` or `LD_LIBRARY_PATH`, would start a program there.
    let (mut patterns, mut sums) = (BTreeSet::new(), BTreeMap::new());
    for Made { path, sha256, .. } in made {
        let ending = path.extension().unwrap_or_default().display().to_string();
        if let Some(digest) = sha256.filter(|_| ending != "key") {
            let name = path.file_name().unwrap_or_default().display().to_string();
            sums.insert(name, digest);
            patterns.insert(format!("DIR/*.{ending}"));
        }
    }
    if !context.json() {
        let lines = sums.iter().map(|(name, digest)| digest.line(name));
        let digest = Digest::of(lines.collect::<String>().as_bytes());
        let patterns: Vec<String> = patterns.into_iter().collect();
        stdout(&format!(
            "\nTo compare a copy in DIR:\nsha256sum -- {} 2>&1 | sed 's,  .*/,  ,' | sha256sum\n{digest}\n",
            patterns.join(" ")
        ));
    }
    exit
}

fn ask_to_begin(context: &Context, out: &Path) -> Result<(), Failure> {
    preview::refuse(context, "`rotate begin` replaces no file")?;
    // The new keys are not encrypted.
    config::refuse_foreign_place(out)?;
    let question = format!(
        "Create new keys, which no node trusts yet, in {}?",
        out.shown()
    );
    execution::ask(context, &question)
}

fn algorithm(name: Option<&str>) -> Result<Option<crate::pki::key::KeyAlgorithm>, Failure> {
    name.map(config::algorithm).transpose()
}

fn rotate_authorities(context: &Context, phase: Phase, args: &RotateArgs) -> Result<Exit, Failure> {
    let target = context.target()?;
    config::check_authority_ids(&args.ids, &target.profile)?;
    let successors: BTreeMap<String, Option<Successor>> = match &args.from {
        Some(dir) => some(config::rotation::successors(
            dir,
            &args.ids,
            &target.profile,
        )?),
        None => none(chosen(&args.ids, target.profile.authority.keys())),
    };
    let has = |role| target.profile.with_role(role).is_some();
    let is_worker = has(Role::Kubelet) && !has(Role::ApiServer) && !has(Role::Etcd);
    if is_worker && successors.values().flatten().any(|new| new.key.is_some()) {
        warning(
            "this worker needs only the .crt files, but got the key of a new CA, too: whoever is root here can sign with it",
        );
    }
    run_phase(context, &target, args, phase, successors, BTreeMap::new())
}

fn rotate_pairs(context: &Context, phase: Phase, args: &RotateArgs) -> Result<Exit, Failure> {
    let target = context.target()?;
    let pairs: BTreeMap<String, Option<NewPair>> = match &args.from {
        Some(dir) => some(config::rotation::new_pairs(dir, &target.profile)?),
        None => none(chosen(&args.ids, target.profile.keypair.keys())),
    };
    run_phase(context, &target, args, phase, BTreeMap::new(), pairs)
}

fn run_phase(
    context: &Context,
    target: &Target,
    args: &RotateArgs,
    phase: Phase,
    authorities: BTreeMap<String, Option<Successor>>,
    pairs: BTreeMap<String, Option<NewPair>>,
) -> Result<Exit, Failure> {
    if args.key_is_lost && (phase != Phase::Trust || authorities.is_empty()) {
        let text = "--key-is-lost is only for `ca rotate trust`".to_owned();
        return Err(Failure::usage(text, "leave it out"));
    }
    if !args.san.is_empty() && (phase != Phase::Sign || authorities.is_empty()) {
        let text = "--san is only for `ca rotate sign`".to_owned();
        return Err(Failure::usage(text, "leave it out"));
    }
    let policy = Policy {
        validity: args.validity.as_deref().map(config::validity).transpose()?,
        sans: config::sans(&args.san, &target.profile)?,
        rotation: Some(Rotation {
            phase,
            authorities,
            pairs,
            despite_copies: args.despite_copies,
            key_is_lost: args.key_is_lost,
        }),
        ..Policy::default()
    };
    let policy = config::with_restarts(policy, &args.restarts);
    run::rescue(context, target, &policy, &args.keeping)
}

fn chosen<'a>(ids: &'a [String], all: impl Iterator<Item = &'a String>) -> Vec<String> {
    match ids {
        [] => all.cloned().collect(),
        named => named.to_vec(),
    }
}

fn some<T>(known: BTreeMap<String, T>) -> BTreeMap<String, Option<T>> {
    let each = known.into_iter();
    each.map(|(id, new)| (id, Some(new))).collect()
}

fn none<T>(ids: Vec<String>) -> BTreeMap<String, Option<T>> {
    ids.into_iter().map(|id| (id, None)).collect()
}
