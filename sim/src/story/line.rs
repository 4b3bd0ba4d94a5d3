//! The line between a machine and all its buckets.

use std::sync::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Transfers take turns after this many bytes, and so share the rate evenly.
const TURN_BYTES: u64 = 64 << 10;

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
}

impl Line {
    pub fn new(mbit_per_sec: u64, latency: Duration) -> Self {
        let free_at = [Instant::now(); 2].map(Mutex::new);
        Line { bits_per_sec: mbit_per_sec * 1_000_000, latency, free_at, traffic: Mutex::default() }
    }

    /// The traffic since the last call.
    pub fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut self.traffic.lock().unwrap())
    }

    /// Sends a request with a body of this length, and waits for the start of its response.
    pub async fn request(&self, bytes: u64) {
        self.traffic.lock().unwrap().requests += 1;
        self.transfer(&self.free_at[0], bytes, |traffic| &mut traffic.bytes_up).await;
        sleep(self.latency).await;
    }

    /// Receives the body of a response.
    pub async fn receive(&self, bytes: u64) {
        self.transfer(&self.free_at[1], bytes, |traffic| &mut traffic.bytes_down).await;
    }

    async fn transfer(&self, free_at: &Mutex<Instant>, bytes: u64, counter: fn(&mut Traffic) -> &mut u64) {
        for sent in (0..bytes).step_by(TURN_BYTES as usize) {
            let turn = TURN_BYTES.min(bytes - sent);
            *counter(&mut self.traffic.lock().unwrap()) += turn;
            let end = {
                let mut free_at = free_at.lock().unwrap();
                *free_at = Instant::now().max(*free_at)
                    + Duration::from_nanos(turn * 8_000_000_000 / self.bits_per_sec);
                *free_at
            };
            sleep_until(end).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn transfers_share_the_rate_of_their_direction() {
    let (line, began) = (Line::new(8, Duration::from_secs(1)), Instant::now());
    let upload = async |bytes| {
        line.request(bytes).await;
        began.elapsed().as_secs_f64().round()
    };
    assert_eq!(tokio::join!(upload(5_000_000), upload(1_000_000), line.receive(3_000_000)), (7.0, 3.0, ()));
    assert_eq!(line.take_traffic(), Traffic { requests: 2, bytes_up: 6_000_000, bytes_down: 3_000_000 });
}
