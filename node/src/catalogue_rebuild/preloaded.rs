//! What a recovery has read from the stores before its nodes took them over, and need not read again.
//!
//! The nodes still list their shards, and those alone decide which chain of exports is the newest.

use super::chain::Export;
use crate::catalogue::View;
use crate::store::{Entry, Expected};
use farshore_core::catalogue::{EXPORT_REPO, ShardRecord};
use farshore_core::id::{PackId, RepoId, ShardId, StripeId};
use farshore_core::shard::{PackInfo, file_len};
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

/// Exports that had all their parts, and what each part encodes.
#[derive(Clone, Default)]
pub(crate) struct KnownExports {
    pub exports: Vec<Export>,
    pub parts: BTreeMap<StripeId, PackInfo>,
}

/// A catalogue, and the exports that it was chosen from. Clones share them.
#[derive(Clone)]
pub struct Preloaded(
    /// Wrapped, because released types that hold it are unwind-safe.
    Arc<AssertUnwindSafe<(View, KnownExports)>>,
);

impl Preloaded {
    pub(crate) fn new(view: View, known: KnownExports) -> Self {
        Preloaded(Arc::new(AssertUnwindSafe((view, known))))
    }

    pub(crate) fn view(&self) -> &View {
        &self.0.0.0
    }

    pub(crate) fn known(&self) -> &KnownExports {
        &self.0.0.1
    }

    /// The shards that the catalogue records. A row that cannot be read only costs a header.
    pub(crate) fn expected(&self) -> Expected {
        let view = self.view().clone();
        let parts = view.exports().unwrap_or_default().into_iter().flat_map(|export| export.parts);
        let parts = BTreeMap::from_iter(parts.map(|part| (part.stripe(), part)));
        Expected::new(move |id| {
            if let Some(part) = parts.get(&id.stripe) {
                return entry(id, EXPORT_REPO, part.pack, part.scheme.shard_len(part.len), &part.shards);
            }
            let pack = view.pack_of_stripe(id.stripe).ok()??;
            entry(id, pack.repo, pack.id, pack.stripe.shard_len, &pack.stripe.shards)
        })
    }
}

fn entry(id: ShardId, repo: RepoId, pack: PackId, payload_len: u64, shards: &[ShardRecord]) -> Option<Entry> {
    Some(Entry {
        hash: shards.get(usize::from(id.index))?.hash,
        payload_len,
        file_len: file_len(payload_len),
        repo,
        pack,
        session: None,
        last_verified_ms: 0,
        bad: false,
    })
}
