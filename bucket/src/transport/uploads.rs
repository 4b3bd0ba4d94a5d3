//! Repeats a large upload. The library's time for retries starts with the first byte, so it would not repeat a
//! slow one. A fast one that the server fails it would send dozens of times.

use super::sigv4;
use crate::failure::{has_answer, permanent};
use farshore_core::limits::BUCKET_RETRY_MS;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const RETRY_FOR: Duration = Duration::from_millis(BUCKET_RETRY_MS);
/// Each further pause is three times as long.
const FIRST_PAUSE: Duration = Duration::from_millis(600);
/// An upload is repeated this often, however long each attempt takes.
const REPEATS_MIN: u32 = 2;

/// The request must be idempotent. One that has timed out has made no progress, and is not repeated.
pub(super) async fn send<F: Future<Output = Result<HttpResponse, HttpError>>>(
    mut request: HttpRequest,
    attempt: impl Fn(HttpRequest) -> F,
) -> Result<HttpResponse, HttpError> {
    let began = Instant::now();
    let mut result = attempt(request.clone()).await;
    let failed = Instant::now();
    let mut repeats = 0;
    while let Err(error) = &result
        && !matches!(error.kind(), HttpErrorKind::Unknown | HttpErrorKind::Timeout)
        && (failed - began > RETRY_FOR / 4 || has_answer(error))
    {
        if repeats >= REPEATS_MIN && failed.elapsed() >= RETRY_FOR {
            return result.map_err(permanent);
        }
        sleep((FIRST_PAUSE * 3u32.pow(repeats)).min(RETRY_FOR / 2)).await;
        sigv4::redate(&mut request)?;
        result = attempt(request.clone()).await;
        repeats += 1;
    }
    result
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn an_upload_that_the_server_keeps_failing_is_sent_six_times() {
    let sent = std::cell::Cell::new(0);
    let attempt = |_| async {
        sent.set(sent.get() + 1);
        let answer = crate::failure::Answer { status: http::StatusCode::BAD_GATEWAY, body: String::new() };
        Err(HttpError::new(HttpErrorKind::Request, answer))
    };
    let error = send(HttpRequest::new(Vec::new().into()), attempt).await.unwrap_err();
    assert_eq!((sent.get(), error.kind(), has_answer(&error)), (6, HttpErrorKind::Unknown, true));
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn the_time_for_retries_starts_at_the_first_failure() {
    // The seconds that each failed attempt takes, and whether one more follows.
    for (failures, succeeds) in
        [(&[48, 48][..], true), (&[600, 0, 0, 0, 0], true), (&[48; 3], false), (&[1], false)]
    {
        let left = std::cell::RefCell::new(failures.iter());
        let attempt = |_| async {
            let Some(seconds) = left.borrow_mut().next() else {
                return Ok(HttpResponse::new(String::new().into()));
            };
            sleep(Duration::from_secs(*seconds)).await;
            Err(crate::failure::transient("503"))
        };
        assert_eq!(
            send(HttpRequest::new(Vec::new().into()), attempt).await.is_ok(),
            succeeds,
            "{failures:?}"
        );
    }
}
