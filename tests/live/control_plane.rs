//! Controls a cluster of the lab, and checks it with kubectl, etcdctl and openssl.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use crate::seats::Taken;

/// The binary under test, which has the same path in the nodes.
pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_rescue-kit");
pub(crate) const LAB: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/cluster");
const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/recorded/inventories");

/// The client credentials of a layout, and the certificate file of each port. `NODE` in a path is the node's name.
struct Layout {
    /// The directories in which a rescue changes files.
    written: &'static str,
    admin: &'static str,
    /// CA, certificate and key for etcdctl.
    etcd: [&'static str; 3],
    served: [(&'static str, &'static str); 3],
}

const KUBEADM: Layout = Layout {
    written: "/etc/kubernetes /var/lib/kubelet/pki",
    admin: "/etc/kubernetes/admin.conf",
    etcd: [
        "/etc/kubernetes/pki/etcd/ca.crt",
        "/etc/kubernetes/pki/etcd/healthcheck-client.crt",
        "/etc/kubernetes/pki/etcd/healthcheck-client.key",
    ],
    served: [
        ("6443", "/etc/kubernetes/pki/apiserver.crt"),
        ("2379", "/etc/kubernetes/pki/etcd/server.crt"),
        ("2380", "/etc/kubernetes/pki/etcd/peer.crt"),
    ],
};

/// etcd is a unit with certificates of its own.
const KUBESPRAY: Layout = Layout {
    written: "/etc/kubernetes /etc/ssl/etcd /var/lib/kubelet/pki",
    admin: "/etc/kubernetes/admin.conf",
    etcd: [
        "/etc/ssl/etcd/ssl/ca.pem",
        "/etc/ssl/etcd/ssl/admin-NODE.pem",
        "/etc/ssl/etcd/ssl/admin-NODE-key.pem",
    ],
    served: [
        ("6443", "/etc/kubernetes/ssl/apiserver.crt"),
        ("2379", "/etc/ssl/etcd/ssl/member-NODE.pem"),
        ("2380", "/etc/ssl/etcd/ssl/member-NODE.pem"),
    ],
};

const UNITS: Layout = Layout {
    written: "/etc/kubernetes",
    admin: "/etc/kubernetes/admin.kubeconfig",
    etcd: [
        "/etc/kubernetes/ssl/ca.pem",
        "/etc/kubernetes/ssl/apiserver.pem",
        "/etc/kubernetes/ssl/apiserver-key.pem",
    ],
    served: [
        ("6443", "/etc/kubernetes/ssl/apiserver.pem"),
        ("2379", "/etc/kubernetes/ssl/etcd.pem"),
        ("2380", "/etc/kubernetes/ssl/etcd.pem"),
    ],
};

/// A running cluster.
pub(crate) struct ControlPlane {
    name: String,
    layout: Layout,
    /// What a command is prefixed with to run in a node, by the node's name.
    inside: Mutex<BTreeMap<String, Inside>>,
    /// Until the first command that needs a running cluster: which certificates expire then. Most tests begin with a power cut, so the
    /// cluster need not boot twice.
    before_boot: Mutex<Option<Vec<Vec<String>>>>,
    _seats: Taken,
}

/// The number of a node's first process, and the words before a command that runs in the node.
#[derive(Clone, serde::Deserialize)]
struct Inside {
    pid: u32,
    words: Vec<String>,
}

/// Ends when somebody has renewed each lease. The kubelet does every ten seconds.
const RENEWED: &str = r#"
for lease in "$@"; do
    (
        seen=0
        while ((seen < 2)) && read -r at; do
            [[ $at == "${last-}" ]] || seen=$((seen + 1))
            last=$at
        done < <(exec timeout 180 kubectl --kubeconfig="$0" --namespace="${lease%/*}" get lease "${lease#*/}" \
            --watch --output='jsonpath={.spec.renewTime}{"\n"}')
        ((seen == 2)) || { echo "nobody renews the lease $lease" >&2; exit 1; }
    ) &
    waits+=($!)
done
for pid in "${waits[@]}"; do wait "$pid"; done
"#;

/// The exit status and output of a command.
#[derive(Debug, Default)]
pub(crate) struct Ran {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl ControlPlane {
    /// A new node, `cp1`.
    pub(crate) fn one() -> Self {
        Self::fresh("one", &["--nodes", "1"], KUBEADM)
    }

    /// Three new nodes: `cp1`, `cp2`, `cp3`.
    pub(crate) fn three() -> Self {
        Self::fresh("three", &["--nodes", "3"], KUBEADM)
    }

    /// Three new nodes as kubespray makes them: `cp1`, `cp2`, `cp3`.
    pub(crate) fn kubespray() -> Self {
        let how = ["--nodes", "3", "--layout", "kubespray"];
        Self::fresh("kubespray", &how, KUBESPRAY)
    }

    /// A new node without kubeadm, `cp1`: etcd and Kubernetes are systemd units.
    pub(crate) fn units() -> Self {
        Self::fresh("units", &["--layout", "systemd"], UNITS)
    }

    /// A new node without IPv4, `cp1`, all of whose keys are of elliptic curves.
    pub(crate) fn ipv6() -> Self {
        let how = ["--addresses", "ipv6", "--keys", "ECDSA-P256"];
        Self::fresh("ipv6", &how, KUBEADM)
    }

    /// A new node with IPv4 and IPv6, `cp1`.
    pub(crate) fn dual() -> Self {
        Self::fresh("dual", &["--addresses", "dual"], KUBEADM)
    }

    /// A new control plane `cp1`, a worker `w1`, and a machine `s1` that has not joined.
    pub(crate) fn with_workers() -> Self {
        Self::fresh("workers", &["--workers", "1", "--spares", "1"], KUBEADM)
    }

    /// A new control plane `cp1` to `cp3`, a worker `w1`, and machines `s1` and `s2` that have not joined.
    pub(crate) fn fleet() -> Self {
        let how = ["--nodes", "3", "--workers", "1", "--spares", "2"];
        Self::fresh("fleet", &how, KUBEADM)
    }

    /// The clusters' names begin with `RESCUE_KIT_LIVE_PREFIX`, so that two checkouts can be tested at the same time. Of clusters with
    /// one control plane, several of a kind can run: the names of the others end in 2 and 3.
    fn fresh(kind: &str, how: &[&str], layout: Layout) -> Self {
        let is_large = ["fleet", "kubespray", "three"].contains(&kind);
        let seats = if is_large {
            Taken::large()
        } else {
            Taken::small()
        };
        let kubernetes = std::env::var("RESCUE_KIT_KUBERNETES").ok();
        let version = kubernetes.iter().flat_map(|v| ["--kubernetes", v.as_str()]);
        let prefix = std::env::var("RESCUE_KIT_LIVE_PREFIX").unwrap_or_default();
        let name = match seats.numbers() {
            [seat] if *seat > 0 => format!("{prefix}{kind}{}", seat + 1),
            _ => format!("{prefix}{kind}"),
        };
        // It may run since a test failed. `up` then boots from the snapshot `fresh`.
        lab(&["down", &name]).ok();
        let up = ["up", &name, "--no-start"];
        lab(&[&up, how, &version.collect::<Vec<_>>()].concat()).ok();
        Self {
            name,
            layout,
            inside: Mutex::default(),
            before_boot: Mutex::new(Some(Vec::new())),
            _seats: seats,
        }
    }

    pub(crate) fn name(&self) -> String {
        self.name.clone()
    }

    /// Runs a command of `tests/lab/cluster`, such as `expire`, which must succeed.
    pub(crate) fn lab(&self, verb: &str, rest: &[&str]) -> String {
        self.attempt(verb, rest).ok().stdout
    }

    /// Runs a command of `tests/lab/cluster` that may fail.
    pub(crate) fn attempt(&self, verb: &str, rest: &[&str]) -> Ran {
        let mut before_boot = self.before_boot.lock().unwrap();
        if let Some(expired) = before_boot.as_mut().filter(|_| verb == "expire") {
            expired.push(rest.iter().copied().map(str::to_owned).collect());
            return Ran::default();
        }
        if let Some(expired) = before_boot.take() {
            let expire = || {
                for words in &expired {
                    let words: Vec<&str> = words.iter().map(String::as_str).collect();
                    lab(&[&["expire", &self.name], &words[..]].concat()).ok();
                }
            };
            if verb == "power-cycle" && rest.len() != 1 {
                expire();
                return lab(&["power-on", &self.name]);
            }
            lab(&["power-on", &self.name]).ok();
            // Beside a compiler, three nodes can take more than the usual two minutes. rescue-kit has not run yet.
            lab(&["wait", &self.name, "--timeout=300"]).ok();
            expire();
        }
        drop(before_boot);
        let ran = lab(&[&[verb, &self.name], rest].concat());
        if verb.starts_with("power") {
            // The former first process may not have gone yet.
            self.inside.lock().unwrap().clear();
        }
        ran
    }

    /// The directory that is a node's `/`, also before the cluster boots.
    pub(crate) fn disk(&self, node: &str) -> PathBuf {
        let said = lab(&["root", &self.name, node]).ok().stdout;
        said.trim().into()
    }

    /// Boots the cluster, if it has not booted yet, so that the next power cut interrupts it.
    pub(crate) fn boot(&self) {
        self.lab("wait", &[]);
    }

    /// Copies a directory from one node to the same path on another.
    pub(crate) fn carry(&self, from: &str, directory: &str, to: &str) {
        let packed = self.shell(from, &format!("tar -C {directory} -c . | base64 -w0"));
        let unpack =
            format!("mkdir -p {directory}; echo {packed} | base64 -d | tar -C {directory} -x");
        self.shell(to, &unpack);
    }

    /// Runs a command in a node.
    pub(crate) fn exec(&self, node: &str, words: &[&str]) -> Ran {
        match self.inside(node) {
            Ok(Inside { words: before, .. }) => {
                let before: Vec<&str> = before.iter().map(String::as_str).collect();
                run(&[&before, words].concat())
            },
            Err(failed) => failed,
        }
    }

    /// Asks the lab once for each boot of a node: starting Python takes longer than most commands.
    fn inside(&self, node: &str) -> Result<Inside, Ran> {
        let known = self.inside.lock().unwrap().get(node).cloned();
        let has_power = |inside: &Inside| Path::new(&format!("/proc/{}", inside.pid)).exists();
        if let Some(inside) = known.filter(has_power) {
            return Ok(inside);
        }
        let said = self.attempt("inside", &[node]);
        if said.code != 0 {
            return Err(said);
        }
        let inside: Inside = serde_json::from_str(&said.stdout).unwrap();
        let mut all = self.inside.lock().unwrap();
        all.insert(node.to_owned(), inside.clone());
        Ok(inside)
    }

    /// Runs a line of shell in a node, which must succeed.
    pub(crate) fn shell(&self, node: &str, line: &str) -> String {
        self.exec(node, &["sh", "-euc", line]).ok().stdout
    }

    /// Runs rescue-kit in a node.
    pub(crate) fn kit(&self, node: &str, words: &[&str]) -> Ran {
        self.exec(node, &[&[BINARY], words].concat())
    }

    /// Runs rescue-kit in a node with a failure point set.
    pub(crate) fn faulty(&self, node: &str, point: &str, words: &[&str]) -> Ran {
        let point = format!("RESCUE_KIT_FAIL={point}");
        self.exec(node, &[&["env", &point, BINARY], words].concat())
    }

    /// Runs rescue-kit in a node with `--output json`; returns the exit status and the output.
    pub(crate) fn json(&self, node: &str, words: &[&str]) -> (i32, serde_json::Value) {
        let ran = self.kit(node, &[words, &["--output", "json"]].concat());
        let json = serde_json::from_str(&ran.stdout);
        (
            ran.code,
            json.unwrap_or_else(|error| panic!("{error}: {ran:?}")),
        )
    }

    /// Runs `rescue-kit run --yes` in a node, which must succeed.
    pub(crate) fn rescue(&self, node: &str) -> serde_json::Value {
        let (code, said) = self.json(node, &["run", "--yes"]);
        assert_eq!(code, 0, "{said:#}");
        said
    }

    /// Saves the inventory of a node's newest run in `tests/recorded`, if `RESCUE_KIT_RECORD` is set.
    pub(crate) fn record(&self, node: &str, name: &str) {
        if std::env::var_os("RESCUE_KIT_RECORD").is_none() {
            return;
        }
        let runs = format!(
            "{}/var/lib/rescue-kit/runs",
            self.lab("root", &[node]).trim()
        );
        let file = format!("{RECORDED}/live-{name}.json.gz");
        let line = r#"gzip -9nc "$(ls -d "$0"/* | tail -n 1)/before.json" >"$1""#;
        let packed = Command::new("sh")
            .args(["-euc", line, &runs, &file])
            .status();
        assert!(packed.unwrap().success(), "{file}");
    }

    /// Runs kubectl with a node's admin kubeconfig.
    pub(crate) fn kubectl(&self, node: &str, words: &[&str]) -> Ran {
        let admin = self.layout.admin;
        let as_admin = ["kubectl", "--kubeconfig", admin, "--request-timeout=30s"];
        self.exec(node, &[&as_admin, words].concat())
    }

    /// Runs etcdctl with a node's client certificate.
    pub(crate) fn etcdctl(&self, node: &str, words: &[&str]) -> Ran {
        let files = self.layout.etcd.map(|file| file.replace("NODE", node));
        let [ca, cert, key] = files.each_ref().map(String::as_str);
        let with = [
            "etcdctl",
            "--endpoints=https://localhost:2379",
            "--cacert",
            ca,
            "--cert",
            cert,
            "--key",
            key,
        ];
        self.exec(node, &[&with, words].concat())
    }

    /// The API server stores a `ConfigMap`, etcd is healthy, each port serves the certificate in its file, and the controller
    /// manager, the scheduler and the kubelet renew their leases.
    pub(crate) fn assert_recovered(&self, node: &str) {
        // On a busy machine, etcd answers slowly for a moment, and the API server says so.
        self.wait_within(9, "API server that is ready", || {
            self.kubectl(node, &["get", "--raw", "/readyz"]).stdout == "ok"
        });
        let value = format!("--from-literal=at={:?}", Instant::now());
        self.kubectl(node, &["create", "configmap", "recovered", &value])
            .ok();
        let read = self.kubectl(
            node,
            &["get", "configmap", "recovered", "-o", "jsonpath={.data.at}"],
        );
        assert_eq!(format!("--from-literal=at={}", read.ok().stdout), value);
        self.kubectl(node, &["delete", "configmap", "recovered"])
            .ok();
        self.etcdctl(node, &["endpoint", "health"]).ok();
        for (port, file) in self.layout.served {
            let served = self.served(node, port);
            let file = file.replace("NODE", node);
            assert_eq!(served, self.fingerprint(node, &file), "port {port}");
        }
        let of_kubelet = format!("kube-node-lease/{node}");
        let leases = [
            "kube-system/kube-controller-manager",
            "kube-system/kube-scheduler",
            &of_kubelet,
        ];
        self.assert_renewed(node, &leases);
    }

    /// Waits until somebody renews each lease, `NAMESPACE/NAME`.
    pub(crate) fn assert_renewed(&self, node: &str, leases: &[&str]) {
        let wait = ["bash", "-euc", RENEWED, self.layout.admin];
        self.exec(node, &[&wait[..], leases].concat()).ok();
    }

    /// The fingerprint of the certificate that a port serves.
    pub(crate) fn served(&self, node: &str, port: &str) -> String {
        // etcd accepts peers only on the node's current address.
        let address = if port == "2380" {
            let line =
                "ip -brief addr show dev eth0 scope global | awk '{ print $3 }' | cut -d/ -f1";
            match self.shell(node, line).trim() {
                ipv6 if ipv6.contains(':') => format!("[{ipv6}]"),
                ipv4 => ipv4.to_owned(),
            }
        } else {
            "localhost".to_owned()
        };
        let line = format!(
            "openssl s_client -connect {address}:{port} </dev/null 2>/dev/null | openssl x509 -noout -fingerprint -sha256"
        );
        self.exec(node, &["sh", "-c", &line]).ok().stdout
    }

    pub(crate) fn fingerprint(&self, node: &str, file: &str) -> String {
        let line = format!("openssl x509 -in {file} -noout -fingerprint -sha256");
        self.shell(node, &line)
    }

    /// The node's address in the lab's network.
    pub(crate) fn ip(&self, node: &str) -> String {
        let info = lab(&["info", &self.name]).ok().stdout;
        let info: serde_json::Value = serde_json::from_str(&info).unwrap();
        let nodes = info["nodes"].as_array().unwrap();
        let found = nodes.iter().find(|known| known["name"] == node).unwrap();
        found["ip"].as_str().unwrap().to_owned()
    }

    /// The holder and the time of the last renewal of a lease.
    pub(crate) fn lease(&self, namespace: &str, name: &str, node: &str) -> (String, String) {
        let path = "jsonpath={.spec.holderIdentity} {.spec.renewTime}";
        let said = self
            .kubectl(node, &["get", "lease", name, "-n", namespace, "-o", path])
            .ok();
        let (holder, renewed) = said.stdout.split_once(' ').unwrap();
        (holder.to_owned(), renewed.to_owned())
    }

    /// Waits until the leading controller manager has read the CA's key. It reads the key shortly after it acquired the lease,
    /// and exits if the key is missing.
    pub(crate) fn wait_for_signer(&self) {
        let signs = [
            "--server=https://127.0.0.1:10257",
            "--insecure-skip-tls-verify",
            "get",
            "--raw=/healthz?verbose",
        ];
        self.wait("controller that signs", || {
            let (holder, _) = self.lease("kube-system", "kube-controller-manager", "cp1");
            let leader = holder.split('_').next().unwrap();
            let said = self.kubectl(leader, &signs).stdout;
            said.contains("[+]certificatesigningrequest-signing-controller ok")
        });
    }

    /// The ids of the running containers, by name.
    pub(crate) fn containers(&self, node: &str) -> BTreeMap<String, String> {
        let line = "for id in $(ctr -n k8s.io tasks ls | awk '$3 == \"RUNNING\" { print $1 }'); do
            echo \"$(ctr -n k8s.io containers info $id | sed -n 's/.*\"io.kubernetes.container.name\": \"\\(.*\\)\".*/\\1/p') $id\"
        done";
        // The list is empty if containerd does not run.
        let listed = self.exec(node, &["sh", "-uc", line]).stdout;
        let pairs = listed.lines().filter_map(|line| line.split_once(' '));
        pairs
            .filter(|(name, _)| !name.is_empty())
            .map(|(name, id)| (name.to_owned(), id.to_owned()))
            .collect()
    }

    /// The sandboxes of the running pods, by pod name without the node's name. A rescue replaces the sandbox of a pod that it
    /// restarts; a controller that loses its lease restarts within its sandbox.
    pub(crate) fn sandboxes(&self, node: &str) -> BTreeMap<String, String> {
        let line = "for id in $(ctr -n k8s.io containers ls -q 'labels.\"io.cri-containerd.kind\"==sandbox'); do
            ctr -n k8s.io tasks ls | grep -q \"^$id .*RUNNING\" || continue
            echo \"$(ctr -n k8s.io containers info $id | sed -n 's/.*\"io.kubernetes.pod.name\": \"\\(.*\\)\".*/\\1/p') $id\"
        done";
        // The list is empty if containerd does not run.
        let listed = self.exec(node, &["sh", "-uc", line]).stdout;
        let of_node = format!("-{node}");
        let pairs = listed.lines().filter_map(|line| line.split_once(' '));
        pairs
            .map(|(pod, id)| (pod.trim_end_matches(&of_node).to_owned(), id.to_owned()))
            .collect()
    }

    /// The rescue restarted none of these pods, unless the journal says that a process did not reload its files in time.
    #[track_caller]
    pub(crate) fn assert_untouched(
        &self,
        node: &str,
        before: &BTreeMap<String, String>,
        names: &[&str],
    ) {
        let after = self.sandboxes(node);
        for name in names {
            assert!(before.contains_key(*name), "{name}: {before:?}");
            let stayed = before.get(*name) == after.get(*name);
            assert!(
                stayed || self.tells_of_a_late_reader(node),
                "{name} was restarted: {before:?} {after:?}"
            );
        }
    }

    /// Whether a journal says that a process was restarted because it did not reload its files.
    pub(crate) fn tells_of_a_late_reader(&self, node: &str) -> bool {
        let line = "grep -q 'did not read its files' /var/lib/rescue-kit/runs/*/journal.jsonl";
        self.exec(node, &["sh", "-c", line]).code == 0
    }

    /// The PID and the start time of the kubelet.
    pub(crate) fn kubelet(&self, node: &str) -> String {
        let line = "systemctl show kubelet -p MainPID -p ExecMainStartTimestampMonotonic";
        self.shell(node, line)
    }

    /// Whether a port of the node accepts connections.
    pub(crate) fn listens(&self, node: &str, port: &str) -> bool {
        let line = format!("exec 3<>/dev/tcp/localhost/{port}");
        self.exec(node, &["bash", "-c", &line]).code == 0
    }

    /// The content of each file that a rescue may change, by its path.
    pub(crate) fn hashes(&self, node: &str) -> BTreeMap<String, String> {
        let written = self.layout.written;
        let line = format!("find {written} -type f ! -name '.rescue-kit*' -exec sha256sum {{}} +");
        let listed = self.shell(node, &line);
        let pairs = listed.lines().filter_map(|line| line.split_once("  "));
        pairs
            .map(|(hash, path)| (path.to_owned(), hash.to_owned()))
            .collect()
    }

    /// Content, type, mode, owner and link target of each path that a rescue may change.
    pub(crate) fn listing(&self, node: &str) -> BTreeMap<String, String> {
        let mut all = self.hashes(node);
        let written = self.layout.written;
        let line = format!("find {written} -printf '%p\\t%y %m %U:%G %l\\n'");
        for line in self.shell(node, &line).lines() {
            let (path, about) = line.split_once('\t').unwrap();
            let entry = all.entry(path.to_owned()).or_default();
            *entry = format!("{entry} {about}");
        }
        all
    }

    /// kubectl fails with the admin kubeconfig.
    pub(crate) fn assert_down(&self, node: &str) {
        let said = self.kubectl(node, &["get", "--raw", "/readyz"]);
        assert_ne!(said.code, 0, "the API server answers: {said:?}");
    }

    /// Waits for a condition; the limit suits a busy machine.
    pub(crate) fn wait(&self, what: &str, condition: impl Fn() -> bool) {
        self.wait_within(180, what, condition);
    }

    /// Waits for a condition; panics after `seconds`.
    pub(crate) fn wait_within(&self, seconds: u64, what: &str, condition: impl Fn() -> bool) {
        let end = Instant::now() + Duration::from_secs(seconds);
        while !condition() {
            assert!(
                Instant::now() < end,
                "{}: no {what} within {seconds} s",
                self.name
            );
            // Other clusters need the processor.
            thread::park_timeout(Duration::from_millis(200));
        }
    }
}

impl Drop for ControlPlane {
    /// After a failure, the cluster stays as it is.
    fn drop(&mut self) {
        if !thread::panicking() {
            lab(&["down", &self.name]).ok();
        }
    }
}

impl Ran {
    /// Panics if the command failed.
    #[track_caller]
    pub(crate) fn ok(self) -> Self {
        self.exits(0)
    }

    /// Panics if the exit status is not `code`.
    #[track_caller]
    pub(crate) fn exits(self, code: i32) -> Self {
        let Self { stdout, stderr, .. } = &self;
        assert_eq!(self.code, code, "\n{stdout}\n{stderr}");
        self
    }

    /// Panics if the output does not contain `what`. Line breaks count as spaces.
    #[track_caller]
    pub(crate) fn says(self, what: &str) -> Self {
        let said = format!("{}\n{}", self.stdout, self.stderr);
        let words = |text: &str| {
            text.split_whitespace()
                .filter(|word| *word != "\\")
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert!(
            words(&said).contains(&words(what)),
            "not {what:?} in {said}"
        );
        self
    }
}

fn lab(words: &[&str]) -> Ran {
    assert!(Path::new(LAB).exists(), "{LAB} is missing");
    run(&[&[LAB], words].concat())
}

fn run(words: &[&str]) -> Ran {
    let mut command = Command::new(words[0]);
    let output = command.args(&words[1..]).stdin(Stdio::null()).output();
    ran(&output.unwrap())
}

pub(crate) fn ran(output: &Output) -> Ran {
    Ran {
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
