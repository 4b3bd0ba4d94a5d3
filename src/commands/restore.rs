//! `farshore restore`: restores a snapshot, or part of one, into a directory.

use crate::args::{Global, OverwriteMode, RestoreArgs, PathSelection};
use crate::context::filter::filter_with_default_host;
use crate::context::signals::run_with_progress;
use crate::context::{files, paths, patterns, profile};
use crate::exit::{self, Exit};
use crate::output::entry::size;
use crate::output::progress::{Meter, Work};
use crate::output::snapshot::set_snapshot_totals;
use crate::output::text::count;
use farshore_client::files::{How, RealTarget, TargetOptions};
use farshore_client::list::{ListedEntry, Snapshot};
use farshore_client::pattern::Pattern;
use farshore_client::restore::{Options, Overwrite, Select, Summary, Verified};
use farshore_client::{Repository, RestorePlan, RestoreSource};
use farshore_core::units::{Bytes, clock};
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

/// Runs `farshore restore`.
pub async fn run(args: RestoreArgs, global: &Global) -> Result<u8, Exit> {
    let overwrite = match args.overwrite {
        // A file is renamed into place only when complete, so a matching time proves that it is
        // finished.
        None if args.resume => Overwrite::Resume,
        None | Some(OverwriteMode::Always) => Overwrite::Always,
        Some(OverwriteMode::IfChanged) => Overwrite::IfChanged,
        Some(OverwriteMode::IfNewer) => Overwrite::IfNewer,
        Some(OverwriteMode::Never) => Overwrite::Never,
    };
    if args.verify && matches!(overwrite, Overwrite::IfNewer | Overwrite::Never) {
        return Err(Exit::failure(
            "--verify goes with --overwrite always and if-changed: what is left as it is may differ from the snapshot",
        ));
    }
    let select = select(&args.selection, global)?;
    let mut target_options = TargetOptions::default();
    target_options.in_place = args.in_place;
    target_options.xattr_filter = patterns::xattr_filter(&args.selection)?;
    let repository = open(&args, global).await?;
    let filter = filter_with_default_host(args.filter, std::slice::from_ref(&args.snapshot))?;
    let (snapshot, root) = repository.resolve(args.snapshot.as_bytes(), &filter).await?;
    let dry_run = args.dry_run;
    let delete = args.delete;
    let options = Options { root, select, overwrite, delete, dry_run, ..Options::default() };
    let how = How { sparse: args.sparse, keep_begun: args.resume, owners_by_name: args.ownership_by_name };
    if let Err(refused) = files::own_dir(&args.target) {
        // Restoring a subtree gives the target to the subtree's owner. Restoring it there again is
        // allowed.
        let part = options.root.as_deref().ok_or(refused)?;
        files::own_or_given_dir(&args.target, owner_of(&repository, &snapshot, part).await?)?;
    }
    let target = RealTarget::open_with(repository.host(), &args.target, how, target_options)
        .await
        .map_err(|e| Exit::failure(format!("cannot use {}: {e}", args.target.display())))?;
    let meter = Arc::new(Meter::new(global, Work::Restore));
    if options.root.is_none() && options.select == Select::default() {
        set_snapshot_totals(&meter, &snapshot);
    }
    let work = async {
        let summary = repository.restore(&snapshot, &options, &target, &*meter).await?;
        let verified = match args.verify && !dry_run {
            true => Some(repository.verify(&snapshot, &options, &target, &*meter).await?),
            false => None,
        };
        Ok((summary, verified))
    };
    let counted = async {
        let mut work = pin!(work);
        tokio::select! {
            done = &mut work => done,
            () = count_subtree(&meter, &repository, &snapshot, &options) => work.await,
        }
    };
    let (summary, verified) = run_with_progress(&meter, counted).await?;
    let plan = match dry_run {
        true => Some(RestorePlan::new(repository.client(), summary.clone()).await?),
        false => None,
    };
    if global.json {
        println!("{}", summary_json(&summary, verified, &snapshot, plan.as_ref(), &meter));
    } else if !global.quiet {
        print!("{}", summary_text(&summary, verified, &snapshot, plan.as_ref(), &meter));
    }
    match verified {
        Some(Verified { wrong: wrong @ 1.., .. }) => {
            return Err(Exit::code(
                exit::CHECK_FAILED,
                format!("{wrong} restored paths are not what the snapshot says; each is named above"),
            ));
        }
        _ if summary.problems > 0 => {
            return Err(Exit::failure(format!(
                "{} paths could not be restored; each is named above",
                summary.problems
            )));
        }
        _ if summary.unreadable_packs > 0 => {
            let packs = count(summary.unreadable_packs, "pack");
            return Err(Exit::failure(format!(
                "{packs} cannot be read as things stand: what lies in them would not be restored"
            )));
        }
        // Reporting success here could lead the user to delete the original.
        _ if !options.select.include.is_empty()
            && summary.files + summary.dirs + summary.others + summary.kept + summary.removed == 0 =>
        {
            return Err(Exit::failure(
                "nothing in the snapshot matches what is to be included: * ? [ and \\ mean something in a pattern, and with \
                 SNAP:PATH it begins at PATH; SNAP:PATH alone takes a path as it is",
            ));
        }
        _ => {}
    }
    Ok(exit::OK)
}

/// Counts the totals of a subtree, which the snapshot does not record. It runs beside the restore
/// and does not delay it.
async fn count_subtree(meter: &Meter, repository: &Repository, snapshot: &Snapshot, options: &Options) {
    let Some(part) = options.root.as_deref().filter(|_| options.select == Select::default()) else { return };
    let (mut entries, mut bytes) = (0, 0);
    let mut each = |entry: ListedEntry| {
        entries += 1;
        bytes = size(&entry.node).saturating_add(bytes);
    };
    // Errors are ignored here, because the restore reports them.
    if repository.ls(snapshot, part, true, &mut each).await.is_ok() {
        meter.expect(entries, bytes);
    }
}

/// The owner of a path in a snapshot. The root has no recorded owner.
async fn owner_of(repository: &Repository, snapshot: &Snapshot, part: &[u8]) -> Result<Option<u32>, Exit> {
    let path = paths::absolute(OsStr::from_bytes(&[b"/", part].concat()))?;
    let Some(outer) = Path::new(OsStr::from_bytes(&path)).parent() else { return Ok(None) };
    let mut owner = None;
    let mut each = |entry: ListedEntry| {
        if entry.path == path {
            owner = Some(entry.meta.uid);
        }
    };
    repository.ls(snapshot, outer.as_os_str().as_bytes(), false, &mut each).await?;
    Ok(owner)
}

async fn open(args: &RestoreArgs, global: &Global) -> Result<Repository, Exit> {
    match args.avoid_region[..] {
        [] => profile::open(global).await,
        ref regions => {
            profile::open_with(global, profile::connect(global).await?.avoiding(regions).await?).await
        }
    }
}

fn select(selection: &PathSelection, global: &Global) -> Result<Select, Exit> {
    Ok(Select {
        include: patterns::includes(selection, global)?,
        exclude: patterns::excludes(&selection.excludes, global, Pattern::parse_negatable)?,
        sample: None,
    })
}

fn summary_json(
    s: &Summary,
    verified: Option<Verified>,
    snapshot: &Snapshot,
    plan: Option<&RestorePlan>,
    meter: &Meter,
) -> Value {
    let restored = s.files + s.dirs + s.others;
    let mut line = json!({
        "message_type": "summary", "seconds_elapsed": meter.elapsed().as_secs(),
        "total_files": restored + s.kept, "files_restored": restored, "files_skipped": s.kept,
        "files_deleted": s.removed, "total_bytes": s.bytes + s.bytes_kept, "bytes_restored": s.bytes,
        "bytes_skipped": s.bytes_kept, "bytes_fetched": s.bytes_planned, "packs": s.packs,
        "problems": s.problems, "attributes_lost": s.attributes_lost, "dry_run": plan.is_some(),
        "snapshot_id": snapshot.id.to_string(),
        "verified": verified.map(|v| json!({"files": v.files, "bytes": v.bytes, "wrong": v.wrong})),
    });
    line["plan"] = Value::Null;
    if let Some(plan) = plan {
        let region = |from: &RestoreSource| {
            let price = from.price_micros.map(|micros| micros as f64 / 1e6);
            json!({"region": from.region.as_str(), "bytes": from.bytes, "price": price})
        };
        line["plan"] = json!({
            "regions": plan.sources.iter().map(region).collect::<Vec<_>>(), "bytes": plan.bytes(),
            "price": plan.price_micros().map(|micros| micros as f64 / 1e6), "unreadable_packs": s.unreadable_packs,
        });
    }
    line
}

fn summary_text(
    s: &Summary,
    verified: Option<Verified>,
    snapshot: &Snapshot,
    plan: Option<&RestorePlan>,
    meter: &Meter,
) -> String {
    let (verb, read) =
        if plan.is_some() { ("would be restored", "would read") } else { ("restored", "read") };
    let (bytes, sealed) = (Bytes(s.bytes), Bytes(s.bytes_planned));
    let mut text = format!(
        "{}, {}, {} ({bytes}) {verb} from snapshot {} in {}; {read} {sealed} in {}\n",
        count(s.files, "file"),
        count(s.dirs, "directory"),
        count(s.others, "other"),
        snapshot.id.short(),
        clock(meter.elapsed().as_secs()),
        count(s.packs, "pack")
    );
    if s.kept > 0 {
        text += &format!("already there: {} ({})\n", count(s.kept, "entry"), Bytes(s.bytes_kept));
    }
    if s.removed > 0 {
        let verb = if plan.is_some() { "would be removed" } else { "removed" };
        text += &format!("{} {verb} that the snapshot does not have\n", count(s.removed, "entry"));
    }
    if let Some(v) = verified {
        text += &format!("{} ({}) read back, {} wrong\n", count(v.files, "file"), Bytes(v.bytes), v.wrong);
    }
    if let Some(plan) = plan {
        text += &format!("\n{:<24} {:>14}  {:>10}\n", "Region", "Would send", "Price");
        for from in &plan.sources {
            let price =
                from.price_micros.map_or_else(|| "-".into(), |micros| format!("{:.4}", micros as f64 / 1e6));
            text +=
                &format!("{:<24} {:>14}  {price:>10}\n", from.region.as_str(), Bytes(from.bytes).to_string());
        }
        if plan.sources.iter().all(|from| from.price_micros.is_none()) {
            text += "Prices: say where this machine is with --near, and what links cost with farshore cluster budget\n";
        }
        if s.unreadable_packs > 0 {
            text += &format!("{} CANNOT be read as things stand\n", count(s.unreadable_packs, "pack"));
        }
    }
    text
}
