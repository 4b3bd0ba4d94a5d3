//! `farshore cluster history`: lists other histories in the stores, and gives them up.

use crate::args::{Global, HistoryArgs};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::output::json;
use crate::output::terminal::print_info;
use farshore_client::Client;
use farshore_client::client::{Histories, OtherHistory};
use farshore_core::units::rfc3339;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore cluster history --json`: a line for each other history, then a summary.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    History {
        /// The id for `--history` and `--discard`.
        id: String,
        /// A description for people.
        summary: String,
        /// Descriptions of its newest snapshots that the catalogue lacks.
        snapshots: Vec<String>,
    },
    Summary {
        /// Until when an incomplete recovery keeps all packs, in Unix milliseconds.
        hold_until_ms: Option<u64>,
        /// Names of the nodes that did not answer or have no result yet.
        undecided: Vec<String>,
    },
}

/// `farshore cluster history`.
pub(crate) async fn run(args: &HistoryArgs, global: &Global) -> Result<u8, Exit> {
    let client = profile::connect(global).await?;
    let mut found = client.histories().await?;
    if let Some(id) = args.discard.as_deref().map(str::trim) {
        discard(&client, id, args.accept_loss).await?;
        print_info(global, &format!("History {id} is discarded."));
        for other in found.others.extract_if(.., |other| other.id.eq_ignore_ascii_case(id)) {
            print_info(global, &format!("Gone, except for copies: {}:", other.summary));
            other.snapshots.iter().for_each(|snapshot| print_info(global, &format!("  {snapshot}")));
        }
    }
    if args.release && client.discard_history(None, true).await? {
        found.hold_until_ms = None;
    }
    if !global.json {
        print(&found);
        return Ok(exit::OK);
    }
    for OtherHistory { id, summary, snapshots, .. } in found.others {
        json::print(&Output::History { id, summary, snapshots });
    }
    json::print(&Output::Summary { hold_until_ms: found.hold_until_ms, undecided: found.undecided });
    Ok(exit::OK)
}

async fn discard(client: &Client, id: &str, accept_loss: bool) -> Result<(), Exit> {
    if !client.discard_history(Some(id), accept_loss).await? {
        return Err(Exit::failure(format!(
            "no node has a history {id:?}; `farshore cluster history` lists them"
        )));
    }
    // `--store` and a recovery learn of the choice from the stores.
    client.export_catalogue().await?;
    Ok(())
}

fn print(found: &Histories) {
    for OtherHistory { id, summary, snapshots, .. } in &found.others {
        println!("Another {summary}:");
        snapshots.iter().for_each(|snapshot| println!("  {snapshot}"));
        println!(
            "No pack is deleted until you choose. To keep the snapshots, copy them, with a --from-store for\n\
             every store that either history has used:\n  \
             farshore copy --from-repo NAME --from-store STORE --from-store STORE... [SNAPSHOT]\n\
             They stay listed here until you give the history up with `--discard {id}`."
        );
    }
    if found.others.is_empty() {
        println!("No other history was found in the stores.");
    }
    if !found.undecided.is_empty() {
        println!("There is no result from: {}", found.undecided.join(", "));
    }
    if let Some(until_ms) = found.hold_until_ms {
        println!(
            "The last recovery may have missed backups, so no pack is deleted before {}.\n\
             If no store or replica with later backups can return, `--release` ends that.",
            rfc3339(until_ms)
        );
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-history");
    }
}
