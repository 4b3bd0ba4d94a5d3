//! Released names of the pipeline modules.

use crate::backup::prefetch::PrefetchQueue;
use crate::backup::report::Report;
use crate::fetch::{ChunkReader, Costs, RateLimiter, ReadStats, Watch};
use crate::files::{ExistingEntry, FileTime, ReadAt, TargetFile};
use crate::format::Placed;
use crate::keyring::KeyRing;
use crate::restore::plan::PlannedFile;
use crate::restore::reuse::{Overwrite, Ready, Reuse};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) mod backup {
    #[doc(hidden)]
    pub use crate::backup::chunker as chunk;

    #[doc(hidden)]
    pub mod ahead {
        pub use crate::backup::prefetch::{
            FileHead as First, Opener, Prefetch as Ahead, PrefetchQueue as Window, Queued as Waiting,
        };
    }

    #[doc(hidden)]
    pub mod base {
        pub use crate::backup::parent::{
            ParentChoice as Chosen, ParentSnapshot as Base, Trust, choose, is_same,
        };
        pub use crate::backup::scan::kept_entry;
        pub use crate::backup::tracker::lookup;
        pub use crate::backup::unchanged::KeepUnchanged as Keep;
    }

    #[doc(hidden)]
    pub mod ledger {
        pub use crate::backup::tracker::ChunkTracker as Ledger;
    }

    #[doc(hidden)]
    pub mod own_list {
        pub use crate::backup::tree_cache::{
            Tail, TreeCache as OwnList, TreeCacheWriter as NewList, read_tail,
        };
    }

    #[doc(hidden)]
    pub mod twins {
        pub use crate::backup::hardlinks::{CHUNKS_MAX, HardLinks as Twins};
    }
}

pub(crate) mod scan {
    use crate::backup::listing::Pages;
    use crate::backup::parent::{ParentSnapshot, Trust};
    use crate::backup::report::Report;
    use crate::backup::rules::Rules;
    use crate::backup::scan::{Comparison, Item, Step};
    use crate::error::Result;
    use crate::files::Source;
    use crate::format::ChunkSource;
    use std::sync::Arc;
    use tokio::sync::mpsc::{self, Sender};

    /// Lists a source and compares it with the parent snapshot, step by step.
    pub struct Scan<'a> {
        /// The file tree to walk.
        pub source: &'a dyn Source,
        /// Reads the parent snapshot's tree.
        pub chunks: Arc<dyn ChunkSource>,
        /// The parent snapshot, if any.
        pub base: Option<&'a ParentSnapshot>,
        /// Which metadata must match for a file to count as unchanged.
        pub trust: Trust,
        /// The exclusion rules.
        pub rules: &'a Rules,
        /// The files are disk images, whose timestamps do not show whether they changed.
        pub image: bool,
        /// The backup's statistics and problems.
        pub report: &'a Report,
        /// Receives the steps.
        pub out: Sender<Step>,
    }

    impl Scan<'_> {
        /// Walks the given absolute paths. Fails only if `stat` fails for all of them.
        pub async fn run(self, paths: &[Vec<u8>]) -> Result<()> {
            let Scan { source, chunks, base, trust, rules, image, report, out } = self;
            let (pages, list) = Pages::borrowing(source, rules, paths);
            let (items_in, mut items) = mpsc::channel(1);
            let compare =
                Comparison { source, chunks, base, trust, image, report }.run(paths, pages, items_in);
            let forward = async {
                while let Some(group) = items.recv().await {
                    for step in Vec::from_iter(group.into_iter().flat_map(Item::into_steps)) {
                        let _ = out.send(step).await;
                    }
                }
            };
            tokio::join!(compare, list, forward).0
        }
    }
}

pub(crate) mod live {
    #[doc(hidden)]
    pub use crate::backup::live::LiveSet as Live;
}

pub(crate) mod read {
    #[doc(hidden)]
    pub use crate::backup::read::BudgetedChunk as Held;
}

pub(crate) mod restore {
    #[doc(hidden)]
    pub use crate::restore::compare as against;
}

pub(crate) mod reuse {
    #[doc(hidden)]
    pub use crate::restore::reuse::match_chunks as right;
}

pub(crate) mod fetch {
    #[doc(hidden)]
    pub use crate::fetch::{rate_limit::RateLimiter as Line, watch::ReadStats as Met};

    #[doc(hidden)]
    pub mod pace {
        pub use crate::fetch::rate_limit::{
            BadLimits, Limits, Offset, RateLimitedUploads as Sending, RateLimiter as Line,
        };
    }
}

pub(crate) mod watch {
    #[doc(hidden)]
    pub use crate::fetch::watch::ReadStats as Met;
}

pub(crate) mod files {
    #[doc(hidden)]
    pub use crate::files::{real_target::WriteMode as How, target::ExistingEntry as Standing};
}

pub(crate) mod real_target {
    #[doc(hidden)]
    pub use crate::files::real_target::WriteMode as How;
}

pub(crate) mod target {
    #[doc(hidden)]
    pub use crate::files::target::{ExistingEntry as Standing, MetaOutcome as Kept};
}

impl PrefetchQueue {
    #[doc(hidden)]
    pub fn has_room(&self) -> bool {
        self.has_capacity()
    }
}

impl Report {
    #[doc(hidden)]
    pub fn thinned(&self) -> BTreeSet<Vec<u8>> {
        self.take_shrunk_paths()
    }
}

impl Overwrite {
    #[doc(hidden)]
    pub fn leaves(self, existing: &ExistingEntry, mtime: FileTime) -> bool {
        self.keeps(existing, mtime)
    }
}

impl Reuse<'_> {
    #[doc(hidden)]
    pub async fn ready(
        &self,
        file: PlannedFile,
        existing: Option<ExistingEntry>,
        open: Option<Box<dyn TargetFile>>,
    ) -> Ready {
        self.decide(file, existing, open).await
    }

    #[doc(hidden)]
    pub async fn right(&self, old: &Arc<dyn ReadAt>, uses: &[Placed], kept: bool) -> Vec<Option<Bytes>> {
        self.match_chunks(old, uses, kept).await
    }
}

impl ChunkReader {
    #[doc(hidden)]
    #[must_use]
    pub fn learning(self, ring: Arc<KeyRing>) -> Self {
        self.with_key_ring(ring)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn at(self, costs: Arc<Costs>) -> Self {
        self.with_costs(costs)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn through(self, limiter: Option<Arc<RateLimiter>>) -> Self {
        self.with_rate_limiter(limiter)
    }
}

impl RateLimiter {
    #[doc(hidden)]
    pub async fn carry(&self, bytes: u64) {
        self.acquire(bytes).await;
    }
}

impl Watch {
    #[doc(hidden)]
    pub fn met(&self) -> ReadStats {
        self.stats()
    }
}
