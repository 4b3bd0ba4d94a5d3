//! `farshore version`: prints the program's version.

use crate::args::Global;
use crate::exit;
use crate::output::json;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `version`.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "version")]
struct Version {
    /// The program's version.
    version: &'static str,
}

/// Runs `farshore version`.
pub fn run(global: &Global) -> u8 {
    let version = env!("CARGO_PKG_VERSION");
    if global.json {
        json::print(&Version { version });
    } else {
        println!("farshore {version}");
    }
    exit::OK
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        assert_lines("version", "One line with the version.", &[tagged::<Version>()]);
    }
}
