//! The client against the server, and against replies that QEMU does not send. tests/vm/ uses QEMU.

use super::wire::*;
use super::*;
use bytes::{BufMut, Bytes};
use std::io;
use std::ops::Range;

/// 100 ones, then 200 zeros. The last byte cannot be read.
struct Sample;

#[async_trait::async_trait]
impl Export for Sample {
    fn size(&self) -> u64 {
        300
    }
    async fn read(&self, range: Range<u64>) -> io::Result<Vec<Bytes>> {
        ensure(range.end < 300, "lost").map(|()| range.map(|at| vec![u8::from(at < 100)].into()).collect())
    }
    async fn first_extent(&self, range: Range<u64>) -> io::Result<(u64, bool)> {
        Ok((1, range.start >= 100))
    }
}

#[tokio::test]
async fn the_server_gives_data_holes_and_errors() {
    let (near, far) = tokio::io::duplex(1 << 16);
    let client = async {
        let mut client = NbdClient::handshake(Box::new(near), "any", Some("absent")).await.unwrap();
        assert!(client.is_read_only() && client.dirty_blocks(64).await.unwrap().is_none());
        assert_eq!(Vec::from_iter(client.data_blocks(64).await.unwrap()), [0, 1]);
        assert_eq!(client.write(0, b"x").await.unwrap_err().raw_os_error(), Some(1));
        assert_eq!(client.read(299, 1).await.unwrap_err().raw_os_error(), Some(5));
        assert_eq!(client.read(299, 2).await.unwrap_err().raw_os_error(), Some(22));
        assert_eq!(client.read(99, 2).await.unwrap(), [1, 0][..]);
    };
    tokio::join!(client, serve(&Sample, Box::new(far))).1.unwrap();
}

/// Reads four bytes from a server that sends these offsets and bytes.
async fn read(parts: &[(u64, &str)]) -> Option<Bytes> {
    let chunks =
        parts.iter().enumerate().map(|(at, (offset, text))| (1, at + 1 == parts.len(), *offset, *text));
    scripted(chunks).await.read(0, 4).await.ok()
}

/// A client whose server sends chunks with this cookie, end flag, offset and data.
async fn scripted(chunks: impl IntoIterator<Item = (u64, bool, u64, &str)>) -> NbdClient {
    let mut out = b"NBDMAGICIHAVEOPT\0\x01".to_vec();
    for (option, kind) in [
        (OPT_STRUCTURED_REPLY, REP_ACK),
        (OPT_SET_META_CONTEXT, REP_ERR_UNSUP),
        (OPT_GO, REP_INFO),
        (OPT_GO, REP_ACK),
    ] {
        out.put_u64(OPTION_REPLY_MAGIC);
        out.extend([option, kind, 12, 0, 0, 4 << 16].map(u32::to_be_bytes).concat());
    }
    for (cookie, is_done, offset, text) in chunks {
        out.put_u32(STRUCTURED_REPLY_MAGIC);
        out.put_u16(is_done.into());
        out.put_u16(REPLY_DATA);
        out.put_u64(cookie);
        put_sized(&mut out, &[&offset.to_be_bytes(), text.as_bytes()].concat());
    }
    let stream = Box::new(tokio::io::join(io::Cursor::new(out), tokio::io::sink()));
    NbdClient::handshake(stream, "", None).await.unwrap()
}

#[tokio::test]
async fn replies_may_overtake_each_other_and_mix() {
    let ranges = [(0, 2), (2, 2)];
    let mixed = [(2, false, 3, "d"), (1, false, 0, "a"), (2, true, 2, "c"), (1, true, 1, "b")];
    assert_eq!(scripted(mixed).await.read_all(&ranges).await.unwrap(), ["ab", "cd"]);
    for wrong in [[(2, true, 2, "cd"), (2, true, 0, "ab")], [(1, true, 2, "cd"), (2, true, 0, "ab")]] {
        assert!(scripted(wrong).await.read_all(&ranges).await.is_err(), "{wrong:?}");
    }
}

#[tokio::test]
async fn a_reply_must_cover_its_range_exactly() {
    assert_eq!(read(&[(2, "cd"), (0, "ab")]).await.unwrap(), "abcd");
    for parts in
        [[(0, "ab"), (1, "bc")], [(0, "a"), (2, "cd")], [(0, "ab"), (2, "c")], [(0, "ab"), (2, "cde")]]
    {
        assert_eq!(read(&parts).await, None, "{parts:?}");
    }
}

#[test]
fn a_mistyped_url_is_refused_and_not_taken_for_a_path() {
    for (typed, meant) in [
        (" NBD://host", "nbd://host:10809/"),
        ("nbd://[::1]/a%20b", "nbd://[::1]:10809/a b"),
        ("nbd+unix://?socket=/a+b", "nbd+unix:///?socket=/a+b"),
    ] {
        assert_eq!(typed.parse::<NbdUrl>().unwrap().to_string(), meant);
    }
    for typo in
        ["nbds://h", "nbd:/h", "nbd://h:x", "nbd+unix://disk?socket=/s", "nbd+unix:///disk", "nbd:unix:/s"]
    {
        assert!(NbdUrl::is_url(typo) && typo.parse::<NbdUrl>().is_err(), "{typo}");
    }
    assert!(!NbdUrl::is_url("nbd0") && !NbdUrl::is_url("/dev/nbd0"));
}
