//! Tests the client with a fake API server.

use std::sync::{Arc, Mutex};

use super::*;
use crate::host::https::{Endpoint, MAX_BODY};
use crate::host::tls::tests::{LONG, VALID, answer, authority, http, leaf};

/// A client of the fake API server, and the requests as `METHOD path body`.
struct Fake {
    kube: Kube,
    asked: Arc<Mutex<Vec<String>>>,
}

impl Fake {
    /// `reply` takes method, path and body, and returns status and body.
    fn start(reply: impl Fn(&str, &str, &str) -> (u16, String) + Send + Sync + 'static) -> Self {
        let root = authority("root", VALID);
        let asked = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&asked);
        let server = leaf(&root, "ecdsa-p256", VALID).server(&[], None);
        let at = answer(server, move |request| {
            let (head, body) = request.split_once("\r\n\r\n").unwrap();
            let mut words = head.split(' ');
            let (method, path) = (words.next().unwrap(), words.next().unwrap());
            let merges = head.contains("Content-Type: application/merge-patch+json");
            assert_eq!(merges, method == "PATCH");
            seen.lock().unwrap().push(format!("{method} {path} {body}"));
            let (status, text) = reply(method, path, body);
            http(status, &text)
        });
        let endpoint = Endpoint {
            at,
            name: "node-1".to_owned(),
        };
        let client = Client::new(endpoint, &[root.cert.der], None, LONG).unwrap();
        Self {
            kube: Kube::new(client),
            asked,
        }
    }

    fn asked(&self) -> Vec<String> {
        std::mem::take(&mut *self.asked.lock().unwrap())
    }
}

/// A refusal in the API server's format.
fn status(code: u16, reason: &str) -> (u16, String) {
    let status = json!({ "kind": "Status", "code": code, "reason": reason, "message": "no, no" });
    (code, status.to_string())
}

#[test]
fn returns_all_checks_even_if_one_fails() {
    let verbose = "[+]ping ok\n[-]etcd failed: reason withheld\n[+]shutdown excluded: ok\n\
                   [+]poststarthook/start-x ok\nreadyz check failed\n[+\n[é]\n";
    let want = [
        ("ping".to_owned(), true),
        ("etcd".to_owned(), false),
        ("shutdown".to_owned(), true),
        ("poststarthook/start-x".to_owned(), true),
    ];
    for code in [200, 500] {
        let fake = Fake::start(move |_, _, _| (code, verbose.to_owned()));
        assert_eq!(fake.kube.readyz().unwrap(), want);
        assert_eq!(fake.asked(), ["GET /readyz?verbose "]);
    }
    for (code, text) in [(500, "internal error"), (401, "[+]ping ok"), (404, "")] {
        let fake = Fake::start(move |_, _, _| (code, text.to_owned()));
        let error = fake.kube.readyz().unwrap_err();
        let want = format!("the API refused /readyz?verbose with {code} : {text}");
        assert_eq!(error.to_string(), want);
    }
}

#[test]
fn returns_user_name_and_groups() {
    let fake = Fake::start(|_, _, _| {
        let user = json!({ "username": "kubernetes-admin", "groups": ["a", "b", 1] });
        (201, json!({ "status": { "userInfo": user } }).to_string())
    });
    let groups = vec!["a".to_owned(), "b".to_owned()];
    assert_eq!(
        fake.kube.who_am_i().unwrap(),
        ("kubernetes-admin".to_owned(), groups)
    );
    let asked = &fake.asked()[0];
    assert!(
        asked.starts_with("POST /apis/authentication.k8s.io/v1/selfsubjectreviews {"),
        "{asked}"
    );
    let fake = Fake::start(|_, _, _| (201, "{}".to_owned()));
    assert!(
        fake.kube
            .who_am_i()
            .unwrap_err()
            .to_string()
            .ends_with("it has no user name")
    );
    let fake = Fake::start(|_, _, _| status(401, "Unauthorized"));
    assert_eq!(fake.kube.who_am_i().unwrap_err().code(), Some(401));
}

#[test]
fn reports_and_shortens_the_apis_error_messages() {
    let fake = Fake::start(|method, _, _| match method {
        "GET" => status(403, "Forbidden"),
        "PUT" => (502, "x".repeat(5000)),
        "POST" => (200, "no JSON".to_owned()),
        _ => (200, "{}".to_owned()),
    });
    let error = fake.kube.get("/api").unwrap_err();
    assert_eq!(
        error.to_string(),
        "the API refused /api with 403 Forbidden: no, no"
    );
    assert_eq!(fake.kube.text("/logs").unwrap_err().code(), Some(403));
    let error = fake.kube.replace("/x", &json!({})).unwrap_err();
    assert!(matches!(error, KubeError::Status { message, .. } if message.len() == MAX_TEXT));
    let error = fake.kube.create("/x", &json!({})).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the API's answer for /x is malformed: it is not JSON"
    );
    assert!(fake.kube.delete("/x").unwrap());
    let gone = Fake::start(|_, _, _| status(404, "NotFound"));
    assert!(!gone.kube.delete("/x").unwrap());
    let text = Fake::start(|_, _, _| (200, "a\nb".to_owned()));
    assert_eq!(text.kube.text("/logs").unwrap(), "a\nb");
}

fn lease_object(holder: &str) -> Value {
    json!({
        "metadata": { "name": "kube-scheduler", "resourceVersion": "77" },
        "spec": {
            "holderIdentity": holder,
            "renewTime": "2026-01-01T00:00:00.123456Z",
            "acquireTime": "2025-12-31T00:00:00.000000Z",
            "leaseTransitions": 4,
            "leaseDurationSeconds": 15,
        },
    })
}

/// A tenant can make the config map with the CA of his namespace as large as he likes.
#[test]
fn a_list_that_is_longer_than_the_longest_answer_is_read_in_pages() {
    let fake = Fake::start(|_, path, _| {
        let (_, query) = path.split_once("?a&limit=").unwrap();
        let (limit, next) = query.split_once("&continue=").unwrap();
        let (first, limit): (usize, usize) = (next.parse().unwrap_or(0), limit.parse().unwrap());
        if first < 2 && limit > 1 {
            return (200, " ".repeat(MAX_BODY + 1));
        }
        if first == 2 && limit > 1 {
            return (200, format!("[{}0]", "{},".repeat(MOST_OBJECTS)));
        }
        let last = 5.min(first + limit);
        let next = if last < 5 {
            last.to_string()
        } else {
            String::new()
        };
        let items: Vec<usize> = (first..last).collect();
        let page = json!({ "items": items, "metadata": { "continue": next } });
        (200, page.to_string())
    });
    let mut seen = Vec::new();
    let all = fake.kube.each("/x?a", &mut |item| seen.push(item.as_u64()));
    all.unwrap();
    assert_eq!(seen, [0, 1, 2, 3, 4].map(Some));
}

#[test]
fn a_node_with_countless_objects_still_shows_the_fields_that_are_asked_for() {
    #[derive(Deserialize)]
    struct Named {
        name: String,
    }
    let fake = Fake::start(|_, _, _| {
        let images = "{},".repeat(MOST_OBJECTS);
        (
            200,
            format!(r#"{{"items":[{{"images":[{images}0],"name":"w1"}}]}}"#),
        )
    });
    assert!(fake.kube.each("/x", &mut |_| {}).is_err());
    let mut names = Vec::new();
    let mut see = |node: &Named| names.push(node.name.clone());
    fake.kube.each_as("/x", &mut see).unwrap();
    assert_eq!(names, ["w1"]);
}

#[test]
fn a_list_whose_pages_repeat_is_not_read_for_ever() {
    let fake = Fake::start(|_, _, _| {
        (
            200,
            json!({ "items": [1], "metadata": { "continue": "same" } }).to_string(),
        )
    });
    let mut pages = 0;
    let all = fake.kube.each("/x", &mut |_| pages += 1);
    assert!(matches!(all, Err(KubeError::Endless(_))));
    assert_eq!(pages, 2);
    let fake = Fake::start(|_, _, _| {
        (
            200,
            json!({ "metadata": { "continue": "x".repeat(1 << 20) } }).to_string(),
        )
    });
    assert!(
        matches!(fake.kube.each("/x", &mut |_| {}), Err(KubeError::Endless(path)) if path == "/x")
    );
}

#[test]
fn very_large_leases_keep_no_list_from_being_read() {
    let fake = Fake::start(|_, path, _| {
        let Some((_, next)) = path.split_once("?limit=1&continue=") else {
            return (200, " ".repeat(MAX_BODY + 1));
        };
        let next = if next.is_empty() { "1" } else { "" };
        let lease = lease_object(&"<".repeat(2 * MAX_TEXT));
        let deleted =
            json!({ "metadata": { "name": "w9", "deletionTimestamp": "2026-01-01T00:00:00Z" } });
        let page = json!({ "items": [lease, deleted], "metadata": { "continue": next } });
        (200, page.to_string())
    });
    let leases = fake.kube.leases_in_pages("kube-node-lease").unwrap();
    let holders = leases
        .into_iter()
        .map(|(_, lease)| lease.holder.unwrap().len());
    assert_eq!(holders.collect::<Vec<_>>(), [MAX_TEXT; 2]);
}

#[test]
fn a_huge_refusal_is_not_parsed() {
    let fake = Fake::start(|_, _, _| {
        let numbers = vec![0; LONGEST_REFUSAL];
        let refusal = json!({ "reason": "Parsed", "details": numbers });
        (503, refusal.to_string())
    });
    let refusal = fake.kube.text("/apis/metrics.k8s.io/v1").unwrap_err();
    assert!(matches!(refusal, KubeError::Status { code: 503, reason, .. } if reason.is_empty()));
}

#[test]
fn the_pod_of_a_worker_does_not_answer_for_another_node() {
    let fake = Fake::start(|_, path, _| match path {
        "/pod" => (200, json!({ "spec": { "nodeName": "w1" } }).to_string()),
        "/gone" => status(404, "NotFound"),
        _ => (200, "line".to_owned()),
    });
    let line = |pod, node| fake.kube.log_line(pod, node).unwrap();
    assert_eq!(line("/pod", "w1").as_deref(), Some("line"));
    assert_eq!([line("/pod", "cp1"), line("/gone", "w1")], [None, None]);
}

#[test]
fn reads_leases() {
    let fake = Fake::start(|_, path, _| {
        (
            200,
            match path.rsplit('/').next().unwrap() {
                "leases" => json!({ "items": [lease_object("a"), lease_object("")] }).to_string(),
                "bare" => json!({ "metadata": { "resourceVersion": "1" } }).to_string(),
                "odd" => "{}".to_owned(),
                "gone" => return status(404, "NotFound"),
                _ => lease_object("node_1").to_string(),
            },
        )
    });
    let lease = fake
        .kube
        .lease("kube-system", "kube-scheduler")
        .unwrap()
        .unwrap();
    let want = Lease {
        acquired: Some("2025-12-31T00:00:00.000000Z".to_owned()),
        holder: Some("node_1".to_owned()),
        renewed: Some("2026-01-01T00:00:00.123456Z".to_owned()),
        transitions: 4,
        seconds: 15,
        version: "77".to_owned(),
    };
    assert_eq!(lease, want);
    let path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    assert_eq!(fake.asked(), [format!("GET {path}/kube-scheduler ")]);
    assert_eq!(fake.kube.lease("kube-system", "gone").unwrap(), None);
    let bare = fake.kube.lease("kube-system", "bare").unwrap().unwrap();
    assert_eq!((bare.holder, bare.seconds), (None, 0));
    assert!(fake.kube.lease("kube-system", "odd").is_err());
    let all = fake.kube.leases("kube-system").unwrap();
    let holders: Vec<_> = all
        .iter()
        .map(|(name, lease)| (name.as_str(), lease.holder.as_deref()))
        .collect();
    assert_eq!(
        holders,
        [("kube-scheduler", Some("a")), ("kube-scheduler", None)]
    );
    for bad in ["", "..", "a/b", "a?b", "a b", "a%2fb"] {
        assert!(
            matches!(
                fake.kube.lease("kube-system", bad),
                Err(KubeError::Name { .. })
            ),
            "{bad}"
        );
        assert!(
            matches!(fake.kube.leases(bad), Err(KubeError::Name { .. })),
            "{bad}"
        );
    }
}

#[test]
fn clears_only_an_unchanged_lease() {
    let fake = Fake::start(|_, path, _| match path.rsplit('/').next().unwrap() {
        "changed" => status(409, "Conflict"),
        "gone" => status(404, "NotFound"),
        "forbidden" => status(403, "Forbidden"),
        _ => (200, lease_object("").to_string()),
    });
    let lease = Lease::read(&lease_object("a"), "").unwrap();
    let clear = |name: &str| fake.kube.clear_holder("kube-system", name, &lease);
    assert!(clear("kube-scheduler").unwrap());
    let path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler";
    let change = r#"{"metadata":{"resourceVersion":"77"},"spec":{"holderIdentity":""}}"#;
    assert_eq!(fake.asked(), [format!("PATCH {path} {change}")]);
    assert!(!clear("changed").unwrap());
    assert!(!clear("gone").unwrap());
    assert_eq!(clear("forbidden").unwrap_err().code(), Some(403));
}

/// An API server with one `ConfigMap`. If `forgetful`, it stores the object without its data.
fn config_map(kept: Option<Value>, forgetful: bool) -> Fake {
    let stored = Mutex::new(kept);
    Fake::start(move |method, _, body| {
        let mut stored = stored.lock().unwrap();
        match method {
            "POST" if stored.is_some() => return status(409, "AlreadyExists"),
            "POST" | "PUT" => {
                let mut object: Value = serde_json::from_str(body).unwrap();
                if forgetful {
                    object["metadata"]["annotations"] = json!({});
                }
                *stored = Some(object);
            },
            "DELETE" => return (200, json!({ "was": stored.take() }).to_string()),
            _ => {},
        }
        match &*stored {
            Some(object) => (200, object.to_string()),
            None => status(404, "NotFound"),
        }
    })
}

#[test]
fn round_trip_leaves_no_object() {
    let methods = |fake: &Fake| -> Vec<String> {
        let word = |line: &String| line.split(' ').next().unwrap().to_owned();
        fake.asked().iter().map(word).collect()
    };
    let trip = |fake: &Fake| {
        fake.kube
            .round_trip(Probe::ConfigMap, "rescue-kit-check", "v\"1")
    };
    let fake = config_map(None, false);
    trip(&fake).unwrap();
    assert_eq!(methods(&fake), ["POST", "GET", "DELETE"]);

    let left = json!({ "metadata": { "labels": { OWNER_LABEL.0: OWNER_LABEL.1 } } });
    let fake = config_map(Some(left), false);
    trip(&fake).unwrap();
    assert_eq!(
        methods(&fake),
        ["POST", "GET", "DELETE", "POST", "GET", "DELETE"]
    );

    let fake = config_map(Some(json!({ "data": { "theirs": "x" } })), false);
    assert_eq!(trip(&fake).unwrap_err().code(), Some(409));
    assert_eq!(methods(&fake), ["POST", "GET"]);

    let fake = config_map(None, true);
    assert!(matches!(trip(&fake), Err(KubeError::NotKept { .. })));
    assert_eq!(methods(&fake), ["POST", "GET", "DELETE"]);
}

#[test]
fn detects_accepted_credentials_without_a_review() {
    let accepted = |review: (u16, String), api: (u16, &'static str)| {
        let fake = Fake::start(move |method, _, _| match method {
            "POST" => review.clone(),
            _ => status(api.0, api.1),
        });
        fake.kube.accepts_us().map_err(|error| error.code())
    };
    let user = json!({ "status": { "userInfo": { "username": "jane" } } }).to_string();
    assert_eq!(accepted((201, user), (0, "")), Ok(Some("jane".to_owned())));
    // Kubernetes before 1.28 does not have this review.
    let none = || status(404, "NotFound");
    assert_eq!(accepted(none(), (403, "Forbidden")), Ok(None));
    assert_eq!(accepted(none(), (401, "Unauthorized")), Err(Some(401)));
    // RBAC forbids the review to a known user. An anonymous user gets the same status, but is not accepted.
    assert_eq!(accepted(status(403, "Forbidden"), (0, "")), Ok(None));
    let anonymous = json!({ "message": "User \"system:anonymous\" cannot create" }).to_string();
    assert_eq!(accepted((403, anonymous), (0, "")), Err(Some(403)));
    assert_eq!(
        accepted(status(401, "Unauthorized"), (0, "")),
        Err(Some(401))
    );
}

#[test]
fn requests_a_token_with_expiry() {
    let fake = Fake::start(|_, _, _| {
        let status = json!({ "token": "a.b.c", "expirationTimestamp": "2026-11-22T08:15:43Z" });
        (201, json!({ "status": status }).to_string())
    });
    let (token, end) = fake.kube.token("kube-system", "robot", 600).unwrap();
    assert_eq!(
        (token.expose(), end.to_string().as_str()),
        ("a.b.c", "2026-11-22T08:15:43Z")
    );
    let asked = &fake.asked()[0];
    let path = "POST /api/v1/namespaces/kube-system/serviceaccounts/robot/token {";
    assert!(
        asked.starts_with(path) && asked.contains("\"expirationSeconds\":600"),
        "{asked}"
    );
    assert!(matches!(
        fake.kube.token("kube-system", "a/b", 600),
        Err(KubeError::Name { .. })
    ));
    let fake = Fake::start(|_, _, _| (201, json!({ "status": { "token": "a b" } }).to_string()));
    let Err(error) = fake.kube.token("kube-system", "robot", 600) else {
        panic!("that is no token");
    };
    assert!(error.to_string().ends_with("it has no token"), "{error}");
}

#[test]
fn reads_the_token_of_a_secret() {
    let token_in = |data: Value| {
        let fake = Fake::start(move |_, _, _| (200, json!({ "data": data }).to_string()));
        let found = fake
            .kube
            .token_in("/api/v1/namespaces/kube-system/secrets/a");
        found
            .map(|token| token.map(|token| token.expose().to_owned()))
            .ok()
    };
    assert_eq!(token_in(Value::Null), Some(None));
    assert_eq!(
        token_in(json!({ "token": "YS5iLmM=" })),
        Some(Some("a.b.c".to_owned()))
    );
    assert_eq!(token_in(json!({ "token": "!" })), None);
    assert_eq!(token_in(json!({ "token": "YSBi" })), None);
}

#[test]
fn checks_permissions_and_creates_from_manifests() {
    let fake = Fake::start(|_, path, body| {
        if !path.ends_with("selfsubjectaccessreviews") {
            return (201, "{}".to_owned());
        }
        let may = body.contains("\"subresource\":\"token\"");
        (201, json!({ "status": { "allowed": may } }).to_string())
    });
    assert!(
        fake.kube
            .may("create", "", "serviceaccounts/token", "kube-system")
            .unwrap()
    );
    assert!(
        !fake
            .kube
            .may("create", "", "serviceaccounts", "kube-system")
            .unwrap()
    );
    fake.asked();
    fake.kube
        .create_from("/api/v1/things", "kind: Thing\n")
        .unwrap();
    assert_eq!(fake.asked(), ["POST /api/v1/things kind: Thing\n"]);
    let fake = Fake::start(|_, _, _| status(404, "NotFound"));
    assert_eq!(fake.kube.role("view").unwrap(), None);
}

#[test]
fn brackets_in_strings_are_no_objects() {
    assert_eq!(objects(br#"{"a": "{\"[\\", "b": [{}]}"#), 3);
}

#[test]
fn a_lease_with_unreadable_fields_keeps_no_list_from_being_read() {
    let fake = Fake::start(|_, _, _| {
        let deep = format!(r#"{}"]\"}}"{}"#, r#"{"f:a":"#.repeat(500), "}".repeat(500));
        let mut lease = lease_object("w1");
        lease["metadata"]["managedFields"] = json!([{ "fieldsV1": "DEEP" }]);
        let list = json!({ "items": [lease, lease] }).to_string();
        (200, list.replace("\"DEEP\"", &deep))
    });
    let leases = fake.kube.leases("kube-node-lease").unwrap();
    assert_eq!(leases[1].1.holder.as_deref(), Some("w1"));
    let mut odd = b"{\"fieldsV1\": {\"f:\xff\": {}}, \"a\": {\"b\": 1}}".to_vec();
    empty_managed_fields(&mut odd);
    let read: Value = serde_json::from_slice(&odd).unwrap();
    assert_eq!(read, json!({ "fieldsV1": {}, "a": { "b": 1 } }));
}
