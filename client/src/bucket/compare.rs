//! Compares an object with a file of a snapshot. It reads the object and no data of the cluster.

use super::attributes::{headers_of, is_object};
use crate::format::{Content, ContentIter, Entry, Node};
use crate::restore::Context;
use bytes::Bytes;
use farshore_bucket::objects::Bucket;
use farshore_core::catalogue::PackKind;
use farshore_core::host::compute;
use futures_util::TryFutureExt;
use std::io;

/// Bytes that are read from the object at once.
const RANGE_BYTES: u64 = 4 << 20;

/// Describes how the object differs from the file, if it does.
pub(super) async fn difference(
    context: &Context,
    bucket: &Bucket,
    key: &str,
    entry: &Entry,
) -> Option<String> {
    let Node::File { size, content } = &entry.node else { return None };
    let compared = async {
        let (object, start) = match *size {
            0 => bucket.read_small(key, 0).await?,
            _ => bucket.read(key, 0..RANGE_BYTES, None).await?,
        };
        if object.size != *size {
            return Ok(Some(format!("it has {} bytes, not {size}", object.size)));
        }
        let (wanted, _) = bucket.storable(headers_of(&entry.meta));
        let mut found = object.headers.clone();
        // A file has no headers to go back to. Only an encoding changes what its bytes mean.
        found.retain(|name, _| {
            is_object(&entry.meta) || wanted.contains_key(name) || name == "content-encoding"
        });
        if let Some(name) = bucket.differing_header(&wanted, &found) {
            return Ok(Some(format!("its {name} differs")));
        }
        let read = |range| bucket.read(key, range, object.etag.clone()).map_ok(|(_, bytes)| bytes);
        let at = first_wrong_byte(context, content, *size, start, read).await?;
        Ok(at.map(|at| format!("its bytes differ from byte {at} on")))
    };
    compared.await.unwrap_or_else(|why: io::Error| Some(format!("it cannot be read back: {why}")))
}

/// The offset of the first chunk whose hash differs. `buffer` holds the object's first bytes.
async fn first_wrong_byte<F: Future<Output = io::Result<Bytes>>>(
    context: &Context,
    content: &Content,
    size: u64,
    mut buffer: Bytes,
    read: impl Fn(std::ops::Range<u64>) -> F,
) -> io::Result<Option<u64>> {
    let mut chunks = ContentIter::new(context.trees.clone(), content);
    while let Some(chunk) = chunks.next_within(size).await.map_err(io::Error::other)? {
        let len = chunk.len as usize;
        if buffer.len() < len {
            buffer = read(chunk.offset..chunk.offset + RANGE_BYTES.max(len as u64)).await?;
        }
        let bytes = buffer.split_to(len.min(buffer.len()));
        let keys = context.reader.keys().clone();
        if compute(context.reader.processors(), move || keys.chunk_id(PackKind::Data, &bytes)).await
            != chunk.id
        {
            return Ok(Some(chunk.offset));
        }
    }
    Ok(None)
}
