//! Decrypts the chunks of an encoded pack and checks them against their ids, so that faulty memory is
//! detected now and not at restore time. From here on, the hashes of the shards protect them.

use super::Context;
use crate::budget::Budget;
use crate::error::{Error, Result};
use crate::format::{Opener, Pool};
use farshore_core::host::compute;
use farshore_core::pack::Pack;
use futures_util::future::try_join_all;
use std::sync::Arc;

/// Verifies packs on several threads.
#[derive(Default)]
pub(super) struct Verifier(Arc<Pool<Opener>>);

impl Verifier {
    pub(crate) async fn verify(&self, ctx: &Context, pack: &Pack) -> Result<()> {
        let jobs = Budget::of(&*ctx.host.compute).jobs();
        let pack = Arc::new(pack.clone());
        let job = |first: usize| {
            let openers = self.0.clone();
            let keys = ctx.keys.clone();
            let pack = pack.clone();
            compute(&*ctx.host.compute, move || {
                let mut chunks = pack.sealed_chunks().skip(first).step_by(jobs);
                openers.lend(Opener::new, |opener| {
                    chunks.try_for_each(|(id, sealed)| opener.check(&keys, pack.kind, &id, sealed))
                })
            })
        };
        try_join_all((0..jobs).map(job)).await.map(drop).map_err(|_| {
            Error::corrupt(
                "a pack that was about to be uploaded",
                "the memory or processor of this machine is failing",
            )
        })
    }
}
