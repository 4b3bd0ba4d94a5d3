//! Splits a restore into windows: bounded lists of entries to create, chunks to write and
//! attributes to set. Planning only walks the tree, so a dry run shares it.

use super::guard::Guard;
use crate::error::Error;
use crate::fetch::Patches;
use crate::files::nowhere::Nowhere;
use crate::files::{FileKind, Meta, RelPath};
use crate::format::content::ContentIter;
use crate::format::{ChunkSource, Content, Entry, Node, Placed};
use crate::hardlinks::HardLinks;
use crate::select::{Select, Selector};
use crate::walk::{Step, Walk};
use farshore_core::id::ChunkId;
use farshore_core::limits::{
    SMALL_FILE_BYTES_MAX, WINDOW_BYTES_MAX, WINDOW_PATCH_BYTES_MAX, WINDOW_REPEAT_DISCOUNT,
    WINDOW_SMALL_BYTES_MAX, WINDOW_USES_MAX,
};
use std::sync::Arc;

/// Size limits of a window. Tests use tiny ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WindowLimits {
    /// Maximum chunk references plus entries.
    pub uses: usize,
    /// Maximum bytes of file contents.
    pub bytes: u64,
    /// Maximum bytes of small files, which may all have to be buffered in memory.
    pub small_bytes: u64,
    /// Files up to this size count as small.
    pub small_file: u64,
}

impl Default for WindowLimits {
    fn default() -> Self {
        WindowLimits {
            uses: WINDOW_USES_MAX,
            bytes: WINDOW_BYTES_MAX,
            small_bytes: WINDOW_SMALL_BYTES_MAX,
            small_file: SMALL_FILE_BYTES_MAX,
        }
    }
}

/// The state of a file at the end of a window.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileEnd {
    /// The window has the file's last chunk.
    Done,
    /// The file continues in the next window.
    GoesOn,
    /// The rest of the chunk list is unreadable, so the file must not be finished.
    Broken,
}

/// A file, or the part of it that falls into this window.
#[derive(Clone, Debug)]
pub struct PlannedFile {
    /// Path below the target.
    pub path: RelPath,
    /// Length in bytes.
    pub size: u64,
    /// The attributes to set.
    pub meta: Meta,
    /// The file is assembled in memory and written in a batch.
    pub small: bool,
    /// The file started in an earlier window.
    pub continues: bool,
    /// The file's state after this window.
    pub end: FileEnd,
    /// The file's chunks in this window.
    pub uses: Vec<Placed>,
    /// The file's complete chunk list.
    pub content: Content,
}

/// An entry to create before the files. They are in tree order, so a directory precedes its
/// contents.
#[derive(Clone, Debug)]
pub enum Before {
    /// A directory.
    Dir(RelPath),
    /// A symbolic link.
    Symlink(RelPath, Vec<u8>, Meta),
    /// A pipe, socket or device.
    Special(RelPath, FileKind, Meta),
}

/// A step to run after the files. A directory's contents precede its attributes.
#[derive(Clone, Debug)]
pub enum After {
    /// Creates a hard link: the existing path, the new path, their attributes, and the size if it
    /// is a regular file.
    Link(RelPath, RelPath, Meta, Option<u64>),
    /// Sets the attributes of a finished directory.
    DirMeta(RelPath, Meta),
    /// Marks a finished directory, with its top tree node. `--delete` removes its extra entries
    /// here.
    Prune(RelPath, ChunkId),
}

/// A bounded part of a restore. It runs in the order `before`, `files`, `after`.
#[derive(Debug, Default)]
pub struct Window {
    /// Directories, symbolic links and special files.
    pub before: Vec<Before>,
    /// Files and the positions of their chunks.
    pub files: Vec<PlannedFile>,
    /// Hard links, deletions and directory attributes.
    pub after: Vec<After>,
    /// Paths that could not be planned, with the errors.
    pub problems: Vec<(RelPath, Error)>,
}

impl Window {
    /// The chunks that the window needs, in order of use and with repetitions.
    pub fn chunks(&self) -> Vec<ChunkId> {
        self.files.iter().flat_map(|file| &file.uses).map(|used| used.stored().id).collect()
    }
    fn uses(&self) -> usize {
        self.before.len() + self.after.len() + self.files.iter().map(|f| 1 + f.uses.len()).sum::<usize>()
    }
}

/// Turns a walk into windows.
pub(crate) struct Planner {
    source: Arc<dyn ChunkSource>,
    walk: Walk,
    select: Arc<Selector>,
    limits: WindowLimits,
    /// The stack of open directories, with their attributes and top tree nodes.
    open: Vec<(RelPath, Meta, ChunkId)>,
    /// How many of the open directories are already planned. An unselected directory is created
    /// only when a selected entry needs it.
    made: usize,
    /// The file that did not fit into the last window.
    unfinished: Option<Unfinished>,
    links: HardLinks,
    /// The patched chunks of the window that is being planned.
    patches: Patches,
}

struct Unfinished {
    file: PlannedFile,
    chunks: ContentIter,
    held: Option<Placed>,
}

/// How full the current window is.
struct Filled {
    uses: usize,
    bytes: u64,
    small_bytes: u64,
    patch_bytes: u64,
}

impl Planner {
    /// Creates a planner for the entries of `walk` that `select` admits.
    pub(crate) fn new(
        source: Arc<dyn ChunkSource>,
        walk: Walk,
        select: Select,
        limits: WindowLimits,
    ) -> Self {
        let open = Vec::new();
        let links = HardLinks::default();
        Planner {
            source,
            walk,
            select: Arc::new(select.compile()),
            limits,
            open,
            made: 0,
            unfinished: None,
            links,
            patches: Patches::default(),
        }
    }

    /// The compiled selection.
    pub(super) fn selector(&self) -> Arc<Selector> {
        self.select.clone()
    }

    /// Plans the next window. Returns `None` at the end.
    pub(crate) async fn next(&mut self) -> Option<Window> {
        self.next_guarded(&Guard::new(&Nowhere)).await
    }

    /// Like [`Self::next`], without the entries that `guard` spares.
    pub(super) async fn next_guarded(&mut self, guard: &Guard<'_>) -> Option<Window> {
        let mut plan = Window::default();
        let mut filled = Filled { uses: 0, bytes: 0, small_bytes: 0, patch_bytes: 0 };
        self.patches = Patches::default();
        if let Some(unfinished) = self.unfinished.take() {
            self.fill(unfinished, &mut plan, &mut filled).await;
        }
        while self.unfinished.is_none() && self.has_capacity(&plan, &filled) {
            let Some(step) = self.walk.next().await else {
                let empty = plan.uses() == 0 && plan.problems.is_empty();
                return (!empty).then_some(plan);
            };
            if !self.skip_spared(&step, guard, &mut plan).await {
                self.step(step, &mut plan, &mut filled).await;
            }
        }
        Some(plan)
    }

    /// Like [`Self::next_guarded`], with the window's patched chunks.
    pub(super) async fn next_with_patches(&mut self, guard: &Guard<'_>) -> Option<(Window, Patches)> {
        Some((self.next_guarded(guard).await?, std::mem::take(&mut self.patches)))
    }

    /// Returns whether the entry is skipped, with all below it.
    async fn skip_spared(&mut self, step: &Step, guard: &Guard<'_>, plan: &mut Window) -> bool {
        let Step::Entry(path, entry) = step else { return false };
        let is_dir = matches!(entry.node, Node::Dir { .. });
        let is_selected = if is_dir { self.select.may_contain(path) } else { self.select.admits(path) };
        let is_spared = is_selected
            && guard.spares(path).await.unwrap_or_else(|error| {
                plan.problems
                    .push((path.clone(), Error::local("cannot tell whether it is part of a store", error)));
                true
            });
        if is_spared && is_dir {
            self.walk.skip();
        }
        is_spared
    }

    fn has_capacity(&self, plan: &Window, filled: &Filled) -> bool {
        filled.uses + plan.before.len() + plan.after.len() + plan.problems.len() < self.limits.uses
            && filled.bytes < self.limits.bytes
            && filled.patch_bytes < WINDOW_PATCH_BYTES_MAX
            && filled.small_bytes < self.limits.small_bytes
    }

    async fn step(&mut self, step: Step, plan: &mut Window, filled: &mut Filled) {
        match step {
            Step::Entry(path, entry) => self.entry(path, entry, plan, filled).await,
            Step::Leave => self.leave(plan, true),
            Step::Broken(path, error) => {
                // The root is not among the open directories.
                if path != RelPath::root() {
                    self.leave(plan, false);
                }
                plan.problems.push((path, error));
            }
        }
    }

    /// Closes the innermost directory. `whole` means that all its entries could be read.
    fn leave(&mut self, plan: &mut Window, whole: bool) {
        if let Some((path, meta, root)) = self.open.pop()
            && self.made > self.open.len()
        {
            self.made = self.open.len();
            if whole {
                plan.after.push(After::Prune(path.clone(), root));
            }
            plan.after.push(After::DirMeta(path, meta));
        }
    }

    async fn entry(&mut self, path: RelPath, entry: Entry, plan: &mut Window, filled: &mut Filled) {
        if let Node::Dir { root } = entry.node {
            if !self.select.may_contain(&path) {
                return self.walk.skip();
            }
            let wanted = self.select.admits(&path);
            self.open.push((path, entry.meta, root));
            if wanted {
                self.make_parents(plan);
            }
            return;
        }
        if !self.select.admits(&path)
            || (matches!(entry.node, Node::File { .. }) && !self.select.draws(&path))
        {
            return;
        }
        self.make_parents(plan);
        let Entry { node, meta, .. } = entry;
        if let Some(first) = self.links.first_name(&path, &meta, &node) {
            let size = if let Node::File { size, .. } = node { Some(size) } else { None };
            return plan.after.push(After::Link(first, path, meta, size));
        }
        match node {
            Node::Dir { .. } => {}
            Node::Symlink { target } => plan.before.push(Before::Symlink(path, target, meta)),
            Node::Fifo => plan.before.push(Before::Special(path, FileKind::Fifo, meta)),
            Node::Socket => plan.before.push(Before::Special(path, FileKind::Socket, meta)),
            Node::CharDev { rdev } => {
                plan.before.push(Before::Special(path, FileKind::CharDev { rdev }, meta))
            }
            Node::BlockDev { rdev } => {
                plan.before.push(Before::Special(path, FileKind::BlockDev { rdev }, meta));
            }
            Node::File { size, content } => {
                let small = size <= self.limits.small_file;
                let chunks = ContentIter::new(self.source.clone(), &content);
                let file = PlannedFile {
                    path,
                    size,
                    meta,
                    small,
                    continues: false,
                    end: FileEnd::Done,
                    uses: vec![],
                    content,
                };
                self.fill(Unfinished { file, chunks, held: None }, plan, filled).await;
            }
        }
    }

    /// Plans the creation of the open directories that are not planned yet.
    fn make_parents(&mut self, plan: &mut Window) {
        for (path, ..) in &self.open[self.made..] {
            plan.before.push(Before::Dir(path.clone()));
        }
        self.made = self.open.len();
    }

    /// Adds a file's chunks until it is done or the window is full. A small file is never split.
    async fn fill(&mut self, unfinished: Unfinished, plan: &mut Window, filled: &mut Filled) {
        let Unfinished { mut file, mut chunks, held } = unfinished;
        filled.uses += 1;
        if let Some(held) = held {
            self.add(&mut file, held, &chunks, filled);
        }
        loop {
            match chunks.next_within(file.size).await {
                Ok(Some(placed)) => {
                    let full = filled.uses >= self.limits.uses
                        || filled.bytes >= self.limits.bytes
                        || filled.patch_bytes >= WINDOW_PATCH_BYTES_MAX;
                    if full && !file.small {
                        let next = PlannedFile { continues: true, uses: vec![], ..file.clone() };
                        self.unfinished = Some(Unfinished { file: next, chunks, held: Some(placed) });
                        file.end = FileEnd::GoesOn;
                        break;
                    }
                    self.add(&mut file, placed, &chunks, filled);
                }
                Ok(None) => break,
                Err(error) => {
                    file.end = FileEnd::Broken;
                    plan.problems.push((file.path.clone(), error));
                    break;
                }
            }
        }
        plan.files.push(file);
    }

    /// Adds the chunk that `chunks` has returned last.
    fn add(&mut self, file: &mut PlannedFile, placed: Placed, chunks: &ContentIter, filled: &mut Filled) {
        self.patches.note(chunks);
        filled.patch_bytes += chunks.patched().map_or(0, |patched| patched.patch_bytes());
        filled.uses += 1;
        // Each window fetches and verifies the zero chunk again, so a long hole gets larger windows.
        let repeats =
            placed.offset >= WINDOW_BYTES_MAX && file.uses.last().is_some_and(|last| last.id == placed.id);
        filled.bytes += u64::from(placed.len) / if repeats { WINDOW_REPEAT_DISCOUNT } else { 1 };
        if file.small {
            filled.small_bytes += u64::from(placed.len);
        }
        file.uses.push(placed);
    }
}
