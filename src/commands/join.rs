//! `farshore join`: redeems a code of `farshore invite`, and makes that cluster the default.

use crate::admin::invitation::Welcome;
use crate::args::{Global, JoinMachineArgs};
use crate::context::home::{self, Defaults};
use crate::context::{files, local_cluster, profile};
use crate::exit::{self, Exit};
use crate::output::terminal::{print_info, warn};
use crate::provision::enrol::{check_writable, profile_of, read_code, redeem};
use farshore_core::host::real;
use farshore_core::topology::Name;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the inviter may take to grant this machine its role.
const GRANT_WAIT: Duration = Duration::from_secs(20);

/// Runs `farshore join`.
pub async fn run(args: &JoinMachineArgs, global: &Global) -> Result<u8, Exit> {
    if let Some(own) = local_cluster::up(global).filter(|_| global.is_default_profile) {
        return Err(Exit::failure(format!(
            "this user has a cluster already, in {}. Run this on the other machine, or first remove {}",
            own.display(),
            Defaults::path()?.display()
        )));
    }
    let secrets = home::secrets_dir()?;
    files::make_dir(&secrets)?;
    check_writable(&secrets.join("join"))?;
    let joined = redeem(&read_code(&args.code)?, &real::client_host(), None).await?;
    let other =
        |_| Exit::failure("this code is not from `farshore invite`, and is now used up; get a new one");
    let Welcome { endpoints, repository, key } = serde_json::from_str(&joined.extra).map_err(other)?;
    // Joining the same repository again keeps the paths that jobs name.
    let stem = format!("{}-{}", joined.cluster.short(), repository.parse::<Name>().map_err(Exit::failure)?);
    let (profile, key_file) = (secrets.join(format!("{stem}.toml")), secrets.join(format!("{stem}.key")));
    files::write(&profile, &profile_of(&joined, endpoints).to_toml(), true)?;
    files::write_bytes(&key_file, &key, true)?;
    if let Some(old) = global.profile.as_ref().filter(|old| global.is_default_profile && **old != profile) {
        warn(
            global,
            &format!("the profile {} is no longer the default, but scheduled jobs keep it", old.display()),
        );
    }
    Defaults { profile: profile.clone(), repository: repository.clone(), key_file: Some(key_file.clone()) }
        .save()?;

    let own = Global {
        profile: Some(profile),
        repo: Some(repository.clone()),
        key_file: Some(key_file),
        recovery_key_file: None,
        ..global.clone()
    };
    let deadline = Instant::now() + GRANT_WAIT;
    while let Err(Exit { code, message }) = profile::open(&own).await {
        if Instant::now() > deadline {
            return Err(Exit::code(
                code,
                format!(
                    "this machine has joined, but cannot open its repository: {message}; see farshore doctor"
                ),
            ));
        }
        sleep(GRANT_WAIT / 20).await;
    }
    let next = "Next:\n  farshore backup PATH\n  farshore schedule PATH --at daily --keep-daily 7";
    print_info(
        global,
        &format!(
            "This machine has joined. Its repository {repository} is the default, and needs no passphrase here.\n{next}"
        ),
    );
    Ok(exit::OK)
}
