//! `farshore config`: shows how the repository divides its data, and turns bundles on.

use crate::args::{ConfigArgs, Global};
use crate::exit::{self, Exit};
use crate::input::{layout, profile};
use crate::output::json;
use schemars::JsonSchema;
use serde::Serialize;

/// Runs `farshore config`.
pub async fn run(args: ConfigArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let before = *repository.config();
    let config = if args.enable_bundles { repository.enable_bundles().await? } else { before };
    if global.json {
        json::print(&ConfigJson {
            chunk_bytes: config.chunks.mean,
            pack_bytes: config.pack_bytes,
            bundle_bytes: config.bundle_bytes,
            patches: config.has_patches,
        });
    } else if !global.quiet {
        let large = if config.has_patches { "patches of large files" } else { "no patches" };
        println!("{}, {large}", layout::describe(&config, profile::is_plain(global)));
        if config != before {
            println!("Existing put-only keys write no bundles until you run: farshore key rotate");
        }
    }
    Ok(exit::OK)
}

/// How the repository divides its data.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "config")]
struct ConfigJson {
    /// Mean size of a chunk in bytes.
    chunk_bytes: u32,
    /// Size of a full pack in bytes.
    pack_bytes: u32,
    /// Files up to this many bytes are stored in bundles; 0 if none are.
    bundle_bytes: u32,
    /// Whether only the changed blocks of large files are stored.
    patches: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        assert_lines("config", "One line with the repository's sizes.", &[tagged::<ConfigJson>()]);
    }
}
