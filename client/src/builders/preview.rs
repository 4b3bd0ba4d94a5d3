//! Measures what a backup would save and leave out. It walks as a backup does, but reads no file and needs no key.

use super::rename::Rename;
use crate::backup::listing::{Found, Pages};
use crate::backup::rules::Rule;
use crate::backup::{Options, Rules};
use crate::error::Result;
use crate::files::{FileKind, RealSource, Source};
use crate::paths::ancestors;
use crate::pattern::{Pattern, names};
use crate::progress::Silent;
use crate::sources::Sources;
use crate::system::System;
use farshore_core::host::Host;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// The folders, and the paths of each other kind, that a preview names.
const NAMED_MAX: usize = 10;
/// Folders are named down to this many levels below a source.
const FOLDER_DEPTH_MAX: usize = 2;

/// The files at or below a path.
#[derive(Clone, Default, Debug)]
pub struct Portion {
    /// Absolute. Empty for a total.
    pub path: Vec<u8>,
    /// The number of regular files.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

/// A path that a backup does not save.
#[derive(Clone, Debug)]
pub struct LeftOut {
    /// The path and its size.
    pub portion: Portion,
    /// False for another file system, which may hang, and for Farshore's own files.
    pub is_measured: bool,
    /// The rule, in a few words.
    pub why: String,
}

/// What a backup would do now.
#[derive(Clone, Default, Debug)]
pub struct Preview {
    /// All that it saves.
    pub saved: Portion,
    /// The largest folders in that.
    pub folders: Vec<Portion>,
    /// All that is left out and measured.
    pub excluded: Portion,
    /// The number of paths that are left out.
    pub left_out_count: u64,
    /// The largest of those, and the first that are not measured.
    pub left_out: Vec<LeftOut>,
    /// All of those.
    pub omitted: Vec<Portion>,
    /// The number of paths that cannot be read.
    pub unreadable_count: u64,
    /// The first of those, each with its cause.
    pub unreadable: Vec<(Vec<u8>, String)>,
}

/// A path that is left out by this rule, or else by a pattern.
type Omissions = BTreeMap<Vec<u8>, Option<Rule>>;

/// Previews a backup of the absolute paths in `options`.
pub async fn preview(host: &Host, mut options: Options, recorded_as: Option<&Path>) -> Result<Preview> {
    let files = Arc::new(RealSource::new(host.compute.clone()).for_backup(&options.paths, false));
    let rename = recorded_as.map(|path| Rename::new(&options.paths, path)).transpose()?;
    let sources = Sources { paths: options.paths.clone(), ..Sources::default() };
    System::prepare(host, files.clone(), sources, Arc::new(Silent)).await?;
    let mut source: Arc<dyn Source> = files;
    if let Some(rename) = rename {
        source = rename.apply(source);
        options.paths = vec![rename.recorded];
    }
    let (mut preview, omissions) =
        walk_saved(Pages::start(host, source.clone(), &options), &options.paths).await;
    let sizes = measure(host, source, &omissions).await;
    preview.add_left_out(omissions, sizes, &options.rules.patterns());
    Ok(preview)
}

async fn walk_saved(mut pages: Pages, paths: &[Vec<u8>]) -> (Preview, Omissions) {
    let sources = BTreeSet::from_iter(paths.iter().map(Vec::as_slice));
    let mut preview = Preview::default();
    let mut omissions = Omissions::new();
    let mut folders = BTreeMap::<Vec<u8>, Portion>::new();
    let mut has_own_files = false;
    while let Some(page) = pages.next().await {
        for found in page.found {
            match found {
                Found::Entry { path, stat, .. } if stat.kind == FileKind::Dir => {
                    if ancestors(&path).take(1 + FOLDER_DEPTH_MAX).any(|dir| sources.contains(dir)) {
                        folders.insert(path.clone(), Portion { path, ..Portion::default() });
                    }
                }
                Found::Entry { path, stat, .. } => {
                    preview.saved.add(&stat.kind);
                    has_own_files |= ancestors(&path).take(2).any(|dir| sources.contains(dir));
                    add_to_holders(&mut folders, &path, &stat.kind);
                }
                Found::Unreadable(path, error) => preview.add_unreadable(path, error.to_string()),
                Found::Excluded(path) => _ = omissions.insert(path, None),
                Found::LeftOut(path, rule) => _ = omissions.insert(path, Some(rule)),
                Found::Own(path) => _ = omissions.insert(path, Some(Rule::Own)),
                Found::Notice(_) => {}
            }
        }
    }
    // The folders in it already account for all of such a source.
    if let [only] = paths
        && !has_own_files
    {
        folders.remove(only);
    }
    preview.folders = folders.into_values().filter(|folder| folder.files > 0).collect();
    preview.folders.sort_by_key(|folder| Reverse(folder.bytes));
    preview.folders.truncate(NAMED_MAX);
    (preview, omissions)
}

/// Enters no other file system, which may have been excluded because it hangs.
async fn measure(host: &Host, source: Arc<dyn Source>, omissions: &Omissions) -> BTreeMap<Vec<u8>, Portion> {
    let mut sizes = BTreeMap::new();
    for (path, rule) in omissions {
        if !matches!(rule, Some(Rule::Own | Rule::Boundary | Rule::Kernel))
            && !source.is_mount_point(path).await
        {
            sizes.insert(path.clone(), Portion { path: path.clone(), ..Portion::default() });
        }
    }
    let rules = Rules { one_file_system: true, ..Rules::default() };
    let options = Options { paths: sizes.keys().cloned().collect(), rules, ..Options::default() };
    let mut pages = Pages::start(host, source, &options);
    while let Some(page) = pages.next().await {
        for found in page.found {
            if let Found::Entry { path, stat, .. } = found {
                add_to_holders(&mut sizes, &path, &stat.kind);
            }
        }
    }
    sizes
}

fn add_to_holders(portions: &mut BTreeMap<Vec<u8>, Portion>, path: &[u8], kind: &FileKind) {
    for holder in ancestors(path) {
        portions.get_mut(holder).into_iter().for_each(|portion| portion.add(kind));
    }
}

impl Portion {
    fn add(&mut self, kind: &FileKind) {
        if let FileKind::File { size } = kind {
            self.files += 1;
            self.bytes = self.bytes.saturating_add(*size);
        }
    }
}

impl Preview {
    fn add_unreadable(&mut self, path: Vec<u8>, why: String) {
        self.unreadable_count += 1;
        if self.unreadable.len() < NAMED_MAX {
            self.unreadable.push((path, why));
        }
    }

    fn add_left_out(
        &mut self,
        omissions: Omissions,
        sizes: BTreeMap<Vec<u8>, Portion>,
        patterns: &[Pattern],
    ) {
        self.left_out_count = omissions.len() as u64;
        for path in omissions.keys() {
            let (files, bytes) = sizes.get(path).map_or((0, 0), |size| (size.files, size.bytes));
            self.omitted.push(Portion { path: path.clone(), files, bytes });
        }
        self.excluded.files = sizes.values().map(|size| size.files).sum();
        self.excluded.bytes = farshore_core::units::total(sizes.values().map(|size| size.bytes));
        let mut largest = Vec::from_iter(sizes.values().cloned());
        largest.sort_by_key(|portion| Reverse(portion.bytes));
        let unmeasured = omissions.keys().filter(|path| !sizes.contains_key(*path));
        let unmeasured = unmeasured.map(|path| Portion { path: path.clone(), ..Portion::default() });
        for portion in largest.into_iter().take(NAMED_MAX).chain(unmeasured.take(NAMED_MAX)) {
            let why = describe(&portion.path, omissions[&portion.path].as_ref(), patterns);
            self.left_out.push(LeftOut { is_measured: sizes.contains_key(&portion.path), why, portion });
        }
    }
}

fn describe(path: &[u8], rule: Option<&Rule>, patterns: &[Pattern]) -> String {
    match rule {
        Some(Rule::Size) => "--exclude-larger-than".into(),
        Some(Rule::Marker) => "a marker file".into(),
        Some(Rule::IgnoreFile(_)) => "an ignore file".into(),
        Some(Rule::Own) => "Farshore's own files".into(),
        Some(_) => "another file system".into(),
        None => {
            let names = Vec::from_iter(names(path));
            // A pattern that matches only a folder above the source has excluded nothing.
            let last = patterns.iter().rfind(|pattern| pattern.matches(&names));
            last.map_or("a pattern".into(), |pattern| format!("the pattern {pattern}"))
        }
    }
}
