//! What buckets cost: node settings that keep the bill low, and an estimate of the monthly bill.

pub mod traffic;

pub use traffic::{Counts, Traffic, Usage};

use crate::exit::Exit;
use crate::output::table::{Table, left, right, wrapped};
use crate::output::text::span;
use farshore_bucket::lock_period::LockPeriod;
use farshore_core::erasure::Scheme;
use farshore_core::id::NodeId;
use farshore_core::policy::{Policy, compile};
use farshore_core::topology::{NodeRecord, NodeState, Region};
use farshore_core::units::Bytes;
use farshore_node::config::parse_timing;
use farshore_node::disk::provider::BucketOptions;
use farshore_sdk::prices::{PRICES_DATE, Prices};
use std::fmt;
use std::time::Duration;
use traffic::{Layout, Model};

/// The `[timing]` table for the nodes of a machine that reaches its buckets over the internet.
pub const REMOTE_TIMING: &str = farshore_node::cohort::REMOTE_TIMING;

/// A place that holds shards.
#[derive(Clone, Debug)]
pub struct Store {
    /// The store's failure domain, such as `aws/eu`.
    pub label: Region,
    /// `None` for a directory, which costs nothing.
    pub bucket: Option<BucketOptions>,
    /// The number of nodes that keep their shards in it.
    pub nodes: usize,
}

/// The monthly bill of one store, in US dollars.
#[derive(Clone, Debug)]
pub struct StoreCost {
    /// The store's failure domain.
    pub label: Region,
    /// The bytes and requests behind the amounts.
    pub counts: Counts,
    /// For the stored bytes.
    pub storage: f64,
    /// For the requests.
    pub requests: f64,
    /// For the downloads of scrub and compaction, with retrieval fees.
    pub egress: f64,
    /// What Object Lock adds: garbage that stays until its lock ends, and requests.
    pub locking: f64,
    /// The monthly traffic behind that.
    pub lock_traffic: Traffic,
    nodes: usize,
    prices: Prices,
}

/// The monthly bill of a machine outside its buckets' clouds. It displays as a table and its
/// assumptions, without a final newline.
#[derive(Clone, Debug)]
pub struct Estimate {
    /// The bill of each store, in the given order.
    pub stores: Vec<StoreCost>,
    model: Model,
}

/// Estimates the monthly bill. `node_toml` is a node's configuration, or only its `[timing]` table.
pub fn estimate(stores: &[Store], node_toml: &str, usage: Usage) -> Result<Estimate, Exit> {
    let prices: Vec<Prices> = stores.iter().map(|store| Prices::of(store.bucket.as_ref())).collect();
    estimate_at(stores, &prices, node_toml, usage)
}

/// Like [`estimate`], with the prices of each store.
pub(crate) fn estimate_at(
    stores: &[Store],
    prices: &[Prices],
    node_toml: &str,
    usage: Usage,
) -> Result<Estimate, Exit> {
    let timing = parse_timing(node_toml).map_err(Exit::failure)?;
    if usage.every.is_zero() {
        return Err(Exit::failure("the interval between backups must be greater than zero"));
    }
    let scheme = scheme_for(stores)?;
    let nodes = stores.iter().map(|store| store.nodes).sum();
    let model =
        Model { layout: Layout { k: scheme.k(), n: scheme.n(), nodes }, timing, usage, is_on_demand: false };
    Ok(Estimate {
        stores: stores
            .iter()
            .zip(prices)
            .map(|(store, prices)| StoreCost::of(&store.label, store.nodes, *prices, &model))
            .collect(),
        model,
    })
}

/// The scheme of the strongest default policy that the stores allow.
fn scheme_for(stores: &[Store]) -> Result<Scheme, Exit> {
    let name: farshore_core::topology::Name = "n".parse().map_err(Exit::failure)?;
    let node = |(id, store): (u64, &Store)| NodeRecord {
        id: NodeId(id),
        name: name.clone(),
        region: store.label.clone(),
        zone: None,
        addr: String::new(),
        capacity: 1 << 40,
        state: NodeState::Up,
    };
    let places = stores.iter().flat_map(|store| std::iter::repeat_n(store, store.nodes));
    let nodes: Vec<NodeRecord> = (1..).zip(places).map(node).collect();
    compile(&Policy::ONE_PROVIDER, &nodes)
        .or_else(|_| compile(&Policy::default(), &nodes))
        .or_else(|_| compile(&Policy { regions: 0, nodes: 1, ..Policy::default() }, &nodes))
        .map_err(|error| Exit::failure(format!("cannot estimate the cost: {error}")))
}

impl StoreCost {
    fn of(label: &Region, nodes: usize, prices: Prices, model: &Model) -> Self {
        let counts = model.counts(nodes);
        StoreCost {
            label: label.clone(),
            storage: prices.storage(counts.stored, counts.month.uploaded),
            requests: prices.requests(counts.month.writes, counts.month.reads),
            egress: prices.egress(counts.stored, counts.month.downloaded),
            locking: 0.0,
            lock_traffic: Traffic::default(),
            nodes,
            counts,
            prices,
        }
    }

    fn add_locks(&mut self, period: LockPeriod, model: &Model) {
        let (garbage, traffic) = model.locking(self.nodes, period);
        let StoreCost { prices, counts, .. } = &*self;
        let locked = Counts { stored: counts.stored + garbage, month: counts.month + traffic, ..*counts };
        let bill = |counts: &Counts| {
            prices.storage(counts.stored, counts.month.uploaded)
                + prices.requests(counts.month.writes, counts.month.reads)
                + prices.egress(counts.stored, counts.month.downloaded)
        };
        (self.locking, self.lock_traffic) = ((bill(&locked) - bill(counts)).max(0.0), traffic);
    }

    /// Storage, requests, egress, locking and their sum.
    fn amounts(&self) -> [f64; 5] {
        let StoreCost { storage, requests, egress, locking, .. } = *self;
        [storage, requests, egress, locking, storage + requests + egress + locking]
    }
}

impl Estimate {
    /// Makes this the bill of nodes that run only for the backups. Locks are added afterwards.
    pub(crate) fn on_demand(self) -> Self {
        let model = Model { is_on_demand: true, ..self.model };
        let stores = self.stores.iter().map(|old| StoreCost::of(&old.label, old.nodes, old.prices, &model));
        Estimate { stores: stores.collect(), model }
    }

    /// Adds the cost of each store's `lock` option.
    #[must_use]
    pub fn with_locks(mut self, locks: impl IntoIterator<Item = Option<LockPeriod>>) -> Self {
        for (store, lock) in self.stores.iter_mut().zip(locks) {
            if let Some(period) = lock.filter(|period| !period.is_off()) {
                store.add_locks(period, &self.model);
            }
        }
        self
    }

    /// The monthly bill of all stores, in US dollars.
    #[cfg(test)]
    fn total(&self) -> f64 {
        self.sums()[4]
    }

    fn sums(&self) -> [f64; 5] {
        std::array::from_fn(|column| self.stores.iter().map(|store| store.amounts()[column]).sum())
    }

    fn assumptions(&self) -> String {
        let Model { layout: Layout { k, n, .. }, usage, .. } = self.model;
        let time = |time: Duration| span(time.as_millis() as u64);
        let is_guessed = self.stores.iter().any(|store| store.prices.is_borrowed());
        format!(
            "Assumes {} stored at {:.2}× its size, a backup of {} every {}, a full read every {}, and no \
             restore or repair. List prices in US dollars, {PRICES_DATE}.{}",
            Bytes(usage.stored),
            n as f64 / k as f64,
            Bytes(usage.backup),
            time(usage.every),
            time(self.model.scrub_interval()),
            if is_guessed { " Amazon's prices stand in for those of an S3-compatible server." } else { "" }
        )
    }
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_locks = self.stores.iter().any(|store| store.lock_traffic.writes > 0.0);
        let headings = ["STORAGE", "REQUESTS", "EGRESS", "LOCKING", "PER MONTH"];
        let shown = || (0..headings.len()).filter(|column| has_locks || *column != 3);
        let mut table = Table::new(
            [left("STORE"), left("PRICES")].into_iter().chain(shown().map(|column| right(headings[column]))),
        );
        let mut row = |label: String, prices: &str, amounts: [f64; 5]| {
            table.row(
                [label, prices.into()]
                    .into_iter()
                    .chain(shown().map(|column| format!("${:.2}", amounts[column]))),
            );
        };
        self.stores.iter().for_each(|store| row(store.label.to_string(), store.prices.name, store.amounts()));
        row("total".into(), "", self.sums());
        let mut assumptions = Table::new([wrapped("")]);
        assumptions.row([self.assumptions()]);
        write!(f, "{table}\n{assumptions}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_sdk::prices;

    fn store(label: &str, url: Option<&str>, endpoint: Option<&str>) -> Store {
        let bucket = url.map(|url| BucketOptions {
            url: url.parse().unwrap(),
            endpoint: endpoint.map(String::from),
            region: None,
            account: None,
            allow_http: false,
        });
        Store { label: label.parse().unwrap(), bucket, nodes: 2 }
    }

    fn three() -> [Store; 3] {
        [
            store("aws/eu", Some("s3://b"), None),
            store("gcp/eu", Some("gs://b"), None),
            store("home/nas", None, None),
        ]
    }

    #[test]
    fn with_the_remote_timing_storage_is_most_of_the_bill() {
        let cheap = estimate(&three(), REMOTE_TIMING, Usage::default()).unwrap();
        let [aws, _, nas] = &cheap.stores[..] else { panic!("{cheap}") };
        // Half a TiB at $0.023 per GiB.
        assert!((aws.storage - 11.78).abs() < 0.02 && aws.requests < 0.25 && aws.egress < 6.0, "{cheap}");
        assert_eq!(nas.amounts(), [0.0; 5]);
        assert!(cheap.to_string().lines().all(|line| line.len() <= 80), "{cheap}");
        let usual = estimate(&three(), "", Usage::default()).unwrap();
        assert!(usual.total() > 10.0 * cheap.total(), "{usual}");
    }

    #[test]
    fn locks_add_garbage_and_three_rounds_of_requests_a_month() {
        let plain = estimate(&three(), REMOTE_TIMING, Usage::default()).unwrap();
        let locked = plain.clone().with_locks(["30d".to_owned().try_into().ok()]);
        // 1.5 GiB a day for 36 days at $0.023, and 65,536 shards three times at $0.005 a thousand.
        assert!((locked.total() - plain.total() - 1.24 - 0.98).abs() < 0.15, "{locked}");
        assert!(locked.to_string().contains("LOCKING") && !plain.to_string().contains("LOCKING"));
    }

    #[test]
    fn reading_back_the_export_of_a_large_catalogue_costs_egress() {
        let added = |stored| {
            let usage = Usage { stored, ..Usage::default() };
            let egress = |timing| estimate(&three(), timing, usage).unwrap().stores[0].egress;
            egress("") - egress("[timing]\nexport_every = \"0s\"")
        };
        // At $0.09 per GiB: 1 MiB a day, or 120 MiB once a month and after each of 4.8 full exports.
        assert!((added(1 << 38) - 0.0027).abs() < 0.001, "{}", added(1 << 38));
        assert!((added(1 << 40) - 0.0613).abs() < 0.001, "{}", added(1 << 40));
    }

    #[test]
    fn a_daily_listing_takes_a_request_for_a_thousand_shards() {
        let writes = |packs: u64| {
            let stored = packs * farshore_core::limits::PACK_BYTES_DEFAULT as u64;
            let usage = Usage { stored, backup: 0, ..Usage::default() };
            estimate(&three(), "[timing]\nexport_every = \"0s\"", usage).unwrap().stores[0]
                .counts
                .month
                .writes
        };
        // Each of the store's two nodes has one shard of each pack.
        assert_eq!(((writes(50_000) - writes(0)) / 30.4).round(), 100.0);
    }

    /// The simulator's `a_night_on_demand_takes_the_estimated_requests` counts them.
    #[test]
    fn a_night_on_demand_takes_the_counted_requests() {
        let usage =
            Usage { stored: 10 << 20, backup: 1 << 20, duration: Duration::from_secs(2), ..Usage::default() };
        let month = estimate(&three(), REMOTE_TIMING, usage).unwrap().on_demand().stores[0].counts.month;
        let requests = (month.reads + month.writes + month.deletes) * 3.0 / 30.4;
        assert!((150.0..190.0).contains(&requests), "{requests}");
    }

    #[test]
    fn one_store_is_estimated_and_borrowed_prices_are_named() {
        let stores = [store("b2/eu", Some("s3://b"), Some("https://s3.example"))];
        let text = estimate(&stores, REMOTE_TIMING, Usage::default()).unwrap().to_string();
        assert!(text.contains("as S3") && text.contains("2.00×") && text.contains("S3-compatible"), "{text}");
    }

    #[test]
    fn providers_classes_and_own_prices_change_the_bill() {
        let cost = |prices: Prices, usage| {
            estimate_at(&three(), &[prices; 3], REMOTE_TIMING, usage).unwrap().stores.remove(0)
        };
        let at = |host: &str| Prices::of(store("a/b", Some("s3://b"), Some(host)).bucket.as_ref());
        let usual = Usage::default();
        for (host, storage) in
            [("s3.x.backblazeb2.com", 3.56), ("x.r2.cloudflarestorage.com", 7.68), ("s3.wasabisys.com", 7.99)]
        {
            let bill = cost(at(host), usual);
            assert!((bill.storage - storage).abs() < 0.02 && bill.egress == 0.0, "{bill:?}");
        }
        let standard = prices::S3;
        let cold = prices::S3.in_class(Some("GLACIER_IR"));
        assert!((cost(cold, usual).egress / cost(standard, usual).egress - 0.12 / 0.09).abs() < 0.001);
        let weekly = Usage { backup: usual.stored / 7, ..usual };
        assert!(
            cost(cold, usual).storage < 2.1 && cost(cold, weekly).storage > cost(standard, weekly).storage
        );
        assert_eq!(cold.with_own(&[("egress_price".into(), 0.5)].into()).read_micros(), 530_000);
    }

    #[test]
    fn extreme_inputs_give_a_number_or_an_error() {
        let empty = Usage { stored: 0, backup: 0, ..Usage::default() };
        for timing in ["compact_below = 100", "compact_below = 0", "export_every = \"0s\""] {
            for usage in [empty, Usage::default()] {
                let total = estimate(&three(), &format!("[timing]\n{timing}"), usage).unwrap().total();
                assert!(total.is_finite() && total > 0.0, "{timing}: {total}");
            }
        }
        assert!(estimate(&[], "", empty).is_err());
        assert!(estimate(&three(), "[timing]\ngrace = 3", empty).is_err());
        assert!(estimate(&three(), "", Usage { every: Duration::ZERO, ..empty }).is_err());
    }
}
