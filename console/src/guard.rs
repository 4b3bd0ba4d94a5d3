//! Admits only requests that come from the console's own pages, and sets the browser's policies.
//!
//! It sets no cookie, because browsers would send that to every port of the host, and so to other users' servers.
//! They keep a path, and the password of HTTP Basic authentication, to one port.

use crate::exit::Exit;
use crate::login::{self, Throttle};
use crate::monitor::http::is_loopback;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use farshore_core::host::random;
use farshore_core::host::real::OsEntropy;
use farshore_core::id::hex;
use std::sync::Arc;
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
pub(crate) enum Guard {
    /// Every path starts with this.
    Token(String),
    /// Every request has the password of the service, which also answers to these host names.
    Password { hosts: Vec<String>, throttle: Arc<Throttle> },
}

/// Why a request is not served.
pub(crate) enum Refusal {
    Forbidden(&'static str),
    NotLoggedIn,
    /// The path is the token without a slash, where relative links would not work.
    MovedTo(String),
}

impl Guard {
    pub(crate) fn with_new_token() -> Self {
        Guard::Token(hex(&random::<16>(&OsEntropy)))
    }

    pub(crate) fn with_password(hosts: &[String]) -> Result<Self, Exit> {
        let hosts = hosts.iter().map(|host| host.trim().to_lowercase()).filter(|host| !host.is_empty());
        let hosts = Vec::from_iter(hosts);
        let is_name = |host: &&String| !host.contains(['/', '*', ' ', '"']) && without_port(host) == *host;
        if let Some(wrong) = hosts.iter().find(|host| !is_name(host)) {
            return Err(Exit::failure(format!(
                "--allow-host {wrong}: give only a name, such as backup.example.org"
            )));
        }
        Ok(Guard::Password { hosts, throttle: Arc::default() })
    }

    fn is_named(&self, host: &str) -> bool {
        matches!(self, Guard::Password { hosts, .. } if hosts.contains(&without_port(host).to_lowercase()))
    }

    /// The path of the overview.
    pub(crate) fn root(&self) -> String {
        match self {
            Guard::Token(token) => format!("/{token}/"),
            Guard::Password { .. } => "/".into(),
        }
    }

    /// Returns the path below the root.
    pub(crate) async fn admit(&self, request: &Parts) -> Result<String, Refusal> {
        let headers = &request.headers;
        // A web page can point its own name at this address. Any port is accepted, for `ssh -L`.
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let Some(host) = host.filter(|host| is_loopback(host) || self.is_named(host)) else {
            return Err(Refusal::Forbidden(
                "The Host header must be localhost, a loopback address, or a name that --service was given with \
                 --allow-host or in FARSHORE_UI_HOSTS.",
            ));
        };
        let is_own = |origin: &HeaderValue| {
            *origin == format!("http://{host}") || self.is_named(host) && *origin == format!("https://{host}")
        };
        if !headers.get_all(header::ORIGIN).iter().all(is_own) {
            return Err(Refusal::Forbidden("Requests from another origin are refused."));
        }
        let token = match self {
            Guard::Token(token) => token,
            Guard::Password { throttle, .. } => return check_password(request, throttle).await,
        };
        let mut parts = request.uri.path().splitn(3, '/').skip(1);
        if !bool::from(parts.next().unwrap_or_default().as_bytes().ct_eq(token.as_bytes())) {
            return Err(Refusal::Forbidden(
                "The token is missing or wrong. Open the URL that `farshore ui` printed.",
            ));
        }
        parts.next().map(String::from).ok_or_else(|| Refusal::MovedTo(self.root()))
    }
}

/// A browser also adds the password to requests that other sites cause, so those may only link to the overview.
async fn check_password(request: &Parts, throttle: &Throttle) -> Result<String, Refusal> {
    let value = |name: &str| request.headers.get(name).map(HeaderValue::as_bytes);
    let is_link = request.method == Method::GET
        && request.uri == "/"
        && matches!(value("sec-fetch-dest"), Some(b"document"));
    if !is_link && !matches!(value("sec-fetch-site"), None | Some(b"none" | b"same-origin")) {
        return Err(Refusal::Forbidden(
            "Requests from another site are refused. Type the address, or use a bookmark.",
        ));
    }
    let given = value("authorization").ok_or(Refusal::NotLoggedIn)?;
    if !throttle.check(|| login::is_valid(given)).await {
        return Err(Refusal::NotLoggedIn);
    }
    Ok(request.uri.path().strip_prefix('/').unwrap_or_default().into())
}

fn without_port(host: &str) -> &str {
    host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name)
}

impl From<Refusal> for Response {
    fn from(refusal: Refusal) -> Response {
        match refusal {
            Refusal::Forbidden(why) => (StatusCode::FORBIDDEN, format!("{why}\n")).into_response(),
            Refusal::NotLoggedIn => {
                let text =
                    "Log in with the console's password. `farshore ui --new-password` makes a new one.\n";
                (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Basic realm=\"Farshore\"")], text)
                    .into_response()
            }
            Refusal::MovedTo(path) => (StatusCode::SEE_OTHER, [(header::LOCATION, path)]).into_response(),
        }
    }
}

pub(crate) fn with_policies(mut response: Response) -> Response {
    for (name, value) in POLICIES {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

#[tokio::test]
async fn only_a_named_host_and_its_own_origin_get_to_the_login() {
    let guard = Guard::with_password(&["Backup.example".into(), String::new()]).unwrap();
    for (host, origin, is_admitted) in [
        ("backup.example:8443", "https://backup.example:8443", true),
        ("localhost:8400", "http://localhost:8400", true),
        ("backup.example", "https://other.example", false),
        ("other.example", "https://other.example", false),
        ("", "http://", false),
    ] {
        let request = axum::http::Request::get("/").header("host", host).header("origin", origin).body(());
        let refusal = guard.admit(&request.unwrap().into_parts().0).await;
        assert_eq!(matches!(refusal, Err(Refusal::NotLoggedIn)), is_admitted, "{host} {origin}");
    }
    for wrong in ["https://a.example", "a.example:443", "*"] {
        assert!(Guard::with_password(&[wrong.into()]).is_err(), "{wrong}");
    }
}
