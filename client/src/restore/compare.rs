//! Compares a local file tree with a snapshot of it. It writes nothing and reads only tree chunks
//! from the cluster.

use super::delete::{Deleter, saved_paths};
use super::guard::Guard;
use super::plan::{After, Before, PlannedFile};
use super::{Context, Options, begin, reuse};
use crate::error::Result;
use crate::files::target::ExistingEntry;
use crate::files::{RelPath, Target};
use crate::list::Snapshot;
use crate::progress::{Event, Progress};
use std::io;

/// The result of a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Compared {
    /// Files whose contents match the snapshot.
    pub files: u64,
    /// Total size of those files in bytes.
    pub bytes: u64,
    /// Files whose size or mtime has changed.
    pub changed: u64,
    /// Paths that no longer exist locally.
    pub gone: u64,
    /// Local paths that are not in the snapshot, because they are new or were excluded. A directory
    /// counts once.
    pub new: u64,
    /// Files whose contents differ although size and mtime match: disk corruption, or a reset
    /// mtime. Paths that could not be compared count too.
    pub wrong: u64,
}

/// The result for one file.
enum Found {
    Same,
    Changed,
    Gone,
    Wrong(String),
}

/// Compares the selected part of a snapshot with `target`. Each path counted as `wrong` is reported
/// as a problem.
pub async fn run(
    context: &Context,
    snapshot: &Snapshot,
    options: &Options,
    target: &dyn Target,
    progress: &dyn Progress,
) -> Result<Compared> {
    let (mut planner, top) = begin(context, snapshot, options).await?;
    let root = options.root.as_deref().unwrap_or_default();
    let trees = &context.trees;
    let select = &*planner.selector();
    let guard = &Guard::new(target);
    let deleter = Deleter {
        target,
        guard,
        trees,
        select,
        saved: saved_paths(snapshot),
        is_unseen: &|_| false,
        snapshot,
        root,
        dry_run: true,
    };
    let mut compared = Compared::default();
    let wrong = |path: &RelPath, why: &str| progress.event(Event::Problem { path: path.as_bytes(), why });
    // A file that spans several windows is counted once.
    let mut counted = None;
    while let Some(plan) = planner.next().await {
        for (path, error) in &plan.problems {
            compared.wrong += 1;
            wrong(path, &error.to_string());
        }
        let others = plan.before.iter().map(|step| match step {
            Before::Dir(path) | Before::Symlink(path, ..) | Before::Special(path, ..) => path.clone(),
        });
        let others: Vec<RelPath> = others.collect();
        let existing = target.look(&others).await;
        compared.gone += existing.iter().filter(|existing| is_gone(existing)).count() as u64;
        let paths: Vec<RelPath> = plan.files.iter().map(|file| file.path.clone()).collect();
        for (file, existing) in plan.files.iter().zip(target.look(&paths).await) {
            if file.continues && counted.as_ref() == Some(&file.path) {
                continue;
            }
            match compare_file(context, file, existing, target).await {
                Found::Same => {
                    compared.files += u64::from(!file.continues);
                    compared.bytes += file.uses.iter().map(|used| u64::from(used.len)).sum::<u64>();
                    continue;
                }
                Found::Changed => compared.changed += 1,
                Found::Gone => compared.gone += 1,
                Found::Wrong(why) => {
                    compared.wrong += 1;
                    wrong(&file.path, &why);
                }
            }
            compared.files -= u64::from(file.continues);
            counted = Some(file.path.clone());
        }
        for step in &plan.after {
            if let After::Prune(dir, node) = step {
                compared.new += deleter.foreign(dir, *node).await.len() as u64;
            }
        }
    }
    if let Some(top) = top {
        compared.new += deleter.foreign(&RelPath::root(), top).await.len() as u64;
    }
    Ok(compared)
}

fn is_gone(existing: &io::Result<Option<ExistingEntry>>) -> bool {
    matches!(existing, Ok(None))
}

async fn compare_file(
    context: &Context,
    file: &PlannedFile,
    existing: io::Result<Option<ExistingEntry>>,
    target: &dyn Target,
) -> Found {
    let existing = match existing {
        Ok(Some(existing)) => existing,
        Ok(None) => return Found::Gone,
        Err(error) => return Found::Wrong(format!("cannot stat it: {error}")),
    };
    if existing.file != Some(file.size) || existing.mtime != file.meta.mtime {
        return Found::Changed;
    }
    if file.uses.is_empty() {
        return Found::Same;
    }
    let open = match target.open_file(&file.path).await {
        Ok(open) => open,
        Err(error) => return Found::Wrong(format!("it cannot be read: {error}")),
    };
    let right = reuse::match_chunks(&context.reader, &open, &file.uses, false).await;
    match right.iter().position(Option::is_none).and_then(|at| file.uses.get(at)) {
        None => Found::Same,
        Some(used) => Found::Wrong(format!(
            "its bytes differ from byte {} on, although its size and mtime match the snapshot",
            used.offset
        )),
    }
}
