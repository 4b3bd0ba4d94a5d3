//! A FUSE file system whose metadata is wrong: every file claims the same length and inode number.

use super::scratch::Mount;
use farshore_client::testing::skip;
use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner,
    OpenFlags, ReplyAttr, ReplyData, ReplyDirectory, ReplyEntry, ReplyOpen, Request, Session,
};
use std::ffi::OsStr;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// The length that every file claims.
pub const CLAIMED: u64 = 4_096;

/// Names and contents. Node 1 is the root, and the files follow.
struct OddFs(Vec<(&'static str, Vec<u8>)>);

/// `None`, with the reason printed, where FUSE cannot be mounted.
pub fn mount(at: &Path, files: Vec<(&'static str, Vec<u8>)>) -> Option<Mount> {
    std::fs::create_dir_all(at).unwrap();
    let session = Session::new(OddFs(files), at, &Config::default());
    let session = session.inspect_err(|error| skip(format!("cannot mount FUSE: {error}"))).ok()?;
    std::thread::spawn(move || session.run());
    Some(Mount(at.into()))
}

fn attr(ino: u64) -> FileAttr {
    let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    FileAttr {
        ino: INodeNo(ino),
        size: CLAIMED,
        blocks: 0,
        atime: time,
        mtime: time,
        ctime: time,
        crtime: time,
        kind: if ino == 1 { FileType::Directory } else { FileType::RegularFile },
        perm: 0o755,
        nlink: 2,
        uid: rustix::process::getuid().as_raw(),
        gid: rustix::process::getgid().as_raw(),
        rdev: 0,
        blksize: 4_096,
        flags: 0,
    }
}

impl Filesystem for OddFs {
    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match self.0.iter().position(|(known, _)| name == *known) {
            Some(at) => reply.entry(&Duration::ZERO, &attr(at as u64 + 2), Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&Duration::ZERO, &attr(ino.0.min(2)));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        len: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let rest = self.0[ino.0 as usize - 2].1.get(offset as usize..).unwrap_or_default();
        reply.data(&rest[..rest.len().min(len as usize)]);
    }

    fn readdir(&self, _: &Request, _: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        if let Some((name, _)) = self.0.get(offset as usize) {
            let _ = reply.add(INodeNo(2), offset + 1, FileType::RegularFile, name);
        }
        reply.ok();
    }
}
