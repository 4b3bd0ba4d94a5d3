//! Reading and writing the operator's files, with errors that name the path.

use crate::exit::Exit;
use farshore_client::local::read_text;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Creates a directory, and any missing parents, with mode 0700.
pub fn make_dir(dir: &Path) -> Result<(), Exit> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|e| Exit::failure(format!("cannot create {}: {e}", dir.display())))
}

/// Creates a directory if needed, and checks that no other user controls it.
///
/// In a shared directory such as `/tmp`, another user could create the path first, and then read or
/// replace what is written there.
pub fn own_dir(dir: &Path) -> Result<(), Exit> {
    own_or_given_dir(dir, None)
}

/// Like [`own_dir`], but the directory itself may belong to the user `given_to`.
pub fn own_or_given_dir(dir: &Path, given_to: Option<u32>) -> Result<(), Exit> {
    let failed = |e: std::io::Error| Exit::failure(format!("cannot use {}: {e}", dir.display()));
    fs::create_dir_all(dir).map_err(failed)?;
    // Rebuilding the path drops a trailing slash, which would make `lstat` follow a symlink.
    let whole: PathBuf = std::path::absolute(dir).map_err(failed)?.components().collect();
    for (inner, outer) in whole.ancestors().zip(whole.ancestors().skip(1)) {
        let is_open_to_all = fs::metadata(outer).map_err(failed)?.mode() & 0o1002 == 0o1002;
        let owner = fs::symlink_metadata(inner).map_err(failed)?.uid();
        let is_ours = [0, rustix::process::geteuid().as_raw()].contains(&owner);
        let is_given = inner == whole && given_to == Some(owner);
        // A mount point is trusted, because mounting needs privileges.
        if is_open_to_all && !is_ours && !is_given && mount_id(inner) == mount_id(&outer.join(".")) {
            return Err(Exit::failure(format!(
                "{} belongs to another user, who could read or replace the files written there: choose another directory",
                inner.display()
            )));
        }
    }
    Ok(())
}

/// The id of the mount that contains a path. `None` on kernels before 5.8.
fn mount_id(path: &Path) -> Option<u64> {
    let stat = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::MNT_ID).ok()?;
    StatxFlags::from_bits_retain(stat.stx_mask).contains(StatxFlags::MNT_ID).then_some(stat.stx_mnt_id)
}

/// Reads a text file.
pub fn read(path: &Path) -> Result<String, Exit> {
    read_text(path).map_err(|e| Exit::failure(format!("cannot read {}: {e}", path.display())))
}

/// Reads a certificate or key, without the indentation that pasting adds.
pub fn read_pem(path: &Path) -> Result<String, Exit> {
    Ok(read(path)?.lines().map(|line| format!("{}\n", line.trim())).collect())
}

/// Writes a file atomically. A secret file gets mode 0600.
pub fn write(path: &Path, text: &str, secret: bool) -> Result<(), Exit> {
    let temp = path.with_extension("new");
    let failed = |e: std::io::Error| Exit::failure(format!("cannot write {}: {e}", path.display()));
    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(if secret { 0o600 } else { 0o644 });
    let mut file = options.open(&temp).map_err(failed)?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)?;
    fs::rename(&temp, path).map_err(failed)
}
