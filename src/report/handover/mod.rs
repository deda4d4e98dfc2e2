//! Writes the files of a handover from templates. The same facts give the same bytes.

mod alerts;
mod calendar;
mod cert_manager;
pub mod cluster;
mod kubeadm;
mod reminders;
mod rule;

use crate::node::template::{fill, handover as template};
use crate::pki::name::printable;
use crate::report::handover::cluster::{Cluster, Part};
use crate::report::hint::with_commands;
use crate::report::text::labelled;

pub use calendar::page;

/// The operator's settings for the files.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The path of the binary on the node; absolute, without special characters.
    pub binary: String,
    /// The directory of `node_exporter`'s textfile collector; absolute, without special characters.
    pub textfiles: String,
}

#[derive(Clone, Debug)]
pub struct File {
    pub name: &'static str,
    /// A description for the operator.
    pub what: &'static str,
    /// How to install the file: notes and commands.
    install: &'static [&'static str],
    pub text: String,
}

/// Returns the files of the given parts and a README. Each part must fit the cluster.
pub fn files(cluster: &Cluster, settings: &Settings, parts: &[Part]) -> Vec<File> {
    let mut files: Vec<File> = Part::ALL
        .into_iter()
        .filter(|part| parts.contains(part))
        .flat_map(|part| of(part, cluster, settings))
        .collect();
    let readme = readme(cluster, &files);
    files.push(File {
        name: "README.txt",
        what: "what each file is",
        install: &[],
        text: readme,
    });
    files
}

fn of(part: Part, cluster: &Cluster, settings: &Settings) -> Vec<File> {
    match part {
        Part::Alerts => alerts(cluster, settings),
        Part::Calendar => vec![File {
            name: "calendar.txt",
            what: "one page: which certificate ends when, what then fails, what renews it",
            install: &[],
            text: page(cluster),
        }],
        Part::CertManager => vec![File {
            name: "cert-manager.yaml",
            what: "issuers and certificates for servers outside of the control plane",
            install: &[
                "Read the comment at its top; delete what you do not need. Then: kubectl --kubeconfig /etc/kubernetes/admin.conf apply -f cert-manager.yaml",
            ],
            text: cert_manager::manifests(cluster),
        }],
        Part::Kubeadm => kubeadm::files(cluster),
        Part::Reminders => vec![File {
            name: "expiries.ics",
            what: "calendar entries with alarms, for people",
            install: &["Import it into your team's calendar; a second import changes nothing."],
            text: reminders::calendar(cluster),
        }],
        Part::Renewal => renewal(cluster, settings),
        Part::Timer => timer(cluster, settings),
    }
}

fn alerts(cluster: &Cluster, settings: &Settings) -> Vec<File> {
    vec![
        File {
            name: "alerts.yaml",
            what: "Prometheus rules: 30 days, 7 days, expired; CAs earlier",
            install: &[
                "Name it under rule_files of prometheus.yml, then reload Prometheus.",
                "With the Prometheus operator, groups belongs under spec of a PrometheusRule.",
            ],
            text: alerts::rules(cluster, settings),
        },
        File {
            name: "alerts-test.yaml",
            what: "tests of the rules with the certificates of this node",
            install: &["promtool test rules alerts-test.yaml"],
            text: alerts::tests(cluster, settings),
        },
    ]
}

fn timer(cluster: &Cluster, settings: &Settings) -> Vec<File> {
    let placeholders = [
        ("binary", settings.binary.as_str()),
        ("textfiles", settings.textfiles.as_str()),
    ];
    vec![
        File {
            name: "rescue-kit-metrics.service",
            what: "writes the metrics for node_exporter",
            install: &[
                "On each node: check the two settings at its top, then: install -m 0644 rescue-kit-metrics.service rescue-kit-metrics.timer /etc/systemd/system",
            ],
            text: filled(template::METRICS_SERVICE, cluster, &placeholders),
        },
        File {
            name: "rescue-kit-metrics.timer",
            what: "starts that service every hour",
            install: &[
                "systemctl daemon-reload && systemctl enable --now rescue-kit-metrics.timer",
            ],
            text: template::METRICS_TIMER.to_owned(),
        },
    ]
}

fn renewal(cluster: &Cluster, settings: &Settings) -> Vec<File> {
    vec![
        File {
            name: "rescue-kit-renew.service",
            what: "renews leaves that end within 45 days; use it instead of other renewals",
            install: &[
                "On this node, for unattended renewal: install -m 0644 rescue-kit-renew.service rescue-kit-renew.timer /etc/systemd/system",
            ],
            text: filled(
                template::RENEW_SERVICE,
                cluster,
                &[("binary", settings.binary.as_str())],
            ),
        },
        File {
            name: "rescue-kit-renew.timer",
            what: "starts that service every week, at a different time on each node",
            install: &["systemctl daemon-reload && systemctl enable --now rescue-kit-renew.timer"],
            text: filled(
                template::RENEW_TIMER,
                cluster,
                &[("slot", slot(cluster).as_str())],
            ),
        },
    ]
}

/// A time early on Monday to Thursday, so that operators start work soon after. It differs between nodes.
fn slot(cluster: &Cluster) -> String {
    let [day, hour, minute, ..] = *cluster.id.bytes();
    let day = ["Mon", "Tue", "Wed", "Thu"][usize::from(day % 4)];
    format!("{day} *-*-* {:02}:{:02}:00", 1 + hour % 4, minute % 60)
}

fn readme(cluster: &Cluster, files: &[File]) -> String {
    let mut list = String::new();
    for File {
        name,
        what,
        install,
        ..
    } in files
    {
        list.push_str(&format!("\n{name}\n"));
        list.push_str(&labelled("  ", "  ", what));
        for line in *install {
            list.push_str(&with_commands("    ".to_owned(), line));
        }
    }
    let at = cluster.at.to_string();
    let server = printable(cluster.server.as_deref().unwrap_or("unknown"));
    let version = printable(cluster.version.as_deref().unwrap_or("unknown"));
    let profile = printable(&cluster.profile);
    let placeholders = [
        ("at", at.as_str()),
        ("server", server.as_str()),
        ("version", version.as_str()),
        ("profile", profile.as_str()),
        ("files", list.trim_start()),
    ];
    filled(template::README, cluster, &placeholders)
}

/// Fills the placeholders of a template; every template can use `node`, `date` and `tool`.
fn filled(text: &str, cluster: &Cluster, placeholders: &[(&str, &str)]) -> String {
    let (node, date) = (printable(&cluster.node), cluster.at.date());
    let common = [
        ("node", node.as_str()),
        ("date", date.as_str()),
        ("tool", env!("CARGO_PKG_VERSION")),
    ];
    fill(text, &[placeholders, &common].concat()).to_string()
}

/// Quotes text as JSON, which is valid YAML.
fn quoted(text: &str) -> String {
    serde_json::Value::from(printable(text)).to_string()
}
