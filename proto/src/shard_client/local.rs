//! Reads the blocks of a shard through a side channel.
#![expect(clippy::disallowed_methods, reason = "only a real network has side channels")]

use super::Ranges;
use super::stall::Call;
use crate::side_channel::SideChannel;
use bytes::Bytes;
use farshore_core::host::real::read_at;
use farshore_core::limits::{FRAME_BYTES, FRAME_MS, SHARD_BLOCK_BYTES, SHARD_VERIFY_MS};
use farshore_core::shard::SHARD_HEADER_BYTES;
use std::fs::File;
use std::io;
use std::time::Duration;

/// Returns the verified ranges.
pub(super) async fn read_ranges(
    call: &Call,
    mut side: SideChannel,
    wanted: Ranges,
) -> io::Result<Vec<Bytes>> {
    let received = match side.receive_file().await? {
        Some(file) => {
            let reading = tokio::task::spawn_blocking(move || read_file(&file, wanted));
            tokio::time::timeout(Duration::from_millis(SHARD_VERIFY_MS), reading).await???
        }
        None => read_stream(call, &mut side, wanted).await?,
    };
    received.finish().ok_or(io::ErrorKind::UnexpectedEof.into())
}

fn read_file(file: &File, mut wanted: Ranges) -> io::Result<Ranges> {
    for run in wanted.runs() {
        let bytes = read_at(file, SHARD_HEADER_BYTES as u64 + run.start, (run.end - run.start) as usize)?;
        wanted.take(run.start / SHARD_BLOCK_BYTES as u64, bytes).map_err(io::Error::other)?;
    }
    Ok(wanted)
}

async fn read_stream(call: &Call, side: &mut SideChannel, mut wanted: Ranges) -> io::Result<Ranges> {
    for run in wanted.runs() {
        for offset in run.clone().step_by(FRAME_BYTES) {
            let frame = side.read_untimed(FRAME_BYTES.min((run.end - offset) as usize));
            let bytes = call.wait(FRAME_MS, frame).await.map_err(|_| io::ErrorKind::TimedOut)??;
            wanted.take(offset / SHARD_BLOCK_BYTES as u64, bytes).map_err(io::Error::other)?;
        }
    }
    Ok(wanted)
}
