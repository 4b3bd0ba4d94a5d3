//! Looks for shards on the medium without reading their payload.

use super::refusals::Operation;
use super::{ShardStore, StoreError, file_name, is_damage};
use farshore_core::id::ShardId;
use farshore_core::limits::{PROBE_SAMPLE_SHARDS, PROBES_IN_FLIGHT};
use farshore_core::shard::file_len;
use futures_util::{StreamExt, TryStreamExt, stream};

/// What counts as proof that a shard is there, besides a good entry in the index.
#[derive(Clone, Copy)]
enum Evidence {
    Indexed,
    /// Its file has the right length.
    Length,
    /// Its first byte can be read too, which is not so in an archive storage class.
    Opens,
}

impl ShardStore {
    /// Returns the shards that are absent, have the wrong length or are marked bad. `shards` are in
    /// order of age.
    ///
    /// Each request to a bucket costs money and time, so there the oldest shard stands for the rest unless it
    /// is missing: a lifecycle rule would delete it first. `is_sampled` says that an even older one was found.
    pub(crate) async fn find_absent(
        &self,
        shards: &[ShardId],
        is_sampled: bool,
    ) -> Result<Vec<ShardId>, StoreError> {
        if is_sampled && self.is_in_bucket() {
            return self.lacking(shards.to_vec(), Evidence::Indexed).await;
        }
        let step = shards.len().div_ceil(if self.is_in_bucket() { 1 } else { PROBE_SAMPLE_SHARDS }).max(1);
        let sample = shards.iter().step_by(step).copied().collect();
        let mut missing = self.lacking(sample, Evidence::Opens).await?;
        if step > 1 {
            let evidence = match (missing.is_empty(), self.is_in_bucket()) {
                (true, true) => Evidence::Indexed,
                (true, false) => Evidence::Length,
                (false, _) => Evidence::Opens,
            };
            missing = self.lacking(shards.to_vec(), evidence).await?;
        }
        if !missing.is_empty() {
            // An absent or foreign store says nothing about single shards.
            self.check_disk().await?;
        }
        Ok(missing)
    }

    async fn lacking(&self, shards: Vec<ShardId>, evidence: Evidence) -> Result<Vec<ShardId>, StoreError> {
        let look = |id| async move { self.is_there(id, evidence).await.map(|there| (!there).then_some(id)) };
        let found: Vec<_> = stream::iter(shards).map(look).buffered(PROBES_IN_FLIGHT).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    async fn is_there(&self, id: ShardId, evidence: Evidence) -> Result<bool, StoreError> {
        let Some(entry) = self.index.get(id)?.filter(|entry| !entry.bad) else { return Ok(false) };
        let len = match evidence {
            Evidence::Indexed => return Ok(true),
            Evidence::Length => self.host.disk.len(&file_name(id)).await,
            Evidence::Opens => {
                self.watch_read(id, self.host.disk.open(&file_name(id), 1)).await.map(|file| Some(file?.0))
            }
        };
        match len {
            Err(why) if is_damage(&why) => Ok(false),
            Err(why) => self.note_failure(Operation::Read(id), &why).await.and(Err(why.into())),
            Ok(len) => Ok(len == Some(file_len(entry.payload_len))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::testkit::*;

    #[tokio::test]
    async fn a_directory_is_checked_in_full_and_a_bucket_once_its_sample_has_a_gap() {
        for backend in [Backend::Directory, Backend::Bucket] {
            let bench = Bench::new(&backend).await;
            let (store, _) = bench.open().await;
            let mut ids = Vec::new();
            for (header, payload) in (0..=PROBE_SAMPLE_SHARDS).map(|seed| shard(seed as u8, 60, 1)) {
                put(&store, &header, &payload).await.unwrap();
                ids.push(header.id);
            }
            assert_eq!(store.find_absent(&ids, false).await.unwrap(), []);
            bench.overwrite(ids[1], b"cut short").await;
            assert_eq!(store.find_absent(&ids, false).await.unwrap().is_empty(), store.is_in_bucket());
            bench.lose(ids[0]).await;
            assert_eq!(store.find_absent(&ids, false).await.unwrap(), ids[..2]);
        }
    }
}
