//! The flow of `up` and `setup`: plans the cluster, writes its files, and runs it.

use super::flags;
use crate::args::{Global, RunningArgs, SetupArgs};
use crate::cost;
use crate::exit::{self, Exit};
use crate::input::offline::as_of_ms;
use crate::input::paths::refuse_address;
use crate::input::signals::stop_signal;
use crate::local::host::Host;
use crate::local::{drain, labels, sheet};
use crate::monitor::notify::Target;
use crate::output::table::{Table, left};
use crate::output::terminal::{is_for_console, print_info, warn};
use crate::output::zone;
use farshore_client::Client;
use farshore_client::wording::shell_quoted;
use farshore_node::cohort::ShortRun;
use farshore_node::cohort::resync::is_receiving_snapshot;
use farshore_sdk::control::{self, Connection, Reply, Request};
use farshore_sdk::local_cluster::keys::expiring_keys;
use farshore_sdk::prices::Prices;
use farshore_sdk::process::release_free_memory;
use farshore_sdk::provision::directory::{self, POLL};
use farshore_sdk::provision::setup::node_dir;
use farshore_sdk::store::Store;
use farshore_sdk::up::label::{bills_reads, is_billed};
use farshore_sdk::up::lifecycle::{Ended, Lifecycle};
use farshore_sdk::up::state::{Member, State};
use farshore_sdk::up::supervisor::{self, Supervisor};
use farshore_sdk::up::{layout, line, local, note, plan, update};
use farshore_sdk::{on_demand, recovery};
use futures_util::future::LocalBoxFuture;
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// How long `--recover` lets an existing cluster try to start.
const RESUME_WAIT: Duration = Duration::from_secs(60);
/// Shorter than any recovery.
const DIRECTORY_POLL: Duration = Duration::from_secs(1);

/// For how long a cluster runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Until it is stopped.
    Serve,
    /// Until no client is left.
    OnDemand,
    /// Until the stores that are leaving are empty.
    Setup,
    /// Not at all: only its files are written. `is_silent` keeps standard output free for a unit.
    Prepare { is_silent: bool },
}

/// Sees the plan of a recovery before anything is changed, and may refuse it.
pub type Approve<'a> = &'a dyn Fn(recovery::Plan) -> LocalBoxFuture<'a, Result<State, Exit>>;

/// Returns the cluster's absolute directory, once it has stopped. A recovery needs `approve`.
pub fn run<'a>(
    args: &'a SetupArgs,
    mode: Mode,
    approve: Option<Approve<'a>>,
    global: &'a Global,
) -> LocalBoxFuture<'a, Result<PathBuf, Exit>> {
    Box::pin(async move {
        refuse_address("--dir", &args.dir)?;
        if mode != Mode::OnDemand {
            check_owner(&args.dir)?;
        }
        let has_limits = global.limit_upload.is_some() || global.limit_download.is_some();
        if matches!(mode, Mode::Serve | Mode::Setup) && !has_limits && change_notifications(args).await? {
            print_info(global, "The running cluster has changed its notifications.");
            return args.dir.canonicalize().map_err(Exit::failure);
        }
        let no_starts = if mode == Mode::OnDemand { None } else { on_demand::displace(&args.dir).await? };
        // An existing cluster is locked before its state is read. A new directory is created only after
        // its stores have passed their tests.
        let claimed = match State::load(&args.dir)? {
            Some(_) => Some(directory::claim(&args.dir, "up").await?),
            None => None,
        };
        drop(no_starts);
        let saved = State::load(&args.dir)?;
        let args = &labels::complete(args, saved.as_ref(), global).await?;
        let is_new = saved.is_none();
        if is_new {
            plan::check_unused(&args.dir, args.labelled_stores.is_empty())?;
        }
        let recovers = args.recover && !may_resume(args, saved.as_ref(), global)?;
        let (state, has_new_stores) = if recovers && let Some(approve) = approve {
            (approve(plan_recovery(args, saved, global).await?).await?, true)
        } else {
            plan(args, saved).await?
        };
        let (dir, _lock) = match claimed {
            Some(claimed) => claimed,
            None => claim_new(&args.dir).await?,
        };
        let mut ended = start(&dir, state, has_new_stores, args, mode, global).await?;
        if let Ended::NeedsRecovery(why) = &ended
            && let Some(approve) = approve
            && !recovers
            // A second rollback would hide the backups since the first.
            && global.as_of.is_none()
        {
            print_info(global, &format!("Recovering from the stores, because {why}."));
            let state = approve(plan_recovery(args, State::load(&dir)?, global).await?).await?;
            ended = start(&dir, state, true, args, mode, global).await?;
        }
        match ended {
            Ended::NeedsRecovery(why) => Err(Exit::failure(format!(
                "{why}. If this directory is an old copy, use the newer one with --dir. If another machine uses \
                 the stores now, `farshore invite` there lets this one back up too. Otherwise continue from the \
                 backups in the stores, which locks any other machine out, with: farshore setup --dir {} --recover",
                shell_quoted(&dir)
            ))),
            _ => Ok(dir),
        }
    })
}

/// Files that another user created would keep the owner's commands from starting the cluster.
fn check_owner(dir: &Path) -> Result<(), Exit> {
    let is_foreign = dir.metadata().is_ok_and(|dir| dir.uid() != rustix::process::geteuid().as_raw());
    if is_foreign && on_demand::is_enabled(dir) {
        return Err(Exit::failure(format!(
            "{} belongs to another user; run this command as that user",
            dir.display()
        )));
    }
    Ok(())
}

/// Passes `--notify` to an `up` that is running, if that is the only change. Returns whether it did.
async fn change_notifications(args: &SetupArgs) -> Result<bool, Exit> {
    let SetupArgs { labelled_stores, remove, recover, running, .. } = args;
    let RunningArgs { advertise, settings, notify } = running;
    let changes_stores = !labelled_stores.is_empty() || !remove.is_empty() || *recover;
    if notify.is_empty() || changes_stores || advertise.is_some() || !settings.is_empty() {
        return Ok(false);
    }
    let targets = Target::to_saved(&Target::from_arguments(notify)?);
    let Ok(mut connection) = Connection::ask(&args.dir, &Request::Notify(targets)).await else {
        return Ok(false);
    };
    match connection.receive().await {
        Some(Reply::Refused(why)) => Err(Exit::failure(why)),
        reply => Ok(reply.is_some()),
    }
}

/// Whether `--recover` first tries the saved cluster. A command that has recovered can then be
/// repeated, without new keys each time.
fn may_resume(args: &SetupArgs, saved: Option<&State>, global: &Global) -> Result<bool, Exit> {
    let Some(saved) = saved else { return Ok(false) };
    if let Some(at_ms) = as_of_ms(global)? {
        return Ok(saved.recovered_as_of == Some(at_ms)
            && saved.recovery.as_ref().is_none_or(|unfinished| unfinished.as_of.is_none()));
    }
    let is_saved = |store: &Store| saved.stores.iter().any(|member| member.store.location == store.location);
    let has_keys = saved.nodes().all(|(_, node)| node_dir(&args.dir, &node.name).exists());
    let is_whole = has_keys && layout::CLUSTER_FILES.iter().all(|name| args.dir.join(name).exists());
    Ok(is_whole && global.history.is_none() && args.stores()?.iter().all(|(_, store)| is_saved(store)))
}

/// Writes the cluster's files, finishes a pending recovery, and runs the cluster.
async fn start(
    dir: &Path,
    mut state: State,
    has_new_stores: bool,
    args: &SetupArgs,
    mode: Mode,
    global: &Global,
) -> Result<Ended, Exit> {
    flags::save_limits(&mut state, global);
    line::configure(&state)?;
    layout::write(dir, &mut state)?;
    if mode != Mode::OnDemand {
        sheet::refresh(dir, &state)?;
    }
    if has_new_stores && mode != (Mode::Prepare { is_silent: true }) {
        describe(&state, mode, global)?;
    }
    if matches!(mode, Mode::Serve | Mode::Setup) {
        flags::describe_limits(&state).inspect(|limits| print_info(global, limits));
    }
    if mode != Mode::OnDemand {
        warn_of_stores(dir, &state, global);
        local::on_home_disk(dir, &state).inspect(|warning| warn(global, warning));
    }
    let is_trial = args.recover && state.recovery.is_none();
    if is_trial && let Some(member) = update::find_foreign(dir, &state).await {
        return Ok(Ended::NeedsRecovery(format!(
            "{} is not the store that this directory has used",
            member.store
        )));
    }
    crate::trace::write_logs_in(dir);
    if let Some(pending) = &state.recovery {
        if let Some(time) = pending.as_of.map(zone::time) {
            print_info(
                global,
                &format!("Rolling the stores back to {time}. Later backups remain only as old versions."),
            );
        }
        let request = recovery_request(args, global)?;
        tokio::select! {
            biased;
            _ = stop_signal() => return Err(Exit::code(exit::INTERRUPTED, "interrupted; run this command again")),
            recovered = recovery::finish(dir, &mut state, &request) => recovered?,
        }
    }
    let has_work = match mode {
        Mode::Serve | Mode::OnDemand => true,
        Mode::Setup => state.stores.iter().any(|member| member.leaving),
        Mode::Prepare { .. } => false,
    };
    if has_work || is_trial {
        Box::pin(supervise(dir, &state, args, mode, is_trial, global)).await
    } else {
        Ok(Ended::Stopped)
    }
}

/// Runs the nodes, and answers on the control socket.
async fn supervise(
    dir: &Path,
    state: &State,
    args: &SetupArgs,
    mode: Mode,
    is_trial: bool,
    global: &Global,
) -> Result<Ended, Exit> {
    let listener = match control::listen(dir) {
        Err(why) if on_demand::is_enabled(dir) => {
            return Err(Exit::failure(format!("cannot create a socket in {}: {why}", dir.display())));
        }
        listener => {
            listener.inspect_err(|error| tracing::warn!(%error, "cannot create the control socket")).ok()
        }
    };
    let targets = Target::from_saved(&state.notify)?;
    let supervisor = supervisor::start(dir, state, crate::monitor::http::services())?;
    let first_status = OnceCell::new();
    let publish =
        || first_status.get().map_or(Ok(()), |status| supervisor::publish(dir, &supervisor, status));
    let republish = || publish().unwrap_or_else(|exit| eprintln!("warning: {}", exit.message));
    let host = Host::new(dir, state, targets, &supervisor, mode == Mode::OnDemand, global);
    let on_stop = || {
        if mode == Mode::Serve {
            print_info(global, "Stopping.");
        }
        let _ = std::fs::remove_file(dir.join("cluster.json"));
    };
    let ready = async {
        let (client, status) =
            supervisor::wait_until_ready(dir, state, &supervisor, on_demand::is_enabled(dir)).await?;
        first_status.get_or_init(|| status);
        publish()?;
        if is_trial {
            report_resumed(state, &supervisor, global)?;
        }
        Ok(client)
    };
    let serving = async |client| serve(dir, state.clone(), &client, &supervisor, args, mode, global).await;
    let stop = async {
        tokio::select! {
            biased;
            stopped = stop_signal() => stopped.and(match mode {
                Mode::Setup => Err(Exit::code(exit::INTERRUPTED, "interrupted; run `farshore setup` to continue")),
                _ => Ok(()),
            }),
            never = exit_without(dir) => match never? {},
            () = host.answer(listener) => Ok(()),
            () = host.notify(), if mode == Mode::Serve => Ok(()),
            idle = host.idle(), if mode == Mode::OnDemand => idle,
        }
    };
    let mut lifecycle = Lifecycle::new(&supervisor);
    lifecycle.on_change = &republish;
    lifecycle.on_sleep = release_free_memory;
    lifecycle.on_stop = &on_stop;
    lifecycle.give_up = Box::pin(async {
        tokio::select! {
            biased;
            why = cannot_start(state, &supervisor, is_trial) => Ok(Ended::NeedsRecovery(why)),
            why = supervisor::stalled(&supervisor), if matches!(mode, Mode::OnDemand | Mode::Setup) && !is_trial => {
                Err(Exit::code(exit::UNAVAILABLE, why))
            }
        }
    });
    lifecycle.run(Box::pin(ready), serving, Box::pin(stop)).await
}

/// A recovery was asked for, and the saved cluster has started instead. Without most stores, `setup` must not
/// report success.
fn report_resumed(state: &State, supervisor: &Supervisor, global: &Global) -> Result<(), Exit> {
    let absent = Vec::from_iter(supervisor::absent_stores(supervisor).into_keys());
    let text =
        format!("no recovery is needed, but {} cannot be used; see `farshore status`", absent.join(" and "));
    if absent.is_empty() {
        print_info(global, "This machine's setup still works, so no recovery is needed.");
    } else if absent.len() * 2 > state.stores.len() {
        return Err(Exit::code(exit::UNAVAILABLE, text));
    } else {
        warn(global, &text);
    }
    Ok(())
}

/// Ends the process once its directory is moved or deleted. Its nodes would otherwise restart from, and write
/// into, the next cluster at that path. Even a graceful stop would write there.
async fn exit_without(dir: &Path) -> Result<Infallible, Exit> {
    // While it is open, no other directory gets its number.
    let open = std::fs::File::open(dir).map_err(Exit::failure)?;
    let own = open.metadata().map_err(Exit::failure)?.ino();
    while dir.metadata().map_or_else(|why| why.kind() != ErrorKind::NotFound, |now| now.ino() == own) {
        tokio::time::sleep(DIRECTORY_POLL).await;
    }
    eprintln!("farshore: {} was moved or deleted, so its cluster stops", dir.display());
    std::process::exit(exit::FAILURE.into())
}

/// Resolves with the reason if waiting for the cluster is of no use.
async fn cannot_start(state: &State, supervisor: &Supervisor, is_trial: bool) -> String {
    let mut began = Instant::now();
    let mut has_read_stores = false;
    while !is_trial || began.elapsed() < RESUME_WAIT {
        if is_receiving_snapshot(supervisor.cohort()) {
            began = Instant::now();
        }
        if supervisor.is_failing()
            && !std::mem::replace(&mut has_read_stores, true)
            && recovery::is_taken_over(state).await
        {
            return "a recovered cluster has taken over the stores of this directory".into();
        }
        tokio::time::sleep(POLL).await;
    }
    "the cluster in this directory does not start".into()
}

/// Works out the new state and tests the new stores. Also returns whether there are any, or new locks.
async fn plan(args: &SetupArgs, saved: Option<State>) -> Result<(State, bool), Exit> {
    let given = args.stores()?;
    let mut state = saved.unwrap_or_else(State::new);
    flags::configure(&mut state, args)?;
    let has_new_stores = plan::apply(&args.dir, &mut state, given, &args.removed_labels()?).await?;
    Ok((state, has_new_stores))
}

/// What `--recover` would do if no cluster in the directory can be resumed.
pub async fn preview_recovery(args: &SetupArgs, global: &Global) -> Result<recovery::Plan, Exit> {
    let saved = State::load(&args.dir)?;
    let args = labels::complete(args, saved.as_ref(), global).await?;
    if may_resume(&args, saved.as_ref(), global)? {
        print_info(
            global,
            "A real run first tries this machine's own setup. The rest applies only if that fails.",
        );
    }
    let plan = plan_recovery(&args, saved, global).await?;
    flags::describe_limits(&plan.state).inspect(|limits| print_info(global, limits));
    describe(&plan.state, Mode::Setup, global).map(|()| plan)
}

async fn plan_recovery(
    args: &SetupArgs,
    saved: Option<State>,
    global: &Global,
) -> Result<recovery::Plan, Exit> {
    let configure = |state: &mut State| flags::configure(state, args);
    recovery::plan(&args.dir, args.stores()?, saved, &configure, &recovery_request(args, global)?).await
}

fn recovery_request<'a>(args: &SetupArgs, global: &'a Global) -> Result<recovery::Request<'a>, Exit> {
    let mut request = recovery::Request::new(|text| print_info(global, text));
    request.accept_less = args.accept_less;
    request.reports_steps = !is_for_console();
    request.as_of_ms = as_of_ms(global)?;
    request.history.clone_from(&global.history);
    Ok(request)
}

async fn claim_new(dir: &Path) -> Result<(PathBuf, [std::fs::File; 2]), Exit> {
    let claimed = directory::claim(dir, "up").await?;
    // Another `up` may have used the directory meanwhile.
    plan::check_unused(dir, false)?;
    Ok(claimed)
}

/// Prints the stores, and what their buckets cost.
fn describe(state: &State, mode: Mode, global: &Global) -> Result<(), Exit> {
    let mut table = Table::new(["STORE", "LOCATION"].map(left));
    state.staying().for_each(|member| table.row([member.label.as_str(), &member.store.address()]));
    print_info(global, &format!("{table}\n"));
    let priced = |member: &Member| cost::Store {
        label: member.label.clone(),
        bucket: member.store.bucket(&Default::default()),
        nodes: member.nodes.len(),
    };
    let stores: Vec<cost::Store> = state.staying().map(priced).collect();
    if state.staying().any(|member| is_billed(&member.store)) {
        let mut free = Prices::of(None);
        free.name = "no bill";
        let price =
            |store: &Store| if is_billed(store) || store.url().is_none() { store.prices() } else { free };
        let prices: Vec<_> = state.staying().map(|member| price(&member.store)).collect();
        // The estimate has one timing, so it takes that of a store whose scrub costs money.
        let billed = state.staying().map(|member| &member.store).filter(|store| is_billed(store));
        let settings = layout::settings(state, billed.max_by_key(|store| bills_reads(store)))?;
        match cost::estimate_at(&stores, &prices, &settings, cost::Usage::default()) {
            Ok(estimate) => {
                let estimate = if mode == Mode::Setup { estimate.on_demand() } else { estimate };
                let locks = state.staying().map(|member| member.store.lock);
                print_info(global, &format!("{}\n", estimate.with_locks(locks)))
            }
            Err(exit) => warn(global, &exit.message),
        }
    }
    Ok(())
}

/// Warns of stores that would fail together, and of saved keys that will expire.
fn warn_of_stores(dir: &Path, state: &State, global: &Global) {
    expiring_keys(dir, state).iter().for_each(|found| warn(global, &found.text));
    if state.staying().map(|member| &member.label).collect::<BTreeSet<_>>().len() == 1 {
        warn(
            global,
            "there is only one store, and its loss is not survived; run this command again with another",
        );
    }
    local::shared_devices(state)
        .iter()
        .chain(&local::without_space(dir, state))
        .for_each(|text| warn(global, text));
    let mut labels = std::collections::BTreeSet::new();
    for Member { label, .. } in state.staying().filter(|member| !labels.insert(&member.label)) {
        warn(
            global,
            &format!(
                "several stores are labelled {label}, so they count as one place, and --remove takes all that \
                 you do not give again"
            ),
        );
    }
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

/// Announces the cluster, and removes the stores that are leaving. Returns when the mode's work is done.
async fn serve(
    dir: &Path,
    mut state: State,
    client: &Client,
    supervisor: &Supervisor,
    args: &SetupArgs,
    mode: Mode,
    global: &Global,
) -> Result<(), Exit> {
    if mode == Mode::Serve {
        let _ = std::fs::remove_file(dir.join(on_demand::MAINTAINED_FILE));
        let absent = supervisor::absent_stores(supervisor);
        for store in state.stores.iter().map(|member| &member.store) {
            if let Some(why) = absent.get(&store.address()) {
                eprintln!("cannot use the store {}: {}", store.address(), store.absence().unwrap_or(why));
            }
        }
        print_info(global, &next_steps(dir, client.status().await.is_ok_and(|status| status.packs == 0)));
    }
    // `setup` writes the notes itself, at its end.
    if mode == Mode::Serve || (mode == Mode::OnDemand && dir.join(sheet::FILE).exists()) {
        note::write_missing(dir, &state).await;
        // The sheet has the checksum of the reader that the stores were given.
        if let Err(exit) = sheet::refresh(dir, &state) {
            tracing::warn!(error = %exit.message, "cannot update the recovery sheet");
        }
    }
    let given_up = &if args.accept_loss { args.removed_labels()? } else { Vec::new() };
    drain::remove_leaving(dir, &mut state, client, supervisor, mode == Mode::Setup, given_up).await?;
    if mode == Mode::Setup { Ok(()) } else { std::future::pending().await }
}

fn next_steps(dir: &Path, is_empty: bool) -> String {
    if on_demand::is_enabled(dir) {
        return "The cluster is up. After Ctrl-C, commands on this machine start it when they need it."
            .into();
    }
    let commands = if is_empty { "farshore init && farshore backup /home" } else { "farshore status" };
    format!(
        "The cluster is up. In another shell:\n  . {}\n  {commands}\nCtrl-C stops it, and `farshore up --dir {}` resumes it.",
        shell_quoted(&dir.join("env")),
        shell_quoted(dir)
    )
}
