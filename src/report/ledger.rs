//! The ledger: lists the certificates that runs created, replaced and revoked, from their journals.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::apply::journal::{self, Body, Direction, Issued, Record};
use crate::node::temporary_access::{Grant, Kind};
use crate::pki::name::printable;
use crate::pki::utc::Utc;
use crate::plan::Plan;
use crate::plan::step::Source;
use crate::plan::step::StepId;

#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Entry {
    pub cert_name: String,
    pub action: Action,
    /// The last second of validity; the end of the year 9999 if there is none (RFC 5280, section 4.1.2.5).
    pub expire_date: Utc,
    pub operator: String,
    /// When it happened.
    pub created_at: Utc,
    /// The hexadecimal serial number of a certificate, or the id of a token.
    pub serial: String,
    pub run: String,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Action {
    /// The certificate is the first of its credential.
    Create,
    /// A rollback or revocation removed the certificate. There is no CRL, because Kubernetes reads none.
    Revoke,
    /// The certificate replaced another.
    Update,
}

impl Action {
    pub fn word(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Revoke => "REVOKE",
            Self::Update => "UPDATE",
        }
    }
}

/// The entries of one run, oldest first.
pub fn entries(plan: &Plan, log: &[Record]) -> Vec<Entry> {
    let Some(begin) = journal::begin(log) else {
        return Vec::new();
    };
    let mut operator = &begin.operator;
    let mut entries = Vec::new();
    let not_installed = not_installed(plan, log);
    for (index, record) in log.iter().enumerate() {
        if let Body::Resume {
            operator: Some(other),
            ..
        } = &record.body
        {
            operator = other;
        }
        let entry = |action, cert_name, expire_date, serial: &str| Entry {
            cert_name,
            action,
            expire_date,
            operator: operator.clone(),
            created_at: record.at,
            serial: serial.to_owned(),
            run: begin.run.clone(),
        };
        if let Some((action, grant, serial)) = of_grant(&record.body, log) {
            let end = grant.not_after.unwrap_or_else(|| Utc::from_unix(i64::MAX));
            entries.push(entry(action, name_of(&grant), end, &serial));
        }
        if let Body::Refreshed {
            path,
            serial,
            not_after,
            ..
        } = &record.body
        {
            let name = format!("copy:{}", path.to_string_lossy());
            entries.push(entry(Action::Update, name, *not_after, serial));
        }
        if let Some(credential) = not_installed.get(&index)
            && let Some(issued) = last_issued(log, credential)
        {
            let name = format!("not-installed:{credential}");
            entries.push(entry(
                Action::Create,
                name,
                issued.not_after,
                &issued.serial,
            ));
        }
        let Body::Outcome {
            step,
            way,
            result: Ok(_),
        } = &record.body
        else {
            continue;
        };
        let Some(credential) = last_of_credential(plan, *step, *way) else {
            continue;
        };
        let Some(issued) = last_issued(log, credential) else {
            continue;
        };
        let action = match (way, issued.replaces) {
            // Only its intermediate CA was replaced, and the certificate stays in use.
            (Direction::Back, Some(old)) if old == issued.sha256 => continue,
            (Direction::Back, _) => Action::Revoke,
            (Direction::Forward, None) => Action::Create,
            (Direction::Forward, Some(_)) => Action::Update,
        };
        let name = credential.to_owned();
        entries.push(entry(action, name, issued.not_after, &issued.serial));
    }
    entries
}

/// An interrupted run may have issued a certificate twice; it installs the last one.
fn last_issued<'a>(log: &'a [Record], credential: &str) -> Option<&'a Issued> {
    let all = journal::issued(log);
    all.filter(|one| one.credential == credential).last()
}

/// The credentials whose replacement was begun and not completed, each with the index of the record of its last attempt. Whoever may
/// read their files can have kept the new ones from under their temporary names.
fn not_installed<'a>(plan: &'a Plan, log: &[Record]) -> BTreeMap<usize, &'a str> {
    let (mut tried, mut completed) = (BTreeMap::new(), BTreeSet::new());
    for (index, record) in log.iter().enumerate() {
        match record.body {
            Body::Intent {
                step,
                way: Direction::Forward,
                ..
            } => tried.extend(plan.commit(step).map(|commit| (&*commit.credential, index))),
            Body::Outcome {
                step,
                way: way @ Direction::Forward,
                result: Ok(_),
            } => completed.extend(last_of_credential(plan, step, way)),
            _ => {},
        }
    }
    let open = tried.into_iter().filter(|(id, _)| !completed.contains(id));
    open.map(|(id, index)| (index, id)).collect()
}

/// Returns action, grant and serial number for a record that gives or revokes access. A credential that cannot be revoked has an entry
/// even if its run failed: the user in whose directory it was written may have kept it.
fn of_grant(body: &Body, log: &[Record]) -> Option<(Action, Grant, String)> {
    let granted = || {
        log.iter().find_map(|record| match &record.body {
            Body::Granted { serial, .. } => Some(serial.clone()),
            _ => None,
        })
    };
    let (action, serial) = match body {
        Body::Granted { .. } => (Action::Create, granted()?),
        Body::Revoked { .. } => (Action::Revoke, granted()?),
        Body::Granting { grant, issued }
            if matches!(grant.kind, Kind::Minted | Kind::User) && granted().is_none() =>
        {
            (
                Action::Create,
                issued
                    .first()
                    .map(|cert| cert.serial.clone())
                    .unwrap_or_default(),
            )
        },
        _ => return None,
    };
    Some((action, journal::grant(log)?, serial))
}

/// The user name, as in the API server's audit log.
fn name_of(grant: &Grant) -> String {
    match grant.kind {
        Kind::User => format!("user:{}", grant.user),
        _ => grant.user.clone(),
    }
}

/// Returns the credential if this is the step that completes its replacement or, going back, its removal.
fn last_of_credential(plan: &Plan, step: StepId, way: Direction) -> Option<&str> {
    let commit = plan.commit(step)?;
    let of_same = |c: &&crate::plan::step::Commit| {
        c.credential == commit.credential
            && c.parts
                .iter()
                .any(|(_, s)| matches!(s, Source::Staged(_) | Source::Link(_)))
    };
    let mut steps = plan.phases.commit.iter().filter(of_same);
    let last = if way == Direction::Forward {
        steps.next_back()
    } else {
        steps.next()
    };
    (last?.id == step).then_some(commit.credential.as_str())
}

/// Renders the entries as CSV (RFC 4180) with a header line.
pub fn csv(entries: &[Entry]) -> String {
    let mut text = "cert_name,action,expire_date,operator,created_at,serial,run\r\n".to_owned();
    for entry in entries {
        let fields = fields(entry).map(|field| {
            // Spreadsheets run a cell that starts with `=`, `+`, `-` or `@` as a formula. In many countries, they also separate cells
            // at semicolons.
            let field = field.replace(';', ",");
            let formula = field.starts_with(['=', '+', '-', '@']);
            let field = if formula { format!("'{field}") } else { field };
            if field.contains(['"', ',', '\r', '\n']) {
                format!("\"{}\"", field.replace('"', "\"\""))
            } else {
                field
            }
        });
        text.push_str(&fields.join(","));
        text.push_str("\r\n");
    }
    text
}

/// Renders the entries as standard SQL: a `CREATE TABLE` and one `INSERT` an entry.
pub fn sql(entries: &[Entry]) -> String {
    let mut text = "CREATE TABLE IF NOT EXISTS certificate_ledger (\n  cert_name VARCHAR(255) NOT NULL,\n  action VARCHAR(6) NOT NULL CHECK (action IN ('CREATE', 'UPDATE', 'REVOKE')),\n  expire_date TIMESTAMP NOT NULL,\n  operator VARCHAR(255) NOT NULL,\n  created_at TIMESTAMP NOT NULL,\n  serial VARCHAR(64) NOT NULL,\n  run VARCHAR(64) NOT NULL\n);\n"
        .to_owned();
    for entry in entries {
        // MySQL takes a backslash before a quotation mark for a part of the text. With a space between them, it does not.
        let quoted = |field: String| format!("{field}'").replace("\\'", "\\ '");
        let escaped = |field: String| quoted(field.replace('\'', "''"));
        let mut fields = fields(entry).map(|field| format!("'{}", escaped(field)));
        for time in [2, 4] {
            fields[time] = fields[time].replace('T', " ").replace('Z', "");
        }
        text.push_str(&format!(
            "INSERT INTO certificate_ledger VALUES ({});\n",
            fields.join(", ")
        ));
    }
    text
}

fn fields(entry: &Entry) -> [String; 7] {
    [
        printable(&entry.cert_name),
        entry.action.word().to_owned(),
        entry.expire_date.to_string(),
        printable(&entry.operator),
        entry.created_at.to_string(),
        printable(&entry.serial),
        printable(&entry.run),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(operator: &str) -> Entry {
        Entry {
            cert_name: "apiserver".to_owned(),
            action: Action::Update,
            expire_date: Utc::from_unix(86_400),
            operator: operator.to_owned(),
            created_at: Utc::from_unix(0),
            serial: "0a".to_owned(),
            run: "r".to_owned(),
        }
    }

    #[test]
    fn quotes_csv_fields_and_disables_formulas() {
        let text = csv(&[entry("O'Hara; \"B\""), entry("=1+1")]);
        let lines: Vec<&str> = text.split("\r\n").collect();
        let dates = "1970-01-02T00:00:00Z";
        assert_eq!(
            lines[1],
            format!("apiserver,UPDATE,{dates},\"O'Hara, \"\"B\"\"\",1970-01-01T00:00:00Z,0a,r")
        );
        assert!(lines[2].contains(",'=1+1,"));
    }

    #[test]
    fn a_backslash_does_not_end_a_string_later_in_mysql() {
        let text = sql(&[entry("x\\'); DROP TABLE t; --"), entry("CORP\\")]);
        assert!(text.contains(r"'x\ ''); DROP TABLE t; --',"), "{text}");
        assert!(text.contains(r"'CORP\ ',"), "{text}");
    }

    #[test]
    fn quotes_sql_strings() {
        let text = sql(&[entry("O'Hara")]);
        assert!(text.contains("('apiserver', 'UPDATE', '1970-01-02 00:00:00', 'O''Hara',"));
    }
}
