//! The last lines of a command are true: what works is said to work, what is left is named, and every printed command helps.

use crate::control_plane::{ControlPlane, Ran};
use crate::expired::{assert_nothing_to_do, expire_due};

/// The last paragraph that a command printed.
fn last_words(ran: &Ran) -> String {
    let text = ran.stdout.trim_end();
    text.rsplit("\n\n").next().unwrap_or(text).to_owned()
}

/// The first command after `hint:` in the last paragraph, up to a semicolon.
fn hint(ran: &Ran) -> String {
    let words = last_words(ran);
    let hint = words
        .split("hint:")
        .nth(1)
        .unwrap_or_else(|| panic!("{words}"));
    let words: Vec<&str> = hint
        .split_whitespace()
        .filter(|word| *word != "\\")
        .collect();
    let command = words.join(" ");
    let command = command.split("; ").next().unwrap_or(&command);
    command.rsplit(": ").next().unwrap_or(command).to_owned()
}

const ADMIN: &str = "export KUBECONFIG=/etc/kubernetes/super-admin.conf; ";

#[test]
fn a_lost_binding_of_the_administrators_is_no_dead_api_server() {
    let lab = ControlPlane::one();
    expire_due(&lab);
    lab.shell(
        "cp1",
        &format!("{ADMIN} kubectl delete clusterrolebinding kubeadm:cluster-admins"),
    );
    let ran = lab.kit("cp1", &["run", "--yes"]).ok();
    assert!(last_words(&ran).starts_with("this node works"), "{ran:?}");
    // No administrator's credential is left that may look.
    lab.shell("cp1", "mv /etc/kubernetes/super-admin.conf /root/");
    let ran = lab.kit("cp1", &["run", "--all", "--yes"]).ok();
    assert!(
        last_words(&ran).starts_with("this node works, but:"),
        "{ran:?}"
    );
    lab.shell("cp1", "mv /root/super-admin.conf /etc/kubernetes/");
    let mend = "kubectl create clusterrolebinding kubeadm:cluster-admins --clusterrole cluster-admin --group kubeadm:cluster-admins";
    lab.shell("cp1", &format!("{ADMIN} {mend}"));
    lab.assert_recovered("cp1");
}

#[test]
fn a_full_priority_level_of_the_administrators_is_no_dead_api_server() {
    let lab = ControlPlane::one();
    let small = r#"kubectl patch prioritylevelconfiguration global-default --type merge --patch '{
        "metadata": {"annotations": {"apf.kubernetes.io/autoupdate-spec": "false"}},
        "spec": {"limited": {"nominalConcurrencyShares": 0, "borrowingLimitPercent": 0}}}'"#;
    lab.shell("cp1", &format!("{ADMIN} {small}"));
    // A request whose body never ends keeps its seat.
    let admin = "kubectl --kubeconfig /etc/kubernetes/admin.conf";
    let endless = format!(
        "tail -f /dev/null | {admin} create --raw /api/v1/namespaces/default/configmaps -f -"
    );
    lab.shell("cp1", &format!("systemd-run sh -c '{endless}'"));
    let ask = format!("{admin} get namespaces --request-timeout 2s");
    lab.wait("a full level", || {
        lab.exec("cp1", &["sh", "-c", &ask]).code != 0
    });
    let ran = lab.kit("cp1", &["verify"]).ok();
    assert!(ran.stdout.ends_with("\nthis node works\n"), "{ran:?}");
}

#[test]
fn what_refuses_new_objects_is_named_and_taken_out_of_the_way() {
    let lab = ControlPlane::one();
    expire_due(&lab);
    let quota = "kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system create quota none --hard=count/configmaps=0";
    lab.shell("cp1", quota);
    webhook(&lab, "\"\"", "configmaps");
    // It accepts connections and does not answer.
    let silent = "systemd-run --unit guard socat TCP-LISTEN:9443,fork EXEC:'sleep 600'";
    lab.shell("cp1", silent);
    let ran = lab.kit("cp1", &["run", "--yes"]).ok();
    let words = last_words(&ran);
    assert!(words.starts_with("this node works, but:"), "{words}");
    assert!(words.contains("guard.example.com"), "{words}");
    // The printed command removes what is in the way; then the quota is named.
    lab.shell(
        "cp1",
        &format!(
            "export KUBECONFIG=/etc/kubernetes/admin.conf; cd /root; {}",
            hint(&ran)
        ),
    );
    let ran = lab.kit("cp1", &["verify"]).ok();
    let ran = ran.says("exceeded quota: none");
    lab.shell(
        "cp1",
        &format!(
            "export KUBECONFIG=/etc/kubernetes/admin.conf; cd /root; {}",
            hint(&ran)
        ),
    );
    let ran = lab.kit("cp1", &["verify"]).ok();
    assert!(ran.stdout.ends_with("\nthis node works\n"), "{ran:?}");
}

/// If a webhook refuses leases, no controller can lead. The run says so long before its time is over.
#[test]
fn a_webhook_that_refuses_leases_is_named_as_the_cause() {
    let lab = ControlPlane::one();
    lab.lab("expire", &[]);
    lab.rescue("cp1");
    webhook(&lab, "coordination.k8s.io", "leases");
    let failed = lab.kit("cp1", &["run", "--all", "--restart", "always", "--yes"]);
    let failed = failed
        .exits(7)
        .says("failed calling webhook \"guard.example.com\"");
    let said = failed.says("kubectl --kubeconfig /etc/kubernetes/admin.conf delete validatingwebhookconfiguration guard");
    lab.shell("cp1", "kubectl --kubeconfig /etc/kubernetes/admin.conf delete validatingwebhookconfiguration guard");
    said.says("rescue-kit resume");
    lab.kit("cp1", &["resume", "--yes"]).ok();
    lab.assert_recovered("cp1");
}

/// Creates a webhook without a server, which refuses every change of one resource.
fn webhook(lab: &ControlPlane, group: &str, resource: &str) {
    let object = format!(
        "kubectl --kubeconfig /etc/kubernetes/admin.conf apply -f - <<END
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {{name: guard}}
webhooks:
- name: guard.example.com
  clientConfig: {{url: 'https://127.0.0.1:9443/guard'}}
  rules: [{{apiGroups: [{group}], apiVersions: ['*'], operations: [CREATE, UPDATE], resources: [{resource}]}}]
  failurePolicy: Fail
  sideEffects: None
  admissionReviewVersions: [v1]
END"
    );
    lab.shell("cp1", &object);
}

#[test]
fn nobody_is_led_back_to_expired_certificates() {
    let lab = ControlPlane::one();
    lab.lab("expire", &[]);
    lab.lab("power-cycle", &[]);
    let old = lab.hashes("cp1");
    let rescued = lab.kit("cp1", &["run", "--yes"]).ok();
    assert!(!rescued.stdout.contains("rollback"), "{rescued:?}");
    assert!(
        rescued.stdout.ends_with("\nthis node works\n"),
        "{rescued:?}"
    );
    let refused = lab.kit("cp1", &["rollback", "--yes"]).exits(5);
    refused.says("would stop working").says("--despite-expired");
    let backup = "ls /var/lib/rescue-kit/runs/*/backup.tar.gz";
    let backup = lab.shell("cp1", backup);
    let restore = ["backup", "restore", backup.trim(), "--yes"];
    lab.kit("cp1", &restore).exits(5).says("would stop working");
    lab.assert_recovered("cp1");
    let back = lab
        .kit("cp1", &["rollback", "--yes", "--despite-expired"])
        .ok();
    assert_eq!(lab.hashes("cp1"), old);
    let words = last_words(&back);
    assert!(words.starts_with("this node does NOT work:"), "{words}");
    assert!(words.contains("expired 35 days ago"), "{words}");
    lab.assert_down("cp1");
    lab.rescue("cp1");
    lab.assert_recovered("cp1");
    assert_nothing_to_do(&lab, "cp1");
}

#[test]
fn resume_waits_for_the_controllers_as_run_does() {
    let lab = ControlPlane::one();
    lab.lab("expire", &[]);
    lab.lab("power-cycle", &[]);
    // Killed while the run waits for the lease of a controller that the power cut ended.
    let killed = format!(
        "{} run --yes >/tmp/said 2>&1 & pid=$!
         until grep -qs '\"step\":\"p[0-9]*\",\"way\":\"forward\",\"result\".*kube-apiserver\\|a write was read back' /var/lib/rescue-kit/runs/*/journal.jsonl; do kill -0 $pid; done
         kill -KILL $pid; wait $pid || true",
        crate::control_plane::BINARY
    );
    lab.shell("cp1", &killed);
    let (code, said) = lab.json("cp1", &["resume", "--yes"]);
    assert_eq!(
        (code, said["verdict"]["word"].as_str()),
        (0, Some("works")),
        "{said:#}"
    );
    // Its own words are true at once: the controllers lead now.
    for name in ["kube-controller-manager", "kube-scheduler"] {
        let words = said.to_string();
        assert!(
            words.contains(&format!("the lease {name} was renewed "))
                && !words.contains("renewed 0 times"),
            "{words}"
        );
    }
    lab.assert_recovered("cp1");
}
