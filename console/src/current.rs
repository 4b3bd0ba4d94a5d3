//! Gives each request its [`Console`]. A new one follows a setup, and a time in which nobody has looked.

use crate::args::Global;
use crate::console::Console;
use crate::exit::Exit;
use crate::input::holds;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// After this time without a request, the service lets the cluster stop.
const DISCONNECT_AFTER: Duration = Duration::from_secs(20);
/// After this time, it also forgets the passphrase and the keys that were typed.
const FORGET_AFTER: Duration = Duration::from_secs(30 * 60);
const POLL: Duration = Duration::from_secs(5);

/// The console, and when it was last in use.
pub(crate) struct Current(Mutex<(Arc<Console>, Instant)>);

impl Current {
    pub(crate) fn new(global: &Global) -> Result<Self, Exit> {
        Ok(Current(Mutex::new((Arc::new(Console::new(global)?), Instant::now()))))
    }

    pub(crate) async fn get(&self) -> Arc<Console> {
        let (console, used_at) = &mut *self.0.lock().await;
        let was_idle = std::mem::replace(used_at, Instant::now()).elapsed() >= DISCONNECT_AFTER;
        // A terminal may have set the machine up meanwhile.
        if (was_idle && !console.is_connected()) || console.is_outdated() || !console.is_set_up() {
            *console = Arc::new(console.disconnected());
        }
        console.clone()
    }

    pub(crate) async fn release_when_idle(self: Arc<Self>) {
        let mut released = None;
        loop {
            sleep(POLL).await;
            let (console, used_at) = &mut *self.0.lock().await;
            if Arc::strong_count(console) > 1 || console.tasks.is_busy() {
                *used_at = Instant::now();
            }
            if used_at.elapsed() >= FORGET_AFTER {
                console.typed.send_replace(Default::default());
            }
            if used_at.elapsed() >= DISCONNECT_AFTER && released.replace(*used_at) != Some(*used_at) {
                *console = Arc::new(console.disconnected());
                holds::clear().await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
