//! `farshore cluster nodes`: the table of nodes.

use crate::args::{Global, NodesArgs};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::monitor::report::json::Nodes;
use crate::output::json::to_value;
use crate::output::watch;
use farshore_sdk::health::report::load_report;

pub(crate) async fn run(args: &NodesArgs, global: &Global) -> Result<u8, Exit> {
    let client = profile::connect(global).await?;
    let render = || async {
        let report = load_report(&client).await?;
        Ok(if global.json {
            format!("{}\n", to_value(&Nodes::new(&report)))
        } else {
            crate::monitor::report::text::node_table(&report)
        })
    };
    if let Some(seconds) = args.watching.watch {
        return watch::every(seconds, global, render).await;
    }
    print!("{}", render().await?);
    Ok(exit::OK)
}
