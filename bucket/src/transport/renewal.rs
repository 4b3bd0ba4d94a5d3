//! Replaces a token that the server refuses. The library keeps one until it has expired by a clock that
//! stands still while the machine sleeps.

use super::{header, parameter};
use crate::failure::permanent;
use futures_util::future::BoxFuture;
use http::header::AUTHORIZATION;
use object_store::aws::AwsCredentialProvider;
use object_store::azure::{AzureCredential, AzureCredentialProvider};
use object_store::client::{HttpError, HttpRequest, HttpResponse};
use object_store::gcp::GcpCredentialProvider;
use std::fmt;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The least time between two renewals.
const PAUSE: Duration = Duration::from_secs(30);

/// A source of tokens, which caches them.
#[derive(Clone)]
pub(crate) enum Tokens {
    S3(AwsCredentialProvider),
    Azure(AzureCredentialProvider),
    Google(GcpCredentialProvider),
}

/// Creates a source with an empty cache.
type Obtain = Box<dyn Fn() -> BoxFuture<'static, Option<Tokens>> + Send + Sync>;

#[derive(Default)]
pub(crate) struct Renewal {
    obtain: Option<Obtain>,
    /// When the last renewal ended, and the source that replaces the library's. Held during a renewal.
    last: Mutex<(Option<Instant>, Option<Tokens>)>,
}

impl Renewal {
    pub(crate) fn new(obtain: Obtain) -> Self {
        Renewal { obtain: Some(obtain), ..Renewal::default() }
    }

    /// Returns whether there is a newer token than that of a request which began at this time.
    pub(super) async fn renew(&self, began: Instant) -> bool {
        let (renewed, tokens) = &mut *self.last.lock().await;
        if let Some(obtain) = self.obtain.as_ref()
            && renewed.is_none_or(|at| at.elapsed() >= PAUSE)
        {
            *tokens = obtain().await;
            *renewed = Some(Instant::now());
        }
        tokens.is_some() && *renewed >= Some(began)
    }

    /// Gives a request the renewed bearer token. For S3, returns the credentials to sign it with instead.
    pub(super) async fn apply(
        &self,
        request: &mut HttpRequest,
    ) -> Result<Option<AwsCredentialProvider>, HttpError> {
        let tokens = self.last.lock().await.1.clone();
        let token = match tokens {
            Some(Tokens::S3(source)) => return Ok(Some(source)),
            Some(Tokens::Google(source)) if has_bearer(request) => {
                source.get_credential().await.map_err(permanent)?.bearer.clone()
            }
            Some(Tokens::Azure(source)) if has_bearer(request) => {
                match &*source.get_credential().await.map_err(permanent)? {
                    AzureCredential::BearerToken(token) => token.clone(),
                    _ => return Ok(None),
                }
            }
            _ => return Ok(None),
        };
        request.headers_mut().insert(AUTHORIZATION, format!("Bearer {token}").parse().map_err(permanent)?);
        Ok(None)
    }
}

/// Whether the request's token may be why it has failed.
pub(super) fn may_have_expired(request: &HttpRequest, response: &HttpResponse) -> bool {
    let has_session = request.headers().contains_key("x-amz-security-token")
        || parameter(request, "X-Amz-Security-Token").is_some();
    match response.status().as_u16() {
        400 => has_session,
        401 => has_session || has_bearer(request),
        // An upload is not sent twice for what is most likely a missing right.
        403 => has_session && request.method().is_safe(),
        _ => false,
    }
}

fn has_bearer(request: &HttpRequest) -> bool {
    header(request.headers(), "authorization").is_some_and(|value| value.starts_with("Bearer "))
}

impl fmt::Debug for Renewal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Renewal")
    }
}
