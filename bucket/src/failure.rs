//! Why a request failed. `object_store` keeps its own causes private, so the HTTP layer returns the
//! ones that matter as typed errors.

use http::StatusCode;
use object_store::client::{HttpError, HttpErrorKind, HttpResponse};
use std::borrow::Cow;
use std::error::Error;
use std::fmt;
use std::io::{self, ErrorKind};

/// Characters of a server's error that are shown.
const ERROR_CHARS_MAX: usize = 400;

/// A response that is no success.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub status: StatusCode,
    pub body: String,
}

impl Answer {
    /// The text of an element of the XML body.
    pub(crate) fn element(&self, name: &str) -> Option<&str> {
        element(&self.body, name)
    }

    /// Backblaze B2 and Garage say so only in their messages.
    fn says_full(&self) -> bool {
        let message = self.element("Message").unwrap_or_default().to_lowercase();
        self.status == StatusCode::INSUFFICIENT_STORAGE
            || matches!(
                self.element("Code"),
                Some("QuotaExceeded" | "XMinioStorageFull" | "XMinioAdminBucketQuotaExceeded")
            )
            || ["storage cap exceeded", "quota is reached"].iter().any(|words| message.contains(words))
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the server answered {}", self.status)?;
        ["Code", "Message"]
            .into_iter()
            .filter_map(|name| self.element(name))
            .try_for_each(|text| write!(f, ": {}", unescaped(text)))
    }
}

impl Error for Answer {}

pub(crate) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

fn unescaped(text: &str) -> Cow<'_, str> {
    quick_xml::escape::unescape(text).unwrap_or(text.into())
}

/// Turns the answers of a full or unavailable server into errors. Only the latter are retried.
pub(crate) fn classify(mut response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let Some(answer) = response.extensions_mut().remove::<Answer>() else { return Ok(response) };
    match (answer.status.as_u16(), answer.element("Code")) {
        _ if answer.says_full() => {
            return Err(permanent(io::Error::new(ErrorKind::StorageFull, answer)));
        }
        // The library would retry "not implemented" like every server error.
        (501, _) => *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED,
        (408 | 429 | 500.., _) | (_, Some("RequestTimeout")) => {
            return Err(HttpError::new(HttpErrorKind::Request, answer));
        }
        _ => {}
    }
    Ok(response)
}

/// An error that is not retried.
pub(crate) fn permanent(why: impl Into<Box<dyn Error + Send + Sync>>) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Unknown, why.into())
}

/// An error that is retried if its request is idempotent.
pub(crate) fn transient(why: impl Into<Box<dyn Error + Send + Sync>>) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Interrupted, why.into())
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}

/// Whether the server was unreachable or overloaded, as opposed to refusing the request.
pub fn is_unavailable(error: &(dyn Error + 'static)) -> bool {
    causes(error)
        .filter_map(|cause| cause.downcast_ref::<HttpError>())
        .any(|http| http.kind() != HttpErrorKind::Unknown)
}

/// Whether the server has said that it is overloaded, broken or full.
pub(crate) fn has_answer(error: &(dyn Error + 'static)) -> bool {
    causes(error).any(|cause| cause.is::<Answer>())
}

/// Whether a request has failed without an answer, as it does while the line is down.
pub fn is_unanswered(error: &(dyn Error + 'static)) -> bool {
    is_unavailable(error) && !has_answer(error)
}

/// Whether the server has no space left.
pub fn is_full(error: &(dyn Error + 'static)) -> bool {
    causes(error)
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|io| io.kind() == ErrorKind::StorageFull)
}

/// The root cause of an error, on one line. The library's own text starts with the whole URL, and
/// ends before the cause.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let mut text = causes(error).last().unwrap_or(error).to_string();
    if let Some(code) = element(&text, "Code") {
        text = format!(
            "the server answered {code}: {}",
            unescaped(element(&text, "Message").unwrap_or_default())
        );
    }
    if has_bad_certificate(error) {
        text += ". Name its CA, or the certificate itself if it is self-signed, in AWS_CA_BUNDLE";
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(ERROR_CHARS_MAX).collect()
}

/// Whether the server's certificate was refused.
pub fn has_bad_certificate(error: &(dyn Error + 'static)) -> bool {
    causes(error).any(is_bad_certificate)
}

/// An I/O error does not list the error that it wraps among its causes.
fn is_bad_certificate(error: &(dyn Error + 'static)) -> bool {
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(inner) => is_bad_certificate(inner),
        None => matches!(error.downcast_ref(), Some(rustls::Error::InvalidCertificate(_))),
    }
}
