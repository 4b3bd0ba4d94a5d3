//! What `setup` and `up` make sure of before a recovery locks the old machine out.

use crate::args::Global;
use crate::exit::Exit;
use crate::input::{profile, prompt, secret};
use farshore_client::client::Access;
use farshore_sdk::home::Defaults;
use farshore_sdk::recovery::Plan;

/// The key that another cluster gave this machine is no secret for a new or recovered one.
pub fn without_joined_key(global: &Global) -> Global {
    let joined_key = Defaults::load().ok().flatten().and_then(|defaults| defaults.key_file);
    Global {
        key_file: global.key_file.clone().filter(|file| Some(file) != joined_key.as_ref()),
        ..global.clone()
    }
}

/// Opens any repository of the lost cluster with the given secret. `None` if it has none.
pub async fn unlock(plan: &Plan, global: &Global) -> Result<Option<Access>, Exit> {
    let client = &plan.client;
    let secrets = secret::candidates(global)?;
    let mut names = Vec::from_iter(
        global
            .repo
            .clone()
            .into_iter()
            .chain([plan.pending_setup().repository])
            .chain(plan.repositories.clone()),
    );
    names.dedup();
    let mut result = Ok(None);
    for name in names {
        let Ok(sealed) = client.find_repository(&name).await else { continue };
        match profile::unlock_with(secrets.clone(), |secret| client.unlock_as_allowed(sealed.clone(), secret))
            .await
        {
            Ok(access) => return Ok(Some(access)),
            Err(exit) => result = result.and(Err(exit)),
        }
    }
    result.map_err(|exit| Exit::code(exit.code, format!("{}; nothing was changed", exit.message)))
}

/// Asks only on a terminal.
pub async fn confirm(plan: &Plan, is_agreed: bool) -> Result<(), Exit> {
    if is_agreed || !prompt::is_possible() {
        return Ok(());
    }
    eprintln!("{} A recovery locks it out of its backups.", plan.describe_activity());
    match prompt::confirm("Replace it with this machine?", false).await? {
        true => Ok(()),
        false => Err(Exit::failure(
            "nothing was changed. To back up this machine beside it, run `farshore setup` without --recover",
        )),
    }
}
