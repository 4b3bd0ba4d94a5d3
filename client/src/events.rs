//! Progress, as a stream or as callbacks.
//!
//! Totals accumulate until they
//! are read, so a slow reader loses no count and never blocks the operation.
//!
//! ```no_run
//! # async fn example(repository: farshore_client::Repository) -> farshore_client::Result<()> {
//! use farshore_client::Backup;
//! use farshore_client::events::Update;
//!
//! let (backup, mut events) = Backup::new(&repository, ["/home/me"]).watched();
//! let watch = async {
//!     while let Some(update) = events.next().await {
//!         match update {
//!             Update::Counts(now) => println!("{} of {} bytes", now.bytes_done, now.bytes_found),
//!             Update::Problem { path, why } => eprintln!("{}: {why}", String::from_utf8_lossy(&path)),
//!             _ => {}
//!         }
//!     }
//! };
//! let (saved, ()) = tokio::join!(backup.run(), watch);
//! saved?;
//! # Ok(())
//! # }
//! ```

pub use crate::progress::{Change, Event, Progress, Silent};

use futures_util::stream::{BoxStream, unfold};
use futures_util::{Stream, StreamExt};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// Capacity of the message queue. Messages that overflow it are only counted.
const MESSAGES_WAITING: usize = 1_024;
/// Minimum interval between updates of the totals.
const COUNTS_EVERY: Duration = Duration::from_millis(100);

/// The progress of an operation, as totals since it began.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Counts {
    /// Files to back up that the scan has found so far.
    pub files_found: u64,
    /// Total size of those files in bytes.
    pub bytes_found: u64,
    /// The scan is complete, so the totals found are final.
    pub scan_done: bool,
    /// Files backed up, or entries restored.
    pub files_done: u64,
    /// Bytes read, reused or written.
    pub bytes_done: u64,
    /// Existing entries that a restore kept, because they match or must not be replaced.
    pub kept: u64,
    /// Entries deleted because the snapshot lacks them, or has them with another type.
    pub removed: u64,
    /// New bytes stored in the cluster, before erasure coding.
    pub bytes_stored: u64,
    /// Bytes uploaded, including parity.
    pub bytes_sent: u64,
    /// Number of paths with a problem.
    pub problems: u64,
    /// Messages dropped because the queue was full.
    pub untold: u64,
    /// The most recent path, as raw bytes. Empty before the first.
    pub path: Vec<u8>,
}

impl Counts {
    /// Adds an event to the totals.
    fn add(&mut self, event: &Event<'_>) {
        match event {
            Event::Found { bytes } => {
                self.files_found += 1;
                self.bytes_found = self.bytes_found.saturating_add(*bytes);
            }
            Event::ScanDone => self.scan_done = true,
            Event::Reading { path } => self.begun(path),
            Event::Bytes { bytes } => self.bytes_done += bytes,
            Event::FileDone { .. } => self.files_done += 1,
            Event::Restored { path, .. } => {
                self.files_done += 1;
                self.begun(path);
            }
            Event::Kept { .. } => self.kept += 1,
            Event::Removed { .. } => self.removed += 1,
            Event::Stored { bytes, sent, .. } => {
                self.bytes_stored += bytes;
                self.bytes_sent += sent;
            }
            Event::Problem { .. } => self.problems += 1,
            Event::Notice { .. }
            | Event::Gone { .. }
            | Event::Replaced { .. }
            | Event::Uploading { .. }
            | Event::Unavailable { .. } => {}
        }
    }

    fn begun(&mut self, path: &[u8]) {
        self.path.clear();
        self.path.extend_from_slice(path);
    }
}

/// An item of the progress stream.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Update {
    /// The current totals, which supersede all earlier ones.
    Counts(Counts),
    /// A path could not be backed up or restored correctly. The operation continues.
    Problem {
        /// The path, as raw bytes.
        path: Vec<u8>,
        /// The reason, in one line.
        why: String,
    },
    /// An informational message.
    Notice(String),
}

/// The progress of one operation, as a [`Stream`] that ends with it. The final [`Counts`] are
/// always delivered. Dropping the stream does not affect the operation.
pub struct Events(BoxStream<'static, Update>);

impl Events {
    /// Waits for the next update. Returns `None` once the operation has ended. Cancel-safe.
    pub async fn next(&mut self) -> Option<Update> {
        self.0.next().await
    }
}

impl Stream for Events {
    type Item = Update;
    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Update>> {
        self.0.as_mut().poll_next(cx)
    }
}

/// Creates a [`Progress`] sink and the stream that it feeds. The stream ends when the sink is
/// dropped.
pub fn events() -> (Arc<dyn Progress>, Events) {
    let (counts, counted) = watch::channel(Counts::default());
    let (messages, inbox) = mpsc::channel(MESSAGES_WAITING);
    let reader = Reader { inbox, counted, due: None };
    let stream = unfold(reader, |mut reader| async move { Some((reader.next().await?, reader)) });
    (Arc::new(EventSender { counts, messages }), Events(stream.fuse().boxed()))
}

/// The sending half. Field order matters: `counts` is dropped first, so the totals are final when
/// the message channel closes.
struct EventSender {
    counts: watch::Sender<Counts>,
    messages: mpsc::Sender<Update>,
}

impl Progress for EventSender {
    fn event(&self, event: Event<'_>) {
        let message = match event {
            Event::Problem { path, why } => Some(Update::Problem { path: path.into(), why: why.into() }),
            Event::Notice { text } => Some(Update::Notice(text.into())),
            _ => None,
        };
        let untold = message.is_some_and(|message| self.messages.try_send(message).is_err());
        self.counts.send_modify(|counts| {
            counts.add(&event);
            counts.untold += u64::from(untold);
        });
    }
}

struct Reader {
    inbox: mpsc::Receiver<Update>,
    counted: watch::Receiver<Counts>,
    /// The earliest time for the next update of the totals.
    due: Option<Instant>,
}

impl Reader {
    async fn next(&mut self) -> Option<Update> {
        let Reader { inbox, counted, due } = self;
        let changed = async {
            if let Some(due) = *due {
                sleep_until(due).await;
            }
            if counted.changed().await.is_err() {
                // The message channel signals the end, because messages may still be queued.
                std::future::pending::<()>().await;
            }
        };
        let over = tokio::select! {
            biased;
            message = inbox.recv() => match message {
                Some(message) => return Some(message),
                None => true,
            },
            () = changed => false,
        };
        if over {
            counted.changed().await.ok()?;
        }
        *due = Some(Instant::now() + COUNTS_EVERY);
        Some(Update::Counts(counted.borrow_and_update().clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(update: Option<Update>) -> Counts {
        let Some(Update::Counts(counts)) = update else { panic!("{update:?}") };
        counts
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_comes_late_has_lost_no_count() {
        let (sender, mut events) = events();
        for n in 0..10_000 {
            sender.event(Event::Found { bytes: 3 });
            sender.event(Event::Reading { path: format!("/{n}").as_bytes() });
            sender.event(Event::Bytes { bytes: 2 });
        }
        let seen = counts(events.next().await);
        assert_eq!((seen.files_found, seen.bytes_found, seen.bytes_done), (10_000, 30_000, 20_000));
        assert_eq!(seen.path, b"/9999");
        sender.event(Event::Bytes { bytes: 5 });
        sender.event(Event::ScanDone);
        drop(sender);
        let last = counts(events.next().await);
        assert_eq!((last.bytes_done, last.scan_done), (20_005, true), "the final totals are delivered");
        assert_eq!(events.next().await, None);
        assert_eq!(events.next().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn problems_are_delivered_at_once_and_overflow_is_counted() {
        let (sender, mut events) = events();
        let more = MESSAGES_WAITING as u64 + 7;
        for n in 0..more {
            sender.event(Event::Problem { path: b"/x", why: &n.to_string() });
        }
        drop(sender);
        for n in 0..MESSAGES_WAITING {
            let expected = Update::Problem { path: b"/x".into(), why: n.to_string() };
            assert_eq!(events.next().await, Some(expected));
        }
        let last = counts(events.next().await);
        assert_eq!((last.problems, last.untold), (more, 7));
        assert_eq!(events.next().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn totals_are_throttled_but_the_end_is_not_delayed() {
        let (sender, mut events) = events();
        let began = Instant::now();
        for n in 1..=3 {
            sender.event(Event::Bytes { bytes: 1 });
            assert_eq!(counts(events.next().await).bytes_done, n);
        }
        assert_eq!(began.elapsed(), COUNTS_EVERY * 2);
        sender.event(Event::Notice { text: "now" });
        assert_eq!(events.next().await, Some(Update::Notice("now".into())));
        drop(sender);
        while events.next().await.is_some() {}
        assert_eq!(began.elapsed(), COUNTS_EVERY * 2);
    }
}
