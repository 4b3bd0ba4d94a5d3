//! A pool of objects that are expensive to create, such as compressors. Results never depend on
//! which object a job gets.

use std::sync::{Mutex, MutexGuard};

/// An object pool. It starts empty and grows to the peak number of concurrent users.
#[derive(Debug)]
pub(crate) struct Pool<T>(Mutex<Vec<T>>);

impl<T> Pool<T> {
    /// Runs `work` with exclusive use of a pooled object, calling `make` if the pool is empty.
    pub(crate) fn lend<R>(&self, make: impl FnOnce() -> T, work: impl FnOnce(&mut T) -> R) -> R {
        let free = self.all().pop();
        let mut object = free.unwrap_or_else(make);
        let done = work(&mut object);
        self.all().push(object);
        done
    }

    /// Removes an object from the pool.
    pub(crate) fn take(&self) -> Option<T> {
        self.all().pop()
    }

    /// Adds an object to the pool.
    pub(crate) fn give(&self, object: T) {
        self.all().push(object);
    }

    fn all(&self) -> MutexGuard<'_, Vec<T>> {
        self.0.lock().expect("lock poisoned")
    }
}

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Pool(Mutex::default())
    }
}
