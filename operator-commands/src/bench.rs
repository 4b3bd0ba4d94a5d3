//! `farshore bench`: times backups and restores on a local cluster against a plain copy, and
//! against restic if it is installed. It prints ratios within one run, because absolute times
//! depend on the machine and its load.

use crate::args::{BenchArgs, Global};
use crate::exit::{self, Exit};
use crate::input::signals;
use crate::output::json;
use crate::output::table::{Table, left, right};
use crate::output::terminal::warn;
use crate::sandbox::cluster::{DevCluster, Shape};
use crate::sandbox::dataset::{self, TreeSize};
use crate::sandbox::scratch::Scratch;
use farshore_client::crypto::KdfParams;
use farshore_client::{Backup, Client, Policy, Restore};
use futures_util::future::LocalBoxFuture;
use rustix::fs::syncfs;
use rustix::time::{ClockId, clock_gettime};
use schemars::JsonSchema;
use serde::Serialize;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::time::Instant;

/// Name and passphrase of both repositories.
const NAME: &str = "bench";

/// A long grace period, so that a busy machine does not trigger repair.
const GRACE: &str = "1h";

/// One in this many files is changed, and at most one in this many bytes.
const CHANGED: usize = 50;

/// The unit of CPU times in `/proc`, in seconds.
const TICK: f64 = 0.01;

/// The measured operations, in order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    First,
    Unchanged,
    Changed,
    Restore,
    OneFile,
}

impl Step {
    const ALL: [Step; 5] = [Step::First, Step::Unchanged, Step::Changed, Step::Restore, Step::OneFile];

    fn word(self) -> &'static str {
        match self {
            Step::First => "first backup",
            Step::Unchanged => "unchanged backup",
            Step::Changed => "changed backup",
            Step::Restore => "restore",
            Step::OneFile => "restore of one file",
        }
    }
}

/// Wall and CPU time, either in seconds or as ratios of two measurements. A ratio below 1 is
/// faster.
#[derive(Clone, Copy, Serialize, JsonSchema)]
struct Times {
    /// Wall-clock time until everything is on disk.
    wall: f64,
    /// CPU time, excluding that of the nodes.
    cpu: f64,
}

impl Times {
    fn over(self, other: Times) -> Times {
        Times { wall: self.wall / other.wall, cpu: self.cpu / other.cpu.max(TICK) }
    }
}

/// The result of one step, as ratios.
#[derive(Serialize, JsonSchema)]
struct Row {
    /// The operation.
    #[schemars(extend("enum" = Step::ALL.map(Step::word)))]
    step: &'static str,
    /// Its time divided by that of a plain copy of the whole tree to the same disk.
    copy: Times,
    /// Its time divided by that of the same step in restic; null if restic is not installed.
    restic: Option<Times>,
    /// Bytes sent to the nodes including parity, or read from them, per byte of the tree.
    traffic: f64,
}

/// The output of `farshore bench --json`: one object. Its ratios describe one run on one machine,
/// and are not comparable across runs.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    Bench {
        /// Number of files in the tree.
        files: u64,
        /// Bytes of those files.
        bytes: u64,
        /// The steps, in the order in which they ran.
        steps: Vec<Row>,
        /// Bytes on the nodes after all backups, including parity, per byte of the tree.
        stored: f64,
        /// Bytes in restic's repository per byte of the tree; null if restic is not installed.
        restic_stored: Option<f64>,
    },
}

fn table(rows: &[Row]) -> Table {
    let ratios = ["WALL/COPY", "CPU/COPY", "WALL/RESTIC", "CPU/RESTIC", "TRAFFIC"].map(right);
    let mut table = Table::new([left("STEP")].into_iter().chain(ratios));
    for Row { step, copy, restic, traffic } in rows {
        let ratios =
            [Some(copy.wall), Some(copy.cpu), restic.map(|r| r.wall), restic.map(|r| r.cpu), Some(*traffic)];
        table.row([(*step).to_owned()].into_iter().chain(ratios.map(format_ratio)));
    }
    table
}

fn format_ratio(ratio: Option<f64>) -> String {
    ratio.map_or_else(|| "-".into(), |ratio| format!("{ratio:.2}"))
}

/// `farshore bench`.
pub fn run(args: BenchArgs, global: &Global) -> LocalBoxFuture<'_, Result<u8, Exit>> {
    Box::pin(async move {
        let work = Scratch::new("bench", None)?;
        tokio::select! {
            biased;
            _ = signals::stop_signal() => Err(Exit::code(exit::INTERRUPTED, "interrupted")),
            done = measure(&args, global, &work.path) => done,
        }
    })
}

async fn measure(args: &BenchArgs, global: &Global, work: &Path) -> Result<u8, Exit> {
    let say = |line: &str| {
        if !global.json && !global.quiet {
            println!("{line}");
        }
    };
    say(&format!("farshore bench: six nodes on this machine, working in {}", work.display()));
    let bench = Bench::prepare(args, global, work).await?;
    let TreeSize { files, bytes } = bench.extent;
    say(&bench.extent.to_string());
    let mut rows = Vec::new();
    for step in Step::ALL {
        say(&format!("measuring: {}", step.word()));
        rows.push(bench.take(step).await?);
    }
    let (stored, restic_stored) = bench.stored().await?;
    bench.cluster.stop().await;
    say(&format!("\n{}\n", table(&rows)));
    say(&format!(
        "Bytes stored per source byte: {stored:.2} with parity; restic {}",
        format_ratio(restic_stored)
    ));
    say("Times are ratios to a plain, synced copy of the whole tree, and to restic.");
    say("TRAFFIC is the bytes sent or read per source byte. The six nodes share this");
    say("machine, so their work counts in the wall times, but not in the CPU times.");
    if global.json {
        json::print(&Output::Bench { files, bytes, steps: rows, stored, restic_stored });
    }
    Ok(exit::OK)
}

/// The tree, the cluster and the restic repository, all on one disk.
struct Bench {
    tree: PathBuf,
    extent: TreeSize,
    /// The file for the single-file restore.
    file: PathBuf,
    /// Where copies and restored trees go.
    target: PathBuf,
    disk: File,
    cluster: DevCluster,
    restic: Option<Restic>,
}

impl Bench {
    async fn prepare(args: &BenchArgs, global: &Global, work: &Path) -> Result<Self, Exit> {
        let tree = work.join("tree");
        match &args.path {
            Some(path) => dataset::copy(path, &tree).await?,
            None => dataset::grow(&tree, args.size.0).await?,
        }
        dataset::settle().await;
        let extent = dataset::measure(&tree)?;
        let mut files = dataset::files(&tree)?;
        files.retain(|(_, len)| *len > 0);
        let nothing = || Exit::failure("the directory has no non-empty file to benchmark with");
        let (file, _) = files.get(files.len() / 2).ok_or_else(nothing)?;

        let shape = Shape { regions: 3, nodes_per_region: 2, grace: GRACE.into() };
        let mut cluster = DevCluster::start(&work.join("cluster"), &shape).await?;
        let client = cluster.client().await?;
        cluster.ready(&client).await?;
        client.create_repository(NAME, Policy::default(), NAME, KdfParams::default()).await?;
        let restic = Restic::new(work.join("restic")).await;
        if let (Err(why), false) = (&restic, global.quiet) {
            warn(global, &format!("skipping the comparison with restic: {}", why.message));
        }
        Ok(Bench {
            file: file.clone(),
            tree,
            extent,
            target: work.join("target"),
            disk: File::open(work).map_err(Exit::failure)?,
            cluster,
            restic: restic.ok(),
        })
    }

    /// Runs one step with each program. The copy goes first, which warms the page cache.
    async fn take(&self, step: Step) -> Result<Row, Exit> {
        if step == Step::Changed {
            dataset::change(&self.tree, CHANGED)?;
        }
        let ((), copy) = self.timed(dataset::copy(&self.tree, &self.target)).await?;
        let restic = match &self.restic {
            Some(restic) => Some(self.timed(restic.take(step, self)).await?.1),
            None => None,
        };
        let (traffic, own) = self.timed(self.run_farshore(step)).await?;
        Ok(Row {
            step: step.word(),
            copy: own.over(copy),
            restic: restic.map(|restic| own.over(restic)),
            traffic: self.of_source(traffic),
        })
    }

    /// Times an operation, including the sync of everything that it wrote.
    async fn timed<T>(&self, work: impl Future<Output = Result<T, Exit>>) -> Result<(T, Times), Exit> {
        // Flush earlier writes first, so that they are not counted.
        syncfs(&self.disk).map_err(Exit::failure)?;
        let began = Instant::now();
        let spent = processor_seconds();
        let done = work.await?;
        syncfs(&self.disk).map_err(Exit::failure)?;
        let took = Times { wall: began.elapsed().as_secs_f64(), cpu: processor_seconds() - spent };
        if self.target.exists() {
            fs::remove_dir_all(&self.target).map_err(Exit::failure)?;
        }
        Ok((done, took))
    }

    /// Runs a step as the command would, including connecting and key derivation. Returns the bytes
    /// sent or read.
    async fn run_farshore(&self, step: Step) -> Result<u64, Exit> {
        let client = Client::from_profile(self.cluster.profile_path()).await?;
        let repository = client.open_repository(NAME, NAME).await?;
        if matches!(step, Step::First | Step::Unchanged | Step::Changed) {
            return Ok(Backup::new(&repository, [&self.tree]).run().await?.info.stats.bytes_sent);
        }
        let mut restore = Restore::new(&repository, &repository.latest().await?, &self.target);
        if step == Step::OneFile {
            restore = restore.path(&self.file);
        }
        let restored = restore.run().await?;
        match restored.problems {
            0 => Ok(restored.bytes_planned),
            problems => Err(Exit::failure(format!("{problems} paths could not be restored"))),
        }
    }

    /// Bytes stored per source byte, on the nodes and in restic's repository.
    async fn stored(&self) -> Result<(f64, Option<f64>), Exit> {
        let client = Client::from_profile(self.cluster.profile_path()).await?;
        let stored = client.open_repository(NAME, NAME).await?.stored().await?;
        let restic = self.restic.as_ref().map(|restic| dataset::measure(&restic.repository())).transpose()?;
        Ok((self.of_source(stored.shard_bytes), restic.map(|restic| self.of_source(restic.bytes))))
    }

    fn of_source(&self, bytes: u64) -> f64 {
        bytes as f64 / self.extent.bytes as f64
    }
}

/// CPU time of this process and its exited children. That excludes the nodes, which still run.
fn processor_seconds() -> f64 {
    let own = clock_gettime(ClockId::ProcessCPUTime);
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    own.tv_sec as f64 + own.tv_nsec as f64 / 1e9 + children_seconds(&stat)
}

/// Sums fields 16 and 17 of `/proc/self/stat`. Field 2 is a name in parentheses that may contain
/// anything.
fn children_seconds(stat: &str) -> f64 {
    let behind_name = stat.rsplit(')').next().unwrap_or_default();
    let ticks = behind_name.split_whitespace().skip(13).take(2).filter_map(|field| field.parse::<f64>().ok());
    ticks.sum::<f64>() * TICK
}

/// A restic installation with a temporary repository and cache.
struct Restic {
    dir: PathBuf,
}

impl Restic {
    /// Initializes the repository. Fails if restic is missing or too old to compress.
    async fn new(dir: PathBuf) -> Result<Self, Exit> {
        let restic = Restic { dir };
        restic.run(&["init", "--repository-version", "2"].map(OsStr::new)).await?;
        Ok(restic)
    }

    fn repository(&self) -> PathBuf {
        self.dir.join("repository")
    }

    async fn take(&self, step: Step, bench: &Bench) -> Result<(), Exit> {
        let tree = bench.tree.as_os_str();
        let target = bench.target.as_os_str();
        let [backup, restore, latest, to, include] =
            ["backup", "restore", "latest", "--target", "--include"].map(OsStr::new);
        match step {
            Step::First | Step::Unchanged | Step::Changed => self.run(&[backup, tree]).await,
            Step::Restore => self.run(&[restore, latest, to, target]).await,
            Step::OneFile => {
                let pattern = pattern_of(&bench.file);
                self.run(&[restore, latest, to, target, include, &pattern]).await
            }
        }
    }

    async fn run(&self, arguments: &[&OsStr]) -> Result<(), Exit> {
        let mut command = tokio::process::Command::new("restic");
        // Never touch the user's own restic repository.
        for (name, _) in std::env::vars_os() {
            if name.as_bytes().starts_with(b"RESTIC_") {
                command.env_remove(name);
            }
        }
        command.env("RESTIC_REPOSITORY", self.repository()).env("RESTIC_PASSWORD", NAME);
        command.env("RESTIC_CACHE_DIR", self.dir.join("cache"));
        let running = command.args(arguments).arg("--quiet").stdin(Stdio::null()).kill_on_drop(true).output();
        let done = running.await.map_err(|e| Exit::failure(format!("cannot start restic: {e}")))?;
        if done.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&done.stderr);
        let why = stderr.trim().lines().next_back().unwrap_or_default();
        Err(Exit::failure(format!("restic failed ({}): {why}", done.status)))
    }
}

/// A pattern that only this path matches.
fn pattern_of(path: &Path) -> OsString {
    let mut pattern = Vec::new();
    for &byte in path.as_os_str().as_bytes() {
        if b"*?[]\\".contains(&byte) {
            pattern.push(b'\\');
        }
        pattern.push(byte);
    }
    OsString::from_vec(pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_of_children_is_found_behind_any_name() {
        let stat = "71 (a b) S 1) S 1 71 71 0 -1 4194560 9 9 0 0 900 800 150 50 20 0 1 0 5 1 1";
        assert_eq!(children_seconds(stat), 2.0);
        assert_eq!(children_seconds(""), 0.0);
    }

    #[test]
    fn schema_is_current() {
        json::testing::assert_schema::<Output>("bench");
    }

    #[test]
    fn a_path_is_a_pattern_of_itself() {
        assert_eq!(pattern_of(Path::new("/a/b*[1]?\\")), r"/a/b\*\[1\]\?\\");
    }
}
