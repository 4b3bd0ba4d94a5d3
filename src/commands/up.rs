//! `farshore up`: sets up a cluster on this machine over the given stores, and keeps it running.

use crate::args::{Global, UpArgs};
use crate::exit::{self, Exit};
use crate::input::{prompt, secret};
use crate::install::local::run::{self, Mode};
use crate::install::local::{approval, unit};
use crate::output::terminal::print_info;
use farshore_sdk::local_cluster;
use farshore_sdk::recovery::Plan;
use farshore_sdk::up::state::State;
use std::path::Path;

/// `farshore up`.
pub async fn run(
    UpArgs { cluster: mut args, systemd_unit, on_demand, yes }: UpArgs,
    global: &Global,
) -> Result<u8, Exit> {
    args.dir = args.given_dir.clone().map_or_else(local_cluster::default_dir, Ok)?;
    let Some(file) = systemd_unit else {
        run::run(
            &args,
            if on_demand { Mode::OnDemand } else { Mode::Serve },
            &|plan| Box::pin(approve(plan, yes, global)),
            global,
        )
        .await?;
        return Ok(exit::OK);
    };
    let dir = run::run(
        &args,
        Mode::Prepare { is_silent: file == Path::new("-") },
        &|plan| Box::pin(approve(plan, yes, global)),
        global,
    )
    .await?;
    if let Some(command) = unit::write(&file, &dir)? {
        print_info(global, &format!("Wrote {}. Start the cluster with:\n  {command}", file.display()));
    }
    Ok(exit::OK)
}

/// `up` needs no passphrase, so it asks for none.
async fn approve(plan: Plan, is_agreed: bool, global: &Global) -> Result<State, Exit> {
    let global = &approval::without_joined_key(global);
    if secret::is_given(global) {
        approval::unlock(&plan, global).await?;
    }
    approval::confirm(&plan, is_agreed).await?;
    prompt::interruptible(plan.accept()).await
}
