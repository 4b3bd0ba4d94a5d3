//! `up --recover`: founds a cluster with new keys on the stores of a lost one. It runs the steps of
//! docs/runbooks/lost-keys.md on this machine.

use super::rollback;
use crate::args::{Global, SetupArgs};
use crate::exit::{self, Exit};
use crate::input::offline::as_of_ms;
use crate::node::process::{Child, stop_all};
use crate::output::terminal::{print_info, warn};
use crate::output::text::{ago, count};
use farshore_client::transport::Recovery;
use farshore_client::transport::recovery::{Found, Order};
use farshore_core::host::{WallClock, real};
use farshore_core::topology::{NodeState, Region};
use farshore_node::offline::{self, NodeDir};
use farshore_sdk::provision::directory::POLL;
use farshore_sdk::provision::setup::node_dir;
use farshore_sdk::store::Store;
use farshore_sdk::stores::{StoredCluster, as_of, nodes_of};
use farshore_sdk::up::state::{self, Member, State};
use farshore_sdk::up::supervisor::environment_of;
use farshore_sdk::up::{layout, probe};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::path::Path;

/// Works out the state of the recovered cluster. Its stores are the given ones, and those of the
/// `saved` state that hold shards. A refusal leaves the original cluster untouched.
pub async fn plan(args: &SetupArgs, saved: Option<State>, global: &Global) -> Result<State, Exit> {
    let mut saved = saved.unwrap_or_else(State::new);
    let staying = Vec::from_iter(saved.staying().map(|member| member.store.clone()));
    saved
        .stores
        .retain(|member| !member.leaving || !staying.iter().any(|store| store.is_same(&member.store)));
    let at_ms = as_of_ms(global)?;
    let mut given = args.stores()?;
    let is_saved =
        |(_, store): &mut (Region, Store)| saved.stores.iter().any(|m| m.store.location == store.location);
    let again: Vec<_> = given.extract_if(.., is_saved).collect();
    if !again.is_empty() {
        saved.merge(again.clone(), &[])?;
    }
    let mut unusable = Vec::new();
    for Member { label, store, .. } in saved.stores.iter().cloned() {
        let is_given = again.iter().any(|(_, other)| other.location == store.location);
        if is_given || has_shards(&store, at_ms).await {
            given.push((label, store));
        } else {
            unusable.push((label, store));
        }
    }
    unusable.retain(|(label, _)| given.iter().all(|(other, _)| other != label));

    let mut state = saved.settings_only();
    super::flags::configure(&mut state, args)?;
    let assessed = async {
        let (stored, found) = load(&given, &saved, args.accept_less, global).await?;
        let recovery = assess(&stored, &given, &found, &unusable, args.accept_less, global)?;
        Ok::<_, Exit>((recovery, found, stored.offline.view.counts().snapshots))
    };
    let assessed = assessed.await;
    if at_ms.is_none() && !matches!(assessed, Ok((_, _, 1..))) {
        as_of::suggest(&Vec::from_iter(given.iter().map(|(_, store)| store.clone()))).await;
    }
    let (recovery, found, _) = assessed?;
    (state.recovery, state.recovered_as_of) = (Some(recovery), at_ms.or(saved.recovered_as_of));
    let added = state.merge(given, &[])?;
    for ((label, store), nodes) in added.iter().cloned().zip(found) {
        state.add(label, store, nodes.into_iter().map(|node| node.prefix).collect(), added.len() == 1)?;
    }
    state.add_witness_if_needed()?;
    layout::check(&args.dir, &state)?;
    probe::try_writing(&added).await?;
    warn_of_unlocked(&added, global).await;
    Ok(state)
}

async fn has_shards(store: &Store, at_ms: Option<u64>) -> bool {
    match at_ms {
        Some(_) => as_of::open(store, at_ms).await.is_ok_and(|past| !past.nodes.is_empty()),
        None => nodes_of(store).await.is_ok_and(|nodes| !nodes.is_empty()),
    }
}

/// The cluster in the stores, and the node directories of each.
async fn load(
    given: &[(Region, Store)],
    saved: &State,
    accept_less: bool,
    global: &Global,
) -> Result<(StoredCluster, Vec<Vec<NodeDir>>), Exit> {
    if let Some(at_ms) = as_of_ms(global)? {
        probe::inspect(&Vec::from_iter(given.iter().filter(|(_, store)| store.is_directory()).cloned()))
            .await?;
        return rollback::inspect(given.iter().map(|(_, store)| store), at_ms, saved, accept_less, global)
            .await;
    }
    let found = probe::inspect(given).await?;
    if found.iter().all(Vec::is_empty) {
        return Err(Exit::failure("none of these stores holds shards, so there is nothing to recover"));
    }
    Ok((StoredCluster::open(found.concat(), global.history.clone()).await?, found))
}

/// The option `lock` is lost with the cluster's directory.
async fn warn_of_unlocked(stores: &[(Region, Store)], global: &Global) {
    for (label, store) in stores.iter().filter(|(_, store)| store.lock.is_none()) {
        if let Ok(Some(bucket)) = store.versioned().await
            && bucket.offers_locks().await
        {
            warn(
                global,
                &format!(
                    "store {label} has Object Lock, but no lock is set or extended; give it again with lock=30d"
                ),
            );
        }
    }
}

/// Whether a recovery has given the stores to nodes that `state` does not know.
pub async fn is_taken_over(state: &State) -> bool {
    let found = join_all(state.stores.iter().map(|member| nodes_of(&member.store))).await;
    let Ok(stored) = offline::open(found.into_iter().flatten().flatten().collect()).await else {
        return false;
    };
    let mut nodes = stored.view.nodes().unwrap_or_default();
    nodes.retain(|known| state.nodes().any(|(_, node)| node.id == Some(known.id.to_string())));
    !nodes.is_empty() && nodes.iter().all(|node| node.state == NodeState::Retired)
}

/// Names the stores of the catalogue that are not among the `given` ones, in which `found` are the
/// node directories. Refuses to drop a store that is `unusable`, perhaps only for now.
fn name_absent_stores(
    stored: &StoredCluster,
    given: &[(Region, Store)],
    found: &[Vec<NodeDir>],
    unusable: &[(Region, Store)],
    global: &Global,
) -> Result<(), Exit> {
    let absent = stored.offline.absent_nodes().map_err(Exit::failure)?;
    let known = stored.offline.view.nodes().map_err(Exit::failure)?;
    for label in absent.into_iter().map(|node| node.region).collect::<BTreeSet<_>>() {
        if let Some((_, store)) = unusable.iter().find(|(other, _)| *other == label) {
            return Err(Exit::code(
                exit::UNAVAILABLE,
                format!(
                    "store {label} cannot be read or holds no shards: is {store} mounted and reachable? Nothing \
                     was changed. If it is lost, give its successor a new label, or add --accept-less"
                ),
            ));
        }
        let labelled = || given.iter().zip(found).filter(|((other, _), _)| *other == label);
        let expected = known.iter().filter(|node| node.region == label && node.state != NodeState::Retired);
        let what = match labelled().find(|(_, nodes)| nodes.is_empty()) {
            Some(((_, store), _)) => {
                format!("{store} holds no shards, so the cluster's store {label} was not given")
            }
            // Its nodes are there, and have merely not stored anything yet.
            None if labelled().map(|(_, nodes)| nodes.len()).sum::<usize>() >= expected.count() => continue,
            None => format!("the cluster's store {label} was not given"),
        };
        warn(
            global,
            &format!("{what}. It may hold newer backups: if it still exists, run --recover again with it"),
        );
    }
    Ok(())
}

/// Checks that the stores hold enough to recover from, and only one history. It only reads.
fn assess(
    stored: &StoredCluster,
    given: &[(Region, Store)],
    found: &[Vec<NodeDir>],
    unusable: &[(Region, Store)],
    accept_less: bool,
    global: &Global,
) -> Result<state::Recovery, Exit> {
    let has_shards =
        |label| given.iter().zip(found).any(|((other, _), nodes)| other == label && !nodes.is_empty());
    let empty = given.iter().filter(|(label, _)| !has_shards(label));
    let unusable = Vec::from_iter(unusable.iter().chain(empty).filter(|_| !accept_less).cloned());
    name_absent_stores(stored, given, found, &unusable, global)?;
    if !stored.forks.described.is_empty() {
        stored.forks.described.iter().for_each(|line| warn(global, line));
        return Err(Exit::failure(
            "these stores hold several histories. Nothing was changed; choose the one to continue with \
             --history ID. The snapshots of the others are kept (docs/runbooks/forked-history.md)",
        ));
    }
    if let Some((_, advice)) = stored.shortfall(None)? {
        if !accept_less {
            let message = format!("{advice}. Nothing was changed; --accept-less recovers without that data");
            return Err(Exit::code(exit::UNAVAILABLE, message));
        }
        warn(global, &advice);
    }
    let (cluster, repositories) = (stored.offline.cluster, stored.repositories().join(", "));
    print_info(global, &format!("Found cluster {cluster}, with these repositories: {repositories}"));
    Ok(state::Recovery {
        cluster: cluster.to_string(),
        accept_less,
        history: global.history.clone(),
        as_of: as_of_ms(global)?,
    })
}

/// Takes over the stores and rebuilds the catalogue. It starts from empty data directories, so it
/// can be repeated after an interruption.
pub async fn run(dir: &Path, state: &State, accept_less: bool, global: &Global) -> Result<(), Exit> {
    rollback::run(state, global).await?;
    print_info(global, "Taking over the stores. The original cluster can no longer change them.");
    let mut children = Vec::new();
    for (member, node) in state.nodes() {
        layout::reset_data_dir(dir, member, node)?;
        let mut child = Child::new(node.name.as_str(), &node_dir(dir, &node.name));
        let env = environment_of(member.map(|member| &member.store))?;
        child.start_as(&["recover", "--take-over"], |process| _ = process.env_clear().envs(env.0))?;
        children.push(child);
    }
    let recovery =
        Recovery::new(&real::client_host(), &farshore_client::local::profile(&dir.join("profile.toml"))?)?;
    let recovery = recovery.with_history(state.recovery.as_ref().and_then(|lost| lost.history.clone()));
    let found = wait_for_all(&recovery, &mut children).await?;
    let order = Order { confirm: true, accept_less };
    let result = recovery.rebuild(&found[0], &found, order, |doing| tracing::info!("{doing}")).await?;
    for node in found.iter().rev() {
        recovery.finish(node).await?;
    }
    stop_all(children).await;
    result.passed_over.iter().for_each(|skipped| warn(global, skipped));
    let (snapshots, age) =
        (count(result.snapshots, "snapshot"), real::SystemClock.now_ms().saturating_sub(result.catalogue_ms));
    print_info(global, &format!("Recovered {snapshots}. The catalogue last changed {}.", ago(age)));
    Ok(())
}

/// Waits until every node has indexed its shards, which takes a request for each.
async fn wait_for_all(recovery: &Recovery, children: &mut [Child]) -> Result<Vec<Found>, Exit> {
    loop {
        if let Some(at) = children.iter_mut().position(|child| child.ended().is_some()) {
            let (name, said) = (&children[at].name, children[at].last_log_line());
            return Err(Exit::failure(format!(
                "node {name} cannot take over its shards: {said}; run this command again"
            )));
        }
        if let Ok(found) = recovery.probe().await.into_iter().map(|(_, answer)| answer).collect() {
            return Ok(found);
        }
        tokio::time::sleep(5 * POLL).await;
    }
}
