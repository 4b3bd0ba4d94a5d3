//! Clients that all users in a process share, for as long as one of them holds it.

use std::sync::{Arc, Mutex, Weak};
use tokio::runtime::{Handle, Id};

/// A connection belongs to the runtime that opened it.
type Key = (Option<Id>, String);

pub(crate) struct Shared<T>(Mutex<Vec<(Key, Weak<T>)>>);

impl<T> Shared<T> {
    pub(crate) const fn new() -> Self {
        Shared(Mutex::new(Vec::new()))
    }

    /// The client with these `settings`.
    pub(crate) fn get_or_create<E>(
        &self,
        settings: String,
        create: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let key = (Handle::try_current().ok().map(|runtime| runtime.id()), settings);
        let mut all = self.0.lock().expect("lock poisoned");
        all.retain(|(_, client)| client.strong_count() > 0);
        match all.iter().filter(|(other, _)| *other == key).find_map(|(_, client)| client.upgrade()) {
            Some(client) => Ok(client),
            None => create().map(Arc::new).inspect(|client| all.push((key, Arc::downgrade(client)))),
        }
    }
}
