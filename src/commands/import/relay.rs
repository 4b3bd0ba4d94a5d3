//! Shows restic's standard error as it is written. restic retries a request for up to 15 minutes,
//! and says why only there.

use crate::args::Global;
use crate::output::progress::Meter;
use crate::output::terminal::{sanitize, warn};
use farshore_client::progress::{Event, Progress};
use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::ChildStderr;

/// Lines that an error quotes.
const ERROR_LINES_MAX: usize = 3;
/// A longer line is split.
const LINE_BYTES_MAX: u64 = 4_096;

/// Prints restic's messages as warnings.
pub struct Relay {
    global: Global,
    meter: Mutex<Weak<Meter>>,
}

impl Relay {
    pub fn new(global: &Global) -> Self {
        Relay { global: global.clone(), meter: Mutex::default() }
    }

    /// Prints through a meter while it exists, because its bar would overwrite the lines.
    pub fn attach(&self, meter: &Arc<Meter>) {
        *self.meter.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(meter);
    }

    /// Prints each line until the stream ends. Returns the last ones, joined.
    pub async fn forward(&self, stderr: ChildStderr) -> io::Result<String> {
        let mut stderr = BufReader::new(stderr);
        let mut bytes = Vec::new();
        let mut last = Vec::new();
        while (&mut stderr).take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes).await? > 0 {
            let line = sanitize(String::from_utf8_lossy(&bytes).trim());
            bytes.clear();
            if !line.is_empty() {
                self.print(&format!("restic: {line}"));
                last.push(line);
                last.drain(..last.len().saturating_sub(ERROR_LINES_MAX));
            }
        }
        Ok(last.join("; "))
    }

    fn print(&self, text: &str) {
        match self.meter.lock().unwrap_or_else(PoisonError::into_inner).upgrade() {
            Some(meter) if !self.global.quiet => meter.event(Event::Notice { text }),
            _ => warn(&self.global, text),
        }
    }
}
