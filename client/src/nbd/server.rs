//! A read-only NBD server with one export, which answers to any name.

use super::wire::*;
use async_trait::async_trait;
use bytes::{Buf, BufMut, Bytes};
use farshore_core::host::ByteStream;
use futures_util::{TryStreamExt, stream};
use std::io;
use std::ops::Range;
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};

/// Requests of one connection that are served at once. QEMU sends no more.
const REQUESTS_IN_FLIGHT: usize = 16;
const EXPORT_FLAGS: u16 = HAS_FLAGS | READ_ONLY | CAN_MULTI_CONN;
const ALLOCATION_ID: u32 = 1;

/// The bytes to serve. Ranges are not empty, and lie within the size.
#[async_trait]
pub trait Export: Sync {
    /// The size in bytes.
    fn size(&self) -> u64;
    /// Reads a range, in any number of pieces.
    async fn read(&self, range: Range<u64>) -> io::Result<Vec<Bytes>>;
    /// The length of the range's first extent, and whether that is known to be all zeros.
    async fn first_extent(&self, range: Range<u64>) -> io::Result<(u64, bool)>;
}

/// Serves one client until it disconnects. A failed read is an I/O error for the client.
pub async fn serve(export: &dyn Export, mut stream: Box<dyn ByteStream>) -> io::Result<()> {
    let mut session = Session { export, is_structured: false, has_allocation: false };
    if !session.negotiate(&mut stream).await? {
        return Ok(());
    }
    let (reader, mut writer) = tokio::io::split(stream);
    let session = &session;
    let requests = stream::try_unfold(BufReader::new(reader), |mut reader| async move {
        io::Result::Ok(read_request(&mut reader).await?.map(|request| (request, reader)))
    });
    let replies = requests.map_ok(|request| async move { Ok(session.reply(request).await) });
    let mut replies = pin!(replies.try_buffer_unordered(REQUESTS_IN_FLIGHT));
    while let Some(pieces) = replies.try_next().await? {
        for piece in pieces {
            writer.write_all(&piece).await?;
        }
    }
    Ok(())
}

struct Request {
    command: u16,
    cookie: u64,
    offset: u64,
    len: u32,
}

/// Returns `None` once the client is done.
async fn read_request(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Request>> {
    match reader.read_u32().await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        magic => ensure(magic? == REQUEST_MAGIC, "a request has an unknown form")?,
    }
    let _flags = reader.read_u16().await?;
    let command = reader.read_u16().await?;
    let cookie = reader.read_u64().await?;
    let offset = reader.read_u64().await?;
    let len = reader.read_u32().await?;
    if command == CMD_WRITE {
        tokio::io::copy(&mut reader.take(len.into()), &mut tokio::io::sink()).await?;
    }
    Ok((command != CMD_DISC).then_some(Request { command, cookie, offset, len }))
}

struct Session<'a> {
    export: &'a dyn Export,
    is_structured: bool,
    has_allocation: bool,
}

impl Session<'_> {
    /// Returns whether the client goes on to transmission.
    async fn negotiate(&mut self, stream: &mut Box<dyn ByteStream>) -> io::Result<bool> {
        let mut out = [GREETING_MAGIC, OPTION_MAGIC].map(u64::to_be_bytes).concat();
        out.put_u16(FIXED_NEWSTYLE | NO_ZEROES);
        stream.write_all(&out).await?;
        let padding = if stream.read_u32().await? & u32::from(NO_ZEROES) == 0 { 124 } else { 0 };
        loop {
            ensure(stream.read_u64().await? == OPTION_MAGIC, "an option has an unknown form")?;
            let option = stream.read_u32().await?;
            let data = read_sized(stream, OPTION_BYTES_MAX).await?;
            if option == OPT_EXPORT_NAME {
                return stream
                    .write_all(&[self.size_and_flags(), vec![0; padding]].concat())
                    .await
                    .map(|()| true);
            }
            out.clear();
            for (kind, data) in self.answer_option(option, data)? {
                out.put_u64(OPTION_REPLY_MAGIC);
                out.put_u32(option);
                out.put_u32(kind);
                put_sized(&mut out, &data);
            }
            stream.write_all(&out).await?;
            if matches!(option, OPT_GO | OPT_ABORT) {
                return Ok(option == OPT_GO);
            }
        }
    }

    fn size_and_flags(&self) -> Vec<u8> {
        [&self.export.size().to_be_bytes()[..], &EXPORT_FLAGS.to_be_bytes()].concat()
    }

    fn answer_option(&mut self, option: u32, data: Bytes) -> io::Result<Vec<(u32, Vec<u8>)>> {
        let context = |id: u32| (REP_META_CONTEXT, [&id.to_be_bytes(), ALLOCATION.as_bytes()].concat());
        self.is_structured |= option == OPT_STRUCTURED_REPLY;
        let detail = match option {
            OPT_ABORT | OPT_STRUCTURED_REPLY => None,
            OPT_LIST => Some((REP_SERVER, vec![0; 4])),
            OPT_INFO | OPT_GO => {
                Some((REP_INFO, [INFO_EXPORT.to_be_bytes().to_vec(), self.size_and_flags()].concat()))
            }
            OPT_LIST_META_CONTEXT => {
                let queries = queries(data)?;
                (queries.is_empty() || queries.iter().any(|query| query == ALLOCATION || query == "base:"))
                    .then(|| context(0))
            }
            OPT_SET_META_CONTEXT if self.is_structured => {
                self.has_allocation = queries(data)?.iter().any(|query| query == ALLOCATION);
                self.has_allocation.then(|| context(ALLOCATION_ID))
            }
            _ => return Ok(vec![(REP_ERR_UNSUP, Vec::new())]),
        };
        Ok(detail.into_iter().chain([(REP_ACK, Vec::new())]).collect())
    }

    /// The header and the data of a reply.
    async fn reply(&self, request: Request) -> Vec<Bytes> {
        let result = self.execute(&request).await;
        let mut head = Vec::new();
        let code = result.as_ref().err().copied().unwrap_or(0);
        let error = (REPLY_ERROR_BIT | 1, [&code.to_be_bytes()[..], &[0; 2]].concat(), Vec::new());
        let (kind, fields, data) = result.unwrap_or(error);
        if self.is_structured {
            head.put_u32(STRUCTURED_REPLY_MAGIC);
            head.put_u16(REPLY_DONE);
            head.put_u16(kind);
            head.put_u64(request.cookie);
            head.put_u32((fields.len() + data.iter().map(Bytes::len).sum::<usize>()) as u32);
            head.put_slice(&fields);
        } else {
            head.put_u32(SIMPLE_REPLY_MAGIC);
            head.put_u32(code);
            head.put_u64(request.cookie);
        }
        [vec![head.into()], data].concat()
    }

    /// Returns the type, fields and data of a structured reply, or an error code.
    async fn execute(&self, request: &Request) -> Result<(u16, Vec<u8>, Vec<Bytes>), u32> {
        let Request { command, offset, len, .. } = *request;
        let end = offset.checked_add(len.into()).filter(|end| len > 0 && *end <= self.export.size());
        let range = end.map(|end| offset..end).ok_or(EINVAL);
        match command {
            CMD_READ if len <= PAYLOAD_BYTES_MAX => Ok((
                REPLY_DATA,
                offset.to_be_bytes().into(),
                self.export.read(range?).await.map_err(|_| EIO)?,
            )),
            CMD_BLOCK_STATUS if self.has_allocation => {
                let (len, is_zero) = self.export.first_extent(range?).await.map_err(|_| EIO)?;
                let state = if is_zero { STATE_HOLE | STATE_ZERO } else { 0 };
                Ok((
                    REPLY_BLOCK_STATUS,
                    [ALLOCATION_ID, len as u32, state].map(u32::to_be_bytes).concat(),
                    Vec::new(),
                ))
            }
            CMD_FLUSH => Ok((REPLY_NONE, Vec::new(), Vec::new())),
            CMD_WRITE | CMD_TRIM | CMD_WRITE_ZEROES => Err(EPERM),
            _ => Err(EINVAL),
        }
    }
}

/// The names of the metadata contexts that follow the export's name.
fn queries(mut data: Bytes) -> io::Result<Vec<Bytes>> {
    take_sized(&mut data)?;
    (0..data.try_get_u32()?).map(|_| take_sized(&mut data)).collect()
}
