//! A client for the Kubernetes API: readiness, identity, objects and leases.

mod account;
mod stored;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use crate::host::https::{Client, HttpsError, Response};
use crate::pki::name::is_object_name;

pub use stored::stored_uid;

/// In characters, for error messages and the fields of a lease.
const MAX_TEXT: usize = 1024;

/// How much of a refusal is parsed. An aggregated API can send any JSON, which takes up to 100 times as much memory.
const LONGEST_REFUSAL: usize = 256 << 10;

/// The label on objects that rescue-kit creates.
const OWNER_LABEL: (&str, &str) = ("app.kubernetes.io/managed-by", "rescue-kit");

/// Why a request to the API server failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KubeError {
    #[error("the answer to {0} is too long")]
    TooLong(String),
    #[error("the pages of {0} do not end")]
    Endless(String),
    #[error(transparent)]
    Https(#[from] HttpsError),
    #[error("the API refused {path} with {code} {reason}: {message}")]
    Status {
        path: String,
        code: u16,
        /// Such as `Forbidden`; empty if the API server gives none.
        reason: String,
        /// The API server's message, at most a kilobyte.
        message: String,
    },
    #[error("the API's answer for {path} is malformed: {why}")]
    Malformed { path: String, why: &'static str },
    #[error("`{}` is not a valid object name", .name.escape_default())]
    Name {
        /// At most 256 characters.
        name: String,
    },
    /// The API server returned another value than was written.
    #[error("the API returned another value for {path} than was written")]
    NotKept { path: String },
}

impl KubeError {
    /// The HTTP status, if the API server refused the request.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Status { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the API server took the request, and then let it wait or refused it for its load.
    pub fn may_be_throttled(&self) -> bool {
        matches!(
            self,
            Self::Status { code: 429, .. } | Self::Https(HttpsError::Unanswered(_))
        )
    }
}

/// A lease (`coordination.k8s.io/v1`), which names the leader of a component.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Lease {
    /// `None` if the lease is free.
    pub holder: Option<String>,
    /// The time of the last renewal: RFC 3339 with microseconds.
    pub renewed: Option<String>,
    /// When the holder took it, in the same format and by the same clock.
    pub acquired: Option<String>,
    /// How often the holder has changed.
    pub transitions: u64,
    /// How many seconds after the last renewal another instance may take the lease.
    pub seconds: u64,
    /// `metadata.resourceVersion`.
    pub version: String,
}

/// The object that [`Kube::round_trip`] writes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Probe {
    /// A `ConfigMap` in `kube-system`. Webhooks, policies and quotas may refuse it.
    ConfigMap,
    /// A webhook configuration without webhooks, which does nothing. The API server asks no webhook and no policy about such an
    /// object (kubernetes/kubernetes, `staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/predicates/rules/rules.go`), and
    /// quotas do not count it.
    Exempt,
}

impl Probe {
    /// The path of the collection, the API version and the kind.
    fn parts(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::ConfigMap => (
                "/api/v1/namespaces/kube-system/configmaps",
                "v1",
                "ConfigMap",
            ),
            Self::Exempt => (
                "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
                "admissionregistration.k8s.io/v1",
                "ValidatingWebhookConfiguration",
            ),
        }
    }
}

/// The token for the next page has the name of an object, which can be longer than a URL may be.
const LONGEST_TOKEN: usize = 8 << 10;

/// How long to read the pages of one list.
const LISTING: Duration = Duration::from_secs(120);

/// How many objects [`Kube::each`] requests at once.
const PAGE: usize = 64;

/// The annotation that [`Kube::round_trip`] writes.
const VALUE: &str = "rescue-kit/value";

/// How many objects and lists an answer may have. Each takes up to 700 bytes of memory, and a worker can store millions.
const MOST_OBJECTS: usize = 400_000;

/// A part of a collection.
#[derive(Deserialize)]
struct Page<T> {
    items: Option<Vec<T>>,
    #[serde(default)]
    metadata: Value,
}

/// A client of one API server.
#[derive(Clone)]
pub struct Kube {
    client: Client,
    /// The longest answer that is parsed, in bytes.
    most: usize,
}

impl Kube {
    /// Does not connect yet.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            most: usize::MAX,
        }
    }

    /// The checks of `/readyz`, and whether each passes. The API server is ready if all pass.
    ///
    /// Anonymous clients may read `/readyz`, so an answer does not prove that client certificates are accepted.
    pub fn readyz(&self) -> Result<Vec<(String, bool)>, KubeError> {
        let path = "/readyz?verbose";
        let response = self.client.request("GET", path, None, None)?;
        let checks = checks(&String::from_utf8_lossy(&response.body));
        let failing = response.status == 500 && !checks.is_empty();
        if failing || is_success(&response) {
            return Ok(checks);
        }
        Err(refusal(path, &response))
    }

    /// The client's user name and groups (`SelfSubjectReview`, Kubernetes 1.28 and newer). An answer proves that the API server
    /// accepts the credential. The request needs no permission and stores nothing.
    pub fn who_am_i(&self) -> Result<(String, Vec<String>), KubeError> {
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        let review = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "SelfSubjectReview",
            "metadata": {},
        });
        let answer = self.create(path, &review)?;
        let user = &answer["status"]["userInfo"];
        let name = user["username"]
            .as_str()
            .ok_or_else(|| KubeError::Malformed {
                path: path.to_owned(),
                why: "it has no user name",
            })?;
        let groups = user["groups"].as_array().map_or(&[][..], Vec::as_slice);
        let groups = groups
            .iter()
            .filter_map(|group| Some(group.as_str()?.to_owned()));
        Ok((name.to_owned(), groups.collect()))
    }

    /// Reads an object or a list.
    pub fn get(&self, path: &str) -> Result<Value, KubeError> {
        self.ask("GET", path, None, None)
    }

    /// Shows all objects of a collection, page by page: together, they can be larger than the longest answer.
    pub fn each(&self, path: &str, see: &mut dyn FnMut(&Value)) -> Result<(), KubeError> {
        self.pages(path, MOST_OBJECTS, see)
    }

    /// As [`Self::each`], but reads only the fields of `T`. So the objects may have any number of others.
    pub fn each_as<T: DeserializeOwned>(
        &self,
        path: &str,
        see: &mut dyn FnMut(&T),
    ) -> Result<(), KubeError> {
        self.pages(path, usize::MAX, see)
    }

    fn pages<T: DeserializeOwned>(
        &self,
        path: &str,
        most_objects: usize,
        see: &mut dyn FnMut(&T),
    ) -> Result<(), KubeError> {
        let join = if path.contains('?') { '&' } else { '?' };
        let (mut next, mut limit) = (String::new(), PAGE);
        let (end, mut tokens) = (Instant::now() + LISTING, BTreeSet::new());
        while Instant::now() < end {
            let path = format!("{path}{join}limit={limit}&continue={next}");
            let page = self
                .client
                .request("GET", &path, None, None)
                .map_err(KubeError::from);
            let page = page.and_then(|response| self.parse(&path, response, most_objects));
            if let Err(KubeError::Https(HttpsError::TooLarge { .. }) | KubeError::TooLong(_)) = page
                && limit > 1
            {
                limit = 1;
                continue;
            }
            let page: Page<T> = page?;
            page.items.iter().flatten().for_each(&mut *see);
            match page.metadata["continue"].as_str() {
                None | Some("") => return Ok(()),
                Some(token) if token.len() <= LONGEST_TOKEN && tokens.insert(token.to_owned()) => {
                    token.clone_into(&mut next);
                },
                // A token repeats behind names that are not UTF-8, which a worker can give to its requests (seen with Kubernetes 1.37).
                Some(_) => break,
            }
            limit = PAGE.min(2 * limit);
        }
        Err(KubeError::Endless(path.to_owned()))
    }

    /// Creates an object in the collection at `path`, and returns the stored object.
    pub fn create(&self, path: &str, object: &Value) -> Result<Value, KubeError> {
        self.ask("POST", path, Some("application/json"), Some(object))
    }

    /// Applies a JSON merge patch (RFC 7396), and returns the stored object. If the patch has a `metadata.resourceVersion`, it
    /// must be the current one.
    pub fn merge_patch(&self, path: &str, change: &Value) -> Result<Value, KubeError> {
        let kind = "application/merge-patch+json";
        self.ask("PATCH", path, Some(kind), Some(change))
    }

    /// Replaces an object, and returns the stored object.
    pub fn replace(&self, path: &str, object: &Value) -> Result<Value, KubeError> {
        self.ask("PUT", path, Some("application/json"), Some(object))
    }

    /// Returns `false` if the object does not exist.
    pub fn delete(&self, path: &str) -> Result<bool, KubeError> {
        none_if(404, self.ask("DELETE", path, None, None)).map(|gone| gone.is_some())
    }

    /// Reads text, such as logs or metrics. Replaces malformed UTF-8.
    pub fn text(&self, path: &str) -> Result<String, KubeError> {
        let response = self.client.request("GET", path, None, None)?;
        if !is_success(&response) {
            return Err(refusal(path, &response));
        }
        Ok(String::from_utf8_lossy(&response.body).into_owned())
    }

    /// The last line in the log of a pod; `None` if `node` has no such pod. Any worker can make a mirror pod with the name of another's.
    pub fn log_line(&self, pod: &str, node: &str) -> Result<Option<String>, KubeError> {
        if none_if(404, self.get(pod))?.is_none_or(|found| found["spec"]["nodeName"] != node) {
            return Ok(None);
        }
        none_if(
            404,
            self.text(&format!("{pod}/log?tailLines=1&limitBytes=512")),
        )
    }

    /// `None` if the lease does not exist.
    pub fn lease(&self, namespace: &str, name: &str) -> Result<Option<Lease>, KubeError> {
        let path = lease_path(namespace, name)?;
        match none_if(404, self.get(&path))? {
            Some(object) => Lease::read(&object, &path).map(Some),
            None => Ok(None),
        }
    }

    /// All leases of a namespace with their names, if one answer can hold them.
    pub fn leases(&self, namespace: &str) -> Result<Vec<(String, Lease)>, KubeError> {
        let path = format!("{LEASES}/{}/leases", segment(namespace)?);
        let list = self.get(&path)?;
        let items = list["items"]
            .as_array()
            .ok_or_else(|| KubeError::Malformed {
                path: path.clone(),
                why: "it is not a list",
            })?;
        items.iter().map(|item| Lease::named(item, &path)).collect()
    }

    /// The same however large they are. Each node chooses the size of its own, and so the time that this takes.
    pub fn leases_in_pages(&self, namespace: &str) -> Result<Vec<(String, Lease)>, KubeError> {
        let path = format!("{LEASES}/{}/leases", segment(namespace)?);
        let mut leases = Vec::new();
        self.each(&path, &mut |item| {
            // With a finalizer, a node can keep its lease after the operator has deleted it.
            if item["metadata"]["deletionTimestamp"].is_null() {
                leases.push(Lease::named(item, &path));
            }
        })?;
        leases.into_iter().collect()
    }

    /// Removes the holder of a lease, so that another instance need not wait until the lease expires. Returns `false` if the
    /// lease has changed since `lease` was read, or does not exist.
    pub fn clear_holder(
        &self,
        namespace: &str,
        name: &str,
        lease: &Lease,
    ) -> Result<bool, KubeError> {
        let path = lease_path(namespace, name)?;
        let change = json!({
            "metadata": { "resourceVersion": lease.version },
            "spec": { "holderIdentity": "" },
        });
        let patched = none_if(409, self.merge_patch(&path, &change));
        match patched {
            Err(error) if error.code() == Some(404) => Ok(false),
            other => other.map(|stored| stored.is_some()),
        }
    }

    /// Whether the API server lets this client do everything. Every client may ask this.
    pub fn is_administrator(&self) -> Result<bool, KubeError> {
        let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": { "resourceAttributes": { "verb": "*", "group": "*", "resource": "*" } },
        });
        let answer = self.create(path, &review)?;
        Ok(answer["status"]["allowed"] == true)
    }

    /// Writes `value` to a small object, reads it and deletes it. This proves that the API server can write to etcd.
    ///
    /// Replaces an object that an earlier run left behind, but none that another program created.
    pub fn round_trip(&self, kind: Probe, name: &str, value: &str) -> Result<(), KubeError> {
        let (all, version, kind) = kind.parts();
        let path = format!("{all}/{}", segment(name)?);
        let object = json!({
            "apiVersion": version,
            "kind": kind,
            "metadata": {
                "name": name,
                "labels": { OWNER_LABEL.0: OWNER_LABEL.1 },
                "annotations": { VALUE: value },
            },
        });
        match self.create(all, &object) {
            Err(error) if error.code() == Some(409) => {
                let old = self.get(&path)?;
                if old["metadata"]["labels"][OWNER_LABEL.0] != OWNER_LABEL.1 {
                    return Err(error);
                }
                self.delete(&path)?;
                self.create(all, &object)?;
            },
            other => {
                other?;
            },
        }
        let read = self.get(&path);
        // Delete the object even if it could not be read.
        let deleted = self.delete(&path);
        if read?["metadata"]["annotations"][VALUE] != value {
            return Err(KubeError::NotKept { path });
        }
        deleted.map(|_| ())
    }

    fn ask(
        &self,
        method: &str,
        path: &str,
        kind: Option<&str>,
        object: Option<&Value>,
    ) -> Result<Value, KubeError> {
        let body = object.map(Value::to_string);
        self.send(method, path, kind, body.as_ref().map(String::as_bytes))
    }

    fn send(
        &self,
        method: &str,
        path: &str,
        kind: Option<&str>,
        body: Option<&[u8]>,
    ) -> Result<Value, KubeError> {
        let response = self.client.request(method, path, kind, body)?;
        self.parse(path, response, MOST_OBJECTS)
    }

    fn parse<T: DeserializeOwned>(
        &self,
        path: &str,
        response: Response,
        most_objects: usize,
    ) -> Result<T, KubeError> {
        if response.body.len() > self.most || objects(&response.body) > most_objects {
            return Err(KubeError::TooLong(path.to_owned()));
        }
        if !is_success(&response) {
            return Err(refusal(path, &response));
        }
        // The response may contain a token.
        let mut body = Zeroizing::new(response.body);
        // Only if need be: an object that is written back would lose them.
        let parsed = serde_json::from_slice(&body).or_else(|_| {
            empty_managed_fields(&mut body);
            serde_json::from_slice(&body)
        });
        parsed.map_err(|_| KubeError::Malformed {
            path: path.to_owned(),
            why: "it is not JSON",
        })
    }
}

/// The places of the brackets of JSON, and whether each opens. Any tenant can write brackets into strings, too.
fn brackets(json: &[u8]) -> impl Iterator<Item = (usize, bool)> {
    let (mut is_string, mut is_escaped) = (false, false);
    json.iter().enumerate().filter_map(move |(at, byte)| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_string = !is_string,
            b'{' | b'[' if !is_string => return Some((at, true)),
            b'}' | b']' if !is_string => return Some((at, false)),
            _ => {},
        }
        None
    })
}

/// Counts the objects and arrays of JSON.
fn objects(json: &[u8]) -> usize {
    brackets(json).filter(|(_, opens)| *opens).count()
}

/// Empties the `fieldsV1` of all `managedFields`. The API returns them as a client wrote them, so a worker can make a whole list unreadable
/// by their depth, or by bytes that are not UTF-8.
fn empty_managed_fields(json: &mut [u8]) {
    let (mut depth, mut start, mut found) = (0_usize, 0, Vec::new());
    for (at, opens) in brackets(json) {
        match (depth, opens) {
            (0, true) if json[..at].trim_ascii_end().ends_with(br#""fieldsV1":"#) => {
                (depth, start) = (1, at + 1);
            },
            (0, _) => {},
            (_, true) => depth += 1,
            (1, false) => {
                depth = 0;
                found.push(start..at);
            },
            (_, false) => depth -= 1,
        }
    }
    for inside in found {
        json[inside].fill(b' ');
    }
}

impl Lease {
    fn named(object: &Value, path: &str) -> Result<(String, Self), KubeError> {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        Ok((name.to_owned(), Self::read(object, path)?))
    }

    fn read(object: &Value, path: &str) -> Result<Self, KubeError> {
        let malformed = |why| KubeError::Malformed {
            path: path.to_owned(),
            why,
        };
        let version = object["metadata"]["resourceVersion"].as_str();
        let version = version.filter(|version| !version.is_empty());
        let nothing = Map::new();
        let spec = object["spec"].as_object().unwrap_or(&nothing);
        let text = |field| {
            let text = spec.get(field).and_then(Value::as_str);
            let text = text.filter(|text| !text.is_empty())?;
            Some(text.chars().take(MAX_TEXT).collect())
        };
        let number = |field| spec.get(field).and_then(Value::as_u64).unwrap_or(0);
        Ok(Self {
            holder: text("holderIdentity"),
            renewed: text("renewTime"),
            acquired: text("acquireTime"),
            transitions: number("leaseTransitions"),
            seconds: number("leaseDurationSeconds"),
            version: version
                .ok_or_else(|| malformed("it has no resourceVersion"))?
                .to_owned(),
        })
    }
}

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces";

fn lease_path(namespace: &str, name: &str) -> Result<String, KubeError> {
    let (namespace, name) = (segment(namespace)?, segment(name)?);
    Ok(format!("{LEASES}/{namespace}/leases/{name}"))
}

/// Checks that a name can be part of a path.
pub(super) fn segment(name: &str) -> Result<&str, KubeError> {
    if is_object_name(name) {
        return Ok(name);
    }
    Err(KubeError::Name {
        name: name.chars().take(256).collect(),
    })
}

/// Parses lines such as `[+]ping ok` and `[-]etcd failed: reason withheld` (`apiserver/pkg/server/healthz`).
fn checks(text: &str) -> Vec<(String, bool)> {
    let check = |line: &str| {
        let passes = match line.get(..3)? {
            "[+]" => true,
            "[-]" => false,
            _ => return None,
        };
        let name = line[3..].split(' ').next().unwrap_or_default();
        Some((name.to_owned(), passes))
    };
    text.lines().filter_map(check).collect()
}

fn is_success(response: &Response) -> bool {
    (200..300).contains(&response.status)
}

/// Turns the refusal with this status into `None`.
fn none_if<T>(code: u16, answer: Result<T, KubeError>) -> Result<Option<T>, KubeError> {
    match answer {
        Err(error) if error.code() == Some(code) => Ok(None),
        other => other.map(Some),
    }
}

/// Takes the message from the `Status` object, or else the response text.
fn refusal(path: &str, response: &Response) -> KubeError {
    let bounded = |text: &str| text.trim().chars().take(MAX_TEXT).collect::<String>();
    let body = &response.body[..response.body.len().min(LONGEST_REFUSAL)];
    let status: Value = serde_json::from_slice(body).unwrap_or_default();
    let said = |field: &str| status[field].as_str().map(bounded);
    let text = || bounded(&String::from_utf8_lossy(body));
    KubeError::Status {
        path: path.to_owned(),
        code: response.status,
        reason: said("reason").unwrap_or_default(),
        message: said("message").unwrap_or_else(text),
    }
}

#[cfg(test)]
mod tests;
