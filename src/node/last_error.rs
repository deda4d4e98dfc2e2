//! Finds the last error in the log of a Kubernetes component or of etcd.

use serde_json::Value;

/// The longest error that is kept, in characters.
const MAX_TEXT: usize = 300;

/// The last error in a log. A fatal one counts before all others, because the process exited with it.
///
/// Reads three kinds of lines, which may have the prefix that the container runtime adds: those of klog
/// (`E1217 11:41:33.123456 1 run.go:72] "command failed" err="..."`), etcd's JSON, and `Error: ...` or `panic: ...`.
pub fn last_error(log: &str) -> Option<String> {
    fatal_error(log).or_else(|| last_with(log, false))
}

/// The error with which a process exited. No other one explains an exit: those of a server quote what any client sent.
pub fn fatal_error(log: &str) -> Option<String> {
    // The controller manager and the scheduler log this as an ordinary error, also after one that made them give up their lease.
    let is_lost = |text: &String| text.to_lowercase().starts_with("leaderelection lost");
    last_with(log, true).or_else(|| last_with(log, false).filter(is_lost))
}

fn last_with(log: &str, is_fatal: bool) -> Option<String> {
    let mut errors = messages(log)
        .into_iter()
        .rev()
        .filter_map(|text| error_in(&text));
    let (_, text) = errors.find(|error| error.0 == is_fatal)?;
    Some(text.chars().take(MAX_TEXT).collect())
}

/// The last error that mentions a server, else the last error: a component that cannot reach the API server reports many
/// consequences.
pub fn last_error_about(log: &str, host: Option<&str>) -> Option<String> {
    let host = host.filter(|host| !host.is_empty());
    let about = host.and_then(|host| {
        let mut about = messages(log);
        about.retain(|message| message.contains(host));
        last_error(&about.join("\n"))
    });
    about.or_else(|| last_error(log))
}

/// The messages of a log. The container runtime cuts long ones into pieces, of which all but the last are marked with `P`. A piece must
/// not count as a message: components quote names that any user can choose.
fn messages(log: &str) -> Vec<String> {
    let (mut all, mut begun) = (Vec::new(), String::new());
    for line in log.lines() {
        let (text, is_partial) = without_runtime_prefix(line);
        begun.push_str(text);
        if !is_partial {
            all.push(std::mem::take(&mut begun));
        }
    }
    all
}

/// journald cuts a message after 48 KiB without a mark, and removes blanks at the cut (`journald.conf(5)`, `LineMax=`).
pub const NEAR_LINE_MAX: usize = 32 << 10;

/// Removes `2026-12-17T11:41:33.123456789Z stderr F ` (kubernetes/kubernetes, `pkg/kubelet/kuberuntime/logs`). Also returns whether the
/// message goes on in the next line.
fn without_runtime_prefix(line: &str) -> (&str, bool) {
    let mut parts = line.splitn(4, ' ');
    match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (Some(_), Some("stdout" | "stderr"), Some(mark @ ("F" | "P")), Some(rest)) => {
            (rest, mark == "P")
        },
        _ => (line, line.len() > NEAR_LINE_MAX),
    }
}

/// The error in a line, and whether the process ended with it.
fn error_in(line: &str) -> Option<(bool, String)> {
    if let Some(json) = line.strip_prefix('{') {
        return serde_json::from_str(&format!("{{{json}"))
            .ok()
            .and_then(|entry| of_etcd(&entry));
    }
    for ending in ["Error: ", "error: ", "panic: "] {
        if let Some(text) = line.strip_prefix(ending) {
            return Some((true, text.to_owned()));
        }
    }
    // This quotes the certificate of any client.
    of_klog(line).filter(|_| !line.contains("] \"Unable to authenticate the request\""))
}

/// etcd writes its last words as a warning with an error (`server error`).
fn of_etcd(entry: &Value) -> Option<(bool, String)> {
    let level = entry["level"].as_str()?;
    let error = entry["error"].as_str();
    // The consequence of an earlier error.
    if error == Some("server is stopping") {
        return None;
    }
    let said = entry["msg"].as_str().unwrap_or_default();
    let is_fatal = matches!(level, "fatal" | "panic")
        || matches!(said, "server error" | "failed to verify flags");
    let counts = is_fatal || level == "error" || (level == "warn" && error.is_some());
    // This quotes what any client sent.
    if said.starts_with("rejected connection") {
        return None;
    }
    let text = match error {
        Some(error) if said.is_empty() || said == "server error" => error.to_owned(),
        Some(error) => format!("{said}: {error}"),
        None => said.to_owned(),
    };
    counts.then_some((is_fatal, text))
}

/// What every component of Kubernetes 1.37 logs as an error when it starts (k8s.io/component-base, `options.go`).
const HARMLESS: &str = "The manifest file is empty, ignoring.";

fn of_klog(line: &str) -> Option<(bool, String)> {
    let (head, message) = line.split_once("] ")?;
    if message == HARMLESS {
        return None;
    }
    let is_fatal = head.starts_with('F');
    let dated = head.get(1..5)?.bytes().all(|byte| byte.is_ascii_digit());
    if !(is_fatal || head.starts_with('E')) || !dated {
        return None;
    }
    let Some((said, error)) = message.split_once(" err=") else {
        // The fields behind a quoted message can have the path of any request.
        let said = if message.starts_with('"') && !is_fatal {
            unquoted(message)
        } else {
            message.trim_matches('"').to_owned()
        };
        return Some((is_fatal, said));
    };
    let error = unquoted(error);
    let said = said.split("\" ").next().unwrap_or(said).trim_matches('"');
    // The words with which each component exits (k8s.io/component-base, cli/run.go).
    if said == "command failed" {
        return Some((true, error));
    }
    // The kubelet (`pkg/kubelet/kubelet.go`; in older releases also `cmd/kubelet/app/server.go`) and the controller manager
    // (`cmd/kube-controller-manager/app/controllermanager.go`) exit after these, too.
    let is_last = [
        "Failed to start cAdvisor",
        "Failed to start ContainerManager",
        "Failed to listen and serve",
        "Failed to load kubelet config file",
        "Failed to parse kubelet flag",
        "Failed to run kubelet",
        "Error building controllers",
        "Error starting controllers",
    ]
    .contains(&said);
    Some((is_fatal || is_last, format!("{said}: {error}")))
}

/// The text of a string that Go quoted, up to its end; another text up to the next blank.
fn unquoted(text: &str) -> String {
    let Some(inner) = text.strip_prefix('"') else {
        return text.split(' ').next().unwrap_or(text).to_owned();
    };
    let mut end = inner.len();
    let mut is_escaped = false;
    for (at, letter) in inner.char_indices() {
        match letter {
            '"' if !is_escaped => {
                end = at;
                break;
            },
            letter => is_escaped = letter == '\\' && !is_escaped,
        }
    }
    // JSON has the same escapes, except for `\x`.
    serde_json::from_str(&format!("\"{}\"", &inner[..end]))
        .unwrap_or_else(|_| inner[..end].to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_of_a_line_that_journald_cut_is_no_message() {
        assert_eq!(
            last_error(&format!("{}\npanic: chosen", "x".repeat(48 << 10))),
            None
        );
    }

    #[test]
    fn the_kubelet_exits_when_cadvisor_does_not_start() {
        let log = "E1217 11:41:33.1 1 kubelet.go:1] \"Failed to start cAdvisor\" err=\"too long\"\n\
            E1217 11:41:43.1 2 server.go:1] \"Failed to set rlimit\" err=\"denied\"";
        assert_eq!(
            last_error(log).unwrap(),
            "Failed to start cAdvisor: too long"
        );
    }

    #[test]
    fn a_controller_manager_that_gives_up_its_lease_has_not_lost_it() {
        let log = "E1230 10:59:51.1 1 controllermanager.go:278] \"Error building controllers\" err=\"no range\"\n\
            E1230 10:59:51.2 1 controllermanager.go:413] \"leaderelection lost/stopped\"";
        assert_eq!(
            last_error(log).unwrap(),
            "Error building controllers: no range"
        );
    }

    #[test]
    fn the_path_of_a_request_does_not_explain_why_a_server_has_ended() {
        let log = r#"E1230 11:21:50.1 1 timeout.go:140] "Post-timeout activity" method="GET" path="/etcd.yaml: unknown flag: --listen-peer-urls""#;
        assert_eq!(fatal_error(log), None);
        assert_eq!(last_error(log).unwrap(), "Post-timeout activity");
        let lost = r#"E1230 10:59:51.2 1 server.go:337] "Leaderelection lost""#;
        assert_eq!(fatal_error(lost).unwrap(), "Leaderelection lost");
    }

    #[test]
    fn etcd_exits_with_a_warning_about_its_flags() {
        let log = r#"{"level":"warn","msg":"failed to verify flags","error":"no such URL"}"#;
        assert_eq!(
            fatal_error(log).unwrap(),
            "failed to verify flags: no such URL"
        );
    }

    #[test]
    fn what_a_client_sent_to_etcd_is_not_its_last_error() {
        let log = r#"{"level":"warn","msg":"rejected connection on client endpoint","error":"tls: client requested ([chosen])"}"#;
        assert_eq!(last_error(log), None);
    }

    #[test]
    fn what_a_client_sent_to_a_controller_is_not_its_last_error() {
        let log = r#"E1217 11:41:33.1 1 authentication.go:75] "Unable to authenticate the request" err="x509: chosen""#;
        assert_eq!(last_error(log), None);
    }

    #[test]
    fn finds_what_a_component_exited_with() {
        let kubelet = "I1217 11:41:33.1 1 server.go:1] \"Starting\"\n\
            E1217 11:41:33.123456   812 run.go:72] \"command failed\" err=\"failed to parse kubelet flag: unknown flag: --container-runtime\"\n\
            kubelet.service: Main process exited, code=exited, status=1/FAILURE\n";
        assert_eq!(
            last_error(kubelet).as_deref(),
            Some("failed to parse kubelet flag: unknown flag: --container-runtime")
        );
        let server = "2026-12-17T11:41:33.123456789Z stderr F E1217 11:41:33.1 1 run.go:72] \"command failed\" err=\"listen \\\"x\\\": bind: address already in use\"\n\
            2026-12-17T11:41:34.1Z stderr F E1217 11:41:34.1 1 x.go:1] \"Later\" err=\"lost\" logger=\"a\"\n";
        assert_eq!(
            last_error(server).as_deref(),
            Some("listen \"x\": bind: address already in use")
        );
    }

    #[test]
    fn a_piece_of_a_message_is_no_message() {
        let log = "2026-12-17T11:41:33.1Z stderr P E1217 11:41:33.1 1 x.go:1] \"No such target\" err=\"deployments \n\
            2026-12-17T11:41:33.1Z stderr P panic: the member has been permanently removed from the cluster\n\
            2026-12-17T11:41:33.1Z stderr F  not found\"\n";
        let found = last_error(log).unwrap();
        assert!(
            found.starts_with("No such target: deployments panic:"),
            "{found}"
        );
    }

    #[test]
    fn finds_the_last_words_of_etcd() {
        let removed = r#"2026-12-17T11:41:33.1Z stderr F {"level":"warn","msg":"prober detected unhealthy status","error":"dial tcp"}
2026-12-17T11:41:33.2Z stderr F {"level":"warn","msg":"server error","error":"the member has been permanently removed from the cluster"}
2026-12-17T11:41:33.3Z stderr F {"level":"warn","msg":"data-dir used by this member must be removed"}
2026-12-17T11:41:33.3Z stderr F {"level":"warn","msg":"failed to publish local member to cluster through raft","error":"context canceled"}
2026-12-17T11:41:33.4Z stderr F {"level":"fatal","msg":"listener failed","error":"server is stopping"}"#;
        assert_eq!(
            last_error(removed).as_deref(),
            Some("the member has been permanently removed from the cluster")
        );
        let fatal = r#"{"level":"fatal","msg":"discovery failed","error":"no leader"}
{"level":"error","msg":"later"}"#;
        assert_eq!(
            last_error(fatal).as_deref(),
            Some("discovery failed: no leader")
        );
    }

    #[test]
    fn an_error_about_the_server_counts_before_its_consequences() {
        let log = "E1217 11:41:33.1 1 a.go:1] \"Unable to register\" err=\"dial tcp: lookup api.lab: no such host\"\n\
            E1217 11:41:34.1 1 b.go:1] \"No mirror pod\" err=\"node not found\"\n";
        let about = |host| last_error_about(log, host).unwrap();
        assert!(about(Some("api.lab")).ends_with("lookup api.lab: no such host"));
        assert!(about(None).ends_with("node not found"));
    }

    #[test]
    fn a_log_without_errors_has_none() {
        let start = format!("E1224 15:11:06.006258       1 options.go:205] {HARMLESS}\n");
        assert_eq!(last_error(&start), None);
        assert_eq!(
            last_error("I1217 11:41:33.1 1 a.go:1] fine\nplain\n{\n"),
            None
        );
        assert_eq!(last_error(""), None);
    }
}
