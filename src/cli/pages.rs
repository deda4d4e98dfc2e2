//! Generates completions and man pages from the definition of the command line.

use std::io;

use clap::Command;
use clap::builder::Resettable;
use clap_complete::{generate, shells};
use clap_mangen::Man;

use crate::cli::args::Shell;
use crate::cli::examples;

const NAME: &str = "rescue-kit";

pub(super) fn completions<const N: usize>(shells: [Shell; N]) -> [String; N] {
    let mut command = examples::command();
    shells.map(|shell| script(&mut command, shell))
}

fn script(command: &mut Command, shell: Shell) -> String {
    let mut out = Vec::new();
    match shell {
        Shell::Bash => generate(shells::Bash, command, NAME, &mut out),
        Shell::Fish => generate(shells::Fish, command, NAME, &mut out),
        Shell::Zsh => generate(shells::Zsh, command, NAME, &mut out),
    }
    // For bash, clap_complete 4.6.11 writes the hyphen of `rescue-kit` in two ways, so the script would complete no command.
    let script = String::from_utf8_lossy(&out).replace("rescue__subcmd__kit", "rescue__kit");
    // It would put the names of files into the line unquoted. Without an answer, bash completes and quotes them.
    script.replace(r#"COMPREPLY=($(compgen -f "${cur}"))"#, "COMPREPLY=()")
}

/// One page for the tool and one for each command, with file names such as `rescue-kit-ca-renew.1`.
pub(super) fn man() -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut command = examples::command().disable_help_subcommand(true);
    command.build();
    let mut pages = Vec::new();
    describe(&command, NAME, &mut pages)?;
    Ok(pages)
}

fn describe(command: &Command, name: &str, pages: &mut Vec<(String, Vec<u8>)>) -> io::Result<()> {
    // Examples need their own section, because roff would join their lines.
    let man = Man::new(command.clone().after_help(Resettable::Reset));
    let mut page = Vec::new();
    man.render(&mut page)?;
    page.extend(section(examples::of(name).unwrap_or_default()).bytes());
    pages.push((man.get_filename(), page));
    for sub in command.get_subcommands() {
        describe(sub, &format!("{name} {}", sub.get_name()), pages)?;
    }
    Ok(())
}

/// A section with verbatim lines (`man groff_man`): escapes backslashes, and hyphens so that they can be copied.
fn section(lines: &str) -> String {
    let lines = lines.replace('\\', "\\e").replace('-', "\\-");
    format!(".SH EXAMPLES\n.nf\n{}\n.fi\n", lines.replace('\'', "\\(aq"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_man_page_with_examples() {
        let pages = man().unwrap();
        assert!(pages.len() > 50, "{}", pages.len());
        let page = |name: &str| {
            let found = pages.iter().find(|(known, _)| known == name);
            String::from_utf8(found.unwrap().1.clone()).unwrap()
        };
        let export = page("rescue-kit-ca-export.1");
        assert!(export.contains(".SH EXAMPLES\n.nf\n  rescue\\-kit ca export \\-\\-out"));
        assert!(!export.contains("Examples:"));
        assert!(page("rescue-kit.1").contains("\\-\\-operator \\(aqJ. Doe\\(aq"));
    }
}
