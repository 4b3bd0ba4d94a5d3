//! Tries every operation that a node needs on a store, under a scratch prefix.
#![expect(missing_docs, reason = "the names say it")]

use super::probe;
use crate::error::{Error, Result};
use crate::store::Store;
use bytes::Bytes;
use farshore_bucket::rclone::Rclone;
use farshore_bucket::sftp::Sftp;
use farshore_core::host::real::OsEntropy;
use farshore_core::host::{Disk, Entropy};
use farshore_node::disk::bucket::BucketDisk;
use futures_util::future::LocalBoxFuture;
use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A shard of a full pack with three stores, and with one or two. A bucket gets the second in parts.
const SHARDS: [(&str, usize); 2] = [("data/00/small", 8 << 20), ("data/01/large", 32 << 20)];

/// After a stop, the running step gets this long. An upload that is cut off may still appear after the cleanup.
const LAST_STEP_MAX: Duration = Duration::from_secs(15);

/// How one operation has ended.
pub struct Step {
    pub operation: String,
    /// The time that it took, or its error without secrets.
    pub result: std::result::Result<Duration, String>,
}

/// Reports each step as it ends. It cleans up also if `stop` resolves, and returns whether that cut it short.
pub async fn try_every_operation(store: &Store, stop: LocalBoxFuture<'_, ()>, report: &dyn Fn(Step)) -> bool {
    let trial = Trial {
        store,
        scratch: Store { lock: None, ..store.below(&probe::probe_name()) },
        report,
        is_stopped: false.into(),
    };
    let mut reached = None;
    let steps = async {
        trial.step("connect", Box::pin(async { trial.reach().await.map(|disk| reached = Some(disk)) })).await;
        if let Some(disk) = &reached {
            trial.run(disk.as_ref()).await;
        }
    };
    let given_up = async {
        stop.await;
        trial.is_stopped.set(true);
        tokio::time::sleep(LAST_STEP_MAX).await;
    };
    tokio::select! {
        biased;
        () = given_up => {}
        () = steps => {}
    }
    let is_stopped = trial.is_stopped.take();
    if let Some(disk) = reached {
        trial
            .step(&format!("delete {}", trial.scratch.address()), Box::pin(trial.clean_up(disk.as_ref())))
            .await;
    }
    is_stopped
}

struct Trial<'a> {
    store: &'a Store,
    scratch: Store,
    report: &'a dyn Fn(Step),
    is_stopped: Cell<bool>,
}

impl Trial<'_> {
    async fn step(&self, operation: &str, work: LocalBoxFuture<'_, io::Result<()>>) -> bool {
        if self.is_stopped.get() {
            return false;
        }
        let began = Instant::now();
        let result = work.await.map(|()| began.elapsed()).map_err(|why| self.store.redact(&why.to_string()));
        let has_passed = result.is_ok();
        (self.report)(Step { operation: operation.into(), result });
        has_passed
    }

    async fn reach(&self) -> io::Result<Arc<dyn Disk>> {
        if self.store.is_directory() {
            tokio::fs::create_dir(&self.scratch.location).await?;
        }
        let disk = io_result(self.scratch.open().await)?;
        ensure(disk.list("").await?.is_empty(), "it lists objects of another prefix").map(|()| disk)
    }

    async fn run(&self, disk: &dyn Disk) {
        if !self.store.is_directory() {
            self.step("claim a prefix", Box::pin(self.claim())).await;
        }
        let locks = if self.store.lock.is_some() { ", and lock one" } else { "" };
        self.step(&format!("write, read, change and delete a small file{locks}"), Box::pin(self.probe()))
            .await;
        let absent = async {
            ensure(
                disk.open("absent", 1).await?.is_none() && disk.len("absent").await?.is_none(),
                "it finds a file that is not there",
            )
        };
        self.step("look for a missing file", Box::pin(absent)).await;
        for (name, len) in SHARDS {
            let mut bytes = vec![0; len];
            OsEntropy.fill(&mut bytes);
            let bytes = Bytes::from(bytes);
            if self
                .step(
                    &format!("write a file of {} MiB", len >> 20),
                    Box::pin(write(disk, name, bytes.clone())),
                )
                .await
            {
                self.step("read it in ranges", Box::pin(read(disk, name, &bytes))).await;
                self.step("find it in listings", Box::pin(find(disk, name, len as u64))).await;
            }
        }
    }

    async fn claim(&self) -> io::Result<()> {
        let env = io_result(self.scratch.environment())?;
        let remote = self.scratch.remote(&env).ok_or(ErrorKind::Unsupported)?;
        BucketDisk::connect(&remote, &env).await?.claimed_by("farshore doctor".into()).await.map(drop)
    }

    /// The test of `setup`.
    async fn probe(&self) -> io::Result<()> {
        io_result(match self.store.is_directory() {
            true => probe::try_directory(Path::new(&self.scratch.location)).await,
            false => probe::write_to(&Store { lock: self.store.lock, ..self.scratch.clone() }, &[]).await,
        })
    }

    async fn clean_up(&self, disk: &dyn Disk) -> io::Result<()> {
        if self.store.is_directory() {
            return tokio::fs::remove_dir_all(&self.scratch.location).await;
        }
        let listed = disk.list("").await?;
        let small = listed.iter().map(String::as_str).filter(|name| !name.ends_with('/'));
        for name in SHARDS.map(|(name, _)| name).into_iter().chain(small).chain(["owner"]) {
            disk.remove(name).await?;
        }
        if let Some(address) = self.scratch.sftp() {
            Sftp::new(&address).remove_empty_dirs().await?;
        }
        if let Some(remote) = self.scratch.rclone() {
            Rclone::shared(remote, &io_result(self.scratch.environment())?).remove_empty_dirs().await?;
        }
        ensure(
            disk.list_recursive("data").await?.unwrap_or_default().is_empty(),
            "it still lists deleted files",
        )
    }
}

async fn write(disk: &dyn Disk, name: &str, bytes: Bytes) -> io::Result<()> {
    let mut file = disk.create(name).await?;
    file.append(bytes).await?;
    file.sync().await
}

/// The last range reaches past the end.
async fn read(disk: &dyn Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    const RANGE_BYTES: usize = 3 << 20;
    for (at, wanted) in (0..).step_by(RANGE_BYTES).zip(bytes.chunks(RANGE_BYTES)) {
        ensure(
            disk.read(name, at, RANGE_BYTES).await? == wanted,
            "it returns other bytes than were written",
        )?;
    }
    Ok(())
}

async fn find(disk: &dyn Disk, name: &str, len: u64) -> io::Result<()> {
    ensure(disk.len(name).await? == Some(len), "it reports another length")?;
    ensure(
        disk.list("data").await?.iter().any(|dir| name.starts_with(&format!("data/{dir}"))),
        "a listing lacks its directory",
    )?;
    ensure(
        disk.list_recursive("data").await?.is_none_or(|all| all.contains(&(name.into(), len))),
        "a listing lacks it",
    )
}

fn ensure(holds: bool, otherwise: &str) -> io::Result<()> {
    if holds { Ok(()) } else { Err(io::Error::other(otherwise)) }
}

fn io_result<T>(result: Result<T>) -> io::Result<T> {
    result.map_err(|error: Error| io::Error::other(error.message))
}
