//! All nodes run on one machine, and one of its buckets is away for a while. No older shard moves.

use crate::harness::s3::S3;
use crate::harness::stores::{NAMES, Stores};
use crate::harness::{WAIT, json_line, temp_dir, wait_for};
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader};
use farshore_install::cost::REMOTE_TIMING;
use std::collections::BTreeSet;

const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", "secret")];
const BYTES: usize = 2 << 20;

/// The headers of the shards that the nodes with this initial keep in the bucket.
fn shards(s3: &S3, initial: char) -> Vec<ShardHeader> {
    let contents = s3.contents();
    let own = contents.objects.iter().filter(|(key, _)| key.starts_with(&format!("x/{initial}")));
    let files = own.filter(|(key, _)| key.ends_with(".shard")).filter_map(|(_, all)| all.last()?.1.as_ref());
    files.map(|file| ShardHeader::decode(&file[..SHARD_HEADER_BYTES]).unwrap()).collect()
}

/// The names of the shards of packs that were requested with `method` since the last call.
fn moved(stores: &Stores, s3: &S3, method: &str) -> Vec<String> {
    let stored = shards(s3, 'a').into_iter().chain(shards(s3, 'g'));
    let of_packs: BTreeSet<_> =
        stored.filter(|shard| shard.repo != EXPORT_REPO).map(|s| s.id.to_string()).collect();
    let requests = stores.links.iter().flat_map(|link| link.take().0).filter(|r| r.method == method);
    let names = requests.filter_map(|r| Some(r.path.rsplit_once('/')?.1.strip_suffix(".shard")?.to_owned()));
    names.filter(|name| of_packs.contains(name)).collect()
}

#[test]
#[ignore = "slow"]
fn a_backup_without_one_store_is_exported_and_only_its_packs_move_later() {
    let work = temp_dir();
    let s3 = S3::start();
    // No export and no check of a bucket is due by the clock.
    let timing = REMOTE_TIMING.replace("\"5m\"", "\"1h\"");
    let mut stores = Stores::start(work.path(), &s3.url, "s3://shards/x", &timing, &KEYS);
    stores.back_up("first", BYTES, 0);
    let before: BTreeSet<_> = shards(&s3, 'g').iter().map(|shard| shard.id.stripe).collect();

    stores.links[0].set_down(true);
    let source = stores.back_up("second", BYTES, 0);
    let new: Vec<_> =
        shards(&s3, 'g').into_iter().filter(|shard| !before.contains(&shard.id.stripe)).collect();
    let is_readable =
        |of: &ShardHeader| new.iter().filter(|s| s.id.stripe == of.id.stripe).count() >= of.scheme.k();
    assert!(new.iter().any(|shard| shard.repo == EXPORT_REPO && is_readable(shard)), "{new:?}");
    stores.wait_for_nodes(2, "down");

    moved(&stores, &s3, "PUT");
    stores.links[0].set_down(false);
    stores.wait_for_nodes(6, "up");
    wait_for("the narrow packs are widened and deleted", || {
        stores.cluster.ok(&["prune"]);
        shards(&s3, 'g').iter().all(|shard| shard.repo == EXPORT_REPO || shard.scheme.k() == 4)
    });
    stores.cluster.ok(&["cluster", "status", "--wait", WAIT]);
    let uploaded = moved(&stores, &s3, "PUT");
    let is_new = |name: &String| !before.iter().any(|stripe| name.starts_with(&stripe.to_string()));
    assert!(!uploaded.is_empty() && uploaded.iter().all(is_new), "{uploaded:?}");

    // A restart does not make the scrub read the shards again.
    stores.cluster.kill(&NAMES);
    stores.start_nodes(&KEYS);
    wait_for("the scrub counts every shard as verified", || {
        let scrub =
            json_line(&stores.cluster.ok(&["cluster", "scrub", "--status", "--json"]), "scrub_status");
        scrub["silent"] == 0 && scrub["verified"] == scrub["shards"]
    });
    let read = moved(&stores, &s3, "GET");
    assert!(read.iter().all(is_new), "{read:?}");
    stores.cluster.restores(&source);
}
