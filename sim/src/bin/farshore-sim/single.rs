//! Runs one plan in this process.

#![expect(clippy::disallowed_methods, reason = "writes real files and measures real time")]

use super::args::{Outputs, RunOptions};
use super::report::Report;
use super::{shim, timeline};
use anyhow::{Context, Result};
use farshore_core::mutant;
use farshore_sim::plan::script::Script;
use farshore_sim::scenario::{self, Options};
use std::fs::File;
use std::io::BufWriter;
use std::path::Path;
use std::sync::{Arc, Mutex};

/// Runs a plan and returns its report.
pub fn run(script: Script, run_options: &RunOptions, outputs: &Outputs) -> Result<Report> {
    shim::disable_aslr();
    shim::keep_memory();
    log_if_wanted();
    run_options.mutant.map_or(Ok(()), mutant::choose)?;
    let profile = script.plan.profile;
    let mut options = Options::of(script.plan.clone());
    if let Some(path) = &outputs.trace {
        options.trace = Some(Box::new(BufWriter::new(create(path)?)));
    }
    let timeline_file = outputs.timeline.as_ref().map(|path| create(path)).transpose()?;
    options.timeline = timeline_file.is_some();
    options.disturb = run_options.inject_nondeterminism.map(|at| (at, std::process::id().into()));

    let panics = watch_panics();
    let wall = std::time::Instant::now();
    let (mut outcome, leaks) = in_new_thread(move || {
        shim::activate(options.plan.seed);
        let outcome = scenario::run_script(&script, &mut options);
        (outcome, shim::deactivate())
    });
    let wall = wall.elapsed().as_secs_f64();
    if let (Some(mut file), Some(kept)) = (timeline_file, outcome.timeline.take()) {
        let title = format!("{} seed {}", profile.as_str(), outcome.seed);
        let end_us = (outcome.virtual_seconds * 1e6) as u64;
        timeline::write(&mut file, &kept, &title, end_us).context("write the timeline")?;
    }
    let mut report = Report::of(profile, outcome, wall, leaks);
    if let Some(panic) = panics.lock().expect("lock poisoned").first()
        && report.ok
    {
        report.fail(format!("live: something panicked: {panic}"));
    }
    Ok(report)
}

/// Records all further panics of this process. A panic ends only its own task and could otherwise
/// go unnoticed.
pub fn watch_panics() -> Arc<Mutex<Vec<String>>> {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let kept = seen.clone();
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        kept.lock().expect("lock poisoned").push(panic.to_string());
        before(panic);
    }));
    seen
}

/// Reads a plan.
pub fn read_plan(path: &Path) -> Result<Script> {
    let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    Script::parse(&text).with_context(|| path.display().to_string())
}

/// Writes a plan.
pub fn write_plan(path: &Path, plan: &Script) -> Result<()> {
    std::fs::write(path, plan.to_json()).with_context(|| format!("write {}", path.display()))
}

fn create(path: &Path) -> Result<File> {
    File::create(path).with_context(|| format!("write {}", path.display()))
}

/// Logs to standard error if `RUST_LOG` is set.
pub fn log_if_wanted() {
    if std::env::var_os("RUST_LOG").is_some() {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).without_time().with_writer(std::io::stderr).init();
    }
}

/// Runs in a new thread, whose hash map keys are not yet seeded, so that enabling logs cannot
/// change the run.
pub fn in_new_thread<T: Send>(run: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        scope.spawn(run).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
