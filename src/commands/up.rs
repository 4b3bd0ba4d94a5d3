//! `farshore up`: keeps the cluster on this machine running.

use crate::args::{Global, SetupArgs, UpArgs};
use crate::exit::{self, Exit};
use crate::install::local::run::{self, Mode};
use crate::install::local::unit;
use crate::output::terminal::print_info;
use farshore_sdk::local_cluster;
use std::path::Path;

/// `farshore up`.
pub async fn run(args: UpArgs, global: &Global) -> Result<u8, Exit> {
    let cluster = SetupArgs {
        dir: args.dir.clone().map_or_else(local_cluster::default_dir, Ok)?,
        given_dir: args.dir,
        labelled_stores: args.stores,
        running: args.running,
        ..SetupArgs::default()
    };
    let mode = match &args.systemd_unit {
        Some(file) => Mode::Prepare { is_silent: file == Path::new("-") },
        None if args.on_demand => Mode::OnDemand,
        None => Mode::Serve,
    };
    let dir = run::run(&cluster, mode, None, global).await?;
    if let Some(file) = args.systemd_unit
        && let Some(command) = unit::write(&file, &dir)?
    {
        print_info(global, &format!("Wrote {}. Start the cluster with:\n  {command}", file.display()));
    }
    Ok(exit::OK)
}
