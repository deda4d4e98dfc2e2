//! Reads the end of the logs of units and containers.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::time::Duration;

use crate::host::command;
use crate::node::last_error::NEAR_LINE_MAX;

const PROGRAMS: [&str; 2] = ["/usr/bin/journalctl", "/bin/journalctl"];

/// How long journalctl may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How many bytes at the end of a file are read. A component prints all its flags before it exits with a wrong one.
const TAIL: u64 = 64 << 10;

/// The last messages of a systemd unit; empty if there is no journal.
pub fn of_unit(unit: &str) -> String {
    let program = PROGRAMS.into_iter().find(|path| Path::new(path).exists());
    // The newest first, because only the beginning of a long output is kept.
    let options = [
        "--quiet",
        "--no-pager",
        "--output=cat",
        "--lines=100",
        "--reverse",
    ];
    let unit = format!("--unit={unit}");
    let words: Vec<&str> = program
        .into_iter()
        .chain(options)
        .chain([unit.as_str()])
        .collect();
    command::run(&words, &[("LC_ALL", "C")], TIMEOUT)
        .map_or_else(|_| String::new(), |said| oldest_first(&said.stdout))
}

/// If the output was cut off, its last line is incomplete, and those before it may be further pieces of that message.
fn oldest_first(output: &str) -> String {
    let lines = output.lines().rev();
    let pieces = lines
        .clone()
        .skip(1)
        .take_while(|line| line.len() > NEAR_LINE_MAX);
    let cut = if output.len() < command::KEPT {
        0
    } else {
        2 + pieces.count()
    };
    lines.skip(cut).flat_map(|line| [line, "\n"]).collect()
}

/// The end of a container's log; empty if the file cannot be read.
pub fn of_file(path: &Path) -> String {
    let read = || {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL)))?;
        let mut text = Vec::new();
        file.take(TAIL).read_to_end(&mut text)?;
        let text = String::from_utf8_lossy(&text).into_owned();
        std::io::Result::Ok(if length > TAIL { whole(&text) } else { text })
    };
    read().unwrap_or_default()
}

/// Leaves out the rest of a message whose beginning was cut off. Its last piece is marked with `F`.
fn whole(text: &str) -> String {
    let lines = text.split_inclusive('\n').skip(1);
    let goes_on = |line: &&str| line.split(' ').nth(2) != Some("F");
    lines.skip_while(goes_on).skip(1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_lines_of_a_journal_outlast_long_older_ones() {
        assert_eq!(oldest_first("last\nfirst\n"), "first\nlast\n");
        let cut = format!(
            "last\nearlier\npanic: chosen\n{}",
            "x".repeat(command::KEPT)
        );
        assert_eq!(oldest_first(&cut), "earlier\nlast\n");
        let piece = "x".repeat(48 << 10);
        let cut = format!("last\npanic: chosen\n{piece}\n{piece}");
        assert_eq!(oldest_first(&cut[..command::KEPT]), "last\n");
    }

    #[test]
    fn reads_the_end_of_a_long_log() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let cut = format!(
            "t stderr P {}\nt stderr P b\nt stderr F c\n",
            "x".repeat(100_000)
        );
        std::fs::write(&path, format!("{cut}t stderr F last\n")).unwrap();
        assert_eq!(of_file(&path), "t stderr F last\n");
        assert_eq!(of_file(&dir.path().join("none")), "");
    }
}
