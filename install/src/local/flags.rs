//! Applies the flags of `up` and `setup` to a cluster's state.

use crate::args::{Global, SetupArgs};
use crate::exit::Exit;
use crate::monitor::notify::Target;
use farshore_client::fetch::rate_limit::Limits;
use farshore_sdk::up::state::State;

/// Applies `--advertise`, `--notify` and `--set`.
pub(crate) fn configure(state: &mut State, args: &SetupArgs) -> Result<(), Exit> {
    if let Some(host) = &args.running.advertise {
        let is_host = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        let is_v6 = host.starts_with('[') && host.ends_with(']');
        if host.is_empty() || !(is_v6 || host.chars().all(is_host)) {
            return Err(Exit::failure(format!(
                "--advertise {host}: give a host name or address, without a port"
            )));
        }
        state.advertise = (host != "127.0.0.1").then(|| host.clone());
    }
    state.machine = args.folder.clone().or(state.machine.take());
    if !args.running.notify.is_empty() {
        state.notify = Target::to_saved(&Target::from_arguments(&args.running.notify)?);
    }
    state.apply_settings(&args.running.settings)
}

/// Takes the limits that this command was given.
pub(super) fn save_limits(state: &mut State, global: &Global) {
    for (saved, given) in
        [(&mut state.limit_upload, &global.limit_upload), (&mut state.limit_download, &global.limit_download)]
    {
        if let Some(given) = given {
            *saved = ("off".parse().as_ref() != Ok(given)).then(|| given.to_string());
        }
    }
}

/// Names the saved limits, which would otherwise slow a restore without a word of why.
pub(super) fn describe_limits(state: &State) -> Option<String> {
    limits(state).map(|flags| format!("Saved for the remote stores: {flags}"))
}

/// The limits, written as flags.
fn limits(state: &State) -> Option<String> {
    let flags = [("upload", &state.limit_upload), ("download", &state.limit_download)];
    let flags = flags.into_iter().filter_map(|(name, saved)| {
        Some(format!("--limit-{name} {}", saved.as_ref()?.parse::<Limits>().ok()?))
    });
    flags.reduce(|up, down| format!("{up} {down}"))
}
