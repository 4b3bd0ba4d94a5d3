//! Progress as a stream: for whoever would rather ask for news than be called. Sums are kept here until somebody asks, so a
//! slow reader loses no count, and the work never waits for one.

use crate::progress::{Event, Progress};
use futures_util::stream::{BoxStream, unfold};
use futures_util::{Stream, StreamExt};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// Messages that wait to be read. Of those that find no room only the number is kept.
const MESSAGES_WAITING: usize = 1_024;
/// Sums are told at least so far apart; nobody reads faster.
const COUNTS_EVERY: Duration = Duration::from_millis(100);

/// How far the work is: sums since it began.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Counts {
    /// Files that there are to back up, as far as they have been found.
    pub files_found: u64,
    /// Their length in bytes.
    pub bytes_found: u64,
    /// Everything has been found.
    pub scan_done: bool,
    /// Files backed up, or entries restored.
    pub files_done: u64,
    /// Bytes read, taken over or written.
    pub bytes_done: u64,
    /// Entries of a restore that stay as they are, because they are right or must not be replaced.
    pub kept: u64,
    /// Entries taken away because the snapshot has none of that name, or one of another kind.
    pub removed: u64,
    /// Bytes that are new in the cluster, before coding.
    pub bytes_stored: u64,
    /// Bytes sent for them, parity included.
    pub bytes_sent: u64,
    /// Paths with a problem.
    pub problems: u64,
    /// Messages that were not told, because too many waited.
    pub untold: u64,
    /// The path begun last, as the system has it; empty before the first.
    pub path: Vec<u8>,
}

impl Counts {
    /// Adds what has happened.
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
            Event::Notice { .. } | Event::Gone { .. } => {}
        }
    }

    fn begun(&mut self, path: &[u8]) {
        self.path.clear();
        self.path.extend_from_slice(path);
    }
}

/// One piece of news.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Update {
    /// Where the work is. Takes the place of every one before it.
    Counts(Counts),
    /// A path could not be backed up or restored as it is. The work goes on.
    Problem {
        /// As the system has it.
        path: Vec<u8>,
        /// One line.
        why: String,
    },
    /// Something worth knowing that concerns no path.
    Notice(String),
}

/// News of one piece of work, a [`Stream`] that ends with it. The last [`Counts`] are always told. Dropping it does not
/// disturb the work.
pub struct Events(BoxStream<'static, Update>);

impl Events {
    /// The next piece of news; `None` once the work is over. Cancel-safe.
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

/// A watcher for a piece of work, and what it hears. The stream ends when the watcher is dropped.
pub fn events() -> (Arc<dyn Progress>, Events) {
    let (counts, counted) = watch::channel(Counts::default());
    let (messages, said) = mpsc::channel(MESSAGES_WAITING);
    let reader = Reader { said, counted, due: None };
    let stream = unfold(reader, |mut reader| async move { Some((reader.next().await?, reader)) });
    (Arc::new(Teller { counts, messages }), Events(stream.fuse().boxed()))
}

/// Dropped from the top: whoever sees no more messages to come sees the last counts.
struct Teller {
    counts: watch::Sender<Counts>,
    messages: mpsc::Sender<Update>,
}

impl Progress for Teller {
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
    said: mpsc::Receiver<Update>,
    counted: watch::Receiver<Counts>,
    /// When counts may be told again.
    due: Option<Instant>,
}

impl Reader {
    async fn next(&mut self) -> Option<Update> {
        let Reader { said, counted, due } = self;
        let changed = async {
            if let Some(due) = *due {
                sleep_until(due).await;
            }
            if counted.changed().await.is_err() {
                // The end is told by the messages, of which some may still wait.
                std::future::pending::<()>().await;
            }
        };
        let over = tokio::select! {
            biased;
            said = said.recv() => match said {
                Some(said) => return Some(said),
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
        let (teller, mut events) = events();
        for n in 0..10_000 {
            teller.event(Event::Found { bytes: 3 });
            teller.event(Event::Reading { path: format!("/{n}").as_bytes() });
            teller.event(Event::Bytes { bytes: 2 });
        }
        let seen = counts(events.next().await);
        assert_eq!((seen.files_found, seen.bytes_found, seen.bytes_done), (10_000, 30_000, 20_000));
        assert_eq!(seen.path, b"/9999");
        teller.event(Event::Bytes { bytes: 5 });
        teller.event(Event::ScanDone);
        drop(teller);
        let last = counts(events.next().await);
        assert_eq!((last.bytes_done, last.scan_done), (20_005, true), "the last sums are told");
        assert_eq!(events.next().await, None);
        assert_eq!(events.next().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn problems_are_told_at_once_and_those_without_room_are_counted() {
        let (teller, mut events) = events();
        let more = MESSAGES_WAITING as u64 + 7;
        for n in 0..more {
            teller.event(Event::Problem { path: b"/x", why: &n.to_string() });
        }
        drop(teller);
        for n in 0..MESSAGES_WAITING {
            let told = Update::Problem { path: b"/x".into(), why: n.to_string() };
            assert_eq!(events.next().await, Some(told));
        }
        let last = counts(events.next().await);
        assert_eq!((last.problems, last.untold), (more, 7));
        assert_eq!(events.next().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn sums_are_told_a_few_times_a_second_and_the_end_does_not_wait() {
        let (teller, mut events) = events();
        let began = Instant::now();
        for n in 1..=3 {
            teller.event(Event::Bytes { bytes: 1 });
            assert_eq!(counts(events.next().await).bytes_done, n);
        }
        assert_eq!(began.elapsed(), COUNTS_EVERY * 2);
        teller.event(Event::Notice { text: "now" });
        assert_eq!(events.next().await, Some(Update::Notice("now".into())));
        drop(teller);
        while events.next().await.is_some() {}
        assert_eq!(began.elapsed(), COUNTS_EVERY * 2);
    }
}
