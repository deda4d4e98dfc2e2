//! `inspect --from`: one report on all hosts of a cluster.

use std::path::Path;

use crate::cli::args::Output;
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::terminal::{document, stdout};
use crate::host::clock;
use crate::ops;
use crate::pki::name::Shown as _;
use crate::report::{fleet, html};

pub(super) fn fleet(context: &Context, folder: &Path) -> Result<Exit, Failure> {
    let now = config::stated(context.global)?.unwrap_or_else(clock::system_now);
    let fleet = ops::fleet::fleet(folder, now)?;
    if fleet.hosts.is_empty() {
        let text = format!("{} has no results", folder.shown());
        let hint = "one file a host: rescue-kit inspect --output json >FOLDER/HOST.json";
        return Err(Failure::new(Exit::Refused, text, hint));
    }
    match context.global.output {
        Output::Human => stdout(&fleet::text(
            &fleet,
            context.global.verbose > 0,
            &context.painter,
        )),
        Output::Json => context.answer("fleet", None, false, &fleet),
        Output::Html => document(&html::fleet(&fleet, now, env!("CARGO_PKG_VERSION"))),
        Output::Prometheus => document(&fleet::metrics(&fleet)),
    }
    Ok(if fleet.is_well() {
        Exit::Done
    } else {
        Exit::Attention
    })
}
