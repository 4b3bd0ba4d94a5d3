//! Tells the cluster what a read from each store costs, so that restores and repairs choose by it.

use super::state::State;
use crate::error::Error;
use crate::provision::directory::POLL;
use farshore_client::Client;
use farshore_core::catalogue::{LinkBudget, Upkeep};
use farshore_core::topology::Region;
use std::collections::BTreeMap;

/// Replaces the links to [`Upkeep::ANY_READER`] of this machine's stores. Other budgets stay.
pub(crate) async fn publish(state: &State, client: &Client) -> Result<(), Error> {
    let operator = client.operator()?;
    let to = Upkeep::ANY_READER.parse::<Region>().map_err(Error::failure)?;
    let prices: BTreeMap<&Region, u64> =
        state.staying().map(|member| (&member.label, member.store.read_price())).collect();
    let mut upkeep = operator.upkeep().await?;
    let is_current = |upkeep: &Upkeep| prices.iter().all(|(label, price)| upkeep.read_price(label) == *price);
    if is_current(&upkeep) {
        return Ok(());
    }
    upkeep.links.retain(|link| link.to != to || !prices.contains_key(&link.from));
    for (&label, &micros_gib) in prices.iter().filter(|(_, price)| **price > 0) {
        upkeep.links.push(LinkBudget {
            from: label.clone(),
            to: to.clone(),
            bytes_s: None,
            bytes_day: None,
            micros_gib,
        });
    }
    // The reply waits for an export, which a slow store delays long after the commit.
    let committed = async {
        while !operator.upkeep().await.is_ok_and(|upkeep| is_current(&upkeep)) {
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::select! {
        biased;
        set = operator.set_upkeep(upkeep) => Ok(set.map(drop)?),
        () = committed => Ok(()),
    }
}
