//! Verifies a restored tree by reading it back and checking every chunk against its id in the
//! snapshot.

use super::guard::Guard;
use super::plan::PlannedFile;
use super::{Context, Options, begin, reuse};
use crate::error::Result;
use crate::files::{RelPath, Target};
use crate::list::Snapshot;
use crate::progress::{Event, Progress};

/// The result of a verification.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Verified {
    /// Files that match the snapshot.
    pub files: u64,
    /// Total size of those files in bytes.
    pub bytes: u64,
    /// Paths that differ from the snapshot or could not be checked.
    pub wrong: u64,
}

/// Verifies what a restore with these options has written. Each mismatch is reported as a problem.
pub async fn run(
    context: &Context,
    snapshot: &Snapshot,
    options: &Options,
    target: &dyn Target,
    progress: &dyn Progress,
) -> Result<Verified> {
    let (mut planner, _) = begin(context, snapshot, options).await?;
    let mut verified = Verified::default();
    let problem = |path: &RelPath, why: &str| {
        progress.event(Event::Problem { path: path.as_bytes(), why });
    };
    let guard = Guard::new(target);
    while let Some(plan) = planner.next_guarded(&guard).await {
        for (path, error) in &plan.problems {
            verified.wrong += 1;
            problem(path, &error.to_string());
        }
        let paths: Vec<RelPath> = plan.files.iter().map(|file| file.path.clone()).collect();
        let existing = target.look(&paths).await;
        for (file, existing) in plan.files.iter().zip(existing) {
            let size = existing.ok().flatten().and_then(|existing| existing.file);
            match find_mismatch(context, file, size, target).await {
                Some(why) => {
                    verified.wrong += 1;
                    problem(&file.path, &why);
                }
                None => {
                    verified.files += u64::from(!file.continues);
                    verified.bytes += file.uses.iter().map(|used| u64::from(used.len)).sum::<u64>();
                }
            }
        }
    }
    Ok(verified)
}

/// Describes how a file differs from the snapshot, if it does.
async fn find_mismatch(
    context: &Context,
    file: &PlannedFile,
    size: Option<u64>,
    target: &dyn Target,
) -> Option<String> {
    match size {
        None => return Some("it is missing or not a regular file".into()),
        Some(size) if size != file.size => return Some(format!("it has {size} bytes, not {}", file.size)),
        Some(_) if file.uses.is_empty() => return None,
        Some(_) => {}
    }
    let old = match target.open_file(&file.path).await {
        Ok(old) => old,
        Err(error) => return Some(format!("it cannot be read back: {error}")),
    };
    let right = reuse::match_chunks(&context.reader, &old, &file.uses, false).await;
    let at = right.iter().position(Option::is_none)?;
    Some(format!("its bytes differ from byte {} on", file.uses.get(at)?.offset))
}
