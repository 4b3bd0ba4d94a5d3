//! Makes the cluster that has invited this machine its default.

use super::invitation::Welcome;
use crate::args::Global;
use crate::exit::Exit;
use crate::input::profile;
use crate::node::enrol::check_writable;
use crate::output::terminal::warn;
use farshore_core::id::ClusterId;
use farshore_core::topology::Name;
use farshore_proto::profile::Profile;
use farshore_sdk::home::{self, Defaults};
use farshore_sdk::{files, local_cluster};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the inviter may take to grant this machine its role.
const GRANT_WAIT: Duration = Duration::from_secs(20);

/// Refuses a machine that cannot join. Call it before a code is used up.
pub fn check(global: &Global) -> Result<(), Exit> {
    if let Some(own) = local_cluster::with_authority(global.profile()).filter(|_| global.is_default_profile) {
        return Err(Exit::failure(format!(
            "this user has a cluster already, in {}. Run this on the other machine, or first remove {}",
            own.display(),
            Defaults::path()?.display()
        )));
    }
    let secrets = home::secrets_dir()?;
    files::make_dir(&secrets)?;
    check_writable(&secrets.join("join"))
}

/// Joining the same repository again keeps the paths that jobs name.
pub(crate) fn secret_path(cluster: ClusterId, repository: &Name, extension: &str) -> Result<PathBuf, Exit> {
    Ok(home::secrets_dir()?.join(format!("{}-{repository}.{extension}", cluster.short())))
}

/// Saves the profile, the key and the defaults, and waits until the repository opens.
pub async fn finish(new: &Profile, welcome: &Welcome, global: &Global) -> Result<(), Exit> {
    let repository: Name = welcome.repository.parse().map_err(Exit::failure)?;
    let profile = secret_path(new.cluster, &repository, "toml")?;
    let key_file = secret_path(new.cluster, &repository, "key")?;
    files::write(&profile, &new.to_toml(), true)?;
    files::write_bytes(&key_file, &welcome.key, true)?;
    if let Some(old) = global.profile.as_ref().filter(|old| global.is_default_profile && **old != profile) {
        warn(
            global,
            &format!("the profile {} is no longer the default, but scheduled jobs keep it", old.display()),
        );
    }
    let (repository, key_file) = (String::from(repository), Some(key_file));
    Defaults { profile: profile.clone(), repository: repository.clone(), key_file: key_file.clone() }
        .save()?;

    let own = Global {
        profile: Some(profile),
        repo: Some(repository),
        key_file,
        recovery_key_file: None,
        ..global.clone()
    };
    let deadline = Instant::now() + GRANT_WAIT;
    while let Err(Exit { code, message, .. }) = profile::open(&own).await {
        if Instant::now() > deadline {
            let message = format!(
                "this machine has joined, but cannot open its repository: {message}; see farshore doctor"
            );
            return Err(Exit::code(code, message));
        }
        sleep(GRANT_WAIT / 20).await;
    }
    Ok(())
}
