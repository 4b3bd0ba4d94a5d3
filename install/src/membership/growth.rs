//! What an operator is told before the nodes change: the re-encoding, and that the sheet is out of date.

use crate::exit::Exit;
use crate::output::text::money;
use farshore_client::Client;
use farshore_core::topology::{Change, NodeRecord};
use farshore_core::units::Bytes;
use farshore_proto::wire::RecodingCost;
use schemars::JsonSchema;
use serde::Serialize;

pub const VOIDS_SHEET: &str =
    "This change voids the printed recovery sheet. A new one is written; print that.";

/// The re-encoding that follows from a change.
#[derive(Serialize, JsonSchema)]
pub struct Recoding {
    /// What the cluster re-encodes by itself: for a policy, or because an outage left narrow packs.
    automatic: Cost,
    /// What would only save space, and waits for `farshore policy --survive`.
    on_request: Cost,
}

#[derive(Serialize, JsonSchema)]
struct Cost {
    /// Number of packs.
    packs: u64,
    /// Bytes of those packs, before erasure coding.
    bytes: u64,
    /// Bytes that are sent between regions.
    traffic_bytes: u64,
    /// Cost of that traffic, in millionths of the currency unit; 0 if no link has a price.
    price_micros: u64,
    /// Bytes of shards that it frees.
    saved_bytes: u64,
}

impl Cost {
    fn new(cost: Option<RecodingCost>) -> Self {
        let RecodingCost { packs, bytes, traffic_bytes, price_micros, saved_bytes, .. } =
            cost.unwrap_or_default();
        Cost { packs, bytes, traffic_bytes, price_micros, saved_bytes }
    }

    fn traffic(&self) -> String {
        let price = match self.price_micros {
            0 => "`farshore cluster budget` sets prices and limits".into(),
            micros => format!("the cost is {}", money(micros)),
        };
        format!("about {} between stores; {price}", Bytes(self.traffic_bytes))
    }
}

/// The re-encoding that follows from these changes and new nodes.
pub async fn predict(client: &Client, changes: &[Change], added: &[NodeRecord]) -> Result<Recoding, Exit> {
    let plan = client.operator()?.plan_recoding(changes, added).await?;
    Ok(Recoding { automatic: Cost::new(plan.automatic), on_request: Cost::new(plan.on_request) })
}

/// Empty if nothing is to be re-encoded.
pub fn describe_recoding(Recoding { automatic, on_request }: &Recoding) -> Vec<String> {
    let needed = format!(
        "Maintenance will rewrite {} to protect it better.\nThat sends {}.",
        Bytes(automatic.bytes),
        automatic.traffic()
    );
    let optional = format!(
        "Optional, only to save space: `farshore policy --survive default` rewrites {} and frees {}.\nIt would send {}.",
        Bytes(on_request.bytes),
        Bytes(on_request.saved_bytes),
        on_request.traffic()
    );
    [(automatic, needed), (on_request, optional)]
        .into_iter()
        .filter(|(cost, _)| cost.packs > 0)
        .map(|(_, text)| text)
        .collect()
}
