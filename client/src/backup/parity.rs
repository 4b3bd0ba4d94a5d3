//! The buffers for parity shards. They are reused, since faulting one in costs as much as filling it.

use crate::format::Pool;
use bytes::{Bytes, BytesMut};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A pack that waits this long for a buffer gets a new one. The link or the stores are the
/// bottleneck then, and must not stand idle.
pub(super) const BUFFER_WAIT: Duration = Duration::from_millis(500);

/// A pool that starts with as many buffers as keep the processors busy, and grows if uploads are slow.
pub(super) struct ParityBuffers {
    free: Pool<BytesMut>,
    permits: Semaphore,
}

impl ParityBuffers {
    pub fn new(processors: usize) -> Self {
        ParityBuffers { free: Pool::default(), permits: Semaphore::new(processors.div_ceil(2)) }
    }

    /// Takes a buffer. Without `may_wait`, adds one if none is free.
    pub async fn take(&self, may_wait: bool) -> (BytesMut, SemaphorePermit<'_>) {
        let wait = if may_wait { BUFFER_WAIT } else { Duration::ZERO };
        loop {
            match tokio::time::timeout(wait, self.permits.acquire()).await {
                Ok(permit) => {
                    return (self.free.take().unwrap_or_default(), permit.expect("it is never closed"));
                }
                Err(_) => self.permits.add_permits(1),
            }
        }
    }

    /// Takes a buffer back, unless a shard in it is still in use.
    pub(crate) fn give(&self, buffer: Bytes, _permit: SemaphorePermit<'_>) {
        buffer.try_into_mut().into_iter().for_each(|buffer| self.free.give(buffer));
    }
}
