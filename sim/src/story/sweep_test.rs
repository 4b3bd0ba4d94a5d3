//! When condemned shards are deleted.

use crate::disk::SimDisk;
use crate::site::Site;
use farshore_node::config::Timing;
use std::time::Duration;
use tokio::time::sleep;

/// The shards of trees and exports are smaller.
fn data_shards(disk: &SimDisk) -> Vec<String> {
    let is_large = |name: &String| disk.visible(name).is_some_and(|bytes| bytes.len() > 70_000);
    disk.names("shards").into_iter().filter(is_large).collect()
}

async fn purge_latest(site: &mut Site) {
    let ids = [site.saved.pop().unwrap().id.parse().unwrap()];
    let repository = site.agent.repository(0);
    repository.forget(&ids, false).await.unwrap();
    repository.purge(&ids, true).await.unwrap();
    repository.prune(false).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_slow_deletion_does_not_delay_the_next_sweep() {
    let mut site = Site::new(2, Timing::default()).await;
    let disks: Vec<_> = site.cluster.machines.iter().map(|machine| machine.disk.clone()).collect();

    // The sweep pauses between passes while it keeps a suspect shard, whose repair a budget prevents.
    site.agent.repository(0).set_policy("1 node".parse().unwrap()).await.unwrap();
    site.limit_links(Some(1)).await;
    site.back_up(400_000).await;
    let shard = data_shards(&disks[5]).remove(0);
    disks[5].rot(|name| name == shard).unwrap();
    site.agent.client().scrub().await.unwrap();
    site.back_up(400_000).await;
    sleep(Duration::from_secs(10)).await;

    disks[5].set_slow(500);
    purge_latest(&mut site).await;
    sleep(Duration::from_secs(15)).await;
    assert_eq!(data_shards(&disks[5]).len(), 1);
    disks[5].set_slow(1);

    purge_latest(&mut site).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(disks.iter().flat_map(data_shards).count(), 0);
}
