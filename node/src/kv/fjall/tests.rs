//! Tests of the engine under corruption, concurrent readers and long use.

use super::*;
use crate::kv::record::{Records, Row, put};
use farshore_core::host::task::splitmix;
use std::os::unix::fs::MetadataExt;

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = vec![];
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found
}

/// Bytes on disk and the sum of the file lengths.
fn sizes(dir: &Path) -> (u64, u64) {
    let stats: Vec<_> = files(dir).iter().map(|path| path.metadata().unwrap()).collect();
    (stats.iter().map(|m| m.blocks() * 512).sum(), stats.iter().map(|m| m.len()).sum())
}

/// Nodes are compared by disk usage, so preallocation would look like leaked space.
#[tokio::test]
async fn a_small_database_is_small_on_disk() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let store = FjallStore::open(&path, 1 << 20).unwrap();
    let (on_disk, long) = sizes(&path);
    assert!(on_disk < 64 << 10 && long < 64 << 10, "empty: {on_disk} bytes on disk, {long} long");
    let mut bytes = 0;
    for n in 0..500u64 {
        let batch = (0..10).map(|i| put((n % 12) as Table, splitmix(n, i).to_be_bytes(), 1, &[n as u8; 250]));
        store.write(batch.collect()).unwrap();
        bytes += 10 * (8 + 1 + 250 + 8);
    }
    store.flush().await.unwrap();
    let (on_disk, long) = sizes(&path);
    let most = 2 * bytes + (1 << 20);
    assert!(on_disk < most && long < most, "{bytes} bytes of records: {on_disk} on disk, {long} long");
}

fn copy(from: &Path, to: &Path) {
    for path in files(from) {
        let copied = to.join(path.strip_prefix(from).unwrap());
        std::fs::create_dir_all(copied.parent().unwrap()).unwrap();
        std::fs::copy(path, copied).unwrap();
    }
}

fn journal(dir: &Path) -> PathBuf {
    files(dir).into_iter().find(|path| path.extension().is_some_and(|e| e == "jnl")).unwrap()
}

/// Flips a byte in each file at rest. Reads return either the written data or a corruption error.
/// Only the journal's tail may go missing, which the Raft high-water mark detects.
#[tokio::test]
async fn a_flipped_byte_in_any_file_is_damage_and_never_another_value() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let value = |n: u64| [splitmix(n, 7).to_be_bytes(); 64].concat();
    {
        let store = FjallStore::open(&path, 1 << 20).unwrap();
        // Exceed the memtables, so that some data is in tables and some only in the journal.
        for n in 0..24_000u64 {
            store.write(vec![put((n % 3) as Table + 1, n.to_be_bytes(), 1, &value(n))]).unwrap();
        }
        store.flush().await.unwrap();
    }
    drop(FjallStore::open(&path, 1 << 20).unwrap());
    let mut damaged = 0;
    let mut tables = 0;
    for file in files(&path) {
        let bytes = std::fs::read(&file).unwrap();
        let is_journal = file.extension().is_some_and(|e| e == "jnl");
        let is_table = file.parent().unwrap().ends_with("tables");
        tables += u32::from(is_table);
        for eighth in 0..=8 {
            let Some(last) = bytes.len().checked_sub(1) else { continue };
            let at = last * eighth / 8;
            let case = format!("byte {at} of {}", file.strip_prefix(&path).unwrap().display());
            let corrupt = dir.path().join("corrupt");
            copy(&path, &corrupt);
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x10;
            std::fs::write(corrupt.join(file.strip_prefix(&path).unwrap()), flipped).unwrap();
            let read = FjallStore::open(&corrupt, 1 << 20).and_then(|store| {
                let records = Records::new(store);
                let mut rows = Vec::new();
                for table in 1..=3 {
                    rows.extend(records.scan(table, &[], &[255; 9], 24_000)?);
                }
                Ok(rows)
            });
            match read {
                // A flipped version byte may name another format.
                Err(error) => {
                    let unknown = matches!(error, KvError::Unsupported(_)) && file.ends_with("version");
                    assert!(error.is_damage() || unknown, "{case}: {error}");
                    damaged += 1;
                }
                Ok(rows) => {
                    let n = |row: &Row| u64::from_be_bytes(row.key.as_slice().try_into().unwrap());
                    assert!(rows.iter().all(|row| row.payload == value(n(row))), "{case}");
                    assert!(rows.len() == 24_000 || is_journal, "{case}: {} rows", rows.len());
                }
            }
            std::fs::remove_dir_all(&corrupt).unwrap();
        }
    }
    assert!(tables > 0 && damaged > 9, "{tables} tables, {damaged} damaged");
}

/// Simulates a power loss: after the last flush, the journal may be truncated, zeroed or garbage.
#[tokio::test]
async fn what_was_flushed_survives_any_damage_behind_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let store = FjallStore::open(&path, 1 << 20).unwrap();
    let write =
        |n: u32| store.write(vec![put(1, n.to_be_bytes(), 1, b"one"), put(2, n.to_be_bytes(), 1, b"two")]);
    (0..20).for_each(|n| write(n).unwrap());
    store.flush().await.unwrap();
    let synced = journal(&path).metadata().unwrap().len() as usize;
    (20..40).for_each(|n| write(n).unwrap());
    for case in 0..30u64 {
        let lost = dir.path().join(case.to_string());
        copy(&path, &lost);
        let mut bytes = std::fs::read(journal(&lost)).unwrap();
        assert!(bytes.len() > synced);
        let at = synced + splitmix(case, 7) as usize % (bytes.len() - synced);
        match case % 3 {
            0 => bytes.truncate(at),
            1 => bytes[at..].fill(0),
            _ => bytes.drain(at..).for_each(drop),
        }
        if case % 3 == 2 {
            bytes.extend((0..200).map(|i| splitmix(case, i) as u8));
        }
        std::fs::write(journal(&lost), bytes).unwrap();
        let store = FjallStore::open(&lost, 1 << 20);
        let records = Records::new(store.unwrap_or_else(|e| panic!("case {case}: {e}")));
        let rows = |table| -> Vec<Row> { records.scan(table, &[], &[0xff; 5], 99).unwrap() };
        let one = rows(1);
        let two = rows(2);
        assert!(one.len() >= 20, "case {case}: only {} of 20 flushed batches are left", one.len());
        assert!(one.iter().enumerate().all(|(n, row)| row.key == (n as u32).to_be_bytes()), "case {case}");
        assert!(
            one.iter().map(|row| &row.key).eq(two.iter().map(|row| &row.key)),
            "case {case}: half a batch"
        );
    }
}

/// A table that is ahead of the journal would be ahead of the other tables too, and no later check
/// would notice.
#[tokio::test]
async fn a_journal_that_ends_before_a_table_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let store = FjallStore::open_own(&path, 1 << 20).unwrap();
    let mut ends = vec![];
    for n in 0..20u32 {
        store.write(vec![put(1, n.to_be_bytes(), 1, b"one"), put(2, n.to_be_bytes(), 1, b"two")]).unwrap();
        store.flush().await.unwrap();
        ends.push(journal(&path).metadata().unwrap().len());
        if n == 9 {
            store.table(1).unwrap().rotate_memtable_and_wait().unwrap();
        }
    }
    drop(store);
    let open_with = |bytes: &[u8]| {
        let _ = std::fs::remove_dir_all(dir.path().join("copy"));
        copy(&path, &dir.path().join("copy"));
        std::fs::write(journal(&dir.path().join("copy")), bytes).unwrap();
        FjallStore::open(&dir.path().join("copy"), 1 << 20)
    };
    let whole = std::fs::read(journal(&path)).unwrap();
    for (n, end) in ends.iter().enumerate() {
        let opened = open_with(&whole[..*end as usize]);
        assert_eq!(opened.is_ok(), n >= 9, "journal up to batch {n}: {:?}", opened.err());
    }
    for at in [0, 2, 30, ends[4] as usize + 20] {
        let mut rotten = whole.clone();
        rotten[at] ^= 1;
        let refused = open_with(&rotten).err();
        assert!(matches!(refused, Some(KvError::Damaged(_))), "byte {at}: {refused:?}");
        // The first attempt may have truncated the journal. A retry must still fail.
        let again = FjallStore::open(&dir.path().join("copy"), 1 << 20).err();
        assert!(matches!(again, Some(KvError::Damaged(_))), "byte {at}, opened again: {again:?}");
    }
}

/// A flush of any table makes the batch visible that is just being inserted.
#[test]
fn a_snapshot_never_shows_half_a_batch() {
    let dir = tempfile::tempdir().unwrap();
    let store = FjallStore::open_own(&dir.path().join("db"), 1 << 20).unwrap();
    let row = |table, key: u32, round: u8| KvOp::Put(table, key.to_be_bytes().into(), vec![round]);
    let write = |round| {
        let rows = (0..10_000).map(|key| row(2, key, round));
        store.write(rows.chain([row(1, 0, round), row(3, 0, round)]).collect()).unwrap();
    };
    write(0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 1..=20 {
                store.table(1).unwrap().rotate_memtable().unwrap();
                write(round);
            }
        });
        while !writer.is_finished() {
            let frozen = store.freeze().unwrap();
            assert_eq!(frozen.get(1, &[0; 4]).unwrap(), frozen.get(3, &[0; 4]).unwrap());
        }
    });
}

/// A table is emptied, its tombstones are compacted away, and it stays idle.
#[test]
fn journals_are_removed_although_a_table_was_emptied() {
    let dir = tempfile::tempdir().unwrap();
    let store = FjallStore::open_own(&dir.path().join("db"), 1 << 20).unwrap();
    // The journal compresses large values, and these do not shrink.
    let value: Vec<u8> = (0..1 << 17).flat_map(|i| splitmix(1, i).to_le_bytes()).collect();
    let write_mib =
        |count| (0..count).for_each(|_| store.write(vec![KvOp::Put(3, vec![1], value.clone())]).unwrap());
    let flush = |table| store.table(table).unwrap().rotate_memtable_and_wait().unwrap();
    // A flush may seal the journal, and lets the next compaction drop what no snapshot needs.
    let flush_something = || {
        store.write(vec![KvOp::Put(4, vec![1], vec![])]).unwrap();
        flush(4);
    };
    store.write(vec![KvOp::Put(1, vec![1], vec![]), KvOp::Put(2, vec![1], vec![])]).unwrap();
    // Enough to seal the journal, and too little for the engine to flush tables 1 and 2 by itself.
    write_mib(62);
    flush_something();
    assert_eq!(store.db.journal_count(), 2);
    store.write(vec![KvOp::Delete(1, vec![1])]).unwrap();
    flush(1);
    flush_something();
    store.table(1).unwrap().major_compact().unwrap();
    assert_eq!(store.table(1).unwrap().tree.get_highest_persisted_seqno(), None);
    flush(2);
    for _ in 0..2 {
        write_mib(62);
        flush_something();
    }
    assert!(store.db.journal_count() <= JOURNALS_MAX, "{} journals", store.db.journal_count());
    assert_eq!(store.scan(1, &[], &[0xff; KV_KEY_BYTES_MAX + 1], 9).unwrap(), []);
}

#[test]
fn an_old_view_reads_the_same_and_keeps_no_later_writes_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let store = FjallStore::open_own(&dir.path().join("db"), 1 << 20).unwrap();
    let write = |key: &[u8], value| store.write(vec![KvOp::Put(1, key.into(), value)]).unwrap();
    let keys: [&[u8]; 7] = [&[], &[1], &[1, 0], &[2], &[3], &[4], &[5]];
    keys[2..5].iter().for_each(|key| write(key, vec![0]));
    let table = store.table(1).unwrap();
    table.rotate_memtable_and_wait().unwrap();
    store.write(vec![KvOp::Delete(1, vec![2]), KvOp::Put(1, vec![4], vec![4])]).unwrap();
    let view = store.freeze().unwrap();
    let read = |table, from, to| {
        let scans = [(0, 9), (2, 9), (9, 1), (9, 99)]
            .map(|(rows, bytes)| view.scan_some(table, from, to, rows, bytes).unwrap());
        (view.get(table, from).unwrap(), view.last(table, from, to).unwrap(), scans)
    };
    let read_all = || [1, 2].map(|table| keys.map(|from| keys.map(|to| read(table, from, to))));
    let before = read_all();
    for key in keys[1..].iter().cycle().take(12) {
        write(key, vec![7; 2 << 20]);
        table.rotate_memtable_and_wait().unwrap();
        table.major_compact().unwrap();
    }
    let kept = table.tree.get_version_history_lock().memtable_size_sum();
    assert!(kept < farshore_core::limits::KV_VIEW_LAG_BYTES_MAX, "{kept} bytes of memtables");
    assert!(read_all() == before);
}

/// The engine may move a flushed file to the last level as it is, where it pins no filter or index.
#[test]
fn flushed_and_compacted_files_have_partitioned_filters_and_indexes() {
    let dir = tempfile::tempdir().unwrap();
    let store = FjallStore::open_own(&dir.path().join("db"), 1 << 20).unwrap();
    store.write((0..10_000u32).map(|key| put(1, key.to_be_bytes(), 1, &[])).collect()).unwrap();
    let table = store.table(1).unwrap();
    let partitioned = || -> Vec<_> {
        let version = table.tree.current_version();
        version.iter_tables().map(|file| file.regions.filter_tli.and(file.regions.index).is_some()).collect()
    };
    table.rotate_memtable_and_wait().unwrap();
    assert_eq!(partitioned(), [true]);
    table.major_compact().unwrap();
    assert_eq!(partitioned(), [true]);
}

/// Each batch into a full memtable puts a request into the worker's queue, which holds a thousand.
#[test]
fn many_batches_beside_a_busy_worker_do_not_deadlock_it() {
    let dir = tempfile::tempdir().unwrap();
    let store = FjallStore::open_own(&dir.path().join("db"), 1 << 20).unwrap();
    let write =
        |table, key: u64, len| store.write(vec![put(table, key.to_be_bytes(), 1, &vec![0; len])]).unwrap();
    write(0, 0, 1);
    let slow = store.table(0).unwrap();
    let full = store.table_for_write(1).unwrap();
    let busy = slow.tree.get_flush_lock();
    slow.rotate_memtable().unwrap();
    (0..9).for_each(|key| write(1, key, 1 << 20));
    (9..1_200).for_each(|key| write(1, key, 1));
    let wait_for = |what: &str, condition: &dyn Fn() -> bool| {
        let began = std::time::Instant::now();
        while !condition() {
            assert!(began.elapsed() < farshore_core::testing::HANG_LIMIT, "{what}");
            std::thread::yield_now();
        }
    };
    // One more message waits, and takes the first place that the worker frees.
    write(0, 1, 1);
    std::thread::scope(|scope| {
        scope.spawn(|| slow.rotate_memtable().unwrap());
        wait_for("the rotation begins", &|| slow.tree.sealed_memtable_count() == 2);
        drop(busy);
    });
    wait_for("the full memtable is flushed", &|| full.table_count() > 0);
}

fn all_rows(store: &dyn Kv) -> Vec<Vec<KvPair>> {
    (1..=3).map(|table| store.scan(table, &[], &[0xff; KV_KEY_BYTES_MAX + 1], usize::MAX).unwrap()).collect()
}

fn noise(seed: u64, bytes: u64) -> Vec<u8> {
    (0..bytes / 8).flat_map(|i| splitmix(seed, i).to_le_bytes()).collect()
}

/// Table 1 is written and purged like the Raft log, table 2 grows, and table 3 is overwritten.
fn write_run(store: &FjallStore, run: u8) {
    for n in 0..20 {
        let key = vec![run, n];
        let entry = KvOp::Put(1, key.clone(), noise(n.into(), 64 << 10));
        store.write(vec![entry, KvOp::Put(2, key.clone(), vec![n]), KvOp::Put(3, vec![0], key)]).unwrap();
    }
    store.table(1).unwrap().rotate_memtable_and_wait().unwrap();
    store.write((0..20).map(|n| KvOp::Delete(1, vec![run, n])).collect()).unwrap();
}

#[tokio::test]
async fn a_clean_stop_leaves_nothing_to_replay_and_no_purged_rows() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let mut store = FjallStore::open_own(&path, 1 << 20).unwrap();
    for run in 0..3 {
        write_run(&store, run);
        // The checkpoint's own flush seals a journal of this size.
        let large = KvOp::Put(3, vec![1], noise(1, 1 << 20));
        (0..if run == 1 { 61 } else { 0 }).for_each(|_| store.write(vec![large.clone()]).unwrap());
        let rows = all_rows(&store);
        store.prepare_for_reopen().await.unwrap();
        assert!(journal::total_len(&path).unwrap() < 1 << 10, "run {run}");
        assert!(store.write(vec![KvOp::Put(3, vec![0], vec![])]).is_err(), "it would be lost");
        drop(store);
        store = FjallStore::open_own(&path, 1 << 20).unwrap();
        assert!(all_rows(&store) == rows, "run {run}");
        assert_eq!((rows[1].len(), &rows[2][0].1), (20 * usize::from(run + 1), &vec![run, 19]));
        assert!(store.table(1).unwrap().disk_space() < 64 << 10, "run {run}");
    }
}

#[test]
fn a_power_cut_at_any_step_of_a_checkpoint_loses_nothing() {
    for (steps, is_renamed) in (0..=checkpoint::STEPS.len()).flat_map(|steps| [(steps, true), (steps, false)])
    {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let store = FjallStore::open_own(&path, 1 << 20).unwrap();
        write_run(&store, 0);
        store.db.persist(PersistMode::SyncData).unwrap();
        let synced = std::fs::read(journal(&path)).unwrap();
        let mut rows = all_rows(&store);
        let begun = store.begin_checkpoint().unwrap();
        checkpoint::STEPS[..steps].iter().for_each(|step| step(&begun).unwrap());
        drop((begun, store));
        if !is_renamed {
            std::fs::write(journal(&path), [synced, noise(2, 200)].concat()).unwrap();
            std::fs::write(path.join(journal::PART_FILE), noise(3, 200)).unwrap();
        }
        // The next run writes a row, and loses power in its next batch.
        let store = FjallStore::open(&path, 1 << 20).unwrap();
        assert_eq!(all_rows(&*store), rows, "{steps} steps, {is_renamed}");
        store.write(vec![KvOp::Put(3, vec![0], vec![7])]).unwrap();
        rows[2][0].1 = vec![7];
        drop(store);
        std::fs::write(journal(&path), [std::fs::read(journal(&path)).unwrap(), noise(4, 200)].concat())
            .unwrap();
        assert_eq!(
            all_rows(&*FjallStore::open(&path, 1 << 20).unwrap()),
            rows,
            "{steps} steps, {is_renamed}"
        );
    }
}
