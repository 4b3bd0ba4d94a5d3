//! Prints how much a restore of the latest snapshot reads from each region, then restores it. After
//! `. DIR/env`, run:
//!
//! `cargo run -p farshore-client --example restore -- /tmp/back`

use farshore_client::{Client, Error, Repository, Restore, Result};
use std::env;
use std::path::Path;

/// Prints the plan, restores, and returns the planned number of bytes.
pub async fn restore_latest(repository: &Repository, into: &Path) -> Result<u64> {
    let latest = repository.latest().await?;
    let restore = Restore::new(repository, &latest, into).resume();
    let plan = restore.plan().await?;
    for from in &plan.sources {
        println!("{:>12} bytes from {}", from.bytes, from.region);
    }
    let done = restore.run().await?;
    println!("{} files restored, {} were there", done.files, done.kept);
    match done.problems {
        0 => Ok(plan.bytes()),
        paths => Err(Error::CheckFailed(format!("{paths} paths were not restored"))),
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let of = |name| env::var(name).expect("source the env file of `farshore dev` first");
    let into = env::args_os().nth(1).expect("name a directory to restore into");
    let client = Client::from_profile(of("FARSHORE_PROFILE")).await?;
    let repository = client.open_repository(&of("FARSHORE_REPOSITORY"), &of("FARSHORE_PASSWORD")).await?;
    restore_latest(&repository, into.as_ref()).await.map(drop)
}
