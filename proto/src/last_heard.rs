//! Records when the last byte arrived on a connection. Messages show progress only once they are
//! complete, which takes too long on a slow link to tell it from a cut one.

use async_trait::async_trait;
use farshore_core::host::{ByteStream, Listener, Net};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// A network that records the time of the last read on any connection that it dialled.
pub(crate) struct LastHeard {
    net: Arc<dyn Net>,
    at: Arc<Mutex<Instant>>,
}

impl LastHeard {
    pub(crate) fn new(net: Arc<dyn Net>) -> Arc<Self> {
        Arc::new(LastHeard { net, at: Arc::new(Mutex::new(Instant::now())) })
    }

    /// The time of the last read, or of creation if there was none.
    pub(crate) fn at(&self) -> Instant {
        *self.at.lock().expect("lock poisoned")
    }
}

#[async_trait]
impl Net for LastHeard {
    async fn dial(&self, addr: &str) -> io::Result<Box<dyn ByteStream>> {
        Ok(Box::new(Stream { inner: self.net.dial(addr).await?, heard: self.at.clone() }))
    }
    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.net.listen(addr).await
    }
}

struct Stream {
    inner: Box<dyn ByteStream>,
    heard: Arc<Mutex<Instant>>,
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.inner).poll_read(cx, buffer);
        if matches!(read, Poll::Ready(Ok(()))) {
            *self.heard.lock().expect("lock poisoned") = Instant::now();
        }
        read
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, parts)
    }
    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
