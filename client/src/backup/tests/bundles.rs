//! Tests of bundling. Bundle boundaries depend on the key, so the tests assume none.

use super::*;
use crate::format::Slice;

fn bundling() -> Bench {
    let mut bench = bench();
    bench.ctx.config.bundle_bytes = 1_000;
    bench.tree.dir("/src");
    bench
}

fn name(n: u64) -> String {
    format!("/src/{n:05}")
}

impl Bench {
    fn small_files(&self, count: u64, len: usize) {
        (0..count).for_each(|n| self.tree.file(&name(n), noise(len, n)));
    }
    async fn slices(&self, summary: &Summary) -> BTreeMap<String, Slice> {
        let slice = |(path, (entry, _)): (String, (Entry, _))| match &entry.node {
            Node::File { content, .. } => Some((path, Slice::of(content)?)),
            _ => None,
        };
        self.contents(summary).await.into_iter().filter_map(slice).collect()
    }
    /// The bytes of the bundles that a snapshot needs.
    async fn bundle_bytes(&self, summary: &Summary) -> u32 {
        let slices = self.slices(summary).await;
        slices.values().map(|s| (s.bundle.id, s.bundle.len)).collect::<BTreeMap<_, _>>().values().sum()
    }
    fn remove(&self, path: &str) {
        self.tree.0.lock().unwrap().nodes.remove(path.as_bytes());
    }
    fn live(&self, summary: &Summary) -> Vec<u8> {
        self.cluster.state().snapshots[&(self.ctx.repo.id, summary.snapshot.unwrap())].live.clone()
    }
}

#[tokio::test]
async fn small_files_share_chunks_and_the_second_run_reads_nothing() {
    let bench = bundling();
    bench.small_files(1_000, 100);
    let first = bench.backup().await;
    assert!(first.info.stats.data_blobs < 100, "{:?}", first.info.stats);
    assert_eq!((first.info.stats.data_added, first.info.stats.files_new), (100_000, 1_000));
    bench.assert_matches_source(&first).await;
    bench.tree.take_opened();
    let second = bench.backup().await;
    assert!(bench.tree.take_opened().is_empty());
    assert_eq!((second.info.root, bench.live(&second)), (first.info.root, bench.live(&first)));
    let full = bench.backup_paths(SnapshotKind::Full, &["/src"]).await.unwrap();
    assert_eq!((full.info.root, full.info.stats.data_added), (first.info.root, 0));
}

#[tokio::test]
async fn every_kind_of_entry_comes_back_between_bundled_files() {
    let bench = bundling();
    sample_tree(&bench.tree);
    bench.tree.file("/src/changes", "x");
    bench.tree.file("/src/denied", "y");
    bench.tree.forbid("/src/denied");
    bench.tree.0.lock().unwrap().changing.insert(b"/src/changes".to_vec(), 1);
    let summary = bench.backup().await;
    bench.assert_matches_source(&summary).await;
    let live = roaring::RoaringTreemap::deserialize_from(&bench.live(&summary)[..]).unwrap();
    assert_eq!(live.len(), bench.cluster.state().chunks.len() as u64);
}

#[tokio::test]
async fn identical_files_and_hard_links_are_stored_once() {
    let bench = bundling();
    (0..900).for_each(|n| bench.tree.file(&name(n), noise(100, n % 300)));
    bench.tree.link(&name(0), "/src/link");
    let first = bench.backup().await;
    assert_eq!(first.info.stats.data_added, 30_000);
    bench.assert_matches_source(&first).await;
    bench.tree.take_opened();
    assert_eq!(bench.backup().await.info.root, first.info.root);
    assert!(bench.tree.take_opened().is_empty());
}

#[tokio::test]
async fn files_that_are_read_again_but_unchanged_are_not_stored_again() {
    // The parent has them as chunks of their own, or in bundles.
    for bundle_bytes in [0, 1_000] {
        let mut bench = bundling();
        bench.ctx.config.bundle_bytes = bundle_bytes;
        bench.small_files(300, 100);
        bench.backup().await;
        bench.ctx.config.bundle_bytes = 1_000;
        (0..300).step_by(2).for_each(|n| bench.tree.file(&name(n), noise(100, n)));
        bench.tree.file(&name(7), "changed");
        let second = bench.backup().await;
        let stats = second.info.stats;
        assert_eq!((stats.data_added, stats.files_changed, stats.files_unmodified), (7, 1, 299));
        bench.assert_matches_source(&second).await;
    }
}

#[tokio::test]
async fn the_files_of_a_lost_bundle_are_stored_again() {
    let bench = bundling();
    bench.small_files(300, 100);
    let lost = bench.slices(&bench.backup().await).await[&name(150)].bundle;
    bench.cluster.state().chunks.remove(&(bench.ctx.repo.id, lost.id));
    let second = bench.backup().await;
    assert_eq!((second.info.stats.data_added, second.info.stats.files_changed), (u64::from(lost.len), 0));
    bench.assert_matches_source(&second).await;
}

#[tokio::test]
async fn mostly_dead_bundles_are_rewritten_once() {
    let bench = bundling();
    // More files stay than the stage looks ahead.
    bench.small_files(15_000, 10);
    bench.backup().await;
    (0..15_000).filter(|n| n % 3 != 0).for_each(|n| bench.remove(&name(n)));
    assert_eq!(bench.backup().await.info.stats.data_added, 0, "the files may have been renamed");
    let second = bench.backup().await;
    assert!(bench.bundle_bytes(&second).await <= 2 * 50_000);
    assert_eq!((second.info.stats.files_unmodified, second.info.stats.files_changed), (5_000, 0));
    bench.assert_matches_source(&second).await;
    bench.tree.take_opened();
    assert_eq!(bench.backup().await.info.root, second.info.root);
    assert!(bench.tree.take_opened().is_empty());
}

#[tokio::test]
async fn a_rewritten_bundle_is_no_change() {
    let bench = bundling();
    bench.small_files(600, 100);
    bench.backup().await;
    (0..600).filter(|n| n % 4 != 0).for_each(|n| bench.tree.file(&name(n), noise(100, n + 600)));
    let second = bench.backup().await;
    let options = Options { skip_if_unchanged: true, ..bench.options(SnapshotKind::Incremental, &["/src"]) };
    let third = run(&bench.ctx, &options).await.unwrap();
    assert_ne!(third.info.root, second.info.root);
    assert_eq!((third.snapshot, third.info.stats.files_changed), (None, 0));
    bench.tree.file(&name(599), "changed");
    assert!(run(&bench.ctx, &options).await.unwrap().snapshot.is_some());
}

#[tokio::test(start_paused = true)]
async fn an_open_bundle_does_not_block_what_follows_it() {
    let mut bench = bundling();
    bench.ctx.config = RepoConfig { bundle_bytes: 64 << 10, ..RepoConfig::default() };
    bench.tree.file("/src/0", "small");
    bench.tree.file("/src/1", noise(3 * DATA_BUDGET_BYTES_MIN, 1));
    (0..5_000).for_each(|n| bench.tree.file(&format!("/src/2-{n}"), ""));
    (0..200).for_each(|n| bench.tree.file(&format!("/src/3-{n}"), noise(60_000, n + 2)));
    let done = tokio::time::timeout(Duration::from_secs(300), bench.backup()).await;
    let slices = bench.slices(&done.expect("the pipeline does not deadlock")).await;
    assert_eq!(slices["/src/0"].bundle.len, 5, "too many entries follow to hold them back");
    assert!(slices.values().all(|slice| slice.bundle.len < (512 << 10) + 60_000));
}

#[tokio::test]
async fn renamed_and_moved_files_are_not_stored_again_now_or_later() {
    let bench = bundling();
    bench.small_files(15_000, 10);
    bench.backup().await;
    // Each bundle is spread over three places that are more than a window apart.
    for (dir, first) in [("/src/-before", 0), ("/src/after", 1)] {
        bench.tree.dir(dir);
        for n in (first..15_000).step_by(3) {
            bench.remove(&name(n));
            bench.tree.file(&format!("{dir}/{n}"), noise(10, n));
        }
    }
    for _ in 0..2 {
        let summary = bench.backup().await;
        assert_eq!(summary.info.stats.data_added, 0);
        bench.assert_matches_source(&summary).await;
    }
}

#[tokio::test]
async fn a_renamed_file_whose_bundle_is_lost_is_stored_again() {
    let bench = bundling();
    bench.small_files(300, 100);
    let lost = bench.slices(&bench.backup().await).await[&name(150)].bundle;
    bench.cluster.state().chunks.remove(&(bench.ctx.repo.id, lost.id));
    bench.remove(&name(150));
    bench.tree.file("/src/renamed", noise(100, 150));
    bench.assert_matches_source(&bench.backup().await).await;
}
