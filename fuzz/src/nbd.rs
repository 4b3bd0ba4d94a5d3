//! Feeds the NBD client what a server sends, and the server what a client sends.

use super::Target;
use super::runtime::block_on;
use bytes::Bytes;
use farshore_client::nbd::{Export, NbdClient, NbdUrl, serve};
use farshore_core::host::ByteStream;
use std::io;
use std::ops::Range;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};

/// The targets of this module. A reply may announce up to 32 MiB.
pub const TARGETS: &[Target] = &[Target { name: "nbd", run, seeds, memory: 32 << 20 }];

const SIZE: u64 = 64;

struct Sample;

#[async_trait::async_trait]
impl Export for Sample {
    fn size(&self) -> u64 {
        SIZE
    }
    async fn read(&self, range: Range<u64>) -> io::Result<Vec<Bytes>> {
        assert!(range.start < range.end && range.end <= SIZE);
        Ok(vec![range.map(|at| at as u8).collect()])
    }
    async fn first_extent(&self, range: Range<u64>) -> io::Result<(u64, bool)> {
        Ok((self.read(range).await?[0].len() as u64, false))
    }
}

fn run(bytes: &[u8]) {
    let _ = String::from_utf8_lossy(bytes).parse::<NbdUrl>();
    let stream = || Box::new(tokio::io::join(io::Cursor::new(bytes.to_vec()), tokio::io::sink()));
    block_on(async {
        let _ = (client(stream()).await, serve(&Sample, stream()).await);
    });
}

async fn client(stream: Box<dyn ByteStream>) -> io::Result<()> {
    let mut client = NbdClient::handshake(stream, "disk", Some("bitmap")).await?;
    client.data_blocks(4 << 20).await?;
    assert_eq!(client.read(8, 16).await?.len(), 16);
    Ok(())
}

/// A URL, and both sides of a conversation.
fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![b"nbd+unix:///disk?socket=/a%20b".to_vec()];
    block_on(async {
        let (near, a) = duplex(1 << 10);
        let (b, far) = duplex(1 << 10);
        let (from_a, to_a) = split(a);
        let (from_b, to_b) = split(b);
        let done = tokio::try_join!(
            record(from_a, to_b),
            record(from_b, to_a),
            client(Box::new(near)),
            serve(&Sample, Box::new(far))
        );
        let (requests, replies, ..) = done.expect("both sides are correct");
        seeds.extend([requests, replies]);
    });
    seeds
}

async fn record(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    while let count @ 1.. = from.read_buf(&mut all).await? {
        to.write_all(&all[all.len() - count..]).await?;
    }
    to.shutdown().await.map(|()| all)
}
