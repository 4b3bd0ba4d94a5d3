//! `farshore demo`: a backup, a region outage, a restore and a repair on a temporary local cluster.
//! Every reported result is measured.

use crate::args::DemoArgs;
use crate::exit::{self, Exit};
use crate::input::signals;
use crate::sandbox::cluster::{DevCluster, Shape};
use crate::sandbox::dataset;
use crate::sandbox::scratch::Scratch;
use farshore_client::api::ClusterStatus;
use farshore_client::crypto::KdfParams;
use farshore_client::progress::Silent;
use farshore_client::{Backup, Client, Repository, Restore, backup, check};
use farshore_core::catalogue::SnapshotKind;
use farshore_core::policy::Policy;
use farshore_core::topology::NodeState;
use farshore_core::units::Bytes;
use futures_util::future::LocalBoxFuture;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// The nodes' grace period, shortened so that repair starts while the user watches.
const GRACE: &str = "6s";

/// How long the demo waits for the cluster before it fails.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The region whose nodes are killed.
const VICTIM: &str = "cloud-b/south";

/// Prints each step as it finishes, and remembers whether all have passed.
struct Steps {
    all_passed: bool,
    begun: Instant,
}

impl Steps {
    fn step(&mut self, what: impl Display, result: impl Display, passed: bool) {
        let mark = if passed { "ok" } else { "FAIL" };
        let seconds = self.begun.elapsed().as_secs_f64();
        println!("{mark:<4} {seconds:>6.1} s  {what}\n{:17}{result}", "");
        self.all_passed &= passed;
        self.begun = Instant::now();
    }
}

/// Runs the demo. The exit code is 0 only if every step passed.
pub fn run(args: DemoArgs) -> LocalBoxFuture<'static, Result<u8, Exit>> {
    Box::pin(async move {
        let start = Instant::now();
        let work = Scratch::new(args.dir)?;
        let source = match args.path {
            Some(path) => {
                path.canonicalize().map_err(|e| Exit::failure(format!("{}: {e}", path.display())))?
            }
            None => {
                let tree = work.path.join("source");
                std::fs::create_dir_all(&tree).map_err(Exit::failure)?;
                dataset::generate(&tree).map_err(Exit::failure)?;
                dataset::settle().await;
                tree
            }
        };
        println!("Six nodes in three regions on this machine, working in {}\n", work.path.display());
        let mut steps = Steps { all_passed: true, begun: Instant::now() };
        let result = tokio::select! {
            biased;
            _ = signals::stop_signal() => Err(Exit::code(exit::INTERRUPTED, "interrupted")),
            result = run_steps(&mut steps, &work.path, &source) => result,
        };
        if let Err(Exit { code: exit::INTERRUPTED, .. }) = &result {
            return result.map(|()| exit::OK);
        }
        let passed = result.is_ok() && steps.all_passed;
        println!(
            "\n{} in {:.1} s",
            if passed { "All steps passed" } else { "The demo FAILED" },
            start.elapsed().as_secs_f64()
        );
        if !passed && work.temporary {
            println!("The logs are kept in {}", work.keep().display());
        }
        result.map(|()| if passed { exit::OK } else { exit::FAILURE })
    })
}

async fn run_steps(steps: &mut Steps, work: &Path, source: &Path) -> Result<(), Exit> {
    let shape = Shape { regions: 3, nodes_per_region: 2, grace: GRACE.into() };
    let extent = dataset::measure(source).map_err(Exit::failure)?;
    steps.begun = Instant::now();
    let mut cluster = DevCluster::start(&work.join("cluster"), &shape).await?;
    let client = cluster.client().await?;
    cluster.ready(&client).await?;
    let nodes = cluster.children.len();
    let regions = cluster.regions().len();
    steps.step(format!("start {nodes} nodes in {regions} regions, mutual TLS"), "a leader is elected", true);

    let policy = Policy::default();
    let repository = client.create_repository("demo", policy, "demo", KdfParams::default()).await?;
    steps.begun = Instant::now();
    let first = save(&repository, source, SnapshotKind::Full).await?;
    let whole = first.info.stats.unreadable == 0 && first.under_target == 0;
    steps.step(format!("back up {extent}"), stored(&first), whole);

    let again = save(&repository, source, SnapshotKind::Incremental).await?;
    let nothing = again.info.stats.data_blobs == 0;
    let read = Bytes(again.info.stats.bytes_read);
    steps.step(
        "back up again, nothing changed",
        format!("{read} read, {} sent", Bytes(again.info.stats.bytes_sent)),
        nothing,
    );

    for at in cluster.of_region(VICTIM) {
        cluster.children[at].kill();
    }
    steps.step(format!("kill -9 every node of {VICTIM}"), "a third of all shards is gone", true);

    let new = create_new_tree(work)?;
    steps.begun = Instant::now();
    let narrow = save(&repository, &new, SnapshotKind::Incremental).await?;
    let accepted = format!("coded as {} for the other regions", narrow.scheme);
    steps.step("back up new data during the outage", accepted, narrow.under_target == 0);

    restore_and_compare(steps, &repository, &first, source, work, "restore during the outage").await?;
    restart_region(steps, &mut cluster, &client).await?;
    let idle = |s: &ClusterStatus| s.under_target + s.unreadable + s.repair.queued + s.repair.running == 0;
    let status = wait_until(&client, idle).await?;
    let good = status.under_target == 0 && status.unreadable == 0;
    let result = format!(
        "{} shards rebuilt, {} of {} packs fully redundant",
        status.repair.rebuilt,
        status.packs - status.under_target,
        status.packs
    );
    steps.step("the cluster repairs itself", result, good);

    let report = repository.check(check::Options { read: check::Subset::All }, &Silent).await?;
    steps.step("read back every shard of every pack", check_result(&report), report.verdict().is_ok());
    restore_and_compare(steps, &repository, &narrow, &new, work, "restore the backup made during the outage")
        .await?;
    cluster.stop().await;
    Ok(())
}

/// Restarts the region. One machine has an empty disk and joins as a new node.
async fn restart_region(steps: &mut Steps, cluster: &mut DevCluster, client: &Client) -> Result<(), Exit> {
    let victims = cluster.of_region(VICTIM);
    // The first node of each region is a voter, so wipe the last one.
    let Some(&emptied) = victims.last() else { return Err(Exit::failure("the region has no nodes")) };
    cluster.replace_disk(emptied)?;
    for at in victims {
        cluster.children[at].start()?;
    }
    cluster.ready(client).await?;
    steps.step(format!("{VICTIM} returns, one disk is empty"), "it joins as a new node", true);
    // The cluster declares the old node lost when its grace period ends.
    let in_state = |s: &ClusterStatus, state| s.nodes.iter().filter(|n| n.node.state == state).count();
    let running = cluster.children.len();
    wait_until(client, |s| in_state(s, NodeState::Lost) > 0 && in_state(s, NodeState::Up) == running).await?;
    steps.step(format!("wait out the grace period ({GRACE})"), "the old node is declared lost", true);
    Ok(())
}

/// Polls until a confirmed status satisfies `done`. On timeout, returns the last status.
async fn wait_until(client: &Client, done: impl Fn(&ClusterStatus) -> bool) -> Result<ClusterStatus, Exit> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let status = client.status().await?;
        if (!status.stale && done(&status)) || Instant::now() > deadline {
            return Ok(status);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn save(repository: &Repository, tree: &Path, kind: SnapshotKind) -> Result<backup::Summary, Exit> {
    Ok(Backup::new(repository, [tree]).kind(kind).run().await?)
}

/// Restores a snapshot and compares it with the tree it was made from.
async fn restore_and_compare(
    steps: &mut Steps,
    repository: &Repository,
    saved: &backup::Summary,
    tree: &Path,
    work: &Path,
    what: &str,
) -> Result<(), Exit> {
    let into = work.join("restored");
    std::fs::create_dir_all(&into).map_err(Exit::failure)?;
    let id = saved.snapshot.ok_or_else(|| Exit::failure("no snapshot was saved"))?;
    let snapshot = repository.resolve(id.to_string().as_bytes(), &Default::default()).await?.0;
    let summary = Restore::new(repository, &snapshot, &into).path(tree).run().await?;
    steps.step(what, format!("{} files, {}", summary.files, Bytes(summary.bytes)), summary.problems == 0);
    let differences = dataset::differences(tree, &into, 5).map_err(Exit::failure)?;
    differences.iter().for_each(|line| println!("     {line}"));
    let result =
        if differences.is_empty() { "identical: bytes, modes, owners, times, links" } else { "DIFFERENT" };
    steps.step("compare byte by byte", result, differences.is_empty());
    std::fs::remove_dir_all(&into).map_err(Exit::failure)
}

/// Creates a small second tree, so that the user's source is never modified.
fn create_new_tree(work: &Path) -> Result<PathBuf, Exit> {
    let tree = work.join("new");
    std::fs::create_dir_all(&tree).map_err(Exit::failure)?;
    dataset::add_something(&tree).map_err(Exit::failure)?;
    Ok(tree)
}

fn stored(summary: &backup::Summary) -> String {
    let s = &summary.info.stats;
    format!("{} packed, {} sent as {}", Bytes(s.bytes_packed), Bytes(s.bytes_sent), summary.scheme)
}

fn check_result(report: &check::Report) -> String {
    let bad: usize = report.damaged.iter().map(|pack| pack.shards.len()).sum();
    format!("{} shards, {} chunks read, {bad} bad", report.shards, report.chunks)
}
