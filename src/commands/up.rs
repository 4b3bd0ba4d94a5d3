//! `farshore up`: sets up a cluster on this machine over the given stores, and keeps it running.

use crate::args::{Global, UpArgs};
use crate::context::offline::as_of;
use crate::context::paths::refuse_address;
use crate::context::signals::stop_signal;
use crate::context::store::Store;
use crate::cost;
use crate::exit::{self, Exit};
use crate::notify::{Cluster, watch_cluster};
use crate::output::table::{Table, left};
use crate::output::terminal::{print_info, warn};
use crate::provision::directory::{self, POLL, shell_quoted};
use crate::provision::setup::node_dir;
use crate::up::state::{Member, State};
use crate::up::supervisor::Supervisor;
use crate::up::{change, drain, layout, local, probe, read_prices, recover, unit, update};
use farshore_client::Client;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// How long `--recover` lets an existing cluster try to start.
const RESUME_WAIT: Duration = Duration::from_secs(60);

/// How long a start waits to record the stores' prices.
const PRICES_WAIT: Duration = Duration::from_secs(10);

/// Why a cluster has stopped.
enum Ended {
    /// As the operator wished.
    Stopped,
    /// It cannot go on from its directory, for this reason.
    NeedsRecovery(String),
}

/// `farshore up`.
pub async fn run(args: UpArgs, global: &Global) -> Result<u8, Exit> {
    refuse_address("--dir", &args.dir)?;
    // An existing cluster is locked before its state is read. A new directory is created only after
    // its stores have passed their tests.
    let claimed = match State::load(&args.dir)? {
        Some(_) => Some(directory::claim(&args.dir, "up").await?),
        None => None,
    };
    let saved = State::load(&args.dir)?;
    if saved.is_none() {
        check_unused(&args.dir, args.labelled_stores.is_empty())?;
    }
    let recovers = args.recover && !may_resume(&args, saved.as_ref(), global)?;
    let (state, has_new_stores) = if recovers {
        (recover::plan(&args, saved, global).await?, true)
    } else {
        plan(&args, saved, global).await?
    };
    let (dir, _lock) = match claimed {
        Some(claimed) => claimed,
        None => claim_new(&args.dir).await?,
    };
    let mut ended = start(&dir, state, has_new_stores, &args, global).await?;
    if let Ended::NeedsRecovery(why) = &ended
        && args.recover
        && !recovers
        // A second rollback would hide the backups since the first.
        && global.as_of.is_none()
    {
        print_info(global, &format!("Recovering from the stores, because {why}."));
        let state = recover::plan(&args, State::load(&dir)?, global).await?;
        ended = start(&dir, state, true, &args, global).await?;
    }
    match ended {
        Ended::Stopped => Ok(exit::OK),
        Ended::NeedsRecovery(why) => Err(Exit::failure(format!(
            "{why}. Start the current directory if you still have it, or continue from the stores with: \
             farshore up --dir {} --recover",
            shell_quoted(&dir)
        ))),
    }
}

/// Whether `--recover` first tries the saved cluster. A command that has recovered can then be
/// repeated, without new keys each time.
fn may_resume(args: &UpArgs, saved: Option<&State>, global: &Global) -> Result<bool, Exit> {
    let Some(saved) = saved else { return Ok(false) };
    if let Some(at_ms) = as_of::time(global)? {
        return Ok(saved.recovered_as_of == Some(at_ms)
            && saved.recovery.as_ref().is_none_or(|unfinished| unfinished.as_of.is_none()));
    }
    let is_saved = |store: &Store| saved.stores.iter().any(|member| member.store.location == store.location);
    let has_keys = saved.nodes().all(|(_, node)| node_dir(&args.dir, &node.name).exists());
    let is_whole = has_keys && layout::CLUSTER_FILES.iter().all(|name| args.dir.join(name).exists());
    Ok(is_whole
        && global.history.is_none()
        && change::given_stores(args)?.iter().all(|(_, store)| is_saved(store)))
}

/// Writes the cluster's files, finishes a pending recovery, and runs the cluster.
async fn start(
    dir: &Path,
    mut state: State,
    has_new_stores: bool,
    args: &UpArgs,
    global: &Global,
) -> Result<Ended, Exit> {
    layout::write(dir, &mut state)?;
    if has_new_stores && args.systemd_unit.as_deref() != Some(Path::new("-")) {
        describe(&state, global)?;
    }
    warn_of_stores(&state, global);
    let is_trial = args.recover && state.recovery.is_none();
    if let Some(recovery) = &state.recovery {
        tokio::select! {
            biased;
            _ = stop_signal() => return Err(Exit::code(exit::INTERRUPTED, "interrupted; run this command again")),
            recovered = recover::run(dir, &state, recovery.accept_less || args.accept_less, global) => recovered?,
        }
        state.recovery = None;
        state.save(dir)?;
    }
    if args.systemd_unit.is_none() || is_trial {
        let supervisor = Supervisor::start(dir, &state)?;
        let ready_then_serve = async {
            let client = tokio::select! {
                biased;
                client = wait_until_ready(dir, &state, &supervisor, global) => client?,
                why = cannot_start(&state, &supervisor, is_trial) => return Ok(Ended::NeedsRecovery(why)),
            };
            if is_trial && args.systemd_unit.is_none() {
                print_info(
                    global,
                    "The cluster in this directory has started, so it is resumed and not recovered.",
                );
            }
            if args.systemd_unit.is_none() {
                serve(dir, state.clone(), &client, &supervisor, global).await?;
            }
            Ok(Ended::Stopped)
        };
        let ended = tokio::select! {
            biased;
            stopped = stop_signal() => stopped.map(|()| Ended::Stopped),
            why = supervisor.run() => Ok(Ended::NeedsRecovery(format!("this directory is older than its stores: {why}"))),
            () = notify(dir, &state, global) => Ok(Ended::Stopped),
            ended = ready_then_serve => ended,
        };
        if args.systemd_unit.is_none() {
            print_info(global, "Stopping.");
        }
        supervisor.stop().await;
        if let ended @ Ended::NeedsRecovery(_) = ended? {
            return Ok(ended);
        }
    }
    if let Some(file) = &args.systemd_unit
        && let Some(command) = unit::write(file, dir)?
    {
        print_info(global, &format!("Wrote {}. Start the cluster with:\n  {command}", file.display()));
    }
    Ok(Ended::Stopped)
}

/// Resolves with the reason if waiting for the cluster is of no use.
async fn cannot_start(state: &State, supervisor: &Supervisor, is_trial: bool) -> String {
    let (began, mut has_read_stores) = (Instant::now(), false);
    while !is_trial || began.elapsed() < RESUME_WAIT {
        if supervisor.is_failing()
            && !std::mem::replace(&mut has_read_stores, true)
            && recover::is_taken_over(state).await
        {
            return "a recovered cluster has taken over the stores of this directory".into();
        }
        tokio::time::sleep(POLL).await;
    }
    "the cluster in this directory does not start".into()
}

/// Works out the new state and tests the new stores. Also returns whether there are any, or new locks.
async fn plan(args: &UpArgs, saved: Option<State>, global: &Global) -> Result<(State, bool), Exit> {
    let (given, is_new) = (change::given_stores(args)?, saved.is_none());
    let mut state = saved.unwrap_or_else(State::new);
    state.configure(args)?;
    update::follow_moves(&args.dir, &mut state, &given, global).await?;
    let before = state.stores.clone();
    let added = state.merge(given, &args.remove)?;
    update::confirm(&args.dir, &before, &mut state, global).await?;
    let found = probe::inspect(&added).await?;
    as_of::suggest(added.iter().map(|(_, store)| store), global).await;
    if let Some((_, (_, store))) = found.iter().zip(&added).find(|(nodes, _)| !nodes.is_empty()) {
        let advice = if is_new {
            "If that cluster is lost, take its stores over with --recover"
        } else {
            "If it was a store of this cluster, take it back with --recover and without --remove"
        };
        return Err(Exit::failure(format!(
            "{store} holds the shards of a cluster already. {advice}; otherwise give another prefix or directory"
        )));
    }
    let is_only = is_new && added.len() == 1;
    for (label, store) in added.iter().cloned() {
        state.add(label, store, Vec::new(), is_only)?;
    }
    state.add_witness_if_needed()?;
    layout::check(&args.dir, &state)?;
    probe::try_writing(&added).await?;
    let has_new_lock = before.iter().zip(&state.stores).any(|(old, new)| old.store.lock != new.store.lock);
    Ok((state, has_new_lock || !added.is_empty()))
}

/// Refuses a directory whose CA a new cluster would overwrite.
fn check_unused(dir: &Path, has_no_stores: bool) -> Result<(), Exit> {
    if layout::CLUSTER_FILES.iter().any(|name| dir.join(name).exists()) {
        return Err(Exit::failure(format!(
            "{} holds a cluster that `up` did not create; give a new --dir",
            dir.display()
        )));
    }
    if has_no_stores {
        return Err(Exit::failure(format!(
            "{} holds no cluster; to create one, name its stores, as in aws/eu=s3://bucket/x home/nas=/mnt/nas/x",
            dir.display()
        )));
    }
    Ok(())
}

async fn claim_new(dir: &Path) -> Result<(std::path::PathBuf, [std::fs::File; 2]), Exit> {
    let claimed = directory::claim(dir, "up").await?;
    // Another `up` may have used the directory meanwhile.
    check_unused(dir, false)?;
    Ok(claimed)
}

/// Prints the stores, and what their buckets cost.
fn describe(state: &State, global: &Global) -> Result<(), Exit> {
    let mut table = Table::new(["STORE", "LOCATION", "NODES"].map(left));
    for member in state.staying() {
        let names: Vec<&str> = member.nodes.iter().map(|node| node.name.as_str()).collect();
        table.row([member.label.as_str(), &member.store.location, &names.join(" ")]);
    }
    print_info(global, &format!("{table}\n"));
    let priced = |member: &Member| cost::Store {
        label: member.label.clone(),
        bucket: member.store.bucket(&Default::default()),
        nodes: member.nodes.len(),
    };
    let stores: Vec<cost::Store> = state.staying().map(priced).collect();
    if state.staying().any(|member| member.store.url().is_some() || !member.store.prices.is_empty()) {
        let prices: Vec<_> = state.staying().map(|member| member.store.prices()).collect();
        match cost::estimate_at(&stores, &prices, &layout::settings(state, true)?, cost::Usage::default()) {
            Ok(estimate) => {
                let locks = state.staying().map(|member| member.store.lock);
                print_info(global, &format!("{}\n", estimate.with_locks(locks)))
            }
            Err(exit) => warn(global, &exit.message),
        }
    }
    Ok(())
}

/// Warns of stores that would fail together, and of saved keys that will expire.
fn warn_of_stores(state: &State, global: &Global) {
    local::shared_devices(state).iter().for_each(|shared| warn(global, shared));
    for Member { label, store, .. } in state.staying().filter(|member| member.store.credentials.is_none()) {
        for name in ["AWS_SESSION_TOKEN", "AZURE_STORAGE_TOKEN"]
            .iter()
            .filter(|name| store.variables.contains_key(**name))
        {
            let advice = "give the store again with long-term keys or a profile";
            warn(
                global,
                &format!("store {label} uses the saved {name}, which expires within hours; {advice}"),
            );
        }
    }
}

/// Warns of a single store, and sends notifications.
async fn notify(dir: &Path, state: &State, global: &Global) {
    if state.staying().map(|member| &member.label).collect::<BTreeSet<_>>().len() == 1 {
        warn(global, "there is only one store, and its loss is not survived; add another with `farshore up`");
    }
    let profile = Some(dir.join("profile.toml"));
    let cluster = Cluster::of_profile(Global { profile, ..global.clone() });
    watch_cluster(cluster, state.notify.clone(), dir.join("notify.json")).await;
}

/// Announces the cluster, and removes the stores that are leaving. Returns only an error.
async fn serve(
    dir: &Path,
    mut state: State,
    client: &Client,
    supervisor: &Supervisor,
    global: &Global,
) -> Result<(), Exit> {
    print_info(global, &next_steps(dir, client.status().await.is_ok_and(|status| status.packs == 0)));
    drain::remove_leaving(dir, &mut state, client, supervisor).await?;
    std::future::pending().await
}

/// Waits for a quorum, however long the stores are away. Then writes `env` and `cluster.json`.
async fn wait_until_ready(
    dir: &Path,
    state: &State,
    supervisor: &Supervisor,
    global: &Global,
) -> Result<Client, Exit> {
    supervisor.started().await;
    let began = Instant::now();
    loop {
        if let Ok(client) = Client::from_profile(dir.join("profile.toml")).await
            && let Ok(status) = client.status().await
            && supervisor.is_settled(&status)
            && supervisor.outdated().is_none()
        {
            // The change is committed long before a slow store has its export.
            if let Ok(Err(exit)) =
                tokio::time::timeout(PRICES_WAIT, read_prices::publish(state, &client)).await
            {
                warn(global, &format!("cannot set the stores' read prices: {}", exit.message));
            }
            directory::write_env(dir, "export FARSHORE_REPOSITORY=\"${FARSHORE_REPOSITORY:-main}\"\n")?;
            supervisor.publish(status)?;
            return Ok(client);
        }
        tokio::time::sleep((began.elapsed() / 2).clamp(POLL / 4, 2 * POLL)).await;
    }
}

fn next_steps(dir: &Path, is_empty: bool) -> String {
    let commands =
        if is_empty { "farshore init && farshore backup /home" } else { "farshore cluster status" };
    format!(
        "The cluster is up. In another shell:\n  . {}\n  {commands}\nCtrl-C stops it, and `farshore up --dir {}` resumes it.",
        shell_quoted(&dir.join("env")),
        shell_quoted(dir)
    )
}
