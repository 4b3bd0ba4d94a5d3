//! Reads parts of a snapshot that has an unreadable folder, a torn file and a disk that was away.

use super::*;
use crate::Restore;
use crate::client::Repository;
use crate::dump::Archive;
use crate::format::Entry;
use crate::format::scope::Mount;
use crate::format::snapshot::UnreadablePath;
use crate::pattern::{Case, Pattern};
use crate::progress::Silent;
use crate::testing::{Planter, entry};

async fn planted() -> (Repository, Snapshot) {
    let mut p = Planter::new(10_000).await;
    let file = Node::File { size: 3, content: p.content(b"abc", 3).await };
    let torn = Entry { inconsistent: true, ..entry(b"db", file.clone()) };
    let live = p.dir(vec![torn, entry(b"notes", file.clone())]).await;
    let sound = p.dir(vec![entry(b"letter", file)]).await;
    let empty = p.dir(vec![]).await;
    let dirs = [(&b"disk"[..], empty), (b"live", live), (b"private", empty), (b"sound", sound)];
    let root = p.dir(dirs.map(|(name, root)| entry(name, Node::Dir { root })).into()).await;
    p.snapshot(1, "h", root).await;
    let repository = p.repository().await;
    let mut snapshot = repository.latest().await.unwrap();
    snapshot.info.unreadable.push(UnreadablePath { path: b"/private".into(), why: "denied".into() });
    snapshot.info.stats.unreadable = 1;
    snapshot.info.stats.inconsistent = 1;
    (repository, snapshot)
}

fn patterns(texts: &[&str]) -> Vec<Pattern> {
    texts.iter().map(|text| Pattern::parse_negatable(text.as_bytes(), Case::Kept).unwrap()).collect()
}

#[tokio::test]
async fn only_unaccepted_gaps_in_what_is_read_are_faults() {
    let (repository, snapshot) = planted().await;
    let trees = repository.restore_context().trees;
    let faults = async |top: &str, include: &[&str], exclude: &[&str], accepted: &[&str]| {
        let mounts = vec![Mount { path: b"/disk".into(), amount: [1, 1], is_gone: true }];
        let scope = Scope { mounts, accepted: patterns(accepted), ..Scope::default() };
        let select = Select { include: patterns(include), exclude: patterns(exclude), sample: None };
        let gaps = Gaps::find(&trees, &snapshot, scope, top.as_bytes(), &select).await.unwrap();
        Vec::from_iter(gaps.faults().map(|fault| String::from_utf8_lossy(&fault.path))).join(" ")
    };
    assert_eq!(faults("/", &[], &[], &[]).await, "/disk /private /live/db");
    assert_eq!(faults("/", &[], &[], &["/private", "/live/db"]).await, "/disk");
    assert_eq!(faults("/", &[], &["/disk", "db"], &[]).await, "/private");
    assert_eq!(faults("/", &["/private/diary", "/sound"], &[], &[]).await, "/private");
    assert_eq!(faults("/live", &["/db"], &[], &[]).await, "/live/db");
    for top in ["/disk", "/private", "/live/db"] {
        assert_eq!(faults(top, &[], &[], &[]).await, top);
    }
    for top in ["/sound", "/live/notes"] {
        assert_eq!(faults(top, &[], &[], &[]).await, "");
    }
}

#[tokio::test]
async fn every_way_of_reading_meets_them() {
    let (repository, mut snapshot) = planted().await;
    let target = tempfile::tempdir().unwrap();
    let restore = Restore::new(&repository, &snapshot, target.path());
    assert_eq!(restore.clone().run().await.unwrap().gaps, 2);
    assert_eq!(restore.clone().run_strict().await.unwrap_err().exit_code(), 3);
    restore.include("/sound").run_strict().await.unwrap();
    let dump = repository.dump(&snapshot, Some(b"/live"), b"db").await.unwrap();
    assert_eq!(dump.run(Archive::Tar, &mut Vec::new(), &Silent).await.unwrap().gaps, 1);
    assert!(repository.open_image(&snapshot, b"/live/db", Arc::new(Silent)).await.unwrap().has_gaps);
    assert_eq!(repository.open_file(&snapshot, "/live/db").await.err().unwrap().exit_code(), 3);

    // A hook reads the snapshot of its own run.
    snapshot.info.tags = vec![UNCONFIRMED_TAG.into()];
    assert!(repository.open_file(&snapshot, "/live/notes").await.is_ok());
    snapshot.info.tags = vec!["farshore:failed".into()];
    assert!(repository.open_file(&snapshot, "/live/notes").await.is_err());
}
