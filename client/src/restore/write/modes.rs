//! Keeps entries private: a restore gives the group and others no right that an existing entry denies them.

use super::Writer;
use crate::files::accounts::restrict;
use crate::files::{ExistingEntry, Meta, RelPath};
use crate::restore::plan::PlannedFile;

impl Writer<'_> {
    pub(super) fn keep_file_private(&mut self, file: &mut PlannedFile, existing: Option<ExistingEntry>) {
        file.meta.mode = file.meta.file_mode();
        if let Some(existing) = existing
            && existing.file.is_some()
            && !self.options.overwrite.keeps(&existing, file.meta.mtime)
        {
            self.keep_private(&file.path, &mut file.meta, &existing);
        }
    }

    pub(super) async fn keep_dirs_private(&mut self, paths: &[RelPath], dirs: &mut [(RelPath, Meta)]) {
        if self.was_empty {
            return;
        }
        for ((path, meta), existing) in dirs.iter_mut().zip(self.target.look(paths).await) {
            if let Ok(Some(existing @ ExistingEntry { is_dir: true, .. })) = existing {
                self.keep_private(path, meta, &existing);
            }
        }
    }

    /// An empty target that everybody can enter, such as a new file system, takes any mode.
    pub(crate) async fn keep_target_private(&mut self, meta: &mut Meta) {
        if let Ok(Some(existing)) = self.look(&RelPath::root()).await
            && existing.mode & 0o001 == 0
        {
            self.keep_private(&RelPath::root(), meta, &existing);
        }
    }

    fn keep_private(&mut self, path: &RelPath, meta: &mut Meta, existing: &ExistingEntry) {
        let mode = meta.mode & (existing.mode | !0o077);
        if mode != meta.mode && !self.options.discard_unsaved {
            restrict(meta, mode);
            self.private.insert(if *path == RelPath::root() {
                "the target itself".into()
            } else {
                path.to_string()
            });
        }
    }
}
