//! `farshore cluster empty`: removes every snapshot of a repository.

use crate::args::{EmptyArgs, Global};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::output::json;
use crate::output::text::count;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore cluster empty --json`: one line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    Emptied {
        /// Name of the repository.
        repository: String,
        /// Number of snapshots deleted, including checkpoints and those in the trash.
        removed: u32,
        /// Number of snapshots kept because of a compliance lock.
        locked: usize,
    },
}

/// `farshore cluster empty`.
pub(crate) async fn run(args: &EmptyArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let found = client.find_repository(&args.repository).await?;
    let name = found.name();
    if !args.yes_remove_every_snapshot {
        return Err(Exit::failure(format!(
            "every snapshot in {name} would be gone for good; confirm with --yes-remove-every-snapshot"
        )));
    }
    let (removed, locked) = client.remove_snapshots(found.id()).await?;
    if global.json {
        json::print(&Output::Emptied { repository: name.to_string(), removed, locked });
    } else if !global.quiet {
        println!("permanently deleted {} of {name}", count(removed.into(), "snapshot"));
        if locked > 0 {
            println!("{} still locked in compliance mode", count(locked as u64, "snapshot"));
        }
    }
    Ok(exit::OK)
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-empty");
    }
}
