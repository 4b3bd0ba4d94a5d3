//! Tests of copying between two in-memory clusters.

use super::*;
use crate::format::{Content, ContentChunk, UnreadablePath};
use crate::format::{DirIter, Entry, Node};
use crate::progress::Silent;
use crate::testing::{Planter, entry};
use farshore_core::catalogue::PackKind;
use farshore_core::host::task::splitmix;
use farshore_core::id::ChunkId;

/// An incomplete copy must not count as done.
#[tokio::test]
async fn a_copy_that_lacks_something_is_completed_by_the_next_one() {
    let mut p = Planter::new(10_000).await;
    let there = Planter::new(10_000).await;
    let mut entries = Vec::new();
    for n in 0..20u8 {
        let bytes: Vec<u8> = (0..3_000 + u64::from(n)).map(|at| splitmix(n.into(), at) as u8).collect();
        let content = p.content(&bytes, 1_000).await;
        entries
            .push(entry(format!("f{n:02}").as_bytes(), Node::File { size: 3_000 + u64::from(n), content }));
    }
    let root = p.dir(entries).await;
    p.snapshot(1, "h", root).await;
    let whole = p.cluster.state().packs.clone();
    p.cluster.lose_a_pack();
    let copy = async || {
        let from = p.repository().await;
        let to = there.repository().await;
        let snapshot = from.snapshots(&Filter::default()).await.unwrap().remove(0);
        let copied = to.copy(&from, &snapshot, Arc::new(Silent)).await;
        (copied, to.copy_of(&snapshot).await.unwrap(), to.snapshots(&Filter::default()).await.unwrap().len())
    };
    for _ in 0..2 {
        let (copied, done, count) = copy().await;
        assert!(matches!(copied, Err(Error::CopyIncomplete { paths: 1.., .. })), "{copied:?}");
        assert!(matches!(done, Copied::Incomplete { newer: false, .. }), "{done:?}");
        assert_eq!(count, 1, "what adds nothing is not saved again");
    }
    p.cluster.state().packs = whole;
    let (copied, done, count) = copy().await;
    let copied = copied.unwrap();
    assert_eq!((copied.info.stats.total_files, count), (20, 2));
    assert!(copied.info.stats.bytes_read < 50_000, "{copied:?}");
    let Copied::Whole(done) = done else { panic!("{done:?}") };
    assert_eq!(Some(done.id), copied.snapshot);
}

/// Losing the source cluster must not leave a nearly empty copy as the latest snapshot.
#[tokio::test]
async fn a_copy_aborts_when_the_source_is_unreachable() {
    let mut p = Planter::new(10_000).await;
    let there = Planter::new(10_000).await;
    let content = p.content(&[7; 3_000], 1_000).await;
    let root = p.dir(vec![entry(b"a", Node::File { size: 3_000, content })]).await;
    p.snapshot(1, "h", root).await;
    let from = p.repository().await;
    let to = there.repository().await;
    let snapshot = from.snapshots(&Filter::default()).await.unwrap().remove(0);
    // The directory is readable, but the file is not.
    p.cluster.state().answers = Some(1);
    let copied = to.copy(&from, &snapshot, Arc::new(Silent)).await;
    assert_eq!(copied.unwrap_err().exit_code(), 13);
    assert!(to.snapshots(&Filter::default()).await.unwrap().is_empty());
}

/// Backups made with the same `--time` must not be mistaken for copies of each other.
#[tokio::test]
async fn snapshots_of_one_recorded_time_are_all_copied() {
    let mut p = Planter::new(10_000).await;
    let there = Planter::new(10_000).await;
    for (id, name) in [(1, b"a"), (2, b"b")] {
        let file = entry(name, Node::File { size: 0, content: Content::Inline(vec![]) });
        let root = p.dir(vec![file]).await;
        p.snapshot(id, "h", root).await;
    }
    let from = p.repository().await;
    let to = there.repository().await;
    let mut snapshots = from.snapshots(&Filter::default()).await.unwrap();
    (snapshots[1].info.scan_start_ms, snapshots[1].info.scan_end_ms) = (5_000, 6_000);
    for snapshot in &snapshots {
        assert_eq!(to.copy_of(snapshot).await.unwrap(), Copied::Not);
        to.copy(&from, snapshot, Arc::new(Silent)).await.unwrap();
        assert!(matches!(to.copy_of(snapshot).await.unwrap(), Copied::Whole(_)));
    }
}

/// Writing a disk does not change its device node, so an image must not be skipped as unchanged.
#[tokio::test]
async fn a_disk_image_is_copied_although_its_mtime_is_unchanged() {
    let mut p = Planter::new(10_000).await;
    let there = Planter::new(10_000).await;
    for day in 1..3 {
        let content = p.content(&[day; 3_000], 3_000).await;
        let dev = p.dir(vec![entry(b"disk", Node::File { size: 3_000, content })]).await;
        let root = p.dir(vec![entry(b"dev", Node::Dir { root: dev })]).await;
        p.snapshot(day, "h", root).await;
    }
    let from = p.repository().await;
    let to = there.repository().await;
    let mut snapshots = from.snapshots(&Filter::default()).await.unwrap();
    for (day, snapshot) in (1..).zip(&mut snapshots) {
        snapshot.info.paths = vec![b"/dev/disk".to_vec()];
        (snapshot.info.scan_start_ms, snapshot.info.scan_end_ms) = (day * 10_000, day * 10_000 + 1);
        let copied = to.copy(&from, snapshot, Arc::new(Silent)).await.unwrap();
        assert_eq!(copied.info.stats.bytes_read, 3_000, "day {day}");
    }
}

/// `restore --delete` spares paths that the backup could not read. That must also hold for a copy.
#[tokio::test]
async fn a_copy_lists_what_the_original_lacks_and_is_whole_all_the_same() {
    let mut p = Planter::new(10_000).await;
    let there = Planter::new(10_000).await;
    let file = entry(b"a", Node::File { size: 0, content: Content::Inline(vec![]) });
    let root = p.dir(vec![file]).await;
    p.snapshot(1, "h", root).await;
    let from = p.repository().await;
    let to = there.repository().await;
    let mut snapshot = from.snapshots(&Filter::default()).await.unwrap().remove(0);
    // An unreadable source path appears in the path list but not in the tree.
    let gap = UnreadablePath { path: b"/closed".to_vec(), why: "no".into() };
    snapshot.info.paths = vec![b"/a".to_vec(), b"/closed".to_vec()];
    snapshot.info.unreadable = vec![gap.clone()];
    snapshot.info.stats.unreadable = 3;
    let copied = to.copy(&from, &snapshot, Arc::new(Silent)).await.unwrap();
    assert_eq!((copied.info.stats.unreadable, copied.info.unreadable), (3, vec![gap]));
    assert!(matches!(to.copy_of(&snapshot).await.unwrap(), Copied::Whole(_)));
}

/// A file that a restore rejects must not become a valid-looking file in the copy.
#[tokio::test]
async fn a_file_whose_lengths_do_not_agree_is_not_copied() {
    let mut p = Planter::new(10_000).await;
    let there = Planter::new(10_000).await;
    let id = p.chunk(PackKind::Data, b"12345").await;
    let file = |(name, size, len): (&str, _, _)| {
        entry(name.as_bytes(), Node::File { size, content: Content::Inline(vec![ContentChunk { id, len }]) })
    };
    let root =
        p.dir([("whole", 5, 5), ("short", 9, 5), ("long", 3, 5), ("both", 9, 9)].map(file).into()).await;
    p.snapshot(1, "h", root).await;
    let from = p.repository().await;
    let to = there.repository().await;
    let copied = to.copy(&from, &from.latest().await.unwrap(), Arc::new(Silent)).await;
    assert!(matches!(copied, Err(Error::CopyIncomplete { paths: 3, .. })), "{copied:?}");
}

#[tokio::test]
async fn a_gap_of_the_original_hides_no_loss_of_the_copy() {
    let mut p = Planter::new(10_000).await;
    let there = Planter::new(10_000).await;
    let content = Content::Inline(vec![ContentChunk { id: ChunkId([9; 32]), len: 5 }]);
    let root = p.dir(vec![entry(b"a", Node::File { size: 5, content })]).await;
    p.snapshot(1, "h", root).await;
    let from = p.repository().await;
    let to = there.repository().await;
    let mut snapshot = from.latest().await.unwrap();
    snapshot.info.unreadable = vec![UnreadablePath { path: b"/a".to_vec(), why: "no attributes".into() }];
    snapshot.info.stats.unreadable = 1;
    let copied = to.copy(&from, &snapshot, Arc::new(Silent)).await;
    assert!(matches!(copied, Err(Error::CopyIncomplete { paths: 1, .. })), "{copied:?}");
}

#[tokio::test]
async fn a_copy_carries_the_mark_of_a_file_that_changed_while_it_was_read() {
    let mut p = Planter::new(10_000).await;
    let there = Planter::new(10_000).await;
    let file = entry(b"a", Node::File { size: 3, content: p.content(b"abc", 3).await });
    let root = p.dir(vec![Entry { inconsistent: true, ..file }]).await;
    p.snapshot(1, "h", root).await;
    let from = p.repository().await;
    let to = there.repository().await;
    let copied = to.copy(&from, &from.latest().await.unwrap(), Arc::new(Silent)).await.unwrap();
    let entry = DirIter::new(to.trees(), copied.info.root).next().await.unwrap().unwrap();
    assert_eq!((entry.inconsistent, copied.info.stats.inconsistent), (true, 1));
}
