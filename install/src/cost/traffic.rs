//! Predicts the requests and bytes that nodes exchange with their buckets. `tests/buckets/costs.rs`
//! compares the prediction with the counts at a real server.

use farshore_bucket::lock_period::LockPeriod;
use farshore_core::limits::{
    BUCKET_PART_BYTES, BUCKET_READ_BYTES, CATALOGUE_LARGE_BYTES, COMMAND_HEAD_START_MS, EXPORT_BASE_AGE_MS,
    EXPORT_BASE_DAILY_BYTES, EXPORT_BASES_KEPT, EXPORT_LARGE_INCREMENTS_MAX, EXPORT_PART_BYTES,
    EXPORT_REMOTE_VERIFY_MS, OWNERSHIP_LEASE_MS, PACK_BYTES_DEFAULT, STORE_LISTING_MS,
};
use farshore_core::reliability::economy::{YEAR_DAYS, index_bytes};
use farshore_node::config::{MARKER_RENEW_EVERY, Timing};
use farshore_node::plan::export::export_scheme;
use std::ops::{Add, Mul};
use std::time::Duration;

const HOUR_S: f64 = 3_600.0;
const MONTH_S: f64 = YEAR_DAYS / 12.0 * 86_400.0;

/// Assumed mean size of a chunk, in bytes.
const CHUNK_BYTES: f64 = 1_048_576.0;
/// Assumed size of a chunk's row in the catalogue, in bytes.
const ROW_BYTES: f64 = 120.0;

/// The exports of a short backup: after its session opens, at its commit, after the session closes.
const EXPORTS_PER_BACKUP: f64 = 3.0;

/// An upload checks the ownership marker first, unless the last check is this recent.
const CHECK_LASTS_S: f64 = OWNERSHIP_LEASE_MS as f64 / 1e3;
/// The objects that one request lists.
const LISTED_PER_REQUEST: f64 = 1_000.0;
/// Assumed size of one object in a listing, in bytes.
const LISTED_BYTES: f64 = 300.0;

/// What is assumed about the backups. Sizes are after deduplication and compression, and before
/// erasure coding.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Usage {
    /// Bytes in all repositories. This is constant: as much is forgotten as is added.
    pub stored: u64,
    /// Bytes that each backup adds.
    pub backup: u64,
    /// Interval between backups.
    pub every: Duration,
    /// How long a backup runs.
    pub duration: Duration,
}

impl Default for Usage {
    fn default() -> Self {
        let every = Duration::from_secs(86_400);
        let duration = Duration::from_secs(600);
        Usage { stored: 1 << 40, backup: 2 << 30, every, duration }
    }
}

/// Requests by price class, and bytes. All are expected values.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Traffic {
    /// `PUT`, `POST` and listings.
    pub writes: f64,
    /// `GET` and `HEAD`.
    pub reads: f64,
    /// `DELETE`.
    pub deletes: f64,
    /// Bytes sent to the bucket.
    pub uploaded: f64,
    /// Bytes received from the bucket.
    pub downloaded: f64,
}

const NONE: Traffic = Traffic { writes: 0.0, reads: 0.0, deletes: 0.0, uploaded: 0.0, downloaded: 0.0 };
/// A look at the ownership marker.
const CHECK: Traffic = Traffic { reads: 1.0, ..NONE };
const RENEWAL: Traffic = Traffic { writes: 1.0, ..CHECK };
/// One ownership check lasts for some twenty deletions.
const DELETION: Traffic = Traffic { deletes: 1.0, reads: 0.05, ..NONE };

impl Add for Traffic {
    type Output = Traffic;

    fn add(self, other: Traffic) -> Traffic {
        Traffic {
            writes: self.writes + other.writes,
            reads: self.reads + other.reads,
            deletes: self.deletes + other.deletes,
            uploaded: self.uploaded + other.uploaded,
            downloaded: self.downloaded + other.downloaded,
        }
    }
}

impl Mul<f64> for Traffic {
    type Output = Traffic;

    fn mul(self, times: f64) -> Traffic {
        Traffic {
            writes: self.writes * times,
            reads: self.reads * times,
            deletes: self.deletes * times,
            uploaded: self.uploaded * times,
            downloaded: self.downloaded * times,
        }
    }
}

/// The shape of a cluster. Its nodes hold equal shares.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// Data shards per pack.
    pub k: usize,
    /// All shards per pack.
    pub n: usize,
    /// Storage nodes.
    pub nodes: usize,
}

/// What a group of nodes stores, and its traffic by cause.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Counts {
    /// Bytes stored, with parity and catalogue exports.
    pub stored: f64,
    /// The polling of an hour without backups.
    pub idle_hour: Traffic,
    /// One backup with its catalogue exports.
    pub backup: Traffic,
    /// Reading every shard once.
    pub scrub: Traffic,
    /// A month of all these, of listings, of full exports and of garbage collection.
    pub month: Traffic,
}

/// The inputs of a prediction.
#[derive(Clone, Copy, Debug)]
pub struct Model {
    pub layout: Layout,
    pub timing: Timing,
    pub usage: Usage,
    /// The nodes run only for the backups.
    pub is_on_demand: bool,
}

impl Model {
    /// The counts of `nodes` of the cluster's nodes.
    pub fn counts(&self, nodes: usize) -> Counts {
        let Layout { k, n, nodes: all } = self.layout;
        let stored = self.usage.stored as f64;
        let share = nodes as f64 / all as f64;
        let exports = self.export(stored).uploaded * EXPORT_BASES_KEPT as f64;
        Counts {
            stored: (stored * n as f64 / k as f64 + exports) * share,
            idle_hour: self.idle_hour() * share,
            backup: self.backup() * share,
            scrub: self.scrub() * share,
            month: self.month() * share,
        }
    }

    /// The bytes and the monthly traffic that Object Lock adds for `nodes` of the cluster's nodes.
    pub(crate) fn locking(&self, nodes: usize, period: LockPeriod) -> (f64, Traffic) {
        let month = self.counts(nodes).month;
        let share = nodes as f64 / self.layout.nodes as f64;
        let months = |ms: u64| ms as f64 / 1_000.0 / MONTH_S;
        // As much is deleted as is uploaded, and it stays for this long on average.
        let kept = months(period.as_ms() + period.pass_ms() + period.step_ms() / 2);
        let live = self.live_shards() * share;
        // Each deleted shard is a version and a marker.
        let listed = live + 2.0 * month.deletes * kept;
        let pages = ((listed / nodes as f64 / LISTED_PER_REQUEST).floor() + 1.0) * nodes as f64;
        let pass = Traffic { writes: pages, downloaded: listed * LISTED_BYTES, ..NONE };
        let traffic = pass * months(period.pass_ms()).recip()
            + Traffic { writes: live / months(period.step_ms()), ..NONE }
            + Traffic { reads: 1.0, deletes: 2.0, ..NONE } * month.deletes;
        (month.uploaded * kept, traffic)
    }

    /// The shards of the data packs, a tree pack, and the kept exports with their increments.
    fn live_shards(&self) -> f64 {
        let stored = self.usage.stored as f64;
        let day = Duration::from_millis(EXPORT_BASE_AGE_MS);
        let increments = self.exports_per_backup() * day.div_duration_f64(self.usage.every);
        let exports = self.export_deletion(stored) + self.export_deletion(0.0) * increments;
        (self.each_shard(stored, |_| DELETION) + exports * EXPORT_BASES_KEPT as f64).deletes
            + self.layout.n as f64
    }

    /// The interval between two reads of a shard. It is due after half of the scrub period.
    pub(crate) fn scrub_interval(&self) -> Duration {
        self.timing.scrub_period / 2
    }

    fn month(&self) -> Traffic {
        let per_month = |every: Duration| MONTH_S / every.as_secs_f64();
        self.polling()
            + (self.backup() + self.collection()) * per_month(self.usage.every)
            + self.scrub() * per_month(self.scrub_interval())
            + self.listing() * per_month(self.scrub_interval().min(Duration::from_millis(STORE_LISTING_MS)))
            + self.daily_exports() * per_month(Duration::from_millis(EXPORT_BASE_AGE_MS))
    }

    /// A month of checks and renewals of the markers. A start takes two reads, and its first upload a renewal.
    fn polling(&self) -> Traffic {
        if !self.is_on_demand {
            return self.idle_hour() * (MONTH_S / HOUR_S);
        }
        let start = (CHECK * 2.0 + RENEWAL) * self.layout.nodes as f64;
        (start + self.idle_hour() * (self.usage.duration.as_secs_f64() / HOUR_S))
            * (MONTH_S / self.usage.every.as_secs_f64())
    }

    /// The full export of a small catalogue is replaced by age. That of a large one is read back, and
    /// replaced after a number of increments.
    fn daily_exports(&self) -> Traffic {
        let stored = self.usage.stored as f64;
        let replacement =
            self.export(stored) + self.each_export_shard(stored, download) + self.export_deletion(stored);
        let rows = index_bytes(stored, CHUNK_BYTES, ROW_BYTES);
        if rows < CATALOGUE_LARGE_BYTES as f64 {
            return replacement * (EXPORT_BASE_DAILY_BYTES as f64 / rows).min(1.0);
        }
        let backups = Duration::from_millis(EXPORT_BASE_AGE_MS).div_duration_f64(self.usage.every);
        let replacements = backups * self.exports_per_backup() / EXPORT_LARGE_INCREMENTS_MAX as f64;
        let reads = EXPORT_BASE_AGE_MS as f64 / EXPORT_REMOTE_VERIFY_MS as f64;
        self.each_export_shard(stored, download) * reads + replacement * replacements
    }

    fn idle_hour(&self) -> Traffic {
        let per_hour = |every: Duration| HOUR_S / every.as_secs_f64();
        let Timing { heartbeat, maintain_every, .. } = self.timing;
        let check = self.timing.store_poll.unwrap_or_default().max(heartbeat);
        let renewal = self.timing.store_poll.unwrap_or(MARKER_RENEW_EVERY).max(maintain_every);
        (CHECK * per_hour(check) + RENEWAL * per_hour(renewal)) * self.layout.nodes as f64
    }

    fn backup(&self) -> Traffic {
        let bytes = self.usage.backup as f64;
        let exports = self.exports_per_backup();
        let trees = upload(0.0) * self.layout.n as f64;
        let packs = (bytes / PACK_BYTES_DEFAULT as f64).floor();
        let checks =
            CHECK * (packs.min(self.usage.duration.as_secs_f64() / CHECK_LASTS_S) * self.layout.nodes as f64);
        self.each_shard(bytes, upload)
            + checks
            + trees
            + self.export(bytes / exports) * exports
            + self.probe()
    }

    /// After a backup, each node opens its oldest shard.
    fn probe(&self) -> Traffic {
        CHECK * self.layout.nodes as f64
    }

    fn exports_per_backup(&self) -> f64 {
        let every = self.timing.export_every.max(self.timing.heartbeat);
        let skips_first =
            self.is_on_demand && self.usage.duration < Duration::from_millis(COMMAND_HEAD_START_MS);
        EXPORTS_PER_BACKUP - f64::from(skips_first) + self.usage.duration.div_duration_f64(every).floor()
    }

    /// Removing one backup's worth of garbage, in the worst case: all of it is in packs that are
    /// just sparse enough for compaction, which downloads and uploads their live chunks, and reads them back.
    fn collection(&self) -> Traffic {
        let Layout { k, n, .. } = self.layout;
        let garbage = self.usage.backup as f64;
        let percent = f64::from(self.timing.compact_below);
        let live = (garbage * percent / (100.0 - percent)).min(self.usage.stored as f64);
        self.each_shard(live, download) * (k as f64 / n as f64)
            + self.each_shard(live, |shard| upload(shard) + download(shard))
            + self.each_shard(garbage + live, |_| DELETION)
            // The tree pack goes too, and the drop waits for an export of its own.
            + DELETION * n as f64
            + self.export(0.0)
            // The drop also has the increments read back.
            + (self.export_deletion(0.0) + self.each_export_shard(0.0, download)) * (self.exports_per_backup() + 1.0)
    }

    /// Each node checks that its store is present and its own, and lists it.
    fn listing(&self) -> Traffic {
        let packs = (self.usage.stored as f64 / PACK_BYTES_DEFAULT as f64).ceil();
        let shards = packs * self.layout.n as f64;
        let nodes = self.layout.nodes as f64;
        let pages = (shards / nodes / LISTED_PER_REQUEST).floor() + 1.0;
        (CHECK * 2.0 + Traffic { writes: pages, ..NONE }) * nodes
            + Traffic { downloaded: shards * LISTED_BYTES, ..NONE }
    }

    fn scrub(&self) -> Traffic {
        self.each_shard(self.usage.stored as f64, download)
    }

    /// Sums `cost`, a function of a shard's size, over the shards that hold `bytes` of packs.
    fn each_shard(&self, bytes: f64, cost: impl Fn(f64) -> Traffic) -> Traffic {
        let packs = (bytes / PACK_BYTES_DEFAULT as f64).ceil();
        cost(bytes / packs.max(1.0) / self.layout.k as f64) * (packs * self.layout.n as f64)
    }

    /// An export of the catalogue rows for `bytes` of packs.
    fn export(&self, bytes: f64) -> Traffic {
        self.each_export_shard(bytes, |shard| upload(shard) + CHECK)
    }

    fn export_deletion(&self, bytes: f64) -> Traffic {
        self.each_export_shard(bytes, |_| DELETION)
    }

    fn each_export_shard(&self, bytes: f64, cost: impl Fn(f64) -> Traffic) -> Traffic {
        if self.timing.export_every.is_zero() {
            return NONE;
        }
        let rows = index_bytes(bytes, CHUNK_BYTES, ROW_BYTES);
        let scheme = export_scheme(self.layout.nodes, 1);
        let parts = (rows / EXPORT_PART_BYTES as f64).ceil().max(1.0);
        cost(rows / parts / scheme.k() as f64) * (parts * scheme.n() as f64)
    }
}

/// A large shard takes a multipart upload, with a request to start it and one to complete it.
fn upload(shard: f64) -> Traffic {
    let parts = (shard / BUCKET_PART_BYTES as f64).ceil();
    Traffic { writes: if parts > 1.0 { parts + 2.0 } else { 1.0 }, uploaded: shard, ..NONE }
}

/// An ordinary shard takes one request. The header and the checksums of a larger one take one each.
fn download(shard: f64) -> Traffic {
    let strides = shard / BUCKET_READ_BYTES as f64;
    Traffic { reads: if strides < 3.0 { 1.0 } else { 2.0 + strides.ceil() }, downloaded: shard, ..NONE }
}
