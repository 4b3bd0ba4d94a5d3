//! Backs up the disks of a running QEMU machine, or an NBD export, by their changed blocks.
//!
//! The flow for a machine: clean up → select the disks → prepare → freeze → back up → clean up.
//!
//! ```no_run
//! # async fn run(repository: farshore_client::Repository) -> farshore_client::Result<()> {
//! use farshore_client::vm::{DiskSource, Machine};
//! use farshore_client::{backup::Options, client::Access, progress::Silent};
//!
//! let source = DiskSource::Machine(Machine::new("/run/vm.qmp"));
//! let options = Options { host_name: "web".into(), ..Options::default() };
//! let saved = source.back_up(&Access::Whole(repository), &options, None, std::sync::Arc::new(Silent)).await?;
//! # Ok(()) }
//! ```
//!
//! One QMP transaction does three things for every disk:
//!
//! 1. It copies the previous backup's bitmap. The original keeps recording, so a failed backup loses
//!    nothing.
//! 2. It starts a new bitmap with a random id.
//! 3. It starts a job that copies each block to a scratch overlay before the guest overwrites it. QEMU
//!    calls this image fleecing.
//!
//! The guest's file systems are frozen only around this transaction. Farshore then reads the overlays
//! over NBD, four chunks at a time. Without its job an overlay would show newer writes, so the snapshot
//! is committed only if all jobs still run after the last read. The old bitmaps are removed after the
//! commit.
//!
//! A backup reads all allocated data, and says why, unless all of this holds:
//!
//! - The parent snapshot names the bitmap. It does not if the latest snapshot was forgotten, or if the
//!   disk was replaced by an older copy.
//! - The bitmap is recording and consistent. QEMU marks it inconsistent after a crash.
//! - The disk has the parent's size, and the parent has fixed chunks.
//! - The last chunk that had data and is marked clean still equals the parent's. This costs one chunk of
//!   reading. It detects a disk that was shrunk and grown back, which clears blocks without marking them.
//!
//! Farshore cannot tell if somebody clears its bitmap, or disables it for a while. Nor can a bitmap see a
//! change below the disk's top node, such as a write to its backing file. `--force` finds all of these.
//!
//! With `--bitmap`, you clear or replace the bitmap, and NBD does not tell when you did. Farshore assumes
//! that this can happen after any run, even a failed one. It records the start of each run in
//! `~/.local/state/farshore/bitmaps/`, and uses the bitmap only if the parent comes from the last run
//! that began. The checks of the size and of one clean chunk apply too.

mod drives;
mod export;
mod fleecing;
mod guest;
mod handover;
mod hazards;
mod qmp;
mod scratch;
mod watchdog;

pub use crate::backup::disks::{DiskReport, FullRead};
pub use crate::image::{BlockTarget, Image, Written};
pub use crate::nbd::NbdUrl;
pub use export::ExportSource;
pub use fleecing::Machine;

use crate::backup::disks::{Disk, Disks, FrozenView};
use crate::backup::{self, Context, Extras, Options, Summary};
use crate::client::Access;
use crate::error::Result;
use crate::files::RealSource;
use crate::progress::{Event, Progress};
use farshore_core::host::random;
use farshore_core::id::hex;
use fleecing::Fleecing;
use futures_util::FutureExt;
use std::path::Path;
use std::sync::Arc;

/// Where disks come from.
#[derive(Clone, Debug)]
pub enum DiskSource {
    /// A running QEMU machine.
    Machine(Machine),
    /// An export that nothing writes to meanwhile.
    Export(ExportSource),
}

/// The result of a backup of disks.
#[derive(Clone, Debug)]
pub struct DiskBackup {
    /// The snapshot.
    pub summary: Summary,
    /// How each disk was read.
    pub disks: Vec<DiskReport>,
    /// Why the guest agent did not freeze or thaw the guest's file systems. The disks are then as after a
    /// power cut.
    pub freeze_error: Option<String>,
}

impl DiskSource {
    /// A host name for the snapshots. Machines often have equal disk names, and would otherwise form one
    /// group, of which retention keeps only one machine.
    pub fn host_name(&self) -> String {
        let address = match self {
            DiskSource::Machine(machine) => machine.monitor().display().to_string(),
            DiskSource::Export(export) => export.url.address(),
        };
        format!("{}:{}", crate::local::host_name(), address.trim_start_matches('/').replace('/', "-"))
    }

    /// Saves each disk as `/NAME`, whatever `options.paths` says. An empty host name stands for
    /// [`Self::host_name`]. A put-only key remembers its last run in `cache`.
    ///
    /// If this is cancelled, the guest is thawed and QEMU stops copying its blocks. The scratch files
    /// stay until [`Machine::clean_up`] or the next backup.
    pub async fn back_up(
        &self,
        to: &Access,
        options: &Options,
        cache: Option<&Path>,
        progress: Arc<dyn Progress>,
    ) -> Result<DiskBackup> {
        self.back_up_with(Extras::default(), to, options, cache, progress).await
    }

    pub(crate) async fn back_up_with(
        &self,
        extras: Extras<'_>,
        to: &Access,
        options: &Options,
        cache: Option<&Path>,
        progress: Arc<dyn Progress>,
    ) -> Result<DiskBackup> {
        let mut job =
            Job { to, extras, options: Options { image: true, ..options.clone() }, cache, progress };
        if options.host_name.is_empty() {
            job.options.host_name = self.host_name();
        }
        // Ids stay exact in JSON, and are not 0.
        let id = u64::from_le_bytes(random(&*to.client().host().entropy)) >> 12 | 1 << 52;
        match self {
            DiskSource::Machine(machine) => job.machine(machine, id).boxed().await,
            DiskSource::Export(export) => job.export(export, id).boxed().await,
        }
    }
}

struct Job<'a> {
    to: &'a Access,
    extras: Extras<'a>,
    options: Options,
    cache: Option<&'a Path>,
    progress: Arc<dyn Progress>,
}

impl Job<'_> {
    async fn machine(&mut self, machine: &Machine, id: u64) -> Result<DiskBackup> {
        let qmp = machine.connect().await?;
        let guest = guest::connect(machine.guest_agent.as_deref(), &*self.progress).await;
        fleecing::clean_up(&qmp, machine).await?;
        let drives = drives::select(&qmp, &machine.disks).await?;
        hazards::check_io_threads(&qmp, &drives).await?;
        if hazards::has_tpm(&qmp).await {
            self.notify(
                "the state of the machine's TPM is not saved; keep the recovery keys of its encrypted disks",
            );
        }
        let ctx = self.context(drives.iter().map(|drive| drive.name.clone()).collect()).await?;
        // Each repository and group has its own bitmaps, so that two jobs do not rotate each other's.
        let chain = hex(&ctx.keys.group(&self.options.host_name, &self.options.paths)[..4]);
        let fleecing = &Fleecing { qmp, machine, drives, chain, id };
        let saved = async {
            let (disks, scratch) = fleecing.prepare().await?;
            let work = async {
                let (frozen, freeze_error) = guest::while_frozen(guest, fleecing.freeze()).await;
                freeze_error.iter().filter(|_| frozen.is_err()).for_each(|text| self.notify(text));
                frozen?;
                fleecing.export().await?;
                self.save(&ctx, &disks, Some(fleecing), freeze_error).await
            };
            fleecing.guarded(scratch, work.boxed()).await
        };
        let saved: Result<DiskBackup> = saved.await;
        if let Err(error) =
            fleecing.finish(saved.as_ref().is_ok_and(|saved| saved.summary.snapshot.is_some())).await
        {
            self.notify(&format!("the next backup cleans up what is left in QEMU: {error}"));
        }
        saved
    }

    async fn export(&mut self, export: &ExportSource, id: u64) -> Result<DiskBackup> {
        let disk = export.begin((!self.options.dry_run).then_some(id)).await?;
        let ctx = self.context(vec![disk.name.clone()]).await?;
        self.save(&ctx, &[disk], None, None).await
    }

    async fn context(&mut self, names: Vec<String>) -> Result<Context> {
        self.options.paths = names.iter().map(|name| format!("/{name}").into()).collect();
        let unused = Arc::new(RealSource::new(self.to.client().host().compute.clone()));
        match self.to {
            Access::Whole(repository) => repository.backup_context(unused, self.progress.clone()).await,
            Access::PutOnly(put) => {
                put.backup_context(
                    &self.options,
                    Extras::default(),
                    unused,
                    self.cache,
                    self.progress.clone(),
                )
                .await
            }
        }
    }

    async fn save(
        &self,
        ctx: &Context,
        disks: &[Disk],
        view: Option<&dyn FrozenView>,
        freeze_error: Option<String>,
    ) -> Result<DiskBackup> {
        let disks = Disks { disks, view, reports: Default::default() };
        let indexes = match self.to {
            Access::Whole(repository) => repository.indexes(ctx)?,
            Access::PutOnly(put) => put.indexes(self.cache)?,
        };
        let summary = backup::run_with(
            ctx,
            &self.options,
            Extras {
                disks: Some(&disks),
                indexes: indexes.as_ref(),
                is_incomplete: freeze_error.is_some(),
                ..self.extras
            },
            Default::default(),
        )
        .await?;
        let disks = disks.reports.lock().expect("lock poisoned").clone();
        Ok(DiskBackup { summary, disks, freeze_error })
    }

    fn notify(&self, text: &str) {
        self.progress.event(Event::Notice { text });
    }
}
