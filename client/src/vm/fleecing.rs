//! A frozen view of running disks, which QEMU calls image fleecing. Before the guest overwrites a block,
//! a job copies it to an overlay in a scratch file. That overlay is exported over NBD.
//!
//! The names of all nodes, jobs and exports begin with [`PREFIX`], so any later run can remove them.

use super::drives::{Bitmap, Drive, nodes};
use super::qmp::{COMMAND_WAIT, Qmp};
use super::scratch::{self, Scratch};
use super::{handover, watchdog};
use crate::backup::disks::{Disk, FrozenView, FullRead};
use crate::error::{Error, Result};
use crate::nbd::NbdUrl;
use async_trait::async_trait;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PREFIX: &str = "farshore-";
const POLL: Duration = Duration::from_millis(10);

/// A running QEMU process on this host.
#[derive(Clone, Debug)]
pub struct Machine {
    qmp: PathBuf,
    /// Drive ids, device ids or node names. Empty for all writable disks.
    pub disks: Vec<String>,
    /// The socket of the guest agent, which then freezes the guest's file systems.
    pub guest_agent: Option<PathBuf>,
    /// Where QEMU keeps the blocks that the guest overwrites during the backup. The backup fails
    /// before it is full. The default is `/var/tmp`.
    pub scratch_dir: PathBuf,
    /// The socket of QEMU's NBD server, if it runs one already.
    pub nbd_socket: Option<PathBuf>,
}

impl Machine {
    /// Takes the Unix socket of a QMP monitor that nothing else uses.
    pub fn new(qmp: impl Into<PathBuf>) -> Self {
        Machine {
            qmp: qmp.into(),
            disks: Vec::new(),
            guest_agent: None,
            scratch_dir: "/var/tmp".into(),
            nbd_socket: None,
        }
    }

    /// Removes the jobs, exports and scratch files of a backup that was cancelled. Its bitmaps stay until
    /// the next backup, because its commit may have succeeded.
    pub async fn clean_up(&self) -> Result<()> {
        clean_up(&self.connect().await?, self).await
    }

    pub(super) async fn connect(&self) -> Result<Qmp> {
        Qmp::connect(&self.qmp).await
    }

    /// The monitor's absolute path, since QEMU has another working directory.
    pub(super) fn monitor(&self) -> PathBuf {
        std::path::absolute(&self.qmp).unwrap_or_else(|_| self.qmp.clone())
    }

    /// QEMU can create a socket beside its monitor, and gives both the same permissions.
    fn own_socket(&self) -> String {
        format!("{}.farshore", self.monitor().display())
    }
}

/// The view of one backup.
pub(super) struct Fleecing<'a> {
    pub qmp: Qmp,
    pub machine: &'a Machine,
    pub drives: Vec<Drive>,
    /// Tells the bitmaps of this series of backups from those of others.
    pub chain: String,
    /// The id of this run, and of the bitmaps that it starts.
    pub id: u64,
}

/// A job or an export.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    id: String,
    status: String,
    error: Option<String>,
}

fn node_name(role: &str, number: usize) -> String {
    format!("{PREFIX}{role}-{number}")
}

impl Fleecing<'_> {
    /// Does all that can be done before the guest is frozen.
    pub(crate) async fn prepare(&self) -> Result<(Vec<Disk>, Vec<Scratch>)> {
        let socket = self.start_server().await?;
        let mut disks = Vec::new();
        let mut files = Vec::new();
        for (number, drive) in self.drives.iter().enumerate() {
            files.push(self.add_overlay(number, drive).await?);
            let url = NbdUrl::unix(socket.clone(), self.object_id(number));
            disks.push(Disk {
                name: drive.name.clone(),
                url,
                bitmaps: self.bitmaps(drive),
                next_bitmap: self.id,
            });
        }
        scratch::reserve(&mut files).map_err(|error| self.out_of_space(error))?;
        Ok((disks, files))
    }

    /// Runs `work`, which starts the jobs, and then removes them. A watchdog cancels them at once if the
    /// scratch space runs short, or if this future or process ends early.
    pub(crate) async fn guarded<T>(
        &self,
        files: Vec<Scratch>,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let cancel = |number| json!({"execute": "job-cancel", "arguments": {"id": self.object_id(number)}});
        let mut watchdog =
            watchdog::start(self.qmp.socket().await?, &Vec::from_iter((0..files.len()).map(cancel)))?;
        let mut shortage = scratch::monitor(files, watchdog.stdin.take());
        let done = tokio::select! {
            biased;
            error = &mut shortage => Err(self.out_of_space(error.unwrap_or_else(io::Error::other))),
            done = work => done,
        };
        if clean_up(&self.qmp, self.machine).await.is_ok() {
            let _ = watchdog.kill().await;
        }
        done
    }

    fn out_of_space(&self, error: io::Error) -> Error {
        let dir = self.machine.scratch_dir.display();
        let what = format!(
            "the backup was stopped before the guest's writes could fail; give a --scratch-dir with more free space than {dir}"
        );
        Error::local(what, error)
    }

    /// Starts the new bitmaps and the jobs of all disks at one instant. The old bitmaps are copied and
    /// keep recording, so they stay right if this backup fails.
    pub(crate) async fn freeze(&self) -> Result<()> {
        let mut actions = Vec::new();
        let mut add = |kind: &str, data: Value| actions.push(json!({"type": kind, "data": data}));
        for (number, drive) in self.drives.iter().enumerate() {
            let node = &drive.node.node_name;
            let view = node_name("view", number);
            for name in self.bitmaps(drive).into_values().flatten() {
                add("block-dirty-bitmap-add", json!({"node": view, "name": name, "disabled": true}));
                add(
                    "block-dirty-bitmap-merge",
                    json!({"node": view, "target": name, "bitmaps": [{"node": node, "name": name}]}),
                );
            }
            let name = self.bitmap_name(self.id);
            let job = self.object_id(number);
            let filter = node_name("cbw", number);
            add(
                "block-dirty-bitmap-add",
                json!({"node": node, "name": name, "persistent": drive.node.stores_bitmaps()}),
            );
            add(
                "blockdev-backup",
                json!({"job-id": job, "device": node, "target": view, "sync": "none", "filter-node-name": filter}),
            );
        }
        self.qmp.execute("transaction", json!({"actions": actions})).await
    }

    pub(crate) async fn export(&self) -> Result<()> {
        for (number, drive) in self.drives.iter().enumerate() {
            let id = self.object_id(number);
            let view = node_name("view", number);
            let bitmaps = Vec::from_iter(self.bitmaps(drive).into_values().flatten());
            let export = json!({"type": "nbd", "id": id, "name": id, "node-name": view, "bitmaps": bitmaps});
            self.qmp.execute("block-export-add", export).await?;
        }
        Ok(())
    }

    /// Removes the view, and either the old bitmaps or the new ones.
    pub(crate) async fn finish(&self, is_saved: bool) -> Result<()> {
        clean_up(&self.qmp, self.machine).await?;
        for node in nodes(&self.qmp)
            .await?
            .into_iter()
            .filter(|node| self.drives.iter().any(|drive| drive.node.node_name == node.node_name))
        {
            for bitmap in node.dirty_bitmaps {
                if self.bitmap_id(&bitmap).is_some_and(|id| (id == self.id) != is_saved) {
                    self.qmp
                        .execute(
                            "block-dirty-bitmap-remove",
                            json!({"node": node.node_name, "name": bitmap.name}),
                        )
                        .await?;
                }
            }
        }
        Ok(())
    }

    async fn start_server(&self) -> Result<PathBuf> {
        if let Some(socket) = &self.machine.nbd_socket {
            return Ok(socket.clone());
        }
        let path = self.machine.own_socket();
        handover::start_server(&self.qmp, &path).await.map(|()| path.into())
    }

    async fn add_overlay(&self, number: usize, drive: &Drive) -> Result<Scratch> {
        let file = node_name("file", number);
        let job = node_name("create", number);
        let dir = &self.machine.scratch_dir;
        let scratch = handover::add_file(&self.qmp, dir, &file).await?;
        let options = json!({"driver": "qcow2", "file": file, "size": drive.node.image.virtual_size});
        self.qmp.execute("blockdev-create", json!({"job-id": job, "options": options})).await?;
        if let Some(why) = end_jobs(&self.qmp).await? {
            return Err(Error::local(
                format!("create a file for QEMU in {}", dir.display()),
                io::Error::other(why),
            ));
        }
        let view = json!({"driver": "qcow2", "node-name": node_name("view", number), "file": file, "backing": drive.node.node_name});
        self.qmp.execute("blockdev-add", view).await?;
        Ok(Scratch::new(scratch, drive.node.image.virtual_size))
    }

    /// This chain's bitmaps on a disk. A run that was killed leaves one more.
    fn bitmaps(&self, drive: &Drive) -> BTreeMap<u64, Result<String, FullRead>> {
        let judge = |bitmap: &Bitmap| match bitmap {
            Bitmap { inconsistent: true, .. } => Err(FullRead::Inconsistent),
            Bitmap { recording: false, .. } | Bitmap { busy: true, .. } => Err(FullRead::NotRecording),
            Bitmap { name, .. } => Ok(name.clone()),
        };
        drive
            .node
            .dirty_bitmaps
            .iter()
            .filter_map(|bitmap| Some((self.bitmap_id(bitmap)?, judge(bitmap))))
            .collect()
    }

    fn bitmap_name(&self, id: u64) -> String {
        format!("{PREFIX}{}-{id:x}", self.chain)
    }

    fn bitmap_id(&self, bitmap: &Bitmap) -> Option<u64> {
        u64::from_str_radix(bitmap.name.rsplit('-').next()?, 16)
            .ok()
            .filter(|id| bitmap.name == self.bitmap_name(*id))
    }

    /// The id of a disk's job and export.
    fn object_id(&self, number: usize) -> String {
        format!("{PREFIX}{:x}-{number}", self.id)
    }
}

#[async_trait]
impl FrozenView for Fleecing<'_> {
    /// Without its job, an overlay silently shows the guest's newer writes.
    async fn confirm(&self) -> Result<()> {
        let jobs = own(&self.qmp, "query-jobs").await?;
        let is_active = |number| {
            jobs.iter()
                .any(|job| job.id == self.object_id(number) && matches!(&*job.status, "running" | "paused"))
        };
        if (0..self.drives.len()).all(is_active) {
            return Ok(());
        }
        Err(Error::Invalid("no snapshot was saved, because the job that froze a disk has ended in QEMU; run the backup again".into()))
    }
}

/// Removes everything of any run but its bitmaps. The exports go first, so that no reader sees a view
/// without its job.
pub(super) async fn clean_up(qmp: &Qmp, machine: &Machine) -> Result<()> {
    let mut wait = Wait::start();
    while let Some(export) = own(qmp, "query-block-exports").await?.pop() {
        wait.after(qmp.execute("block-export-del", json!({"id": export.id, "mode": "hard"})).await).await?;
    }
    for job in own(qmp, "query-jobs").await? {
        // It may have ended by itself.
        let _ = qmp.execute("job-cancel", json!({"id": job.id})).await;
    }
    end_jobs(qmp).await?;
    for role in ["view", "file"].map(|role| format!("{PREFIX}{role}-")) {
        while let Some(node) = nodes(qmp).await?.into_iter().find(|node| node.node_name.starts_with(&role)) {
            wait.after(qmp.execute("blockdev-del", json!({"node-name": node.node_name})).await).await?;
        }
    }
    handover::stop_server(qmp, &machine.own_socket()).await
}

/// Waits until no job is left, and returns the error of one that has failed.
async fn end_jobs(qmp: &Qmp) -> Result<Option<String>> {
    let mut wait = Wait::start();
    let mut error = None;
    while let Some(job) = own(qmp, "query-jobs").await?.pop() {
        let mut attempt = Ok(());
        if job.status == "concluded" {
            (error, attempt) = (job.error.or(error), qmp.execute("job-dismiss", json!({"id": job.id})).await);
        }
        wait.after(attempt).await?;
    }
    Ok(error)
}

async fn own(qmp: &Qmp, query: &str) -> Result<Vec<Object>> {
    let all: Vec<Object> = qmp.query(query, json!({})).await?;
    Ok(all.into_iter().filter(|object| object.id.starts_with(PREFIX)).collect())
}

/// Bounds the polling for changes that QEMU makes in the background.
struct Wait(Instant);

impl Wait {
    fn start() -> Self {
        Wait(Instant::now() + COMMAND_WAIT)
    }

    /// Pauses after an attempt, whose error counts only once the time is up.
    async fn after(&mut self, attempt: Result<()>) -> Result<()> {
        if Instant::now() >= self.0 {
            return attempt.and(Err(Error::Invalid("a backup's job or export does not end in QEMU".into())));
        }
        sleep(POLL).await;
        Ok(())
    }
}
