//! A cluster on other machines, which the operator's machine changes through SSH.
//!
//! `setup` takes a `survey` of the machines, makes a `plan`, and has `apply` carry it out. What exists is
//! always read from the machines and the cluster, so any step can be repeated. On each machine this same
//! program does the work, in `remote`.

pub mod clients;
pub mod trust;

mod apply;
mod plan;
mod recover;
mod restart;
mod survey;

pub mod remote;
mod session;

use crate::args::{Global, MachinesArgs, SetupArgs};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::monitor::notify::Target;
use crate::node::roster::{self, Roster};
use crate::output::terminal::print_info;
use crate::ssh::GivenNode;
use farshore_client::Client;
use farshore_sdk::files;
use farshore_sdk::provision::directory::UP_FILE;
use futures_util::future::LocalBoxFuture;
use plan::Plan;
use std::io::{IsTerminal, stdin};
use std::path::Path;
use survey::Survey;

/// Whether these arguments of `setup` are about machines, and not about stores.
pub fn is_meant(args: &SetupArgs, flags: &MachinesArgs) -> Result<bool, Exit> {
    let machines = args.labelled_stores.iter().filter(|text| GivenNode::is_meant(text)).count();
    let (has_stores, has_machines) = (args.dir.join(UP_FILE).exists(), args.dir.join(roster::FILE).exists());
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

/// Brings the cluster in line with the arguments. Returns false after a dry run.
pub fn setup<'a>(
    args: &'a SetupArgs,
    flags: &'a MachinesArgs,
    global: &'a Global,
) -> LocalBoxFuture<'a, Result<bool, Exit>> {
    Box::pin(async move {
        let (dir, given) = (&args.dir, parse(&args.labelled_stores)?);
        if args.advertise.is_some() || args.accept_less || global.as_of.is_some() || global.history.is_some()
        {
            return Err(Exit::failure(
                "--advertise, --accept-less, --as-of and --history are for stores; a machine takes ?advertise=HOST",
            ));
        }
        let mut survey = Survey::new(flags.upgrade, global);
        if args.recover {
            survey = recover::run(dir, &given, survey, flags, global).await?;
        }
        let mut roster = Roster::load(dir)?;
        configure(&mut roster, args)?;
        // A recovery adds no machine, because the sheet's command also names the lost ones.
        let given = if args.recover { Vec::new() } else { given };
        survey.visit_all(&given, &roster).await?;
        let client = if roster.is_founded { Some(connect(dir, global).await?) } else { None };
        let plan = Plan::new(dir, &roster, &given, &args.remove, &mut survey, client.as_ref()).await?;
        let text = plan.describe(&survey, client.as_ref()).await?;
        if !text.is_empty() || flags.dry_run {
            print_info(global, if text.is_empty() { "Nothing is to be done." } else { &text });
            if flags.dry_run {
                survey.close().await;
                return Ok(false);
            }
            confirm(flags)?;
        }
        apply::run(dir, &mut roster, plan, &mut survey, args, global).await?;
        survey.close().await;
        Ok(true)
    })
}

fn parse(texts: &[String]) -> Result<Vec<GivenNode>, Exit> {
    // A wrong address may hold a password, so it is not repeated.
    let parse = |(text, number): (&String, u32)| {
        text.parse().map_err(|why| Exit::failure(format!("machine {number}: {why}")))
    };
    texts.iter().zip(1..).map(parse).collect()
}

/// Takes over `--notify` and `--set`.
fn configure(roster: &mut Roster, args: &SetupArgs) -> Result<(), Exit> {
    if !args.notify.is_empty() {
        let targets = Target::from_arguments(&args.notify)?;
        roster.notify = Some(Target::to_saved(&targets));
    }
    for text in &args.settings {
        let setting = text
            .split_once('=')
            .ok_or_else(|| Exit::failure(format!("--set {text}: write TABLE.KEY=VALUE")))?;
        roster.settings.insert(setting.0.trim().into(), setting.1.trim().into());
    }
    Ok(())
}

/// Connects with the operator's profile in the cluster's directory.
async fn connect(dir: &Path, global: &Global) -> Result<Client, Exit> {
    files::own_dir(dir)?;
    profile::connect(&Global { profile: Some(dir.join("profile.toml")), ..global.clone() }).await
}

/// Asks only on a terminal.
fn confirm(flags: &MachinesArgs) -> Result<(), Exit> {
    if flags.yes || !stdin().is_terminal() {
        return Ok(());
    }
    eprint!("Go on? [y/N] ");
    match stdin().lines().next().and_then(Result::ok).unwrap_or_default().trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Exit::code(exit::INTERRUPTED, "nothing was changed")),
    }
}
