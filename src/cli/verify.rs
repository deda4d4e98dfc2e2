//! `verify`: checks the node and prints the result of each check.

use serde_json::json;

use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::terminal::stdout;
use crate::observe::Depth;
use crate::observe::clients::Access;
use crate::report::{self, text};
use crate::verify::verdict::{Word, judge};
use crate::verify::{self, Verification, cold_start};

pub(super) fn verify(context: &Context, is_rehearsal: bool) -> Result<Exit, Failure> {
    let target = context.target()?;
    let depth = if is_rehearsal {
        Depth::Running
    } else {
        Depth::Proof
    };
    let inventory = target.observe(false, depth)?;
    let proved = if is_rehearsal {
        Verification {
            has_lost_quorum: false,
            scope: inventory.scope,
            at: inventory.at,
            checks: cold_start::rehearse(&Access {
                disk: &target.disk,
                profile: &target.profile,
                inventory: &inventory,
            }),
        }
    } else {
        verify::verify(&inventory)
    };
    let verdict = judge(&proved, &inventory, &target.profile, None);
    let works = verdict.word != Word::DoesNotWork;
    if context.json() {
        let payload = json!({ "passed": works, "verdict": verdict, "verification": proved });
        context.answer("verify", Some(&inventory), false, payload);
    } else {
        let paint = &context.painter;
        let is_verbose = context.global.verbose > 0;
        let last = if is_rehearsal {
            report::verdict::cold_start(&verdict, paint)
        } else {
            report::verdict::verdict(&verdict, paint)
        };
        stdout(&text::verification(&proved, is_verbose, paint));
        stdout(&last);
    }
    Ok(if works { Exit::Done } else { Exit::Attention })
}
