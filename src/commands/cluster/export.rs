//! `farshore cluster export`: exports the catalogue now.

use crate::args::Global;
use crate::context::profile;
use crate::exit::{self, Exit};
use serde_json::json;

/// `farshore cluster export`.
pub async fn run(global: &Global) -> Result<u8, Exit> {
    let client = profile::connect(global).await?;
    let made = client.export_catalogue().await?;
    if global.json {
        let line = json!({
            "message_type": "summary", "export": farshore_core::id::hex(&made.id), "log_entry": made.to,
            "bytes": made.bytes, "parts": made.parts, "k": made.k, "n": made.n,
        });
        println!("{line}");
    } else {
        println!(
            "catalogue exported up to log entry {}: {} bytes in {} parts, each readable from any {} of {} shards",
            made.to, made.bytes, made.parts, made.k, made.n
        );
    }
    Ok(exit::OK)
}
