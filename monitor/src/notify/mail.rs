//! E-mail: `mailto:ADDRESS[,ADDRESS]?smtp=URL&from=ADDRESS&password_file=FILE&starttls=yes|no&helo=NAME`.

use super::message::Message;
use crate::http::is_loopback;
use farshore_bucket::failure::has_bad_certificate;
use farshore_client::local::host_name;
use farshore_core::host::{random, real::OsEntropy};
use farshore_core::id::hex;
use farshore_sdk::files;
use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, AsyncSmtpTransport, AsyncTransport, Tokio1Executor};
use percent_encoding::percent_decode_str;
use reqwest::Url;
use std::fmt;
use std::path::PathBuf;

const DEFAULT_SERVER: &str = "smtp://localhost";
const BAD_SERVER: &str =
    "smtp must be smtp://USER:PASSWORD@HOST:PORT or smtps://..., with special characters written as %40";

type Transport = AsyncSmtpTransport<Tokio1Executor>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Security {
    Plain,
    StartTls,
    Tls,
}

/// The recipients, and the server that takes their mail.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Mail {
    to: Vec<Address>,
    from: Option<Address>,
    server: Url,
    security: Security,
    password_file: Option<PathBuf>,
    helo: Option<String>,
}

/// What to add to an error of a mail server or a webhook, if its certificate was refused.
pub(super) fn certificate_remedy(error: &(dyn std::error::Error + 'static)) -> &'static str {
    match has_bad_certificate(error) {
        true => {
            "; the certificate must be valid now and name this host. Give a private CA in SSL_CERT_FILE; a \
             self-signed certificate goes there too, and needs basicConstraints=CA:FALSE"
        }
        false => "",
    }
}

fn is_domain(name: &str) -> bool {
    name.split('.')
        .all(|label| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'))
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into()
}

impl Mail {
    /// Parses what follows `mailto:`. An error quotes none of it.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (to, options) = text.split_once('?').unwrap_or((text, ""));
        let address = |text: &str| {
            decoded(text)
                .trim()
                .parse::<Address>()
                .map_err(|why| format!("an e-mail address is wrong: {why}"))
        };
        let to: Vec<Address> = to.split(',').map(address).collect::<Result<_, _>>()?;
        let mut server = DEFAULT_SERVER;
        let mut from = None;
        let mut password_file = None;
        let mut starttls = None;
        let mut helo = None;
        for option in options.split('&').filter(|option| !option.is_empty()) {
            match option.split_once('=') {
                Some(("smtp", url)) => server = url,
                Some(("from", text)) => from = Some(address(text)?),
                Some(("password_file", path)) if path.starts_with('/') => password_file = Some(decoded(path).into()),
                Some(("starttls", choice @ ("yes" | "no"))) => starttls = Some(choice == "yes"),
                Some(("helo", name)) if is_domain(name) => helo = Some(name.into()),
                _ => return Err("the options of mailto: are smtp=URL, from=ADDRESS, password_file=/PATH, helo=DOMAIN and starttls=yes or no".into()),
            }
        }
        let is_bare =
            |url: &Url| url.has_host() && url.path().len() <= 1 && url.query().or(url.fragment()).is_none();
        let server = Url::parse(server).ok().filter(is_bare).ok_or(BAD_SERVER)?;
        let is_local = is_loopback(&format!("{}:0", server.host_str().unwrap_or_default()));
        let logs_in = !server.username().is_empty();
        let security = match (server.scheme(), starttls.unwrap_or(!is_local || logs_in)) {
            ("smtps", _) => Security::Tls,
            ("smtp", true) => Security::StartTls,
            ("smtp", false) if logs_in && !is_local => {
                return Err("starttls=no would send the password unencrypted".into());
            }
            ("smtp", false) => Security::Plain,
            _ => return Err(BAD_SERVER.into()),
        };
        // Most providers accept only the address that has logged in.
        let from = from.or(address(server.username()).ok());
        Ok(Mail { to, from, server, security, password_file, helo })
    }

    pub(crate) fn logs_in(&self) -> bool {
        !self.server.username().is_empty()
    }

    /// One for each recipient, with its address, if there are several.
    pub(crate) fn split(&self) -> Vec<(&str, Mail)> {
        let several = self.to.iter().filter(|_| self.to.len() > 1);
        several.map(|to| (to.as_ref(), Mail { to: vec![to.clone()], ..self.clone() })).collect()
    }

    fn sender(&self) -> &Address {
        self.from.as_ref().unwrap_or(&self.to[0])
    }

    /// Relays refuse an address or a bare host name, which therefore gets the sender's domain.
    fn greeting(&self, host: &str) -> String {
        match &self.helo {
            Some(name) => name.clone(),
            None if !is_domain(host) || host.starts_with("localhost") => self.sender().domain().into(),
            None if host.contains('.') => host.into(),
            None => format!("{host}.{}", self.sender().domain()),
        }
    }

    fn host(&self) -> &str {
        self.server.host_str().unwrap_or_default().trim_matches(['[', ']'])
    }

    fn transport(&self) -> Result<Transport, String> {
        farshore_proto::tls::share_cryptography();
        let builder = match self.security {
            Security::Plain => Ok(Transport::builder_dangerous(self.host())),
            Security::StartTls => Transport::starttls_relay(self.host()),
            Security::Tls => Transport::relay(self.host()),
        };
        let mut builder =
            builder.map_err(|why| why.to_string())?.hello_name(ClientId::Domain(self.greeting(&host_name())));
        if let Some(port) = self.server.port() {
            builder = builder.port(port);
        }
        if !self.server.username().is_empty() {
            let password = match &self.password_file {
                Some(file) => files::read(file).map_err(|exit| exit.message)?.trim().into(),
                None => decoded(self.server.password().unwrap_or_default()),
            };
            builder = builder.credentials(Credentials::new(decoded(self.server.username()), password));
        }
        Ok(builder.build())
    }

    pub(crate) async fn send(&self, message: &Message) -> Result<(), String> {
        let mail = lettre::Message::builder()
            .from(Mailbox::new(Some("Farshore".into()), self.sender().clone()))
            .subject(message.subject())
            .message_id(Some(format!("<{}@{}>", hex(&random::<16>(&OsEntropy)), self.sender().domain())))
            .header(lettre::message::header::MIME_VERSION_1_0)
            .header(ContentType::TEXT_PLAIN);
        let mail = self.to.iter().fold(mail, |mail, to| mail.to(to.clone().into()));
        let body = format!(
            "{}\n\nFor details, run `farshore status` on that machine or as an operator.\n",
            message.text()
        );
        let sent = self.transport()?.send(mail.body(body).map_err(|why| why.to_string())?).await;
        let hint = if self.server.as_str() == DEFAULT_SERVER {
            "; name your mail server, as in mailto:ADDRESS?smtp=smtps://USER:PASSWORD@HOST"
        } else {
            ""
        };
        sent.map(drop).map_err(|why| format!("{why}{}{hint}", certificate_remedy(&why)))
    }
}

impl fmt::Display for Mail {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let to: Vec<&str> = self.to.iter().map(AsRef::as_ref).collect();
        write!(f, "mailto:{} via {}", to.join(","), self.host())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_greeting_is_a_domain() {
        let greeting =
            |options: &str, host| Mail::parse(&format!("me@example.org{options}")).unwrap().greeting(host);
        let hosts = ["nas", "nas.example.net", "localhost.localdomain", "my pc"];
        assert_eq!(
            hosts.map(|host| greeting("", host)),
            ["nas.example.org", "nas.example.net", "example.org", "example.org"]
        );
        assert_eq!(greeting("?helo=mx.example.com", "nas"), "mx.example.com");
        assert!(Mail::parse("me@example.org?helo=a\r\nDATA").is_err());
    }

    #[test]
    fn mail_leaves_the_machine_encrypted_unless_told_otherwise() {
        let security =
            |options: &str| Mail::parse(&format!("me+x@example.org{options}")).map(|mail| mail.security);
        assert_eq!(security(""), Ok(Security::Plain));
        assert_eq!(security("?smtp=smtp://example.org"), Ok(Security::StartTls));
        assert_eq!(security("?smtp=smtps://me@example.org:se%26cret@example.org"), Ok(Security::Tls));
        assert_eq!(security("?smtp=smtp://example.org&starttls=no"), Ok(Security::Plain));
        for bad in [
            "?smtp=smtp://u:secret@example.org&starttls=no",
            "?smtp=smtp://u:1/secret@h",
            "?smtp=smtp://u:a&secret@h",
            "%0d%0aBcc:secret@example.org",
        ] {
            assert!(!security(bad).unwrap_err().contains("secret"), "{bad}");
        }
    }
}
