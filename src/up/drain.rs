//! Moves the shards out of the stores that are being removed, and forgets each once it is empty.

use super::state::{Member, State};
use super::supervisor::Supervisor;
use super::{layout, sheet};
use crate::exit::Exit;
use farshore_client::removal::{self, Removal};
use farshore_client::{Client, Error};
use std::path::Path;
use std::time::Duration;

const POLL: Duration = Duration::from_secs(1);
/// Polls in a row without repair work, after which a removal is reported as stuck.
const STUCK_POLLS: u32 = 30;

/// Returns once no store is leaving. A removal that the cluster refuses is reported and dropped.
pub async fn remove_leaving(
    dir: &Path,
    state: &mut State,
    client: &Client,
    supervisor: &Supervisor,
) -> Result<(), Exit> {
    let mut idle_polls = 0;
    while let Some(at) = state.stores.iter().position(|member| member.leaving) {
        let Member { label, store, nodes, .. } = state.stores[at].clone();
        let ids = nodes.iter().map(|node| node.id.as_deref().unwrap_or_default().parse());
        match removal::step(client, &ids.collect::<Result<Vec<_>, _>>().map_err(Exit::failure)?).await {
            Ok(Removal::Done) => {
                state.stores.remove(at);
                save_stores(dir, state)?;
                for node in &nodes {
                    supervisor.dismiss(&node.name).await;
                    layout::clear_node_dir(dir, &node.name)?;
                }
                println!("Store {label} is removed. You can delete {store}.");
            }
            Err(Error::Policy(why)) => {
                eprintln!("warning: store {label} stays, because it cannot be removed: {why}");
                state.stores[at].leaving = false;
                save_stores(dir, state)?;
            }
            Ok(Removal::Begun) => {
                println!("Moving the shards out of store {label}; backups go on.");
                tokio::time::sleep(POLL).await;
            }
            Ok(_) => tokio::time::sleep(POLL).await,
            Err(error) => {
                tracing::info!(%error, %label, "removing a store");
                let is_idle = client.status().await.is_ok_and(|status| status.repair.running == 0);
                idle_polls = if is_idle { idle_polls + 1 } else { 0 };
                if idle_polls == STUCK_POLLS {
                    eprintln!(
                        "warning: store {label} is not removed yet: {error}; if `farshore check` finds unreadable \
                         packs, see docs/runbooks/damaged-snapshots.md"
                    );
                }
                tokio::time::sleep(POLL).await;
            }
        }
    }
    Ok(())
}

/// The targets of notifications may have changed meanwhile.
fn save_stores(dir: &Path, state: &State) -> Result<(), Exit> {
    let saved = State::change(dir, |saved| saved.stores.clone_from(&state.stores))?;
    sheet::refresh(dir, &saved)
}
