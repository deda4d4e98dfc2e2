//! Temporary access to the API server: the grant that is recorded, and the Kubernetes objects that are created for it.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::node::template;
use crate::pki::utc::Utc;

/// The user name in a break-glass certificate, followed by the run's name.
pub const USER: &str = "rescue-kit:break-glass:";
/// The name of a break-glass service account, followed by the run's name in lower case.
const ACCOUNT: &str = "rescue-kit-break-glass-";
/// The namespace of the service account. It exists in every cluster, and those who can use its accounts are administrators
/// anyway.
pub const NAMESPACE: &str = "kube-system";

const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const ACCOUNTS: &str = "/api/v1/namespaces/kube-system/serviceaccounts";
const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";

/// Temporary access as it is recorded. Contains no secret.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Grant {
    pub kind: Kind,
    /// The user name that the API server sees.
    pub user: String,
    /// The groups in the certificate or token.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The `ClusterRole` that was bound to the user, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// When the certificate or token expires; `None` if it does not.
    pub not_after: Option<Utc>,
    /// The API paths of the objects that are created for the access, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<String>,
    /// The kubeconfig that is written on the machine that runs rescue-kit; `None` if it was printed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubeconfig: Option<PathBuf>,
}

/// The kind of credential that gives the access.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A short-lived token of a new service account.
    Account,
    /// A client certificate without groups, and a binding for its user.
    Certificate,
    /// A token of an existing service account, signed with the cluster's own key.
    Minted,
    /// A token in a Secret, for a new service account. It does not expire.
    Secret,
    /// A client certificate for a user, with the requested groups.
    User,
}

impl Kind {
    /// The credential in words, for messages.
    pub fn word(self) -> &'static str {
        match self {
            Self::Account => "a ServiceAccount's token",
            Self::Certificate | Self::User => "a client certificate",
            Self::Minted => "a token signed with the cluster's key",
            Self::Secret => "a token in a Secret",
        }
    }
}

/// A grant that was not revoked, with the run that created it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct ActiveGrant {
    /// The name of the run, which `revoke` takes.
    pub run: String,
    #[serde(flatten)]
    pub grant: Grant,
    /// Whether the access was seen to work. If not, only some of its objects may exist.
    pub tried: bool,
}

impl ActiveGrant {
    /// Whether the certificate or token has not expired.
    pub fn is_valid(&self, now: Utc) -> bool {
        self.grant.not_after.is_none_or(|end| now <= end)
    }

    /// The state of the grant in one sentence.
    pub fn text(&self, now: Utc) -> String {
        let Grant {
            user,
            role,
            not_after,
            ..
        } = &self.grant;
        let role = role
            .as_ref()
            .map_or_else(String::new, |role| format!(" with the role {role}"));
        let access = format!("break-glass access of {user}{role}");
        match not_after {
            _ if !self.tried => format!("{access} was started but not completed"),
            Some(end) if self.is_valid(now) => format!("{access} is valid until {end}"),
            Some(end) => {
                format!("{access} expired at {end}, but its objects still exist")
            },
            None => format!("{access} is valid until it is revoked"),
        }
    }
}

/// A Kubernetes object to create.
pub struct Manifest {
    /// The API path of its collection.
    pub collection: &'static str,
    pub name: String,
    pub text: String,
}

impl Manifest {
    /// The API path of the object.
    pub fn path(&self) -> String {
        format!("{}/{}", self.collection, self.name)
    }
}

/// What all objects of one grant contain.
#[derive(Clone, Copy)]
pub struct Terms<'a> {
    pub role: &'a str,
    /// The name of the run.
    pub run: &'a str,
    /// When the access expires; `None` if it does not.
    pub until: Option<Utc>,
}

impl Terms<'_> {
    /// The binding of the role to the user in a certificate.
    pub fn for_user(&self, user: &str) -> Manifest {
        let subject =
            format!("kind: User\n  apiGroup: rbac.authorization.k8s.io\n  name: \"{user}\"");
        self.binding(user, &subject)
    }

    /// The service account, the binding of the role to it, and with `secret` its token, in the order of creation.
    pub fn for_account(&self, secret: bool) -> Vec<Manifest> {
        let name = account(self.run);
        let subject = format!("kind: ServiceAccount\n  namespace: {NAMESPACE}\n  name: \"{name}\"");
        let mut all = vec![
            self.filled(ACCOUNTS, &name, template::ACCOUNT, ""),
            self.binding(&name, &subject),
        ];
        if secret {
            all.push(self.filled(SECRETS, &name, template::SECRET, ""));
        }
        all
    }

    fn binding(&self, name: &str, subject: &str) -> Manifest {
        self.filled(BINDINGS, name, template::BINDING, subject)
    }

    fn filled(&self, collection: &'static str, name: &str, text: &str, subject: &str) -> Manifest {
        let until = self
            .until
            .map_or_else(|| "it is revoked".to_owned(), |end| end.to_string());
        let placeholders = [
            ("name", name),
            ("role", self.role),
            ("run", self.run),
            ("until", &until),
            ("subject", subject),
        ];
        Manifest {
            collection,
            name: name.to_owned(),
            text: template::fill(text, &placeholders).to_string(),
        }
    }
}

/// The name of a run's service account.
pub fn account(run: &str) -> String {
    format!("{ACCOUNT}{}", run.to_lowercase())
}

/// The user name of a service account.
pub fn account_user(namespace: &str, name: &str) -> String {
    format!("system:serviceaccount:{namespace}:{name}")
}

/// Verb, API group and resource of something that a `ClusterRole` allows in all namespaces, for a test request.
pub fn first_right(role: &Value) -> Option<(String, String, String)> {
    let first = |rule: &Value, field: &str, any: &str| {
        let word = rule[field].as_array()?.first()?.as_str()?;
        Some(if word == "*" { any } else { word }.to_owned())
    };
    let rules = role["rules"].as_array()?.iter();
    let mut rules = rules.filter(|rule| rule["resourceNames"].is_null());
    rules.find_map(|rule| {
        let resource = first(rule, "resources", "pods")?;
        Some((
            first(rule, "verbs", "get")?,
            first(rule, "apiGroups", "")?,
            resource,
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_contain_user_role_run_and_expiry() {
        let terms = Terms {
            role: "system:aggregate-to-view",
            run: "20261122T081543Z-1f2e3d",
            until: Some(Utc::from_unix(0)),
        };
        let user = terms.for_user("rescue-kit:break-glass:20261122T081543Z-1f2e3d");
        assert!(
            user.path()
                .ends_with("rescue-kit:break-glass:20261122T081543Z-1f2e3d")
        );
        let lines = [
            "  name: \"system:aggregate-to-view\"",
            "- kind: User",
            "  name: \"rescue-kit:break-glass:20261122T081543Z-1f2e3d\"",
            "    rescue-kit/until: \"1970-01-01T00:00:00Z\"",
            "    app.kubernetes.io/managed-by: rescue-kit",
        ];
        for line in lines {
            assert!(
                user.text.lines().any(|l| l == line),
                "{line}\n{}",
                user.text
            );
        }
        let all = terms.for_account(true);
        let paths: Vec<String> = all.iter().map(Manifest::path).collect();
        let name = "rescue-kit-break-glass-20261122t081543z-1f2e3d";
        assert_eq!(paths[0], format!("{ACCOUNTS}/{name}"));
        assert_eq!(paths[2], format!("{SECRETS}/{name}"));
        // No placeholder is left.
        assert!(all.iter().all(|object| !object.text.contains('{')));
    }

    #[test]
    fn ignores_rules_for_named_resources() {
        let role = serde_json::json!({ "rules": [
            { "nonResourceURLs": ["*"], "verbs": ["*"] },
            { "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["a"], "verbs": ["get"] },
            { "apiGroups": ["*"], "resources": ["*"], "verbs": ["*"] },
        ] });
        let want = ["get", "", "pods"].map(str::to_owned);
        assert_eq!(first_right(&role), Some(want.into()));
        assert_eq!(first_right(&serde_json::json!({ "rules": null })), None);
    }
}
