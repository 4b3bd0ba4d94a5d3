//! Tests of the readers on snapshots with bundles.

use super::Repository;
use crate::crypto::KdfParams;
use crate::diff::Side;
use crate::dump::Archive;
use crate::files::{RealTarget, WriteMode};
use crate::format::{Content, ContentChunk, Entry, InBundle, Node, RepoConfig, Slice};
use crate::list::{Filter, Snapshot};
use crate::progress::Silent;
use crate::stats::Mode;
use crate::testing::{Planter, entry, host};
use crate::{check, restore, vfs};
use farshore_core::catalogue::PackKind;
use std::sync::Arc;

/// A file `hello` that is stored between `before` and `after`.
async fn hello(p: &mut Planter, name: &[u8], before: &str, after: &str) -> Entry {
    let plain = format!("{before}hello{after}");
    let id = p.chunk(PackKind::Data, plain.as_bytes()).await;
    let chunk = ContentChunk { id: p.keys.chunk_id(PackKind::Data, b"hello"), len: 5 };
    let bundle = InBundle { id, len: plain.len() as u32, offset: before.len() as u32 };
    entry(name, Node::File { size: 5, content: Slice { chunk, bundle }.into_content() })
}

async fn saved(p: &mut Planter, number: u8, entries: Vec<Entry>) -> (Repository, Snapshot) {
    let root = p.dir(entries).await;
    let id = p.snapshot(number, "h", root).await;
    let repository = p.repository().await;
    let (snapshot, _) = repository.resolve(id.to_string().as_bytes(), &Filter::default()).await.unwrap();
    (repository, snapshot)
}

async fn dumped(repository: &Repository, snapshot: &Snapshot, path: &[u8]) -> crate::Result<Vec<u8>> {
    let mut out = Vec::new();
    repository.dump(snapshot, None, path).await?.run(Archive::Tar, &mut out, &Silent).await?;
    Ok(out)
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "it inspects the restored files")]
async fn hard_links_in_different_bundles_are_restored_as_one_file() {
    let mut p = Planter::new(1 << 16).await;
    let mut links = vec![hello(&mut p, b"a", "<", ">").await, hello(&mut p, b"b", "", "!").await];
    links.iter_mut().for_each(|link| link.meta.nlink = 2);
    let (repository, snapshot) = saved(&mut p, 1, links).await;
    let dir = tempfile::tempdir().unwrap();
    let options = restore::Options::default();
    let target = RealTarget::open(&host(), dir.path(), WriteMode::default()).await.unwrap();
    let restore = async || repository.restore(&snapshot, &options, &target, &Silent).await.unwrap();
    assert_eq!(restore().await.problems, 0);
    assert_eq!(std::fs::read(dir.path().join("b")).unwrap(), b"hello");
    assert_eq!(rustix::fs::stat(dir.path().join("b")).unwrap().st_nlink, 2);
    assert_eq!(repository.verify(&snapshot, &options, &target, &Silent).await.unwrap().wrong, 0);
    assert_eq!(repository.compare(&snapshot, &options, &target, &Silent).await.unwrap().files, 1);
    assert_eq!(restore().await.kept, 1);
}

#[tokio::test]
async fn a_slice_is_dumped_mounted_checked_and_copied() {
    let mut p = Planter::new(1 << 16).await;
    let file = hello(&mut p, b"a", "<<", ">").await;
    let (repository, snapshot) = saved(&mut p, 1, vec![file]).await;
    assert_eq!(dumped(&repository, &snapshot, b"/a").await.unwrap(), b"hello");
    let view = repository.view(vfs::Options::default());
    let mut ino = vfs::ROOT;
    for name in ["ids", &snapshot.id.short(), "a"] {
        ino = view.lookup(ino, name.as_bytes()).await.unwrap().expect(name).ino;
    }
    assert_eq!(view.read(ino, 1, 100, true).await.unwrap().concat(), b"ello");
    assert!(repository.check(check::Options::default(), &Silent).await.unwrap().broken.is_empty());
    assert_eq!(repository.stored_for(std::slice::from_ref(&snapshot)).await.unwrap().blobs, 2);
    let other = repository.client().create_repository("o", repository.policy(), "x", KdfParams::CHEAPEST);
    let other = other.await.unwrap();
    Box::pin(other.copy(&repository, &snapshot, Arc::new(Silent))).await.unwrap();
    assert_eq!(dumped(&other, &other.latest().await.unwrap(), b"/a").await.unwrap(), b"hello");
}

#[tokio::test]
async fn equal_files_are_equal_whichever_chunk_holds_them() {
    let mut p = Planter::new(1 << 16).await;
    let mut snapshots = Vec::new();
    for (number, before) in [(1, ""), (2, "<"), (3, "<<")] {
        let file = hello(&mut p, b"a", before, "").await;
        snapshots.push(saved(&mut p, number, vec![file]).await.1);
    }
    let repository = p.repository().await;
    for pair in snapshots.windows(2) {
        let sides = (Side { snapshot: &pair[0], path: None }, Side { snapshot: &pair[1], path: None });
        repository.diff(sides, true, &mut |difference| panic!("{difference:?}")).await.unwrap();
    }
    assert_eq!(repository.versions(b"/a", &Filter::default()).await.unwrap().versions.len(), 1);
    for mode in [Mode::FilesByContents, Mode::BlobsPerFile] {
        assert_eq!(repository.stats(&snapshots, mode).await.unwrap().bytes, 5);
    }
}

#[tokio::test]
async fn a_slice_outside_its_bundle_is_damage() {
    for (offset, len) in [(3, 7), (u32::MAX, 7), (3, 8)] {
        let mut p = Planter::new(1 << 16).await;
        let mut file = hello(&mut p, b"a", "<", ">").await;
        let Node::File { content: Content::Slice(slice), .. } = &mut file.node else { panic!("a slice") };
        slice.bundle = InBundle { offset, len, ..slice.bundle };
        let (repository, snapshot) = saved(&mut p, 1, vec![file]).await;
        assert!(dumped(&repository, &snapshot, b"/a").await.is_err());
        let report = repository.check(check::Options { read: check::Subset::All }, &Silent).await;
        assert_eq!(report.unwrap().broken.len(), 1);
    }
}

#[tokio::test]
async fn bundles_are_turned_on_once() {
    let first = Planter::new(1 << 16).await.repository().await;
    let client = first.client();
    let policy = first.policy();
    let create = |name, config| client.create_repository_as(name, policy, "x", KdfParams::CHEAPEST, config);
    let old =
        create("old", RepoConfig { padded: false, bundle_bytes: 0, ..RepoConfig::default() }).await.unwrap();
    assert_eq!(old.config().bundle_bytes, 0);
    let enabled = RepoConfig { padded: false, ..RepoConfig::default() };
    assert_eq!([old.enable_bundles().await.unwrap(), old.enable_bundles().await.unwrap()], [enabled; 2]);
    assert_eq!(client.open_repository("old", "x").await.unwrap().config(), &enabled);
    let unsound = RepoConfig { pack_bytes: 1, ..enabled };
    assert!(create("bad", unsound).await.is_err());
}
