//! Puts every patched chunk together. Sound sources do not show that a patch gives the right bytes.

use super::Context;
use crate::error::Result;
use crate::fetch::ChunkReader;
use crate::format::content::Patched;
use crate::list::{Filter, snapshots};
use crate::patched::PatchedChunks;
use farshore_core::host::compute;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns those that fail, each with the cause. The other stages report damaged trees.
pub(super) async fn check(context: &Context) -> Result<BTreeMap<Patched, String>> {
    let Context { host, api, shards, ring, trees, .. } = context.clone();
    let listing = snapshots(&*api, &ring, &Filter::default()).await?;
    let reader = ChunkReader::new(host, api, shards, ring.keys().clone(), Arc::default());
    let reader = Arc::new(reader.with_key_ring(ring));
    let mut all = PatchedChunks::of(&trees, &listing.snapshots, |_| Ok(())).await?;
    let mut failed = BTreeMap::new();
    while let Some((batch, read)) = all.next(&reader, |patched| &patched.sources).await? {
        let keys = reader.keys().clone();
        let fault = move |patched: Patched| {
            let sources = patched.sources.iter().map(|source| read.get(&source.id).cloned());
            let sources: Result<Vec<_>, _> = sources.collect::<Option<_>>()?;
            let error = sources.and_then(|sources| Ok(patched.assemble(&keys, &sources)?)).err()?;
            Some((patched, error.to_string()))
        };
        failed.extend(
            compute(reader.processors(), move || Vec::from_iter(batch.into_iter().filter_map(fault))).await,
        );
    }
    Ok(failed)
}
