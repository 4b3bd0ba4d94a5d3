//! One module for each command. A command never imports another; shared code is in the lower
//! modules.

use crate::input::offline::as_of_ms;
use crate::output::progress::{show_activity, show_waits};
mod agent;
mod backup;
mod cache;
mod cat;
mod check;
mod completion;
mod config;
mod copy;
mod diff;
mod doctor;
mod drill;
mod dump;
mod find;
mod fleet;
mod forget;
#[cfg_attr(windows, path = "../windows/hosting.rs")]
pub(crate) mod hosting;
pub mod import;
mod init;
#[cfg(unix)]
pub mod invite;
mod join;
mod key;
mod lock;
mod ls;
#[cfg(unix)]
mod maintain;
#[cfg(unix)]
mod mount;
#[cfg(unix)]
mod nbd;
mod notify;
mod policy;
mod prune;
mod repair;
mod restore;
mod rewrite;
mod schedule;
#[cfg(unix)]
mod setup;
#[cfg(unix)]
mod sim;
mod snapshots;
mod stats;
mod status;
mod tag;
mod timeline;
#[cfg(unix)]
mod ui;
mod undelete;
#[cfg(unix)]
mod up;
mod version;
mod versions;

use crate::args::{Cli, ClusterCommand, Command, NodeCommand};
use crate::exit::{self, Exit};
use crate::input::{profile, signals};
use crate::jobs::credentials;
use crate::output::terminal::warn;
use farshore_sdk::home::Defaults;
use farshore_sdk::local_cluster;

/// Runs the command that the arguments name.
pub async fn run(cli: Cli) -> Result<u8, Exit> {
    let mut global = cli.global;
    let warned = global.clone();
    farshore_sdk::process::on_warning(move |text| warn(&warned, text));
    show_activity(&global);
    // These run for good, and have logs of their own.
    if !matches!(
        cli.command,
        Command::Node(NodeCommand::Run(_) | NodeCommand::Recover(_)) | Command::Agent(_) | Command::Up(_)
    ) {
        show_waits(&global);
    }
    // A check must show that the stores alone can supply the catalogue.
    global.no_cache |= !global.stores.is_empty() && matches!(cli.command, Command::Check(_));
    cli.unused.iter().for_each(|warning| warn(&global, warning));
    if let Some(file) = global.repository_file.take() {
        global.repo = Some(profile::repo_name_in(&file)?);
    }
    if global.profile.is_none() {
        match Defaults::load() {
            Ok(defaults) => {
                defaults.into_iter().for_each(|defaults| profile::apply_defaults(defaults, &mut global))
            }
            // It must not stand in the way of a restore from the stores.
            Err(exit) => warn(&global, &exit.message),
        }
    }
    // SIGUSR1 must not end a command that has no progress to report.
    let _status_requests = signals::listen_for_status_request()?;
    let has_own_store_flag = matches!(
        cli.command,
        Command::Cluster(ClusterCommand::Init(_)) | Command::Node(NodeCommand::Join(_))
    );
    let is_offline = !global.stores.is_empty() && !has_own_store_flag;
    if (global.stale || is_offline)
        && !is_read_only(&cli.command)
        && !matches!(cli.command, Command::Timeline)
    {
        let flag = if is_offline { "--store" } else { "--stale" };
        return Err(Exit::failure(format!(
            "{flag} can only be used with read-only commands: snapshots, ls, find, versions, diff, cat, dump, mount, nbd, ui, stats, restore, check"
        )));
    }
    let reads_stores = match &cli.command {
        Command::Setup { cluster, .. } => cluster.recover,
        Command::Copy(args) => !args.from_stores.is_empty(),
        command => is_offline || matches!(command, Command::Cluster(ClusterCommand::RebuildCatalogue(_))),
    };
    if global.machine.is_some()
        && !reads_stores
        && !matches!(cli.command, Command::Up(_) | Command::Setup { .. })
    {
        return Err(Exit::failure("--machine needs --store, `copy --from-store`, `setup` or `up`"));
    }
    if global.history.is_some() && !reads_stores {
        return Err(Exit::failure(
            "--history needs --store, `copy --from-store`, `setup --recover` or `cluster rebuild-catalogue`",
        ));
    }
    if as_of_ms(&global)?.is_some() && (!reads_stores || matches!(cli.command, Command::Cluster(_))) {
        return Err(Exit::failure("--as-of needs --store, `copy --from-store` or `setup --recover`"));
    }
    let could_be_stale = !global.stale && is_read_only(&cli.command);
    let may_retire_passphrase = match &cli.command {
        Command::Backup(args) => !args.dry_run,
        Command::Schedule(args) => !args.dry_run,
        command => matches!(command, Command::Key(_)) || could_be_stale && !is_offline,
    };
    let result = match cli.command {
        Command::Schedule(args) => Box::pin(schedule::run(args, &global)).await,
        Command::Status(filter) => status::run(&filter, &global).await,
        Command::Fleet(args) => Box::pin(fleet::run(args, &global)).await,
        Command::Join(args) => join::run(&args, &global).await,
        Command::Init(args) => init::run(args, &global).await,
        Command::Backup(args) => backup::run(args, &global).await,
        Command::Snapshots(args) => snapshots::run(args, &global).await,
        Command::Ls(args) => ls::run(args, &global).await,
        Command::Find(args) => find::run(args, &global).await,
        Command::Versions(args) => versions::run(args, &global).await,
        Command::Diff(args) => diff::run(args, &global).await,
        Command::Cat(args) => cat::run(args, &global).await,
        Command::Dump(args) => dump::run(args, &global).await,
        Command::Restore(args) => restore::run(args, &global).await,
        Command::Stats(args) => stats::run(args, &global).await,
        Command::Tag(args) => tag::run(args, &global).await,
        Command::Copy(args) => copy::run(args, &global).await,
        Command::Import(command) => import::run(command, &global).await,
        Command::Rewrite(args) => Box::pin(rewrite::run(args, &global)).await,
        Command::Repair(command) => Box::pin(repair::run(command, &global)).await,
        Command::Forget(args) => forget::run(args, &global).await,
        Command::Undelete(args) => undelete::run(args, &global).await,
        Command::Timeline => timeline::run(&global).await,
        Command::Prune(args) => prune::run(args, &global).await,
        Command::Policy(args) => policy::run(args, &global).await,
        Command::Config(args) => config::run(args, &global).await,
        Command::Lock(args) => lock::run(args, &global).await,
        Command::Key(command) => key::run(command, &global).await,
        Command::Check(args) => check::run(args, &global).await,
        Command::Cache(args) => cache::run(&args, &global),
        Command::Agent(command) => agent::run(command, &global).await,
        Command::Notify(command) => self::notify::run(command, &global).await,
        Command::Drill(args) => drill::run(args, &global).await,
        Command::Doctor(args) => doctor::run(args, &global).await,
        Command::Completion(args) => completion::run(args),
        Command::Version => Ok(version::run(&global)),
        Command::Unlock => Ok(exit::OK),
        command => Box::pin(hosting::run(command, &global)).await,
    };
    if may_retire_passphrase && result.is_ok() {
        credentials::retire_passphrase(&global).await;
    }
    match result {
        // Library errors identify nodes by id, but operators know them by name.
        Err(exit)
            if exit.code == exit::UNAVAILABLE && !is_offline && !local_cluster::is_off(global.profile()) =>
        {
            let mut exit = profile::with_node_names(exit, &global).await;
            if could_be_stale {
                exit.message +=
                    "; if most stores or machines are lost, --stale reads from those that are left";
            }
            Err(profile::with_store_faults(exit, &global).await)
        }
        Err(exit) if !is_offline => Err(profile::with_store_faults(exit, &global).await),
        result => result,
    }
}

fn is_read_only(command: &Command) -> bool {
    use Command::{Cat, Check, Diff, Dump, Find, Ls, Mount, Nbd, Restore, Snapshots, Stats, Ui, Versions};
    matches!(
        command,
        Snapshots(_)
            | Stats(_)
            | Ls(_)
            | Find(_)
            | Versions(_)
            | Ui(_)
            | Diff(_)
            | Cat(_)
            | Dump(_)
            | Mount(_)
            | Nbd(_)
            | Restore(_)
            | Check(_)
    )
}
