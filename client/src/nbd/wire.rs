//! The protocol's numbers and the framing that both sides share. All integers are big-endian.

use bytes::{Buf, BufMut, Bytes};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};

pub(crate) const GREETING_MAGIC: u64 = u64::from_be_bytes(*b"NBDMAGIC");
pub(crate) const OPTION_MAGIC: u64 = u64::from_be_bytes(*b"IHAVEOPT");
pub(crate) const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
pub(crate) const REQUEST_MAGIC: u32 = 0x2560_9513;
pub(crate) const SIMPLE_REPLY_MAGIC: u32 = 0x6744_6698;
pub(crate) const STRUCTURED_REPLY_MAGIC: u32 = 0x668e_33ef;

pub(crate) const FIXED_NEWSTYLE: u16 = 1;
pub(crate) const NO_ZEROES: u16 = 2;

pub(crate) const OPT_EXPORT_NAME: u32 = 1;
pub(crate) const OPT_ABORT: u32 = 2;
pub(crate) const OPT_LIST: u32 = 3;
pub(crate) const OPT_INFO: u32 = 6;
pub(crate) const OPT_GO: u32 = 7;
pub(crate) const OPT_STRUCTURED_REPLY: u32 = 8;
pub(crate) const OPT_LIST_META_CONTEXT: u32 = 9;
pub(crate) const OPT_SET_META_CONTEXT: u32 = 10;

pub(crate) const REP_ACK: u32 = 1;
pub(crate) const REP_SERVER: u32 = 2;
pub(crate) const REP_INFO: u32 = 3;
pub(crate) const REP_META_CONTEXT: u32 = 4;
pub(crate) const REP_ERROR: u32 = 1 << 31;
pub(crate) const REP_ERR_UNSUP: u32 = REP_ERROR | 1;
pub(crate) const INFO_EXPORT: u16 = 0;

pub(crate) const HAS_FLAGS: u16 = 1;
pub(crate) const READ_ONLY: u16 = 2;
pub(crate) const SEND_FLUSH: u16 = 4;
pub(crate) const CAN_MULTI_CONN: u16 = 1 << 8;

pub(crate) const CMD_READ: u16 = 0;
pub(crate) const CMD_WRITE: u16 = 1;
pub(crate) const CMD_DISC: u16 = 2;
pub(crate) const CMD_FLUSH: u16 = 3;
pub(crate) const CMD_TRIM: u16 = 4;
pub(crate) const CMD_WRITE_ZEROES: u16 = 6;
pub(crate) const CMD_BLOCK_STATUS: u16 = 7;

pub(crate) const REPLY_DONE: u16 = 1;
pub(crate) const REPLY_NONE: u16 = 0;
pub(crate) const REPLY_DATA: u16 = 1;
pub(crate) const REPLY_HOLE: u16 = 2;
pub(crate) const REPLY_BLOCK_STATUS: u16 = 5;
/// Set in the type of every error chunk.
pub(crate) const REPLY_ERROR_BIT: u16 = 1 << 15;

pub(crate) const EPERM: u32 = 1;
pub(crate) const EIO: u32 = 5;
pub(crate) const EINVAL: u32 = 22;

pub(crate) const ALLOCATION: &str = "base:allocation";
pub(crate) const STATE_HOLE: u32 = 1;
pub(crate) const STATE_ZERO: u32 = 2;
pub(crate) const STATE_DIRTY: u32 = 1;

/// The largest read or write that needs no negotiation.
pub(crate) const PAYLOAD_BYTES_MAX: u32 = 32 << 20;
pub(crate) const OPTION_BYTES_MAX: u32 = 64 << 10;

pub(crate) fn ensure(holds: bool, fault: &str) -> io::Result<()> {
    holds.then_some(()).ok_or_else(|| violation(fault))
}

pub(crate) fn violation(fault: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("NBD protocol error: {fault}"))
}

/// Reads a length, and then that many bytes.
pub(crate) async fn read_sized(stream: &mut (impl AsyncRead + Unpin), max: u32) -> io::Result<Bytes> {
    let len = stream.read_u32().await?;
    ensure(len <= max, "a message is too long")?;
    let mut bytes = vec![0; len as usize];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes.into())
}

pub(crate) fn put_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

pub(crate) fn take_sized(bytes: &mut Bytes) -> io::Result<Bytes> {
    let len = bytes.try_get_u32()? as usize;
    ensure(len <= bytes.len(), "a string is cut short")?;
    Ok(bytes.split_to(len))
}
