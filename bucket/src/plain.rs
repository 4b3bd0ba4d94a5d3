//! What the stores of plain files have in common: they know no versions, tags or open ranges.

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use object_store::path::Path;
use object_store::{Error, GetOptions, GetRange, GetResult, GetResultPayload, ObjectMeta, Result};
use std::ops::Range;

pub(crate) fn meta(location: Path, size: u64) -> ObjectMeta {
    ObjectMeta { location, size, last_modified: Default::default(), e_tag: None, version: None }
}

pub(crate) fn unsupported<T>(what: &str) -> Result<T> {
    Err(Error::NotSupported { source: format!("this kind of store has no {what}").into() })
}

/// Answers a `get_opts`. `read` returns the size of the whole file, and the bytes of the range.
pub(crate) async fn get<Read: Future<Output = Result<(u64, Bytes)>>>(
    name: &Path,
    options: GetOptions,
    size: impl Future<Output = Result<u64>>,
    read: impl FnOnce(Option<Range<u64>>) -> Read,
) -> Result<GetResult> {
    let (start, (size, bytes)) = match options.range {
        _ if options.head => (0, (size.await?, Bytes::new())),
        None => (0, read(None).await?),
        Some(GetRange::Bounded(range)) if !range.is_empty() => (range.start, read(Some(range)).await?),
        Some(_) => return unsupported("open ranges"),
    };
    Ok(GetResult {
        range: start..start + bytes.len() as u64,
        payload: GetResultPayload::Stream(stream::iter([Ok(bytes)]).boxed()),
        meta: meta(name.clone(), size),
        attributes: Default::default(),
        extensions: Default::default(),
    })
}
