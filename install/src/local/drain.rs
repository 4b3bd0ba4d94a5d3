//! Moves the shards out of the stores that are being removed, and forgets each once it is empty.

use super::sheet;
use crate::exit::{self, Exit};
use farshore_client::removal::{self, Removal};
use farshore_client::{Client, Error};
use farshore_core::id::NodeId;
use farshore_core::policy::compile;
use farshore_core::topology::Region;
use farshore_sdk::stores::machines;
use farshore_sdk::up::layout;
use farshore_sdk::up::state::{Member, State};
use farshore_sdk::up::supervisor::{self, Supervisor};
use std::path::Path;
use std::time::Duration;

const POLL: Duration = Duration::from_secs(1);
/// Polls in a row without repair work, after which a removal is reported as stuck.
const STUCK_POLLS: u32 = 30;
/// The same, if packs are unreadable.
const UNREADABLE_POLLS: u32 = 5;

/// Returns once no store is leaving. A removal that the cluster refuses is reported and dropped. If it
/// `is_awaited`, that is an error, and so is a removal that needs unreadable packs. `given_up` are the labels
/// of the stores that may go with such packs.
pub(crate) async fn remove_leaving(
    dir: &Path,
    state: &mut State,
    client: &Client,
    supervisor: &Supervisor,
    is_awaited: bool,
    given_up: &[Region],
) -> Result<(), Exit> {
    let mut idle_polls = 0;
    let works = supervisor::working_stores(supervisor);
    let mut keeps_copies = false;
    while let Some(at) = state.stores.iter().position(|member| member.leaving) {
        let Member { label, store, nodes, .. } = state.stores[at].clone();
        let ids = nodes.iter().map(|node| node.id.as_deref().unwrap_or_default().parse());
        let ids = ids.collect::<Result<Vec<_>, _>>().map_err(Exit::failure)?;
        let has_worked = works.get(&store.address()) == Some(&true);
        // Another absent store may be all that the packs need.
        let accepts_loss = given_up.contains(&label)
            && !has_worked
            && state.staying().all(|member| works.get(&member.store.address()) == Some(&true));
        if accepts_loss {
            supervisor.cohort().give_up(&ids);
        }
        if let Ok((_, details)) = client.detailed_status().await {
            keeps_copies |=
                ids.iter().filter_map(|id| details.facts.get(id)).any(|facts| facts.keeps_old_copies());
        }
        match removal::step(client, &ids, accepts_loss).await {
            Ok(Removal::Done) => {
                state.stores.remove(at);
                save_stores(dir, state)?;
                for node in &nodes {
                    supervisor.dismiss(&node.name).await;
                    layout::clear_node_dir(dir, &node.name)?;
                }
                let is_readable =
                    client.status().await.is_ok_and(|status| !status.stale && status.unreadable == 0);
                let is_reused = state.stores.iter().any(|member| member.store.is_same(&store));
                // The place of a store that did not work may hold anything.
                // Only the deletion of a copy has its replacement read again.
                let condition =
                    if keeps_copies { " once `farshore check --read-data` has passed" } else { "" };
                let is_alone = async || {
                    machines::list(&store).await.is_ok_and(|all| all.iter().all(|name| name == machines::TOP))
                };
                let advice = (has_worked && is_readable && !is_reused && is_alone().await)
                    .then(|| format!(" You can delete {store}{condition}."));
                let is_replaced = state.staying().any(|member| member.label == label);
                let replaced = if is_replaced { " The new one has taken its place." } else { "" };
                println!("Store {label} is removed.{replaced}{}", advice.unwrap_or_default());
            }
            Err(Error::Policy(why)) => {
                state.stores[at].leaving = false;
                save_stores(dir, state)?;
                let message = format!("store {label} stays, because it cannot be removed: {why}");
                if is_awaited && leaves_too_few(client, &ids).await {
                    tracing::info!("{message}");
                    return Err(Exit::failure(format!(
                        "store {label} stays, because the others alone would protect the backups less. Nothing is lost. \
                         Add a store at another provider first"
                    )));
                } else if is_awaited {
                    return Err(Exit::failure(message));
                }
                eprintln!("warning: {message}");
            }
            Ok(Removal::Begun) => {
                println!("Moving the data out of store {label}; backups go on.");
                tokio::time::sleep(POLL).await;
            }
            waiting => {
                let idle = client.status().await.ok().filter(|status| status.repair.running == 0);
                idle_polls = if idle.is_some() { idle_polls + 1 } else { 0 };
                let unreadable = idle.map_or(0, |status| status.unreadable);
                if is_awaited
                    && unreadable > 0
                    && idle_polls >= if accepts_loss { STUCK_POLLS } else { UNREADABLE_POLLS }
                {
                    return Err(Exit::code(exit::UNAVAILABLE, describe_unreadable(label.as_str())));
                }
                match waiting {
                    _ if idle_polls != STUCK_POLLS => {}
                    _ if unreadable > 0 => {
                        eprintln!("warning: {}", describe_unreadable(label.as_str()))
                    }
                    waiting => {
                        tracing::info!(error = ?waiting.err(), %label, "a removal waits");
                        eprintln!(
                            "Store {label} is not removed yet; see `farshore status`. You may stop this, and run it again later."
                        );
                    }
                }
                tokio::time::sleep(POLL).await;
            }
        }
    }
    Ok(())
}

/// Whether a policy cannot be met without these nodes.
async fn leaves_too_few(client: &Client, leaving: &[NodeId]) -> bool {
    let Ok((status, details)) = client.detailed_status().await else { return false };
    let staying = Vec::from_iter(
        status.nodes.into_iter().map(|known| known.node).filter(|node| !leaving.contains(&node.id)),
    );
    details.policies.iter().any(|policy| compile(policy, &staying).is_err())
}

fn describe_unreadable(label: &str) -> String {
    format!(
        "store {label} is not removed yet, because some data cannot be read. The removal continues once the missing \
         stores are back. If this one is gone for good and all others work, add --accept-loss \
         (docs/one-machine/trouble.md)"
    )
}

/// The targets of notifications may have changed meanwhile.
fn save_stores(dir: &Path, state: &State) -> Result<(), Exit> {
    let saved = State::change(dir, |saved| saved.stores.clone_from(&state.stores))?;
    sheet::refresh(dir, &saved)
}
