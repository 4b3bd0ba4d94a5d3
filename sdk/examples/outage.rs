//! Saves a stream, kills a region of the cluster, and restores: the whole file, and then a part of it.
#![allow(clippy::disallowed_methods)]

use farshore_sdk::health::{Code, Finding};
use farshore_sdk::{Backup, CreateOptions, Embedded, Restore};
use std::io::{Cursor, SeekFrom};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncSeekExt};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let temp = tempfile::tempdir()?;
    let mut options = Embedded::at(temp.path().join("state"));
    for label in ["aws/eu", "gcp/eu", "home/cellar"] {
        options = options.store(label, temp.path().join(label));
    }
    let cluster = options.start().await?;
    let repository = cluster.client().create("main", "a passphrase", CreateOptions::default()).await?;

    let dump: String = (0..500_000).map(|row| format!("row {row:06}\n")).collect();
    Backup::of_stream(&repository, "/dump.sql", Cursor::new(dump.clone())).run_strict().await?;

    let connector = cluster.connector().repository("main");
    let is_outage = |finding: &Finding| [Code::StoreDown, Code::NodeDown].contains(&finding.code);
    assert!(!connector.health().await?.findings.iter().any(is_outage));
    cluster.kill("aws/eu").await?;

    let latest = repository.latest().await?;
    let back = temp.path().join("back");
    Restore::new(&repository, &latest, &back).run_strict().await?;
    assert!(std::fs::read_to_string(back.join("dump.sql"))? == dump);

    let mut file = repository.open_file(&latest, "/dump.sql").await?;
    let mut last_row = String::new();
    file.seek(SeekFrom::End(-11)).await?;
    file.read_to_string(&mut last_row).await?;
    assert_eq!(last_row, "row 499999\n");

    // The other nodes notice an outage by its missing heartbeats.
    let deadline = Instant::now() + Duration::from_secs(120);
    while !connector.health().await?.findings.iter().any(is_outage) {
        assert!(Instant::now() < deadline, "the outage is not reported");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    println!("{}", connector.health().await?.summary);
    cluster.stop().await;
    Ok(())
}
