//! The plain-text note in each store, for somebody who finds it without the recovery sheet. It ends with
//! the description of the machine.

use super::description::Description;
use super::rescue;
use super::state::{Member, State};
use super::update::has_markers;
use crate::error::Error;
use crate::files;
use crate::on_demand::{self, Settings};
use crate::provision::setup::node_dir;
use crate::store::Store;
use farshore_client::files::own::{RESCUE_FILES, STORE_NOTE};
use farshore_core::host::{WallClock, real::SystemClock};
use futures_util::future::join_all;
use std::path::Path;
use std::time::Duration;

/// The name of the note in a store.
pub const FILE: &str = STORE_NOTE.0;
/// In the directory of a store's first node, has the checksum of what the store was given.
const WRITTEN_FILE: &str = "noted";
const HEADING: &str = "\nA recovery reads the settings below. They hold no secret.\n\n";
const BYTES_MAX: usize = 64 << 10;
const WRITE_WAIT: Duration = Duration::from_secs(20);

/// The part of the note that is the same in every store.
pub fn text() -> String {
    let [reader, specification] = RESCUE_FILES;
    format!(
        "{}
It holds one part of encrypted backups. Do not change or delete anything in it.
A restore needs the passphrase, and usually other stores of the same backups.
Their addresses are on the recovery sheet that was printed when they were set up.

Install Farshore on any Linux machine: copy the program, which is one file, or run
`cargo install --path . --locked` in its source. Write a directory, or the address
of a bucket such as s3://BUCKET/PREFIX, for each STORE. A bucket needs its keys in
the provider's usual variables. If two buckets have different keys, put each set
into a file, and write 's3://BUCKET/PREFIX?endpoint=URL&credentials=FILE'.

To get the files back, without changing the stores:

  farshore restore --all --target ./restored --store STORE --store STORE

If that needs more stores, it says how many, and gives their labels.

To replace a lost machine and continue its backups, which locks out the old one:

  farshore setup --recover STORE STORE
  farshore restore --all --target /

Without Farshore, {reader} in this store restores the files. It
needs Python 3.9 or later. Anybody who can write to a store can change that
file, and it gets your passphrase. So first compare its checksum with the one on
the recovery sheet:

  sha256sum STORE/{reader}

If it differs, try the copy in another store. An upgrade changes the file too;
if the sheet is older than that, take the file from a package of Farshore.
Each STORE must be a directory, so fetch a bucket first, with
`rclone copy REMOTE:BUCKET/PREFIX DIRECTORY`. Then run:

  python3 -m venv ./reader
  ./reader/bin/pip install argon2-cffi blake3 cryptography zstandard
  ./reader/bin/python3 -I STORE/{reader} --store STORE --store STORE snapshots
  ./reader/bin/python3 -I STORE/{reader} --store STORE --store STORE restore latest --target ./restored

`latest` is one snapshot. If the list has several jobs, restore the newest good
one of each by its id, each into a target of its own. The command `repositories`
lists the repositories, and -r chooses one. In place of the passphrase, give
--key-file or --recovery-key-file. {specification} describes the reader and
the format.
",
        STORE_NOTE.1
    )
}

/// Writes the note, the reader and the specification into the stores that lack their present form. One that is
/// away gets them the next time.
pub async fn write_missing(dir: &Path, state: &State) {
    let written = state.staying().map(async |member| {
        if let Err(error) = within_wait(write(dir, state, member)).await {
            tracing::debug!(store = %member.label, error = %error.message, "cannot write the note");
        }
    });
    join_all(written).await;
}

/// Compares those files in each store that is not away, and writes them again where they differ. Returns a
/// warning for each such store, and for each that cannot be compared.
pub async fn repair(dir: &Path, state: &State) -> Vec<String> {
    let repaired = state.staying().map(async |member| {
        let files = format!("the note, reader or specification in store {}", member.label);
        match within_wait(is_altered(dir, member)).await {
            Ok(false) => None,
            Ok(true) => Some(match within_wait(write_again(dir, state, member)).await {
                Ok(()) => format!("{files} was missing or different, and was written again"),
                Err(why) => {
                    format!("{files} is missing or different, and cannot be written: {}", why.message)
                }
            }),
            Err(why) => Some(format!("{files} cannot be compared: {}", why.message)),
        }
    });
    join_all(repaired).await.into_iter().flatten().collect()
}

async fn within_wait<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(WRITE_WAIT, work).await.map_err(|_| Error::failure("the store does not answer"))?
}

/// A store that is away, or that has not been given the files yet, is not altered.
async fn is_altered(dir: &Path, member: &Member) -> Result<bool, Error> {
    let was_written =
        member.nodes.first().is_some_and(|node| node_dir(dir, &node.name).join(WRITTEN_FILE).exists());
    if !was_written || has_markers(dir, member, &member.store).await? != Some(true) {
        return Ok(false);
    }
    let disk = member.store.open().await?;
    let note = disk.open(FILE, BYTES_MAX).await.map_err(Error::failure)?;
    let mut is_intact = note.is_some_and(|(_, bytes)| bytes.starts_with(text().as_bytes()));
    for (name, text) in rescue::FILES {
        let found = disk.open(name, text.len() + 1).await.map_err(Error::failure)?;
        is_intact &= found.is_some_and(|(_, bytes)| bytes == text);
    }
    Ok(!is_intact)
}

async fn write_again(dir: &Path, state: &State, member: &Member) -> Result<(), Error> {
    let Some(node) = member.nodes.first() else { return Ok(()) };
    let written = node_dir(dir, &node.name).join(WRITTEN_FILE);
    record_written(&written, "")?;
    write(dir, state, member).await?;
    if is_altered(dir, member).await? { Err(Error::failure("it differs again")) } else { Ok(()) }
}

async fn write(dir: &Path, state: &State, member: &Member) -> Result<(), Error> {
    let Some(node) = member.nodes.first() else { return Ok(()) };
    let written = node_dir(dir, &node.name).join(WRITTEN_FILE);
    let on_demand = on_demand::is_enabled(dir).then(|| Settings::load(dir)).transpose()?;
    let description = Description::of(state, on_demand, member);
    let encode = |description: &Description| serde_json::to_string(description).map_err(Error::failure);
    let texts = String::from_iter(rescue::FILES.map(|(_, text)| text)) + &text();
    let current = rescue::sha256(&(texts + &encode(&description)?));
    // Without the markers, the place may be the mount point of a disk that is away.
    if files::read(&written).is_ok_and(|old| old == current)
        || has_markers(dir, member, &member.store).await? != Some(true)
    {
        return Ok(());
    }
    let dated = encode(&Description { written_ms: SystemClock.now_ms(), ..description })?;
    let disk = member.store.open().await?;
    let note = format!("{}{HEADING}{dated}\n", text());
    let put = async {
        // The note comes first, because a recovery reads it, and it marks the others as ours.
        for (name, text) in [(FILE, note.as_str())].into_iter().chain(rescue::FILES) {
            let mut file = disk.create(name).await?;
            file.append(text.to_owned().into()).await?;
            file.sync().await?;
        }
        disk.sync_dir("").await
    };
    put.await.map_err(Error::failure)?;
    record_written(&written, &current)
}

/// A command and its cluster may do this at once, and would share the temp file of an atomic write. A torn
/// checksum only has the files written again.
fn record_written(path: &Path, checksum: &str) -> Result<(), Error> {
    fs_err::write(path, checksum).map_err(Error::failure)
}

/// Renews the note, the reader and the specification in the data directory of a node that `setup` has installed.
pub fn renew_in(data_dir: &Path) -> Result<(), Error> {
    let Ok(old) = std::fs::read(data_dir.join(FILE)) else { return Ok(()) };
    if decode(&old)?.is_none() {
        files::update(&data_dir.join(FILE), &text(), false)?;
    }
    rescue::FILES.iter().try_for_each(|(name, text)| files::update(&data_dir.join(name), text, false))
}

/// The description in a store, if it has one. An intruder may have changed it since `at_ms`, so then only a
/// version of that time counts.
pub(crate) async fn read(store: &Store, at_ms: Option<u64>) -> Result<Option<Description>, Error> {
    let bytes = match at_ms {
        None => {
            store.open().await?.open(FILE, BYTES_MAX).await.map_err(Error::failure)?.map(|(_, bytes)| bytes)
        }
        Some(at_ms) => {
            let Some(bucket) = store.versioned().await? else { return Ok(None) };
            let versions = bucket.versions_of(FILE).await.map_err(Error::failure)?;
            let last = versions.iter().rfind(|version| version.created_ms <= at_ms && version.size > Some(0));
            let Some(last) = last else { return Ok(None) };
            let len = last.size.unwrap_or(0).min(BYTES_MAX as u64);
            Some(bucket.read(FILE, &last.id, 0..len).await.map_err(Error::failure)?)
        }
    };
    decode(&bytes.unwrap_or_default())
}

fn decode(bytes: &[u8]) -> Result<Option<Description>, Error> {
    let text = String::from_utf8_lossy(bytes);
    let json = text.find("\n{").map(|start| serde_json::from_str(&text[start..]));
    json.transpose().map_err(|why| Error::failure(format!("{FILE} is damaged: {why}")))
}

/// For the fuzzer.
pub fn has_description(bytes: &[u8]) -> bool {
    matches!(decode(bytes), Ok(Some(_)))
}

#[test]
fn a_note_of_a_release_has_no_description_and_a_torn_one_is_noticed() {
    assert_eq!(decode(text().as_bytes()).unwrap(), None);
    let note = b"Text\r\n{\"written_ms\":7,\"later\":1,\"stores\":[[\"a/x\",{\"lock\":\"30d\"}]]}\r\n";
    assert_eq!(decode(note).unwrap().unwrap().stores[0].1["lock"], "30d");
    assert!(decode(&note[..30]).is_err());
}
