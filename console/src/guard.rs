//! Admits only requests that come from the console's own pages, and sets the browser's policies.
//!
//! It sets no cookie, because browsers would send that to every port of the host, and so to other users' servers.
//! They keep a path, and the password of HTTP Basic authentication, to one port.

use crate::login;
use crate::monitor::http::is_loopback;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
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
pub enum Guard {
    /// Every path starts with this.
    Token(String),
    /// Every request has the password of the service.
    Password,
}

/// Why a request is not served.
pub enum Refusal {
    Forbidden(&'static str),
    NotLoggedIn,
    /// The path is the token without a slash, where relative links would not work.
    MovedTo(String),
}

impl Guard {
    pub fn with_new_token() -> Self {
        Guard::Token(hex(&random::<16>(&OsEntropy)))
    }

    /// The path of the overview.
    pub fn root(&self) -> String {
        match self {
            Guard::Token(token) => format!("/{token}/"),
            Guard::Password => "/".into(),
        }
    }

    /// Returns the path below the root.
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
        let Guard::Token(token) = self else { return check_password(request) };
        let mut parts = request.uri().path().splitn(3, '/').skip(1);
        if !bool::from(parts.next().unwrap_or_default().as_bytes().ct_eq(token.as_bytes())) {
            return Err(Refusal::Forbidden(
                "The token is missing or wrong. Open the URL that `farshore ui` printed.",
            ));
        }
        parts.next().map(String::from).ok_or_else(|| Refusal::MovedTo(self.root()))
    }
}

/// A browser also adds the password to requests that other sites cause, so those may only link to the overview.
fn check_password(request: &Request) -> Result<String, Refusal> {
    let value = |name: &str| request.headers().get(name).map(HeaderValue::as_bytes);
    let is_link = request.method() == Method::GET
        && request.uri() == "/"
        && matches!(value("sec-fetch-dest"), Some(b"document"));
    if !is_link && !matches!(value("sec-fetch-site"), None | Some(b"none" | b"same-origin")) {
        return Err(Refusal::Forbidden(
            "Requests from another site are refused. Type the address, or use a bookmark.",
        ));
    } else if !value("authorization").is_some_and(login::is_valid) {
        return Err(Refusal::NotLoggedIn);
    }
    Ok(request.uri().path().strip_prefix('/').unwrap_or_default().into())
}

impl From<Refusal> for Response {
    fn from(refusal: Refusal) -> Response {
        match refusal {
            Refusal::Forbidden(why) => (StatusCode::FORBIDDEN, format!("{why}\n")).into_response(),
            Refusal::NotLoggedIn => {
                let text = "Log in with the console's password. `farshore ui --install` makes a new one.\n";
                (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Basic realm=\"Farshore\"")], text)
                    .into_response()
            }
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
