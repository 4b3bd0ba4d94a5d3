//! Creates hard links. If a file's first name has failed, a later pass writes it under its other names.

use super::{Counted, Writer};
use crate::files::source::join;
use crate::files::{Meta, RelPath};
use crate::pattern::Pattern;
use crate::restore::Select;
use crate::restore::plan::After;
use crate::restore::reuse::Overwrite;

/// Each further pass tries one more name of a file, and may fetch its data again.
const LINK_PASSES_MAX: u32 = 3;

impl Writer<'_> {
    /// Creates a hard link. The caller handles the other steps.
    pub(crate) async fn after(&mut self, step: After, overwrite: Overwrite) {
        if let After::Link(first, path, meta, size) = step
            && self.needs_link(&first, &path, &meta, overwrite).await
            && self.make_way_for_other(&path, size, None, &meta).await
        {
            let linked = self.target.hard_link(&first, &path, &meta).await;
            self.record(&path, size.unwrap_or(0), Counted::name(size), &format!("link to {first}"), linked);
        }
    }

    /// Accounts for a name that is kept, or that has nothing to link to.
    pub(super) async fn needs_link(
        &mut self,
        first: &RelPath,
        path: &RelPath,
        meta: &Meta,
        overwrite: Overwrite,
    ) -> bool {
        if self.keeps(overwrite, path, meta.mtime).await {
            self.count_kept(path, 0);
        } else if !self.failed.contains(first) {
            return true;
        } else if self.link_passes < LINK_PASSES_MAX {
            self.unlinked.push(Pattern::exactly(&join(b"/", path.as_bytes())));
        } else {
            self.problem(
                path,
                &format!(
                    "it is a hard link to {first}, which was not restored; try it alone, with --include"
                ),
            );
        }
        false
    }

    /// Starts a pass over the names that had nothing to link to, if there are any.
    pub(crate) fn next_pass(&mut self) -> Option<Select> {
        let include = Some(std::mem::take(&mut self.unlinked)).filter(|names| !names.is_empty())?;
        self.link_passes += 1;
        Some(Select { include, ..Select::default() })
    }

    pub(crate) fn is_first_pass(&self) -> bool {
        self.link_passes == 0
    }
}
