//! Checks permissions, and gets tokens of service accounts.

use serde_json::{Value, json};

use super::{Kube, KubeError, none_if, segment};
use crate::pki::token::Token;
use crate::pki::utc::Utc;

const REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";

impl Kube {
    /// Whether the API server accepts the client's credential. Returns the user name if the API server reports it, which needs
    /// Kubernetes 1.28.
    ///
    /// A refusal with status 401 means that the API server does not accept the credential.
    pub fn accepts_us(&self) -> Result<Option<String>, KubeError> {
        // A user's kubeconfig names any server, and parsed JSON takes sixty times its size.
        let brief = Self {
            most: 256 << 10,
            ..self.clone()
        };
        match brief.who_am_i() {
            Ok((name, _)) => Ok(Some(name)),
            // RBAC forbids the review to a known user. By default, every authenticated user may create it.
            Err(KubeError::Status {
                code: 403, message, ..
            }) if !message.contains("system:anonymous") => Ok(None),
            Err(error) if error.code() == Some(404) => match brief.get("/api") {
                Err(error) if error.code() != Some(403) => Err(error),
                _ => Ok(None),
            },
            Err(error) => Err(error),
        }
    }

    /// Whether the client has a permission (`SelfSubjectAccessReview`). `resource` is a plural and may end in `/` and a
    /// subresource. An empty `namespace` means all namespaces.
    pub fn may(
        &self,
        verb: &str,
        group: &str,
        resource: &str,
        namespace: &str,
    ) -> Result<bool, KubeError> {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": { "resourceAttributes": {
                "verb": verb,
                "group": group,
                "resource": resource,
                "subresource": subresource,
                "namespace": namespace,
            } },
        });
        let answer = self.create(REVIEWS, &review)?;
        Ok(answer["status"]["allowed"] == true)
    }

    /// The `ClusterRole` with this name; `None` if there is none.
    pub fn role(&self, name: &str) -> Result<Option<Value>, KubeError> {
        let path = format!("{ROLES}/{}", segment(name)?);
        none_if(404, self.get(&path))
    }

    /// Requests a token for a service account (`TokenRequest`). Returns the token and its expiry, which the API server may set
    /// earlier than requested. The token becomes invalid when the account is deleted.
    pub fn token(
        &self,
        namespace: &str,
        account: &str,
        seconds: i64,
    ) -> Result<(Token, Utc), KubeError> {
        let (namespace, account) = (segment(namespace)?, segment(account)?);
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
        let request = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenRequest",
            "spec": { "expirationSeconds": seconds },
        });
        let answer = self.create(&path, &request)?;
        let status = &answer["status"];
        let token = status["token"].as_str().and_then(Token::new);
        let end = status["expirationTimestamp"].as_str().and_then(Utc::parse);
        token.zip(end).ok_or(KubeError::Malformed {
            path,
            why: "it has no token",
        })
    }

    /// The token in a Secret of the type `kubernetes.io/service-account-token`. `None` until the controller manager has added
    /// it.
    pub fn token_in(&self, secret: &str) -> Result<Option<Token>, KubeError> {
        use base64::Engine as _;
        use base64::engine::general_purpose::STANDARD;
        let object = self.get(secret)?;
        let Some(packed) = object["data"]["token"].as_str() else {
            return Ok(None);
        };
        let text = STANDARD.decode(packed).map(zeroize::Zeroizing::new).ok();
        let token = text
            .as_ref()
            .and_then(|text| std::str::from_utf8(text).ok());
        let token = token.and_then(Token::new);
        token.map(Some).ok_or_else(|| KubeError::Malformed {
            path: secret.to_owned(),
            why: "its token is malformed",
        })
    }

    /// Creates an object from a YAML manifest in the collection at `path`, and returns the stored object.
    pub fn create_from(&self, path: &str, manifest: &str) -> Result<Value, KubeError> {
        self.send(
            "POST",
            path,
            Some("application/yaml"),
            Some(manifest.as_bytes()),
        )
    }
}
