//! Adds synthetic packs and two full exports to the stores of a stopped cluster of six nodes, for
//! the `disaster` section of `benchmarks/run`. The cluster cannot be started again.
//!
//! ```text
//! stores DATA_DIR STORE/NODE... packs=300000
//! ```
#![expect(clippy::disallowed_methods, reason = "this program writes the files of stores")]

mod support;

use farshore_core::host::kv::{KvFactory, KvRole};
use farshore_node::catalogue::{Catalogue, PartBuilder};
use farshore_node::kv::RealKv;
use support::Args;
use support::stores::Stores;

#[tokio::main]
async fn main() {
    let (fixed, args) = Args::read();
    let (replica, nodes) = fixed.split_first().expect("usage: stores DATA_DIR STORE/NODE... [packs=N]");
    let kv = RealKv::new(replica).open(KvRole::Catalogue).await.expect("open the store");
    let stores = Stores {
        catalogue: Catalogue::open(kv).expect("open the catalogue"),
        nodes: nodes.iter().map(Into::into).collect(),
    };
    let packs = args.number("packs", 300_000);
    for numbers in [0..packs - packs / 100, packs - packs / 100..packs] {
        stores.add_packs(numbers);
        stores.export(PartBuilder::is_full);
    }
}
