//! `farshore doctor --probe`: tries every operation on stores.

use super::Checks;
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::input::signals::stop_signal;
use farshore_core::os;
use farshore_sdk::health::Code;
use farshore_sdk::local_cluster;
use farshore_sdk::on_demand::Settings;
use farshore_sdk::spawn;
use farshore_sdk::store::{self, Store};
use farshore_sdk::up::conformance::{Step, try_every_operation};
use farshore_sdk::up::state::{Member, State};
use futures_util::FutureExt;
use std::cell::Cell;
use std::path::Path;
use std::process::Command;

pub(super) async fn run(given: &[String], global: &Global) -> Result<u8, Exit> {
    let dir = local_cluster::up(global.profile());
    dir.as_deref().map(restart_with_saved_variables).transpose()?;
    let state = dir.map(|dir| State::load(&dir)).transpose()?.flatten();
    let own = Vec::from_iter(state.iter().flat_map(State::staying));
    let has_failed = Cell::new(false);
    let stop = stop_signal().map(drop).shared();
    for (name, store) in choose(given, &own)? {
        let print = |result: Result<String, String>| {
            let mut checks = Checks::default();
            match result.inspect_err(|_| has_failed.set(true)) {
                Ok(found) => checks.pass(&name, found),
                Err(why) => checks.fail(Code::StoreRefusing, &name, why, ""),
            }
            checks.0.iter().for_each(|check| check.output().print(global));
        };
        let report = |Step { operation, result, .. }| {
            print(
                result
                    .map(|took| format!("{operation} ({:.2} s)", took.as_secs_f64()))
                    .map_err(|why| format!("cannot {operation}: {why}")),
            )
        };
        // The mount point of an absent disk would pass.
        if let Some(why) = store.absence()
            && own.iter().any(|member| member.store.is_same(&store))
        {
            print(Err(why.into()));
        } else if try_every_operation(&store, Box::pin(stop.clone()), &report).await {
            return Err(Exit::code(exit::INTERRUPTED, "interrupted"));
        }
    }
    match has_failed.get() {
        true => Err(Exit::failure(
            "a store has failed the probe; check its address, its quota and the rights of its key",
        )),
        false => Ok(exit::OK),
    }
}

/// The cluster uses the proxy and the CA files that `setup` has saved. HTTP clients read those from the
/// environment, which a process with threads cannot change.
fn restart_with_saved_variables(dir: &Path) -> Result<(), Exit> {
    let mut lacking = Settings::load(dir)?.environment;
    // That variable would lead to other defaults.
    lacking.retain(|name, _| name != "XDG_CONFIG_HOME" && std::env::var_os(name).is_none());
    if lacking.is_empty() {
        return Ok(());
    }
    let why = os::exec(Command::new(spawn::program()?).args(std::env::args_os().skip(1)).envs(lacking));
    Err(Exit::failure(format!("cannot start the probe: {why}")))
}

/// The stores with these labels or addresses, or all of this machine. Each comes with its name in the report.
fn choose(given: &[String], own: &[&Member]) -> Result<Vec<(String, Store)>, Exit> {
    let labelled = own.iter().map(|member| (member.label.to_string(), member.store.clone()));
    let mut chosen =
        Vec::from_iter(labelled.clone().filter(|(label, _)| given.is_empty() || given.contains(label)));
    for text in given.iter().filter(|text| labelled.clone().all(|(label, _)| label != **text)) {
        let store = store::parse(text)?.1;
        if store.is_directory() && !Path::new(&store.location).is_dir() {
            return Err(Exit::failure(format!("{text:?} is neither the label of a store nor a directory")));
        }
        // `status` shows an address without its endpoint.
        let is_meant = |saved: &&Store| {
            saved.updated(store.clone()).server() == saved.server() && saved.location == store.location
        };
        let saved = own.iter().map(|member| &member.store).find(is_meant);
        chosen.push((store.address(), saved.map_or(store.clone(), |saved| saved.updated(store))));
    }
    match chosen.is_empty() {
        true => Err(Exit::failure(
            "this machine has no stores; name one, as in `farshore doctor --probe s3://BUCKET/PREFIX`",
        )),
        false => Ok(chosen),
    }
}
