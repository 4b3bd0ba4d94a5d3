//! Gives a rebuilt replica to the other nodes on its machine before any of them starts. Raft would send each
//! a snapshot, which takes about a hundred times as long, and the stores take no shards until then.
//!
//! A copy is a state that Raft itself could have reached: the founder's log, and a vote for the founder.

use crate::catalogue::Catalogue;
use crate::kv::RealKv;
use crate::kv::copy::copy_catalogue;
use crate::raft::log::LogStore;
use crate::run::StartError;
use farshore_core::host::{KvFactory, KvRole};
use std::path::{Path, PathBuf};

/// If exactly one of these data directories has a replica, copies it to the others. Their nodes must be stopped,
/// and must have finished the recovery that rebuilt it. After an error, Raft sends what is missing.
pub async fn seed_replicas(dirs: &[PathBuf]) -> Result<(), StartError> {
    let mut founders = Vec::new();
    for dir in dirs {
        if has_replica(dir).await? {
            founders.push(dir);
        }
    }
    let [founder] = founders[..] else { return Ok(()) };
    for dir in dirs.iter().filter(|dir| *dir != founder) {
        copy_catalogue(founder.clone(), dir.clone()).await?;
    }
    Ok(())
}

/// Also checkpoints the store, so that no copy has a journal to replay.
async fn has_replica(dir: &Path) -> Result<bool, StartError> {
    let kv = RealKv::new(dir).open(KvRole::Catalogue).await?;
    let has_replica = Catalogue::open(kv.clone())?.applied() > 0 || !LogStore::holds_nothing(kv.clone())?;
    if let Err(error) = kv.prepare_for_reopen().await {
        tracing::debug!(%error, "the replica keeps its journal");
    }
    Ok(has_replica)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn open(dir: &Path) -> Catalogue {
        Catalogue::open(RealKv::new(dir).open(KvRole::Catalogue).await.unwrap()).unwrap()
    }

    /// The applied index of each replica after the seeding.
    async fn seeded(applied: [u64; 3]) -> Vec<u64> {
        let root = tempfile::tempdir().unwrap();
        let dirs = ["a", "b", "c"].map(|name| root.path().join(name));
        for (dir, index) in dirs.iter().zip(applied).filter(|(_, index)| *index > 0) {
            let catalogue = open(dir).await;
            let mut tx = catalogue.begin();
            tx.pass(index).unwrap();
            tx.commit().unwrap();
            catalogue.flush().await.unwrap();
        }
        seed_replicas(&dirs).await.unwrap();
        let mut found = Vec::new();
        for dir in &dirs {
            found.push(open(dir).await.applied());
        }
        found
    }

    #[tokio::test]
    async fn the_only_replica_is_copied_and_none_is_replaced() {
        assert_eq!(seeded([0, 7, 0]).await, [7, 7, 7]);
        assert_eq!(seeded([3, 7, 0]).await, [3, 7, 0]);
    }
}
