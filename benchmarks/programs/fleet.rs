//! Fills a disposable cluster with machines, for `benchmarks/run --only fleet`. Each has a real backup of SOURCE,
//! and reports what its agent would. Of every twenty, three fail, each in another way. The first is encrypted.
//!
//! `cargo run --release -p farshore-client --features benchmarks --example fleet -- MACHINES SOURCE`

use farshore_client::client::fleet::{Reported, admission, reports};
use farshore_client::crypto::KdfParams;
use farshore_client::{Backup, Client, CreateOptions, Result};
use farshore_core::catalogue::JobReport;
use farshore_core::topology::Name;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::env;

const AT_ONCE: usize = 16;
const FAILURES: [(&str, u8); 3] = [("before_hook", 1), ("source", 3), ("refused", 16)];
/// About the size of ten runs.
const DETAILS_BYTES: usize = 3_000;

async fn add(client: &Client, number: usize, source: &str, passphrase: &str) -> Result<()> {
    let name: Name = format!("web{number}").parse().expect("a name");
    let job: Name = format!("{name}.etc").parse().expect("a name");
    let repository =
        client.create(name.as_str(), passphrase, CreateOptions::default().kdf(KdfParams::CHEAPEST)).await?;
    let repo = repository.id();
    admission::admit(client, &name, repo, None).await?;
    let operator = client.operator()?;
    let run = [0; 16];
    operator.report_job(repo, &job, JobReport::Planned { promised_ms: Some(50 * 3_600_000) }).await?;
    let snapshot = Backup::new(&repository, [source]).tag(format!("job-{job}")).run().await?.snapshot;
    operator
        .report_job(repo, &job, JobReport::Saved { run, snapshot: snapshot.expect("it is the first") })
        .await?;
    let mut reported = Reported::default();
    if number == 0 {
        reported.codes.push("SOURCE_ENCRYPTED".into());
    } else if let Some((cause, code)) = FAILURES.get((number - 1) % 20) {
        operator.report_job(repo, &job, JobReport::Failed { run, code: *code }).await?;
        reported.codes.push("JOB_FAILED".into());
        reported.cause = cause.to_string();
    }
    let details = reports::seal_details(&(&repository).into(), &job, &format!("{:DETAILS_BYTES$}", "{}"))?;
    reports::report(client, repo, &job, reported, details).await
}

#[tokio::main]
async fn main() -> Result<()> {
    let of = |name| env::var(name).expect("source the env file of `farshore dev` first");
    let usage = "usage: fleet MACHINES SOURCE";
    let machines: usize = env::args().nth(1).and_then(|text| text.parse().ok()).expect(usage);
    let source = env::args().nth(2).expect(usage);
    let client = Client::from_profile(of("FARSHORE_PROFILE")).await?;
    let passphrase = of("FARSHORE_PASSWORD");
    let add = |number| add(&client, number, &source, &passphrase);
    stream::iter(0..machines).map(Ok).try_for_each_concurrent(AT_ONCE, add).await
}
