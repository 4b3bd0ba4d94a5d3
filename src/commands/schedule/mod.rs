//! `farshore schedule`: creates, changes, lists and removes jobs, and shows their runs.

mod preview;
mod run_now;

use crate::args::{Global, JobArgs, ScheduleArgs, ScheduleCommand};
use crate::exit::{self, Exit};
use crate::install::identity::Identity;
use crate::jobs::agent::config::{Hook, Job};
use crate::jobs::agent::publish;
use crate::jobs::agent::state::Run;
use crate::jobs::answers::{self, Addressee};
use crate::jobs::control;
use crate::jobs::file::JobsFile;
use crate::jobs::view::{self, JobView};
use crate::jobs::{identity, recovery, save};
use crate::monitor::report::text::problem_lines;
use crate::output::json;
use crate::output::table::{Table, left};
use crate::output::terminal::print_info;
use crate::output::text::span;
use farshore_sdk::health::Code;
use farshore_sdk::local_cluster;
use schemars::JsonSchema;
use serde::Serialize;

/// Runs `farshore schedule`.
pub async fn run(args: ScheduleArgs, global: &Global) -> Result<u8, Exit> {
    let mut file = JobsFile::read(args.config.as_deref())?;
    if args.dry_run && args.command.is_some() {
        return Err(Exit::failure("--dry-run takes no command; to preview a job, give --name JOB"));
    } else if args.dry_run {
        return Box::pin(preview::run(&file, args.job, global)).await.map(|()| exit::OK);
    }
    let only_reads = matches!(
        args.command,
        None | Some(ScheduleCommand::List | ScheduleCommand::History { .. } | ScheduleCommand::Log { .. })
    );
    let changes = !only_reads || args.job != JobArgs::default();
    if changes {
        file.check_owner()?;
    }
    // The agent of a run reports for itself.
    let publishes = changes && !matches!(args.command, Some(ScheduleCommand::Run { .. }));
    match (args.command, args.job == JobArgs::default()) {
        (None, false) => change(&mut file, args.job, global).await?,
        (Some(_), false) => {
            return Err(Exit::failure(
                "give either a command or the settings of a job; write a path of that name as ./NAME",
            ));
        }
        (None | Some(ScheduleCommand::List), _) => list(&file, global),
        (Some(ScheduleCommand::Run { job }), _) => run_now::run(&file, choose(&file, job)?, global).await?,
        (Some(ScheduleCommand::History { job }), _) => list_runs(&file, job, global)?,
        (Some(ScheduleCommand::Log { job, run }), _) => {
            let records = file.config.state_of(choose(&file, job)?).run_records();
            let number = run.or(records.runs().next().map(|run| run.number));
            print!("{}", records.log(number.ok_or_else(|| Exit::failure("this job has not run yet"))?)?);
        }
        (Some(ScheduleCommand::Pause { job }), _) => set_paused(&mut file, job, true, global)?,
        (Some(ScheduleCommand::Resume { job }), _) => set_paused(&mut file, job, false, global)?,
        (Some(ScheduleCommand::Cancel { job }), _) => {
            let job = choose(&file, job)?;
            let was_running = control::cancel(&file.config, job).await?;
            print_info(
                global,
                &format!("Job {} {}.", job.name, if was_running { "is cancelled" } else { "is not running" }),
            );
        }
        (Some(ScheduleCommand::Accept { job, paths }), _) => {
            let to = addressee(&file, job)?;
            print_info(global, &answers::accept(&mut file, &to, &paths, global).await?);
        }
        (Some(ScheduleCommand::Drop { job }), _) => {
            print_info(global, &answers::give_up(&file.config, &addressee(&file, job)?, global).await?);
        }
        (Some(ScheduleCommand::Recover { host, yes, no_timer, old_home }), _) => {
            let choices = recovery::Choices { host, enables_commands: yes, no_timer, old_home };
            Box::pin(recovery::resume(&mut file, choices, global)).await?.print(global);
            if global.json {
                json::print(&Jobs(JobView::all(&file, global)));
            }
        }
        (Some(ScheduleCommand::Rename { job, new_name }), _) => {
            identity::rename(&mut file, &job, &new_name, global).await?;
            print_info(global, &format!("Job {job} is now {new_name}."));
        }
        (Some(ScheduleCommand::Identity { same_as, new }), _) => {
            identify(&file, same_as, new, global).await?
        }
        (Some(ScheduleCommand::Remove { job }), _) => {
            let notes = control::remove(&mut file, &job, global).await?;
            print_info(
                global,
                &format!("Removed job {job}. Its snapshots stay: farshore snapshots --tag job-{job}"),
            );
            notes.print(global);
        }
    }
    if publishes {
        let mut of_timer = view::findings(&file, &JobView::all(&file, global));
        of_timer.retain(|found| found.code == Code::TimerSilent && found.is_of_job());
        Box::pin(publish::after_change(&file.config, of_timer, global)).await;
    }
    Ok(exit::OK)
}

async fn identify(
    file: &JobsFile,
    same_as: Option<String>,
    is_new: bool,
    global: &Global,
) -> Result<(), Exit> {
    let state = &file.config.state;
    if let Some(machine) = same_as {
        identity::adopt(file, &machine, global).await?;
    } else if is_new {
        Identity::update(state, Identity::start_afresh)?;
    }
    print_info(global, &format!("From their next run on, the jobs back up as {}.", Identity::machine(state)));
    Identity::question(state)
        .inspect(|question| print_info(global, &problem_lines("", &question.text, &question.next)));
    Ok(())
}

fn choose(file: &JobsFile, name: Option<String>) -> Result<&Job, Exit> {
    match (name, &file.config.jobs[..]) {
        (Some(name), _) => file.config.job(&name),
        (None, [only]) => Ok(only),
        (None, _) => Err(Exit::failure("name a job; `farshore schedule` lists them")),
    }
}

fn addressee(file: &JobsFile, name: Option<String>) -> Result<Addressee, Exit> {
    match name {
        Some(name) => Addressee::parse(&file.config, &name),
        None => Ok(Addressee::Job(choose(file, None)?.clone().into())),
    }
}

fn set_paused(
    file: &mut JobsFile,
    name: Option<String>,
    is_paused: bool,
    global: &Global,
) -> Result<(), Exit> {
    let job = choose(file, name)?.clone();
    control::set_paused(file, job.name.as_str(), is_paused)?;
    let name = &job.name;
    let view = JobView::new(&file.config, file.config.job(job.name.as_str())?, global);
    let text = match (is_paused, control::is_running(&file.config, &job)) {
        (true, true) => format!(
            "Job {name} is paused once its present run ends; to end that now: farshore schedule cancel {name}"
        ),
        (true, false) => format!("Job {name} is paused until: farshore schedule resume {name}"),
        (false, _) => format!("Job {name} is resumed; next run: {}", view.next()),
    };
    print_info(global, &text);
    if global.json {
        json::print(&Jobs(vec![view]));
    }
    Ok(())
}

async fn change(file: &mut JobsFile, args: JobArgs, global: &Global) -> Result<(), Exit> {
    let (name, notes) = save::save(file, args, global, true).await?;
    let job = file.config.job(name.as_str())?;
    let view = JobView::new(&file.config, job, global);
    let or = |words: Vec<String>, none: &str| if words.is_empty() { none.into() } else { words.join(" ") };
    let mut table = Table::new([left(""), left("")]);
    table.row(["  backs up", &view.source]);
    let flags = Vec::from_iter(job.flags.iter().take_while(|flag| *flag != "--").cloned());
    Some(flags)
        .filter(|flags| !flags.is_empty())
        .iter()
        .for_each(|flags| table.row(["  with", &flags.join(" ")]));
    let window = if job.jitter.is_zero() {
        String::new()
    } else {
        format!(", within {}", span(job.jitter.as_millis() as u64))
    };
    table.row(["  runs", &format!("{}{window}; next: {}", view.when(), view.next())]);
    let kept = match notes.has_policy {
        true => "what the retention policy keeps; see forget --show-policy",
        false => "every snapshot; see --keep-daily",
    };
    table.row(["  keeps", &or(job.keep.clone(), kept)]);
    let nobody = match local_cluster::dir(global.profile()) {
        Some(_) => "nobody; see --notify",
        None => "only those whom the cluster notifies; see --notify",
    };
    table.row(["  notifies", &or(file.config.notify.iter().map(ToString::to_string).collect(), nobody)]);
    let directory = job.directory.as_ref().map(|dir| dir.to_string_lossy());
    let hooks = ["only if", "before", "after", "on failure", "finally"]
        .into_iter()
        .zip(Hook::ALL.map(|hook| job.hooks.get(hook)));
    let more = [
        ("summary", file.config.summary.as_deref()),
        ("waits for", job.on_ac_power.then_some("mains power")),
    ];
    for (label, text) in more.into_iter().chain(hooks).chain([("commands run in", directory.as_deref())]) {
        text.iter().for_each(|text| table.row([&format!("  {label}"), *text]));
    }
    print_info(global, &format!("Saved job {name} in {}\n{table}", file.path.display()));
    if global.json {
        json::print(&Jobs(vec![view]));
    }
    notes.print(global);
    let hold = file
        .config
        .state_of(file.config.job(name.as_str())?)
        .describe_hold()
        .map(|(what, next)| format!("It {what}; {next}"));
    print_info(global, &hold.unwrap_or(format!("Try it now: farshore schedule run {name}")));
    Ok(())
}

fn list(file: &JobsFile, global: &Global) {
    let jobs = JobView::all(file, global);
    if global.json {
        json::print(&Jobs(jobs));
    } else if jobs.is_empty() {
        println!("There is no job in {}; `farshore schedule PATH` creates one.", file.path.display());
    } else {
        println!("{}", view::table(&jobs, ""));
        for finding in view::findings(file, &jobs) {
            print!("\n{}", problem_lines("", &finding.text, &finding.next));
        }
    }
}

fn list_runs(file: &JobsFile, name: Option<String>, global: &Global) -> Result<(), Exit> {
    let jobs =
        name.map_or(Ok(&file.config.jobs[..]), |name| file.config.job(&name).map(std::slice::from_ref))?;
    let mut runs: Vec<Run> =
        jobs.iter().flat_map(|job| Vec::from_iter(file.config.state_of(job).run_records().runs())).collect();
    runs.sort_by_key(|run| run.started_ms);
    if global.json {
        json::print(&Runs(runs));
    } else if runs.is_empty() {
        println!("Nothing has run yet.");
    } else {
        println!("{}", view::run_table(&runs));
    }
    Ok(())
}

/// The output of `farshore schedule --json`: all jobs, or the one that was saved.
#[derive(Serialize, JsonSchema)]
struct Jobs(Vec<JobView>);

/// The output of `farshore schedule history --json`: the runs, oldest first.
#[derive(Serialize, JsonSchema)]
struct Runs(Vec<Run>);

#[cfg(test)]
mod tests {
    use crate::output::json::testing::assert_schema;

    #[test]
    fn schemas_are_current() {
        assert_schema::<super::Jobs>("schedule");
        assert_schema::<super::Runs>("schedule-history");
        assert_schema::<super::Run>("schedule-run");
    }
}
