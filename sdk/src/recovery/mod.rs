//! Founds a cluster with new keys on the stores of a lost one, for `up`, `setup` and `Embedded`. It runs the
//! steps of docs/cluster/lost-catalogue.md in this process: first [`plan`], and after the layout is written, [`finish`].

mod node;
pub mod plan;
mod rollback;
mod settings;

pub use node::serve_node;
pub use plan::{Plan, is_taken_over, plan};

use crate::activity;
use crate::error::{Error, Result};
use crate::process::warn;
use crate::provision::directory::POLL;
use crate::provision::object_lock;
use crate::provision::setup::node_dir;
use crate::store::Store;
use crate::text::{ago, count};
use crate::up::state::{Member, Node, State};
use crate::up::supervisor::environment_of;
use crate::up::{layout, note};
use farshore_client::transport::Recovery;
use farshore_client::transport::recovery::{Found, Order};
use farshore_core::host::task::Scope;
use farshore_core::host::{WallClock, random, real};
use farshore_core::topology::Region;
use farshore_node::catalogue_rebuild::preloaded::Preloaded;
use farshore_node::cohort::STOP_WAIT;
use farshore_node::recovery::seed::seed_replicas;
use farshore_node::store::reconcile::IndexProgress;
use farshore_proto::wire::RebuildResult;
use futures_util::future::{Either, try_join_all, try_select};
use std::path::Path;
use std::pin::pin;

/// The user's choices.
pub struct Request<'a> {
    /// Whether data that the stores cannot supply may be given up.
    pub accept_less: bool,
    /// The time to roll the stores back to, in Unix milliseconds.
    pub as_of_ms: Option<u64>,
    /// The history to continue, if the stores hold several.
    pub history: Option<String>,
    /// Whether to report the steps as well as their results.
    pub reports_steps: bool,
    inform: Box<dyn Fn(&str) + 'a>,
}

impl<'a> Request<'a> {
    /// Asks for the latest state, whole. `inform` gets a line for each step.
    pub fn new(inform: impl Fn(&str) + 'a) -> Self {
        Request {
            accept_less: false,
            as_of_ms: None,
            history: None,
            reports_steps: true,
            inform: Box::new(inform),
        }
    }

    fn report_step(&self, text: &str) {
        if self.reports_steps {
            (self.inform)(text);
        }
    }
}

/// The label that a store's own note gives it.
pub async fn noted_label(store: &Store) -> Option<Region> {
    Some(note::read(store, None).await.ok()??.stores.into_iter().next()?.0)
}

/// Takes over the stores and rebuilds the catalogue, if `state` has a pending recovery. It starts from empty
/// data directories, so it can be repeated after an interruption.
pub async fn finish(dir: &Path, state: &mut State, request: &Request<'_>) -> Result<()> {
    let Some(pending) = state.recovery.clone() else { return Ok(()) };
    rollback::run(state).await?;
    if state.preloaded.is_none() {
        state.preloaded = plan::read_stores(state).await.as_ref().map(Preloaded::from);
    }
    request.report_step("Taking over the stores, which locks the original cluster out.");
    let order = Order { confirm: true, accept_less: pending.accept_less || request.accept_less };
    let profile = farshore_client::local::profile(&dir.join("profile.toml"))?;
    let recovery = Recovery::new(&real::client_host(), &profile)?.with_history(pending.history.clone());
    let progress = IndexProgress::default();
    let work = async { rebuild(&recovery, &wait_for_all(&recovery, &progress).await, order).await };
    let result = activity::during(with_nodes(dir, state, &progress, work)).await?;
    let data_dirs = Vec::from_iter(state.nodes().map(|(_, node)| layout::data_dir(dir, &node.name)));
    if let Err(error) = seed_replicas(&data_dirs).await {
        tracing::warn!(%error, "cannot copy the rebuilt catalogue; the first start takes longer");
    }
    result.passed_over.iter().for_each(|skipped| warn(skipped));
    let age = ago(real::SystemClock.now_ms().saturating_sub(result.catalogue_ms));
    (request.inform)(&format!(
        "Recovered {}. The catalogue last changed {age}.",
        count(result.snapshots, "snapshot")
    ));
    if pending.history.is_some() {
        warn(
            "the snapshots of any other history are kept apart. List and copy them: farshore cluster history",
        );
    }
    note_proven_locks(dir, state)?;
    state.recovery = None;
    state.preloaded = None;
    state.save(dir)
}

fn note_proven_locks(dir: &Path, state: &State) -> Result<()> {
    for Member { store, nodes, .. } in
        state.staying().filter(|member| member.store.lock.is_some_and(|lock| !lock.is_off()))
    {
        let env = store.environment()?;
        for node in nodes {
            let Some(bucket) = store.below(&node.prefix).bucket(&env) else { continue };
            object_lock::note_proven(&bucket, &env, &layout::data_dir(dir, &node.name))?;
        }
    }
    Ok(())
}

/// Keeps the nodes in recovery mode during `work`.
async fn with_nodes<T>(
    dir: &Path,
    state: &State,
    progress: &IndexProgress,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let nodes = try_join_all(
        state
            .nodes()
            .map(|(member, node)| take_over(dir, member, node, state.preloaded.clone(), progress.clone())),
    );
    match try_select(pin!(nodes), pin!(work)).await.map_err(|failed| failed.factor_first().0)? {
        Either::Left((_, work)) => work.await,
        Either::Right((done, nodes)) => {
            // The result is durable, so a node that hangs now is simply aborted.
            let _ = tokio::time::timeout(STOP_WAIT, nodes).await;
            Ok(done)
        }
    }
}

/// Ends all tasks of a node, as the exit of its process would.
struct KillOnDrop(Scope);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill();
    }
}

async fn take_over(
    dir: &Path,
    member: Option<&Member>,
    node: &Node,
    preloaded: Option<Preloaded>,
    progress: IndexProgress,
) -> Result<()> {
    layout::reset_data_dir(dir, member, node)?;
    let config = node_dir(dir, &node.name).join("node.toml");
    let env = environment_of(member.map(|member| &member.store))?;
    let scope = KillOnDrop(Scope::named(node.name.as_str()));
    let serving = async move { serve_node(&config, &env, true, preloaded, std::future::pending()).await };
    let ended = scope.0.spawn(u64::from_le_bytes(random(&real::OsEntropy)), progress.observe(serving)).await;
    ended.map_err(Error::failure).flatten().map_err(|why| {
        let place = member.map_or_else(|| node.name.to_string(), |member| format!("store {}", member.label));
        Error::failure(format!("cannot take over {place}: {why}; run this command again"))
    })
}

/// Rebuilds the catalogue on the first of the nodes, and ends their recovery mode.
pub async fn rebuild(recovery: &Recovery, found: &[Found], order: Order) -> Result<RebuildResult> {
    let first = found.first().ok_or_else(|| Error::unavailable("no node is in recovery mode"))?;
    let result = recovery.rebuild(first, found, order, |doing| activity::report(doing.into())).await?;
    for node in found.iter().rev() {
        recovery.finish(node).await?;
    }
    Ok(result)
}

/// Waits until every node has indexed its shards.
async fn wait_for_all(recovery: &Recovery, progress: &IndexProgress) -> Vec<Found> {
    loop {
        let answers = recovery.probe().await;
        let total = answers.len();
        let found = Vec::from_iter(answers.into_iter().filter_map(|(_, answer)| answer.ok()));
        if found.len() == total {
            return found;
        }
        activity::report(format!("indexing the stores: {}%", progress.percent(total)));
        tokio::time::sleep(5 * POLL).await;
    }
}
