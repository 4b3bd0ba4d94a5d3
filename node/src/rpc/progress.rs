//! Streaming replies for long operations. A task sends progress messages and ends with the result.
//! It is cancelled when the caller disconnects.

use farshore_core::host::task::Owned;
use farshore_core::limits::STATUS_CONFIRM_MS;
use farshore_proto::status::ApiError;
use futures_util::stream::{self, Stream};
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::{Response, Status, Streaming};

/// The stream of replies that the caller reads.
pub(crate) type ReplyStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Progress messages buffered for a slow caller.
const QUEUED_MAX: usize = 4;

/// Sends progress messages to the caller.
pub(crate) struct ProgressSender<T>(mpsc::Sender<Result<T, Status>>);

impl<T> ProgressSender<T> {
    /// Sends a progress message, or drops it if the buffer is full. The final result is never
    /// dropped.
    pub(crate) fn progress(&self, message: T) {
        let _ = self.0.try_send(Ok(message));
    }
}

/// Runs `operation` in its own task and streams its progress and result.
pub(crate) fn spawn_stream<T, F>(operation: impl FnOnce(ProgressSender<T>) -> F) -> ReplyStream<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T, ApiError>> + Send + 'static,
{
    let (send, receive) = mpsc::channel(QUEUED_MAX);
    let running = operation(ProgressSender(send.clone()));
    let task = Owned::spawn(async move {
        let last = running.await.map_err(Status::from);
        // Sending fails only if the caller has disconnected.
        let _ = send.send(last).await;
    });
    Box::pin(stream::unfold((receive, task), |(mut receive, task)| async move {
        let next = receive.recv().await?;
        Some((next, (receive, task)))
    }))
}

/// Returns the stream of a call forwarded to another node, if it opens in time.
pub(crate) async fn forward_stream<T: Send + 'static>(
    call: impl Future<Output = Result<Response<Streaming<T>>, Status>>,
) -> Option<ReplyStream<T>> {
    match tokio::time::timeout(Duration::from_millis(STATUS_CONFIRM_MS * 2), call).await {
        Ok(Ok(replies)) => Some(Box::pin(replies.into_inner())),
        Ok(Err(status)) => {
            tracing::debug!(error = %status, "ask the leader");
            None
        }
        Err(_) => None,
    }
}
