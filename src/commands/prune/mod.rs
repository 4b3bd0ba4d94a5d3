//! `farshore prune`: collects garbage now.

mod erase;

use crate::args::{Global, PruneArgs};
use crate::exit::{self, Exit};
use crate::garbage::collect;
use crate::input::profile;
use farshore_client::erase::Options;

/// Runs `farshore prune`.
pub async fn run(args: PruneArgs, global: &Global) -> Result<u8, Exit> {
    if args.erase {
        let options = Options { dry_run: args.dry_run, empty_trash: args.empty_trash };
        return Box::pin(erase::run(options, global)).await;
    }
    let name = profile::repo_name(global)?;
    let client = profile::connect(global).await?;
    let repo = client.find_repository(name).await?.id();
    collect(&client, repo, args.dry_run, global).await?;
    Ok(exit::OK)
}
