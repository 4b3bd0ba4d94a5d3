//! `farshore schedule run`: asks for a run and follows it. If no agent runs, this process is the agent.

use crate::args::{Global, SECRET_FLAGS, TRANSFER_FLAGS};
use crate::exit::{self, Exit};
use crate::input::signals::stop_signal;
use crate::jobs::agent::config::Job;
use crate::jobs::agent::state::{Kind, Request, Run, RunResult, is_claimed};
use crate::jobs::agent::{self, Ended, Scope};
use crate::jobs::file::JobsFile;
use crate::jobs::{control, environment};
use crate::output::departure::describe_departed;
use crate::output::json;
use crate::output::progress::Line;
use crate::output::terminal::{print_info, warn};
use crate::output::text::{count, period};
use farshore_core::units::Bytes;
use std::time::Duration;
use tokio::time::sleep;

const POLL: Duration = Duration::from_millis(250);

pub(super) async fn run(file: &JobsFile, job: &Job, global: &Global) -> Result<(), Exit> {
    file.config.state_of(job).refuse_if_held()?;
    let state = &file.config.state;
    let line = Line::new(global);
    let records = file.config.state_of(job).run_records();
    let request = file.config.state_of(job).run_request();
    let before = records.runs().next().map_or(0, |run| run.number);
    let own =
        || records.runs().take_while(|run| run.number > before).filter(|run| run.kind == Kind::Backup).last();
    environment::unpinned(&file.config, job).inspect(|text| warn(global, text));
    unused_flag(file, job, global)
        .inspect(|long| warn(global, &format!("--{long} has no effect: the job runs as it was saved")));
    if control::is_running(&file.config, job) && !global.quiet {
        warn(global, &format!("job {} is running already; it runs again once that has ended", job.name));
    }
    Request::reload(state).submit().and_then(|()| request.submit())?;
    let progress = async {
        loop {
            line.show(own().map_or("waiting for the agent".into(), |run| {
                format!("{}, {}", count(run.files, "file"), Bytes(run.bytes))
            }));
            sleep(POLL).await;
        }
    };
    let is_over = || !request.is_pending() && own().is_none_or(|run| run.exit_code.is_some());
    let served = tokio::select! {
        served = serve_until(file, is_over, global) => served,
        () = progress => unreachable!("the progress never ends"),
    };
    drop(line);
    served.inspect_err(|_| _ = request.take())?;
    report(
        &own()
            .ok_or_else(|| Exit::failure(format!("the run could not be recorded in {}", state.display())))?,
        global,
    )
}

/// A typed flag that the job's own settings override, or that the running agent does not get.
fn unused_flag<'a>(file: &JobsFile, job: &Job, typed: &'a Global) -> Option<&'a str> {
    let own = file.config.global(typed, job);
    let has_agent = is_claimed(&file.config.state);
    let is_saved =
        |long: &&str| has_agent || job.flags.iter().any(|flag| flag.starts_with(&format!("--{long}")));
    let mut unused = Vec::from_iter(TRANSFER_FLAGS.into_iter().filter(is_saved));
    unused.extend(SECRET_FLAGS.into_iter().filter(|_| has_agent || file.config.has_secret()));
    unused.extend((own.repo != typed.repo).then_some("repo"));
    unused.extend((own.profile != typed.profile).then_some("profile"));
    typed.typed(&unused)
}

async fn serve_until(file: &JobsFile, is_over: impl Fn() -> bool, global: &Global) -> Result<(), Exit> {
    let interrupted = || Err(Exit::code(exit::INTERRUPTED, "interrupted"));
    let mut stop = std::pin::pin!(stop_signal());
    while !is_over() {
        match agent::serve(&file.path, Scope::Requested, global).await? {
            Ended::Stopped => return interrupted(),
            Ended::Finished(undelivered) => undelivered.iter().for_each(|exit| warn(global, &exit.message)),
            Ended::Busy => {}
        }
        tokio::select! {
            _ = &mut stop => return interrupted(),
            () = sleep(if is_over() { Duration::ZERO } else { POLL }) => {}
        }
    }
    Ok(())
}

fn report(run: &Run, global: &Global) -> Result<(), Exit> {
    if global.json {
        json::print(run);
    }
    if run.has_failed() {
        return Err(Exit::failure(format!(
            "job {0} failed: {1} (log: farshore schedule log {0})",
            run.job,
            run.cause.as_deref().unwrap_or_default()
        )));
    }
    let id = run.snapshot_id.as_deref().unwrap_or_default();
    let files = count(run.files, "file");
    let took = period(run.duration_ms);
    print_info(
        global,
        &format!(
            "Saved snapshot {id:.8} in {took}: {files}, {}, {} added.",
            Bytes(run.bytes),
            Bytes(run.bytes_added)
        ),
    );
    if run.files_left > 0 {
        print_info(global, &describe_departed(run.files_left));
    }
    let incomplete = if run.result == RunResult::Incomplete { "the backup is incomplete: " } else { "" };
    run.cause.iter().for_each(|cause| warn(global, &format!("{incomplete}{cause}")));
    Ok(())
}
