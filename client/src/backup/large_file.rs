//! The chunks of a file that is read block by block: read → search → cut → hash. Several blocks are
//! searched and hashed at once, and the chunks stay in order.

use super::blocks::{Block, Blocks};
use super::chunker::{Candidate, Chunker};
use super::cutter::{self, Cut, Cutter, Parts};
use super::prefetch::Opener;
use crate::budget::Budget;
use crate::files::Fingerprint;
use crate::spawn::spawned;
use bytes::Bytes;
use farshore_core::host::compute;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use std::io;

/// A part of a file. The last one comes with the file's fingerprint after its last byte was read.
type Part<T> = (T, Option<Fingerprint>);
/// A block, and its possible cuts if they are known.
type Searched = (Block, Option<Vec<Candidate>>);

/// The chunks of a file that starts with `head`.
pub(super) fn chunks<'a>(
    opener: &'a Opener,
    chunker: &'a Chunker,
    head: Bytes,
    rest: Blocks,
) -> BoxStream<'a, io::Result<Part<Vec<Cut>>>> {
    let blocks_at_once = Budget::of(&*opener.compute).jobs().div_ceil(2);
    let searched = stream::iter([Ok((Block::Data(head), None))])
        .chain(read_ahead(rest))
        .map_ok(move |(block, end)| async move { Ok((search(opener, chunker, block).await, end)) })
        .try_buffered(blocks_at_once)
        .boxed();
    let cut_next = move |(mut searched, cutter): (BoxStream<'a, io::Result<Part<Searched>>>, Cutter)| async move {
        let Some((block, end)) = searched.try_next().await? else { return Ok(None) };
        let (cutter, cuts) = cut(opener, cutter, block, end.is_some()).await;
        io::Result::Ok(Some(((cuts, end), (searched, cutter))))
    };
    stream::try_unfold((searched, Cutter::new(chunker.clone())), cut_next)
        .map_ok(move |(cuts, end)| async move { Ok((hash(opener, cuts).await, end)) })
        .try_buffered(blocks_at_once)
        .boxed()
}

/// Reads each block while the previous one is worked on.
fn read_ahead(reader: Blocks) -> BoxStream<'static, io::Result<Part<Block>>> {
    let read = |mut reader: Blocks| {
        spawned(async move {
            let block = reader.next().await?;
            let end = if reader.has_ended() { Some(reader.fingerprint().await?) } else { None };
            io::Result::Ok((reader, block, end))
        })
    };
    stream::try_unfold(Some(read(reader)), move |next| async move {
        let Some(next) = next else { return Ok(None) };
        let (reader, block, end) = next.await?;
        Ok(Some(((block, end), end.is_none().then(|| read(reader)))))
    })
    .boxed()
}

async fn search(opener: &Opener, chunker: &Chunker, block: Block) -> Searched {
    let Block::Data(bytes) = &block else { return (block, None) };
    let chunker = chunker.clone();
    let bytes = bytes.clone();
    (block, compute(&*opener.compute, move || chunker.candidates(&bytes)).await)
}

async fn cut(
    opener: &Opener,
    mut cutter: Cutter,
    block: Searched,
    is_last: bool,
) -> (Cutter, Vec<Cut<Parts>>) {
    let (block, candidates) = block;
    let is_quick = candidates.is_some();
    let cut = move || {
        let cuts = cutter.cut(block, candidates.as_deref(), is_last);
        (cutter, cuts)
    };
    if is_quick { cut() } else { compute(&*opener.compute, cut).await }
}

async fn hash(opener: &Opener, cuts: Vec<Cut<Parts>>) -> Vec<Cut> {
    if cuts.is_empty() {
        return Vec::new();
    }
    let keys = opener.keys.clone();
    compute(&*opener.compute, move || cutter::hash(&keys, cuts)).await
}
