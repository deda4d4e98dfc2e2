//! `csr`: generates requests, signs them, and installs the signed certificates.

mod key;
mod pipe;

use std::collections::BTreeMap;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};

use crate::cli::args::{Arguments, Command, Csr, Keeping, Restarts, Selection, Sign};
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::execution::{ask, declined, nothing, target_flags};
use crate::cli::exit::Exit;
use crate::cli::run;
use crate::cli::terminal::{stderr, stdout, warning, warning_rows};
use crate::diagnose::defect::RenewBefore;
use crate::diagnose::finding::{Code, Finding, Severity};
use crate::host::clock;
use crate::host::fs::RunDir;
use crate::host::removable::Medium;
use crate::node::inventory::Inventory;
use crate::node::profile::Profile;
use crate::observe::Depth;
use crate::ops::csr::CsrError;
use crate::ops::csr::files::Files;
use crate::ops::csr::generate;
use crate::ops::csr::generate::{Due, Generated};
use crate::ops::csr::install;
use crate::ops::csr::sign::Signing;
use crate::ops::csr::signed::{Cap, Row, Signed, State};
use crate::ops::rescue;
use crate::ops::target::{self, Target};
use crate::pki::cert_template::Usage;
use crate::pki::digest::Digest;
use crate::pki::issue::Authority;
use crate::pki::name::{
    Shown as _, from_item, printable, printable_path, quoted, quoted_path, visible, word,
};
use crate::plan::Policy;
use crate::plan::csr_folder::MANIFEST;
use crate::plan::csr_folder::terms::{self, ApiServerNames, Terms};
use crate::report::text::{self, command, labelled};

/// At most this many requests are listed; of more, only those that are signed.
const MAX_LISTED: usize = 50;

/// Whether the command prints requests or certificates instead of writing them to a folder. Then its output is JSON.
pub(super) fn answers_with_text(arguments: &Arguments) -> bool {
    match &arguments.command {
        Some(Command::Csr(Csr::Generate { out: folder, .. } | Csr::Sign(Sign { folder, .. }))) => {
            pipe::is_stdio(folder)
        },
        _ => false,
    }
}

pub(super) fn csr(context: &Context, command: &Csr) -> Result<Exit, Failure> {
    match command {
        Csr::Generate { out, selection } => generate(context, out, selection),
        Csr::Sign(sign) => self::sign(context, sign),
        Csr::Install {
            folder,
            only,
            with_due,
            restarts,
            keeping,
        } => {
            let also = if *with_due {
                AlsoRenew::Due
            } else {
                AlsoRenew::Nothing
            };
            install(context, folder, (only, also), restarts, keeping)
        },
    }
}

fn generate(context: &Context, out: &Path, selection: &Selection) -> Result<Exit, Failure> {
    let target = context.target()?;
    let policy = config::selection(selection, &target.profile)?;
    let _lock = target.lock()?;
    rescue::refuse_unfinished(&target)?;
    let (inventory, due) = generate::due_requests(&target, &policy)?;
    let out = Some(out).filter(|out| !pipe::is_stdio(out));
    if due.is_empty() {
        if out.is_none() {
            let text = generate::nothing_due(&target, &inventory);
            context.answer("csr", Some(&inventory), false, text);
        } else if context.json() {
            context.answer("csr", Some(&inventory), false, json!({ "requests": [] }));
        } else {
            stdout("nothing to request\n");
        }
        return Ok(Exit::Done);
    }
    if context.global.check {
        show_due(context, &target, &inventory, &due);
        return Ok(Exit::Done);
    }
    let made = generate::generate(&target, &inventory, &due, out)?;
    match (&made.text, out) {
        (None, Some(out)) => show_made(context, &inventory, &made, out, &target.profile),
        (text, _) => context.answer("csr", Some(&inventory), true, text),
    }
    Ok(Exit::Done)
}

fn show_due(context: &Context, target: &Target, inventory: &Inventory, due: &[Due]) {
    if context.json() {
        let why = due
            .iter()
            .map(|due| json!({ "id": due.id, "why": due.why }));
        let mut payload = json!(generate::nothing_due(target, inventory));
        payload["requests"] = why.collect();
        context.answer("csr", Some(inventory), !due.is_empty(), payload);
        return;
    }
    for due in due {
        let label = format!("{:<26}", due.id);
        stdout(&labelled(&label, &label, &printable(&due.why.join("; "))));
    }
}

fn show_made(
    context: &Context,
    inventory: &Inventory,
    made: &Generated,
    out: &Path,
    profile: &Profile,
) {
    let manifest = &made.manifest;
    if context.json() {
        let payload = json!({
            "request": manifest.request,
            "folder": out,
            "sha256": made.sha256,
            "keys": made.keys,
            "requests": manifest.requests,
            "file_sha256": made.files,
        });
        context.answer("csr", Some(inventory), true, payload);
        return;
    }
    if !context.global.quiet {
        for entry in &manifest.requests {
            let label = format!("{:<28}", entry.file);
            let names: Vec<String> = entry.asks.sans.iter().map(ToString::to_string).collect();
            let text = format!(
                "{} for {}; {}",
                entry.signer,
                entry.asks.subject,
                names.join(", ")
            );
            stdout(&labelled(
                &label,
                &label,
                &printable(text.trim_end_matches("; ")),
            ));
            if let Some(digest) = made.files.get(&entry.file) {
                stdout(&format!("  file  {digest}\n"));
            }
        }
    }
    let count = manifest.requests.len();
    stdout(&format!("{count} request(s) in {}\n", printable_path(out)));
    stdout(&format!("keys    {}\n", printable_path(&made.keys)));
    stdout(&format!("sha256  {}\n", made.sha256));
    // `csr sign` takes no bare name in a working directory on a stick.
    let here = Path::new(".");
    let out = match config::refuse_foreign(here) {
        Ok(()) => out.to_path_buf(),
        Err(_) => here.join(out),
    };
    let out = visible(&quoted_path(&out));
    stdout("next    on the machine with the CA key, then here:\n");
    // A worker gets certificates for its own names only if the signer names it.
    let name = manifest
        .node
        .name
        .as_ref()
        .filter(|_| terms::is_limited(profile));
    let node = name.map_or_else(String::new, |name| format!(" --node {}", quoted(name)));
    let (layout, digest) = (quoted(&manifest.profile), made.sha256);
    let sign = format!(
        "rescue-kit csr sign {out} --profile {layout}{node} --ca-cert ca.crt --ca-key ca.key --sha256={digest}"
    );
    stdout(&command(2, &sign));
    let target = target_flags(context.global);
    stdout(&command(
        2,
        &format!("rescue-kit{target} csr install {out}"),
    ));
    stdout("Sign only if this is the layout and the node that you expect.\n");
}

/// Which other certificates the installing run renews.
#[derive(Clone, Copy, Eq, PartialEq)]
enum AlsoRenew {
    /// Those that are due and can be signed on this node.
    Due,
    Nothing,
}

fn install(
    context: &Context,
    folder: &Path,
    (only, also): (&[String], AlsoRenew),
    restarts: &Restarts,
    keeping: &Keeping,
) -> Result<Exit, Failure> {
    let target = context.target()?;
    config::check_ids(only, &target.profile)?;
    let (name, files) = if pipe::is_stdio(folder) {
        (Path::new("stdin"), pipe::certificates()?)
    } else {
        (folder, Files::open(folder)?)
    };
    let answers = install::answers(&target, (name, &files), only)?;
    context.waiting.get_or_init(|| answers.waiting.clone());
    warn(&answers);
    if answers.given.is_empty() && also == AlsoRenew::Nothing {
        let inventory = target.observe(false, Depth::Running)?;
        let is_asked = |id: &str| only.is_empty() || only.iter().any(|known| known == id);
        return Ok(nothing(context, &target, &inventory, is_asked, &[]));
    }
    let wanted = match also {
        AlsoRenew::Due => Policy {
            renew_before: RenewBefore::of_layout(&target.profile),
            ..Policy::default()
        },
        AlsoRenew::Nothing => Policy {
            only: answers.given.keys().cloned().collect(),
            ..Policy::default()
        },
    };
    let wanted = Policy {
        given: answers.given,
        ..wanted
    };
    let policy = config::with_restarts(wanted, restarts);
    run::rescue(context, &target, &policy, keeping)
}

/// Also with --quiet: somebody may have deleted an answer, so that a leaked key stays, or put an earlier one in its place.
fn warn(answers: &install::Answers) {
    if !answers.waiting.is_empty() {
        stderr(&labelled(
            "not signed yet:",
            "not signed yet:",
            &answers.waiting.join(", "),
        ));
    }
    if !answers.unlike_newest.is_empty() {
        let why = format!(
            "these may be earlier answers, with another key or more names or usages than the newest request, or older than the installed certificate: {}",
            answers.unlike_newest.join(", ")
        );
        warning(&why);
    }
    if !answers.of_former_ca.is_empty() {
        let (which, unless) = if answers.is_uncertain {
            ("older", "unless that is the new one, ")
        } else {
            ("former", "")
        };
        let why = format!(
            "the {which} CA of a rotation signed {}; {unless}before the phase drop, have the new one sign: rescue-kit csr generate --all --out DIR",
            answers.of_former_ca.join(", ")
        );
        warning(&why);
    }
    for (id, given) in &answers.given {
        let first = given.chain.iter().min_by_key(|cert| cert.not_after);
        if let Some(ca) = first.filter(|cert| cert.is_ca) {
            let why = format!(
                "an intermediate CA of {id} ends before it, on {}",
                ca.not_after.date()
            );
            warning(&why);
        }
    }
}

fn sign(context: &Context, args: &Sign) -> Result<Exit, Failure> {
    let now = config::stated(context.global)?.unwrap_or_else(clock::system_now);
    let mut terms = Terms {
        of_api_server: ApiServerNames::default(),
        names: args.allow_name.clone(),
        // The operator pastes what a refusal shows.
        subjects: args
            .allow_subject
            .iter()
            .map(|name| from_item(name))
            .collect(),
        usages: args
            .allow_usage
            .iter()
            .map(|text| usage(text))
            .collect::<Result<_, _>>()?,
    };
    let profile = profile(context, args)?;
    config::check_authority_ids(&args.ca_id, &profile)?;
    let mut unknown = args.only.clone();
    unknown.retain(|id| terms::credential(id, &profile).is_err());
    config::check_ids(&unknown, &profile)?;
    let max_validity = config::validity(&args.max_validity)?;
    let is_text = pipe::is_stdio(&args.folder);
    if !context.global.check {
        refuse_unproved(args)?;
    }
    let input = is_text.then(|| pipe::requests(args)).transpose()?;
    let nodes = match &input {
        Some(input) => input.texts.iter().map(|(name, _)| name.clone()).collect(),
        None => args.node.iter().cloned().collect(),
    };
    let authority = key::authority(context, args)?;
    let asks = !context.global.check && !context.global.yes && context.can_ask();
    let ca = &authority.cert;
    terms.of_api_server = key::names_of_api_server(&args.ca_cert, ca);
    if now > ca.not_after || now < ca.not_before {
        let text = format!(
            "{} is valid from {} to {}, not now",
            args.ca_cert.shown(),
            ca.not_before,
            ca.not_after
        );
        return Err(Failure::new(
            Exit::Refused,
            text,
            "renew the CA's certificate first, or state the true time: --now RFC3339",
        ));
    }
    let mut signing = Signing {
        authority: &authority,
        ca_ids: &args.ca_id,
        profile: &profile,
        nodes: &nodes,
        manifests: &digests(args)?,
        many: args.many,
        terms: &terms,
        max_validity,
        only: &args.only,
        again: args.again,
        partial: args.partial,
        check: context.global.check || asks,
        agreed: None,
        now,
    };
    if let Some(input) = input {
        return pipe::sign(context, &signing, &input);
    }
    if !context.global.check {
        // A stick may have been mounted there while the key was awaited.
        refuse_unproved(args)?;
    }
    let mut signed = sign_folder(&signing, args)?;
    // Without a terminal, the command itself is the consent: the CA's owner signs many folders by script.
    if asks && signed.count(State::Acceptable) > 0 {
        ask_to_sign(context, args, &signed)?;
        signing.check = false;
        signing.agreed = Some(&signed);
        signed = sign_folder(&signing, args)?;
    }
    let exit = report(context, &authority, &signed, args);
    warn_of_copy(args, &signed.requests);
    exit
}

/// The warning follows the requests, which could scroll it away.
fn ask_to_sign(context: &Context, args: &Sign, seen: &Signed) -> Result<(), Failure> {
    let text = lines(&seen.requests, State::Acceptable);
    let below = 1 + if lacks_digest(args) {
        warning_rows(OF_COPY)
    } else {
        0
    };
    context
        .interview()
        .show(&text, below)
        .map_err(|_| declined())?;
    warn_of_copy(args, &seen.requests);
    ask(context, "Sign these requests?")
}

/// The subjects, usages and names of the requests in this state.
fn lines(rows: &[Row], state: State) -> String {
    rows.iter()
        .filter(|row| row.state == state)
        .map(line)
        .collect()
}

/// Shows what was signed and refused before an error: whoever made the folder can cause one.
fn sign_folder(signing: &Signing, args: &Sign) -> Result<Signed, CsrError> {
    signing.sign(&args.folder).inspect_err(|error| {
        if let CsrError::Half { requests, .. } = error {
            for state in [State::Signed, State::Unwritten] {
                stderr(&lines(requests, state));
            }
            stderr(&text::findings(&refusals(requests), &text::Plain));
            warn_of_copy(args, requests);
            let several = refused_folders(requests);
            if !several.is_empty() {
                warning(&several);
            }
        }
    })
}

/// Refuses folders that anybody may have had, unless the operator has their digests: an added request looks like the node's own.
fn refuse_unproved(args: &Sign) -> Result<(), Failure> {
    if !lacks_digest(args) {
        return Ok(());
    }
    let refusal = |place: String| {
        let text = format!("{place}, so somebody may have added a request of his own");
        let way = if pipe::is_stdio(&args.folder) {
            "carry a folder, whose digest is printed: rescue-kit csr generate --out DIR"
        } else {
            "type the digest that `csr generate` printed: --sha256 DIGEST"
        };
        let hint = format!("{way}; only if nobody else had the disk: --without-digest");
        Err(Failure::new(Exit::Refused, text, hint))
    };
    if pipe::is_stdio(&args.folder) {
        return match Medium::of(std::io::stdin().as_fd()) {
            Some(_) => refusal("stdin is a file on a removable disk or a share".to_owned()),
            None => Ok(()),
        };
    }
    // First, because whoever had a stick chooses its owners, and so the errors of opening it.
    if let Some(place) = config::foreign(&args.folder)? {
        return refusal(place);
    }
    // A stick can be mounted as the folder of one node.
    let device = |path: &Path| path.symlink_metadata().map(|meta| meta.dev()).ok();
    let names = RunDir::on_host(&args.folder)?.list("")?.into_iter();
    let inside = names.map(|name| args.folder.join(name));
    let own = device(&args.folder);
    for folder in inside.filter(|path| device(path) != own) {
        if let Some(place) = config::foreign(&folder)? {
            return refusal(place);
        }
    }
    Ok(())
}

fn lacks_digest(args: &Sign) -> bool {
    args.sha256.is_empty() && !args.without_digest
}

const OF_COPY: &str = "whoever had this folder on its way may have added a request; before you hand out a certificate, repeat this with the digest that `csr generate` printed: --sha256 DIGEST";

/// Nothing shows whether a folder on this machine's own disk was copied from a stick.
fn warn_of_copy(args: &Sign, rows: &[Row]) {
    let is_taken = |row: &Row| matches!(row.state, State::Acceptable | State::Signed);
    if lacks_digest(args) && rows.iter().any(is_taken) {
        warning(OF_COPY);
    }
}

/// Prints the result. Fails if a request was refused.
fn report(
    context: &Context,
    authority: &Authority,
    signed: &Signed,
    args: &Sign,
) -> Result<Exit, Failure> {
    let count = |state| signed.count(state);
    if !context.json() && !context.global.quiet {
        list(signed);
    }
    if let Some(failure) = refusal(signed) {
        if context.json() {
            // The JSON of a failure has no rows.
            stderr(&lines(&signed.requests, State::Signed));
        }
        return Err(failure);
    }
    if count(State::Elsewhere) == signed.requests.len() {
        let subject = authority.cert.subject.to_string();
        let text = format!("{} has no request for {subject}", args.folder.shown());
        // A worker chooses the CA that its folder asks for.
        let hint = "name another folder, or the CA that you know this node to need, whatever the folder asks for; if you know which CA of the layout this is: --ca-id ID";
        return Err(Failure::new(Exit::Refused, text, hint));
    }
    if context.json() {
        let payload = payload(authority, signed);
        context.answer("csr", None, count(State::Signed) > 0, payload);
        return Ok(Exit::Done);
    }
    if context.global.check {
        let count = count(State::Acceptable);
        stdout(&format!(
            "{count} would be signed; nothing was written (--check)\n"
        ));
        return Ok(Exit::Done);
    }
    let times = signed.milliseconds;
    stdout(&format!(
        "{} signed, {} signed before, {} for another CA\n",
        count(State::Signed),
        count(State::Answered),
        count(State::Elsewhere)
    ));
    if context.global.verbose > 0 {
        stdout(&format!(
            "signed in {} ms, written to the disk in {} ms\n",
            times.sign, times.sync
        ));
    }
    Ok(Exit::Done)
}

/// Lists all that is signed, however many other requests there are, and those if they are few and none is refused.
fn list(signed: &Signed) {
    let is_short = signed.requests.len() <= MAX_LISTED
        && signed.count(State::Refused) == 0
        && signed.count(State::Elsewhere) < signed.requests.len();
    let is_signed = |row: &&Row| matches!(row.state, State::Acceptable | State::Signed);
    let rows = signed
        .requests
        .iter()
        .filter(|row| is_short || is_signed(row));
    stdout(&rows.map(line).collect::<String>());
}

/// The failure if a request was refused.
fn refusal(signed: &Signed) -> Option<Failure> {
    let refusals = refusals(&signed.requests);
    if refusals.is_empty() {
        return None;
    }
    let count = signed.count(State::Signed);
    let text = match count {
        0 => "refused; nothing was signed".to_owned(),
        count => format!("refused some requests; {count} request(s) were signed"),
    };
    let mut failure = Failure::new(Exit::Refused, text, refused_folders(&signed.requests));
    failure.ending.refusals = refusals.into();
    failure.ending.changed = count > 0;
    Some(failure)
}

/// The last hint, if several folders are refused: the refusals of one node can scroll away those of another. It has no names, because
/// whoever had the stick could call a folder `--without-digest`.
fn refused_folders(rows: &[Row]) -> String {
    let refused = rows.iter().filter(|row| row.state == State::Refused);
    let folders: std::collections::BTreeSet<&String> = refused.map(|row| &row.folder).collect();
    match folders.len() {
        0 | 1 => String::new(),
        count => format!(
            "{count} folders are refused; read all refusals above before you hand any of them back"
        ),
    }
}

fn payload(authority: &Authority, signed: &Signed) -> Map<String, Value> {
    let ca = &authority.cert;
    let fields = [
        ("signed", json!(signed.count(State::Signed))),
        ("acceptable", json!(signed.count(State::Acceptable))),
        ("answered", json!(signed.count(State::Answered))),
        ("elsewhere", json!(signed.count(State::Elsewhere))),
        (
            "authority",
            json!({ "subject": ca.subject, "sha256": ca.sha256() }),
        ),
        ("milliseconds", json!(signed.milliseconds)),
        ("requests", json!(signed.requests)),
    ];
    let fields = fields.into_iter();
    fields
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

fn line(row: &Row) -> String {
    let name = if row.folder.is_empty() {
        word(&row.id)
    } else {
        format!("{}/{}", word(&row.folder), word(&row.id))
    };
    let what = match row.state {
        State::Acceptable => format!("would be signed until {}", end(row)),
        State::Answered => "was signed before; --again signs it anew".to_owned(),
        State::Elsewhere => "is for another CA".to_owned(),
        State::Held => "not signed, because another request of its folder is refused".to_owned(),
        State::Refused => "is refused".to_owned(),
        State::Signed => format!("signed until {}", end(row)),
        State::Unwritten => "signed, but could not be written".to_owned(),
    };
    let mut out = format!("{name:<26} {what}\n");
    if let Some(asks) = &row.asks {
        let parts = [
            &asks.subject,
            &asks.usages.join(", "),
            &asks.names.join(", "),
        ];
        let parts = parts.map(|part| printable(part));
        let parts = parts.iter().filter(|part| !part.is_empty());
        let text = parts.map(String::as_str).collect::<Vec<_>>().join("; ");
        out.push_str(&labelled("   ", "   ", &text));
    }
    out
}

fn end(row: &Row) -> String {
    let end = row.not_after.map(|at| at.to_string()).unwrap_or_default();
    let cut = match row.capped {
        None => "",
        Some(Cap::Authority) => ", when the CA expires",
        Some(Cap::Policy) => ", the longest allowed validity",
    };
    end + cut
}

/// The reasons of all refusals. Those of whole folders come last: the requests of one node could scroll away that another's was forged.
fn refusals(rows: &[Row]) -> Vec<Finding> {
    let mut refused: Vec<&Row> = rows
        .iter()
        .filter(|row| row.state == State::Refused)
        .collect();
    refused.sort_by_key(|row| row.file == MANIFEST);
    refused.into_iter().flat_map(findings).collect()
}

fn findings(row: &Row) -> Vec<Finding> {
    let mut file = PathBuf::from(word(&row.folder));
    if !row.file.is_empty() {
        file.push(word(&row.file));
    }
    let finding = |(why, hint): &(String, String)| Finding {
        code: Code::Request,
        severity: Severity::Critical,
        subject: row.id.clone(),
        text: format!("{} {why}", file.shown()),
        remedy: hint.clone().into(),
    };
    row.why.iter().map(finding).collect()
}

fn usage(text: &str) -> Result<Usage, Failure> {
    Usage::parse(text).ok_or_else(|| {
        let known: Vec<&str> = Usage::names().collect();
        Failure::usage(
            format!("`{text}` is not a key usage"),
            format!("one of {}", known.join(", ")),
        )
    })
}

/// The layout of the nodes that ask. The operator says what and who they are: a worker could claim to be a control plane, or another node.
fn profile(context: &Context, args: &Sign) -> Result<Profile, Failure> {
    let Some(text) = &context.global.profile else {
        let text = "the layout of a node decides which certificates it may have, and none is given";
        let hint = "--profile kubeadm-worker, or another: rescue-kit profile list";
        return Err(Failure::usage(text, hint));
    };
    let profile = target::named(&config::profile_choice(text)?)?;
    if terms::is_limited(&profile) && args.node.is_empty() && !pipe::is_stdio(&args.folder) {
        let text = format!(
            "a node of the layout {} gets certificates for its own name only, and none is given",
            profile.name
        );
        return Err(Failure::usage(
            text,
            "--node NAME, or for several folders: --node NAME,NAME",
        ));
    }
    let is_several = args.many || args.node.len() > 1;
    let mut users = profile.credential.values().map(|rule| &rule.create.cn);
    let is_of_tenants = profile.secrets.is_some() || users.any(|cn| cn.contains("{fact:tenant}"));
    if is_of_tenants && is_several {
        let text = "each tenant has CAs of its own, and could ask for those of another one";
        return Err(Failure::usage(
            text,
            "sign for one tenant at a time, with its CA: --node NAME",
        ));
    }
    let is_allowed = !args.allow_name.is_empty() || !args.allow_subject.is_empty();
    if terms::is_limited(&profile) && is_allowed && is_several {
        let text = "each of these nodes could take the names that you allow for another one";
        return Err(Failure::usage(
            text,
            "sign for one node at a time: --node NAME",
        ));
    }
    Ok(profile)
}

/// The digest of each node's manifest; under the empty name if no node is named. A node could show the digest of a folder that it forged
/// for another one.
fn digests(args: &Sign) -> Result<BTreeMap<String, Digest>, Failure> {
    if !args.sha256.is_empty() && args.sha256.len() != args.node.len().max(1) {
        let text = "each node needs its own digest, in the same order";
        return Err(Failure::usage(
            text,
            "--node NAME,NAME --sha256 DIGEST,DIGEST",
        ));
    }
    let nodes = args.node.iter().cloned().chain([String::new()]);
    Ok(nodes.zip(args.sha256.iter().copied()).collect())
}
