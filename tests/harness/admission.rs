//! Limits how many tests run real clusters at once. More would starve each other's elections.

use std::cell::OnceCell;
use std::sync::{Condvar, Mutex};

/// A cluster mostly waits, so one would leave its core idle.
const TESTS_PER_CORE: usize = 3;

static ADMITTED: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

struct Permit;

impl Permit {
    fn acquire() -> Self {
        let most = TESTS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
        *RELEASED.wait_while(ADMITTED.lock().unwrap(), |admitted| *admitted >= most).unwrap() += 1;
        Permit
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *ADMITTED.lock().unwrap() -= 1;
        RELEASED.notify_one();
    }
}

/// Waits until the calling test may run clusters, which it then may until it ends. Every fixture calls this.
pub fn admit() {
    thread_local!(static PERMIT: OnceCell<Permit> = const { OnceCell::new() });
    // Only a test's own thread has a name. One that it spawns must not wait for a second permit.
    if std::thread::current().name().is_some() {
        PERMIT.with(|permit| _ = permit.get_or_init(Permit::acquire));
    }
}
