//! The `run` and `replay` subcommands. A single run stays in this process. A batch runs in parallel
//! child processes and is reported in seed order.

use super::args::{Outputs, ReplayArgs, RunArgs, RunOptions};
use super::child::{self, Job};
use super::report::Report;
use super::summary::Summary;
use super::{determinism, shim, single};
use anyhow::{Result, bail};
use farshore_sim::plan::script::Script;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;

/// Executes `run`. Returns true if nothing failed.
pub fn run(args: &RunArgs) -> Result<bool> {
    if args.as_child {
        shim::die_with_parent();
    }
    if let Some(path) = &args.plan {
        return run_single(single::read_plan(path)?, Some(path), &args.options, &args.outputs);
    }
    let Some(seed) = args.seed else {
        if args.outputs.trace.is_some() || args.outputs.timeline.is_some() {
            bail!("--trace and --timeline need a single run: add --seed");
        }
        return Ok(batch(args));
    };
    let plan = Script::draw(seed, args.profile);
    if let Some(path) = &args.plan_out {
        single::write_plan(path, &plan)?;
    }
    if args.options.twice {
        return run_twice(&Job::Seed(seed, args.profile), &args.options, &args.outputs);
    }
    run_single(plan, None, &args.options, &args.outputs)
}

/// Executes `replay`. Returns true if nothing failed.
pub fn replay(args: &ReplayArgs) -> Result<bool> {
    let plan = single::read_plan(&args.plan)?;
    if args.options.twice {
        return run_twice(&Job::Plan(plan.plan.seed, args.plan.clone()), &args.options, &args.outputs);
    }
    run_single(plan, Some(&args.plan), &args.options, &args.outputs)
}

/// Runs in this process, so that a debugger and `RUST_LOG` work.
fn run_single(plan: Script, file: Option<&Path>, options: &RunOptions, outputs: &Outputs) -> Result<bool> {
    let mut report = single::run(plan, options, outputs)?;
    report.replay_by(file);
    report.print(options.json);
    Ok(report.ok)
}

fn run_twice(job: &Job, options: &RunOptions, outputs: &Outputs) -> Result<bool> {
    if outputs.trace.is_some() || outputs.timeline.is_some() {
        bail!("--trace and --timeline cannot be used with --twice");
    }
    let report = determinism::run(job, options);
    report.print(options.json);
    Ok(report.ok)
}

fn batch(args: &RunArgs) -> bool {
    let jobs = (args.start..args.start.saturating_add(args.seeds)).map(|seed| Job::Seed(seed, args.profile));
    let mut summary = Summary::begin(args.profile, args.options.twice);
    let most = args.stop_after_failures.unwrap_or(u64::MAX);
    run_all(jobs.collect(), &args.options, |report| {
        report.print(args.options.json);
        summary.add(&report);
        summary.failed < most && args.stop_after.is_none_or(|seconds| summary.lasted() < seconds as f64)
    });
    summary.end();
    summary.print(args.options.json);
    summary.failed == 0
}

/// Runs the jobs in parallel and passes each report to `on_report` in job order. Once that returns
/// false, no new job starts; running jobs are still reported.
pub fn run_all(jobs: Vec<Job>, options: &RunOptions, mut on_report: impl FnMut(Report) -> bool) {
    let width = options.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let next = AtomicU64::new(0);
    let enough = AtomicBool::new(false);
    // Without a buffer, a worker cannot start many jobs before its failure has been counted.
    let (send, receive) = mpsc::sync_channel(0);
    std::thread::scope(|scope| {
        for _ in 0..width.clamp(1, jobs.len().max(1)) {
            let send = send.clone();
            let next = &next;
            let enough = &enough;
            let jobs = &jobs;
            scope.spawn(move || {
                while !enough.load(Ordering::Relaxed) {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(job) = jobs.get(at as usize) else { return };
                    let report = if options.twice {
                        determinism::run(job, options)
                    } else {
                        child::run(job, options, None)
                    };
                    if send.send((at, report)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(send);
        let mut early = BTreeMap::new();
        let mut due = 0;
        for (at, report) in receive {
            early.insert(at, report);
            while let Some(report) = early.remove(&due) {
                due += 1;
                if !on_report(report) {
                    enough.store(true, Ordering::Relaxed);
                }
            }
        }
    });
}
