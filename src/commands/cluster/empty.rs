//! `farshore cluster empty`: removes every snapshot of a repository.

use crate::args::{EmptyArgs, Global};
use crate::context::profile::connect;
use crate::exit::{self, Exit};
use crate::output::text::count;
use serde_json::json;

/// `farshore cluster empty`.
pub async fn run(args: &EmptyArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let found = client.find_repository(&args.repository).await?;
    let name = found.name();
    if !args.yes_remove_every_snapshot {
        return Err(Exit::failure(format!(
            "every snapshot in {name} would be gone for good; add --yes-remove-every-snapshot if that is meant"
        )));
    }
    let (removed, locked) = client.remove_snapshots(found.id()).await?;
    if global.json {
        println!(
            "{}",
            json!({"message_type": "emptied", "repository": name.as_str(), "removed": removed, "locked": locked})
        );
    } else if !global.quiet {
        println!("{} of {name} removed for good", count(removed.into(), "snapshot"));
        if locked > 0 {
            println!("{} still locked in compliance mode", count(locked as u64, "snapshot"));
        }
    }
    Ok(exit::OK)
}
