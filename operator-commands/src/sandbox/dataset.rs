//! Test data for `demo`: generates and compares file trees. The
//! comparison shares no code with restore.

use farshore_core::units::Bytes;
use fs_err::{self as fs, os::unix::fs::symlink};
use rustix::fs::{AtFlags, CWD, FileType, Stat, Timespec, Timestamps, statat, utimensat};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The size of a tree.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TreeSize {
    /// Regular files.
    pub files: u64,
    /// Bytes in regular files.
    pub bytes: u64,
}

impl fmt::Display for TreeSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} files, {}", self.files, Bytes(self.bytes))
    }
}

/// A small deterministic generator (xorshift64*, Vigna 2016).
struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }
    fn noise(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(len + 8);
        while bytes.len() < len {
            bytes.extend_from_slice(&self.next().to_le_bytes());
        }
        bytes.truncate(len);
        bytes
    }
    fn text(&mut self, len: usize) -> Vec<u8> {
        const WORDS: [&str; 8] =
            ["harbour", "tide", "lighthouse", "anchor", "chart", "gull", "storm", "shore"];
        let mut text = String::with_capacity(len + 16);
        while text.len() < len {
            text.push_str(WORDS[(self.next() % 8) as usize]);
            text.push(if self.next().is_multiple_of(9) { '\n' } else { ' ' });
        }
        text.truncate(len);
        text.into_bytes()
    }
}

/// Writes a tree of a few hundred files: text and noise, small and large, links, odd modes, old
/// times, odd names.
pub(crate) fn generate(root: &Path) -> io::Result<()> {
    let mut rng = Rng(0x00fa_25b0_7e5e_ed01);
    for dir in 0..12 {
        let dir = root.join(format!("folder-{dir:02}")).join(if dir % 3 == 0 { "deep/er" } else { "docs" });
        fs::create_dir_all(&dir)?;
        for file in 0..30 {
            let len = (rng.next() % 40_000) as usize;
            let bytes = if file % 2 == 0 { rng.text(len) } else { rng.noise(len) };
            put(&dir.join(format!("file {file:02}.txt")), &bytes, 0o640, 1_500_000_000 + file)?;
        }
        let big = dir.join("video.bin");
        put(&big, &rng.noise(4 << 20), 0o600, 1_600_000_000)?;
        put(&dir.join("empty"), b"", 0o444, 1)?;
        put(&dir.join("name with \n newline and \u{fc}"), b"odd", 0o755, 1_700_000_000)?;
        symlink("video.bin", dir.join("link"))?;
        fs::hard_link(&big, dir.join("hard link"))?;
    }
    let copy = root.join("copy of the first video");
    fs::copy(root.join("folder-00/deep/er/video.bin"), &copy)?;
    Ok(())
}

/// Writes a file that no snapshot has yet.
pub(crate) fn add_something(root: &Path) -> io::Result<()> {
    let mut rng = Rng(0x0ed1_7000_0000_0001);
    put(&root.join("written while a region was down.txt"), &rng.text(200_000), 0o644, 1_750_000_000)
}

/// Waits until new files are old enough for a backup to trust their timestamps. Otherwise the next
/// backup reads them again.
pub(crate) async fn settle() {
    tokio::time::sleep(Duration::from_millis(2_100)).await;
}

fn put(path: &Path, bytes: &[u8], mode: u32, mtime: i64) -> io::Result<()> {
    fs::write(path, bytes)?;
    fs::set_permissions(path, PermissionsExt::from_mode(mode))?;
    let time = Timespec { tv_sec: mtime, tv_nsec: 123_456_789 };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Counts the regular files of a tree, without following links.
pub(crate) fn measure(root: &Path) -> io::Result<TreeSize> {
    let mut files = walk(root)?;
    files.retain(|_, stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile);
    Ok(TreeSize { files: files.len() as u64, bytes: files.values().map(|stat| stat.st_size as u64).sum() })
}

/// Every difference between two trees: kind, contents, mode, owner, time in nanoseconds, link
/// target, which names are hard links of each other. At most `limit` lines.
pub(crate) fn differences(wanted: &Path, found: &Path, limit: usize) -> io::Result<Vec<String>> {
    let a = walk(wanted)?;
    let b = walk(found)?;
    let links_a = link_groups(&a);
    let links_b = link_groups(&b);
    let mut lines = Vec::new();
    for name in a.keys().chain(b.keys()).collect::<BTreeSet<_>>() {
        if lines.len() >= limit {
            break;
        }
        let shown = name.display();
        match (a.get(name), b.get(name)) {
            (Some(x), Some(y)) => {
                if let Some(what) = difference(&wanted.join(name), x, &found.join(name), y)? {
                    lines.push(format!("{shown}: {what}"));
                } else if links_a.get(name) != links_b.get(name) {
                    lines.push(format!("{shown}: hard links differ"));
                }
            }
            (Some(_), None) => lines.push(format!("{shown}: missing")),
            _ => lines.push(format!("{shown}: not in the source")),
        }
    }
    Ok(lines)
}

fn walk(root: &Path) -> io::Result<BTreeMap<PathBuf, Stat>> {
    let mut found = BTreeMap::new();
    let mut todo = vec![PathBuf::new()];
    while let Some(dir) = todo.pop() {
        let full = root.join(&dir);
        for entry in fs::read_dir(&full)? {
            let name = dir.join(entry?.file_name());
            let path = root.join(&name);
            let stat = statat(CWD, &path, AtFlags::SYMLINK_NOFOLLOW)?;
            if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
                todo.push(name.clone());
            }
            found.insert(name, stat);
        }
    }
    Ok(found)
}

/// Maps each hard-linked file to the first path of its inode.
fn link_groups(tree: &BTreeMap<PathBuf, Stat>) -> BTreeMap<PathBuf, PathBuf> {
    let mut first = BTreeMap::new();
    let linked = tree
        .iter()
        .filter(|(_, s)| s.st_nlink > 1 && FileType::from_raw_mode(s.st_mode) == FileType::RegularFile);
    linked
        .map(|(name, s)| {
            (name.clone(), first.entry((s.st_dev, s.st_ino)).or_insert_with(|| name.clone()).clone())
        })
        .collect()
}

fn difference(a_path: &Path, a: &Stat, b_path: &Path, b: &Stat) -> io::Result<Option<String>> {
    if a.st_mode != b.st_mode {
        return Ok(Some(format!("mode {:o}, not {:o}", b.st_mode, a.st_mode)));
    }
    if (a.st_uid, a.st_gid) != (b.st_uid, b.st_gid) {
        return Ok(Some(format!("owner {}:{}, not {}:{}", b.st_uid, b.st_gid, a.st_uid, a.st_gid)));
    }
    if (a.st_mtime, a.st_mtime_nsec) != (b.st_mtime, b.st_mtime_nsec) {
        return Ok(Some("modification time differs".into()));
    }
    let same = match FileType::from_raw_mode(a.st_mode) {
        FileType::RegularFile => a.st_size == b.st_size && same_bytes(a_path, b_path)?,
        FileType::Symlink => fs::read_link(a_path)? == fs::read_link(b_path)?,
        FileType::CharacterDevice | FileType::BlockDevice => a.st_rdev == b.st_rdev,
        _ => true,
    };
    Ok((!same).then(|| "contents differ".into()))
}

fn same_bytes(a: &Path, b: &Path) -> io::Result<bool> {
    let mut x = fs::File::open(a)?;
    let mut y = fs::File::open(b)?;
    let mut left = vec![0u8; 1 << 18];
    let mut right = vec![0u8; 1 << 18];
    loop {
        let len = fill(&mut x, &mut left)?;
        if len != fill(&mut y, &mut right)? || left[..len] != right[..len] {
            return Ok(false);
        }
        if len == 0 {
            return Ok(true);
        }
    }
}

fn fill(file: &mut fs::File, buffer: &mut [u8]) -> io::Result<usize> {
    let mut len = 0;
    while len < buffer.len() {
        match file.read(&mut buffer[len..])? {
            0 => break,
            more => len += more,
        }
    }
    Ok(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_found_and_equal_trees_have_none() {
        let dir = tempfile::tempdir().unwrap();
        let a = dir.path().join("a");
        let b = dir.path().join("b");
        for root in [&a, &b] {
            fs::create_dir(root).unwrap();
            put(&root.join("x"), b"same", 0o600, 7).unwrap();
            put(&root.join("y"), b"same", 0o600, 7).unwrap();
            symlink("x", root.join("l")).unwrap();
            let time = Timespec { tv_sec: 9, tv_nsec: 9 };
            let times = Timestamps { last_access: time, last_modification: time };
            utimensat(CWD, root.join("l"), &times, AtFlags::SYMLINK_NOFOLLOW).unwrap();
        }
        let find = || differences(&a, &b, 10).unwrap();
        assert_eq!(find(), Vec::<String>::new());
        put(&b.join("x"), b"sane", 0o600, 7).unwrap();
        assert_eq!(find().len(), 1, "contents");
        put(&b.join("x"), b"same", 0o640, 7).unwrap();
        assert_eq!(find().len(), 1, "mode");
        put(&b.join("x"), b"same", 0o600, 8).unwrap();
        assert_eq!(find().len(), 1, "time");
        put(&b.join("x"), b"same", 0o600, 7).unwrap();
        fs::remove_file(b.join("y")).unwrap();
        assert_eq!(find().len(), 1, "missing");
        fs::hard_link(b.join("x"), b.join("y")).unwrap();
        assert!(!find().is_empty(), "linked where the source is not");
    }
}
