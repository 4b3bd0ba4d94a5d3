//! The files that have left a job: what is kept of them, how to find and restore them, and how to answer the
//! questions about them.

use crate::client::{Client, Repository};
use crate::error::{Error, Result};
use crate::find::Wanted;
use crate::list::{Filter, ListedEntry, Snapshot, records};
use crate::retention::departures_of;
use crate::snapshot_index::{Merged, Overlay, Saved};
use crate::walk::Contents;
use farshore_core::catalogue::RepoChange;
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::retention::{Answer, Departure};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry::Vacant;
use std::sync::Arc;

/// The files of one departure that a search has found.
#[derive(Clone, Debug)]
pub struct DeletedFiles {
    /// When they left, and how long they stay.
    pub departure: Departure,
    /// The snapshot that has them, and nothing else.
    pub snapshot: Snapshot,
    /// The files and symbolic links, in path order.
    pub entries: Vec<ListedEntry>,
}

impl Client {
    /// Lists the departures of a repository, oldest first. That needs no key.
    pub async fn departures(&self, repo: RepoId) -> Result<Vec<Departure>> {
        departures_of(self.catalogue(), repo, &records(self.catalogue(), repo, false).await?).await
    }

    /// Answers the question of a departure. [`Answer::Dropped`] takes the right to forget.
    pub async fn answer(&self, repo: RepoId, departure: SnapshotId, answer: Answer) -> Result<()> {
        self.catalogue()
            .change_repository(repo, RepoChange::Answer { snapshot: departure, answer })
            .await
            .map(drop)
    }
}

impl Repository {
    /// Finds the files that have left a job and are still kept, the newest first. It leaves out those whose
    /// contents the job's newest snapshot has, under whatever name.
    pub async fn find_deleted(&self, wanted: Wanted, filter: &Filter) -> Result<Vec<DeletedFiles>> {
        let index = self.snapshot_index().await?;
        let trees = self.restore_context().trees;
        let mut finder = self.finder(wanted);
        let mut present = BTreeMap::new();
        let mut found = Vec::new();
        for departure in self.client().departures(self.id()).await?.into_iter().rev() {
            let is_it = |one: &&Saved| one.snapshot.id == departure.id && filter.admits(&one.snapshot.info);
            let Some(own) = index.departures.iter().find(is_it) else { continue };
            let mut entries = Vec::new();
            finder
                .search(&own.snapshot, &mut |entry| {
                    entries.extend(entry.node.dir().is_none().then_some(entry))
                })
                .await?;
            if let Some(newest) =
                index.saved.iter().rfind(|one| one.is_in_series_of(own) && !entries.is_empty())
            {
                let root = newest.snapshot.info.root;
                if let Vacant(place) = present.entry(root) {
                    place.insert(Contents::of_readable(&trees, root).await?);
                }
                entries.retain(|entry| !present[&root].has_copy(&entry.node, &entry.meta));
            }
            found.extend((!entries.is_empty()).then(|| DeletedFiles {
                departure,
                snapshot: own.snapshot.clone(),
                entries,
            }));
        }
        Ok(found)
    }

    /// Adds to a snapshot the kept files that had left its job by then. Only the returned handle can read the result.
    ///
    /// A file whose place is taken goes into `.farshore-deleted` beside it, and so does one that would harm its
    /// neighbour, as the old journal of a database would. A file that was only renamed is not added.
    pub async fn with_deleted(&self, snapshot: &Snapshot) -> Result<(Repository, Snapshot)> {
        let index = self.snapshot_index().await?;
        let own = index.get(snapshot.id).ok_or_else(|| Error::SnapshotMissing(snapshot.id.short()))?;
        let departures = index
            .departures
            .iter()
            .rev()
            .filter(|one| one.is_in_series_of(own) && one.date_ms <= own.date_ms);
        let trees = self.restore_context().trees;
        let mut overlay = Overlay::new(trees.clone(), self.keys_of(), Some(snapshot.info.root), true).await?;
        let roots = overlay.add(&Vec::from_iter(departures.map(|one| &one.snapshot))).await?;
        if let Some((.., error)) = overlay.unread.pop() {
            return Err(error);
        }
        let mut merged = snapshot.clone();
        merged.info.root = roots.map_or(snapshot.info.root, |[whole, _]| whole);
        merged.info.stats.total_bytes = merged.info.stats.total_bytes.saturating_add(overlay.bytes);
        Ok((self.with_trees(Arc::new(Merged(Arc::new(overlay.nodes), trees))), merged))
    }
}
