//! The executor for hyper's tasks, on both client and server. It keeps them in the task scope of
//! the node or client that owns the connection.

use farshore_core::host::task;
use std::future::Future;

/// Spawns through `host::task`, so that a simulated crash also ends connection and stream tasks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scoped;

impl<F> hyper::rt::Executor<F> for Scoped
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, future: F) {
        drop(task::spawn(future));
    }
}
