//! The `enumerate` subcommand: injects a crash at every call of a flow. Each run is a child
//! process. The first run of a flow has no crash and lists the calls.

#![expect(clippy::disallowed_methods, reason = "starts real processes and reports their real duration")]

use super::{shim, single};
use anyhow::{Context, Result, bail};
use clap::Args;
use farshore_core::host::task::splitmix;
use farshore_core::mutant::{self, Mutant};
use farshore_sim::calls::Moment;
use farshore_sim::enumerate::{self, Flow, Outcome, Point, Span};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

/// Arguments of `enumerate`.
#[derive(Args, Debug)]
pub struct EnumerateArgs {
    /// Run only this flow (repeatable)
    #[arg(long, value_enum, value_name = "FLOW")]
    flow: Vec<Flow>,
    /// Seed of the simulated cluster
    #[arg(long, default_value_t = 1, value_name = "SEED")]
    seed: u64,
    /// Run only every N-th crash point
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
    /// Skip the first N crash points
    #[arg(long, default_value_t = 0, value_name = "N")]
    start: u64,
    /// Shuffle the crash points differently, so that a run that stops early covers others
    #[arg(long, default_value_t = 1, value_name = "N")]
    salt: u64,
    /// Start no more runs of a flow after this many have failed
    #[arg(long, value_name = "N")]
    stop_after_failures: Option<u64>,
    /// Start no more runs of a flow after this many seconds
    #[arg(long, value_name = "SECONDS")]
    stop_after: Option<u64>,
    /// Kill processes instead of cutting their power
    #[arg(long)]
    kill: bool,
    /// Run only this point: PROCESS:CALL:before or PROCESS:CALL:after, optionally with :kill (with
    /// one --flow)
    #[arg(long, value_name = "POINT")]
    at: Option<Point>,
    /// Write every event of the run to this file (with --at)
    #[arg(long, requires = "at", value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Run only once, without a crash, and count the calls (with one --flow)
    #[arg(long)]
    survey: bool,
    /// Run as a child process that exits with its parent
    #[arg(long, hide = true)]
    as_child: bool,
    /// Run with this deliberate defect
    #[arg(long, hide = true, value_name = "NAME")]
    mutant: Option<Mutant>,
}

/// The result of one run, as a child reports it to its parent.
#[derive(Serialize, Deserialize)]
struct PointReport {
    message_type: String,
    flow: String,
    seed: u64,
    point: Option<String>,
    call: Option<String>,
    ok: bool,
    reached: bool,
    violation: Option<String>,
    hash: String,
    events: u64,
    orphans: u64,
    virtual_seconds: f64,
    wall_seconds: f64,
    recent: Vec<String>,
    /// Call counts by process and kind.
    calls: BTreeMap<u64, BTreeMap<String, u64>>,
    /// Every crash point, with the kind of its call.
    points: Vec<(String, String)>,
}

/// The totals of a flow.
#[derive(Serialize)]
struct FlowSummary {
    message_type: &'static str,
    flow: &'static str,
    seed: u64,
    calls: u64,
    processes: usize,
    points: u64,
    run: u64,
    failed: u64,
    unreached: u64,
    orphans: u64,
    wall_seconds: f64,
    ok: bool,
}

/// Executes `enumerate`. Returns true if no point failed.
pub fn run(args: &EnumerateArgs) -> Result<bool> {
    if args.survey || args.at.is_some() {
        let [flow] = args.flow[..] else { bail!("--at and --survey need exactly one --flow") };
        return run_single(flow, args);
    }
    let flows = if args.flow.is_empty() { Flow::ALL.to_vec() } else { args.flow.clone() };
    let mut ok = true;
    for flow in flows {
        ok &= run_flow(flow, args)?;
    }
    Ok(ok)
}

/// Runs in this process, so that a debugger and `RUST_LOG` work.
fn run_single(flow: Flow, args: &EnumerateArgs) -> Result<bool> {
    if args.as_child {
        shim::die_with_parent();
    }
    shim::disable_aslr();
    shim::keep_memory();
    single::log_if_wanted();
    args.mutant.map_or(Ok(()), mutant::choose)?;
    let trace = match &args.trace {
        Some(path) => {
            let file = std::fs::File::create(path).with_context(|| format!("write {}", path.display()))?;
            Some(Box::new(std::io::BufWriter::new(file)) as Box<dyn std::io::Write + Send>)
        }
        None => None,
    };
    let panics = single::watch_panics();
    let seed = args.seed;
    let point = args.at;
    let wall = Instant::now();
    let outcome = single::in_new_thread(move || {
        shim::activate(seed);
        let outcome = enumerate::run(flow, seed, point, trace);
        shim::deactivate();
        outcome
    });
    let mut report = PointReport::of(flow, args, outcome, wall.elapsed().as_secs_f64());
    if let Some(panic) = panics.lock().expect("lock poisoned").first()
        && report.ok
    {
        (report.ok, report.violation) = (false, Some(format!("live: something panicked: {panic}")));
    }
    if args.as_child || args.json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        report.print();
    }
    Ok(report.ok)
}

impl PointReport {
    fn of(flow: Flow, args: &EnumerateArgs, outcome: Outcome, wall_seconds: f64) -> Self {
        let mut calls = BTreeMap::<u64, BTreeMap<String, u64>>::new();
        for span in &outcome.spans {
            let kinds = calls.entry(span.label).or_default();
            span.calls.iter().for_each(|(_, call)| *kinds.entry(call.to_string()).or_default() += 1);
        }
        let points = outcome.spans.iter().flat_map(Span::points);
        let points = points.map(|(point, call)| (point.to_string(), call.to_string())).collect();
        let ok = outcome.violation.is_none();
        PointReport {
            message_type: "point".into(),
            flow: flow.as_str().into(),
            seed: args.seed,
            point: args.at.map(|point| point.to_string()),
            call: None,
            ok,
            reached: outcome.reached,
            violation: outcome.violation,
            hash: format!("{:016x}", outcome.digest.hash),
            events: outcome.digest.events,
            orphans: outcome.orphans,
            virtual_seconds: outcome.virtual_seconds,
            wall_seconds,
            recent: if ok { Vec::new() } else { outcome.recent },
            calls,
            points,
        }
    }
    fn broken(flow: Flow, seed: u64, why: String) -> Self {
        PointReport {
            message_type: "point".into(),
            flow: flow.as_str().into(),
            seed,
            point: None,
            call: None,
            ok: false,
            reached: false,
            violation: Some(why),
            hash: String::new(),
            events: 0,
            orphans: 0,
            virtual_seconds: 0.0,
            wall_seconds: 0.0,
            recent: Vec::new(),
            calls: BTreeMap::new(),
            points: Vec::new(),
        }
    }
    fn print(&self) {
        let point = self.point.as_deref().unwrap_or("no crash");
        let call = self.call.as_deref().unwrap_or("");
        let verdict = match &self.violation {
            Some(violation) => violation.as_str(),
            None if self.reached => "ok",
            None => "ok, but the crash point was not reached",
        };
        println!(
            "{} {point} {call} {}  {} events  {:.1} s in {:.2} s  {verdict}",
            self.flow, self.hash, self.events, self.virtual_seconds, self.wall_seconds
        );
        for (label, kinds) in &self.calls {
            println!("  p{label}: {} calls: {kinds:?}", kinds.values().sum::<u64>());
        }
        if !self.ok {
            eprintln!("last events before the violation:");
            self.recent.iter().for_each(|line| eprintln!("  {line}"));
            if let Some(point) = &self.point {
                let flow = &self.flow;
                let seed = self.seed;
                eprintln!("replay: farshore-sim enumerate --flow {flow} --seed {seed} --at {point}");
            }
        }
    }
}

/// Runs the selected points of a flow in parallel, one process per CPU.
fn run_flow(flow: Flow, args: &EnumerateArgs) -> Result<bool> {
    let wall = Instant::now();
    let survey = finish(flow, args.seed, None, start(flow, args, None)?);
    if !survey.ok {
        survey.print();
        return Ok(false);
    }
    let parse = |(point, call): &(String, String)| {
        let point: Point = point.parse().map_err(anyhow::Error::msg)?;
        Ok((Point { power: !args.kill, ..point }, call.clone()))
    };
    let points = survey.points.iter().map(parse).collect::<Result<Vec<(Point, String)>>>()?;
    let chosen = points.iter().skip(args.start as usize).step_by(args.every as usize);
    let mut chosen: Vec<_> = chosen.collect();
    // Shuffle the points. In order, an early stop would cover only the first calls of one machine.
    chosen.sort_by_key(|(point, _)| splitmix(splitmix(args.salt, point.label), point.number));
    let width = std::thread::available_parallelism().map_or(1, usize::from);
    let mut sum = FlowSummary {
        message_type: "flow",
        flow: flow.as_str(),
        seed: args.seed,
        calls: survey.calls.values().flat_map(BTreeMap::values).sum(),
        processes: survey.calls.len(),
        points: points.len() as u64,
        run: 0,
        failed: 0,
        unreached: 0,
        orphans: 0,
        wall_seconds: 0.0,
        ok: true,
    };
    let mut chosen = chosen.into_iter();
    let mut running = VecDeque::new();
    loop {
        let late = args.stop_after.is_some_and(|most| wall.elapsed().as_secs() >= most);
        let enough = args.stop_after_failures.is_some_and(|most| sum.failed >= most);
        while running.len() < width && !late && !enough {
            let Some((point, call)) = chosen.next() else { break };
            running.push_back((*point, call, start(flow, args, Some(*point))?));
        }
        let Some((point, call, child)) = running.pop_front() else { break };
        let mut report = finish(flow, args.seed, Some(point), child);
        report.call = Some(call.clone());
        // Runs are identical up to the crash, so every `before` point must be reached. A call still
        // in flight when the flow ends has no `after` point.
        if report.ok && !report.reached && point.moment == Moment::Before {
            report.ok = false;
            report.violation = Some("deterministic: the crash point was not reached".into());
        }
        sum.run += 1;
        sum.failed += u64::from(!report.ok);
        sum.unreached += u64::from(!report.reached);
        sum.orphans += report.orphans;
        if args.json {
            println!("{}", serde_json::to_string(&report)?);
        } else if !report.ok {
            report.print();
        }
    }
    sum.wall_seconds = wall.elapsed().as_secs_f64();
    sum.ok = sum.failed == 0;
    if args.json {
        println!("{}", serde_json::to_string(&sum)?);
    } else {
        println!(
            "{}: {} points ({} calls of {} processes), {} run, {} failed, {} not reached, \
             {} orphan shards, {:.0} s",
            sum.flow,
            sum.points,
            sum.calls,
            sum.processes,
            sum.run,
            sum.failed,
            sum.unreached,
            sum.orphans,
            sum.wall_seconds
        );
    }
    Ok(sum.ok)
}

fn start(flow: Flow, args: &EnumerateArgs, point: Option<Point>) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe().context("find this program")?);
    command.args(["enumerate", "--as-child", "--flow", flow.as_str(), "--seed", &args.seed.to_string()]);
    match point {
        Some(point) => command.args(["--at", &point.to_string()]),
        None => command.arg("--survey"),
    };
    if let Some(mutant) = args.mutant {
        command.args(["--mutant", mutant.name()]);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    command.spawn().context("start a process")
}

fn finish(flow: Flow, seed: u64, point: Option<Point>, child: Child) -> PointReport {
    let report = child.wait_with_output().map_err(|e| e.to_string()).and_then(|output| {
        let stdout = String::from_utf8_lossy(&output.stdout);
        let report = stdout.lines().last().and_then(|line| serde_json::from_str::<PointReport>(line).ok());
        report.ok_or_else(|| format!("process: ended without a result: {}", output.status))
    });
    let mut report = report.unwrap_or_else(|why| PointReport::broken(flow, seed, why));
    report.point = point.map(|point| point.to_string());
    report
}
