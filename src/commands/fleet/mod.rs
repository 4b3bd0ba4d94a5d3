//! `farshore fleet`: the settings of all invited machines, and what each machine says of its runs.

mod runs;
mod set;

use crate::args::{FleetArgs, FleetCommand, Global};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::jobs::machines::describe_setting;
use crate::output::json;
use crate::output::table::{Table, left};
use crate::output::text::count;
use farshore_client::client::fleet::Fleet;
use farshore_client::client::fleet::settings::Setting;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// Runs `farshore fleet`.
pub async fn run(args: FleetArgs, global: &Global) -> Result<u8, Exit> {
    match args.command {
        None => show(global).await?,
        Some(FleetCommand::Set(args)) => set::run(&args, global).await?,
        Some(FleetCommand::Runs { name }) => runs::run(&name, global).await?,
    }
    Ok(exit::OK)
}

async fn show(global: &Global) -> Result<(), Exit> {
    let fleet = Fleet::without_jobs(&profile::connect(global).await?).await?;
    let machines = fleet.machines.values().map(|machine| MachineJson {
        name: machine.name.to_string(),
        stored_bytes: machine.stored_bytes,
        differs: in_words(fleet.differences(machine)),
    });
    let output = Output { settings: in_words(fleet.settings.iter()), machines: machines.collect() };
    if global.json {
        json::print(&output);
        return Ok(());
    }
    let mut settings = Table::new([left(""), left("")]);
    fleet
        .settings
        .iter()
        .for_each(|setting| settings.row([format!("  {}", setting.key()), describe_setting(setting)]));
    println!(
        "The settings of {}, and of those that you invite\n{settings}",
        count(fleet.machines.len() as u64, "machine")
    );
    let mut differing = Table::new(["  MACHINE", "SETTING", "ITS OWN VALUE"].map(left));
    for MachineJson { name, differs, .. } in &output.machines {
        differs.iter().for_each(|(key, value)| differing.row([&format!("  {name}"), *key, value]));
    }
    if output.machines.iter().any(|machine| !machine.differs.is_empty()) {
        println!("\nMachines that differ\n{differing}");
    }
    Ok(())
}

fn in_words<'a>(settings: impl IntoIterator<Item = &'a Setting>) -> BTreeMap<&'static str, String> {
    settings.into_iter().map(|setting| (setting.key(), describe_setting(setting))).collect()
}

/// The output of `farshore fleet --json`.
#[derive(Serialize, JsonSchema)]
struct Output {
    /// The value in words of `survive`, `retention`, `lock`, `quota`, `daily-quota` and `role`.
    settings: BTreeMap<&'static str, String>,
    /// The invited machines, by name.
    machines: Vec<MachineJson>,
}

#[derive(Serialize, JsonSchema)]
struct MachineJson {
    /// Name of the machine, and of its repository.
    name: String,
    /// Bytes that it takes on all nodes, with parity; null if that is not known yet.
    stored_bytes: Option<u64>,
    /// Its values that are not the fleet's.
    differs: BTreeMap<&'static str, String>,
}

#[cfg(test)]
mod tests {
    use crate::output::json::testing::assert_schema;

    #[test]
    fn schemas_are_current() {
        assert_schema::<super::Output>("fleet");
        assert_schema::<super::set::Output>("fleet-set");
        assert_schema::<super::runs::Output>("fleet-runs");
    }
}
