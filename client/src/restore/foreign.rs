//! Finds the entries that a restore has left in its directories, although the snapshot lacks them. A newer
//! journal beside a restored database can undo the restore.

use super::delete::{Deleter, saved_paths};
use super::guard::Guard;
use super::{Context, Options};
use crate::error::Result;
use crate::files::{RelPath, Target};
use crate::format::{Entry, Node};
use crate::list::{self, Snapshot, Spot};
use crate::walk::{Step, Walk};

const NAMED_MAX: usize = 5;

/// Returns their number, and the first few.
pub(crate) async fn find(
    context: &Context,
    snapshot: &Snapshot,
    options: &Options,
    target: &dyn Target,
) -> Result<(u64, Vec<RelPath>)> {
    let root = options.root.as_deref().unwrap_or_default();
    let trees = &context.trees;
    let Spot::Dir(top) = list::find(&**trees, snapshot, root).await? else { return Ok(Default::default()) };
    let select = &options.select.compile();
    let guard = &Guard::new(target);
    let deleter =
        Deleter { target, guard, trees, select, saved: saved_paths(snapshot), snapshot, root, dry_run: true };
    let mut walk = Walk::new(trees.clone(), top);
    let mut named = deleter.foreign(&RelPath::root(), top).await;
    let mut count = named.len();
    while let Some(step) = walk.next().await {
        let Step::Entry(dir, Entry { node: Node::Dir { root }, .. }) = step else { continue };
        if select.may_contain(&dir) {
            let found = deleter.foreign(&dir, root).await;
            count += found.len();
            named.extend(found.into_iter().take(NAMED_MAX.saturating_sub(named.len())));
        } else {
            walk.skip();
        }
    }
    named.truncate(NAMED_MAX);
    Ok((count as u64, named))
}
