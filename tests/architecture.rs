//! Checks the folder order of `src/lib.rs` by reading all paths that begin with `crate::`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The folders of `src` in the order of a rescue. Each may use those before it.
const ROOMS: [&str; 11] = [
    "pki", "node", "host", "observe", "diagnose", "plan", "apply", "verify", "report", "ops", "cli",
];

/// Pure modules: they read no file and no clock, start no process and draw no random number.
const PURE: [&str; 4] = ["node", "diagnose", "plan", "apply/journal.rs"];
/// The modules that pure modules must not use.
const IMPURE: [&str; 5] = [
    "host",
    "observe",
    "pki::crypto",
    "pki::issue",
    "pki::file_signature",
];

#[test]
fn src_has_exactly_these_folders() {
    let present: BTreeSet<String> = fs::read_dir(source())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    let known: BTreeSet<String> = ROOMS
        .into_iter()
        .chain(["lib.rs", "main.rs"])
        .map(str::to_owned)
        .collect();
    assert_eq!(present, known);
}

#[test]
fn no_folder_uses_a_later_one() {
    let position = |room: &str| ROOMS.iter().position(|known| *known == room);
    let mut wrong = Vec::new();
    for (file, code) in files() {
        let room = file.split('/').next().unwrap();
        for used in uses(&code) {
            if position(used.split("::").next().unwrap()) > position(room) {
                wrong.push(format!("{file} uses {used}"));
            }
        }
    }
    assert_eq!(wrong, Vec::<String>::new());
}

#[test]
fn pure_modules_use_no_module_that_reads_or_changes_the_machine() {
    let mut wrong = Vec::new();
    for (file, code) in files() {
        if PURE.iter().any(|pure| file.starts_with(pure)) {
            let impure = |used: &String| IMPURE.iter().any(|impure| used.starts_with(impure));
            let used = uses(&code).into_iter().filter(impure);
            wrong.extend(used.map(|used| format!("{file} uses {used}")));
        }
    }
    assert_eq!(wrong, Vec::<String>::new());
}

#[test]
fn only_the_crypto_module_uses_the_cryptographic_libraries() {
    holds_only_in("pki/crypto/", &[" ring::", "aws_lc_rs::"]);
}

#[test]
fn only_cli_reads_arguments_and_prints() {
    holds_only_in("cli/", &["clap::"]);
    holds_only_in(
        "cli/terminal/",
        &["println!", "print!(", "eprintln!", "io::stdout"],
    );
}

/// `display()` would let the name of a file add sentences to a message. With `to_string()` it makes the path of a record.
#[test]
fn messages_take_paths_from_shown() {
    let has_display = |code: &str| {
        let mut rests = code.split(".display()").skip(1);
        rests.any(|rest| !rest.trim_start().starts_with(".to_string()"))
    };
    let wrong = files().into_iter().filter(|(_, code)| has_display(code));
    assert_eq!(wrong.map(|(file, _)| file).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn the_source_has_no_todo_notes() {
    holds_only_in(
        "nowhere",
        &[
            "dbg!",
            "fixme",
            "FIXME",
            "todo!",
            "TODO",
            "XXX",
            "unimplemented!",
        ],
    );
}

/// Fails for each file outside of a folder that has one of these words.
#[track_caller]
fn holds_only_in(folder: &str, words: &[&str]) {
    let mut wrong = Vec::new();
    for (file, code) in files() {
        for word in words {
            if !file.starts_with(folder) && code.contains(word) {
                wrong.push(format!("{file} has {word}"));
            }
        }
    }
    assert_eq!(wrong, Vec::<String>::new());
}

/// The paths that code names after `crate::`, as far as their second module.
fn uses(code: &str) -> BTreeSet<String> {
    let module = |path: &str| {
        let mut names = path.split("::").take(2).map(|name| {
            let end = name.find(|c: char| !c.is_ascii_lowercase() && c != '_');
            &name[..end.unwrap_or(name.len())]
        });
        let (first, second) = (names.next().unwrap_or_default(), names.next());
        format!("{first}::{}", second.unwrap_or_default())
    };
    code.split("crate::").skip(1).map(module).collect()
}

/// The path and code of every source file, without comments and unit tests.
fn files() -> Vec<(String, String)> {
    let mut files = Vec::new();
    collect(&source(), &mut files);
    let code = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let lines = code
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        let name = path.strip_prefix(source()).unwrap().to_str().unwrap();
        (name.to_owned(), lines.collect::<Vec<_>>().join("\n"))
    };
    files.into_iter().map(code).collect()
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let is_test = path.ends_with("tests.rs") || path.ends_with("sample.rs");
        if path.is_dir() {
            collect(&path, files);
        } else if path.extension().is_some_and(|ending| ending == "rs") && !is_test {
            files.push(path);
        }
    }
}

fn source() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}
