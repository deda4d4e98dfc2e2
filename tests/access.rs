//! The `kubeconfig` commands on files. `tests/live/access.rs` tests them on a running cluster.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use serde_json::Value;

use crate::cases;
use crate::harness::{self, BINARY, Node, Ran};

const ADMIN: &str = "/etc/kubernetes/admin.conf";
const ROOT: &str = "/root/.kube/config";
const JANE: &str = "/home/jane/.kube/config";

#[test]
fn kubeconfig_list_shows_user_groups_expiry_and_server() {
    let node = Node::real("p256", "expired");
    fs::create_dir_all(node.path("/home/jane/.kube")).unwrap();
    fs::copy(node.path(ADMIN), node.path(JANE)).unwrap();
    let token = "apiVersion: v1\ncurrent-context: c\ncontexts: [{name: c, context: {cluster: k, user: u}}]\nclusters: [{name: k, cluster: {server: 'https://192.0.2.1'}}]\nusers: [{name: u, user: {token: abc}}]\n";
    node.write("/home/jane/.kube/robot", token);
    node.write(
        "/home/jane/.kube/broken",
        "current-context: [\nclusters: users:",
    );
    let said = node.json(&["kubeconfig", "list"]);
    assert_eq!(said["schema"], "rescue-kit/kubeconfig/v1");
    let rows = said["kubeconfigs"].as_array().unwrap();
    let row = |path: &str| rows.iter().find(|row| row["path"] == path).unwrap();
    let admin = row(ADMIN);
    assert_eq!(admin["user"], "kubernetes-admin");
    assert_eq!(admin["groups"][0], "kubeadm:cluster-admins");
    assert_eq!(
        (&admin["status"], &admin["by"]),
        (&"expired".into(), &"certificate".into())
    );
    assert_eq!(admin["accepted"]["answer"], "not_asked");
    assert!(admin["server"].as_str().unwrap().starts_with("https://"));
    assert_eq!(row(JANE)["not_after"], admin["not_after"]);
    assert_eq!(row("/home/jane/.kube/robot")["by"], "token");
    assert_eq!(row("/home/jane/.kube/broken")["status"], "unreadable");
    assert_eq!(
        row("/etc/kubernetes/kubelet.conf")["user"]
            .as_str()
            .unwrap()[..12],
        *"system:node:"
    );
    let text = node.run(&["kubeconfig", "list"]).exits(0);
    assert!(
        text.stdout.lines().all(|line| line.chars().count() <= 80),
        "{}",
        text.stdout
    );
}

#[test]
fn kubeconfig_list_shows_the_files_that_it_is_given() {
    let node = Node::real("p256", "expired");
    let other = node.path("/elsewhere.conf");
    fs::copy(node.path("/etc/kubernetes/super-admin.conf"), &other).unwrap();
    let said = node.json(&["kubeconfig", "list", other.to_str().unwrap()]);
    let rows = said["kubeconfigs"].as_array().unwrap();
    assert_eq!(rows.last().unwrap()["user"], "kubernetes-super-admin");
    let said = node.json(&["kubeconfig", "list", "/no/such/file"]);
    assert_eq!(
        said["kubeconfigs"].as_array().unwrap().last().unwrap()["status"],
        "unreadable"
    );
}

/// The access exists by then, so nobody may take it for refused.
#[test]
fn an_access_without_its_calendar_entry_is_not_called_refused() {
    let node = Node::real("p256", "fresh");
    let dir = tempfile::TempDir::new().unwrap();
    let at = |name: &str| dir.path().join(name).display().to_string();
    fs::create_dir(at(".jane.ics.new")).unwrap();
    let (out, ics) = (at("jane.conf"), at("jane.ics"));
    let user = ["kubeconfig", "user", "--client-name", "jane"];
    node.run(&[&user[..], &["--out", &out, "--ics", &ics]].concat())
        .exits(7)
        .says("the access was given, but its calendar entry cannot be written");
    assert!(fs::exists(out).unwrap());
    let other = [
        "--out",
        &at("other.conf"),
        "--ics",
        &ics,
        "--output",
        "json",
    ];
    let said = node.run(&[&user[..], &other].concat()).exits(7).json();
    assert!(said["error"].is_object(), "{said:#}");
}

#[test]
fn an_expired_admin_conf_is_not_copied() {
    let node = with_copies("p256");
    let before = node.snapshot();
    node.run(&["kubeconfig", "refresh", "--yes"])
        .exits(5)
        .says("admin.conf itself expired")
        .says("hint: rescue-kit run");
    assert_eq!(node.snapshot(), before);
}

#[test]
fn refresh_replaces_only_the_credential_of_a_copy() {
    for case in ["p256", "rsa"] {
        let node = with_copies(case);
        let old = node.read(JANE);
        node.run(&["run", "--yes"]).exits(0);
        let jane = "--for=jane";
        let checked = node.snapshot();
        node.run(&["kubeconfig", "refresh", jane, "--check"])
            .exits(0)
            .prints("nothing was changed (--check)");
        assert_eq!(node.snapshot(), checked);
        let ics = node.path("/new.ics");
        let words = [
            "kubeconfig",
            "refresh",
            jane,
            "--yes",
            "--ics",
            ics.to_str().unwrap(),
        ];
        let said = node.json(&words);
        assert_eq!(said["changed"], true, "{said:#}");
        for (path, uid, mode) in [(ROOT, 0, 0o600), (JANE, 1000, 0o600)] {
            let copy = copy_of(&said, path);
            assert_eq!(copy["state"], "refreshed", "{said:#}");
            let meta = fs::metadata(node.path(path)).unwrap();
            assert_eq!(
                (meta.uid(), meta.permissions().mode() & 0o7777),
                (uid, mode)
            );
            judged_good(&node, path);
            let kept = copy["kept"].as_str().unwrap();
            let meta = fs::metadata(node.path(kept)).unwrap();
            assert_eq!(
                (meta.uid(), meta.permissions().mode() & 0o7777),
                (uid, 0o600)
            );
        }
        assert_eq!(
            node.read(copy_of(&said, JANE)["kept"].as_str().unwrap()),
            old
        );
        assert_eq!(frame(&node.read(JANE)), frame(&old));
        let text = fs::read_to_string(ics).unwrap();
        let end = said["not_after"].as_str().unwrap().replace(['-', ':'], "");
        assert!(text.contains(&format!("DTSTART:{end}\r\n")), "{text}");
        let run = said["run_id"].as_str().unwrap();
        let ledger = node
            .run(&["audit", "export", "--format", "json"])
            .exits(0)
            .json();
        for path in [ROOT, JANE] {
            let name = format!("copy:{path}");
            let told = |entry: &&Value| {
                entry["cert_name"] == *name && entry["action"] == "UPDATE" && entry["run"] == run
            };
            let entry = ledger.as_array().unwrap().iter().find(told).unwrap();
            assert_eq!(entry["expire_date"], said["not_after"]);
        }
        let audit = node.path(&format!("/var/lib/rescue-kit/runs/{run}/audit.tar.gz"));
        node.run(&["audit", "verify", audit.to_str().unwrap()])
            .exits(0);
        let again = node.json(&["kubeconfig", "refresh", jane, "--yes"]);
        assert!(again["run_id"].is_null(), "{again:#}");
        assert_eq!(again["changed"], false, "{again:#}");
        assert_eq!(copy_of(&again, JANE)["state"], "current");
    }
}

#[test]
fn refresh_leaves_other_kubeconfigs_alone_and_says_why() {
    let stranger = |node: &Node| {
        fs::copy(
            node.path("/etc/kubernetes/super-admin.conf"),
            node.path(JANE),
        )
        .unwrap();
    };
    let outside = |node: &Node| {
        fs::remove_file(node.path(JANE)).unwrap();
        symlink(ROOT, node.path(JANE)).unwrap();
    };
    // The certificate is public, so a file that has only the certificate must not get the key.
    let keyless = |node: &Node| {
        let other = String::from_utf8(node.read("/etc/kubernetes/super-admin.conf")).unwrap();
        let line = |text: &str| {
            let lines = text.lines();
            lines
                .filter(|line| line.contains("client-key-data"))
                .collect::<String>()
        };
        let own = String::from_utf8(node.read(JANE)).unwrap();
        node.write(JANE, own.replace(&line(&own), &line(&other)));
    };
    let elsewhere = |node: &Node| {
        let tree = cases::tree("p384", "expired");
        fs::copy(tree.join("etc/kubernetes/admin.conf"), node.path(JANE)).unwrap();
        let text = String::from_utf8(node.read(JANE)).unwrap();
        node.write(
            JANE,
            text.replace("server: https://", "server: https://other-"),
        );
    };
    let broken = |node: &Node| node.write(JANE, "clusters: [");
    let patients: [Damaged; 5] = [
        (&stranger, "its user is kubernetes-super-admin"),
        (
            &outside,
            "it is a link to a file outside of the home directory",
        ),
        (&keyless, "its credential cannot be used"),
        (&elsewhere, "it is for another cluster"),
        (&broken, "is not a valid kubeconfig"),
    ];
    for (damage, why) in patients {
        let node = with_copies("p256");
        damage(&node);
        node.run(&["run", "--yes"]).exits(0);
        let before = node.snapshot();
        let said = node.json(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
        let copy = copy_of(&said, JANE);
        assert_eq!(copy["state"], "left_alone", "{said:#}");
        assert!(
            copy["why"].as_str().unwrap().contains(why),
            "{why}: {said:#}"
        );
        let after = node.snapshot();
        let jane = JANE.trim_start_matches('/');
        assert_eq!(after.get(jane), before.get(jane), "{why}");
    }
}

#[test]
fn refresh_refuses_an_unknown_user() {
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    node.run(&["kubeconfig", "refresh", "--for", "../etc", "--yes"])
        .exits(5)
        .says("/etc/passwd has no user `../etc`");
}

#[test]
fn kubeconfig_user_creates_a_certificate_of_the_nodes_ca() {
    for case in ["p256", "rsa"] {
        let node = Node::real(case, "expired");
        let out = node.path("/jane.conf");
        let words = [
            "kubeconfig",
            "user",
            "--client-name",
            "jane: doe",
            "--org",
            "dev,ops",
            "--validity",
            "90d",
            "--out",
            out.to_str().unwrap(),
        ];
        let said = node.json(&words);
        assert_eq!(
            said["groups"],
            serde_json::json!(["dev", "ops"]),
            "{said:#}"
        );
        assert_eq!(
            fs::metadata(&out).unwrap().permissions().mode() & 0o777,
            0o600
        );
        judged_good(&node, "/jane.conf");
        // Never overwritten.
        let before = fs::read(&out).unwrap();
        node.run(&words).exits(5).says("exists");
        assert_eq!(fs::read(&out).unwrap(), before);
        let ledger = node
            .run(&["audit", "export", "--format", "json"])
            .exits(0)
            .json();
        let rows = ledger.as_array().unwrap();
        assert_eq!(rows.len(), 1, "{ledger:#}");
        assert_eq!(
            (&rows[0]["action"], &rows[0]["cert_name"]),
            (&"CREATE".into(), &"user:jane: doe".into())
        );
        assert_eq!(rows[0]["serial"], said["serial"]);
        let report = node.run(&["audit", "report"]).exits(0);
        report.prints("Access was given.").prints("jane: doe");
        let run = said["run_id"].as_str().unwrap();
        node.run(&["rollback", run, "--yes"])
            .exits(5)
            .says("gave access")
            .says("hint: Kubernetes cannot revoke a client certificate; delete its role bindings");
        let tarball = node.newest_run().join("audit.tar.gz");
        harness::run(&["audit", "verify", tarball.to_str().unwrap()], &[]).exits(0);
    }
}

#[test]
fn the_administrator_gets_the_group_of_the_nodes_kubeadm_version() {
    let groups = |version: &str| {
        let node = Node::real("masters", "expired");
        let path = "/etc/kubernetes/manifests/kube-apiserver.yaml";
        let text = String::from_utf8(node.read(path)).unwrap();
        let (head, tail) = text.split_once("kube-apiserver:v").unwrap();
        let tail = tail.split_once('\n').unwrap().1;
        node.write(path, format!("{head}kube-apiserver:v{version}\n{tail}"));
        let out = node.path("/admin2.conf");
        let said = node.json(&["kubeconfig", "user", "--out", out.to_str().unwrap()]);
        said["groups"].clone()
    };
    assert_eq!(groups("1.28.15"), serde_json::json!(["system:masters"]));
    assert_eq!(
        groups("1.29.0"),
        serde_json::json!(["kubeadm:cluster-admins"])
    );
}

#[test]
fn a_kubeconfig_is_printed_as_text_but_not_as_json() {
    let node = Node::real("p256", "expired");
    let printed = node
        .run(&["kubeconfig", "user", "--client-name", "jane"])
        .exits(0);
    node.write("/printed.conf", &printed.stdout);
    judged_good(&node, "/printed.conf");
    node.run(&["kubeconfig", "user", "--output", "json"])
        .exits(2)
        .prints("--out FILE");
    let warned = [
        "kubeconfig",
        "user",
        "--client-name",
        "root",
        "--org",
        "system:masters",
    ];
    node.run(&warned)
        .exits(0)
        .says("system:masters bypasses authorization");
    node.run(&["kubeconfig", "user", "--client-name", ""])
        .exits(2);
}

#[test]
fn kubeconfig_user_needs_the_ca_key() {
    let node = Node::real("p256", "expired");
    node.remove("/etc/kubernetes/pki/ca.key");
    node.run(&["kubeconfig", "user", "--client-name", "jane"])
        .exits(5)
        .says("the CA's key is not here")
        .says("kubeconfig break-glass");
    assert!(!node.path("/var/lib/rescue-kit").exists());
}

#[test]
fn break_glass_needs_a_running_node() {
    let node = Node::real("p256", "expired");
    let before = node.snapshot();
    node.run(&["kubeconfig", "break-glass", "--yes"])
        .exits(5)
        .says("nothing runs below this root");
    node.run(&["kubeconfig", "break-glass", "--role", "a/b", "--yes"])
        .exits(2);
    node.run(&["kubeconfig", "break-glass", "--mint-token"])
        .exits(2);
    node.run(&["kubeconfig", "break-glass", "--revoke"])
        .exits(0)
        .prints("nothing to revoke");
    node.run(&[
        "kubeconfig",
        "break-glass",
        "--revoke",
        "20261122T081543Z-1f2e3d",
        "--yes",
    ])
    .exits(5)
    .says("has no access that could be revoked");
    assert_eq!(node.snapshot(), before);
    assert!(!node.path("/var/lib/rescue-kit").exists());
}

#[test]
fn break_glass_prints_a_manifest_for_another_administrator() {
    let printed = harness::run(&["kubeconfig", "break-glass", "--print"], &[]).exits(0);
    let documents: Vec<&str> = printed.stdout.split("---\n").collect();
    assert_eq!(documents.len(), 2, "{}", printed.stdout);
    assert!(documents[0].contains("kind: ServiceAccount\n"));
    assert!(documents[1].contains("kind: ClusterRoleBinding\n"));
    assert!(
        documents[1].contains("  name: \"view\"\n"),
        "least privilege: {}",
        printed.stdout
    );
    printed
        .says("kubectl --kubeconfig KUBECONFIG -n kube-system create token rescue-kit-break-glass-")
        .says("--duration 3600s");
    let words = [
        "kubeconfig",
        "break-glass",
        "--print",
        "--token-secret",
        "--role",
        "edit",
    ];
    let printed = harness::run(&words, &[]).exits(0);
    assert!(
        printed
            .stdout
            .contains("type: kubernetes.io/service-account-token\n")
    );
    assert!(printed.stdout.contains("  name: \"edit\"\n"));
}

/// The state of a copy, and the message about it.
type Damaged<'a> = (&'a dyn Fn(&Node), &'a str);

/// The case with copies of admin.conf in two homes.
fn with_copies(case: &str) -> Node {
    let node = Node::real(case, "expired");
    for path in [ROOT, JANE] {
        fs::create_dir_all(node.path(path).parent().unwrap()).unwrap();
        fs::copy(node.path(ADMIN), node.path(path)).unwrap();
    }
    let text = String::from_utf8(node.read(JANE)).unwrap();
    node.write(
        JANE,
        format!(
            "# mine\n{}",
            text.replace("kind: Config", "kind:   Config # yes")
        ),
    );
    let passwd = "root:x:0:0:root:/root:/bin/sh\njane:x:1000:1000::/home/jane:/bin/sh\n";
    node.write("/etc/passwd", passwd);
    let jane = node.path(JANE);
    std::os::unix::fs::chown(&jane, Some(1000), Some(1000)).unwrap();
    fs::set_permissions(&jane, fs::Permissions::from_mode(0o640)).unwrap();
    node
}

fn copy_of<'a>(said: &'a Value, path: &str) -> &'a Value {
    let copies = said["copies"]
        .as_array()
        .unwrap_or_else(|| panic!("{said:#}"));
    copies.iter().find(|copy| copy["path"] == path).unwrap()
}

/// The text without the values that `refresh` may change.
fn frame(bytes: &[u8]) -> String {
    let line = |line: &str| {
        line.split_once("-data: ")
            .map_or(line, |(key, _)| key)
            .to_owned()
    };
    let text = String::from_utf8(bytes.to_vec()).unwrap();
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

/// How client-go reads the kubeconfig.
#[track_caller]
fn judged_good(node: &Node, path: &str) -> Ran {
    let (file, ca) = (node.path(path), node.path("/etc/kubernetes/pki/ca.crt"));
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    cases::judge(&["kubeconfig", &text(&file), "-ca", &text(&ca)]).exits(0)
}

/// Gives a directory with all its content to jane.
fn give_to_jane(node: &Node, path: &str) {
    let path = node.path(path);
    harness::other(
        "chown",
        &["-hR", "1000:1000", path.to_str().unwrap()],
        &node.root,
    )
    .exits(0);
}

#[test]
fn a_kubeconfig_of_a_user_opens_no_file_that_is_closed_to_the_user() {
    let node = Node::real("p256", "expired");
    node.write(
        "/etc/secret",
        "eyJhbGciOiJub25lIn0.eyJzdWIiOiJyb290LXBvZCJ9.x",
    );
    fs::set_permissions(node.path("/etc/secret"), fs::Permissions::from_mode(0o600)).unwrap();
    fs::create_dir_all(node.path("/home/jane/.kube")).unwrap();
    let thief = "apiVersion: v1\ncurrent-context: c\ncontexts: [{name: c, context: {cluster: k, user: u}}]\nclusters: [{name: k, cluster: {server: 'https://192.0.2.1'}}]\nusers: [{name: u, user: {tokenFile: /etc/secret}}]\n";
    node.write(JANE, thief);
    give_to_jane(&node, "/home/jane");
    let said = node.json(&["kubeconfig", "list"]);
    let rows = said["kubeconfigs"].as_array().unwrap();
    let row = rows.iter().find(|row| row["path"] == JANE).unwrap();
    assert!(!row.to_string().contains("root-pod"), "{row:#}");
    assert!(
        row.to_string().contains("/etc/secret permission denied"),
        "{row:#}"
    );
}

/// Otherwise many sparse files in a home would hold up root.
#[test]
fn kubeconfig_list_does_not_search_large_files() {
    let node = with_copies("p256");
    let mut large = node.read(JANE);
    large.extend(vec![b'#'; 1 << 20]);
    node.write("/home/jane/.kube/large", large);
    let said = node.json(&["kubeconfig", "list"]).to_string();
    assert!(said.contains(JANE), "{said}");
    assert!(!said.contains("/home/jane/.kube/large"), "{said}");
    // The file may also grow after the search.
    give_to_jane(&node, "/home/jane");
    let named = node.path("/home/jane/.kube/large");
    let said = node.json(&["kubeconfig", "list", named.to_str().unwrap()]);
    assert!(said.to_string().contains("larger than 1 MiB"), "{said}");
}

/// Such as this one, which can be opened but not read.
#[test]
fn kubeconfig_list_leaves_out_a_users_link_to_a_file_of_the_kernel() {
    let node = with_copies("p256");
    fs::create_dir(node.path("/lo")).unwrap();
    symlink("/lo/speed", node.path("/home/jane/.kube/speed")).unwrap();
    give_to_jane(&node, "/home/jane");
    let script = r#"mount --bind /sys/devices/virtual/net/lo "$1/lo" || exit 99
        ! cat "$1/lo/speed" 2>/dev/null || exit 98
        exec "$2" --root "$1" kubeconfig list --output json"#;
    let root = node.root.to_str().unwrap();
    let words = ["--mount", "sh", "-c", script, "sh", root, BINARY];
    let said = harness::other("unshare", &words, &node.root).exits(0);
    assert!(said.stdout.contains(JANE), "{}", said.stdout);
    assert!(!said.stdout.contains("speed"), "{}", said.stdout);
}

#[test]
fn refresh_writes_with_the_rights_of_the_user() {
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    give_to_jane(&node, "/home/jane");
    let said = node.json(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
    assert_eq!(copy_of(&said, JANE)["state"], "refreshed", "{said:#}");
    judged_good(&node, JANE);
    // A file of root's in her home is not hers.
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    give_to_jane(&node, "/home/jane");
    std::os::unix::fs::chown(node.path(JANE), Some(0), Some(0)).unwrap();
    fs::set_permissions(node.path(JANE), fs::Permissions::from_mode(0o600)).unwrap();
    let before = node.read(JANE);
    let said = node.json(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
    assert_eq!(copy_of(&said, JANE)["state"], "left_alone", "{said:#}");
    assert_eq!(node.read(JANE), before);
}

/// A user can also make such a link while `refresh` runs, so only rights can stop it.
#[test]
fn refresh_changes_nothing_behind_a_link_out_of_a_home() {
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    fs::rename(node.path("/home/jane/.kube"), node.path("/etc/theirs")).unwrap();
    let copy = node.path("/etc/theirs/config");
    std::os::unix::fs::chown(&copy, Some(0), Some(0)).unwrap();
    fs::set_permissions(&copy, fs::Permissions::from_mode(0o644)).unwrap();
    symlink("/etc/theirs", node.path("/home/jane/.kube")).unwrap();
    give_to_jane(&node, "/home/jane");
    let before = node.read("/etc/theirs/config");
    let said = node.json(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
    assert_eq!(copy_of(&said, JANE)["state"], "left_alone", "{said:#}");
    assert_eq!(node.read("/etc/theirs/config"), before);
    let files = fs::read_dir(node.path("/etc/theirs")).unwrap();
    assert_eq!(files.count(), 1);
}

#[test]
fn a_kubeconfig_is_not_written_where_many_can_change_it() {
    let node = Node::real("p256", "fresh");
    let open = node.path("/open");
    fs::create_dir(&open).unwrap();
    let out = open.join("jane.conf");
    let words = ["kubeconfig", "user", "--client-name", "jane", "--out"];
    let words = [&words[..], &[out.to_str().unwrap()]].concat();
    fs::set_permissions(&open, fs::Permissions::from_mode(0o777)).unwrap();
    node.run(&words)
        .exits(5)
        .says("others can change the directory");
    // The members of a group could replace the directory.
    std::os::unix::fs::chown(&open, Some(0), Some(1000)).unwrap();
    fs::set_permissions(&open, fs::Permissions::from_mode(0o775)).unwrap();
    node.run(&words).exits(5);
    assert!(!out.exists());
    // A user who makes the directory before the administrator does would own the file.
    std::os::unix::fs::chown(&open, Some(1000), Some(1000)).unwrap();
    fs::set_permissions(&open, fs::Permissions::from_mode(0o755)).unwrap();
    node.run(&words).exits(5);
    std::os::unix::fs::chown(&open, Some(0), Some(0)).unwrap();
    node.run(&words).exits(0);
}

#[test]
fn a_copy_that_could_not_be_replaced_is_in_the_ledger() {
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    fs::create_dir_all(node.path("/home/jane/.kube/.rescue-kit-refresh/full")).unwrap();
    node.run(&["kubeconfig", "refresh", "--for=jane", "--yes"])
        .exits(7);
    node.run(&["audit", "export", "--format", "csv"])
        .prints(&format!("copy:{JANE}"));
    node.run(&["audit", "show"])
        .prints("its owner may have read");
}

#[test]
fn a_refreshed_copy_can_no_longer_be_read_by_others() {
    let node = with_copies("p256");
    fs::set_permissions(node.path(JANE), fs::Permissions::from_mode(0o644)).unwrap();
    node.run(&["run", "--yes"]).exits(0);
    node.run(&["kubeconfig", "refresh", "--for=jane", "--yes"])
        .exits(0);
    let mode = fs::metadata(node.path(JANE)).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn a_users_kubeconfig_of_a_management_cluster_opens_no_file_that_is_closed_to_the_user() {
    let dir = tempfile::TempDir::new().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let [secret, config] = ["secret", "config"].map(|name| dir.path().join(name));
    fs::write(&secret, "eyJhbGciOiJub25lIn0.eyJzdWIiOiJyb290LXBvZCJ9.x").unwrap();
    fs::set_permissions(&secret, fs::Permissions::from_mode(0o600)).unwrap();
    let thief = format!(
        "apiVersion: v1\ncurrent-context: c\ncontexts: [{{name: c, context: {{cluster: k, user: u}}}}]\nclusters: [{{name: k, cluster: {{server: 'https://127.0.0.1:1'}}}}]\nusers: [{{name: u, user: {{tokenFile: {}}}}}]\n",
        secret.display()
    );
    fs::write(&config, thief).unwrap();
    std::os::unix::fs::chown(&config, Some(1000), Some(1000)).unwrap();
    let words = [
        "--kubeconfig",
        config.to_str().unwrap(),
        "--tenant",
        "a/b",
        "inspect",
    ];
    harness::run(&words, &[])
        .exits(5)
        .says("can be changed by user 1000");
}

#[test]
fn refresh_gives_nothing_to_a_forged_copy() {
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    let admin = String::from_utf8(node.read(ADMIN)).unwrap();
    let forge = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout f.key -out f.crt -days 1 -subj /O=kubeadm:cluster-admins/CN=kubernetes-admin";
    // The last one is signed by a CA of this node that vouches for no administrator.
    let pki = "etc/kubernetes/pki/etcd/ca";
    let by_etcd = format!("{forge} -CA {pki}.crt -CAkey {pki}.key");
    for forge in [forge, &by_etcd] {
        let words: Vec<&str> = forge.split(' ').collect();
        harness::other("openssl", &words, &node.root).exits(0);
        assert_left_alone(&node, &admin);
    }
}

/// The former CA may have been replaced because its key leaked. A real copy has a certificate that an earlier run found.
#[test]
fn refresh_gives_nothing_to_whom_only_a_former_ca_vouches_for() {
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    let forge = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout f.key -out f.crt -days 1 -subj /O=system:masters/CN=kubernetes-admin -CA etc/kubernetes/pki/ca.crt -CAkey etc/kubernetes/pki/ca.key";
    let words: Vec<&str> = forge.split(' ').collect();
    harness::other("openssl", &words, &node.root).exits(0);
    let new = node.root.with_file_name("new");
    let new = new.to_str().unwrap();
    for phase in [
        &["begin", "--out", new][..],
        &["trust", "--from", new],
        &["sign", "--from", new],
    ] {
        node.run(&[&["ca", "rotate"], phase, &["--yes"]].concat())
            .exits(0);
    }
    // The rotation may have been made to lock her out, and she can make `inspect` advise this command.
    let (words, before) = (
        ["kubeconfig", "refresh", "--for", "jane", "--yes"],
        node.read(JANE),
    );
    node.run(&words).exits(0).prints("--readmit");
    assert_eq!(node.read(JANE), before);
    let said = node.json(&[&words[..], &["--readmit"]].concat());
    assert_eq!(copy_of(&said, JANE)["state"], "refreshed", "{said:#}");
    let admin = String::from_utf8(node.read(ADMIN)).unwrap();
    assert_left_alone(&node, &admin);
    node.run(&["ca", "rotate", "drop", "--yes"]).exits(0);
    assert_left_alone(&node, &admin);
}

/// With `--state-dir`, runs of several clusters can lie together. Their CAs say nothing about this cluster's administrators.
#[test]
fn refresh_gives_nothing_to_the_administrator_of_another_cluster() {
    let (node, other) = (with_copies("p256"), Node::real("rsa", "expired"));
    let state = node.root.with_file_name("state");
    let theirs = String::from_utf8(other.read(ADMIN)).unwrap();
    for node in [&node, &other] {
        let words = ["--state-dir", state.to_str().unwrap(), "run", "--yes"];
        node.run(&words).exits(0);
    }
    let own = String::from_utf8(node.read(ADMIN)).unwrap();
    let authority = |text: &str| {
        let line = text.lines().find(|line| line.contains("authority-data"));
        line.unwrap().to_owned()
    };
    let copy = theirs.replace(&authority(&theirs), &authority(&own));
    node.write(JANE, &copy);
    let words = [
        "kubeconfig",
        "refresh",
        "--for",
        "jane",
        "--readmit",
        "--yes",
    ];
    let said = node.json(&[&["--state-dir", state.to_str().unwrap()], &words[..]].concat());
    assert_eq!(copy_of(&said, JANE)["state"], "left_alone", "{said:#}");
    assert_eq!(node.read(JANE), copy.as_bytes());
}

/// The certificate alone is public.
#[test]
fn refresh_gives_no_key_to_a_copy_without_one() {
    let node = with_copies("p256");
    let copy = String::from_utf8(node.read(JANE)).unwrap();
    let lines = copy
        .lines()
        .filter(|line| !line.contains("client-key-data"));
    let public: String = lines.map(|line| format!("{line}\n")).collect();
    node.write(JANE, &public);
    node.run(&["run", "--yes"]).exits(0);
    let said = node.json(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
    assert_eq!(copy_of(&said, JANE)["why"], "its user has no private key");
    assert_eq!(node.read(JANE), public.as_bytes());
}

#[test]
fn refresh_leaves_alone_what_the_journal_cannot_name() {
    use std::os::unix::ffi::OsStrExt as _;
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    let odd = std::ffi::OsStr::from_bytes(b"a\xff");
    let home = node.path("/home/jane");
    fs::rename(home.join(".kube"), home.join(odd)).unwrap();
    symlink(odd, home.join(".kube")).unwrap();
    let before = node.read(JANE);
    let said = node.json(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
    assert_eq!(copy_of(&said, JANE)["state"], "left_alone", "{said:#}");
    assert_eq!(node.read(JANE), before);
}

/// The tree may come from anybody, and its journal could name any file of this host.
#[test]
fn revoking_in_a_copied_tree_deletes_no_file_of_this_host() {
    let node = Node::real("p256", "fresh");
    let out = node.root.with_file_name("jane.conf");
    let user = ["kubeconfig", "user", "--client-name", "jane", "--out"];
    node.run(&[&user[..], &[out.to_str().unwrap()]].concat())
        .exits(0);
    let runs = node.json(&["runs", "list"]);
    let run = runs["runs"][0]["run"].as_str().unwrap();
    let journal = format!("/var/lib/rescue-kit/runs/{run}/journal.jsonl");
    let text = String::from_utf8(node.read(&journal)).unwrap();
    let (mut forged, mut last) = (String::new(), None);
    for line in text.lines() {
        let record: Value = serde_json::from_str(line).unwrap();
        let before = record["prev"].as_str().unwrap();
        let line = line.replace(r#""kind":"user""#, r#""kind":"minted""#);
        let line = line.replace(before, &last.unwrap_or_else(|| before.to_owned()));
        let sum = format!("printf %s '{line}' | sha256sum");
        let sum = harness::other("sh", &["-c", &sum], Path::new("/")).exits(0);
        last = Some(sum.stdout[..64].to_owned());
        forged.push_str(&format!("{line}\n"));
    }
    assert_ne!(forged, text);
    node.write(&journal, forged);
    let gone = [("KUBECONFIG", "/no/such/file")];
    node.run_with(&["kubeconfig", "break-glass", "--revoke", "--yes"], &gone)
        .exits(0)
        .says("the file in KUBECONFIG is gone")
        .prints("its kubeconfig stays");
    assert!(out.exists());
    // Nor does it choose the files that are read.
    let listed = node.json(&["kubeconfig", "list"]).to_string();
    assert!(!listed.contains("jane.conf"), "{listed}");
}

/// `scripts/nodes.sh` and Ansible call `resume` if a run is unfinished.
#[test]
fn a_refresh_that_was_killed_is_not_an_unfinished_run() {
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    let said = node.json(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
    let journal = format!(
        "/var/lib/rescue-kit/runs/{}/journal.jsonl",
        said["run_id"].as_str().unwrap()
    );
    let text = String::from_utf8(node.read(&journal)).unwrap();
    let (all, end) = text.trim_end().rsplit_once('\n').unwrap();
    assert!(end.contains("end"), "{end}");
    node.write(&journal, format!("{all}\n"));
    let runs = node.json(&["runs", "list"]);
    let states: Vec<&Value> = runs["runs"]
        .as_array()
        .unwrap()
        .iter()
        .map(|run| &run["state"])
        .collect();
    assert_eq!(states, ["done", "done"]);
}

/// Asserts that jane's kubeconfig with the certificate `/f.crt` gets no credential.
#[track_caller]
fn assert_left_alone(node: &Node, admin: &str) {
    use base64::Engine as _;
    let data = |file: &str| {
        let bytes = node.read(file);
        base64::engine::general_purpose::STANDARD.encode(bytes)
    };
    let line = |line: &str| match line.split_once("-data: ") {
        Some((head, _)) if head.ends_with("client-certificate") => {
            format!("{head}-data: {}\n", data("/f.crt"))
        },
        Some((head, _)) if head.ends_with("client-key") => {
            format!("{head}-data: {}\n", data("/f.key"))
        },
        _ => format!("{line}\n"),
    };
    node.write(JANE, admin.lines().map(line).collect::<String>());
    let said = node.json(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
    let copy = copy_of(&said, JANE);
    assert_eq!(copy["state"], "left_alone", "{said:#}");
    let why = "its certificate was not signed by this cluster's CA";
    assert_eq!(copy["why"], why);
}

/// `mkdir; chown jane` makes such a home.
#[test]
fn the_group_of_a_home_opens_no_key_to_its_owner() {
    let node = with_copies("p256");
    let script = "cd home/jane; sed -n 's/.*client-key-data: //p' .kube/config | base64 -d >../../etc/key; chmod 640 ../../etc/key
        sed -i 's,client-key-data:.*,client-key: /etc/key,' .kube/config; chgrp -R 0 .";
    harness::other("sh", &["-ec", script], &node.root).exits(0);
    node.run(&["run", "--yes"]).exits(0);
    let said = node.json(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
    let why = copy_of(&said, JANE)["why"].to_string();
    assert!(why.contains("permission denied"), "{why}");
}

#[test]
fn a_copy_is_written_with_the_group_of_its_user_instead_of_that_of_the_home() {
    let node = with_copies("p256");
    let script = "chown -R 1000:0 home/jane; chgrp 27 home/jane/.kube/config";
    harness::other("sh", &["-ec", script], &node.root).exits(0);
    node.run(&["run", "--yes"]).exits(0);
    let said = node.json(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
    assert_eq!(copy_of(&said, JANE)["state"], "refreshed");
    assert_eq!(fs::metadata(node.path(JANE)).unwrap().gid(), 1000);
}

/// The rows of `kubeconfig list` as on the running node, on one core, in a network whose only server, at port 7443, never answers.
fn listed_while_running(node: &Node) -> Vec<Value> {
    let script = r#"mkdir -p run/systemd/system proc
        mount -t proc proc proc
        for file in "$1" $(ldd "$1" | grep -o '/[^ ]*'); do
            install -D /dev/null ".$file"
            mount --bind -o ro "$file" ".$file"
        done
        ip link set lo up
        exec python3 -c "$2" "$1" kubeconfig list --output json"#;
    let start = "import os, socket, sys
server = socket.create_server(('127.0.0.1', 7443))
server.set_inheritable(True)
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
os.chroot('.')
os.execve(sys.argv[1], sys.argv[1:], {})";
    let words = ["--mount", "--net", "sh", "-ec", script, "sh", BINARY, start];
    let said = harness::other("unshare", &words, &node.root)
        .exits(0)
        .json();
    said["kubeconfigs"].as_array().unwrap().clone()
}

/// A kubeconfig for a server at port 7443, which the cluster's CA does not vouch for.
fn for_another_server(user: &str) -> String {
    format!(
        "apiVersion: v1\ncurrent-context: c\ncontexts: [{{name: c, context: {{cluster: k, user: u}}}}]\nclusters: [{{name: k, cluster: {{server: 'https://127.0.0.1:7443', certificate-authority: /etc/kubernetes/pki/etcd/ca.crt}}}}]\nusers: [{{name: u, user: {{{user}}}}}]\n"
    )
}

#[test]
fn a_token_file_is_not_sent_to_a_server_outside_of_the_cluster() {
    let node = with_copies("p256");
    node.write("/etc/secret", "abc");
    node.write(ROOT, for_another_server("tokenFile: /etc/secret"));
    let rows = listed_while_running(&node);
    let row = rows.iter().find(|row| row["path"] == ROOT).unwrap();
    let why = "not asked: it names files of this host for a server outside of this cluster";
    assert_eq!(row["accepted"]["why"], why, "{row:#}");
}

#[test]
fn not_all_of_many_silent_servers_are_waited_for() {
    let node = with_copies("p256");
    for number in 0..32 {
        node.write(&format!("{ROOT}{number}"), for_another_server("token: abc"));
    }
    let rows = listed_while_running(&node);
    let why = "not asked, because other servers took too long to answer";
    assert!(
        rows.iter().any(|row| row["accepted"]["why"] == why),
        "{rows:#?}"
    );
}

#[test]
fn only_some_of_the_many_files_of_a_user_are_searched() {
    for (files, padding) in [(300, 0), (5, 900_000)] {
        let node = with_copies("p256");
        let text = for_another_server("token: abc") + &"#".repeat(padding);
        for number in 0..files {
            node.write(&format!("{JANE}-{number}"), &text);
        }
        give_to_jane(&node, "/home/jane");
        let said = node.json(&["kubeconfig", "list"]);
        let rows = said["kubeconfigs"].as_array().unwrap().iter();
        let paths = rows.map(|row| row["path"].as_str().unwrap());
        let listed = paths.filter(|path| path.starts_with(JANE)).count();
        assert!((2..files).contains(&listed), "{listed} of {files}");
    }
}

/// Gives jane's copy a certificate of the cluster's CA for this subject, as the files `/f.crt` and `/f.key`.
fn name_files_in_copy(node: &Node, subject: &str) {
    let pki = "etc/kubernetes/pki/ca";
    let sign = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout f.key -out f.crt -days 1 -subj {subject} -CA {pki}.crt -CAkey {pki}.key"
    );
    let words: Vec<&str> = sign.split(' ').collect();
    harness::other("openssl", &words, &node.root).exits(0);
    give_to_jane(node, "/f.crt");
    let line = |line: &str| match line.split_once("-data: ") {
        Some((head, _)) if head.ends_with("client-certificate") => format!("{head}: /f.crt\n"),
        Some((head, _)) if head.ends_with("client-key") => format!("{head}: /f.key\n"),
        _ => format!("{line}\n"),
    };
    let copy = String::from_utf8(node.read(JANE)).unwrap();
    node.write(JANE, copy.lines().map(line).collect::<String>());
}

/// Asserts that `refresh` does not change jane's copy, and says why.
#[track_caller]
fn assert_not_refreshed(node: &Node, why: &str) {
    let before = node.read(JANE);
    let said = node.json(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
    let copy = copy_of(&said, JANE);
    assert!(copy["why"].as_str().unwrap().contains(why), "{said:#}");
    assert_eq!(node.read(JANE), before);
}

#[test]
fn a_copy_that_names_a_key_of_roots_is_not_refreshed() {
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    name_files_in_copy(&node, "/O=kubeadm:cluster-admins/CN=kubernetes-admin");
    assert_not_refreshed(&node, "/f.key permission denied");
}

#[test]
fn a_copy_with_the_administrators_name_and_another_group_is_not_refreshed() {
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    name_files_in_copy(&node, "/O=viewers/CN=kubernetes-admin");
    give_to_jane(&node, "/f.key");
    assert_not_refreshed(&node, "O=viewers");
}

/// The user could swap the directory for a link after it was checked.
#[test]
fn a_copy_is_not_refreshed_where_its_user_cannot_write() {
    let node = with_copies("p256");
    node.run(&["run", "--yes"]).exits(0);
    give_to_jane(&node, "/home/jane");
    let directory = node.path("/home/jane/.kube");
    std::os::unix::fs::chown(&directory, Some(0), Some(0)).unwrap();
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).unwrap();
    let before = node.read(JANE);
    let ran = node.run(&["kubeconfig", "refresh", "--for", "jane", "--yes"]);
    assert_ne!(ran.code, 0, "{}", ran.stdout);
    ran.prints("cannot write");
    assert_eq!(node.read(JANE), before);
    assert_eq!(fs::read_dir(directory).unwrap().count(), 1);
}
