//! An NBD client. It sends several reads at once, and other requests one by one. After an error, the connection is unusable.

use super::url::NbdUrl;
use super::wire::*;
use bytes::{Buf, BufMut, Bytes};
use farshore_core::host::ByteStream;
use roaring::RoaringBitmap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

/// A server that takes one client at a time does not greet a second.
const HANDSHAKE_WAIT: Duration = Duration::from_secs(30);
const REQUEST_WAIT: Duration = Duration::from_secs(300);
/// Bytes per request for block status.
const STATUS_BYTES: u64 = 1 << 30;
/// A larger export is refused, since its list of chunks alone would take hours.
const EXPORT_BYTES_MAX: u64 = 1 << 46;
/// Most replies to one option, or chunks of one reply.
const PARTS_MAX: usize = 1 << 16;

/// The type and payload of each chunk of a reply.
type Chunks = Vec<(u16, Bytes)>;

/// A reply that is being received.
struct Reply {
    /// The range, if the request is a read.
    read: Option<(u64, u32)>,
    chunks: Chunks,
    parts: usize,
    bytes: u32,
    is_done: bool,
}

/// A connection to one export.
pub struct NbdClient {
    stream: BufReader<Box<dyn ByteStream>>,
    /// The export's size in bytes.
    pub size: u64,
    flags: u16,
    cookie: u64,
    /// The ids of the metadata contexts that the server has agreed to.
    allocation: Option<u32>,
    bitmap: Option<u32>,
}

impl NbdClient {
    /// Connects, and asks for the allocation map and for one of QEMU's dirty bitmaps.
    pub(crate) async fn connect(url: &NbdUrl, bitmap: Option<&str>) -> io::Result<Self> {
        let connect = async { Self::handshake(url.dial().await?, &url.export, bitmap).await };
        let silent = |_| io::Error::other("the server does not answer; is another client connected?");
        timeout(HANDSHAKE_WAIT, connect).await.map_err(silent)?
    }

    /// Negotiates on an open stream.
    pub async fn handshake(
        stream: Box<dyn ByteStream>,
        export: &str,
        bitmap: Option<&str>,
    ) -> io::Result<Self> {
        let mut stream = BufReader::new(stream);
        ensure(stream.read_u64().await? == GREETING_MAGIC, "this is no NBD server")?;
        let is_fixed =
            stream.read_u64().await? == OPTION_MAGIC && stream.read_u16().await? & FIXED_NEWSTYLE != 0;
        ensure(is_fixed, "the server lacks fixed newstyle negotiation")?;
        stream.write_u32(FIXED_NEWSTYLE.into()).await?;
        let mut client = NbdClient { stream, size: 0, flags: 0, cookie: 0, allocation: None, bitmap: None };
        let mut name = Vec::new();
        put_sized(&mut name, export.as_bytes());
        if client.option(OPT_STRUCTURED_REPLY, &[], REP_ACK).await?.is_ok() {
            client.select_contexts(name.clone(), bitmap).await?;
        }
        name.put_u16(0);
        let mut infos = client.option(OPT_GO, &name, REP_INFO).await??.into_iter();
        let info = infos.find_map(|mut info| (info.try_get_u16().ok()? == INFO_EXPORT).then_some(info));
        let mut info = info.ok_or_else(|| violation("the export has no size"))?;
        (client.size, client.flags) = (info.try_get_u64()?, info.try_get_u16()?);
        if client.size > EXPORT_BYTES_MAX {
            return Err(io::Error::other("the disk is larger than 64 TiB"));
        }
        Ok(client)
    }

    async fn select_contexts(&mut self, mut request: Vec<u8>, bitmap: Option<&str>) -> io::Result<()> {
        let bitmap = bitmap.map(|name| format!("qemu:dirty-bitmap:{name}"));
        request.put_u32(1 + u32::from(bitmap.is_some()));
        bitmap
            .as_deref()
            .into_iter()
            .chain([ALLOCATION])
            .for_each(|name| put_sized(&mut request, name.as_bytes()));
        for mut context in
            self.option(OPT_SET_META_CONTEXT, &request, REP_META_CONTEXT).await?.unwrap_or_default()
        {
            let id = Some(context.try_get_u32()?);
            if context == ALLOCATION {
                self.allocation = id;
            } else if bitmap.as_ref().is_some_and(|name| context == *name) {
                self.bitmap = id;
            }
        }
        Ok(())
    }

    /// Returns the replies of the `wanted` kind. The inner error is the server's refusal.
    async fn option(&mut self, option: u32, data: &[u8], wanted: u32) -> io::Result<io::Result<Vec<Bytes>>> {
        let mut request = Vec::new();
        let mut replies = Vec::new();
        request.put_u64(OPTION_MAGIC);
        request.put_u32(option);
        put_sized(&mut request, data);
        self.stream.write_all(&request).await?;
        while replies.len() < PARTS_MAX {
            let head = (self.stream.read_u64().await?, self.stream.read_u32().await?);
            ensure(head == (OPTION_REPLY_MAGIC, option), "a reply does not match its option")?;
            match (self.stream.read_u32().await?, read_sized(&mut self.stream, OPTION_BYTES_MAX).await?) {
                (REP_ACK, _) => return Ok(Ok(replies)),
                (kind @ REP_ERROR.., why) => {
                    let code = kind - REP_ERROR;
                    let why = String::from_utf8_lossy(&why);
                    return Ok(Err(io::Error::other(format!("the server refuses with error {code}: {why}"))));
                }
                (kind, data) => replies.extend((kind == wanted).then_some(data)),
            }
        }
        Err(violation("a reply does not end"))
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.flags & READ_ONLY != 0
    }

    /// Reads a range. The server must account for each of its bytes exactly once.
    pub async fn read(&mut self, offset: u64, len: u32) -> io::Result<Bytes> {
        assemble(offset, len, self.request(CMD_READ, offset, len, &[]).await?)
    }

    /// Reads several ranges, with all requests in flight at once. No reply is left unread afterwards:
    /// QEMU can stall a guest's I/O while it waits to send one.
    pub(crate) async fn read_all(&mut self, ranges: &[(u64, u32)]) -> io::Result<Vec<Bytes>> {
        let replies = self.exchange(CMD_READ, ranges, &[]).await?;
        ranges.iter().zip(replies).map(|((offset, len), reply)| assemble(*offset, *len, reply)).collect()
    }

    pub(crate) async fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.request(CMD_WRITE, offset, bytes.len() as u32, bytes).await.map(drop)
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        if self.flags & SEND_FLUSH != 0 {
            self.request(CMD_FLUSH, 0, 0, &[]).await?;
        }
        Ok(())
    }

    /// The numbers of the blocks of `block_bytes` that are not known to read as zeros.
    pub async fn data_blocks(&mut self, block_bytes: u32) -> io::Result<RoaringBitmap> {
        let Some(context) = self.allocation else {
            let mut all = RoaringBitmap::new();
            all.insert_range(0..block_number(self.size.div_ceil(block_bytes.into()))?);
            return Ok(all);
        };
        self.blocks(context, block_bytes, |state| state & STATE_ZERO == 0).await
    }

    /// The numbers of the blocks that the bitmap marks in any part, if the server has that bitmap.
    pub(crate) async fn dirty_blocks(&mut self, block_bytes: u32) -> io::Result<Option<RoaringBitmap>> {
        let Some(context) = self.bitmap else { return Ok(None) };
        self.blocks(context, block_bytes, |state| state & STATE_DIRTY != 0).await.map(Some)
    }

    async fn blocks(
        &mut self,
        context: u32,
        block_bytes: u32,
        counts: fn(u32) -> bool,
    ) -> io::Result<RoaringBitmap> {
        let mut blocks = RoaringBitmap::new();
        let mut offset = 0;
        let block_bytes = u64::from(block_bytes);
        while offset < self.size {
            let replies = self
                .request(CMD_BLOCK_STATUS, offset, STATUS_BYTES.min(self.size - offset) as u32, &[])
                .await?;
            let is_wanted = |(kind, reply): &(u16, Bytes)| {
                *kind == REPLY_BLOCK_STATUS && reply.len() > 4 && reply[..4] == context.to_be_bytes()
            };
            let mut extents = replies
                .into_iter()
                .find(is_wanted)
                .ok_or_else(|| violation("a block status is missing"))?
                .1
                .slice(4..);
            while extents.has_remaining() {
                let end = self.size.min(offset + u64::from(extents.try_get_u32()?));
                ensure(end > offset, "an extent is empty")?;
                if counts(extents.try_get_u32()?) {
                    blocks.insert_range(
                        block_number(offset / block_bytes)?..block_number(end.div_ceil(block_bytes))?,
                    );
                }
                offset = end;
            }
        }
        Ok(blocks)
    }

    /// Tells the server that the client is done, so that it logs no error.
    pub(crate) async fn close(mut self) {
        let _ = timeout(HANDSHAKE_WAIT, self.send(CMD_DISC, 0, 0)).await;
    }

    async fn request(&mut self, command: u16, offset: u64, len: u32, data: &[u8]) -> io::Result<Chunks> {
        Ok(self.exchange(command, &[(offset, len)], data).await?.concat())
    }

    /// Sends a request for each range. The replies may arrive in any order, and their chunks may mix.
    async fn exchange(
        &mut self,
        command: u16,
        ranges: &[(u64, u32)],
        data: &[u8],
    ) -> io::Result<Vec<Chunks>> {
        let exchange = async {
            let first_cookie = self.cookie + 1;
            let mut replies = Vec::new();
            for (offset, len) in ranges {
                self.send(command, *offset, *len).await?;
                self.stream.write_all(data).await?;
                let read = (command == CMD_READ).then_some((*offset, *len));
                replies.push(Reply { read, chunks: Vec::new(), parts: 0, bytes: 0, is_done: false });
            }
            while replies.iter().any(|reply| !reply.is_done) {
                self.receive(first_cookie, &mut replies).await?;
            }
            io::Result::Ok(replies.into_iter().map(|reply| reply.chunks).collect())
        };
        match timeout(REQUEST_WAIT * ranges.len() as u32, exchange).await? {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(io::Error::other("the server has closed the connection"))
            }
            replies => replies,
        }
    }

    async fn send(&mut self, command: u16, offset: u64, len: u32) -> io::Result<()> {
        self.cookie += 1;
        let mut request = Vec::new();
        request.put_u32(REQUEST_MAGIC);
        request.put_u32(command.into());
        request.put_u64(self.cookie);
        request.put_u64(offset);
        request.put_u32(len);
        self.stream.write_all(&request).await
    }

    /// Receives a simple reply, or one chunk of a structured one.
    async fn receive(&mut self, first_cookie: u64, replies: &mut [Reply]) -> io::Result<()> {
        let magic = self.stream.read_u32().await?;
        ensure(matches!(magic, SIMPLE_REPLY_MAGIC | STRUCTURED_REPLY_MAGIC), "a reply has an unknown form")?;
        let head = self.stream.read_u32().await?;
        let cookie = self.stream.read_u64().await?;
        let reply =
            usize::try_from(cookie.wrapping_sub(first_cookie)).ok().and_then(|at| replies.get_mut(at));
        let reply = reply
            .filter(|reply| !reply.is_done)
            .ok_or_else(|| violation("a reply does not match its request"))?;
        if magic == SIMPLE_REPLY_MAGIC {
            self.simple_reply(head, reply).await
        } else {
            self.reply_chunk((head >> 16) as u16, head as u16, reply).await
        }
    }

    /// Presents the data of a read as a structured reply would.
    async fn simple_reply(&mut self, error: u32, reply: &mut Reply) -> io::Result<()> {
        ensure(reply.parts == 0, "a reply changes its form")?;
        if error != 0 {
            return Err(io::Error::from_raw_os_error(error as i32));
        }
        reply.is_done = true;
        let Some((offset, len)) = reply.read else { return Ok(()) };
        let mut payload = offset.to_be_bytes().to_vec();
        payload.resize(8 + len as usize, 0);
        self.stream.read_exact(&mut payload[8..]).await?;
        reply.chunks.push((REPLY_DATA, payload.into()));
        Ok(())
    }

    async fn reply_chunk(&mut self, flags: u16, kind: u16, reply: &mut Reply) -> io::Result<()> {
        ensure(reply.parts < PARTS_MAX, "a reply does not end")?;
        let mut payload = read_sized(&mut self.stream, PAYLOAD_BYTES_MAX - reply.bytes).await?;
        if kind & REPLY_ERROR_BIT != 0 {
            return Err(io::Error::from_raw_os_error(payload.try_get_i32()?));
        }
        (reply.parts, reply.bytes) = (reply.parts + 1, reply.bytes + payload.len() as u32);
        reply.chunks.extend((kind != REPLY_NONE).then_some((kind, payload)));
        reply.is_done = flags & REPLY_DONE != 0;
        Ok(())
    }
}

/// Joins the chunks of the reply to a read.
fn assemble(offset: u64, len: u32, reply: Chunks) -> io::Result<Bytes> {
    let mut parts = Vec::new();
    for (kind, mut part) in reply {
        ensure(matches!(kind, REPLY_DATA | REPLY_HOLE), "a read has a reply of another kind")?;
        let at = part.try_get_u64()?;
        parts.push(if kind == REPLY_HOLE {
            (at, part.try_get_u32()?, None)
        } else {
            (at, part.len() as u32, Some(part))
        });
    }
    parts.sort_by_key(|(at, ..)| *at);
    let end = parts.iter().try_fold(offset, |end, (at, len, _)| (*at == end).then(|| end + u64::from(*len)));
    ensure(end == Some(offset + u64::from(len)), "a reply does not cover the range that was read")?;
    if let [(_, _, Some(whole))] = &parts[..] {
        return Ok(whole.clone());
    }
    let mut bytes = vec![0; len as usize];
    for (at, data) in parts.into_iter().filter_map(|(at, _, data)| Some((at, data?))) {
        bytes[(at - offset) as usize..][..data.len()].copy_from_slice(&data);
    }
    Ok(bytes.into())
}

/// Ends a new connection so that the server logs no error.
pub(crate) async fn abort(mut stream: impl ByteStream) {
    let mut request = Vec::new();
    request.put_u32(FIXED_NEWSTYLE.into());
    request.put_u64(OPTION_MAGIC);
    request.put_u32(OPT_ABORT);
    put_sized(&mut request, &[]);
    if stream.write_all(&request).await.is_ok() {
        let _ = timeout(HANDSHAKE_WAIT, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
    }
}

fn block_number(number: u64) -> io::Result<u32> {
    number.try_into().map_err(|_| io::Error::other("the disk is too large for the repository's chunk size"))
}
