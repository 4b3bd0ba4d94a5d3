//! A network and a clock for tests on virtual time.
//!
//! A test with `start_paused = true` advances tokio's clock only while every task waits for a timer and no
//! blocking job runs. Real disks and the compute pool thus take no time, however slow the machine is. A
//! socket would be taken for idle, so such a test uses [`MemoryNet`].

use crate::host::real::SystemClock;
use crate::host::{ByteStream, Listener, Net, WallClock};
use async_trait::async_trait;
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The limit of a test's waits on the real clock. It only ends a test that hangs.
pub const HANG_LIMIT: Duration = Duration::from_secs(300);

type Accepted = (Box<dyn ByteStream>, String);

/// Streams between the tasks of one test.
#[derive(Default)]
pub struct MemoryNet(Mutex<BTreeMap<String, mpsc::UnboundedSender<Accepted>>>);

#[async_trait]
impl Net for MemoryNet {
    async fn dial(&self, addr: &str) -> io::Result<Box<dyn ByteStream>> {
        let refused = || io::Error::new(io::ErrorKind::ConnectionRefused, "no listener");
        let (near, far) = tokio::io::duplex(64 << 10);
        let listener = self.0.lock().expect("lock poisoned").get(addr).cloned().ok_or_else(refused)?;
        listener.send((Box::new(far), "test".into())).map_err(|_| refused())?;
        Ok(Box::new(near))
    }

    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        let (send, accepted) = mpsc::unbounded_channel();
        self.0.lock().expect("lock poisoned").insert(addr.into(), send);
        Ok(Box::new(MemoryListener { accepted, addr: addr.into() }))
    }
}

struct MemoryListener {
    accepted: mpsc::UnboundedReceiver<Accepted>,
    addr: String,
}

#[async_trait]
impl Listener for MemoryListener {
    async fn accept(&mut self) -> io::Result<Accepted> {
        self.accepted.recv().await.ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }

    fn local_addr(&self) -> String {
        self.addr.clone()
    }
}

/// A wall clock that starts at the real time, and then follows tokio's clock.
#[derive(Clone, Copy)]
pub struct VirtualClock {
    started: Instant,
    started_ms: u64,
}

impl Default for VirtualClock {
    fn default() -> Self {
        VirtualClock { started: Instant::now(), started_ms: SystemClock.now_ms() }
    }
}

impl WallClock for VirtualClock {
    fn now_ms(&self) -> u64 {
        self.started_ms + self.started.elapsed().as_millis() as u64
    }
}
