//! Lists kubeconfigs: their users, their expiry, and whether the API server accepts them.

use serde::Serialize;

use crate::diagnose::defect::RenewBefore;
use crate::diagnose::defect::{self, Status};
use crate::pki::cert::Cert;
use crate::pki::name::printable;
use crate::pki::token::Claims;
use crate::pki::utc::Utc;

/// A kubeconfig's current context.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// The path on the node.
    pub path: String,
    pub context: Option<String>,
    pub server: Option<String>,
    /// The kind of credential.
    pub by: Option<Proof>,
    /// The user that the credential names.
    pub user: Option<String>,
    pub groups: Vec<String>,
    pub not_after: Option<Utc>,
    /// The remaining seconds of validity; negative after expiry.
    pub residual_seconds: Option<i64>,
    pub status: Status,
    pub defects: Vec<String>,
    /// Whether the API server accepts the credential.
    pub accepted: Acceptance,
}

/// The kind of credential in a kubeconfig.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Proof {
    Certificate,
    /// An exec plugin.
    Program,
    Token,
}

/// The API server's answer to a credential.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Acceptance {
    pub answer: Answer,
    /// The user that the API server reports.
    #[serde(rename = "as")]
    pub seen: Option<String>,
    /// Why it was rejected or not asked.
    pub why: Option<String>,
}

/// Whether the API server accepts a credential.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The API server rejects it.
    No,
    /// The API server was not asked, or did not answer.
    NotAsked,
    /// The API server accepts it.
    Yes,
}

impl Answer {
    /// The name in tables.
    pub fn word(self) -> &'static str {
        match self {
            Self::No => "no",
            Self::NotAsked => "not asked",
            Self::Yes => "yes",
        }
    }
}

impl Acceptance {
    /// The API server was not asked, or did not answer.
    pub fn unknown(why: impl Into<String>) -> Self {
        Self {
            answer: Answer::NotAsked,
            seen: None,
            why: Some(why.into()),
        }
    }
}

impl Row {
    /// A row with only the path filled in.
    pub fn new(path: String) -> Self {
        Self {
            path,
            context: None,
            server: None,
            by: None,
            user: None,
            groups: Vec::new(),
            not_after: None,
            residual_seconds: None,
            status: Status::Ok,
            defects: Vec::new(),
            accepted: Acceptance::unknown("it has no credential"),
        }
    }

    /// Records why the kubeconfig cannot be read.
    pub fn unreadable(&mut self, why: String) {
        self.status = Status::Unreadable;
        self.defects.push(why);
        self.accepted = Acceptance::unknown("it cannot be read");
    }

    /// Fills in the facts of the client certificate.
    pub fn certified(&mut self, leaf: &Cert, now: Utc, renew_before: RenewBefore) {
        self.by = Some(Proof::Certificate);
        self.user = leaf.subject.common_name();
        self.groups = leaf.subject.organizations();
        self.ends(Some(leaf.not_after), now);
        if let Some(defect) = defect::validity(leaf, now, renew_before) {
            self.status = defect.status();
            self.defects.push(defect.text(now));
        }
    }

    /// Fills in the facts of a token; tokens that are not JSON Web Tokens have none.
    pub fn bears(&mut self, claims: &Claims, now: Utc) {
        self.by = Some(Proof::Token);
        self.user.clone_from(&claims.subject);
        self.ends(claims.not_after, now);
        if claims.not_after.is_some_and(|end| end <= now) {
            self.status = Status::Expired;
            self.defects.push("the token has expired".to_owned());
        }
    }

    fn ends(&mut self, end: Option<Utc>, now: Utc) {
        self.not_after = end;
        self.residual_seconds = end.map(|end| end.since(now));
    }

    /// The user and groups, for display.
    pub fn who(&self) -> String {
        let user = self.user.as_deref().unwrap_or("unknown user");
        // A user's token can name any number of groups. Those of Kubernetes matter most.
        let mut groups: Vec<&str> = self.groups.iter().map(String::as_str).collect();
        groups.sort_by_key(|group| !group.starts_with("system:"));
        let who = match groups.as_slice() {
            [] => printable(user),
            groups => printable(&format!("{user} ({})", groups.join(", "))),
        };
        match who.chars().count().checked_sub(600) {
            Some(more @ 1..) => format!("{who:.600}... and {more} more characters"),
            _ => who,
        }
    }
}
