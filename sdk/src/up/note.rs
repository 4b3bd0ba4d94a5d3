//! The plain-text note in each store, for somebody who finds it without the recovery sheet.

use super::state::{Member, State};
use super::update::has_markers;
use crate::error::Error;
use crate::files;
use crate::provision::setup::node_dir;
use farshore_client::files::own::STORE_NOTE;
use futures_util::future::join_all;
use std::path::Path;
use std::time::Duration;

/// The name of the note in a store.
pub const FILE: &str = STORE_NOTE.0;
/// Exists in the directory of a store's first node once the store has its note.
const WRITTEN_FILE: &str = "noted";
const WRITE_WAIT: Duration = Duration::from_secs(20);

/// The note. It is the same in every store, so it reveals nothing about the others.
pub fn text() -> String {
    format!(
        "{}
It holds one part of encrypted backups. Do not change or delete anything in it.
A restore needs the passphrase, and usually other stores of the same backups.
Their addresses are on the recovery sheet that was printed when they were set up.

Install Farshore on any Linux machine. Write a directory, or the address of a
bucket such as s3://BUCKET/PREFIX, for each STORE. A bucket needs its keys in the
provider's usual variables.

To get the files back, without changing the stores:

  farshore restore --all --target ./restored --store STORE --store STORE

If that needs more stores, it says how many, and gives their labels.

To replace a lost machine and continue its backups, which locks out the old one:

  farshore setup --recover STORE STORE
  farshore restore --all --target /
",
        STORE_NOTE.1
    )
}

/// Writes the note into the stores that lack it. One that is away gets it the next time.
pub async fn write_missing(dir: &Path, state: &State) {
    let written = state.staying().map(async |member| {
        if let Ok(Err(error)) = tokio::time::timeout(WRITE_WAIT, write(dir, member)).await {
            tracing::debug!(store = %member.label, error = %error.message, "cannot write the note");
        }
    });
    join_all(written).await;
}

async fn write(dir: &Path, member: &Member) -> Result<(), Error> {
    let Some(node) = member.nodes.first() else { return Ok(()) };
    let written = node_dir(dir, &node.name).join(WRITTEN_FILE);
    // Without the markers, the place may be the mount point of a disk that is away.
    if written.exists() || has_markers(dir, member, &member.store).await? != Some(true) {
        return Ok(());
    }
    member.store.open().await?.replace_slot(FILE, text().as_bytes()).await.map_err(Error::failure)?;
    files::write(&written, "", false)
}
