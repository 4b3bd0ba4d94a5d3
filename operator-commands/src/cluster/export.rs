//! `farshore cluster export`: exports the catalogue now.

use crate::args::Global;
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::output::json;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore cluster export --json`: one line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    Summary {
        /// Export id, in hexadecimal.
        export: String,
        /// Index of the last log entry in the export.
        log_entry: u64,
        /// Size in bytes.
        bytes: u64,
        /// Number of parts that the export is split into.
        parts: u32,
        /// Number of shards needed to read a part.
        k: u32,
        /// Number of shards of each part.
        n: u32,
    },
}

/// `farshore cluster export`.
pub(crate) async fn run(global: &Global) -> Result<u8, Exit> {
    let client = profile::connect(global).await?;
    let made = client.export_catalogue().await?;
    if global.json {
        let export = farshore_core::id::hex(&made.id);
        json::print(&Output::Summary {
            export,
            log_entry: made.to,
            bytes: made.bytes,
            parts: made.parts,
            k: made.k,
            n: made.n,
        });
    } else {
        println!(
            "exported the catalogue up to log entry {}\n\
             {} bytes in {} parts, each readable from any {} of {} shards",
            made.to, made.bytes, made.parts, made.k, made.n
        );
    }
    Ok(exit::OK)
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-export");
    }
}
