//! Takes the file system snapshots of one backup. All are planned first, so that they follow each other closely.

use super::journal::{self, Journal, Record};
use super::mount_plan::{Fate, MountPlan};
use super::program::Runner;
use super::{btrfs, lvm, program};
use crate::files::mounts::{MountEntry, is_snapshot_name};
use crate::files::real_source::view::{Place, Redirects};
use crate::progress::{Event, Progress};
use crate::wording::name_some;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// These are rarely on Btrfs or LVM, and hold nothing that must be saved at one instant.
const ACCEPTED_POINTS: [&str; 5] = ["/boot", "/boot/efi", "/boot/firmware", "/efi", "/tmp"];

/// How a region is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Btrfs,
    Lvm,
    AcceptedLive,
    /// It makes the backup incomplete.
    Live,
}

impl Method {
    pub fn of(plan: &MountPlan, region: &Path) -> Self {
        // A snapshot would show other owners than an id-mapped mount does.
        match plan
            .table
            .holder(region)
            .filter(|mount| !mount.options.split(',').any(|option| option == "idmapped"))
        {
            Some(mount) if mount.is_read_only && mount.is_local() => Method::AcceptedLive,
            Some(mount) if mount.fs_type == "btrfs" => Method::Btrfs,
            Some(mount) if lvm::supports(mount) => Method::Lvm,
            Some(mount) if mount.is_transient() && !plan.roots.contains_key(region) => Method::AcceptedLive,
            _ if ACCEPTED_POINTS.map(Path::new).contains(&region) || plan.is_accepted(region) => {
                Method::AcceptedLive
            }
            _ => Method::Live,
        }
    }

    fn program(self) -> Option<&'static str> {
        match self {
            Method::Btrfs => Some("btrfs"),
            Method::Lvm => Some("lvm"),
            Method::AcceptedLive | Method::Live => None,
        }
    }
}

/// Fails if this process can take no snapshot of the sources.
pub(super) fn check(plan: &MountPlan) -> io::Result<()> {
    if let Some(why) = &plan.table_error {
        return Err(io::Error::other(why.clone()));
    }
    let Some(program) = plan.regions().find_map(|region| Method::of(plan, region).program()) else {
        if let Some(missing) = plan.roots.keys().find(|root| matches!(root.try_exists(), Ok(false))) {
            return Err(io::Error::other(format!("{} does not exist", missing.display())));
        }
        let paths = name_some(plan.regions().map(Path::display)).unwrap_or_default();
        return Err(io::Error::other(format!(
            "not on a writable Btrfs, nor on ext4 or XFS directly on LVM: {paths}"
        )));
    };
    if !rustix::process::geteuid().is_root() {
        return Err(io::Error::other("only root can do that"));
    }
    program::command(program)?;
    check_free_extents(plan)?;
    check_swap_files(plan)
}

fn check_free_extents(plan: &MountPlan) -> io::Result<()> {
    let on_lvm = Vec::from_iter(plan.regions().filter(|region| Method::of(plan, region) == Method::Lvm));
    if on_lvm.is_empty() {
        return Ok(());
    }
    let mut volumes = lvm::volumes(&Runner::new(File::open("/dev/null")?))?;
    volumes.retain(|volume| {
        on_lvm.iter().flat_map(|region| plan.table.holder(region)).any(|on| volume.holds(on))
    });
    volumes.iter().try_for_each(|volume| lvm::size_option(volume, &volumes).map(drop))
}

/// Btrfs takes no snapshot of a subvolume that holds an active swap file.
fn check_swap_files(plan: &MountPlan) -> io::Result<()> {
    let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    for swap in btrfs::swap_files() {
        if Method::of(plan, &swap) != Method::Btrfs {
            continue;
        }
        // Each subvolume has a device number of its own.
        let Some(own) = device(&swap) else { continue };
        let subvolume = swap.ancestors().take_while(|dir| device(dir) == Some(own)).last().unwrap_or(&swap);
        let on_btrfs = |region: &&Path| Method::of(plan, region) == Method::Btrfs;
        if plan.fate(subvolume, true) == Some(Fate::Saved)
            || plan.regions().filter(on_btrfs).any(|region| device(region) == Some(own))
        {
            return Err(io::Error::other(format!(
                "the subvolume at {} holds the active swap file {}; exclude that subvolume, or leave out --fs-snapshot",
                subvolume.display(),
                swap.display()
            )));
        }
    }
    Ok(())
}

struct Snapshot {
    /// A live path on it, for messages.
    region: PathBuf,
    /// Where the live volume is mounted.
    origin: PathBuf,
    dir: PathBuf,
    volume: Option<LogicalVolume>,
    /// The device of `dir`, once it is taken.
    device: u64,
}

struct LogicalVolume {
    origin: lvm::Volume,
    snapshot: String,
    fs_type: String,
}

/// The regions on one file system, each with its mount.
type Regions<'a> = Vec<(PathBuf, &'a MountEntry)>;

/// Dropping it removes them, and blocks.
pub(super) struct Snapshots {
    journal: Journal,
    all: Vec<Snapshot>,
    progress: Arc<dyn Progress>,
}

impl Snapshots {
    pub fn take(
        plan: &MountPlan,
        id: &str,
        redirects: &mut Redirects,
        progress: Arc<dyn Progress>,
    ) -> io::Result<Self> {
        check(plan)?;
        let mut this = Snapshots { journal: Journal::create(id)?, all: Vec::new(), progress };
        let places = &mut redirects.places;
        places.extend(plan.fates.keys().map(|point| (point.clone(), Place::Skipped)));
        let mut by_device = BTreeMap::<&str, Regions>::new();
        for region in plan.regions() {
            match plan.table.holder(region).filter(|_| Method::of(plan, region).program().is_some()) {
                Some(mount) => by_device.entry(&mount.device).or_default().push((region.into(), mount)),
                None => _ = places.insert(region.into(), Place::Live),
            }
        }
        for regions in by_device.into_values() {
            let first = regions[0].0.clone();
            let planned = match Method::of(plan, &first) {
                Method::Btrfs => this.plan_btrfs(plan, regions, places),
                _ => this.plan_lvm(regions, places),
            };
            planned.map_err(at(&first))?;
        }
        this.all.iter().try_for_each(|snapshot| this.create(snapshot).map_err(at(&snapshot.region)))?;
        for snapshot in &mut this.all {
            if let Some(LogicalVolume { origin, snapshot: name, fs_type }) = &snapshot.volume {
                lvm::mount(&origin.vg_name, name, fs_type, &snapshot.dir).map_err(at(&snapshot.region))?;
            }
            snapshot.device = snapshot.dir.metadata()?.dev();
            redirects.devices.insert(snapshot.device, snapshot.origin.metadata()?.dev());
        }
        if let Some(paths) = name_some(
            this.all.iter().map(|snapshot| &*snapshot.region).filter(|path| path.exists()).map(Path::display),
        ) {
            let what = if this.all.len() > 1 {
                "consecutive file system snapshots"
            } else {
                "a file system snapshot"
            };
            this.progress.event(Event::Notice { text: &format!("reading from {what} of {paths}") });
        }
        Ok(this)
    }

    fn plan_btrfs<'a>(
        &mut self,
        plan: &'a MountPlan,
        mut regions: Regions<'a>,
        places: &mut BTreeMap<PathBuf, Place>,
    ) -> io::Result<()> {
        let runner = self.journal.runner();
        let device = regions[0].1.source.clone();
        let uuid = btrfs::uuid(runner, &device)?;
        let top = self.journal.mount_point(&uuid)?;
        btrfs::mount_top(&device, &top)?;
        self.journal.append(&Record::Btrfs { uuid, device })?;
        let mut subvolumes = btrfs::subvolumes(runner, &top, false)?;
        subvolumes.retain(|path| !path.iter().any(|name| is_snapshot_name(name.as_bytes())));
        for mount in
            BTreeMap::from_iter(regions.iter().map(|&(_, mount)| (&mount.point, mount))).into_values()
        {
            let shown = mount.inner_path(&mount.point);
            let nested = subvolumes.iter().filter_map(|path| path.strip_prefix(&shown).ok());
            let nested =
                nested.filter(|rest| !rest.as_os_str().is_empty()).map(|rest| mount.point.join(rest));
            for path in
                nested.filter(|path| plan.table.holder(path).is_some_and(|on| on.point == mount.point))
            {
                match plan.fate(&path, true) {
                    Some(Fate::Saved) => regions.push((path, mount)),
                    Some(_) => _ = places.insert(path, Place::Skipped),
                    None => {}
                }
            }
        }
        let read_only = btrfs::subvolumes(runner, &top, true)?;
        let store = top.join(&self.journal.name);
        journal::create_private(&store)?;
        // Messages name a snapshot by its outermost region.
        regions.sort_by_cached_key(|(region, mount)| mount.inner_path(region));
        let mut planned = BTreeMap::new();
        for (region, mount) in regions {
            let inner = mount.inner_path(&region);
            let subvolume = btrfs::holder(&top, &inner);
            if read_only.contains(subvolume) {
                places.insert(region, Place::Live);
                continue;
            }
            let dir = planned.entry(top.join(subvolume)).or_insert_with_key(|origin| {
                let dir = store.join(self.all.len().to_string());
                self.all.push(Snapshot {
                    region: region.clone(),
                    origin: origin.clone(),
                    dir: dir.clone(),
                    volume: None,
                    device: 0,
                });
                dir
            });
            places.insert(
                region,
                Place::Snapshot(dir.iter().chain(inner.iter().skip(subvolume.iter().count())).collect()),
            );
        }
        Ok(())
    }

    fn plan_lvm(&mut self, regions: Regions<'_>, places: &mut BTreeMap<PathBuf, Place>) -> io::Result<()> {
        let (region, mount) = regions[0].clone();
        let origin = lvm::volumes(self.journal.runner())?.into_iter().find(|volume| volume.holds(mount));
        let origin = origin.ok_or_else(|| io::Error::other("lvs does not list its volume"))?;
        let name = format!("{}-{}", self.journal.name.trim_start_matches('.'), self.all.len());
        self.journal.append(&Record::Lvm { group: origin.vg_name.clone(), name: name.clone() })?;
        let dir = self.journal.mount_point(&self.all.len().to_string())?;
        for (region, mount) in regions {
            let place = Place::Snapshot(dir.join(mount.inner_path(&region)));
            places.insert(region, place);
        }
        let volume = Some(LogicalVolume { origin, snapshot: name, fs_type: mount.fs_type.clone() });
        self.all.push(Snapshot { region, origin: mount.point.clone(), dir, volume, device: 0 });
        Ok(())
    }

    fn volumes(&self) -> impl Iterator<Item = &LogicalVolume> {
        self.all.iter().filter_map(|snapshot| snapshot.volume.as_ref())
    }

    fn create(&self, snapshot: &Snapshot) -> io::Result<()> {
        let runner = self.journal.runner();
        let Some(LogicalVolume { origin, snapshot: name, .. }) = &snapshot.volume else {
            return btrfs::create(runner, &snapshot.origin, &snapshot.dir);
        };
        let all = Vec::from_iter(self.volumes().map(|other| other.origin.clone()));
        lvm::create(runner, origin, name, &lvm::size_option(origin, &all)?)
    }

    /// The files of a snapshot that was removed or unmounted would look like deleted ones.
    pub(crate) fn verify(&self) -> io::Result<()> {
        let volumes =
            if self.volumes().next().is_some() { lvm::volumes(self.journal.runner())? } else { Vec::new() };
        for Snapshot { region, dir, volume, device, .. } in &self.all {
            let what = match volume.as_ref().filter(|volume| !lvm::is_valid(&volumes, &volume.snapshot)) {
                Some(volume) => {
                    format!("overflowed; give the volume group {} more free space", volume.origin.vg_name)
                }
                None if dir.metadata().is_ok_and(|dir| dir.dev() == *device) => continue,
                None => "was removed during the backup".into(),
            };
            return Err(io::Error::other(format!("the file system snapshot of {} {what}", region.display())));
        }
        Ok(())
    }
}

impl Drop for Snapshots {
    fn drop(&mut self) {
        self.journal.undo(&*self.progress);
        // A program of a killed backup may still have run when this one began.
        journal::sweep(&*self.progress);
    }
}

fn at(region: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("{}: {error}", region.display()))
}
