//! `farshore join`: redeems a code of `farshore invite`, and makes that cluster the default.

use crate::args::{Global, JoinArgs};
use crate::exit::{self, Exit};
use crate::install::membership::invitation::Welcome;
use crate::install::membership::joining;
use crate::install::node::enrol::{check_writable, profile_of, read_code, redeem};
use crate::output::terminal::print_info;
use farshore_proto::tls::Caller;
use farshore_sdk::{files, home};

/// Runs `farshore join`.
pub async fn run(args: &JoinArgs, global: &Global) -> Result<u8, Exit> {
    match &args.write {
        Some(file) if file.exists() => {
            return Err(Exit::failure(format!("{} exists; name another file with --write", file.display())));
        }
        Some(file) => check_writable(file)?,
        None => joining::check(global, true)?,
    }
    let joined = redeem(&read_code(&args.code)?, false, None).await?;
    let Ok(welcome) = serde_json::from_str::<Welcome>(&joined.extra) else {
        let profile = profile_of(&joined, joined.extra.lines().map(String::from).collect());
        let Caller::Client(name) = &joined.who else {
            return Err(Exit::failure(
                "that code was for `farshore node join`, and is used up; invite again",
            ));
        };
        let file = match &args.write {
            Some(file) => file.clone(),
            None => home::secrets_dir()?.join(format!("{}.{name}.toml", profile.cluster.short())),
        };
        files::write(&file, &profile.to_toml(), true)?;
        let next = format!("FARSHORE_PROFILE={} farshore -r REPOSITORY snapshots", file.display());
        print_info(global, &format!("{} has joined the cluster. Try:\n  {next}", joined.who));
        return Ok(exit::OK);
    };
    let profile = profile_of(&joined, welcome.endpoints.clone());
    if let Some(file) = &args.write {
        files::write(file, &profile.to_toml(), true)?;
    }
    joining::finish(&profile, &welcome, global).await?;
    if welcome.operator.is_some() {
        print_info(global, "You are an operator now. Check that your ssh reaches the nodes: farshore setup");
        return Ok(exit::OK);
    }
    let next = "Next:\n  farshore backup PATH\n  farshore schedule PATH --at daily --keep-daily 7";
    print_info(
        global,
        &format!(
            "This machine has joined. Its repository {} is the default, and needs no passphrase here.\n{next}",
            welcome.repository
        ),
    );
    Ok(exit::OK)
}
