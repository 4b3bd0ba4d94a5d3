//! Admits only requests that come from the console's own pages, and sets the browser's policies.
//!
//! The token is part of the path, because browsers share cookies between the ports of a host.

use crate::monitor::http::is_loopback;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use farshore_core::host::random;
use farshore_core::host::real::OsEntropy;
use farshore_core::id::hex;
use subtle::ConstantTimeEq;

const CONTENT_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Headers of every response.
const POLICIES: [(&str, &str); 6] = [
    ("content-security-policy", CONTENT_POLICY),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, browsers would send `Origin: null` with our own forms.
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cache-control", "no-store"),
];

#[derive(Clone)]
pub struct Guard {
    token: String,
}

/// Why a request is not served.
pub enum Refusal {
    Forbidden(&'static str),
    /// The path is the token without a slash, where relative links would not work.
    MovedTo(String),
}

impl Guard {
    pub fn new() -> Self {
        Guard { token: hex(&random::<16>(&OsEntropy)) }
    }

    pub fn token(&self) -> &str {
        &self.token
    }

    /// Returns the path below the token.
    pub fn admit(&self, request: &Request) -> Result<String, Refusal> {
        let headers = request.headers();
        // A web page can point its own name at loopback. Any port is accepted, for `ssh -L`.
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let Some(host) = host.filter(|host| is_loopback(host)) else {
            return Err(Refusal::Forbidden("The Host header must be localhost or a loopback address."));
        };
        if headers.get_all(header::ORIGIN).iter().any(|origin| *origin != format!("http://{host}")) {
            return Err(Refusal::Forbidden("Requests from another origin are refused."));
        }
        let mut parts = request.uri().path().splitn(3, '/').skip(1);
        if !bool::from(parts.next().unwrap_or_default().as_bytes().ct_eq(self.token.as_bytes())) {
            return Err(Refusal::Forbidden(
                "The token is missing or wrong. Open the URL that `farshore ui` printed.",
            ));
        }
        parts.next().map(String::from).ok_or_else(|| Refusal::MovedTo(format!("/{}/", self.token)))
    }
}

impl From<Refusal> for Response {
    fn from(refusal: Refusal) -> Response {
        match refusal {
            Refusal::Forbidden(why) => (StatusCode::FORBIDDEN, format!("{why}\n")).into_response(),
            Refusal::MovedTo(path) => (StatusCode::SEE_OTHER, [(header::LOCATION, path)]).into_response(),
        }
    }
}

pub fn with_policies(mut response: Response) -> Response {
    for (name, value) in POLICIES {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
