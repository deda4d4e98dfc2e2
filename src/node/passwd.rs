//! Parses the users of a host (`passwd(5)`).

use std::path::PathBuf;

/// How to act as another user. After `su`, his programs can type into root's terminal. Without a description, systemd writes the command line into a
/// unit's file, where a line break in a name adds settings (seen with systemd 252).
pub const AS_USER: &str =
    "with systemd-run --description=- --wait --uid USER in front, never with su";

/// The first id of an ordinary user or group (`login.defs(5)`, `UID_MIN`). Those below belong to the system and its services.
pub const FIRST_USER: u32 = 1000;

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Account {
    pub name: String,
    pub uid: u32,
    /// The primary group.
    pub gid: u32,
    pub home: PathBuf,
}

/// All users with a home directory, which is an absolute path other than `/`.
pub fn accounts(text: &[u8]) -> Vec<Account> {
    let mut users = everybody(text);
    users.retain(|one| one.home.is_absolute() && one.home.parent().is_some());
    users
}

/// Skips invalid lines.
fn everybody(text: &[u8]) -> Vec<Account> {
    let text = String::from_utf8_lossy(text);
    let account = |line: &str| {
        let fields: Vec<&str> = line.split(':').collect();
        let [name, _, uid, gid, _, home, _] = fields.as_slice() else {
            return None;
        };
        let (uid, gid, home) = (uid.parse().ok()?, gid.parse().ok()?, PathBuf::from(home));
        (!name.is_empty()).then(|| Account {
            name: (*name).to_owned(),
            uid,
            gid,
            home,
        })
    };
    text.lines().filter_map(account).collect()
}

/// Whether a user is the only member of his primary group (`group(5)`). For one of a directory service, only equal numbers suggest it.
pub fn is_alone(passwd: &[u8], group: &[u8], (uid, gid): (u32, u32)) -> bool {
    let mut users = everybody(passwd);
    users.retain(|one| one.gid == gid);
    let is_own = |name: &str| name.is_empty() || users.iter().any(|one| one.name == name);
    let has_others = |line: &str| match line.split(':').collect::<Vec<_>>()[..] {
        [_, _, number, members] => number.parse() == Ok(gid) && !members.split(',').all(is_own),
        _ => false,
    };
    (gid == uid || gid >= FIRST_USER && !users.is_empty())
        && users.iter().all(|one| one.uid == uid)
        && !String::from_utf8_lossy(group).lines().any(has_others)
}

/// The number of a user, who may have no home.
pub fn uid(text: &[u8], name: &str) -> Option<u32> {
    let mut users = everybody(text).into_iter();
    users.find(|one| one.name == name).map(|one| one.uid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_lines_without_an_absolute_home() {
        let text =
            b"root:x:0:0:root:/root:/bin/bash\nnobody:x:65534:65534::/:/bin/sh\n+::::::\n# no\n\
                     jane:x:1000:1000:Jane,,,:/home/jane:/bin/sh\nbad:x:1:1:relative:home:/bin/sh";
        let homes: Vec<(String, PathBuf)> = accounts(text)
            .into_iter()
            .map(|account| (account.name, account.home))
            .collect();
        let want = [("root", "/root"), ("jane", "/home/jane")];
        assert_eq!(homes, want.map(|(n, h)| (n.to_owned(), PathBuf::from(h))));
    }

    #[test]
    fn a_group_is_a_users_own_only_without_other_members() {
        let passwd = b"a:x:1500:1501::/home/a:\nb:x:1600:2000::/home/b:\nc:x:1700:3000::/home/c:\nd:x:1800:3000::/:";
        let group = b"a:x:1501:a\nteam:x:2000:a";
        let is = |own| is_alone(passwd, group, own);
        assert!(is((1500, 1501)) && is((9000, 9000)));
        assert!(!is((1600, 2000)) && !is((1700, 3000)) && !is((9000, 9001)));
    }
}
