//! Why a run has failed, in words that name no path. A machine tells the cluster one of them.
#![expect(missing_docs, reason = "the names say it")]

use crate::error::ErrorKind;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    Condition,
    BeforeHook,
    AfterHook,
    FinallyHook,
    Source,
    Command,
    Credential,
    Repository,
    Unavailable,
    Refused,
    Interrupted,
    Retention,
}

const WORDS: [(Cause, &str, &str); 12] = [
    (Cause::Condition, "condition", "the condition could not be run"),
    (Cause::BeforeHook, "before_hook", "the before hook failed"),
    (Cause::AfterHook, "after_hook", "the after hook failed"),
    (Cause::FinallyHook, "finally_hook", "the finally hook failed"),
    (Cause::Source, "source", "the source is missing, empty or unreadable"),
    (Cause::Command, "command", "the output of a command could not be saved"),
    (Cause::Credential, "credential", "a key, a passphrase or a certificate is wrong"),
    (Cause::Repository, "repository", "the repository does not exist"),
    (Cause::Unavailable, "unavailable", "too few nodes could be reached"),
    (Cause::Refused, "refused", "a quota or a role refused the backup"),
    (Cause::Interrupted, "interrupted", "the run was interrupted"),
    (Cause::Retention, "retention", "the backup is saved, but retention failed"),
];

impl Cause {
    pub fn all() -> impl Iterator<Item = Cause> {
        WORDS.into_iter().map(|(cause, ..)| cause)
    }

    pub(crate) fn named(word: &str) -> Option<Self> {
        Self::all().find(|cause| cause.word() == word)
    }

    /// The cause that an error of this program has in any step.
    pub fn of_kind(kind: ErrorKind) -> Option<Self> {
        match kind {
            ErrorKind::WrongCredential => Some(Cause::Credential),
            ErrorKind::RepositoryMissing => Some(Cause::Repository),
            ErrorKind::Unavailable => Some(Cause::Unavailable),
            ErrorKind::Refused => Some(Cause::Refused),
            _ => None,
        }
    }

    /// Its name in the catalogue, which never changes.
    pub fn word(self) -> &'static str {
        WORDS[self as usize].1
    }

    pub fn text(self) -> &'static str {
        WORDS[self as usize].2
    }
}

#[test]
fn the_words_are_in_the_order_of_the_variants() {
    assert!(Cause::all().enumerate().all(|(at, cause)| cause as usize == at));
}
