//! Restores into a bucket: list it → walk the snapshot → skip what is there → fetch in order →
//! upload → delete what the snapshot lacks.

use super::attributes::{headers_of, is_object};
use super::compare::difference;
use super::index::{Index, Record};
use super::names::{SELF, key_of, path_of};
use super::upload::{self, Outcome, Unfinished, Uploader};
use super::url::ObjectUrl;
use crate::dump::plan::{Piece, Planner, Window};
use crate::dump::{Capabilities, ReorderBuffer, WindowLimits};
use crate::error::{Error, Result};
use crate::files::RelPath;
use crate::format::{Entry, Node};
use crate::list::{Snapshot, Spot, absolute, find};
use crate::progress::{Event, Progress};
use crate::restore::delete::saved_paths;
use crate::restore::{Context, Options, Overwrite, Summary, Verified, load_index};
use crate::select::Selector;
use crate::snapshot_index::SnapshotIndex;
use crate::walk::{Step, Walk};
use farshore_bucket::environment::Environment;
use farshore_bucket::objects::{Bucket, unsaved};
use farshore_bucket::provider::Provider;
use futures_util::stream::{self, BoxStream, StreamExt};
use roaring::RoaringTreemap;
use std::collections::BTreeSet;
use std::io;
use std::sync::{Mutex, MutexGuard};

/// The longest key that the providers take.
const KEY_BYTES_MAX: usize = 1_024;
/// Objects that are compared, or deleted, at once.
const OBJECTS_IN_FLIGHT: usize = 16;

/// A bucket or prefix to restore into.
pub(crate) struct BucketTarget {
    url: ObjectUrl,
    bucket: Bucket,
    unfinished: Unfinished,
}

impl BucketTarget {
    /// Finds the credentials. Sends no request to the bucket.
    pub(crate) async fn connect(url: &ObjectUrl, env: &Environment) -> Result<Self> {
        let bucket = url.connect(env).await?;
        Ok(BucketTarget { url: url.clone(), bucket, unfinished: Unfinished::default() })
    }

    /// Aborts the multipart upload that a cancelled restore has left. Otherwise its parts are billed
    /// until that object is restored again.
    pub(crate) async fn abort_upload(&self) {
        upload::abort(&self.unfinished).await;
    }

    pub(crate) async fn restore(
        &self,
        context: &Context,
        snapshot: &Snapshot,
        options: &Options,
        progress: &dyn Progress,
    ) -> Result<Summary> {
        let run = Run::new(self, context, snapshot, options, progress);
        let (walk, is_dir) = run.walk().await?;
        let listed = Index::list(&self.bucket, &self.url).await;
        let index = listed.map_err(|why| Error::local(format!("cannot use {}", self.url), why))?;
        let needed = run.files(walk).map(|file| run.unless_kept(file, &index)).buffered(OBJECTS_IN_FLIGHT);
        let written = run.write(needed.filter_map(std::future::ready).boxed()).await;
        self.abort_upload().await;
        written?;
        if options.delete && is_dir {
            let snapshots = load_index(context, options).await?;
            run.delete_others(&index, &snapshots)
                .await
                .map_err(|why| Error::local("read the listing", why))?;
        }
        Ok(run.state().summary.clone())
    }

    pub(crate) async fn verify(
        &self,
        context: &Context,
        snapshot: &Snapshot,
        options: &Options,
        progress: &dyn Progress,
    ) -> Result<Verified> {
        // The restore has reported what a bucket cannot hold.
        let run = &Run::new(self, context, snapshot, options, &crate::progress::Silent);
        let compare = |file: File| async move {
            (difference(context, &self.bucket, &file.key, &file.entry).await, file)
        };
        let mut compared = run.files(run.walk().await?.0).map(compare).buffered(OBJECTS_IN_FLIGHT);
        let mut verified = Verified::default();
        while let Some((difference, file)) = compared.next().await {
            match difference {
                None => {
                    (verified.files, verified.bytes) =
                        (verified.files + 1, verified.bytes + size_of(&file.entry))
                }
                Some(why) => {
                    verified.wrong += 1;
                    progress.event(Event::Problem { path: file.path.as_bytes(), why: &why });
                }
            }
        }
        Ok(verified)
    }

    /// The key of a file. Only an object's path is escaped.
    fn key_of(&self, path: &RelPath, entry: &Entry) -> Result<String, &'static str> {
        let path =
            std::str::from_utf8(path.as_bytes()).map_err(|_| "its name is not UTF-8, so it is no key")?;
        let prefix = self.url.prefix.as_deref().map(|prefix| path_of(prefix) + "/").unwrap_or_default();
        let key = match prefix + path {
            _ if !is_object(&entry.meta) => self.url.key_prefix() + path,
            whole => key_of(&whole).filter(|key| !key.is_empty() && whole != SELF).ok_or(
                "it has the name of the restored directory, and the top of a bucket has none; give the target a prefix",
            )?,
        };
        if self.url.provider == Provider::Azure
            && (key.contains('\\') || key.split('/').any(|part| part.ends_with('.')))
        {
            return Err("Azure would change its name, which has a backslash or a part that ends in a dot");
        }
        if key.len() > KEY_BYTES_MAX { Err("its key would be longer than 1,024 bytes") } else { Ok(key) }
    }

    /// Whether this is the empty marker of a folder that becomes the whole bucket, which needs none.
    fn is_top_marker(&self, path: &RelPath, entry: &Entry) -> bool {
        self.url.prefix.is_none()
            && is_object(&entry.meta)
            && size_of(entry) == 0
            && path.as_bytes() == path_of("").as_bytes()
    }
}

fn size_of(entry: &Entry) -> u64 {
    if let Node::File { size, .. } = entry.node { size } else { 0 }
}

/// A selected file of the snapshot.
struct File {
    path: RelPath,
    key: String,
    entry: Entry,
}

/// One restore.
struct Run<'a> {
    target: &'a BucketTarget,
    context: &'a Context,
    snapshot: &'a Snapshot,
    options: &'a Options,
    selector: Selector,
    progress: &'a dyn Progress,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    summary: Summary,
    /// The numbers of the listed objects that the snapshot has.
    known: RoaringTreemap,
}

impl<'a> Run<'a> {
    fn new(
        target: &'a BucketTarget,
        context: &'a Context,
        snapshot: &'a Snapshot,
        options: &'a Options,
        progress: &'a dyn Progress,
    ) -> Self {
        let selector = options.select.compile();
        let state = Mutex::default();
        Run { target, context, snapshot, options, selector, progress, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    fn problem(&self, path: &[u8], why: &str) {
        self.state().summary.problems += 1;
        self.progress.event(Event::Problem { path, why });
    }

    fn notice(&self, text: &str) {
        self.progress.event(Event::Notice { text });
    }

    fn root(&self) -> &[u8] {
        self.options.root.as_deref().unwrap_or_default()
    }

    /// The walk of the restore root, and whether that is a directory.
    async fn walk(&self) -> Result<(Walk, bool)> {
        let trees = self.context.trees.clone();
        Ok(match find(trees.as_ref(), self.snapshot, self.root()).await? {
            Spot::Dir(root) => (Walk::new(trees, root), true),
            Spot::Entry(entry) => (Walk::single(trees, *entry)?, false),
        })
    }

    /// The selected files. Reports the entries that a bucket cannot hold.
    fn files(&self, walk: Walk) -> BoxStream<'_, File> {
        let next = move |mut walk: Walk| async move {
            let mut entered = None;
            loop {
                match (walk.next().await?, entered.take()) {
                    (Step::Broken(path, error), _) => self.problem(path.as_bytes(), &error.to_string()),
                    (Step::Leave, Some(dir)) => {
                        self.notice(&format!("{dir}: left out, since a bucket has no empty directories"))
                    }
                    (Step::Leave, None) => {}
                    (Step::Entry(path, Entry { node: Node::Dir { .. }, .. }), _)
                        if self.selector.may_contain(&path) =>
                    {
                        entered = self.selector.admits(&path).then_some(path);
                    }
                    (Step::Entry(_, Entry { node: Node::Dir { .. }, .. }), _) => walk.skip(),
                    (Step::Entry(path, _), _) if !self.selector.admits(&path) => {}
                    (Step::Entry(path, entry), _) if self.target.is_top_marker(&path, &entry) => {}
                    (Step::Entry(path, entry @ Entry { node: Node::File { .. }, .. }), _) => {
                        match self.target.key_of(&path, &entry) {
                            Ok(key) => return Some((File { path, key, entry }, walk)),
                            Err(why) => self.problem(path.as_bytes(), why),
                        }
                    }
                    (Step::Entry(path, _), _) => {
                        self.notice(&format!(
                            "{path}: left out, since a bucket has no symbolic links or special files"
                        ));
                    }
                }
            }
        };
        stream::unfold(walk, next).boxed()
    }

    /// Returns the file as a step to restore, unless its object is there and stays.
    async fn unless_kept(&self, file: File, index: &Index) -> Option<Step> {
        let found = index.reader().find(&self.target.url.path_of(&file.key));
        let found = found.map_err(|why| self.problem(file.path.as_bytes(), &why.to_string())).ok()?;
        if let Some((at, existing)) = found {
            self.state().known.insert(at as u64);
            if self.is_kept(&file, &existing).await {
                let mut state = self.state();
                state.summary.kept += 1;
                state.summary.bytes_kept += existing.size;
                self.progress.event(Event::Kept { path: file.path.as_bytes(), bytes: size_of(&file.entry) });
                return None;
            }
            if !self.may_destroy(&file.path) {
                return None;
            }
        }
        Some(Step::Entry(file.path, file.entry))
    }

    /// Reports an object that the snapshot lacks in this form. A bucket cannot set it aside, so it stays.
    fn may_destroy(&self, path: &RelPath) -> bool {
        if !self.options.discard_unsaved {
            let why =
                "it stays, because no backup may have it; choose another prefix, or give --overwrite always";
            self.problem(path.as_bytes(), why);
        }
        self.options.discard_unsaved
    }

    /// An object's time is that of its upload, so only its ETag or its bytes show that it is equal.
    async fn is_kept(&self, File { key, entry, .. }: &File, existing: &Record) -> bool {
        let has_same_etag = is_object(&entry.meta) && existing.inode != 0 && existing.inode == entry.meta.ino;
        match self.options.overwrite {
            Overwrite::Never => true,
            Overwrite::IfNewer if existing.modified >= entry.meta.mtime.secs => true,
            _ if existing.size != size_of(entry) => false,
            Overwrite::IfChanged | Overwrite::Resume if has_same_etag => true,
            _ => difference(self.context, &self.target.bucket, key, entry).await.is_none(),
        }
    }

    /// Fetches and uploads the files, window by window.
    async fn write(&self, files: BoxStream<'_, Step>) -> Result<()> {
        let reader = &self.context.reader;
        let plain = Capabilities { links: false, specials: false };
        let mut planner =
            Planner::new(self.context.trees.clone(), files, RelPath::root(), plain, WindowLimits::default());
        let mut uploader = Uploader::new(&self.target.bucket, &self.target.unfinished);
        let mut packs = BTreeSet::new();
        let mut unreadable = BTreeSet::new();
        let mut next = planner.next().await?;
        while let Some(window) = next {
            let chunks = window.chunks();
            let data = reader.plan_data(&chunks, &window.patches).await?;
            crate::restore::count(&mut self.state().summary, &mut packs, &data.fetch);
            next = if self.options.dry_run {
                unreadable.extend(reader.estimate(&data.fetch, &mut self.state().summary.by_node));
                self.count(window);
                planner.next().await?
            } else {
                let ordered = ReorderBuffer::new(&chunks, reader.start_data(data, None));
                tokio::join!(self.upload(window, ordered, &mut uploader), planner.next()).1?
            };
        }
        while let Some(outcome) = uploader.drain().await {
            self.record(outcome);
        }
        self.state().summary.unreadable_packs = unreadable.len() as u64;
        Ok(())
    }

    fn count(&self, window: Window) {
        for piece in window.pieces {
            if let Piece::Begin(head) = piece {
                self.record((head.path, size_of(&head.entry), Ok(())));
            }
        }
    }

    async fn upload(&self, window: Window, mut chunks: ReorderBuffer, uploader: &mut Uploader<'_>) {
        for piece in window.pieces {
            match piece {
                Piece::Begin(head) => {
                    let key =
                        self.target.key_of(&head.path, &head.entry).expect("`files` has checked the key");
                    let (headers, lost) = self.target.bucket.storable(headers_of(&head.entry.meta));
                    for name in lost {
                        self.state().summary.attributes_lost += 1;
                        self.notice(&match unsaved(&name) {
                            Some(what) => format!("{}: restored without its {what}", head.path),
                            None => format!("{}: this provider cannot store its {name}", head.path),
                        });
                    }
                    uploader.begin(head.path, key, size_of(&head.entry), headers).await;
                }
                Piece::Chunk(placed) => {
                    let bytes = chunks.take(&placed).await;
                    uploader.write(bytes.map_err(io::Error::other)).await;
                    self.progress.event(Event::Bytes { bytes: placed.len.into() });
                }
                Piece::End => uploader.end().await,
                Piece::Skipped { .. } => {}
            }
            std::iter::from_fn(|| uploader.finished()).for_each(|outcome| self.record(outcome));
        }
    }

    fn record(&self, (path, bytes, result): Outcome) {
        if let Err(why) = result {
            return self.problem(path.as_bytes(), &why.to_string());
        }
        let summary = &mut self.state().summary;
        (summary.files, summary.bytes) = (summary.files + 1, summary.bytes + bytes);
        self.progress.event(Event::Restored { path: path.as_bytes(), bytes });
    }

    /// Deletes the selected objects that the snapshot lacks, below the paths that it saved.
    async fn delete_others(&self, index: &Index, snapshots: &SnapshotIndex) -> io::Result<()> {
        if self.snapshot.info.stats.unreadable > 0 || self.state().summary.problems > 0 {
            self.notice("nothing is removed: some paths were unreadable or could not be restored");
            return Ok(());
        }
        let known = std::mem::take(&mut self.state().known);
        let saved = saved_paths(self.snapshot);
        let is_unseen = snapshots.unseen_by(self.snapshot.id);
        let url = &self.target.url;
        let root = RelPath::from_path(self.root()).unwrap_or_default();
        let extra = |record: &Record| {
            let whole = record.path();
            let path =
                RelPath::from_path(whole.strip_prefix(&format!("{}/", url.path()))?.as_bytes()).ok()?;
            let in_snapshot = RelPath::from_path(&absolute(&root, &path)).ok()?;
            let is_extra = self.selector.admits(&path)
                && saved.matches(&in_snapshot.parts().collect::<Vec<_>>())
                && !is_unseen(&absolute(&root, &path))
                && self.may_destroy(&path);
            if is_extra { Some((path, key_of(&whole[url.bucket_path().len() + 1..])?)) } else { None }
        };
        let mut reader = index.reader();
        let mut batch = Vec::new();
        for at in (0..index.len()).filter(|at| !known.contains(*at as u64)) {
            batch.extend(extra(reader.get(at)?).map(|(path, key)| self.delete(path, key)));
            if batch.len() == OBJECTS_IN_FLIGHT {
                futures_util::future::join_all(std::mem::take(&mut batch)).await;
            }
        }
        futures_util::future::join_all(batch).await;
        Ok(())
    }

    async fn delete(&self, path: RelPath, key: String) {
        let deleted = if self.options.dry_run { Ok(()) } else { self.target.bucket.delete(&key).await };
        if let Err(why) = deleted {
            return self.problem(path.as_bytes(), &format!("remove: {why}"));
        }
        self.state().summary.removed += 1;
        self.progress.event(Event::Removed { path: path.as_bytes() });
    }
}
