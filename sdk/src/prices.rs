//! List prices of object storage in US dollars: one US region, first tier, no free tier.
//!
//! The standard classes of S3, Azure and Google are from the providers' price pages.
//!
//! R2's prices are from its own page. The following are second-hand:
//!
//! - B2: its page [as quoted on 2026-09-07](https://github.com/robhunter/agentdeals/issues/1431).
//! - Wasabi: [API Evangelist](https://github.com/api-evangelist/wasabi), in effect since 2026-07-01.
//! - S3's classes: [Usage.ai](https://www.usage.ai/blogs/aws/storage-cost/glacier-deep-archive-pricing/),
//!   2026-06-05, and [Infracost](https://github.com/infracost/infracost) for requests.
//! - Azure's classes: Microsoft's
//!   [sample prices](https://learn.microsoft.com/azure/storage/blobs/blob-storage-estimate-costs),
//!   2024-07-26.
//! - Google's classes: [API Evangelist](https://github.com/api-evangelist/gcp-cloud-storage), 2026-09-20.
//!   Their request prices are unconfirmed.
//!
//! The estimate bills every request at the class's price, every upload for at least the minimum days, and
//! retrieval under egress. `INTELLIGENT_TIERING` and other S3-compatible endpoints are priced as S3.
//! Directories and rclone's remotes count as free. `plan` takes its storage and egress prices from the
//! site file.

use farshore_core::reliability::economy::YEAR_DAYS;
use farshore_node::disk::provider::{BucketOptions, Provider};
use std::collections::BTreeMap;

/// When the prices were noted.
pub const PRICES_DATE: &str = "December 2026";

/// The options with which a store states its own prices.
pub(crate) const OPTIONS: [&str; 6] =
    ["storage_price", "write_price", "read_price", "egress_price", "retrieval_price", "min_days"];

/// Providers bill in binary gigabytes.
const GIB: f64 = (1u64 << 30) as f64;

/// What a provider charges. Uploads and deletions are free.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Prices {
    /// Whose prices these are.
    pub name: &'static str,
    /// Per GiB and month.
    storage: f64,
    /// Per thousand write requests.
    writes: f64,
    /// Per thousand read requests.
    reads: f64,
    /// Per GiB sent to the internet.
    egress: f64,
    /// Per GiB read, on top of egress.
    retrieval: f64,
    /// An object is billed for at least this many days.
    min_days: f64,
    /// An account is billed for at least this many GiB.
    min_gib: f64,
    /// Monthly egress is free up to this multiple of the stored bytes.
    free_egress: f64,
}

const fn standard(name: &'static str, [storage, writes, reads, egress]: [f64; 4]) -> Prices {
    Prices {
        name,
        storage,
        writes,
        reads,
        egress,
        retrieval: 0.0,
        min_days: 0.0,
        min_gib: 0.0,
        free_egress: 0.0,
    }
}

/// Amazon S3 Standard.
pub const S3: Prices = standard("S3", [0.023, 0.005, 0.0004, 0.09]);
const AZURE: Prices = standard("Azure", [0.0208, 0.005, 0.0004, 0.087]);
const GOOGLE: Prices = standard("GCS", [0.020, 0.005, 0.0004, 0.12]);
const B2: Prices = Prices { free_egress: 3.0, ..standard("B2", [0.00695, 0.0, 0.0, 0.01]) };
const R2: Prices = standard("R2", [0.015, 0.0045, 0.00036, 0.0]);
/// Its terms limit the free downloads, and have no price for more.
const WASABI: Prices = Prices {
    min_days: 90.0,
    min_gib: 1024.0,
    free_egress: 1.0,
    ..standard("Wasabi", [0.0078, 0.0, 0.0, 0.0])
};
const DIRECTORY: Prices = standard("directory", [0.0; 4]);
/// Most of rclone's remotes have a flat rate.
pub(crate) const UNKNOWN: Prices = standard("unknown", [0.0; 4]);
/// The prices of another S3 server are unknown, so Amazon's stand in for them.
pub(crate) const S3_COMPATIBLE: Prices = Prices { name: "as S3", ..S3 };

const BY_DOMAIN: [(&str, Prices); 5] = [
    (".amazonaws.com", S3),
    (".googleapis.com", GOOGLE),
    (".backblazeb2.com", B2),
    (".r2.cloudflarestorage.com", R2),
    (".wasabisys.com", WASABI),
];

/// A provider, a class, its short name, and its storage, writes, reads, retrieval and minimum days.
const CLASSES: [(Prices, &str, &str, [f64; 5]); 9] = [
    (S3, "STANDARD_IA", "S3 IA", [0.0125, 0.01, 0.001, 0.01, 30.0]),
    (S3, "ONEZONE_IA", "S3 One Zone", [0.01, 0.01, 0.001, 0.01, 30.0]),
    (S3, "GLACIER_IR", "S3 Glacier IR", [0.004, 0.02, 0.01, 0.03, 90.0]),
    (R2, "STANDARD_IA", "R2 IA", [0.01, 0.009, 0.0009, 0.01, 30.0]),
    (AZURE, "Cool", "Azure Cool", [0.0152, 0.01, 0.001, 0.01, 30.0]),
    (AZURE, "Cold", "Azure Cold", [0.0036, 0.018, 0.01, 0.03, 90.0]),
    (GOOGLE, "NEARLINE", "GCS Nearline", [0.010, 0.01, 0.001, 0.01, 30.0]),
    (GOOGLE, "COLDLINE", "GCS Coldline", [0.004, 0.02, 0.01, 0.02, 90.0]),
    (GOOGLE, "ARCHIVE", "GCS Archive", [0.0012, 0.05, 0.05, 0.05, 365.0]),
];

impl Prices {
    /// The prices of a bucket, or of a directory.
    pub fn of(bucket: Option<&BucketOptions>) -> Self {
        let Some(bucket) = bucket else { return DIRECTORY };
        match (bucket.url.provider, &bucket.endpoint) {
            (Provider::S3, None) => S3,
            (Provider::S3, Some(url)) => BY_DOMAIN
                .iter()
                .find(|(domain, _)| url.contains(domain))
                .map_or(S3_COMPATIBLE, |(_, prices)| *prices),
            (Provider::Azure, _) => AZURE,
            (Provider::Google, _) => GOOGLE,
        }
    }

    /// The provider's prices for a storage class, where they differ.
    pub fn in_class(self, class: Option<&str>) -> Self {
        let provider = if self.is_borrowed() { S3 } else { self };
        let found = CLASSES.into_iter().find(|(of, known, ..)| *of == provider && Some(*known) == class);
        found.map_or(self, |(_, _, name, [storage, writes, reads, retrieval, min_days])| {
            let name = if self.is_borrowed() { self.name } else { name };
            Prices { name, storage, writes, reads, retrieval, min_days, ..self }
        })
    }

    /// Applies the values of [`OPTIONS`].
    pub fn with_own(mut self, own: &BTreeMap<String, f64>) -> Self {
        let Prices { name, storage, writes, reads, egress, retrieval, min_days, free_egress, .. } = &mut self;
        for (option, price) in OPTIONS.into_iter().zip([storage, writes, reads, egress, retrieval, min_days])
        {
            if let Some(own) = own.get(option) {
                (*name, *price) = ("own", *own);
            }
        }
        if own.contains_key("egress_price") {
            *free_egress = 0.0;
        }
        self
    }

    /// Whether these are Amazon's prices for another server.
    pub fn is_borrowed(&self) -> bool {
        self.name == S3_COMPATIBLE.name
    }

    /// The price of a month's storage. What is uploaded is billed for the minimum age.
    pub fn storage(&self, stored: f64, uploaded: f64) -> f64 {
        let within_min_age = uploaded * self.min_days * 12.0 / YEAR_DAYS;
        (stored.max(within_min_age) / GIB).max(self.min_gib) * self.storage
    }

    /// The price of the requests.
    pub fn requests(&self, writes: f64, reads: f64) -> f64 {
        (writes * self.writes + reads * self.reads) / 1_000.0
    }

    /// The price of a month's downloads, to a machine outside the provider's cloud.
    pub fn egress(&self, stored: f64, downloaded: f64) -> f64 {
        let billed = (downloaded - stored * self.free_egress).max(0.0);
        (billed * self.egress + downloaded * self.retrieval) / GIB
    }

    /// Whether any amount may be downloaded for nothing. The price of the requests is negligible.
    pub(crate) fn is_free_to_read(&self) -> bool {
        self.egress + self.retrieval == 0.0 && self.free_egress == 0.0
    }

    /// The price of a GiB of a restore, in millionths of a dollar.
    pub fn read_micros(&self) -> u64 {
        let egress = if self.free_egress > 0.0 { 0.0 } else { self.egress };
        ((egress + self.retrieval) * 1e6).round() as u64
    }
}
