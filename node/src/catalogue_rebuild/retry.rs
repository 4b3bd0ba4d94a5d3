//! Retries with exponential backoff, so that a transient failure of a node loses no data in a
//! rebuild.

use farshore_core::limits::{RECOVERY_PAUSE_MS, RECOVERY_TRIES};
use std::future::Future;
use std::time::Duration;

/// The delays between attempts. Each is twice the previous one.
pub(crate) fn backoff_delays() -> impl Iterator<Item = Duration> {
    (0..RECOVERY_TRIES - 1).map(|nth| Duration::from_millis(RECOVERY_PAUSE_MS << nth))
}

/// Makes up to [`RECOVERY_TRIES`] attempts. Returns the first success or the last error.
pub(crate) async fn with_retries<T, E, F>(mut attempt: impl FnMut() -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    for pause in backoff_delays() {
        if let Ok(done) = attempt().await {
            return Ok(done);
        }
        tokio::time::sleep(pause).await;
    }
    attempt().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn transient_failures_are_retried_and_the_last_error_is_returned() {
        let asked = Cell::new(0);
        let fails = |times: u32| {
            asked.set(0);
            let asked = &asked;
            with_retries(move || async move {
                asked.set(asked.get() + 1);
                if asked.get() > times { Ok(asked.get()) } else { Err(asked.get()) }
            })
        };
        assert_eq!(fails(0).await, Ok(1));
        assert_eq!(fails(RECOVERY_TRIES - 1).await, Ok(RECOVERY_TRIES));
        assert_eq!(fails(RECOVERY_TRIES).await, Err(RECOVERY_TRIES));
    }
}
