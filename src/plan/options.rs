//! Finds the ways to rescue a node, best first, for the guided rescue, and builds the unattended command from the operator's
//! answers. Plans each way to find out whether it is possible.

use crate::diagnose::finding::{Code, Finding};
use crate::node::inventory::{AuthorityState, Inventory};
use crate::node::location::Observed;
use crate::node::profile::Profile;
use crate::pki::name::{command_line, quoted};
use crate::plan::step::ProcessAction;
use crate::plan::{self, Plan, Policy, Renewal, recipe};

/// A way to rescue the node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum WayOut {
    /// Renew the due certificates with the CAs on this node.
    Renew,
    /// Renew expired CAs with their own keys, then the due certificates that they issued.
    RenewAuthorities,
    /// Renew all but these certificates.
    LeaveOut(Vec<String>),
    /// Write certificate requests for these, to be signed where the CA's key is, or install the answers.
    Request(Vec<String>),
    /// Renew all certificates although none is due.
    Everything,
}

/// A way and its plan.
#[derive(Clone, Debug)]
pub struct Advice {
    pub way: WayOut,
    /// `None` for requests.
    pub plan: Option<Plan>,
}

/// The possible ways.
#[derive(Clone, Debug, Default)]
pub struct Guidance {
    /// Best first.
    pub ways: Vec<Advice>,
    /// Why the usual rescue is refused; empty if it is possible.
    pub refusals: Vec<Finding>,
}

impl Guidance {
    /// Whether no certificate has to be renewed.
    pub fn is_well(&self) -> bool {
        self.refusals.is_empty() && !self.ways.iter().any(|advice| advice.way.is_needed())
    }
}

impl WayOut {
    /// Whether the node needs this; otherwise it is optional.
    pub fn is_needed(&self) -> bool {
        *self != Self::Everything
    }

    /// What it does, as a sentence fragment.
    pub fn title(&self) -> String {
        match self {
            Self::Renew => "renew what is due with the CAs that are here".to_owned(),
            Self::RenewAuthorities => {
                "renew the expired CAs with their own keys, and what is due below".to_owned()
            },
            Self::LeaveOut(ids) => format!("renew the rest, leave out {}", names_or_count(ids)),
            Self::Request(ids) => {
                format!("have {} signed where the CA's key is", names_or_count(ids))
            },
            Self::Everything => "renew everything, although nothing is due".to_owned(),
        }
    }

    /// What the operator should know before choosing it.
    pub fn explanation(&self) -> &'static str {
        match self {
            Self::Renew => {
                "The new certificates differ from the old ones only in serial number, validity and key. \
                 The CA stays the same, so other nodes and clients need no change."
            },
            Self::RenewAuthorities => {
                "The CA keeps its name, key and key identifier, so all certificates that it issued stay valid. Every client \
                 with a copy of the CA certificate needs the new one. This updates the files on this node and the objects in \
                 the API; copy it to other nodes and workers yourself (rescue-kit ca export). If the CA's key has leaked, \
                 replace the CA instead (rescue-kit ca rotate)."
            },
            Self::LeaveOut(_) => {
                "Certificates that are left out stay broken. The others are renewed now. Renew the rest when their CA's key \
                 is here, or by certificate requests."
            },
            Self::Request(_) => {
                "The keys are generated here and never leave this node. Carry the folder with the requests to where the CA's \
                 key is, sign them there (with rescue-kit csr sign, openssl, cfssl or Vault), and carry the folder back. Then \
                 choose this way again and name that folder: it checks and installs every answer, and in the same run renews \
                 the certificates whose CAs are here."
            },
            Self::Everything => {
                "Every certificate that these CAs can issue gets a new key and is valid for a year. This is harmless, and \
                 useful before a period in which changes to the node are not allowed."
            },
        }
    }

    /// The policy for planning this way, based on the usual one.
    fn policy(&self, usual: &Policy) -> Policy {
        let usual = usual.clone();
        match self {
            Self::Renew | Self::Request(_) => usual,
            Self::RenewAuthorities => Policy {
                renewal: Renewal::Due,
                ..usual
            },
            Self::LeaveOut(ids) => Policy {
                skip: ids.clone(),
                ..usual
            },
            Self::Everything => Policy { all: true, ..usual },
        }
    }
}

/// Finds the ways to rescue a node.
pub fn guidance(inventory: &Inventory, profile: &Profile, usual: &Policy) -> Guidance {
    let planned = |way: WayOut| {
        let plan = plan::plan(inventory, profile, &way.policy(usual)).ok()?;
        (!plan.is_empty()).then_some(Advice {
            way,
            plan: Some(plan),
        })
    };
    let refusals = match plan::plan(inventory, profile, usual) {
        Ok(plan) if plan.is_empty() => {
            return Guidance {
                ways: Vec::from_iter(planned(WayOut::Everything)),
                refusals: Vec::new(),
            };
        },
        Ok(plan) => {
            let plan = Some(plan);
            return Guidance {
                ways: vec![Advice {
                    way: WayOut::Renew,
                    plan,
                }],
                refusals: Vec::new(),
            };
        },
        Err(plan::Refusals(refusals)) => refusals,
    };
    let unsignable = unsignable(&refusals, inventory, usual);
    let elsewhere = needs_remote_ca(&refusals, inventory, usual);
    let mut ways = Vec::from_iter(planned(WayOut::RenewAuthorities));
    if !elsewhere.is_empty() {
        ways.push(Advice {
            way: WayOut::Request(elsewhere),
            plan: None,
        });
    }
    if !unsignable.is_empty() {
        ways.extend(planned(WayOut::LeaveOut(unsignable)));
    }
    Guidance { ways, refusals }
}

/// The credentials to leave out so that the others can be renewed.
fn unsignable(refusals: &[Finding], inventory: &Inventory, usual: &Policy) -> Vec<String> {
    let mut ids = Vec::new();
    for refusal in refusals {
        match inventory.authority(&refusal.subject) {
            Some(authority) => ids.extend(due_of(authority, inventory, usual)),
            None if inventory.credential(&refusal.subject).is_some() => {
                ids.push(refusal.subject.clone());
            },
            // Another fault, which leaving out a certificate does not fix.
            None => return Vec::new(),
        }
    }
    ids.dedup();
    ids
}

/// The credentials that need a CA whose key is missing or unusable here.
fn needs_remote_ca(refusals: &[Finding], inventory: &Inventory, usual: &Policy) -> Vec<String> {
    let keyless =
        |refusal: &&Finding| matches!(refusal.code, Code::CaKeyMissing | Code::CaKeyUnusable);
    let authorities = refusals
        .iter()
        .filter(keyless)
        .filter_map(|refusal| inventory.authority(&refusal.subject));
    // They go into `--only`, by which the operator would allow new rights.
    let is_renewal = |id: &String| {
        let credential = inventory.credential(id);
        credential.is_some_and(|credential| !recipe::gives_new_rights(credential, inventory))
    };
    let due = authorities.flat_map(|authority| due_of(authority, inventory, usual));
    due.filter(is_renewal).collect()
}

/// The due credentials of a CA.
fn due_of(authority: &AuthorityState, inventory: &Inventory, usual: &Policy) -> Vec<String> {
    let mut due = Vec::new();
    for credential in &inventory.credentials {
        let is_its =
            credential.signer == authority.id || authority.aliases.contains(&credential.signer);
        if is_its && !plan::causes(credential, inventory, usual).is_empty() {
            due.push(credential.id.clone());
        }
    }
    due
}

/// What a plan costs, as a sentence fragment: how long the API server does not answer, and which components restart.
pub fn cost(plan: &Plan, inventory: &Inventory) -> String {
    if inventory.live.is_none() {
        return "nothing runs below this root, so nothing is stopped".to_owned();
    }
    let touched = plan.phases.converge.iter().filter(|step| {
        matches!(
            step.act,
            ProcessAction::Restart | ProcessAction::Start | ProcessAction::Stop
        )
    });
    let mut who: Vec<&str> = touched.map(|step| step.who.as_str()).collect();
    who.sort_unstable();
    who.dedup();
    let restarted = match who.as_slice() {
        [] => "nothing is restarted".to_owned(),
        who => format!("restarts {}", who.join(", ")),
    };
    format!("{}; {restarted}", downtime(plan, inventory))
}

/// How long clients will miss the API server, as a sentence fragment.
pub fn downtime(plan: &Plan, inventory: &Inventory) -> String {
    let mut running = inventory.live.iter().flat_map(|live| &live.consumers);
    let server = running.find(|one| one.id == API_SERVER);
    match (server.map(|server| &server.identity), plan.downtime_seconds) {
        (Some(Observed::Absent), _) => {
            format!("the API server answers after about {COLD_START} s")
        },
        (None, _) | (_, 0) => "the API server is not stopped".to_owned(),
        (_, seconds) => format!("about {seconds} s without the API server"),
    }
}

/// The same id in every layout that has an API server.
const API_SERVER: &str = "kube-apiserver";

/// Seconds until a stopped control plane answers, measured on two cores.
const COLD_START: u32 = 5;

/// The operator's answers.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Answers {
    /// Flags that the guided rescue itself was started with.
    pub given: Vec<(String, String)>,
    /// The chosen way.
    pub way: Option<WayOut>,
    pub operator: String,
    pub ticket: Option<String>,
    /// The directory for a second copy of the backup.
    pub backup_to: Option<String>,
    /// Whether that copy is encrypted with a passphrase.
    pub has_passphrase: bool,
    /// Names to add, each `[ID=]IP|DNS`.
    pub names: Vec<String>,
}

impl Answers {
    /// The equivalent flags of `run` without their dashes, and their values; a switch has an empty value.
    pub fn flags(&self) -> Vec<(String, String)> {
        let mut flags = self.given.clone();
        let mut add = |flag: &str, value: String| flags.push((flag.to_owned(), value));
        match &self.way {
            Some(WayOut::RenewAuthorities) => add("ca", "renew".to_owned()),
            Some(WayOut::LeaveOut(ids)) => add("skip", ids.join(",")),
            Some(WayOut::Everything) => add("all", String::new()),
            Some(WayOut::Renew | WayOut::Request(_)) | None => {},
        }
        if !self.names.is_empty() {
            add("san", self.names.join(","));
        }
        if !self.operator.is_empty() {
            add("operator", self.operator.clone());
        }
        if let Some(ticket) = &self.ticket {
            add("ticket", ticket.clone());
        }
        if let Some(directory) = &self.backup_to {
            add("backup-to", directory.clone());
        }
        if self.has_passphrase {
            add("encrypt-to", "passphrase".to_owned());
        }
        flags
    }

    /// The arguments of the unattended command.
    pub fn words(&self) -> Vec<String> {
        let mut words = vec!["run".to_owned()];
        words.extend(typed(&self.flags()));
        words.push("--yes".to_owned());
        words
    }

    /// The unattended command, quoted for a shell.
    pub fn command(&self) -> String {
        command(&self.words())
    }

    /// The command that uses saved answers, with the flags that the file does not take. `file` is quoted for a shell.
    pub fn command_with(&self, file: &str) -> String {
        let mut flags = self.flags();
        flags.retain(|(flag, value)| !is_answer(flag, value));
        let start = format!("rescue-kit run --answers {file} --yes");
        typed(&flags).fold(start, |line, word| line + " " + &quoted(&word))
    }

    /// The flags as an answers file (TOML). Never contains `--yes`, so that the operator still has to confirm.
    pub fn to_toml(&self) -> String {
        let mut flags = self.flags();
        flags.retain(|(flag, value)| is_answer(flag, value));
        let mut text = "# Answers for a rescue with rescue-kit\n".to_owned();
        for (flag, value) in flags {
            let value = match (flag.as_str(), value.as_str()) {
                (_, "") => "true".to_owned(),
                ("san" | "skip", list) => {
                    let items = list.split(',').map(string);
                    format!("[{}]", items.collect::<Vec<_>>().join(", "))
                },
                (_, value) => string(value),
            };
            text.push_str(&format!("{flag} = {value}\n"));
        }
        text
    }
}

/// Whether an answers file takes a flag. The file travels between nodes, so it gives no consent, and names no other file: a path
/// that looks right can lead to a layout with commands for root, or to a place where others get the backup.
pub fn is_answer(flag: &str, value: &str) -> bool {
    let allowed = "all approve-serving backup-etcd ca ca-validity check cold-start color deadline despite-peers diff hold-controllers \
        key key-algorithm max-validity no-input now only operator output progress quiet reason renew-before restart root san skip ticket validity";
    allowed.split(' ').any(|one| one == flag) || flag == "profile" && !value.contains(['/', '.'])
}

/// The flags as arguments.
pub fn typed(flags: &[(String, String)]) -> impl Iterator<Item = String> {
    flags.iter().map(|(flag, value)| match value.as_str() {
        "" => format!("--{flag}"),
        value => format!("--{flag}={value}"),
    })
}

/// The command for a shell, from its arguments.
pub fn command(words: &[String]) -> String {
    format!("rescue-kit {}", command_line(words))
}

/// A TOML basic string; JSON's strings are valid ones (TOML 1.0, section String).
fn string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// One or two names, or the number of names if there are more.
fn names_or_count(ids: &[String]) -> String {
    match ids {
        [] | [_] | [_, _] => ids.join(" and "),
        many => format!("{} certificates", many.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers() -> Answers {
        Answers {
            given: vec![("root".to_owned(), "/mnt/disk".to_owned())],
            way: Some(WayOut::LeaveOut(vec![
                "etcd-peer".to_owned(),
                "etcd-server".to_owned(),
            ])),
            operator: "A. O'Perator".to_owned(),
            ticket: Some("CHG-1".to_owned()),
            backup_to: Some("/media/stick".to_owned()),
            has_passphrase: false,
            names: vec!["apiserver=10.0.0.9".to_owned()],
        }
    }

    #[test]
    fn answers_become_an_equivalent_command() {
        assert_eq!(
            answers().command(),
            r"rescue-kit run --root=/mnt/disk --skip=etcd-peer,etcd-server --san=apiserver=10.0.0.9 --operator='A. O'\''Perator' --ticket=CHG-1 --backup-to=/media/stick --yes"
        );
    }

    #[test]
    fn an_answers_file_does_not_confirm_the_run() {
        let text = answers().to_toml();
        let table: toml::Table = toml::from_str(&text).unwrap();
        assert_eq!(table["operator"].as_str(), Some("A. O'Perator"));
        assert_eq!(table["skip"].as_array().map(Vec::len), Some(2));
        assert!(!table.contains_key("yes"), "{text}");
    }

    #[test]
    fn a_switch_has_no_value() {
        let all = Answers {
            way: Some(WayOut::Everything),
            ..Answers::default()
        };
        assert_eq!(all.command(), "rescue-kit run --all --yes");
        assert!(all.to_toml().ends_with("all = true\n"));
    }
}
