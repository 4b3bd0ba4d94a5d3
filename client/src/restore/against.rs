//! Comparing a tree as it stands with a snapshot of it: does the backup hold what is there? Nothing is written, and of
//! the cluster only trees are read.

use super::plan::{After, Before, PlannedFile};
use super::prune::{Prune, saved_paths};
use super::{Context, Options, begin, reuse};
use crate::error::Result;
use crate::files::target::Standing;
use crate::files::{RelPath, Target};
use crate::list::Snapshot;
use crate::progress::{Event, Progress};
use std::io;

/// What was found.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Compared {
    /// Files whose bytes are those of the snapshot.
    pub files: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Files that were changed since, by their length or their time of modification.
    pub changed: u64,
    /// Paths that are gone.
    pub gone: u64,
    /// Paths that the snapshot does not have: new ones, or left out. What is in a directory counts with it.
    pub new: u64,
    /// Files of the same length and time whose bytes differ: the disk has changed them, or somebody who set the time back.
    pub wrong: u64,
}

/// What became of a file.
enum Found {
    Same,
    Changed,
    Gone,
    Wrong(String),
}

/// Compares what the options choose of a snapshot with what stands in `target`. Each path that is wrong is reported.
pub async fn run(
    context: &Context,
    snapshot: &Snapshot,
    options: &Options,
    target: &dyn Target,
    progress: &dyn Progress,
) -> Result<Compared> {
    let (mut planner, top) = begin(context, snapshot, options).await?;
    let root = options.root.as_deref().unwrap_or_default();
    let (trees, select) = (&context.trees, &*planner.selector());
    let prune = Prune { target, trees, select, saved: saved_paths(snapshot), snapshot, root, dry_run: true };
    let mut compared = Compared::default();
    let wrong = |path: &RelPath, why: &str| progress.event(Event::Problem { path: path.as_bytes(), why });
    // A file that does not fit into one window is judged once.
    let mut judged = None;
    while let Some(plan) = planner.next().await {
        for (path, error) in &plan.problems {
            compared.wrong += 1;
            wrong(path, &error.to_string());
        }
        let others = plan.before.iter().map(|step| match step {
            Before::Dir(path) | Before::Symlink(path, ..) | Before::Special(path, ..) => path.clone(),
        });
        let others: Vec<RelPath> = others.collect();
        let standing = target.look(&others).await;
        compared.gone += standing.iter().filter(|standing| is_gone(standing)).count() as u64;
        let paths: Vec<RelPath> = plan.files.iter().map(|file| file.path.clone()).collect();
        for (file, standing) in plan.files.iter().zip(target.look(&paths).await) {
            if file.continues && judged.as_ref() == Some(&file.path) {
                continue;
            }
            match look(context, file, standing, target).await {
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
            judged = Some(file.path.clone());
        }
        for step in &plan.after {
            if let After::Prune(dir, node) = step {
                compared.new += prune.more_than(dir, *node).await;
            }
        }
    }
    if let Some(top) = top {
        compared.new += prune.more_than(&RelPath::root(), top).await;
    }
    Ok(compared)
}

fn is_gone(standing: &io::Result<Option<Standing>>) -> bool {
    matches!(standing, Ok(None))
}

async fn look(
    context: &Context,
    file: &PlannedFile,
    standing: io::Result<Option<Standing>>,
    target: &dyn Target,
) -> Found {
    let standing = match standing {
        Ok(Some(standing)) => standing,
        Ok(None) => return Found::Gone,
        Err(error) => return Found::Wrong(format!("it cannot be looked at: {error}")),
    };
    if standing.file != Some(file.size) || standing.mtime != file.meta.mtime {
        return Found::Changed;
    }
    if file.uses.is_empty() {
        return Found::Same;
    }
    let open = match target.open_file(&file.path).await {
        Ok(open) => open,
        Err(error) => return Found::Wrong(format!("it cannot be read: {error}")),
    };
    let right = reuse::right(&context.reader, &open, &file.uses, false).await;
    match right.iter().position(Option::is_none).and_then(|at| file.uses.get(at)) {
        None => Found::Same,
        Some(used) => Found::Wrong(format!(
            "its bytes differ from byte {} on, though its length and time are those of the snapshot",
            used.offset
        )),
    }
}
