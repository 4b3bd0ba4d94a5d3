//! The repositories that a grant applies to.

use crate::args::Global;
use crate::exit::Exit;
use farshore_client::Client;
use farshore_core::id::RepoId;

/// The repository that a grant or query applies to, or `None` for the whole cluster. Only `--repo`
/// narrows the scope: an environment variable that was set for backups must not.
pub async fn scope(client: &Client, global: &Global) -> Result<Option<RepoId>, Exit> {
    match &global.repo {
        Some(name) if global.repo_typed => Ok(Some(client.find_repository(name).await?.id())),
        _ => Ok(None),
    }
}

/// The notice after the first grant, which turns on access control.
pub const FIRST_GRANT: &str = "This was the first grant: from now on, only the clients that \
    `farshore cluster clients` lists have access.";
