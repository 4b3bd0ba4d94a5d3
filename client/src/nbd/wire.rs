//! The protocol's numbers and the framing that both sides share. All integers are big-endian.

use bytes::{Buf, BufMut, Bytes};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};

pub const GREETING_MAGIC: u64 = u64::from_be_bytes(*b"NBDMAGIC");
pub const OPTION_MAGIC: u64 = u64::from_be_bytes(*b"IHAVEOPT");
pub const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
pub const REQUEST_MAGIC: u32 = 0x2560_9513;
pub const SIMPLE_REPLY_MAGIC: u32 = 0x6744_6698;
pub const STRUCTURED_REPLY_MAGIC: u32 = 0x668e_33ef;

pub const FIXED_NEWSTYLE: u16 = 1;
pub const NO_ZEROES: u16 = 2;

pub const OPT_EXPORT_NAME: u32 = 1;
pub const OPT_ABORT: u32 = 2;
pub const OPT_LIST: u32 = 3;
pub const OPT_INFO: u32 = 6;
pub const OPT_GO: u32 = 7;
pub const OPT_STRUCTURED_REPLY: u32 = 8;
pub const OPT_LIST_META_CONTEXT: u32 = 9;
pub const OPT_SET_META_CONTEXT: u32 = 10;

pub const REP_ACK: u32 = 1;
pub const REP_SERVER: u32 = 2;
pub const REP_INFO: u32 = 3;
pub const REP_META_CONTEXT: u32 = 4;
pub const REP_ERROR: u32 = 1 << 31;
pub const REP_ERR_UNSUP: u32 = REP_ERROR | 1;
pub const INFO_EXPORT: u16 = 0;

pub const HAS_FLAGS: u16 = 1;
pub const READ_ONLY: u16 = 2;
pub const SEND_FLUSH: u16 = 4;
pub const CAN_MULTI_CONN: u16 = 1 << 8;

pub const CMD_READ: u16 = 0;
pub const CMD_WRITE: u16 = 1;
pub const CMD_DISC: u16 = 2;
pub const CMD_FLUSH: u16 = 3;
pub const CMD_TRIM: u16 = 4;
pub const CMD_WRITE_ZEROES: u16 = 6;
pub const CMD_BLOCK_STATUS: u16 = 7;

pub const REPLY_DONE: u16 = 1;
pub const REPLY_NONE: u16 = 0;
pub const REPLY_DATA: u16 = 1;
pub const REPLY_HOLE: u16 = 2;
pub const REPLY_BLOCK_STATUS: u16 = 5;
/// Set in the type of every error chunk.
pub const REPLY_ERROR_BIT: u16 = 1 << 15;

pub const EPERM: u32 = 1;
pub const EIO: u32 = 5;
pub const EINVAL: u32 = 22;

pub const ALLOCATION: &str = "base:allocation";
pub const STATE_HOLE: u32 = 1;
pub const STATE_ZERO: u32 = 2;
pub const STATE_DIRTY: u32 = 1;

/// The largest read or write that needs no negotiation.
pub const PAYLOAD_BYTES_MAX: u32 = 32 << 20;
pub const OPTION_BYTES_MAX: u32 = 64 << 10;

pub fn ensure(holds: bool, fault: &str) -> io::Result<()> {
    holds.then_some(()).ok_or_else(|| violation(fault))
}

pub fn violation(fault: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("NBD protocol error: {fault}"))
}

/// Reads a length, and then that many bytes.
pub async fn read_sized(stream: &mut (impl AsyncRead + Unpin), max: u32) -> io::Result<Bytes> {
    let len = stream.read_u32().await?;
    ensure(len <= max, "a message is too long")?;
    let mut bytes = vec![0; len as usize];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes.into())
}

pub fn put_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

pub fn take_sized(bytes: &mut Bytes) -> io::Result<Bytes> {
    let len = bytes.try_get_u32()? as usize;
    ensure(len <= bytes.len(), "a string is cut short")?;
    Ok(bytes.split_to(len))
}
