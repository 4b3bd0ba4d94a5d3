//! The address of an export: `nbd://HOST[:PORT]/EXPORT` or `nbd+unix:///EXPORT?socket=PATH`.
#![expect(clippy::disallowed_methods, reason = "an NBD server is outside the simulated cluster")]

use crate::error::{Error, Result};
use farshore_core::host::ByteStream;
use farshore_core::os;
use percent_encoding::percent_decode_str;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::str::FromStr;
use std::{fmt, io};
use tokio::net::TcpStream;

const DEFAULT_PORT: u16 = 10_809;

/// An export of an NBD server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NbdUrl {
    server: Server,
    /// The export's name, which may be empty.
    pub export: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Server {
    Tcp(String),
    Unix(PathBuf),
}

impl NbdUrl {
    /// The server's Unix socket, if it has one.
    pub(crate) fn socket(&self) -> Option<&PathBuf> {
        if let Server::Unix(socket) = &self.server { Some(socket) } else { None }
    }

    /// Whether a text is meant as such a URL, even if it is not a valid one.
    pub fn is_url(text: impl AsRef<OsStr>) -> bool {
        let text = text.as_ref().to_string_lossy().trim_start().to_ascii_lowercase();
        let scheme = text.split_once(":/").map(|(scheme, _)| scheme.split('+').next());
        matches!(scheme, Some(Some("nbd" | "nbds"))) || text.starts_with("nbd:unix:")
    }

    pub(crate) fn unix(socket: PathBuf, export: String) -> Self {
        NbdUrl { server: Server::Unix(socket), export }
    }

    /// The server's socket path, or its host and port.
    pub(crate) fn address(&self) -> String {
        match &self.server {
            Server::Tcp(address) => address.clone(),
            Server::Unix(socket) => socket.display().to_string(),
        }
    }

    pub(super) async fn dial(&self) -> io::Result<Box<dyn ByteStream>> {
        Ok(match &self.server {
            Server::Unix(socket) => Box::new(os::connect_local(socket).await?),
            Server::Tcp(address) => {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                Box::new(stream)
            }
        })
    }
}

impl FromStr for NbdUrl {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        parse(text.trim()).ok_or_else(|| {
            Error::Invalid(format!(
                "{text:?} is not a supported NBD address: give nbd://HOST[:PORT]/EXPORT or nbd+unix:///EXPORT?socket=PATH, without TLS"
            ))
        })
    }
}

/// `Url` takes only the server, because it would resolve `..` in an export's name.
fn parse(text: &str) -> Option<NbdUrl> {
    let decode = |text| percent_decode_str(text).decode_utf8().ok().map(String::from);
    let (scheme, rest) = text.split_once("://")?;
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (host, export) = rest.split_once('/').unwrap_or((rest, ""));
    let server = match scheme.to_ascii_lowercase().as_str() {
        "nbd+unix" if host.is_empty() && !query.contains('&') => {
            Server::Unix(std::path::absolute(decode(query.strip_prefix("socket=")?)?).ok()?)
        }
        "nbd" | "nbd+tcp" if !host.is_empty() && query.is_empty() => {
            let url = url::Url::parse(&format!("nbd://{host}")).ok()?;
            Server::Tcp(format!("{}:{}", url.host_str()?, url.port().unwrap_or(DEFAULT_PORT)))
        }
        _ => return None,
    };
    Some(NbdUrl { server, export: decode(export)? })
}

impl fmt::Display for NbdUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.server {
            Server::Tcp(address) => write!(f, "nbd://{address}/{}", self.export),
            Server::Unix(socket) => write!(f, "nbd+unix:///{}?socket={}", self.export, socket.display()),
        }
    }
}
