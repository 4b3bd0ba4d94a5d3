//! Runs a part of a pipeline in a task of its own, so that it can use another thread.

use farshore_core::host::task;
use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;
use tracing::Instrument;

/// Starts the future now. Dropping the result cancels it, and a panic passes to the caller.
pub(crate) fn spawned<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<'static, T> {
    let mut task = AbortOnDrop(task::spawn(future.in_current_span()));
    Box::pin(async move {
        match task.handle().await.map_err(|error| error.try_into_panic()) {
            Ok(value) => value,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and drops the caller next.
            Err(Err(_)) => std::future::pending().await,
        }
    })
}

struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> AbortOnDrop<T> {
    fn handle(&mut self) -> &mut JoinHandle<T> {
        &mut self.0
    }
}

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
