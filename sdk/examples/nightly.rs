//! Backs up the given paths to the cluster of `farshore setup`, and says whether the data is safe.
//!
//! `FARSHORE_PASSWORD=... cargo run --release -p farshore-sdk --example nightly -- /usr/share/doc`

use farshore_sdk::health::Severity;
use farshore_sdk::process::{self, Workload};
use farshore_sdk::{Backup, Connector};
use std::error::Error;
use std::path::PathBuf;

/// Fails if the backup is incomplete, or the cluster has an error.
#[tokio::main]
pub async fn back_up(paths: Vec<PathBuf>) -> Result<(), Box<dyn Error>> {
    let connector = Connector::from_env()?;
    let repository = connector.open(std::env::var("FARSHORE_PASSWORD")?).await?;
    let saved = Backup::new(&repository, paths).share_threads().run_with_report().await?;

    let health = connector.health().await?;
    println!("{}", health.summary);
    for finding in &health.findings {
        println!("{}: {}", finding.code.name(), finding.text);
    }
    match saved.incomplete.len() {
        0 if health.severity < Severity::Error => Ok(()),
        0 => Err(health.summary.into()),
        paths => Err(format!("{paths} paths were not saved whole").into()),
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    process::tune(Workload::Backup);
    back_up(std::env::args_os().skip(1).map(PathBuf::from).collect())
}
