//! Compares a table's files with the checksums that the engine has recorded for them.

use crate::kv::io_error;
use farshore_core::host::kv::KvError;
use fjall::{AbstractTree, Keyspace};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use xxhash_rust::xxh3::Xxh3;

const READ_BYTES: usize = 256 << 10;

pub(super) fn verify_files(table: &Keyspace) -> Result<(), KvError> {
    for file in table.tree.current_version().iter_tables() {
        if checksum_of(&file.path).map_err(io_error)? != file.checksum().into_u128() {
            return Err(KvError::Damaged(format!("{} does not match its checksum", file.path.display())));
        }
    }
    Ok(())
}

fn checksum_of(path: &Path) -> io::Result<u128> {
    let mut file = File::open(path)?;
    let mut hasher = Xxh3::new();
    let mut buffer = vec![0; READ_BYTES];
    while let len @ 1.. = file.read(&mut buffer)? {
        hasher.update(&buffer[..len]);
    }
    Ok(hasher.digest128())
}
