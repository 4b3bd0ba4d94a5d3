//! Decides whether a cluster can be recovered from some stores, and with which nodes.

use super::Request;
use super::{rollback, settings};
use crate::error::Error;
use crate::on_demand::Settings;
use crate::process::warn;
use crate::store::Store;
use crate::stores::machines::part_of;
use crate::stores::{StoredCluster, as_of, nodes_of};
use crate::text::ago;
use crate::up::description::{Description, store_options};
use crate::up::pending_setup::PendingSetup;
use crate::up::state::{self, Member, State};
use crate::up::{layout, probe};
use farshore_client::Client;
use farshore_core::host::{WallClock, real::SystemClock, real::client_host};
use farshore_core::id::PackNo;
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::policy::compile::regions_needed;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use farshore_node::catalogue::View;
use farshore_node::catalogue_rebuild::missing::{ambiguous_successors, nodes_with_missing_shards};
use farshore_node::offline::{self, NodeDir, Offline};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const NO_SETTINGS: &str =
    "These stores record no settings. Give again any --set, --advertise, limits and options of stores.";
const NOT_YET_REBUILT: &str = "A new store is filled after the recovery, and protects nothing until then. \
                               `farshore maintain` waits for that.";

/// What a recovery would do. Nothing has been written yet.
pub struct Plan {
    /// The state of the recovered cluster.
    pub state: State,
    /// Reads the catalogue of the lost cluster.
    pub client: Client,
    /// The names of its first few repositories.
    pub repositories: Vec<String>,
    /// The number of its snapshots.
    pub snapshots: u64,
    changed_ms: u64,
    description: Description,
}

impl Plan {
    /// Names the lost machine, and says when its cluster last changed.
    pub fn describe_activity(&self) -> String {
        let host =
            Some(&*self.description.host).filter(|host| !host.is_empty()).unwrap_or("that used these stores");
        let age = ago(SystemClock.now_ms().saturating_sub(self.changed_ms));
        format!("The machine {} was last active {age}.", host.escape_debug())
    }

    /// What the lost machine had of `on-demand.toml`.
    pub fn pending_setup(&self) -> PendingSetup {
        let default = Settings::default();
        PendingSetup {
            repository: self
                .description
                .repository
                .clone()
                .filter(|name| self.repositories.contains(name))
                .unwrap_or(default.repository),
            linger_seconds: self.description.linger_seconds.unwrap_or(default.linger_seconds),
            old_home: None,
        }
    }

    /// Tests that the stores take writes, and returns the state to write.
    pub async fn accept(self) -> Result<State, Error> {
        let stores =
            Vec::from_iter(self.state.staying().map(|member| (member.label.clone(), member.store.clone())));
        let rolls_back = self.state.recovery.as_ref().is_some_and(|recovery| recovery.as_of.is_some());
        try_writing(&stores, rolls_back).await.map(|()| self.state)
    }
}

/// Works out the state of the recovered cluster. Its stores are the given ones, and those of the
/// `saved` state that hold shards. It only reads.
pub async fn plan(
    dir: &Path,
    mut given: Vec<(Region, Store)>,
    saved: Option<State>,
    configure: &dyn Fn(&mut State) -> Result<(), Error>,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    let mut saved = saved.unwrap_or_else(State::new);
    let staying = Vec::from_iter(saved.staying().map(|member| member.store.clone()));
    saved
        .stores
        .retain(|member| !member.leaving || !staying.iter().any(|store| store.is_same(&member.store)));
    let at_ms = request.as_of_ms;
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
    let is_given = |(label, _): &mut (Region, Store)| given.iter().any(|(other, _)| other == label);
    let superseded: Vec<_> = unusable.extract_if(.., is_given).collect();

    let mut state = saved.settings_only();
    configure(&mut state)?;
    let assessed = async {
        let (stored, found) = load(&given, &saved, request).await?;
        name_superseded_stores(&stored, &saved, &superseded, request.accept_less)?;
        let recovery = assess(&stored, &given, &found, &unusable, request)?;
        Ok::<_, Error>((recovery, found, stored))
    };
    let assessed = assessed.await;
    if at_ms.is_none()
        && !assessed.as_ref().is_ok_and(|(.., stored)| stored.offline.view.counts().snapshots > 0)
    {
        as_of::suggest(&Vec::from_iter(given.iter().map(|(_, store)| store.clone()))).await;
    }
    let (recovery, found, stored) = assessed?;
    let description = Box::pin(settings::recover(&mut state, &mut given, &found, at_ms)).await?;
    configure(&mut state)?;
    state.needed_domains = Some(needed_domains(&stored)?);
    (state.recovery, state.recovered_as_of) = (Some(recovery), at_ms.or(saved.recovered_as_of));
    state.preloaded = Some((&stored.offline).into());
    let has_new_store = found.iter().any(Vec::is_empty);
    let added = state.merge(given, &[])?;
    for ((label, store), nodes) in added.iter().cloned().zip(found) {
        state.add(label, store, nodes.into_iter().map(|node| node.prefix).collect(), added.len() == 1)?;
    }
    // Copies of the stores may have other names.
    state
        .machine
        .take_if(|name| added.iter().any(|(_, store)| part_of(store, name).location != store.location));
    state.add_witness_if_needed()?;
    layout::check(dir, &state)?;
    if !state.lacks_store() {
        state.needed_domains = None;
        if has_new_store {
            (request.inform)(NOT_YET_REBUILT);
        }
    }
    describe_settings(&state, description.as_ref()).iter().for_each(|line| (request.inform)(line));
    Ok(Plan {
        state,
        repositories: stored.repositories(),
        snapshots: stored.offline.view.counts().snapshots,
        changed_ms: stored.offline.view.time_ms(),
        client: stored.into_catalogue_client(client_host()),
        description: description.unwrap_or_default(),
    })
}

/// The most regions and providers that a policy needs, or regions that the code of a pack needs. A pack that
/// lacks only providers is re-encoded.
fn needed_domains(stored: &StoredCluster) -> Result<(usize, usize), Error> {
    let view = &stored.offline.view;
    let mut needs = BTreeSet::new();
    for policy in view.policies().map_err(Error::failure)?.values() {
        let providers = usize::from(policy.providers) + 1;
        needs.insert((providers + usize::from(policy.regions), providers));
    }
    let mut next = Some(PackNo(0));
    while let Some(from) = next {
        let page = view.all_packs(from, PAGE_ROWS_MAX).map_err(Error::failure)?;
        needs.extend(page.rows.iter().map(|pack| (regions_needed(pack.stripe.scheme), 1)));
        next = page.next;
    }
    Ok(needs.into_iter().fold((1, 1), |most, one| (most.0.max(one.0), most.1.max(one.1))))
}

fn describe_settings(state: &State, description: Option<&Description>) -> Vec<String> {
    let join = |options: &BTreeMap<String, String>| {
        options
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .reduce(|all, next| format!("{all}&{next}"))
    };
    let of_store = |member: &Member| {
        Some(format!("Store {} has {}", member.label, join(&store_options(&member.store))?))
    };
    let set = state.settings.iter().map(|(key, value)| format!("The cluster has --set {key}={value}"));
    let advertised =
        if state.advertise.is_none() { description.and_then(|found| found.advertise.as_ref()) } else { None };
    let lacking = advertised.map(|host| {
        let host = host.escape_debug();
        format!("Other machines reached the lost one as {host}. Give --advertise, and invite them again.")
    });
    let lacking = lacking.or(description.is_none().then(|| NO_SETTINGS.into()));
    let notify = description.filter(|found| found.has_notifications && state.notify.is_empty()).map(|_| {
        "The targets of --notify come back only with the jobs. If it had none, give them again.".into()
    });
    let recorded = description.iter().flat_map(|found| &found.stores);
    let lost = recorded.filter(|(label, _)| state.staying().all(|member| member.label != *label));
    let lost = lost.filter_map(|(label, options)| {
        Some(format!("The missing store {label} had {}", join(options)?.escape_debug()))
    });
    state.staying().filter_map(of_store).chain(lost).chain(set).chain(lacking).chain(notify).collect()
}

/// A store that is full must still give its shards. One store must take writes, and a rollback needs all.
async fn try_writing(stores: &[(Region, Store)], rolls_back: bool) -> Result<(), Error> {
    let Err(error) = probe::try_writing(stores).await else { return Ok(()) };
    let mut writable = Vec::new();
    let mut warnings = Vec::new();
    for (label, store) in stores {
        match probe::refusal(store).await {
            Some(why) if has_shards(store, None).await => warnings.push(format!(
                "store {label} refuses writes: {why}. Its backups are recovered, but the old machine can \
                 still delete in it; do not use that machine any more"
            )),
            _ => writable.push((label.clone(), store.clone())),
        }
    }
    if rolls_back || warnings.is_empty() {
        return Err(error);
    } else if writable.is_empty() {
        return Err(Error::failure(format!("{}. Give a new store too, which takes writes", error.message)));
    }
    probe::try_writing(&writable).await?;
    warnings.iter().for_each(|warning| warn(warning));
    Ok(())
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
    request: &Request<'_>,
) -> Result<(StoredCluster, Vec<Vec<NodeDir>>), Error> {
    if let Some(at_ms) = request.as_of_ms {
        probe::inspect(&Vec::from_iter(given.iter().filter(|(_, store)| store.is_directory()).cloned()))
            .await?;
        return rollback::inspect(given.iter().map(|(_, store)| store), at_ms, saved, request).await;
    }
    let found = probe::inspect(given).await?;
    if found.iter().all(Vec::is_empty) {
        return Err(Error::failure("none of these stores holds backups, so there is nothing to recover"));
    }
    Ok((StoredCluster::open(found.concat(), request.history.clone()).await?, found))
}

/// The newest catalogue in those stores that can be read.
pub(super) async fn read_stores(state: &State) -> Option<Offline> {
    let found = join_all(state.stores.iter().map(|member| nodes_of(&member.store))).await;
    offline::open(found.into_iter().flatten().flatten().collect()).await.ok()
}

/// Whether a recovery has given the stores to nodes that `state` does not know.
pub async fn is_taken_over(state: &State) -> bool {
    let Some(stored) = read_stores(state).await else { return false };
    let nodes = records_of(state, &stored.view).unwrap_or_default();
    !nodes.is_empty() && nodes.iter().all(|node| node.state == NodeState::Retired)
}

/// What a catalogue has on the nodes of `state`.
fn records_of(state: &State, view: &View) -> Result<Vec<NodeRecord>, Error> {
    let mut records = view.nodes().map_err(Error::failure)?;
    records.retain(|record| state.nodes().any(|(_, node)| node.id == Some(record.id.to_string())));
    Ok(records)
}

/// Names the stores of the catalogue that are not among the `given` ones, in which `found` are the
/// node directories, or only as old copies. Refuses to drop a store that is `unusable`, perhaps only for now.
fn name_absent_stores(
    stored: &StoredCluster,
    given: &[(Region, Store)],
    found: &[Vec<NodeDir>],
    unusable: &[(Region, Store)],
) -> Result<(), Error> {
    let Offline { view, shards, .. } = &stored.offline;
    let absent = stored.offline.absent_nodes().map_err(Error::failure)?;
    let lacking = nodes_with_missing_shards(view, &|shard| shards.has(shard)).map_err(Error::failure)?;
    let mut known = view.nodes().map_err(Error::failure)?;
    let ambiguous = ambiguous_successors(&known, &view.exports().map_err(Error::failure)?);
    known.retain(|node| node.state != NodeState::Retired);
    let doubtful = known
        .iter()
        .filter(|node| absent.contains(node) || lacking.contains(&node.id) || ambiguous.contains(&node.id));
    for label in doubtful.map(|node| node.region.clone()).collect::<BTreeSet<_>>() {
        if let Some((_, store)) = unusable.iter().find(|(other, _)| *other == label) {
            let is_given = given.iter().any(|(_, other)| other.location == store.location);
            let leave_out = if is_given { "leave it out, " } else { "" };
            return Err(Error::unavailable(format!(
                "store {label} cannot be read or holds no backups: is {store} mounted and reachable? Nothing \
                 was changed. If it is lost, {leave_out}give its successor a new label, or add --accept-less"
            )));
        }
        let labelled = || given.iter().zip(found).filter(|((other, _), _)| *other == label);
        let members = || known.iter().filter(|node| node.region == label);
        let has_all_nodes = labelled().map(|(_, nodes)| nodes.len()).sum::<usize>() >= members().count();
        let what = match labelled().min_by_key(|(_, nodes)| nodes.len()) {
            Some(((_, store), nodes)) if nodes.is_empty() && !has_all_nodes => {
                format!("{store} holds no backups, so the cluster's store {label} was not given. It")
            }
            _ if !has_all_nodes => format!("the cluster's store {label} was not given. It"),
            _ if members().any(|node| lacking.contains(&node.id)) => format!(
                "the store that was given as {label} lacks files. If it is an old copy or a replaced disk, the \
                 real store"
            ),
            _ if members().any(|node| ambiguous.contains(&node.id)) => format!(
                "the store that was given as {label} has not been written to lately. If it is the disk that was \
                 replaced, its successor"
            ),
            // Its nodes are there, and have merely not stored anything yet.
            _ => continue,
        };
        warn(&format!("{what} may hold newer backups: if it still exists, recover again with it"));
    }
    Ok(())
}

/// Names the stores of the `saved` state that cannot be read, and whose labels were given to others. Refuses
/// to drop them if the others have never seen this machine's nodes, and so have none of its backups.
fn name_superseded_stores(
    stored: &StoredCluster,
    saved: &State,
    superseded: &[(Region, Store)],
    accept_less: bool,
) -> Result<(), Error> {
    let mut is_known = false;
    for view in std::iter::once(&stored.offline.view).chain(&stored.forks.views) {
        is_known |= !records_of(saved, view)?.is_empty();
    }
    // The nodes of an unfinished recovery have made no backups.
    let loses_backups = !is_known && saved.recovery.is_none();
    for (label, store) in superseded {
        if loses_backups && !accept_less {
            return Err(Error::unavailable(format!(
                "the given stores have none of the backups that this machine has made to {label} at {store}: \
                 is that mounted and reachable? Nothing was changed. If it is lost, add --accept-less"
            )));
        }
        warn(&format!(
            "{store}, which this machine has used as {label}, cannot be read and is left out. Unless it has \
             only moved, it may hold newer backups: if it still exists, recover again with it"
        ));
    }
    Ok(())
}

/// Warns of stores that share a label, and together hold more nodes than the catalogue has there.
fn name_copies(
    stored: &StoredCluster,
    given: &[(Region, Store)],
    found: &[Vec<NodeDir>],
) -> Result<(), Error> {
    let mut known = stored.offline.view.nodes().map_err(Error::failure)?;
    known.retain(|node| node.state != NodeState::Retired);
    for label in BTreeSet::from_iter(known.iter().map(|node| &node.region)) {
        let labelled =
            || given.iter().zip(found).filter(|((other, _), nodes)| other == label && !nodes.is_empty());
        let stores = Vec::from_iter(labelled().map(|((_, store), _)| store.to_string()));
        let nodes: usize = labelled().map(|(_, nodes)| nodes.len()).sum();
        if stores.len() > 1 && nodes > known.iter().filter(|node| node.region == *label).count() {
            warn(&format!(
                "{} seem to be copies of the store {label}. The recovered cluster needs them all. Once no store is \
                 missing, keep only one with: farshore setup --remove {label} {label}=STORE",
                stores.join(" and ")
            ));
        }
    }
    Ok(())
}

/// Checks that the stores hold enough to recover from, and only one history. It only reads.
fn assess(
    stored: &StoredCluster,
    given: &[(Region, Store)],
    found: &[Vec<NodeDir>],
    unusable: &[(Region, Store)],
    request: &Request<'_>,
) -> Result<state::Recovery, Error> {
    let accept_less = request.accept_less;
    let has_shards =
        |label| given.iter().zip(found).any(|((other, _), nodes)| other == label && !nodes.is_empty());
    let empty = given.iter().filter(|(label, _)| !has_shards(label));
    let unusable = Vec::from_iter(unusable.iter().chain(empty).filter(|_| !accept_less).cloned());
    name_absent_stores(stored, given, found, &unusable)?;
    if !stored.forks.described.is_empty() {
        stored.forks.described.iter().for_each(|line| warn(line));
        return Err(Error::failure(
            "these stores hold several histories. Nothing was changed; choose the one to continue with \
             --history ID. The snapshots of the others are kept (docs/one-machine/trouble.md)",
        ));
    }
    name_copies(stored, given, found)?;
    if let Some((_, advice)) = stored.shortfall(None)? {
        if !accept_less {
            let message = format!("{advice}. Nothing was changed; --accept-less recovers without that data");
            return Err(Error::unavailable(message));
        }
        warn(&advice);
    }
    let cluster = stored.offline.cluster;
    let repositories = stored.repositories().join(", ");
    request.report_step(&format!("Found cluster {cluster}, with these repositories: {repositories}"));
    Ok(state::Recovery {
        cluster: cluster.to_string(),
        accept_less,
        history: request.history.clone(),
        as_of: request.as_of_ms,
    })
}
