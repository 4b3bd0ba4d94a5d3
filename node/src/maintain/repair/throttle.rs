//! Gives clients priority over repair. While a node serves clients, it pauses after each rebuilt or
//! relayed piece for as long as the piece took.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Longest single pause; the clients may have finished by then.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Counts the client transfers in progress.
#[derive(Default)]
pub struct Foreground(AtomicUsize);

/// A guard that counts as one client transfer until it is dropped.
pub(crate) struct Served(Arc<Foreground>);

impl Foreground {
    /// Registers a client transfer.
    pub(crate) fn serve(self: &Arc<Self>) -> Served {
        self.0.fetch_add(1, Ordering::Relaxed);
        Served(self.clone())
    }

    /// Whether any client transfer is in progress.
    fn is_busy(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// Pauses background work after a piece that lasted `took`, if clients are being served.
    /// Cancel-safe.
    pub(crate) async fn yield_to_clients(&self, took: Duration) {
        if self.is_busy() {
            tokio::time::sleep(took.min(PAUSE_MAX)).await;
        }
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn work_pauses_while_a_client_is_served_and_only_then() {
        let foreground = Arc::new(Foreground::default());
        let pause = async |took| {
            let begun = Instant::now();
            foreground.yield_to_clients(Duration::from_millis(took)).await;
            begun.elapsed().as_millis() as u64
        };
        assert_eq!(pause(300).await, 0);
        let one = foreground.serve();
        let two = foreground.serve();
        drop(one);
        assert_eq!((pause(300).await, pause(60_000).await), (300, 500));
        drop(two);
        assert_eq!(pause(300).await, 0);
    }
}
