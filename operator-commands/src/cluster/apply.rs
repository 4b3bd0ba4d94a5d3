//! `farshore cluster apply`: makes the planned topology changes.

use crate::args::{ApplyArgs, Global};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::install::membership::enrolments::warn_of_stranded;
use crate::output::json;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore cluster apply --json`: one line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    TopologyApplied {
        /// The new topology epoch.
        epoch: u64,
    },
}

/// Applies the staged changes.
pub(crate) async fn run(args: &ApplyArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let epoch = client.operator()?.apply(args.epoch, None, args.accept_loss, false).await?;
    warn_of_stranded(&client, |_| false, global).await?;
    if global.json {
        json::print(&Output::TopologyApplied { epoch });
    } else if !global.quiet {
        println!("applied; the topology is at epoch {epoch}; see `farshore cluster status`");
    }
    Ok(exit::OK)
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-apply");
    }
}
