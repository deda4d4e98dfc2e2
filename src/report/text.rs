//! Renders plain text, at most 80 columns wide unless a path is longer.

use std::collections::BTreeSet;

use crate::apply::journal::{Converged, Meter};
use crate::diagnose::defect::{self, Status};
use crate::diagnose::finding::{Finding, Severity};
use crate::diagnose::listing::Row;
use crate::diagnose::remedy::Remedy;
use crate::node::inventory::{Inventory, Node, Scope, WantedName};
use crate::pki::cert::Cert;
use crate::pki::digest::Digest;
use crate::pki::name::{Shown as _, path_word, printable, quoted, word};
use crate::pki::pem;
use crate::pki::utc::Utc;
use crate::plan::diff::{self, CertSummary, Diff};
use crate::plan::step::{Direction, KeyPlan, Origin, Remaining, Source, Stage};
use crate::plan::{Plan, Policy, Restart, options};
use crate::report::hint::hint;
use crate::verify::{Outcome, Verification};

/// The width of a serial console.
pub const WIDTH: usize = 80;

/// The meaning of a piece of text; the terminal shows it as a colour.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tone {
    /// Broken.
    Bad,
    /// In order.
    Good,
    Heading,
    /// Needs attention soon.
    Warn,
}

/// Colours text.
pub trait Paint {
    fn paint(&self, tone: Tone, text: &str) -> String;
}

/// Leaves text as it is.
pub struct Plain;

impl Paint for Plain {
    fn paint(&self, _: Tone, text: &str) -> String {
        text.to_owned()
    }
}

/// The line that says what is broken: the first cause among the findings, else why the running node is not well.
pub fn trouble(cause: Option<&str>, failure: Option<&str>, paint: &dyn Paint) -> Option<String> {
    let (tone, label, text) = match cause {
        Some(cause) => (Tone::Bad, "cause:", cause.to_owned()),
        None => (
            Tone::Warn,
            "not well:",
            format!("{}; see: rescue-kit verify", failure?),
        ),
    };
    Some(labelled(
        &paint.paint(tone, label),
        label,
        &printable(&text),
    ))
}

/// Renders the result of `inspect`: cause, table, findings.
pub fn inspection(
    inventory: &Inventory,
    rows: &[Row],
    findings: &[Finding],
    cause: Option<&str>,
    failure: Option<&str>,
    paint: &dyn Paint,
) -> String {
    let mut text = heading(inventory, paint);
    text.push('\n');
    let well = || format!("{}\n", paint.paint(Tone::Good, "nothing is broken"));
    text.push_str(&trouble(cause, failure, paint).unwrap_or_else(well));
    text.push('\n');
    text.push_str(&table(rows, inventory.at, paint));
    if !findings.is_empty() {
        text.push('\n');
        text.push_str(&self::findings(findings, paint));
    }
    text
}

/// Renders one line a finding, with hints.
pub fn findings(findings: &[Finding], paint: &dyn Paint) -> String {
    let mut text = String::new();
    for (index, finding) in findings.iter().enumerate() {
        let (word, tone) = match finding.severity {
            Severity::Critical => ("critical", Tone::Bad),
            Severity::Warning => ("warning ", Tone::Warn),
            Severity::Info => ("info    ", Tone::Heading),
        };
        let code = finding.code.id();
        let label = format!("{word} {code}");
        let painted = format!("{} {code}", paint.paint(tone, word));
        text.push_str(&labelled(&painted, &label, &printable(&finding.text)));
        // Show a hint that several findings in a row share only after the last of them.
        let next = findings.get(index + 1).map(|next| &next.remedy);
        if finding.remedy != Remedy::Nothing && next != Some(&finding.remedy) {
            text.push_str(&hint(2, &finding.remedy.to_string()));
        }
    }
    text
}

/// Renders a plan: certificates to issue with reasons and names, files to replace, and manual steps.
pub fn plan(plan: &Plan, inventory: &Inventory, paint: &dyn Paint) -> String {
    let head = heading(inventory, paint);
    let text = head + &changes(plan, Some(inventory), inventory.scope, paint);
    // The node may be unable to check a CA certificate from elsewhere, so the operator compares its digest.
    let mut given = plan.policy.given.keys();
    let adds_keys = plan
        .keys
        .iter()
        .any(|change| change.added().next().is_some());
    if adds_keys
        || new_cas(plan).next().is_some()
        || given.any(|id| inventory.authority(id).is_some())
    {
        return text + &contents(plan, Some(inventory), paint);
    }
    text
}

/// Renders a saved plan without looking at its node. Who signs it must see the subject and names of each certificate.
pub fn saved_plan(plan: &Plan, paint: &dyn Paint) -> String {
    let scope = if plan.from_copy {
        Scope::Files
    } else {
        Scope::Live
    };
    let head = title(&plan.node, &plan.profile, "planned", plan.at, paint);
    let certificates = Diff {
        before: Vec::new(),
        after: diff::issued(plan),
    };
    format!(
        "{head}{}{}{}\n{}",
        changes(plan, None, scope, paint),
        contents(plan, None, paint),
        switches(&plan.policy),
        diff(&certificates, paint)
    )
}

fn changes(plan: &Plan, seen: Option<&Inventory>, scope: Scope, paint: &dyn Paint) -> String {
    if plan.is_empty() {
        let steps = seen.map_or(&[][..], |_| &plan.remaining);
        return format!("\nnothing to do\n{}", remaining(steps, scope, paint));
    }
    let mut text = String::new();
    if !plan.phases.stage.is_empty() {
        let head = format!("\nissue {} certificate(s)\n", plan.phases.stage.len());
        text.push_str(&paint.paint(Tone::Heading, &head));
    }
    for stage in &plan.phases.stage {
        text.push_str(&issue(stage, plan.at));
        text.push_str(&seen.map_or_else(String::new, |inventory| advice(stage, inventory)));
    }
    if !plan.phases.commit.is_empty() {
        let places = plan.phases.commit.len();
        let head = format!("\nreplace {places} place(s), in this order\n");
        text.push_str(&paint.paint(Tone::Heading, &head));
    }
    for commit in &plan.phases.commit {
        let what = format!(
            "{} ({})",
            printable(&commit.at.path().shown()),
            printable(&commit.why)
        );
        text.push_str(&labelled(
            &format!("  {}", commit.id),
            &format!("  {}", commit.id),
            &what,
        ));
    }
    text.push_str(&processes(plan, seen, paint));
    if seen.is_some() {
        text.push_str(&remaining(&plan.remaining, scope, paint));
    }
    text
}

/// The flags that decide what is done to processes, which no other line of a saved plan shows.
fn switches(policy: &Policy) -> String {
    let given = [
        (policy.approve_serving, " --approve-serving"),
        (policy.despite_peers, " --despite-peers"),
        (policy.hold_controllers, " --hold-controllers"),
        (policy.restart == Restart::Always, " --restart always"),
        (policy.restart == Restart::Never, " --restart never"),
    ];
    let given = given.iter().filter(|(is_given, _)| *is_given);
    let mut given: String = given.map(|(_, flag)| *flag).collect();
    let requests = policy.approve_requests.iter();
    // Name by name, and without the blanks that their parser skips, so that none is cut off.
    let names = |list: &str| {
        let names: Vec<String> = list.split(',').map(|name| word(name.trim())).collect();
        names.join(",")
    };
    for request in requests {
        let parts: Vec<String> = request.splitn(2, '=').map(names).collect();
        given.push_str(&format!(" --approve-request {}", parts.join("=")));
    }
    if given.is_empty() {
        return given;
    }
    format!("\nplanned with{given}\n")
}

/// The certificates in the directory of a rotation, by the id of their CA; also those that the node has already.
fn new_cas(plan: &Plan) -> impl Iterator<Item = (&String, &Cert)> {
    let rotation = plan.policy.rotation.iter();
    let cas = rotation.flat_map(|rotation| &rotation.authorities);
    cas.flat_map(|(id, new)| std::iter::repeat(id).zip(new.iter().flat_map(|new| &new.chain)))
}

/// What the plan itself writes, besides new certificates: whoever signs it must see the CAs, keys and servers that the node will trust.
fn contents(plan: &Plan, seen: Option<&Inventory>, paint: &dyn Paint) -> String {
    let new = new_cas(plan).map(|(id, cert)| fingerprint(id, &cert.der));
    let mut lines: BTreeSet<String> = new.collect();
    let head = if lines.is_empty() {
        "\nwrite these, too\n"
    } else {
        "\nthe new CAs; compare each fingerprint with its original\n"
    };
    for stage in &plan.phases.stage {
        // Of a CA's file, only the first certificate is written.
        let given = &stage.recipe.given;
        let is_ca = given.first().is_some_and(|cert| cert.is_ca);
        let given = given.iter().take(if is_ca { 1 } else { given.len() });
        lines.extend(given.map(|cert| fingerprint(&stage.credential, &cert.der)));
    }
    let commits = plan.phases.commit.iter();
    for (id, (_, source)) in
        commits.flat_map(|commit| std::iter::repeat(&commit.credential).zip(&commit.parts))
    {
        match source {
            Source::Text(text) => {
                let leaf = seen.and_then(|seen| seen.credential(id));
                let id = leaf.map_or(id, |leaf| &leaf.signer);
                let known = seen.map(|seen| trusted(id, seen)).unwrap_or_default();
                for block in pem::blocks(text.as_bytes()).unwrap_or_default() {
                    if !known.contains(&pem::encode(&block.tag, &block.der)) {
                        lines.insert(fingerprint(id, &block.der));
                    }
                }
            },
            Source::Blank { user, server } => {
                lines.insert(format!("the user {user} of {server}"));
            },
            Source::Carried(path) => {
                lines.insert(format!("the key in {}", path.shown()));
            },
            Source::Link(target) => {
                lines.insert(format!("a link to {}", target.shown()));
            },
            _ => {},
        }
    }
    if lines.is_empty() {
        return String::new();
    }
    let line = |line: &String| labelled("  -", "  -", &printable(line));
    let lines: String = lines.iter().map(line).collect();
    paint.paint(Tone::Heading, head) + &lines
}

/// The line for a certificate or public key. Two genuine files can be swapped, and a longer subject could hold another fingerprint.
fn fingerprint(id: &str, der: &[u8]) -> String {
    let what = Cert::from_der(der).map_or_else(
        |_| "a public key".to_owned(),
        |cert| cert.subject.to_string(),
    );
    format!("for {}: SHA-256 {} ({what:.60})", word(id), Digest::of(der))
}

/// What the node trusts already for a CA or key pair, in PEM.
fn trusted(id: &str, seen: &Inventory) -> Vec<String> {
    let ca = seen.authority(id);
    let certs = ca.and_then(|ca| ca.chain.present()).into_iter().flatten();
    let pairs = seen.key_pairs.iter().filter(|pair| pair.id == id);
    let keys = pairs
        .flat_map(|pair| &pair.public_keys)
        .map(|key| key.pem.clone());
    certs.map(Cert::to_pem).chain(keys).collect()
}

/// The restarts and, if the node's state is known, the expected downtime.
fn processes(plan: &Plan, seen: Option<&Inventory>, paint: &dyn Paint) -> String {
    if plan.phases.converge.is_empty() {
        return String::new();
    }
    let downtime = seen.map(|inventory| format!(" ({})", options::downtime(plan, inventory)));
    let head = format!("\nrestart components{}\n", downtime.unwrap_or_default());
    let mut text = paint.paint(Tone::Heading, &head);
    let holds = plan
        .phases
        .hold
        .iter()
        .map(|step| (&step.id, &step.why, " (before files are replaced)"));
    let steps = plan
        .phases
        .converge
        .iter()
        .map(|step| (&step.id, &step.why, ""));
    for (id, why, note) in holds.chain(steps) {
        let deed = plan.describe(*id, Direction::Forward).unwrap_or_default();
        let label = format!("  {id}");
        text.push_str(&labelled(
            &label,
            &label,
            &format!("{}{note}: {}", printable(&deed), printable(why)),
        ));
    }
    text
}

/// Renders the state of each restarted process, and the API server's downtime.
pub fn converged(
    converged: &[(String, Converged)],
    meter: Option<&Meter>,
    paint: &dyn Paint,
) -> String {
    let mut text = String::new();
    for (who, seen) in converged.iter().filter(|(_, seen)| !seen.seen.is_empty()) {
        let time = format!("{}.{:01} s", seen.took_ms / 1000, seen.took_ms % 1000 / 100);
        let what = format!("{} ({time})", printable(&seen.seen.join("; ")));
        let tone = if seen.refused { Tone::Bad } else { Tone::Good };
        let who = printable(who);
        text.push_str(&labelled(&paint.paint(tone, &who), &who, &what));
    }
    if let Some(meter) = meter {
        let (seconds, tenths) = (meter.down_ms / 1000, meter.down_ms % 1000 / 100);
        text.push_str(&format!(
            "API server: {seconds}.{tenths} s without an answer to a client certificate\n"
        ));
    }
    text
}

/// Renders the steps that the operator has to do on the node.
pub fn remaining(remaining: &[Remaining], scope: Scope, paint: &dyn Paint) -> String {
    if remaining.is_empty() {
        return String::new();
    }
    let mut text = String::from("\n");
    let head = match scope {
        Scope::Files => "nothing was or will be restarted below this root; on the node itself",
        Scope::Secrets => "what remains to be done in the management cluster, in this order",
        Scope::Live | Scope::Local => "what remains to be done, in this order",
    };
    text.push_str(&paint.paint(Tone::Heading, head));
    text.push('\n');
    let width = remaining
        .iter()
        .map(|r| r.consumer.len().min(WIDTH))
        .max()
        .unwrap_or(0);
    for step in remaining {
        let label = format!("  {:width$}", printable(&step.consumer));
        text.push_str(&labelled(&label, &label, &printable(&step.why)));
        if let Some(command) = &step.command {
            text.push_str(&self::command(4, &printable(command)));
        }
    }
    if scope == Scope::Files {
        text.push_str("  (if the node is switched off: boot it; nothing else)\n");
    }
    text
}

/// Renders certificate changes: `-` for the old, `+` for the new certificate.
pub fn diff(diff: &Diff, paint: &dyn Paint) -> String {
    let mut text = String::new();
    for after in &diff.after {
        text.push_str(&format!("{}\n", printable(&after.id)));
        if let Some(before) = diff.before.iter().find(|before| before.id == after.id) {
            text.push_str(&paint.paint(Tone::Bad, &certificate("-", before)));
        }
        text.push_str(&paint.paint(Tone::Good, &certificate("+", after)));
    }
    text
}

/// Renders how many checks passed; with `all`, also every check.
pub fn verification(verification: &Verification, all: bool, paint: &dyn Paint) -> String {
    let (pass, fail, unchecked) = verification.counts();
    let mut text = String::new();
    for check in verification.checks.iter().filter(|_| all) {
        let (label, tone, why) = match &check.outcome {
            Outcome::Pass => ("passed", Tone::Good, "yes"),
            Outcome::Fail(why) => ("failed", Tone::Bad, why.as_str()),
            Outcome::Unchecked(why) => ("unchecked", Tone::Warn, why.as_str()),
        };
        let painted = paint.paint(tone, label);
        let what = format!("{} of {}: {}", check.kind, check.subject, printable(why));
        text.push_str(&labelled(&painted, label, &what));
    }
    let numbers =
        format!("{pass} checks passed, {fail} failed, {unchecked} could not be made here");
    let tone = if fail == 0 { Tone::Good } else { Tone::Bad };
    text.push_str(&format!("{}\n", paint.paint(tone, &numbers)));
    text
}

pub fn table(rows: &[Row], now: Utc, paint: &dyn Paint) -> String {
    let head = format!(
        "{:<26} {:<13} {:<10} {:>10}  {}",
        "CERTIFICATE", "STATE", "EXPIRES", "LEFT", "SIGNED BY"
    );
    let mut text = format!("{}\n", paint.paint(Tone::Heading, &head));
    for row in rows {
        let state = state(row.status, paint);
        let expires = row.not_after.map_or_else(|| "-".to_owned(), Utc::date);
        let left = row
            .not_after
            .map_or_else(|| "-".to_owned(), |at| left(at, now));
        let id = column(&path_word(&row.id), 26);
        let signer = row.signer.as_deref().unwrap_or("-");
        text.push_str(&format!(
            "{id} {state} {expires:<10} {left:>10}  {signer}\n"
        ));
    }
    text
}

pub(super) fn state(status: Status, paint: &dyn Paint) -> String {
    let tone = match status {
        Status::Ok => Tone::Good,
        Status::Expiring => Tone::Warn,
        _ => Tone::Bad,
    };
    paint.paint(tone, &format!("{:<13}", status.word()))
}

/// The first column. A wider name gets its own line.
pub(super) fn column(name: &str, width: usize) -> String {
    if name.chars().count() > width {
        format!("{name}\n{:<width$}", "")
    } else {
        format!("{name:<width$}")
    }
}

/// Wraps `text` after a label and indents the following lines to the same column. `painted` is the label with colours.
pub fn labelled(painted: &str, label: &str, text: &str) -> String {
    let indent = (label.chars().count() + 1).min(WIDTH);
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let Some(line) = lines.last_mut() else {
            continue;
        };
        let width = indent + line.chars().count() + 1 + word.chars().count();
        if !line.is_empty() && width > WIDTH {
            lines.push(word.to_owned());
        } else if line.is_empty() {
            line.push_str(word);
        } else {
            line.push(' ');
            line.push_str(word);
        }
    }
    format!("{painted} {}\n", lines.join(&format!("\n{:indent$}", "")))
}

/// Renders an indented command that can be copied. A long command continues after a backslash between words, because a terminal
/// would break it inside a word.
pub fn command(indent: usize, line: &str) -> String {
    let mut lines = vec![format!("{:indent$}", "")];
    let mut is_quoted = false;
    for word in line.split(' ') {
        let Some(last) = lines.last_mut() else {
            continue;
        };
        // Leave room for a space and the backslash.
        let is_full = last.chars().count() + 1 + word.chars().count() + 2 > WIDTH;
        match last.trim().is_empty() {
            true => last.push_str(word),
            false if is_full && !is_quoted => {
                last.push_str(" \\");
                lines.push(format!("{:1$}{word}", "", indent + 2));
            },
            false => last.push_str(&format!(" {word}")),
        }
        is_quoted = super::hint::ends_quoted(word, is_quoted);
    }
    lines.join("\n") + "\n"
}

pub(super) fn heading(inventory: &Inventory, paint: &dyn Paint) -> String {
    let Inventory {
        node, profile, at, ..
    } = inventory;
    title(node, profile, "judged", *at, paint)
}

fn title(node: &Node, profile: &str, deed: &str, at: Utc, paint: &dyn Paint) -> String {
    let name = node.name.as_ref();
    let name = name.map_or("unknown node", |name| name.value.as_str());
    let head = printable(&format!("{name} ({profile}), {deed} at {at}"));
    format!("{}\n", paint.paint(Tone::Heading, &head))
}

fn left(at: Utc, now: Utc) -> String {
    let seconds = at.since(now);
    let sign = if seconds < 0 { "-" } else { "" };
    format!("{sign}{}", defect::span(seconds))
}

fn issue(stage: &Stage, now: Utc) -> String {
    let recipe = &stage.recipe;
    let id = format!("  {:<24}", word(&stage.credential));
    let mut text = labelled(&id, &id, &printable(&stage.why.join("; ")));
    let key = match &recipe.key {
        KeyPlan::New { algorithm, .. } => printable(&format!("new {algorithm} key")),
        KeyPlan::Reuse => "the old key".to_owned(),
        KeyPlan::File(_) => "the requested key".to_owned(),
    };
    let origin = match &recipe.origin {
        _ if !recipe.given.is_empty() => ", issued elsewhere".to_owned(),
        // Who signs the plan sees what the certificate opens.
        Origin::New(template) => {
            let usages = template.usages.iter().filter(|usage| usage.is_extended());
            let usages: Vec<&str> = usages.map(|usage| usage.name()).collect();
            format!(", made from nothing for {}", usages.join(" and "))
        },
        Origin::Old(_) => String::new(),
    };
    let capped = if recipe.capped {
        ", cut to the end of its CA"
    } else {
        ""
    };
    let end = format!(
        "until {} ({}{capped}), {key}, signed by {}{origin}",
        recipe.not_after.date(),
        defect::span(recipe.not_after.since(now)),
        printable(&recipe.issuer)
    );
    text.push_str(&labelled(
        &format!("{:26}", ""),
        &format!("{:26}", ""),
        &end,
    ));
    for name in &recipe.names {
        // Not by the reasons, which are mere text in a plan's file.
        let verb = match &recipe.origin {
            Origin::Old(old) if old.sans.contains(&name.san) => "keeps",
            Origin::Old(_) => "adds",
            Origin::New(_) => "gets",
        };
        let line = format!("{}: {}", name.san, printable(&name.why));
        let label = format!("{:28} {verb}", "");
        text.push_str(&labelled(&label, &label, &line));
    }
    text
}

/// Names that the plan does not add but that might be missing.
pub(super) fn unasked<'a>(
    stage: &'a Stage,
    inventory: &'a Inventory,
) -> impl Iterator<Item = &'a WantedName> {
    let advised = inventory
        .credential(&stage.credential)
        .map_or(&[][..], |credential| &credential.advised);
    advised
        .iter()
        .filter(|name| !stage.recipe.add.iter().any(|added| added.san == name.san))
}

/// Those names, each with the flag that adds it.
fn advice(stage: &Stage, inventory: &Inventory) -> String {
    let label = format!("{:28} without", "");
    unasked(stage, inventory)
        .map(|name| {
            let why = printable(&name.why);
            let flag = quoted(&format!("{}={}", stage.credential, name.san));
            let line = format!("{}: {why}; --san {flag}", name.san);
            labelled(&label, &label, &line)
        })
        .collect()
}

fn certificate(sign: &str, certificate: &CertSummary) -> String {
    let serial = certificate
        .serial
        .as_deref()
        .unwrap_or("(drawn when issued)");
    let mut text = format!("{sign} subject   {}\n", printable(&certificate.subject));
    text.push_str(&format!("{sign} serial    {serial}\n"));
    text.push_str(&format!(
        "{sign} validity  {} to {}\n",
        certificate.not_before, certificate.not_after
    ));
    if !certificate.sans.is_empty() {
        let label = format!("{sign} names    ");
        text.push_str(&labelled(&label, &label, &certificate.sans.join(", ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrapped_command_is_the_same_for_a_shell() {
        let name = "x".repeat(60);
        let line =
            format!("rescue-kit run --root={name} --operator='A. O'\\''Perator and others' --yes");
        let typed = command(2, &line);
        assert_eq!(
            typed,
            format!(
                "  rescue-kit run \\\n    --root={name} \\\n    --operator='A. O'\\''Perator and others' --yes\n"
            )
        );
        assert_eq!(command(0, "rescue-kit run"), "rescue-kit run\n");
    }

    #[test]
    fn wraps_text_after_the_label() {
        let words = "word ".repeat(30);
        let text = labelled("x:", "x:", words.trim_end());
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH));
        assert!(text.lines().skip(1).all(|line| line.starts_with("   word")));
    }
}
