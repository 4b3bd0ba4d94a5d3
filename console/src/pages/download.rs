//! Streams a file, or a directory as an archive, as an attachment.

use super::location::Location;
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::output::entry::{file_name, size};
use crate::output::progress::Notices;
use crate::output::terminal;
use crate::query::Query;
use axum::body::Body;
use axum::http::header;
use axum::response::{AppendHeaders, IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use farshore_client::dump::Archive;
use farshore_client::{Error, Result as ClientResult};
use futures_util::stream::{self, Stream, StreamExt};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::io::{AsyncReadExt, DuplexStream};
use tokio::task::JoinHandle;

/// The dump waits when this much is not yet sent.
const BUFFER_BYTES: usize = 256 << 10;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

pub(crate) async fn start(console: &Console, query: &Query) -> Result<Response> {
    let at = Location::resolve(console, query).await?;
    let path = at.path();
    let name = file_name(at.path());
    let dump = at.repository.dump(&at.snapshot, Some(&path[..path.len() - name.len()]), name).await?;
    let (archive, extension) =
        if query.text("archive") == "zip" { (Archive::Zip, "zip") } else { (Archive::Tar, "tar") };
    let name = if name.is_empty() { at.snapshot.id.short() } else { String::from_utf8_lossy(name).into() };
    let name = if dump.is_archive() { format!("{name}.{extension}") } else { name };
    let length = at.entry.as_ref().filter(|_| !dump.is_archive()).map(|entry| size(&entry.node));

    let (reader, mut writer) = tokio::io::duplex(BUFFER_BYTES);
    let notices = Notices(console.global.clone());
    let running = console.tasks.downloads.clone();
    // If the browser goes away, the reader is dropped and the next write ends the dump.
    let writing =
        tokio::spawn(async move { dump.run(archive, &mut writer, &notices).await.map(|_| drop(running)) });
    let mut body = Box::pin(blocks(reader, writing));
    // An error before the first byte can still be shown as a page.
    let first = body.next().await.transpose().map_err(Failure::from)?;
    let global = console.global.clone();
    let rest = body.inspect(move |block| {
        block
            .as_ref()
            .err()
            .inspect(|error| terminal::warn(&global, &format!("a download is incomplete: {error}")));
    });
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".into()),
        (header::CONTENT_DISPOSITION, disposition(&name)),
    ];
    let length = AppendHeaders(length.map(|length| (header::CONTENT_LENGTH, length)));
    Ok((headers, length, Body::from_stream(stream::iter(first.map(Ok)).chain(rest))).into_response())
}

/// The dump's output. A failed dump ends with an error, which aborts the connection, so that the
/// browser does not take a truncated archive for a complete one.
fn blocks(
    reader: DuplexStream,
    writing: JoinHandle<ClientResult<()>>,
) -> impl Stream<Item = ClientResult<Bytes>> {
    let read = |(mut reader, writing): (DuplexStream, JoinHandle<ClientResult<()>>)| async move {
        let mut block = BytesMut::with_capacity(BUFFER_BYTES);
        if reader.read_buf(&mut block).await.map_err(|e| Error::local("read", e))? > 0 {
            return Ok(Some((block.freeze(), (reader, writing))));
        }
        writing.await.map_err(|e| Error::local("dump", e.into()))?.map(|()| None)
    };
    stream::try_unfold((reader, writing), read).fuse()
}

/// The header of RFC 6266: a harmless ASCII name, and the real one percent-encoded.
fn disposition(name: &str) -> String {
    let plain = name.replace(|c: char| !c.is_ascii_alphanumeric() && !"._- ".contains(c), "_");
    let name = name.replace(char::is_control, "_");
    format!("attachment; filename=\"{plain}\"; filename*=UTF-8''{}", utf8_percent_encode(&name, ESCAPED))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_cannot_leave_its_header() {
        let header = super::disposition("a\"; b=\\é\r\nX: y.txt");
        let wanted = "attachment; filename=\"a__ b_____X_ y.txt\"; filename*=UTF-8''a%22%3B%20b%3D%5C%C3%A9__X%3A%20y.txt";
        assert_eq!(header, wanted);
    }
}
