//! The JSON lines that commands write to standard error.

use crate::output::json;
use farshore_client::restore::Remark;
use schemars::JsonSchema;
use serde::Serialize;

/// A line on standard error with `--json`. Usage errors and `--verbose` logs are plain text.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
pub enum StderrLine<'a> {
    /// The last line of a command that failed.
    ExitError {
        /// The exit code.
        code: u8,
        /// The cause and the next step.
        message: &'a str,
    },
    /// A warning. The command continues.
    Warning {
        /// The text of the warning.
        message: &'a str,
        /// Present if `restore --all` warns of a path.
        #[serde(skip_serializing_if = "Option::is_none")]
        remark: Option<PathRemark>,
    },
    /// A path that a backup, a restore or a copy failed on.
    #[serde(rename = "error")]
    PathError {
        /// The error.
        error: ErrorDetail<'a>,
        /// The operation; `archival` is a backup, as in restic.
        #[schemars(extend("enum" = ["archival", "restore", "copy"]))]
        during: &'a str,
        /// The path.
        item: &'a str,
    },
    /// A path that a check failed on.
    #[serde(rename = "error")]
    CheckError {
        /// The cause.
        message: &'a str,
        /// The path.
        item: &'a str,
    },
}

/// restic's form of an error.
#[derive(Serialize, JsonSchema)]
pub struct ErrorDetail<'a> {
    /// The cause.
    pub message: &'a str,
}

/// How a restored path differs from the machine's last state.
#[derive(Serialize, JsonSchema)]
pub struct PathRemark {
    /// `suspect`, `missing`, `older`, `torn`, `left-out` or `unused`. Later releases may add kinds.
    kind: &'static str,
    /// The path, with everything below it.
    path: String,
    /// The snapshot that it concerns.
    snapshot_id: json::Id,
    /// Whether it makes the exit code non-zero.
    is_fault: bool,
}

impl From<&Remark> for PathRemark {
    fn from(remark: &Remark) -> Self {
        PathRemark {
            kind: remark.kind.as_str(),
            path: String::from_utf8_lossy(&remark.path).into(),
            snapshot_id: json::Id::new(remark.snapshot),
            is_fault: remark.is_fault(),
        }
    }
}

impl StderrLine<'_> {
    /// Writes the line to standard error.
    pub fn print(&self) {
        json::eprint(self);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::assert_schema;

    #[test]
    fn schema_is_current() {
        assert_schema::<StderrLine<'_>>("stderr");
    }
}
