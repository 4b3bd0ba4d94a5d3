//! A cluster on other machines, which the operator's machine changes through SSH.
//!
//! `setup` takes a `survey` of the machines, makes a `plan`, and has `apply` carry it out. What exists is
//! always read from the machines and the cluster, so any step can be repeated. On each machine this same
//! program does the work, in `remote`.

pub mod clients;
pub mod lockout;
pub mod trust;

mod apply;
mod plan;
mod recover;
mod restart;
mod strays;
mod survey;
mod sync;

pub mod list;

pub mod remote;
mod route;
mod session;

use crate::args::{Global, MachinesArgs, SetupArgs};
use crate::exit::{self, Exit};
use crate::input::{profile, prompt};
use crate::membership::enrolments::predict_stranded;
use crate::monitor::notify::Target;
use crate::node::addresses::parse_node;
use crate::node::roster::{self, Roster};
use crate::output::terminal::print_info;
use crate::ssh::GivenNode;
use farshore_client::Client;
use farshore_core::id::ClusterId;
use farshore_sdk::files;
use farshore_sdk::provision::directory::UP_FILE;
use farshore_sdk::provision::node_config::NodeConfig;
use futures_util::future::LocalBoxFuture;
use plan::Plan;
use std::io::{IsTerminal, stdin};
use std::path::Path;
use survey::Survey;

/// Whether these arguments of `setup` are about machines, and not about stores.
pub fn is_meant(args: &SetupArgs, flags: &MachinesArgs) -> Result<bool, Exit> {
    let machines = args.labelled_stores.iter().filter(|text| GivenNode::is_meant(text)).count();
    let has_stores = args.dir.join(UP_FILE).exists();
    let has_machines = args.dir.join(roster::FILE).exists();
    if machines < args.labelled_stores.len() && (machines > 0 || (has_machines && !has_stores)) {
        return Err(Exit::failure(
            "give either stores or machines; a cluster of machines takes only PROVIDER/REGION=node://HOST/DIRECTORY",
        ));
    }
    let roster = Roster::load(&args.dir)?;
    let removes_machine = args.remove.iter().any(|text| {
        roster.nodes.iter().any(|node| [node.name.as_str(), node.label.as_str()].contains(&text.as_str()))
    });
    Ok(machines > 0 || flags.upgrade || removes_machine || (has_machines && !has_stores))
}

/// How `setup` has left the cluster.
pub struct Outcome {
    /// False after a dry run, if an unfinished cluster was only taken back, and if a recovery finds no quorum.
    pub is_running: bool,
    /// Names the machines that were missed. The command fails with it once all else is done.
    pub shortfall: Option<Exit>,
}

/// Brings the cluster in line with the arguments.
pub fn setup<'a>(
    args: &'a SetupArgs,
    flags: &'a MachinesArgs,
    global: &'a Global,
) -> LocalBoxFuture<'a, Result<Outcome, Exit>> {
    Box::pin(async move {
        let dir = &args.dir;
        let given = parse(&args.labelled_stores)?;
        if args.running.advertise.is_some()
            || args.accept_less
            || global.as_of.is_some()
            || global.history.is_some()
        {
            return Err(Exit::failure(
                "--advertise, --accept-less, --as-of and --history are for stores; a machine takes ?advertise=HOST",
            ));
        }
        check_settings(args)?;
        let mut survey = Survey::new(flags.upgrade, global);
        let mut missed = Vec::new();
        if args.recover {
            (survey, missed) = recover::run(dir, &given, survey, flags, global).await?;
        }
        // A recovery adds no machine, because the sheet's command also names the lost ones.
        let given = if args.recover { Vec::new() } else { given };
        let outcome = Box::pin(converge(&given, &mut survey, args, flags)).await;
        survey.close().await;
        match (outcome, recover::incomplete(&missed)) {
            (outcome, None) => outcome,
            (Ok(Outcome { is_running, shortfall }), Some(missed)) => {
                let before = shortfall.map(|exit| exit.message + "\n").unwrap_or_default();
                Ok(Outcome { is_running, shortfall: Some(Exit::code(missed.code, before + &missed.message)) })
            }
            (Err(exit), Some(cause)) => {
                Err(Exit::code(cause.code, format!("{}. {}", exit.message, cause.message)))
            }
        }
    })
}

async fn converge(
    given: &[GivenNode],
    survey: &mut Survey<'_>,
    args: &SetupArgs,
    flags: &MachinesArgs,
) -> Result<Outcome, Exit> {
    let dir = &args.dir;
    let global = survey.global;
    let stopped = Outcome { is_running: false, shortfall: None };
    let mut roster = sync::gather(dir, given, survey).await?;
    configure(&mut roster, args)?;
    roster.is_founded = roster.is_founded || strays::is_in_use(dir, &roster, survey).await;
    if let Some(plan) = Plan::without_quorum(dir, &roster, given, survey).await? {
        if !approve(&plan.describe(survey, None).await?, flags, global).await? {
            return Ok(stopped);
        }
        apply::revive(dir, &mut roster, &plan, survey).await?;
    }
    if args.recover && list::reach(dir, global).await.is_none() {
        return Ok(Outcome { shortfall: Some(Exit::code(exit::UNAVAILABLE, recover::NO_QUORUM)), ..stopped });
    }
    let client = if roster.is_founded { Some(connect(dir, global).await?) } else { None };
    let plan = Plan::new(dir, &roster, given, &args.remove, survey, client.as_ref()).await?;
    let mut text = plan.describe(survey, client.as_ref()).await?;
    if let Some(client) = &client
        && !plan.removals.is_empty()
    {
        text.extend(
            predict_stranded(client, dir, &roster, &plan.removals).await?.map(|line| format!("\n{line}")),
        );
    }
    if !approve(&text, flags, global).await? {
        return Ok(stopped);
    }
    let is_clean = strays::take_back(dir, &mut roster, &plan.strays, client.as_ref(), survey).await?;
    if !roster.is_founded && plan.additions.is_empty() {
        if is_clean && survey.failures.is_empty() {
            strays::abandon(dir)?;
        }
        return Ok(stopped);
    }
    let shortfall = apply::run(dir, &mut roster, plan, survey, args, flags).await?;
    Ok(Outcome { is_running: true, shortfall })
}

/// Shows a plan, and returns whether to carry it out.
async fn approve(plan: &str, flags: &MachinesArgs, global: &Global) -> Result<bool, Exit> {
    if plan.is_empty() && !flags.dry_run {
        return Ok(true);
    }
    print_info(global, if plan.is_empty() { "Nothing is to be done." } else { plan });
    if flags.dry_run { Ok(false) } else { confirm(flags).await.map(|()| true) }
}

fn parse(texts: &[String]) -> Result<Vec<GivenNode>, Exit> {
    // A wrong address may hold a password, so it is not repeated.
    let parse = |(text, number): (&String, u32)| {
        text.parse().map_err(|why| Exit::failure(format!("machine {number}: {why}")))
    };
    texts.iter().zip(1..).map(parse).collect()
}

/// Finds a typo before any machine gets the program. Nodes that exist may have further settings, and are the
/// judge then.
fn check_settings(args: &SetupArgs) -> Result<(), Exit> {
    let mut roster = Roster::load(&args.dir)?;
    configure(&mut roster, args)?;
    let mut sample =
        NodeConfig::new(ClusterId([0; 16]), &parse_node("any=any/any=any:1")?, "/".as_ref(), &[]);
    if roster.is_founded { Ok(()) } else { roster.configure(&mut sample) }
}

/// Takes over `--notify` and `--set`.
fn configure(roster: &mut Roster, args: &SetupArgs) -> Result<(), Exit> {
    let before = (roster.notify.clone(), roster.settings.clone());
    if !args.running.notify.is_empty() {
        let targets = Target::from_arguments(&args.running.notify)?;
        roster.notify = Some(Target::to_saved(&targets));
    }
    for text in &args.running.settings {
        let setting = text
            .split_once('=')
            .ok_or_else(|| Exit::failure(format!("--set {text}: write TABLE.KEY=VALUE")))?;
        if setting.0.trim() == "http" {
            return Err(Exit::failure(
                "each node has its own listener; give its machine with ?http=ADDRESS:PORT",
            ));
        }
        roster.settings.insert(setting.0.trim().into(), setting.1.trim().into());
    }
    if (&before.0, &before.1) != (&roster.notify, &roster.settings) {
        roster.renew_settings_id();
    }
    Ok(())
}

/// Connects with the operator's profile in the cluster's directory.
async fn connect(dir: &Path, global: &Global) -> Result<Client, Exit> {
    files::own_dir(dir)?;
    profile::connect(&Global { profile: Some(dir.join("profile.toml")), ..global.clone() }).await
}

/// Asks only on a terminal.
async fn confirm(flags: &MachinesArgs) -> Result<(), Exit> {
    match flags.yes || !stdin().is_terminal() || prompt::confirm("Go on?", false).await? {
        true => Ok(()),
        false => Err(Exit::code(exit::INTERRUPTED, "nothing was changed")),
    }
}
