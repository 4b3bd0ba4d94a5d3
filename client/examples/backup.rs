//! Backs up the given paths as one snapshot. Source the `DIR/env` file that `farshore dev` writes,
//! then run:
//!
//! `cargo run -p farshore-client --example backup -- /usr/share/doc`

use farshore_client::{Backup, Client, Result};
use std::env;
use std::path::{Path, PathBuf};

/// Connects with a profile, backs up `paths` and returns the snapshot's short id.
pub async fn back_up(profile: &Path, name: &str, passphrase: &str, paths: Vec<PathBuf>) -> Result<String> {
    let client = Client::from_profile(profile).await?;
    let repository = client.open_repository(name, passphrase).await?;
    let saved = Backup::new(&repository, paths).tag("example").exclude("*.tmp").run().await?;
    let stats = &saved.info.stats;
    println!("{} files, {} bytes read, {} sent", stats.total_files, stats.bytes_read, stats.bytes_sent);
    Ok(saved.snapshot.expect("only dry runs save none").short())
}

#[tokio::main]
async fn main() -> Result<()> {
    let of = |name| env::var(name).expect("source the env file of `farshore dev` first");
    let profile = of("FARSHORE_PROFILE");
    let name = of("FARSHORE_REPOSITORY");
    let paths = env::args_os().skip(1).map(PathBuf::from).collect();
    println!("snapshot {} saved", back_up(profile.as_ref(), &name, &of("FARSHORE_PASSWORD"), paths).await?);
    Ok(())
}
