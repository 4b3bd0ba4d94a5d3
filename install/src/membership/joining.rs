//! Makes the cluster that has invited this machine its default.

use super::invitation::{Appointment, Welcome};
use crate::args::Global;
use crate::exit::Exit;
use crate::input::profile;
use crate::node::enrol::check_writable;
use crate::node::roster::Roster;
use crate::output::terminal::warn;
use farshore_core::id::ClusterId;
use farshore_core::topology::Name;
use farshore_proto::pki::cluster_of_authority;
use farshore_proto::profile::Profile;
use farshore_sdk::home::{self, Defaults};
use farshore_sdk::provision::directory::UP_FILE;
use farshore_sdk::{files, local_cluster};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the inviter may take to grant this machine its role.
const GRANT_WAIT: Duration = Duration::from_secs(20);

/// Refuses a machine that cannot join. Call it before a code is used up.
pub fn check(global: &Global, may_be_operator: bool) -> Result<(), Exit> {
    // An operator is invited again after a rotation of the CA.
    let is_excused =
        |dir: &PathBuf| may_be_operator && Roster::load(dir).is_ok_and(|roster| !roster.operators.is_empty());
    if let Some(own) = local_cluster::with_authority(global.profile())
        .filter(|dir| global.is_default_profile && !is_excused(dir))
    {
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

/// The directory for an operator of this cluster. Its files must not replace those of another.
pub(crate) fn operator_dir(cluster: ClusterId) -> Result<PathBuf, Exit> {
    let dir = local_cluster::default_dir()?;
    let is_same =
        files::read_pem(&dir.join("pki/ca.pem")).is_ok_and(|pem| cluster_of_authority(&pem) == Ok(cluster));
    match dir.join(UP_FILE).exists() || (dir.join("pki/ca.pem").exists() && !is_same) {
        true => Err(Exit::failure(format!(
            "this user has another cluster, in {}; join as another user",
            dir.display()
        ))),
        false => Ok(dir),
    }
}

/// Writes a cluster's directory, as `setup` has for the first operator.
async fn appoint(
    new: &Profile,
    appointment: &Appointment,
    repository: &str,
    global: &Global,
) -> Result<(), Exit> {
    let dir = operator_dir(new.cluster)?;
    let profile = dir.join("profile.toml");
    let mut roster = Roster::load(&dir)?;
    roster.replace(Roster::parse(&appointment.roster).map_err(Exit::failure)?);
    files::own_dir(&dir.join("pki"))?;
    files::write(&dir.join("pki/ca.pem"), &new.ca_cert, false)?;
    files::write(&dir.join("pki/ca.key"), &appointment.ca_key_pem, true)?;
    files::write(&profile, &new.to_toml(), true)?;
    roster.save(&dir)?;
    make_default(
        Defaults { profile: profile.clone(), repository: repository.into(), key_file: None },
        global,
    )?;
    let own = Global { profile: Some(profile), ..global.clone() };
    await_grant(async || Ok(profile::connect(&own).await?.operator()?.clients().await.map(drop)?)).await
}

fn make_default(new: Defaults, global: &Global) -> Result<(), Exit> {
    if let Some(old) = global.profile.as_ref().filter(|old| global.is_default_profile && **old != new.profile)
    {
        warn(
            global,
            &format!("the profile {} is no longer the default, but scheduled jobs keep it", old.display()),
        );
    }
    new.save()
}

/// Saves the profile, the key and the defaults, and waits until the repository opens.
pub async fn finish(new: &Profile, welcome: &Welcome, global: &Global) -> Result<(), Exit> {
    if let Some(appointment) = &welcome.operator {
        return appoint(new, appointment, &welcome.repository, global).await;
    }
    check(global, false)?;
    let repository: Name = welcome.repository.parse().map_err(Exit::failure)?;
    let profile = secret_path(new.cluster, &repository, "toml")?;
    let key_file = secret_path(new.cluster, &repository, "key")?;
    files::write(&profile, &new.to_toml(), true)?;
    files::write_bytes(&key_file, &welcome.key, true)?;
    let repository = String::from(repository);
    let key_file = Some(key_file);
    make_default(
        Defaults { profile: profile.clone(), repository: repository.clone(), key_file: key_file.clone() },
        global,
    )?;

    let own = Global {
        profile: Some(profile),
        repo: Some(repository),
        key_file,
        recovery_key_file: None,
        ..global.clone()
    };
    await_grant(async || profile::open(&own).await.map(drop)).await
}

async fn await_grant(call: impl AsyncFn() -> Result<(), Exit>) -> Result<(), Exit> {
    let deadline = Instant::now() + GRANT_WAIT;
    while let Err(Exit { code, message, .. }) = call().await {
        if Instant::now() > deadline {
            let message = format!(
                "this machine has joined, but cannot use the cluster: {message}; see farshore doctor"
            );
            return Err(Exit::code(code, message));
        }
        sleep(GRANT_WAIT / 20).await;
    }
    Ok(())
}
