//! Describes the exports that a cached catalogue was chosen from, which spares reading their headers again.
//!
//! A stripe is named after its contents, so the description holds for as long as the stores list it.

use crate::catalogue_rebuild::FoundStripes;
use crate::catalogue_rebuild::chain::Export;
use crate::kv::record::{open_record, seal_record};
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::erasure::Scheme;
use farshore_core::id::{ClusterId, PackId, StripeId};
use farshore_core::shard::PackInfo;
use serde::{Deserialize, Serialize};

const KEY: &[u8] = b"manifest";
const VERSION: u8 = 1;

/// The exports that had all their parts.
#[derive(Serialize, Deserialize)]
pub struct Manifest(Vec<(Export, Vec<Part>)>);

/// A part's id, length and code.
type Part = (PackId, u64, Scheme);

impl Manifest {
    pub(super) fn of(exports: &[Export], stripes: &FoundStripes) -> Self {
        let describe = |export: &Export| {
            let parts = export.parts.iter().map(|stripe| stripes[stripe].info);
            (export.clone(), parts.map(|part| (part.pack, part.pack_len, part.scheme)).collect())
        };
        Manifest(exports.iter().filter(|export| export.complete.is_ok()).map(describe).collect())
    }

    pub(super) fn stripes(&self) -> impl Iterator<Item = &StripeId> {
        self.0.iter().flat_map(|(export, _)| &export.parts)
    }

    pub(super) fn into_exports(self, cluster: ClusterId) -> impl Iterator<Item = (Export, Vec<PackInfo>)> {
        let info =
            move |(pack, pack_len, scheme)| PackInfo { cluster, repo: EXPORT_REPO, pack, pack_len, scheme };
        self.0.into_iter().map(move |(export, parts)| (export, parts.into_iter().map(info).collect()))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        seal_record(0, KEY, VERSION, &postcard::to_vec(self).expect("our own types encode into memory"))
    }

    /// `None` if it is damaged, or of another version.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (VERSION, payload) = open_record(0, KEY, bytes).ok()? else { return None };
        postcard::from_bytes(&payload).ok()
    }
}
