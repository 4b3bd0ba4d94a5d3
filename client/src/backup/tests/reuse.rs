//! Tests of directories that are reused whole.

use super::*;

/// Three levels of three directories, each with three files.
fn nested() -> (Bench, Vec<String>) {
    let bench = bench();
    let mut dirs = vec!["/src".to_owned()];
    for at in 0..13 {
        dirs.extend([0, 1, 2].map(|n| format!("{}/d{n}", dirs[at])));
    }
    for (seed, dir) in (0..).zip(&dirs) {
        bench.tree.dir(dir);
        (0..3).for_each(|n| bench.tree.file(&format!("{dir}/{n}x"), noise(100, 3 * seed + n)));
    }
    (bench, dirs)
}

fn live(bench: &Bench, summary: &Summary) -> Vec<u8> {
    bench.cluster.state().snapshots[&(bench.ctx.repo.id, summary.snapshot.unwrap())].live.clone()
}

/// The steps that reach the later stages.
async fn steps(bench: &Bench, parent: Summary) -> Vec<Step> {
    let ctx = &bench.ctx;
    let options = bench.options(SnapshotKind::Incremental, &["/src"]);
    let (run, _lease) =
        Run::open(ctx, &options, &options.paths, ctx.catalogue.topology().await.unwrap()).await.unwrap();
    let base = ParentSnapshot { id: parent.snapshot.unwrap(), info: parent.info, scope: Default::default() };
    let (out, mut steps) = mpsc::channel(1_000);
    let pages = Pages::start(&ctx.host, ctx.source.clone(), &options);
    run.scan(pages, Some(&base), &ParentFiles::new(ctx, None), &ChunkTracker::default(), out).await.unwrap();
    std::iter::from_fn(|| steps.try_recv().ok()).collect()
}

#[tokio::test]
async fn only_the_directories_above_a_change_reach_the_later_stages() {
    let (bench, _) = nested();
    let first = bench.backup().await;
    assert!(matches!(
        steps(&bench, first.clone()).await[..],
        [Step::Enter { .. }, Step::Other(_), Step::Leave]
    ));
    bench.tree.file("/src/d1/1x", "changed");
    assert_eq!(steps(&bench, first).await.len(), 3 * 2 + 5 + 6);
}

#[tokio::test]
async fn every_change_gives_the_tree_and_the_live_set_of_a_full_backup() {
    let (bench, dirs) = nested();
    bench.backup().await;
    for round in 0..48 {
        let dir = &dirs[splitmix(round, 1) as usize % dirs.len()];
        let file = format!("{dir}/{}x", round % 4);
        let change_mode = |path: &str| {
            bench.tree.0.lock().unwrap().nodes.get_mut(path.as_bytes()).map(|node| node.stat.meta.mode ^= 1)
        };
        match round / 4 % 6 {
            0 => bench.tree.file(&file, noise(200, 1_000 + round)),
            1 => _ = bench.tree.0.lock().unwrap().nodes.remove(file.as_bytes()),
            2 => _ = change_mode(&file),
            3 => _ = change_mode(dir),
            4 => bench.tree.put(
                &format!("{dir}/last"),
                FileKind::Symlink { target: vec![b'a' + round as u8] },
                Bytes::new(),
                OLD,
            ),
            _ => _ = bench.tree.0.lock().unwrap().nodes.remove(format!("{dir}/d2/d2/2x").as_bytes()),
        }
        let incremental = bench.backup().await;
        let full = bench.backup_paths(SnapshotKind::Full, &["/src"]).await.unwrap();
        assert_eq!(incremental.info.root, full.info.root, "round {round}");
        assert_eq!(live(&bench, &incremental), live(&bench, &full), "round {round}");
        let stats = incremental.info.stats;
        let all = full.info.stats;
        assert_eq!(
            (stats.total_files, stats.total_bytes, stats.others),
            (all.total_files, all.total_bytes, all.others)
        );
        assert_eq!(stats.dirs_changed + stats.dirs_unmodified, all.dirs_new);
    }
}

/// Keeps what it has read, as the local cache does.
struct Cached(Arc<DirectChunks>, Mutex<BTreeMap<ChunkId, Bytes>>);

#[async_trait]
impl ChunkSource for Cached {
    async fn chunk(&self, id: &ChunkId) -> Result<Bytes> {
        Ok(self
            .1
            .lock()
            .unwrap()
            .entry(*id)
            .or_insert_with(|| self.0.open(PackKind::Tree, id).unwrap())
            .clone())
    }
}

#[tokio::test]
async fn a_lost_chunk_below_an_unchanged_directory_is_stored_again() {
    let (mut bench, _) = nested();
    bench.ctx.chunks = Arc::new(Cached(bench.chunks.clone(), Mutex::default()));
    bench.backup().await;
    bench.backup().await;
    let chunks = Vec::from_iter(bench.cluster.state().chunks.keys().copied());
    for lost in chunks {
        bench.cluster.state().chunks.remove(&lost);
        let stats = bench.backup().await.info.stats;
        assert_eq!((stats.data_blobs + stats.tree_blobs, stats.files_unmodified), (1, 120));
        assert!(bench.cluster.state().chunks.contains_key(&lost));
    }
}
