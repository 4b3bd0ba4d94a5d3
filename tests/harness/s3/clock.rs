//! The clock of a mock server. Locks end when the test says so, however slowly it runs.

use jiff::{SignedDuration, Timestamp};
use std::sync::{Arc, Mutex};

/// A clock that stands still until it is advanced. Its clones show the same time.
#[derive(Clone)]
pub struct Clock(Arc<Mutex<Timestamp>>);

impl Default for Clock {
    /// Starts an hour ago, because `--as-of` refuses a time in this machine's future.
    fn default() -> Self {
        Clock(Arc::new(Mutex::new(Timestamp::now() - SignedDuration::from_hours(1))))
    }
}

impl Clock {
    pub fn now(&self) -> Timestamp {
        *self.0.lock().unwrap()
    }

    pub fn advance(&self, by: impl TryInto<SignedDuration, Error: std::fmt::Debug>) {
        *self.0.lock().unwrap() += by.try_into().unwrap();
    }
}
