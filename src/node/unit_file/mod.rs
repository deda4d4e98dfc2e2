//! Finds the flags of a systemd service in its unit file, drop-ins and environment files, as systemd reads them
//! (`systemd.service(5)`, `systemd.exec(5)`, `systemd.syntax(7)`).
//!
//! Also reads `sh -c 'exec PROGRAM ...'`, but no other shell code.

use std::collections::{BTreeMap, BTreeSet};

use crate::node::static_pod::{self, Flags};

/// Directories of unit files, in order of precedence.
pub const DIRECTORIES: [&str; 5] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// The paths at which a file of systemd may be, such as `etcd.service`; an absolute path is its only place.
pub fn places(file: &str) -> Vec<String> {
    if file.starts_with('/') {
        return vec![file.to_owned()];
    }
    let places = DIRECTORIES.iter().map(|dir| format!("{dir}/{file}"));
    places.collect()
}

/// Limits the memory that a malicious unit file can use.
const MAX_WORDS: usize = 4096;

/// The same for the text of a command after its variables are expanded, in bytes; longer commands are cut off.
const MAX_TEXT: usize = 1 << 20;

/// Endings of flags whose value is a path, in all components.
const PATHS: [&str; 9] = [
    "authority",
    "ca",
    "cert",
    "certificate",
    "config",
    "dir",
    "file",
    "key",
    "kubeconfig",
];

pub type Environment = BTreeMap<String, String>;

/// The `[Service]` section of a unit with its drop-ins.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Service {
    /// Without `.service`.
    name: String,
    /// The last `ExecStart=`, as written.
    command: Option<String>,
    /// The values of `Environment=`, as written.
    environment: Vec<String>,
    /// The paths of `EnvironmentFile=`, without the `-` for optional files. May contain `*`.
    pub environment_files: Vec<String>,
    /// The working directory, where relative paths start.
    directory: Option<String>,
    /// `User=`: a name or a number.
    pub user: Option<String>,
}

impl Service {
    /// Parses a unit file and its drop-ins, given in the order in which systemd reads them.
    pub fn read(name: &str, texts: &[&[u8]]) -> Self {
        let mut service = Self {
            name: name.to_owned(),
            ..Self::default()
        };
        for text in texts {
            let mut section = String::new();
            for line in logical_lines(&String::from_utf8_lossy(text)) {
                if let Some(name) = line.strip_prefix('[') {
                    name.trim_end_matches(']').clone_into(&mut section);
                } else if section == "Service"
                    && let Some((key, value)) = line.split_once('=')
                {
                    service.assign(key.trim(), value.trim());
                }
            }
        }
        service
    }

    /// As in systemd, an empty value resets the earlier ones.
    fn assign(&mut self, key: &str, value: &str) {
        match key {
            "ExecStart" => self.command = (!value.is_empty()).then(|| value.to_owned()),
            "User" => self.user = (!value.is_empty()).then(|| value.to_owned()),
            "WorkingDirectory" => {
                let path = value.trim_start_matches('-');
                self.directory = path.starts_with('/').then(|| path.to_owned());
            },
            "Environment" if value.is_empty() => self.environment.clear(),
            "Environment" => self.environment.push(value.to_owned()),
            "EnvironmentFile" if value.is_empty() => self.environment_files.clear(),
            "EnvironmentFile" => {
                let path = self.expand_specifiers(value.trim_start_matches('-'), "");
                self.environment_files.push(path);
            },
            _ => {},
        }
    }

    /// The flags of the command. `files` are the contents of the environment files, which take precedence over `Environment=`.
    pub fn flags(&self, files: &[&[u8]], hostname: &str) -> Flags {
        let assignments = self.environment.iter().flat_map(|line| split(line));
        let assignments = assignments.map(|word| self.expand_specifiers(&word.text, hostname));
        let mut environment: Environment = assignments
            .filter_map(|assignment| {
                let (name, value) = assignment.split_once('=')?;
                Some((name.to_owned(), value.to_owned()))
            })
            .collect();
        for file in files {
            environment.extend(variables(file));
        }
        let Some(command) = &self.command else {
            return Flags::new();
        };
        let (literal, command) = unprefixed(command);
        let command = self.expand_specifiers(command, hostname);
        // An unquoted semicolon ends a command.
        let words = split(&command).into_iter();
        let words = words.take_while(|word| word.text != ";" || word.quoted);
        let words = if literal {
            words.map(|word| word.text).collect()
        } else {
            expanded(words, &environment)
        };
        self.absolute_paths(flags_of(&words, &environment))
    }

    /// The path of the program; `None` if it depends on a variable or a search path.
    pub fn program(&self) -> Option<String> {
        let (_, command) = unprefixed(self.command.as_deref()?);
        let program = split(command).into_iter().next()?.text;
        let is_path = program.starts_with('/') && !program.contains(['$', '%']);
        is_path.then_some(program)
    }

    /// The flags of a running process, from `/proc/PID/cmdline`.
    pub fn running(&self, cmdline: &[u8]) -> Flags {
        let words = cmdline.split(|byte| *byte == 0);
        let words = words.map(|word| String::from_utf8_lossy(word).into_owned());
        let words: Vec<String> = words.take(MAX_WORDS).collect();
        self.absolute_paths(flags_of(&words, &Environment::new()))
    }

    /// Makes relative paths absolute.
    fn absolute_paths(&self, flags: Flags) -> Flags {
        let directory = self.directory.as_deref().unwrap_or("/");
        let absolute = |flag: &str, value: String| {
            let is_relative = !value.is_empty()
                && !value.starts_with('/')
                && !value.contains("://")
                && !matches!(value.as_str(), "true" | "false");
            if is_relative && is_path(flag) {
                let value = value.trim_start_matches("./");
                format!("{}/{value}", directory.trim_end_matches('/'))
            } else {
                value
            }
        };
        flags
            .into_iter()
            .map(|(flag, value)| {
                let value = absolute(&flag, value);
                (flag, value)
            })
            .collect()
    }

    /// Replaces the specifiers for unit and host name; others stay.
    fn expand_specifiers(&self, text: &str, hostname: &str) -> String {
        let mut expanded = String::new();
        let mut letters = text.chars();
        while expanded.len() < MAX_TEXT
            && let Some(letter) = letters.next()
        {
            if letter != '%' {
                expanded.push(letter);
                continue;
            }
            match letters.next() {
                Some('%') | None => expanded.push('%'),
                Some('n') => expanded.push_str(&format!("{}.service", self.name)),
                Some('N' | 'p') => expanded.push_str(&self.name),
                Some('H') if !hostname.is_empty() => expanded.push_str(hostname),
                Some('l') if !hostname.is_empty() => {
                    expanded.push_str(hostname.split('.').next().unwrap_or(hostname));
                },
                Some(other) => expanded.extend(['%', other]),
            }
        }
        expanded
    }
}

fn is_path(flag: &str) -> bool {
    PATHS.iter().any(|ending| flag.ends_with(ending))
}

/// The flags that variables of an environment file stand for: `ETCDCTL_CERT` is the flag `cert` of `etcdctl`. Only those whose
/// value is a path: others may be passwords.
pub fn variable_flags(component: &str, text: &[u8]) -> Flags {
    let prefix = component.to_ascii_uppercase().replace('-', "_") + "_";
    let variables = variables(text).into_iter();
    let flags = variables.filter_map(|(name, value)| {
        let flag = name.strip_prefix(&prefix)?.to_ascii_lowercase();
        Some((flag.replace('_', "-"), value))
    });
    flags.filter(|(flag, _)| is_path(flag)).collect()
}

/// Parses an environment file.
pub fn variables(text: &[u8]) -> Environment {
    let mut all = Environment::new();
    for line in logical_lines(&String::from_utf8_lossy(text)) {
        let Some((name, value)) = line.split_once('=') else {
            continue;
        };
        let words: Vec<String> = split(value).into_iter().map(|word| word.text).collect();
        all.insert(name.trim().to_owned(), words.join(" "));
    }
    all
}

/// Removes comments and joins lines that end with a backslash.
fn logical_lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let mut open = false;
    for line in text.lines() {
        let trimmed = line.trim();
        // A comment between continued lines does not end them.
        if trimmed.starts_with(['#', ';']) || (trimmed.is_empty() && !open) {
            continue;
        }
        let (part, continues) = match trimmed.strip_suffix('\\') {
            Some(part) => (part, true),
            None => (trimmed, false),
        };
        match lines.last_mut() {
            Some(last) if open => {
                last.push(' ');
                last.push_str(part);
            },
            _ => lines.push(part.to_owned()),
        }
        open = continues;
    }
    lines
}

/// Splits off the prefixes of a command. Also returns whether `:` is among them, which disables variables.
fn unprefixed(command: &str) -> (bool, &str) {
    let rest = command.trim_start_matches(['@', '-', ':', '+', '!', '|']);
    let prefix = &command[..command.len() - rest.len()];
    (prefix.contains(':'), rest)
}

struct Word {
    text: String,
    quoted: bool,
}

/// Splits a command line into words as systemd does: at white space, without quotes, with C escapes replaced.
fn split(text: &str) -> Vec<Word> {
    let mut words = Vec::new();
    let mut letters = text.chars().peekable();
    while words.len() < MAX_WORDS {
        while letters.next_if(|letter| letter.is_whitespace()).is_some() {}
        if letters.peek().is_none() {
            break;
        }
        let mut word = Word {
            text: String::new(),
            quoted: false,
        };
        let mut quote = None;
        while let Some(letter) = letters.next() {
            match (letter, quote) {
                ('\\', _) => word.text.push_str(&unescape(&mut letters)),
                ('"' | '\'', None) => {
                    quote = Some(letter);
                    word.quoted = true;
                },
                (letter, Some(open)) if letter == open => quote = None,
                (letter, None) if letter.is_whitespace() => break,
                (letter, _) => word.text.push(letter),
            }
        }
        words.push(word);
    }
    words
}

/// Reads an escape sequence after its backslash.
fn unescape(letters: &mut std::iter::Peekable<std::str::Chars>) -> String {
    let Some(letter) = letters.next() else {
        return "\\".to_owned();
    };
    let hex = |letters: &mut std::iter::Peekable<std::str::Chars>| {
        let digits: String = (0..2)
            .map_while(|_| letters.next_if(char::is_ascii_hexdigit))
            .collect();
        u8::from_str_radix(&digits, 16).map_or_else(|_| digits, |byte| char::from(byte).to_string())
    };
    match letter {
        // systemd refuses NUL, and no path contains it.
        'x' if letters.peek() == Some(&'0') => hex(letters).replace('\0', ""),
        'n' => "\n".to_owned(),
        't' => "\t".to_owned(),
        's' => " ".to_owned(),
        'x' => hex(letters),
        '\\' | '"' | '\'' | ' ' | ';' => letter.to_string(),
        other => format!("\\{other}"),
    }
}

/// Replaces the variables in all words.
fn expanded(words: impl Iterator<Item = Word>, environment: &Environment) -> Vec<String> {
    let mut room = MAX_TEXT;
    let words = words.flat_map(|word| expand_word(&word, environment));
    let fits = |word: &String| {
        room = room.saturating_sub(word.len() + 1);
        room > 0
    };
    words.take_while(fits).collect()
}

/// Replaces variables in a word: `${NAME}` anywhere; `$NAME` only as a whole word, which is split into several.
fn expand_word(word: &Word, environment: &Environment) -> Vec<String> {
    let whole = word.text.strip_prefix('$').filter(|name| is_name(name));
    if let Some(name) = whole {
        let value = environment.get(name).map_or("", String::as_str);
        return split(value).into_iter().map(|word| word.text).collect();
    }
    vec![expand_braces(&word.text, environment)]
}

fn expand_braces(text: &str, environment: &Environment) -> String {
    let mut expanded = String::new();
    let mut rest = text;
    while expanded.len() < MAX_TEXT
        && let Some((before, after)) = rest.split_once('$')
    {
        expanded.push_str(before);
        let name = after
            .strip_prefix('{')
            .and_then(|inner| inner.split_once('}'));
        match name {
            Some((name, tail)) if is_name(name) => {
                expanded.push_str(environment.get(name).map_or("", String::as_str));
                rest = tail;
            },
            _ => {
                expanded.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
            },
        }
    }
    expanded.push_str(rest);
    expanded
}

fn is_name(text: &str) -> bool {
    let mut letters = text.chars();
    letters
        .next()
        .is_some_and(|letter| letter.is_ascii_alphabetic() || letter == '_')
        && letters.all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

/// The flags of a command line. etcd also reads each flag from an environment variable, but the command line takes precedence
/// (`SetFlagsFromEnv` in etcd's pkg/flags/flag.go).
fn flags_of(words: &[String], environment: &Environment) -> Flags {
    let words = inside_shell(words, environment);
    let program = words.first().and_then(|word| word.rsplit('/').next());
    let is_etcd = program == Some("etcd");
    let plain: Vec<&str> = words.iter().map(String::as_str).collect();
    let mut flags = static_pod::flags(&plain);
    let given: BTreeSet<String> = flags.iter().map(|(flag, _)| flag.clone()).collect();
    let from_environment = environment.iter().filter_map(|(name, value)| {
        let flag = name.strip_prefix("ETCD_").filter(|_| is_etcd)?;
        let flag = flag.to_ascii_lowercase().replace('_', "-");
        (!given.contains(&flag)).then(|| (flag, value.clone()))
    });
    flags.extend(from_environment);
    flags
}

/// The words of `PROGRAM ...` in `sh -c 'exec PROGRAM ...'`; other commands are returned unchanged.
fn inside_shell(words: &[String], environment: &Environment) -> Vec<String> {
    let shell = words.first().and_then(|program| program.rsplit('/').next());
    if !matches!(shell, Some("sh" | "bash" | "dash")) {
        return words.to_vec();
    }
    let mut after = words
        .iter()
        .skip_while(|word| !(word.starts_with('-') && word.ends_with('c')));
    let Some(line) = after.nth(1) else {
        return words.to_vec();
    };
    let inner = expanded(split(line).into_iter(), environment).into_iter();
    inner.skip_while(|word| word == "exec").collect()
}

#[cfg(test)]
mod tests;
