//! `farshore setup`: creates a cluster over stores or machines, and its first repository.

mod changes;
mod first_job;
mod guide;
mod recover;

use crate::args::{Global, MachinesArgs, SetupArgs};
use crate::exit::{self, Exit};
use crate::input::signals::stop_signal;
use crate::input::{profile, prompt, secret};
use crate::install::local::run::{self, Mode};
use crate::install::local::{approval, sheet};
use crate::install::machines;
use crate::install::membership::growth;
use crate::install::node::roster::{self, Roster};
use crate::jobs::control::Notes;
use crate::output::json;
use crate::output::terminal::{is_for_console, print_info, typed_advice, warn};
use farshore_bucket::environment::Environment;
use farshore_client::{Client, CreateOptions, Error, Secret};
use farshore_core::topology::Name;
use farshore_sdk::home::{self, Defaults};
use farshore_sdk::local_cluster::keys::still_refusing;
use farshore_sdk::on_demand::{self, Settings};
use farshore_sdk::up::note;
use farshore_sdk::up::state::State;
use farshore_sdk::{files, local_cluster, spawn};
use recover::Approval;
use schemars::JsonSchema;
use serde::Serialize;
use std::io::{IsTerminal, stderr, stdin};
use std::path::{Path, PathBuf};

/// Runs `farshore setup`. After an interruption it can be run again.
pub async fn run(mut args: SetupArgs, flags: &MachinesArgs, global: &Global) -> Result<u8, Exit> {
    args.dir = args.given_dir.clone().map_or_else(local_cluster::default_dir, Ok)?;
    if is_for_console() {
        // The parser's own error could quote a key.
        args.keys.0 =
            serde_json::from_reader(stdin()).map_err(|_| Exit::failure("cannot read the stores' keys"))?;
    }
    let before = State::load(&args.dir)?;
    let roster = Roster::load(&args.dir)?;
    let mut repository = roster.repository.clone().unwrap_or(Settings::load(&args.dir)?.repository);
    if let Some(name) = global.repo.as_ref()
        && global.repo_typed
    {
        repository = name.parse::<Name>().map_err(Exit::failure)?.into();
    }
    let exists = before.is_some() || args.dir.join(roster::FILE).exists();
    if !exists {
        check_home(global)?;
    }
    let is_guided = !exists && args.labelled_stores.is_empty() && !flags.upgrade && prompt::is_possible();
    if is_guided {
        guide::ask_for_stores(&mut args).await?;
    } else if let Some(state) = before.as_ref().filter(|state| is_settled(&args.dir, state))
        && std::env::args_os().len() == 2
        && prompt::is_possible()
    {
        Box::pin(changes::offer(&mut args, state)).await?;
    }
    let global = &approval::without_joined_key(global);
    // A prompt comes after the tests of the stores, and any other source before them.
    let is_new =
        !exists && !roster.is_founded && !args.recover && !args.labelled_stores.is_empty() && !flags.dry_run;
    let is_unattended = secret::is_given(global) || !stdin().is_terminal();
    let secret = (is_new && is_unattended).then(|| secret::for_new_repository(global)).transpose()?;
    let old_sheet = files::read(&args.dir.join(sheet::FILE)).ok();

    let approval = Approval::default();
    let mut shortfall = None;
    let has_machines = machines::is_meant(&args, flags)?;
    let dir = if has_machines && (global.machine.is_some() || (flags.dry_run && args.recover)) {
        return Err(Exit::failure("--machine, and --dry-run with --recover, are only for stores"));
    } else if flags.dry_run && args.recover {
        return Box::pin(recover::dry_run(&args, flags, global)).await.map(|()| exit::OK);
    } else if has_machines {
        let outcome = machines::setup(&args, flags, global).await?;
        shortfall = outcome.shortfall;
        // A recovery or another operator may have brought the default.
        repository = Roster::load(&args.dir)?.repository.filter(|_| !global.repo_typed).unwrap_or(repository);
        if !outcome.is_running {
            let Some(no_quorum) = shortfall else { return Ok(exit::OK) };
            make_default(&args.dir.canonicalize().map_err(Exit::failure)?, &repository, global)?;
            return Err(no_quorum);
        }
        args.dir.canonicalize().map_err(Exit::failure)?
    } else {
        set_up_stores(&args, flags, &mut repository, &approval, global).await?
    };
    let own = Global { profile: Some(dir.join("profile.toml")), ..global.clone() };
    // A plain `setup` also finishes a recovery that was interrupted.
    args.recover |= before.as_ref().is_some_and(is_recovering);
    if args.recover && !has_machines && !global.quiet && stderr().is_terminal() {
        eprintln!("Copying the catalogue for each store. With terabytes of backups, that takes minutes.");
    }
    let client = tokio::select! {
        biased;
        _ = stop_signal() => return Err(Exit::code(exit::INTERRUPTED, "interrupted; run this command again")),
        client = Box::pin(profile::connect(&own)) => client?,
    };
    if !global.repo_typed {
        repository = existing_or(&client, repository).await?;
    }
    if let Some(other) = global.repo.as_ref().filter(|name| {
        **name != repository && global.given.iter().any(|given| given.long.starts_with("repo"))
    }) {
        warn(
            global,
            &format!(
                "the default repository is {repository}, but FARSHORE_REPOSITORY makes other commands use {other}; \
                 unset it, or run `farshore -r {other} setup`"
            ),
        );
    }
    Box::pin(save_repository(&dir, &repository, global)).await?;
    let mut own = Global { repo: Some(repository.clone()), is_default_profile: true, ..own };
    let is_created = create_if_missing(&client, &repository, secret, &mut own).await?;
    sheet::write(&dir)?;
    if let Some(state) = State::load(&dir)? {
        Box::pin(note::repair(&dir, &state)).await.iter().for_each(|warning| warn(global, warning));
    }
    sheet::update(&own).await;
    make_default(&dir, &repository, global)?;
    let state = State::load(&dir)?;
    let has_stores = state.is_some();
    let lacks_store = state.as_ref().is_some_and(State::lacks_store);
    if !lacks_store && before.as_ref().is_some_and(State::lacks_store) {
        recover::fill_new_store(&dir, global).await?;
        sheet::update(&own).await;
    }
    if let Some(state) = state.as_ref()
        && !args.recover
    {
        Box::pin(still_refusing(&client, state)).await.iter().for_each(|warning| warn(global, warning));
    }
    let notes = match (is_created, args.recover) {
        (true, false) if is_guided && has_stores => {
            Box::pin(first_job::offer(&own)).await.inspect_err(|_| {
                eprintln!(
                    "The stores are set up. Print the recovery sheet: {}",
                    dir.join(sheet::FILE).display()
                )
            })?
        }
        (false, true) => Box::pin(approval.recover_jobs(flags, state.as_ref(), &own)).await?,
        _ => Notes::default(),
    };
    if state.as_ref().is_some_and(is_recovering) {
        State::change(&dir, |state| state.pending_setup = None)?;
    }

    let path = dir.join(sheet::FILE);
    if global.json {
        let dir = dir.display().to_string();
        let recovery_sheet = path.display().to_string();
        json::print(&Output { dir, repository, recovery_sheet });
    } else if !is_created && old_sheet == files::read(&path).ok() {
        print_info(
            global,
            &format!("Backups are set up. The recovery sheet is unchanged:\n  {}", path.display()),
        );
    } else {
        let has_new_store = before.is_some_and(|before| adds_store(&args, &before));
        if old_sheet.is_some() && !has_machines && !args.recover && (has_new_store || !args.remove.is_empty())
        {
            print_info(global, growth::VOIDS_SHEET);
        }
        if has_new_store {
            let recoding = growth::predict(&client, &[], &[]).await?;
            growth::describe_recoding(&recoding).iter().for_each(|line| print_info(global, line));
        }
        let next = match (is_created, has_stores) {
            (true, true) => "backup PATH",
            (true, false) => "invite NAME --ssh USER@HOST --sudo",
            (false, true) if args.recover => "restore --all --target /",
            (false, _) => "status",
        };
        let advice = "Print the recovery sheet. Keep it and the passphrase away from this machine:";
        let next = if notes.info.is_empty() { format!("Next: farshore {next}") } else { String::new() };
        // The console leads to the sheet itself.
        print_info(global, &typed_advice(format!("{advice}\n  {}\n{next}", path.display())));
    }
    notes.print(global);
    if lacks_store && !is_for_console() {
        print_info(
            global,
            "A store is missing. Add one at another provider: farshore setup PROVIDER/REGION=NEW-STORE",
        );
    }
    shortfall.map_or(Ok(exit::OK), Err)
}

/// Under `sudo -E`, root's files would keep the user from their own. A script that always runs so may go on.
fn check_home(global: &Global) -> Result<(), Exit> {
    if std::env::var_os("SUDO_UID").is_none() || !home::is_borrowed(&Defaults::path()?) {
        return Ok(());
    }
    let text = "root's settings in another user's home would lock that user out; use `sudo -H`, or no sudo";
    if prompt::is_possible() {
        return Err(Exit::failure(text));
    }
    warn(global, text);
    Ok(())
}

/// Creates or changes a cluster that runs on demand.
async fn set_up_stores(
    args: &SetupArgs,
    flags: &MachinesArgs,
    repository: &mut String,
    approval: &Approval,
    global: &Global,
) -> Result<PathBuf, Exit> {
    if flags.dry_run {
        return Err(Exit::failure(
            "--dry-run is for machines and --recover; `farshore cluster plan` previews other changes",
        ));
    }
    let mut settings = Settings::load(&args.dir)?;
    let approve: run::Approve = &|plan| Box::pin(approval.ask(plan, flags, global));
    let dir = run::run(args, Mode::Setup, args.recover.then_some(approve), global).await?;
    let pending = State::load(&dir)?.and_then(|state| state.pending_setup);
    if let Some(recovered) = pending
        && !on_demand::is_enabled(&dir)
    {
        settings.linger_seconds = recovered.linger_seconds;
        if !global.repo_typed {
            repository.clone_from(&recovered.repository);
        }
    }
    let environment = spawn::inherited(&Environment::of_process());
    Settings { repository: repository.clone(), environment, ..settings }.save(&dir).map(|()| dir)
}

/// Whether no earlier `setup` is left to be continued.
fn is_settled(dir: &Path, state: &State) -> bool {
    dir.join(sheet::FILE).exists()
        && !is_recovering(state)
        && state.stores.iter().all(|member| !member.leaving)
}

fn is_recovering(state: &State) -> bool {
    state.recovery.is_some() || state.pending_setup.is_some()
}

fn adds_store(args: &SetupArgs, state: &State) -> bool {
    let given = SetupArgs { folder: state.machine.clone(), ..args.clone() }.unlabelled_stores();
    given
        .iter()
        .flatten()
        .any(|store| state.stores.iter().all(|member| member.store.location != store.location))
}

async fn save_repository(dir: &Path, repository: &str, global: &Global) -> Result<(), Exit> {
    if on_demand::is_enabled(dir) {
        return Settings { repository: repository.into(), ..Settings::load(dir)? }.save(dir);
    }
    let mut roster = Roster::load(dir)?;
    if roster.repository.replace(repository.into()).as_deref() == Some(repository) {
        return Ok(());
    }
    machines::list::commit(dir, &mut roster, global).await
}

/// The repository to make the default. A recovered or adopted cluster may have others than `usual`.
async fn existing_or(client: &Client, usual: String) -> Result<String, Exit> {
    let names: Vec<String> =
        client.operator()?.repositories().await?.iter().map(|known| known.name.to_string()).collect();
    match &names[..] {
        _ if names.is_empty() || names.contains(&usual) => Ok(usual),
        [only] => Ok(only.clone()),
        _ => Err(Exit::failure(format!(
            "the repositories are {}; run this again with -r NAME to choose the default",
            names.join(", ")
        ))),
    }
}

/// A passphrase that is typed is kept in `global`, for the first job.
async fn create_if_missing(
    client: &Client,
    name: &str,
    secret: Option<Secret>,
    global: &mut Global,
) -> Result<bool, Exit> {
    match client.find_repository(name).await {
        Err(Error::RepositoryMissing(_)) => {}
        found => return Ok(found.map(|_| false)?),
    }
    let again = |exit: Exit| {
        Exit::code(
            exit.code,
            format!(
                "the stores are ready, so run `farshore setup` again to create the repository: {}",
                exit.message
            ),
        )
    };
    if !secret::is_given(global) && stdin().is_terminal() {
        global.password = Some(prompt::new_passphrase().await.map_err(again)?);
    }
    let secret = secret.map_or_else(|| secret::for_new_repository(global).map_err(again), Ok)?;
    let policy = client.create(name, secret, CreateOptions::default()).await?.policy();
    let scheme = client.scheme_for(&policy).await?;
    let survives = match (policy.providers, policy.regions) {
        (0, 0) => "does NOT survive the loss of its store",
        (0, _) => "survives the loss of any one store, but NOT of their provider",
        _ => "survives the loss of any one provider",
    };
    let overhead = scheme.n() as f64 / scheme.k() as f64;
    print_info(
        global,
        &format!(
            "Created the repository {name}. It {survives},\nat {overhead:.1} times the size of the compressed data."
        ),
    );
    Ok(true)
}

fn make_default(dir: &Path, repository: &str, global: &Global) -> Result<(), Exit> {
    let profile = dir.join("profile.toml");
    let old = Defaults::load().ok().flatten();
    if let Some(other) =
        global.profile.as_ref().filter(|given| given.canonicalize().is_ok_and(|given| given != profile))
    {
        let what = if global.is_default_profile {
            "is no longer the default, but scheduled jobs keep it"
        } else {
            "is given, and overrides the new default"
        };
        warn(global, &format!("the profile {} {what}", other.display()));
    }
    let key_file =
        old.filter(|old| old.profile == profile && old.repository == repository).and_then(|old| old.key_file);
    Defaults { profile, repository: repository.into(), key_file }.save()
}

/// The output of `farshore setup --json`.
#[derive(Serialize, JsonSchema)]
struct Output {
    /// The cluster's directory.
    dir: String,
    /// Name of the default repository.
    repository: String,
    /// Path of the recovery sheet.
    recovery_sheet: String,
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("setup");
    }
}
