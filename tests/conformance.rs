//! What the local `Source` and `Target` of every system must do. `tests/windows/main.rs` runs it too.

use bytes::Bytes;
use farshore_client::files::real_source::absolute;
use farshore_client::files::{
    FileKind, FileTime, Meta, RealSource, RealTarget, RelPath, Source, Stat, Target, WholeFile, WriteMode,
};
use farshore_core::host::real::client_host;
use farshore_core::limits::PAGE_ROWS_MAX;
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

pub const AWKWARD: [&[u8]; 19] = [
    br"..\x",
    br"\x",
    br"C:\x",
    b"a:b",
    b"a_b",
    b"a",
    b"a.",
    b"a ",
    b"A",
    b"...",
    b"CON",
    b"nul.tar.gz",
    b"*",
    b"a?",
    b"line\n",
    b"\xff",
    b"\xfe",
    b"long file name.txt",
    b"LONGFI~1.TXT",
];

/// An empty directory, as a source and as a target.
pub struct Tree {
    outer: tempfile::TempDir,
    pub dir: PathBuf,
    pub source: RealSource,
    pub target: RealTarget,
}

impl Tree {
    pub async fn new() -> Self {
        let outer = tempfile::tempdir().unwrap();
        let dir = outer.path().canonicalize().unwrap().join("tree");
        let target = RealTarget::open(&client_host(), &dir, WriteMode::default()).await.unwrap();
        Tree { outer, dir, source: RealSource::new(client_host().compute), target }
    }

    pub async fn reopen(&mut self, how: WriteMode) {
        self.target = RealTarget::open(&client_host(), &self.dir, how).await.unwrap();
    }

    pub fn stored(&self, name: &str) -> Vec<u8> {
        absolute(self.dir.join(name).as_os_str()).unwrap()
    }

    pub async fn stat(&self, name: &str) -> Stat {
        self.source.stat(&self.stored(name)).await.unwrap()
    }

    pub async fn write(&self, name: impl AsRef<[u8]>, bytes: &[u8], meta: Meta) {
        let pieces = vec![(0, Bytes::copy_from_slice(bytes))];
        let file = WholeFile { path: path(name), size: bytes.len() as u64, pieces, meta };
        assert_eq!(self.target.write_files(vec![file]).await.remove(0).unwrap().lost, [""; 0]);
    }

    pub async fn read(&self, name: impl AsRef<[u8]>) -> Vec<u8> {
        self.target.open_file(&path(name)).await.unwrap().read_at(0, 999).unwrap()
    }

    pub async fn names(&self) -> Vec<Vec<u8>> {
        self.target.names(&RelPath::root()).await.unwrap()
    }
}

pub fn path(text: impl AsRef<[u8]>) -> RelPath {
    RelPath::from_path(text.as_ref()).unwrap()
}

pub fn meta(mode: u32) -> Meta {
    Meta { mode, mtime: FileTime { secs: 1_000_000_000, nanos: 123_456_700 }, ..Meta::default() }
}

#[tokio::test]
async fn a_file_is_replaced_while_it_is_read_only_and_open() {
    let tree = Tree::new().await;
    tree.write("file", b"old", meta(0o400)).await;
    let _open = tree.target.open_file(&path("file")).await.unwrap();
    tree.write("file", b"new", meta(0o400)).await;
    assert_eq!(tree.target.set_file_meta(&path("file"), &meta(0o400)).await.unwrap().lost, [""; 0]);
    assert_eq!(tree.read("file").await, b"new");
    assert_eq!(tree.stat("file").await.meta.mode, 0o400);
    assert_eq!(tree.names().await, [b"file"]);
}

#[tokio::test]
async fn a_listing_comes_in_pages_and_in_the_order_of_bytes() {
    let tree = Tree::new().await;
    let some = ["a", "B", "_", "é", "e\u{301}", "\u{ff5e}", "😀", "文件"].map(String::from);
    let names = BTreeSet::from_iter((0..PAGE_ROWS_MAX).map(|number| number.to_string()).chain(some));
    names.iter().for_each(|name| fs::write(tree.dir.join(name), name).unwrap());
    let mut listing = tree.source.list(&tree.stored("")).await.unwrap();
    let mut expected = names.iter();
    while let page @ [_, ..] = &listing.next().await.unwrap()[..] {
        assert!(page.len() <= PAGE_ROWS_MAX);
        for entry in page {
            assert_eq!(entry.name, expected.next().unwrap().as_bytes());
            assert_eq!(entry.stat.as_ref().unwrap().kind, FileKind::File { size: entry.name.len() as u64 });
        }
    }
    assert_eq!(expected.next(), None);
}

#[tokio::test]
async fn a_file_is_read_whole_and_has_one_fingerprint_until_it_changes() {
    let tree = Tree::new().await;
    for len in [0, 9, 10, 11, 250] {
        let bytes = Vec::from_iter(0..len);
        fs::write(tree.dir.join("file"), &bytes).unwrap();
        let listed = tree.stat("file").await.fingerprint().unwrap();
        let opened = tree.source.open(&tree.stored("file"), 10).await.unwrap();
        assert_eq!(opened.seen, listed);
        let mut read = opened.head.to_vec();
        if let Some(mut rest) = opened.rest {
            read.extend([rest.read(100).await.unwrap(), rest.read(999).await.unwrap()].concat());
            assert_eq!(rest.fingerprint().await.unwrap(), listed);
            fs::write(tree.dir.join("file"), "new").unwrap();
            assert_ne!(rest.fingerprint().await.unwrap(), listed);
        }
        assert_eq!(read, bytes);
    }
    assert!(tree.source.open(&tree.stored(""), 10).await.is_err());
    assert_eq!(tree.source.stat(&tree.stored("no/file")).await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn times_and_read_only_files_survive_below_a_long_path() {
    let tree = Tree::new().await;
    let mut dir = RelPath::root();
    for _ in 0..8 {
        dir = dir.join("目录".repeat(25).as_bytes()).unwrap();
        tree.target.make_dir(&dir).await.unwrap();
    }
    let file = format!("{dir}/file");
    tree.write(&file, b"old", meta(0o400)).await;
    tree.write(&file, b"new", meta(0o400)).await;
    assert_eq!(tree.read(&file).await, b"new");
    tree.target.set_dir_meta(&dir, &meta(0o700)).await.unwrap();
    for (name, mode) in [(file, 0o400), (dir.to_string(), 0o700)] {
        let found = tree.stat(&name).await.meta;
        assert_eq!((found.mode, found.mtime), (mode, meta(0).mtime));
    }
    tree.target.remove(&path(dir.parts().next().unwrap())).await.unwrap();
    assert!(tree.target.is_empty().await.unwrap());
}

#[tokio::test]
async fn an_unfinished_file_leaves_the_old_one_and_can_be_resumed() {
    let mut tree = Tree::new().await;
    tree.write("file", b"old", meta(0o600)).await;
    for keep_begun in [false, true] {
        tree.reopen(WriteMode { keep_begun, ..WriteMode::default() }).await;
        let mut file = tree.target.begin_file(&path("file"), 4).await.unwrap();
        file.write(vec![(2, "c".into()), (0, "a".into())]).await.unwrap();
        drop(file);
        assert_eq!(
            (tree.read("file").await, tree.names().await.len()),
            (b"old".into(), 1 + usize::from(keep_begun))
        );
    }
    let file = tree.target.begun_file(&path("file"), 4).await.unwrap().unwrap();
    assert_eq!(file.read_back().unwrap().read_at(0, 9).unwrap(), b"a\0c\0");
    file.finish(&meta(0o600)).await.unwrap();
    assert_eq!((tree.read("file").await, tree.names().await.len()), (b"a\0c\0".into(), 1));
}

#[tokio::test]
async fn a_file_and_a_directory_do_not_replace_each_other() {
    let tree = Tree::new().await;
    tree.write("file", b"kept", meta(0o600)).await;
    tree.target.make_dir(&path("dir")).await.unwrap();
    assert_eq!(tree.target.make_dir(&path("file")).await.unwrap_err().kind(), ErrorKind::NotADirectory);
    assert!(
        async { tree.target.begin_file(&path("dir"), 0).await?.finish(&meta(0o600)).await }.await.is_err()
    );
    let found = tree.target.look(&["dir", "file", "no/file"].map(path)).await;
    let found =
        Vec::from_iter(found.into_iter().map(|entry| entry.unwrap().map(|entry| (entry.is_dir, entry.file))));
    assert_eq!(found, [Some((true, None)), Some((false, Some(4))), None]);
    assert_eq!(tree.names().await.len(), 2);
}

#[tokio::test]
async fn hard_links_are_one_file_until_one_is_replaced() {
    let tree = Tree::new().await;
    tree.write("one", b"shared", meta(0o600)).await;
    for _ in 0..2 {
        tree.target.hard_link(&path("one"), &path("two"), &meta(0o600)).await.unwrap();
    }
    let two = tree.stat("two").await.meta;
    assert_eq!((two.ino, two.nlink), (tree.stat("one").await.meta.ino, 2));
    assert!(tree.target.set_file_meta(&path("two"), &meta(0o400)).await.is_err());
    tree.write("two", b"own", meta(0o600)).await;
    assert_eq!(tree.read("one").await, b"shared");
}

#[tokio::test]
async fn awkward_names_stay_in_the_target_and_apart() {
    let mut tree = Tree::new().await;
    let mut names = AWKWARD;
    for _ in 0..2 {
        let mut open = Vec::new();
        for name in names {
            open.push(tree.target.begin_file(&path(name), name.len() as u64).await.unwrap());
        }
        for (mut file, name) in open.into_iter().zip(names) {
            file.write(vec![(0, name.into())]).await.unwrap();
            file.finish(&meta(0o600)).await.unwrap();
        }
        for name in names {
            assert_eq!(tree.read(name).await, name);
        }
        assert_eq!(tree.names().await, Vec::from_iter(BTreeSet::from(names)));
        assert_eq!(
            [tree.outer.path(), &tree.dir].map(|dir| dir.read_dir().unwrap().count()),
            [1, names.len()]
        );
        names.reverse();
        tree.reopen(WriteMode::default()).await;
    }
}

#[tokio::test]
async fn a_link_is_saved_as_a_link_and_redirects_no_write() {
    let tree = Tree::new().await;
    tree.target.make_dir(&path("dir")).await.unwrap();
    if let Err(why) = tree.target.symlink(&path("link"), b"dir", &meta(0o777)).await {
        assert!(is_wine(), "{why}");
        return assert_eq!(tree.names().await, [b"dir"]);
    }
    assert_eq!(tree.stat("link").await.kind, FileKind::Symlink { target: b"dir".into() });
    assert_not_followed(&tree).await;
}

/// `link` leads to the directory `dir`.
pub async fn assert_not_followed(tree: &Tree) {
    tree.write("dir/file", b"kept", meta(0o600)).await;
    assert!(tree.source.list(&tree.stored("link")).await.is_err());
    assert!(tree.target.make_dir(&path("link")).await.is_err());
    assert!(tree.target.begin_file(&path("link/file"), 0).await.is_err());
    tree.target.remove(&path("link")).await.unwrap();
    assert_eq!(tree.read("dir/file").await, b"kept");
}

/// Wine creates no links.
pub fn is_wine() -> bool {
    std::env::var_os("WINECONFIGDIR").is_some()
}
