//! A finding: the one type in which `status`, `doctor`, the console and notifications report a problem.
#![expect(missing_docs, reason = "the names say it")]

use super::codes::{Code, Severity};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Stands for the job in a finding about a whole machine.
pub(super) const NO_JOB: &str = "-";

/// One problem, with its cause and the next step.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// The health code that the problem falls under.
    pub code: Code,
    /// What it is about.
    pub subject: Subject,
    /// What is wrong, and its cause.
    #[serde(rename = "message")]
    pub text: String,
    /// The next step; empty if that of an earlier finding covers it.
    #[serde(default)]
    pub next: String,
    /// Tells findings with the same code and subject apart.
    #[serde(default)]
    pub instance: String,
    /// Whether it is expected to come and go.
    #[serde(default)]
    pub is_intermittent: bool,
    /// A word that it shares with the findings of other machines that have the same cause; empty if it stands alone.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cause: String,
    /// Whether it is too early for it to change the verdict.
    #[serde(skip)]
    pub(crate) is_recent: bool,
}

/// What a finding is about.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[serde(from = "String", into = "String")]
pub enum Subject {
    /// The whole cluster.
    Cluster,
    /// A node, by its name.
    Node(String),
    /// A store, by its label.
    Store(String),
    /// A scheduled job.
    Job {
        /// Its name.
        name: String,
        /// The name of its repository.
        repo: String,
    },
    /// A part of this machine, such as its timer or a file.
    Local(String),
}

impl Finding {
    /// A finding about the whole cluster.
    pub fn new(code: Code, text: impl Into<String>, next: impl Into<String>) -> Self {
        Finding {
            code,
            subject: Subject::Cluster,
            text: text.into(),
            next: next.into(),
            instance: String::new(),
            is_intermittent: false,
            cause: String::new(),
            is_recent: false,
        }
    }

    pub(crate) fn because(self, cause: &str) -> Self {
        Finding { cause: cause.into(), ..self }
    }

    pub fn about(self, subject: Subject) -> Self {
        Finding { subject, ..self }
    }

    /// The severity of its code.
    pub fn severity(&self) -> Severity {
        self.code.about().severity
    }

    /// The name of the node that it is about, if it is about one.
    pub fn node(&self) -> Option<&String> {
        if let Subject::Node(name) = &self.subject { Some(name) } else { None }
    }

    pub fn is_of_job(&self) -> bool {
        matches!(self.subject, Subject::Job { .. })
    }

    /// Identifies the problem, whose text may change over time.
    pub fn key(&self) -> String {
        let space = if self.instance.is_empty() { "" } else { " " };
        format!("{} {}{space}{}", self.code.about().name, self.subject, self.instance)
    }

    /// What has happened, in a few words.
    pub fn headline(&self) -> String {
        match &self.subject {
            Subject::Job { name, repo } if name == NO_JOB => format!("{} ({repo})", self.code.headline()),
            Subject::Node(name) | Subject::Store(name) | Subject::Job { name, .. } => {
                format!("{} ({name})", self.code.headline())
            }
            Subject::Cluster | Subject::Local(_) => self.code.headline().into(),
        }
    }
}

impl Subject {
    pub fn job(name: &str, repo: &str) -> Self {
        Subject::Job { name: name.into(), repo: repo.into() }
    }

    /// A finding whose text starts with this subject.
    pub fn finding(&self, code: Code, what: &str, next: impl Into<String>) -> Finding {
        Finding::new(code, format!("{self} {what}"), next).about(self.clone())
    }
}

/// The form in JSON and in the state of notifications.
impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Subject::Cluster => Ok(()),
            Subject::Node(name) => write!(f, "node {name}"),
            Subject::Store(label) => write!(f, "store {label}"),
            Subject::Job { name, repo } => write!(f, "job {name} of repository {repo}"),
            Subject::Local(what) => f.write_str(what),
        }
    }
}

impl From<Subject> for String {
    fn from(subject: Subject) -> String {
        subject.to_string()
    }
}

impl From<String> for Subject {
    fn from(text: String) -> Subject {
        match text.split(' ').collect::<Vec<_>>()[..] {
            [""] => Subject::Cluster,
            ["node", name] => Subject::Node(name.into()),
            ["store", label] => Subject::Store(label.into()),
            ["job", name, "of", "repository", repo] => Subject::job(name, repo),
            _ => Subject::Local(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_that_a_release_has_stored_keeps_its_identity() {
        for subject in ["", "node a1", "store aws/eu", "job db of repository main", "the timer"] {
            let stored = serde_json::json!({"code": "JOB_FAILED", "subject": subject, "severity": "warn", "message": "x"});
            let finding: Finding = serde_json::from_value(stored).unwrap();
            assert_eq!(finding.key(), format!("JOB_FAILED {subject}"));
            assert_eq!(finding.is_of_job(), subject.starts_with("job"));
        }
    }
}
