//! Gives rclone's errors a type. Its API reports every failure of a remote as text with status 500.

use crate::failure::{permanent, transient};
use object_store::client::{HttpError, HttpErrorKind};
use std::io::{self, ErrorKind};

/// In the words of WebDAV, Google Drive, Dropbox, OneDrive, B2 and file systems.
const FULL: [&str; 8] = [
    "insufficient storage",
    "storagequotaexceeded",
    "insufficient_space",
    "quotalimitreached",
    "storage_cap_exceeded",
    "no space left",
    "too big for remaining disk space",
    "disk quota exceeded",
];
const THROTTLED: [&str; 4] = ["too many requests", "ratelimitexceeded", "too_many_", "activitylimitreached"];
const NO_REMOTE: &str = "didn't find section in config file";
const MISCONFIGURED: [&str; 2] = [NO_REMOTE, "didn't find backend"];

/// Throttling gets the kind `Request`, as in a bucket. A server's error page may precede the cause.
pub(super) fn classify(text: &str) -> HttpError {
    let lower = text.to_lowercase();
    let line = text.lines().next().unwrap_or_default();
    let find = |phrases: &[&'static str]| phrases.iter().copied().find(|phrase| lower.contains(phrase));
    match (find(&FULL), find(&THROTTLED), find(&MISCONFIGURED)) {
        (Some(why), ..) => permanent(io::Error::new(ErrorKind::StorageFull, format!("it is full ({why})"))),
        (_, Some(why), _) => {
            HttpError::new_boxed(HttpErrorKind::Request, format!("it throttles requests ({why})").into())
        }
        (.., Some(NO_REMOTE)) => {
            permanent("rclone has no remote of this name; `rclone listremotes` lists them")
        }
        (.., Some(_)) => permanent(line),
        _ => transient(line),
    }
}

#[test]
fn a_full_remote_is_told_from_a_throttled_one() {
    assert!(crate::failure::is_full(&classify("<html>\n</html>: 507 Insufficient Storage")));
    let throttled =
        classify("googleapi: Error 403: Quota exceeded for quota metric 'Queries', rateLimitExceeded");
    assert_eq!(throttled.kind(), HttpErrorKind::Request);
}
