//! Brings the jobs of a lost machine back from the record in its snapshots. A recovered job is held until its
//! source is back and the user has agreed to its commands.

mod home;
mod merge;
pub mod source;

pub use home::{check_old_home, lost_home};

use crate::agent::config::{ConfigFile, Hook, Job};
use crate::agent::lease::send_report;
use crate::agent::state::Hold;
use crate::args::Global;
use crate::control::{self, Notes, announce};
use crate::exit::{self, Exit};
use crate::file::{self, JobsFile};
use crate::input::{profile, prompt, secret};
use crate::install::identity::Identity;
use crate::install::local::sheet;
use crate::output::table::{Table, left};
use crate::output::terminal::{is_for_console, print_info, sanitize};
use crate::output::zone;
use crate::record::{self, Record, has_saved};
use crate::view::describe_source;
use crate::{alias, credentials, edit, environment, save, timer};
use farshore_client::Repository;
use farshore_client::local::user_name;
use farshore_client::snapshot_index::{HomeMove, SnapshotIndex};
use farshore_core::catalogue::JobReport;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::id::SnapshotId;
use farshore_core::limits::UNEXPLAINED_KEEP_MS;
use farshore_core::os;
use farshore_core::topology::Name;
use farshore_sdk::files::shell_word;
use farshore_sdk::local_cluster;
use farshore_sdk::up::state::State;
use merge::Recorded;
use std::collections::BTreeSet;
use std::path::PathBuf;
use toml_edit::DocumentMut;

/// The answers that flags give.
#[derive(Default)]
pub struct Choices {
    pub host: Option<String>,
    pub enables_commands: bool,
    pub no_timer: bool,
    pub old_home: Option<PathBuf>,
}

/// Whether a file has jobs, and all have run on this machine and can again. Then only the cluster was lost.
pub fn is_intact(config: &ConfigFile) -> bool {
    !config.jobs.is_empty() && restored_jobs(config).is_empty()
}

/// The jobs of a file that a restore has brought back, without their secrets or their state.
fn restored_jobs(config: &ConfigFile) -> Vec<Name> {
    let is_restored = |job: &&Job| !has_saved(config, job) || config.state_of(job).missing_secret().is_some();
    config.jobs.iter().filter(is_restored).map(|job| job.name.clone()).collect()
}

/// Like [`run`]. It also finishes a `setup --recover` that was interrupted before its jobs.
pub async fn resume(file: &mut JobsFile, mut choices: Choices, global: &Global) -> Result<Notes, Exit> {
    let dir = if file.is_usual() { local_cluster::on_demand(global.profile()) } else { None };
    let state = dir.as_deref().map(State::load).transpose()?.flatten();
    let Some((dir, pending)) = dir.zip(state.and_then(|state| state.pending_setup)) else {
        return Box::pin(run(file, &choices, global)).await;
    };
    choices.old_home = choices.old_home.or(pending.old_home);
    let notes = Box::pin(run(file, &choices, global)).await?;
    State::change(&dir, |state| state.pending_setup = None)?;
    Ok(notes)
}

/// Recovers the jobs that the file lacks, and makes those of a restored file work. It can be repeated.
pub async fn run(file: &mut JobsFile, choices: &Choices, global: &Global) -> Result<Notes, Exit> {
    let mut notes = Notes::default();
    let restored = restored_jobs(&file.config);
    let (repository, global) = &unlock(global).await?;
    let index = &repository.snapshot_index().await?;
    let (mut record, snapshot) = choose(repository, index, file, choices, &mut notes).await?.unzip();
    let moved = choose_move(record.as_ref(), index, file, choices, &mut notes).await?;
    home::remember(&file.config.state, record.iter().flat_map(|record| &record.moves).chain(&moved))?;
    if let Some(moved) = &moved {
        record
            .iter_mut()
            .flat_map(|record| record.lists.values_mut())
            .for_each(|list| *list = home::replace(list, moved));
        let restore = if is_for_console() { "The restore" } else { "`restore --all`" };
        notes.info.push(format!("{restore} puts the files of {} into {}.", moved.from, moved.to));
    }
    source::hold_outdated(&file.config, global).await?;
    let recorded = record.as_ref().map(Recorded::parse).transpose()?;

    let mut document = file.document()?;
    let mut added = Vec::new();
    let mut missing = Vec::new();
    save::set_cluster(&mut document, file, None, global)?;
    if let Some(recorded) = &recorded {
        added = recorded.add_jobs(&mut document, file)?;
        missing =
            [recorded.add_settings(&mut document, file), recorded.add_cluster_targets(global)?].concat();
    }
    if let Some(moved) = &moved {
        file::parse(&document)?.jobs.iter().try_for_each(|job| alias::keep(&mut document, job))?;
        home::move_jobs(&mut document, moved)?;
    }
    let config = file::parse(&document)?;
    let jobs = Vec::from_iter(
        config.jobs.iter().filter(|job| added.contains(&job.name) || restored.contains(&job.name)),
    );
    // A file without its secrets has come out of a snapshot, so its commands deserve no more trust.
    let is_foreign = |job: &&&Job| {
        added.contains(&job.name)
            || !has_saved(&config, job) && config.state_of(job).missing_secret().is_some()
    };
    for job in jobs.iter().filter(is_foreign).filter(|job| !commands(job, file).is_empty()) {
        config.state_of(job).place(Hold::Commands)?;
    }
    if let Some(snapshot) = snapshot
        && !jobs.is_empty()
    {
        take_over(&config, index, snapshot, record.as_ref())?;
    }
    if let Some(first) = jobs.first() {
        let ensured = credentials::ensure(&mut document, file, (&config, first), global, true);
        notes.info.extend(Box::pin(ensured).await?);
    }
    for job in &jobs {
        recorded.iter().try_for_each(|recorded| recorded.keep_host(&mut document, job))?;
        missing.extend(save_variables(&mut document, file, (&config, job), record.as_ref(), global)?);
        // The holds come first, so that a job is never without them.
        if !has_saved(&config, job) {
            config.state_of(job).place(Hold::Source)?;
        }
    }
    if config.jobs.is_empty() {
        notes.info.push("The snapshots record no jobs; `farshore schedule PATH` creates one.".into());
        notes.info.push("To get the files back: farshore restore --all --target DIRECTORY".into());
        return Ok(notes);
    }
    file.write(&document)?;
    announce(&file.config)?;
    for job in file.config.jobs.iter().filter(|job| file.config.state_of(job).hold().is_some()) {
        print_info(global, &describe(job, file));
        ask_for_commands(job, file, choices, global).await?;
    }
    prompt::interruptible(start(file, repository, index, choices, &mut notes, global)).await?;
    notes.warnings.extend(missing.into_iter().map(|secret| format!("give again {secret}")));
    Ok(notes)
}

/// Whether the lost home moves to this user's, by the flag, an earlier answer or a question.
async fn choose_move(
    record: Option<&Record>,
    index: &SnapshotIndex,
    file: &JobsFile,
    choices: &Choices,
    notes: &mut Notes,
) -> Result<Option<HomeMove>, Exit> {
    let machine = record.map(|record| &record.host).or(choices.host.as_ref());
    let earlier = Identity::moves(&file.config.state).pop().filter(|last| {
        Some(&last.machine) == machine
            && record::own_home().is_some_and(|own| os::stored_path(own.as_ref()) == last.to.as_bytes())
    });
    match (&choices.old_home, record) {
        (Some(old), _) => home::given_move(old, index, machine.map(String::as_str)),
        (None, Some(record)) if earlier.is_none() => {
            home::offer(record, index, !choices.enables_commands, &mut notes.warnings).await
        }
        _ => Ok(earlier),
    }
}

/// Notes that this machine's cluster was recovered, and holds the jobs that an old image has brought back.
pub async fn note(config: &ConfigFile, global: &Global) -> Result<Notes, Exit> {
    let mut earlier_ms = 0;
    Identity::update(&config.state, |own| {
        earlier_ms = std::mem::replace(&mut own.recovered_ms, SystemClock.now_ms())
    })?;
    source::hold_outdated(config, global).await?;
    let mut info = source::describe_holds(config);
    if info.is_empty() {
        info.push("This machine's jobs go on as before.".into());
    }
    // After a fork, the lost machine's last state may be in the other history.
    let displaced = if global.history.is_some() { None } else { describe_displaced(config, earlier_ms) };
    Ok(Notes { info, warnings: Vec::from_iter(displaced), ..Notes::default() })
}

/// A store that turns up may complete the last state of the lost machine. If jobs have run since the recovery
/// at `earlier_ms`, that state is no longer the newest.
fn describe_displaced(config: &ConfigFile, earlier_ms: u64) -> Option<String> {
    let is_recent = SystemClock.now_ms() < earlier_ms.saturating_add(UNEXPLAINED_KEEP_MS);
    let has_run = config.jobs.iter().any(|job| config.state_of(job).results().saved_ms > Some(earlier_ms));
    (is_recent && has_run).then(|| {
        format!(
            "`restore --all` gives the backups that this machine has made since its last recovery. If that \
             left files behind, get them with:\n    farshore restore --all --before '{}' --target DIRECTORY",
            zone::time(earlier_ms)
        )
    })
}

/// Makes this machine the one that has made `snapshot`, unless it has snapshots under another name.
fn take_over(
    config: &ConfigFile,
    index: &SnapshotIndex,
    snapshot: SnapshotId,
    record: Option<&Record>,
) -> Result<(), Exit> {
    let Some((saved, Record { host, .. })) = index.get(snapshot).zip(record) else { return Ok(()) };
    // The clock of a new machine may be wrong.
    let last_ms = index.of_machine(&saved.machine).first().map_or(0, |last| last.date_ms.saturating_add(1));
    let change = |own: &mut Identity| {
        own.recovered_ms = SystemClock.now_ms().max(last_ms);
        if own.installation.machine == *host || !config.jobs.iter().any(|job| has_saved(config, job)) {
            own.adopt(host, index.installations(saved), last_ms);
        }
    };
    Identity::update(&config.state, change).map(drop)
}

/// Opens the repository. A passphrase is asked for until it is right, and returned for the jobs.
async fn unlock(global: &Global) -> Result<(Repository, Global), Exit> {
    if secret::is_given(global) || !prompt::is_possible() {
        return Ok((profile::open(global).await?, global.clone()));
    }
    let opened =
        prompt::right_passphrase("Passphrase, to bring back the jobs", global, profile::open).await?;
    opened.ok_or_else(|| Exit::code(exit::WRONG_CREDENTIAL, "no passphrase was given"))
}

/// The newest record of one machine's file of jobs. Notes any other file that it had.
async fn choose(
    repository: &Repository,
    index: &SnapshotIndex,
    file: &JobsFile,
    choices: &Choices,
    notes: &mut Notes,
) -> Result<Option<(Record, SnapshotId)>, Exit> {
    let mut all = record::load(repository).await?;
    for (record, attachment) in &mut all {
        let saved = index.get(attachment.snapshot()).filter(|saved| saved.installation().is_some());
        saved.inspect(|saved| record.host.clone_from(&saved.machine));
    }
    let hosts = BTreeSet::from_iter(all.iter().map(|(record, _)| record.host.as_str()));
    let host = match &choices.host {
        Some(host) if !hosts.contains(host.as_str()) => {
            let hosts = Vec::from_iter(hosts).join(", ");
            return Err(Exit::failure(format!("no jobs of {host} are recorded, only those of: {hosts}")));
        }
        Some(host) => Some(host.clone()),
        None => prompt::choose_host(hosts).await?,
    };
    all.retain(|(record, _)| Some(&record.host) == host.as_ref());
    let user = user_name();
    let path = (!file.is_usual()).then_some(&file.path);
    all.sort_by_key(|(record, _)| (record.file.as_ref() != path, record.user != user));
    let snapshot = all.first().map(|(_, attachment)| attachment.snapshot());
    let mut records = all.into_iter().map(|(record, _)| record);
    let chosen = records.next();
    if let Some(other) =
        records.find(|other| chosen.as_ref().is_some_and(|chosen| !chosen.is_of_same_file(other)))
    {
        let config = other.file.map(|path| format!(" --config {}", shell_word(path))).unwrap_or_default();
        notes
            .info
            .push(format!("The user {} had other jobs there: farshore schedule recover{config}", other.user));
    }
    Ok(chosen.zip(snapshot))
}

/// Writes the variables of a job again. Returns the secrets that must be given again.
fn save_variables(
    document: &mut DocumentMut,
    file: &JobsFile,
    (config, job): (&ConfigFile, &Job),
    record: Option<&Record>,
    global: &Global,
) -> Result<Vec<String>, Exit> {
    let name = &job.name;
    let own = environment::own_path(file, job)?;
    match job.environment_file.as_ref().filter(|path| !path.exists()) {
        Some(path) if path.file_name() == own.file_name() => {}
        Some(path) => return Ok(vec![format!("the variables of job {name}, in {}", path.display())]),
        None => return Ok(Vec::new()),
    }
    edit::set(edit::job(document, name.as_str())?, "environment_file", Some(file::path_text(&own)?.into()));
    let names = record.and_then(|record| record.variables.get(name.as_str())).cloned().unwrap_or_default();
    let missing = environment::save_again(file, (config, job), &names, global)?.into_iter();
    Ok(missing
        .map(|variable| {
            format!("{variable} for job {name}:\n    farshore schedule --name {name} --env {variable}=VALUE")
        })
        .collect())
}

/// Everything by which a job can run a program, each with a label.
fn commands(job: &Job, file: &JobsFile) -> Vec<(&'static str, String)> {
    let hooks = Hook::ALL.into_iter().filter_map(|hook| Some((hook.key(), job.hooks.get(hook)?.to_owned())));
    let dump = Vec::from_iter(job.dump_command().iter().map(shell_word)).join(" ");
    let lists = [&job.flags, &job.keep].into_iter().chain(job.drill.as_ref().map(|drill| &drill.flags));
    let flags = lists.filter(|flags| flags.iter().any(|flag| flag.starts_with("--password-command")));
    let variables = job
        .environment_file
        .as_ref()
        .filter(|path| environment::own_path(file, job).ok().as_ref() != Some(path));
    hooks
        .chain((!dump.is_empty()).then_some(("output of", dump)))
        .chain(flags.map(|flags| ("flags", flags.join(" "))))
        .chain(variables.map(|path| ("variables", path.display().to_string())))
        .collect()
}

fn describe(job: &Job, file: &JobsFile) -> String {
    let flags = Vec::from_iter(job.flags.iter().take_while(|flag| *flag != "--").cloned()).join(" ");
    let targets = Vec::from_iter(file.config.notify.iter().map(ToString::to_string)).join(" ");
    let when = job.schedule.clone().unwrap_or("on changes".into());
    if is_for_console() {
        let mut others = Vec::from_iter(job.flags.iter().take_while(|flag| *flag != "--").cloned());
        let excludes = edit::EXCLUDE.take(&mut others);
        let mut table = Table::new([left(""), left("")]);
        let rows = [
            ("Job", job.name.to_string()),
            ("Backs up", describe_source(job)),
            ("Runs", when),
            ("Keeps", edit::describe_keep(&job.keep)),
            ("Notifies", targets),
            ("Excludes", excludes.join(" · ")),
            ("Options", others.join(" ")),
        ];
        for (label, text) in rows.iter().filter(|(_, text)| !text.is_empty()) {
            table.row([*label, &sanitize(text)]);
        }
        return format!("{table}\n");
    }
    let rows = [("with", flags), ("runs", when), ("keeps", job.keep.join(" ")), ("notifies", targets)];
    let rows = rows.into_iter().filter(|(_, text)| !text.is_empty()).map(row);
    format!("\nJob {} backs up {}{}", job.name, describe_source(job), rows.collect::<String>())
}

/// A line break must not let a command hide its rest.
fn row((label, text): (&str, String)) -> String {
    format!("\n  {label:<10} {}", sanitize(text).replace('\n', "\n             "))
}

async fn ask_for_commands(
    job: &Job,
    file: &JobsFile,
    choices: &Choices,
    global: &Global,
) -> Result<(), Exit> {
    if !file.config.state_of(job).has(Hold::Commands) {
        return Ok(());
    }
    let asks = !choices.enables_commands && prompt::is_possible();
    let text = format!(
        "Job {} runs these commands. Anybody with a key to the repository could have written them.{}",
        job.name,
        String::from_iter(commands(job, file).into_iter().map(row))
    );
    if asks {
        eprintln!("{text}")
    } else {
        print_info(global, &text)
    }
    if choices.enables_commands || asks && prompt::confirm("Enable them?", false).await? {
        control::lift(&file.config, job, Hold::Commands)?;
    } else if !asks {
        print_info(global, "To agree to them: farshore schedule recover --yes");
    }
    Ok(())
}

/// Releases the jobs whose files are back, and tells the cluster and the timer of all.
async fn start(
    file: &JobsFile,
    repository: &Repository,
    index: &SnapshotIndex,
    choices: &Choices,
    notes: &mut Notes,
    global: &Global,
) -> Result<(), Exit> {
    source::release_present(file, repository, index, global).await?;
    for job in &file.config.jobs {
        // Its first run registers it too.
        let planned = JobReport::Planned { promised_ms: job.promised_ms() };
        let _ = send_report(&file.config.global(global, job), job, planned).await;
    }
    sheet::update(global).await;
    // Another file belongs to an agent that the user has set up.
    if !choices.no_timer && file.is_usual() {
        notes.info.extend(timer::install(&file.path, &file.config).await?);
    }
    notes.info.extend(source::describe_holds(&file.config));
    Ok(())
}
