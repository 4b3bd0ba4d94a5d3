//! `farshore cluster nodes`: the table of nodes.

use crate::args::{Global, NodesArgs};
use crate::context::profile;
use crate::exit::{self, Exit};
use crate::health::report::load_report;
use crate::output::watch;

pub async fn run(args: &NodesArgs, global: &Global) -> Result<u8, Exit> {
    let client = profile::connect(global).await?;
    let look = || async {
        let seen = load_report(&client).await?;
        Ok(if global.json { format!("{}\n", seen.json()["nodes"]) } else { seen.node_table() })
    };
    if let Some(seconds) = args.watching.watch {
        return watch::every(seconds, global, look).await;
    }
    print!("{}", look().await?);
    Ok(exit::OK)
}
