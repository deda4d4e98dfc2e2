//! Renders the last word about a node, which ends the output of every command that changes or verifies it.

use crate::diagnose::remedy::Remedy;
use crate::node::inventory::Scope;
use crate::pki::name::printable;
use crate::report::hint::hint;
use crate::report::text::{Paint, Tone, labelled};
use crate::verify::verdict::{Concern, Reason, Verdict, Word};

/// At most this many reasons are listed, and every open key.
const MOST: usize = 6;

/// The judgement in one line, without the reasons.
pub fn headline(verdict: &Verdict) -> (&'static str, Tone) {
    let has_reasons = listed(verdict).next().is_some();
    match (verdict.word, verdict.scope) {
        (Word::DoesNotWork, Scope::Files) => ("a node cannot work with these files", Tone::Bad),
        (Word::DoesNotWork, Scope::Secrets) => {
            ("a control plane cannot work with these Secrets", Tone::Bad)
        },
        (Word::DoesNotWork, _) if verdict.achieved => (
            "all that was asked is done, but this node does NOT work yet",
            Tone::Bad,
        ),
        (Word::DoesNotWork, _) => ("this node does NOT work", Tone::Bad),
        (_, Scope::Files) if has_reasons => ("a node can work with these files, but", Tone::Warn),
        (_, Scope::Files) => ("these files are in order", Tone::Good),
        (_, Scope::Secrets) if has_reasons => (
            "a control plane can work with these Secrets, but",
            Tone::Warn,
        ),
        (_, Scope::Secrets) => ("these Secrets are in order", Tone::Good),
        (_, Scope::Local) => ("this node is ready, but etcd has no quorum yet", Tone::Warn),
        (Word::WorksBut, Scope::Live) => ("this node works, but", Tone::Warn),
        (Word::Works, Scope::Live) => ("this node works", Tone::Good),
    }
}

/// The judgement with its reasons, the first cause first, each with what to do.
pub fn verdict(verdict: &Verdict, paint: &dyn Paint) -> String {
    reasoned(headline(verdict), verdict, paint)
}

/// The same for the question whether the node would start again after a power cut.
pub fn cold_start(verdict: &Verdict, paint: &dyn Paint) -> String {
    let headline = match verdict.word {
        Word::DoesNotWork => (
            "this node would NOT start again after a power cut",
            Tone::Bad,
        ),
        Word::WorksBut => (
            "this node would start again after a power cut, but",
            Tone::Warn,
        ),
        Word::Works => ("this node would start again after a power cut", Tone::Good),
    };
    reasoned(headline, verdict, paint)
}

fn reasoned((line, tone): (&str, Tone), verdict: &Verdict, paint: &dyn Paint) -> String {
    let is_shown = |(index, reason): &(usize, &Reason)| *index < MOST || reason.is_open_key();
    let reasons: Vec<&Reason> = listed(verdict)
        .enumerate()
        .filter(is_shown)
        .map(|(_, reason)| reason)
        .collect();
    let colon = if reasons.is_empty() { "" } else { ":" };
    let mut text = format!("{}{colon}\n", paint.paint(tone, line));
    for (index, reason) in reasons.iter().enumerate() {
        text.push_str(&labelled("  -", "  -", &printable(&reason.text)));
        // A hint that several reasons in a row share stands below the last of them.
        let next = reasons.get(index + 1);
        if reason.remedy != Remedy::Nothing && next.map(|next| &next.remedy) != Some(&reason.remedy)
        {
            text.push_str(&hint(4, &reason.remedy.to_string()));
        }
    }
    let more = listed(verdict).count() - reasons.len();
    if more > 0 {
        text.push_str(&format!("  - {more} more: rescue-kit verify -v\n"));
    }
    text
}

/// The reasons worth a line. That nothing runs below another root, and that most checks wait for a quorum, is said once.
fn listed(verdict: &Verdict) -> impl Iterator<Item = &Reason> {
    let is_known = verdict.scope != Scope::Live;
    let reasons = verdict.reasons.iter();
    reasons.filter(move |reason| !(is_known && reason.concern == Concern::Unseen))
}
