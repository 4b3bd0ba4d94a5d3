//! Directories that no other user controls. In a shared directory such as `/tmp`, another user could
//! create a path first, and then read or replace what is written there.
#![expect(clippy::disallowed_methods, reason = "this module inspects the local file system")]

use super::syscalls::mount_id;
use crate::error::{Error, Result};
use farshore_core::os::{self, MetadataExt};
use std::fs;
use std::path::{Path, PathBuf};

/// Creates a directory if needed, and checks it. It may itself belong to the user `given_to`.
pub fn create(dir: &Path, given_to: Option<u32>) -> Result<()> {
    let failed = |error| Error::local(format!("cannot use {}", dir.display()), error);
    fs::create_dir_all(dir).map_err(failed)?;
    // Rebuilding the path drops a trailing slash, which would make `lstat` follow a symlink.
    let whole: PathBuf = std::path::absolute(dir).map_err(failed)?.components().collect();
    for (inner, outer) in whole.ancestors().zip(whole.ancestors().skip(1)) {
        let is_open_to_all = fs::metadata(outer).map_err(failed)?.mode() & 0o1002 == 0o1002;
        let owner = fs::symlink_metadata(inner).map_err(failed)?.uid();
        let is_ours = [0, os::user_id()].contains(&owner);
        let is_given = inner == whole && given_to == Some(owner);
        // A mount point is trusted, because mounting needs privileges.
        if is_open_to_all && !is_ours && !is_given && mount_id(inner) == mount_id(&outer.join(".")) {
            return Err(Error::Invalid(format!(
                "{} belongs to another user, who could read or replace the files written there: choose another directory",
                inner.display()
            )));
        }
    }
    Ok(())
}
