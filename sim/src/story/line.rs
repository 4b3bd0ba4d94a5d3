//! The line between a machine and all its buckets.

use farshore_core::transfer::{Direction, Meter};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Transfers take turns after this many bytes, and so share the rate evenly.
const TURN_BYTES: u64 = 16 << 10;

/// What has crossed a line. A cancelled transfer counts as far as it got.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    pub requests: u64,
    pub bytes_up: u64,
    pub bytes_down: u64,
}

/// A line with the same rate in both directions.
pub struct Line {
    bits_per_sec: u64,
    latency: Duration,
    /// When the uplink and the downlink are free again.
    free_at: [Mutex<Instant>; 2],
    traffic: Mutex<Traffic>,
    is_down: AtomicBool,
}

impl Line {
    pub fn new(mbit_per_sec: u64, latency: Duration) -> Self {
        let free_at = [Instant::now(); 2].map(Mutex::new);
        Line {
            bits_per_sec: mbit_per_sec * 1_000_000,
            latency,
            free_at,
            traffic: Mutex::default(),
            is_down: false.into(),
        }
    }

    /// The traffic since the last call.
    pub fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut self.traffic.lock().unwrap())
    }

    /// While it is down, transfers end early.
    pub fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::Relaxed);
    }

    pub fn is_down(&self) -> bool {
        self.is_down.load(Ordering::Relaxed)
    }

    /// Sends a request with a body of this length, and waits for the start of its response.
    pub async fn request(&self, bytes: u64) {
        self.traffic.lock().unwrap().requests += 1;
        self.transfer(Direction::Up, bytes, None).await;
        sleep(self.latency).await;
    }

    /// Receives the body of a response, which may first cross the server's own line.
    pub async fn receive(&self, bytes: u64, of_server: Option<&Line>) {
        self.transfer(Direction::Down, bytes, of_server).await;
    }

    async fn transfer(&self, direction: Direction, bytes: u64, of_server: Option<&Line>) {
        // Timers have a resolution of a millisecond.
        let turn_max = TURN_BYTES.max(self.bits_per_sec / 4_000);
        for sent in (0..bytes).step_by(turn_max as usize).take_while(|_| !self.is_down()) {
            let turn = turn_max.min(bytes - sent);
            for line in of_server.into_iter().chain([self]) {
                sleep_until(line.reserve(direction, turn)).await;
            }
            Meter::current().advance(direction, turn).await;
        }
    }

    /// Returns when these bytes will have crossed.
    fn reserve(&self, direction: Direction, bytes: u64) -> Instant {
        let is_down = direction == Direction::Down;
        let mut traffic = self.traffic.lock().unwrap();
        *if is_down { &mut traffic.bytes_down } else { &mut traffic.bytes_up } += bytes;
        let mut free_at = self.free_at[usize::from(is_down)].lock().unwrap();
        *free_at =
            Instant::now().max(*free_at) + Duration::from_nanos(bytes * 8_000_000_000 / self.bits_per_sec);
        *free_at
    }
}

#[tokio::test(start_paused = true)]
async fn transfers_share_the_rate_of_their_direction() {
    let line = Line::new(8, Duration::from_secs(1));
    let began = Instant::now();
    let upload = async |bytes| {
        line.request(bytes).await;
        began.elapsed().as_secs_f64().round()
    };
    assert_eq!(
        tokio::join!(upload(5_000_000), upload(1_000_000), line.receive(3_000_000, None)),
        (7.0, 3.0, ())
    );
    assert_eq!(line.take_traffic(), Traffic { requests: 2, bytes_up: 6_000_000, bytes_down: 3_000_000 });
}
