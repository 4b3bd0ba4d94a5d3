//! The `mutants` subcommand. It runs seeds against each deliberate defect, in child processes,
//! until the defect is caught or its bound is reached. This shows that a passing simulation is
//! meaningful.

use super::args::RunOptions;
use super::batch;
use super::child::{self, Job, Scratch};
use super::report::Report;
use super::single::write_plan;
use anyhow::{Result, bail};
use clap::Args;
use farshore_core::mutant::{self, Mutant, MutantError};
use farshore_sim::mutants::{Bound, Ended, Place, Row, bound, head, summary};
use farshore_sim::plan::Profile;
use std::collections::BTreeMap;

/// Arguments of `mutants`.
#[derive(Args, Debug)]
pub struct MutantsArgs {
    /// Try at most this many seeds for each defect, instead of its default bound
    #[arg(long, value_name = "N")]
    seeds: Option<u64>,
    /// First seed
    #[arg(long, default_value_t = 1, value_name = "SEED")]
    start: u64,
    /// Test only this defect (repeatable)
    #[arg(long, value_name = "NAME")]
    only: Vec<Mutant>,
    /// Use this profile instead of each defect's default
    #[arg(long, value_enum)]
    profile: Option<Profile>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Processes to run in parallel [default: one per CPU]
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
    /// Timeout for each run, in seconds of real time
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    limit: u64,
}

/// Executes `mutants`. Returns true if every defect was caught and the unmodified product was clean
/// on the same seeds.
pub fn run(args: &MutantsArgs) -> Result<bool> {
    if !mutant::BUILT {
        bail!(MutantError::NotBuilt);
    }
    let mut run = MutationRun { args, rows: Vec::new(), baseline: BTreeMap::new() };
    let mut used = BTreeMap::<Place, u64>::new();
    if !args.json {
        println!("{}", head());
    }
    for mutant in Mutant::ALL.into_iter().filter(|m| args.only.is_empty() || args.only.contains(m)) {
        let stated = bound(mutant);
        let bound = Bound {
            place: args.profile.map_or(stated.place, Place::Worlds),
            seeds: args.seeds.unwrap_or(stated.seeds),
        };
        let (seeds, last) = run.until_caught(mutant, bound)?;
        let most = used.entry(bound.place).or_default();
        *most = seeds.max(*most);
        run.print_row(Row::of(mutant, bound, seeds, last));
    }
    for (place, seeds) in used {
        let last = run.check_baseline(place, seeds)?;
        run.print_row(Row::baseline(place, seeds, last));
    }
    let ok = run.rows.iter().all(|row| row.ok);
    if args.json {
        let caught = run.rows.iter().filter(|row| row.ok && row.mutant != "none").count();
        println!("{}", serde_json::json!({"message_type": "summary", "caught": caught, "ok": ok}));
    } else {
        println!("{}", summary(&run.rows));
    }
    Ok(ok)
}

/// The results so far.
struct MutationRun<'a> {
    args: &'a MutantsArgs,
    rows: Vec<Row>,
    /// Results of the unmodified product, by place and seed.
    baseline: BTreeMap<(Place, u64), Ended>,
}

impl MutationRun<'_> {
    fn print_row(&mut self, row: Row) {
        if self.args.json {
            let mut line = serde_json::to_value(&row).unwrap_or_default();
            line["message_type"] = "mutant".into();
            println!("{line}");
        } else {
            println!("{row}");
        }
        self.rows.push(row);
    }

    /// Runs seeds until one fails with the defect and passes without it. Returns the number of
    /// seeds run and the last result.
    fn until_caught(&mut self, mutant: Mutant, bound: Bound) -> Result<(u64, Ended)> {
        let seeds: Vec<u64> = (self.args.start..self.args.start.saturating_add(bound.seeds)).collect();
        let (_files, jobs) = self.jobs(bound.place, &seeds)?;
        let mut at = 0;
        let mut caught = None;
        let mut broken = Ok(());
        batch::run_all(jobs, &self.options(Some(mutant)), |report| {
            let seed = seeds[at.min(seeds.len() - 1)];
            if caught.is_none() && broken.is_ok() {
                at += 1;
                let last = ended(report);
                if last != Ended::Clean {
                    match self.run_baseline(bound.place, seed) {
                        Ok(baseline) => caught = (baseline == Ended::Clean).then_some(last),
                        Err(e) => broken = Err(e),
                    }
                }
            }
            caught.is_none() && broken.is_ok()
        });
        broken?;
        Ok((at as u64, caught.unwrap_or(Ended::Clean)))
    }

    /// Runs the unmodified product on one seed. The result is cached.
    fn run_baseline(&mut self, place: Place, seed: u64) -> Result<Ended> {
        if !self.baseline.contains_key(&(place, seed)) {
            let (_files, jobs) = self.jobs(place, &[seed])?;
            let report = child::run(&jobs[0], &self.options(None), None);
            self.baseline.insert((place, seed), ended(report));
        }
        Ok(self.baseline[&(place, seed)].clone())
    }

    /// Runs the unmodified product on every seed used. Returns the first result that is not clean.
    fn check_baseline(&mut self, place: Place, seeds: u64) -> Result<Ended> {
        let used = self.args.start..self.args.start.saturating_add(seeds);
        let left: Vec<u64> = used.filter(|seed| !self.baseline.contains_key(&(place, *seed))).collect();
        let (_files, jobs) = self.jobs(place, &left)?;
        let mut seed = left.iter();
        batch::run_all(jobs, &self.options(None), |report| {
            if let Some(seed) = seed.next() {
                self.baseline.insert((place, *seed), ended(report));
            }
            true
        });
        let here = self.baseline.iter().filter(|((other, _), _)| *other == place);
        let mut unclean = here.map(|(_, ended)| ended).filter(|ended| **ended != Ended::Clean);
        Ok(unclean.next().cloned().unwrap_or(Ended::Clean))
    }

    /// Builds the jobs. Pinned plans are passed in temporary files, which the caller must keep
    /// until the jobs end.
    fn jobs(&self, place: Place, seeds: &[u64]) -> Result<(Vec<Scratch>, Vec<Job>)> {
        let mut files = Vec::new();
        let mut jobs = Vec::new();
        for seed in seeds {
            match place {
                Place::Worlds(profile) => jobs.push(Job::Seed(*seed, profile)),
                Place::Pinned(name) => {
                    let file = Scratch::new(&format!("{name}-{seed}"))?;
                    let script = place.script(*seed)?;
                    write_plan(file.path(), &script)?;
                    jobs.push(Job::Plan(script.plan.seed, file.path().to_owned()));
                    files.push(file);
                }
            }
        }
        Ok((files, jobs))
    }

    fn options(&self, mutant: Option<Mutant>) -> RunOptions {
        RunOptions {
            json: true,
            twice: false,
            jobs: self.args.jobs,
            limit: self.args.limit,
            inject_nondeterminism: None,
            mutant,
        }
    }
}

fn ended(report: Report) -> Ended {
    match (report.ok, report.violation) {
        (true, _) => Ended::Clean,
        (false, Some(violation)) => Ended::of(violation),
        (false, None) => Ended::Unclear("a run failed without saying why".into()),
    }
}
