//! A webhook and its format, or an e-mail address. The URL is a secret, so `Display` shows only its server.

use super::mail::Mail;
use crate::exit::Exit;
use farshore_core::id::{hash_parts, hex};
use percent_encoding::percent_decode_str;
use reqwest::Url;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// A shorter part of a URL is no secret, and may be part of any word.
const SECRET_BYTES_MIN: usize = 4;

/// The kind of request that a target expects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    Json,
    Slack,
    Ntfy,
    Healthchecks,
}

impl Format {
    const ALL: [Format; 4] = [Format::Json, Format::Slack, Format::Ntfy, Format::Healthchecks];

    fn name(self) -> &'static str {
        match self {
            Format::Json => "json",
            Format::Slack => "slack",
            Format::Ntfy => "ntfy",
            Format::Healthchecks => "healthchecks",
        }
    }
}

/// Where notifications go, written as `[FORMAT=]URL[#header=NAME:VALUE&...]` or `mailto:ADDRESS`.
#[derive(Clone, PartialEq, Eq)]
pub struct Target {
    pub(super) format: Format,
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    /// If set, the message goes there and not to a webhook.
    pub(super) mail: Option<Mail>,
    /// The target as it was written.
    text: String,
}

impl Target {
    /// Parses a target on the command line. `FARSHORE_SMTP` supplies the server of an address that names
    /// none, and keeps its password out of the arguments.
    pub fn from_argument(text: &str) -> Result<Target, String> {
        let lacks_server =
            text.starts_with("mailto:") && !text.split(['?', '&']).any(|option| option.starts_with("smtp="));
        match std::env::var("FARSHORE_SMTP").ok().filter(|server| lacks_server && !server.is_empty()) {
            Some(server) => {
                format!("{text}{}smtp={server}", if text.contains('?') { '&' } else { '?' }).parse()
            }
            None => text.parse(),
        }
    }

    /// Parses the values of `--notify`, where `none` stands for no target.
    pub fn from_arguments(texts: &[String]) -> Result<Vec<Target>, Exit> {
        let targets = texts.iter().filter(|text| *text != "none").map(|text| Target::from_argument(text));
        targets.collect::<Result<_, _>>().map_err(|why| Exit::failure(format!("--notify: {why}")))
    }

    /// Parses the targets in a cluster's state.
    pub fn from_saved(texts: &[String]) -> Result<Vec<Target>, Exit> {
        texts.iter().map(|text| text.parse().map_err(|why| Exit::failure(format!("notify: {why}")))).collect()
    }

    /// The inverse of [`Target::from_saved`].
    pub fn to_saved(targets: &[Target]) -> Vec<String> {
        targets.iter().map(|target| target.text.clone()).collect()
    }

    /// The target as it was written.
    pub fn secret_text(&self) -> &str {
        &self.text
    }

    /// The target without the password of its mail server, or the file that has it.
    pub fn without_password(&self) -> String {
        if self.mail.is_none() {
            return self.text.clone();
        }
        let Some((to, options)) = self.text.split_once('?') else {
            return self.text.clone();
        };
        let strip = |option: &str| match option.strip_prefix("smtp=").and_then(|url| Url::parse(url).ok()) {
            Some(mut url) if url.password().is_some() => {
                url.set_password(None).ok().map(|()| format!("smtp={url}"))
            }
            _ => (!option.starts_with("password_file=")).then(|| option.to_owned()),
        };
        format!("{to}?{}", Vec::from_iter(options.split('&').filter_map(strip)).join("&"))
    }

    /// For a target [without its password](Self::without_password): the same with the server in
    /// `FARSHORE_SMTP`, or `None` if that is needed and not set.
    pub fn with_password(&self) -> Option<Target> {
        if !self.mail.as_ref().is_some_and(Mail::logs_in) {
            return Some(self.clone());
        }
        std::env::var("FARSHORE_SMTP").ok().filter(|server| !server.is_empty())?;
        let (to, options) = self.text.split_once('?')?;
        let options = Vec::from_iter(options.split('&').filter(|option| !option.starts_with("smtp=")));
        Target::from_argument(&format!("{to}?{}", options.join("&"))).ok()
    }

    /// Gives each recipient of a mail a target of its own, so that one which is refused holds up no other.
    /// Removes duplicates and keeps the order.
    pub fn recipients(targets: Vec<Target>) -> Vec<Target> {
        let mut seen = BTreeSet::new();
        let mut all = Vec::new();
        for target in targets {
            let mails = target.mail.as_ref().map(Mail::split).unwrap_or_default();
            all.extend(mails.is_empty().then(|| target.clone()));
            for (address, mail) in mails {
                let url = Url::parse(&format!("mailto:{address}?{}", target.url.query().unwrap_or_default()));
                all.push(Target {
                    url: url.unwrap_or(target.url.clone()),
                    mail: Some(mail),
                    ..target.clone()
                });
            }
        }
        all.retain(|target| seen.insert(target.id()));
        all
    }

    /// Removes from a server's answer whatever it repeats of the URL and the headers.
    pub(super) fn redact(&self, answer: &str) -> String {
        let url = &self.url;
        let parts = [Some(url.path()), url.query(), url.fragment(), Some(url.username()), url.password()];
        let written = Vec::from_iter(parts.into_iter().flatten()).join("/");
        let both = format!("{written}/{}", percent_decode_str(&written).decode_utf8_lossy());
        let secrets = both.split(['/', '&', '=', ':', ' ']).filter(|word| word.len() >= SECRET_BYTES_MIN);
        secrets.fold(answer.into(), |text: String, secret| text.replace(secret, "..."))
    }

    /// Identifies the target in the state file without revealing it.
    pub(super) fn id(&self) -> String {
        let hash = hash_parts(&[self.format.name().as_bytes(), self.url.as_str().as_bytes()]);
        hex(&hash[..8])
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // An `=` after the scheme belongs to the URL.
        let (name, url) = text.split_once('=').filter(|(name, _)| !name.contains([':', '/'])).unzip();
        let format = Format::ALL.into_iter().find(|format| format.name() == name.unwrap_or("json"));
        let format = format.ok_or("the format of a target must be json, slack, ntfy or healthchecks")?;
        let url = Url::parse(url.unwrap_or(text))
            .map_err(|e| format!("a target must be [FORMAT=]https://HOST/PATH or mailto:ADDRESS: {e}"))?;
        let mail = text.strip_prefix("mailto:").map(Mail::parse).transpose()?;
        if mail.is_none() && !matches!(url.scheme(), "http" | "https") {
            return Err("the URL of a target must start with https://, http:// or mailto:".into());
        }
        if format == Format::Ntfy && url.path() == "/" {
            return Err("an ntfy target needs a topic: ntfy=https://HOST/TOPIC".into());
        }
        Ok(Target { format, headers: headers(&url)?, url, mail, text: text.into() })
    }
}

/// Headers are written in the fragment, which is no part of a request.
fn headers(url: &Url) -> Result<HeaderMap, &'static str> {
    let header = |option: &str| {
        let line = percent_decode_str(option.strip_prefix("header=")?).decode_utf8().ok()?;
        let (name, value) = line.split_once(':')?;
        Some((
            name.trim().parse::<HeaderName>().ok()?,
            HeaderValue::from_bytes(value.trim().as_bytes()).ok()?,
        ))
    };
    let options = url
        .fragment()
        .filter(|fragment| fragment.starts_with("header"))
        .into_iter()
        .flat_map(|all| all.split('&'));
    options
        .map(header)
        .collect::<Option<_>>()
        .ok_or("headers are written as URL#header=NAME:VALUE&header=NAME:VALUE")
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        if let Some(mail) = &self.mail {
            return mail.fmt(f);
        }
        write!(f, "{}={}/...", self.format.name(), self.url.origin().ascii_serialization())
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Target {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for Target {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_sdk::files::parse_toml;
    use std::collections::BTreeMap;

    #[test]
    fn a_target_is_stored_as_written_and_shown_without_secrets() {
        for (text, shown) in [
            ("https://example.org/secret?key=secret", "json=https://example.org/..."),
            ("https://example.org/#header=Authorization: Bearer secret", "json=https://example.org/..."),
            (
                "mailto:me@example.org?smtp=smtps://secret:secret@example.net",
                "mailto:me@example.org via example.net",
            ),
            ("slack=https://example.org:8443/secret", "slack=https://example.org:8443/..."),
            ("ntfy=http://secret:secret@[::1]/secret", "ntfy=http://[::1]/..."),
            ("healthchecks=https://example.org?secret=1", "healthchecks=https://example.org/..."),
        ] {
            let target: Target = serde_json::from_value(text.into()).unwrap();
            assert_eq!(serde_json::to_value(&target).unwrap(), text);
            assert_eq!(format!("{target} {target:?}"), format!("{shown} {shown}"));
        }
    }

    #[test]
    fn a_header_need_not_be_ascii() {
        let target: Target =
            serde_json::from_value("https://example.org/#header=X-Site:Büro".into()).unwrap();
        assert_eq!(target.headers["x-site"].as_bytes(), "Büro".as_bytes());
    }

    #[test]
    fn errors_do_not_quote_a_url() {
        for (value, says) in [
            ("['slak=https://example.org/secret']", "must be json, slack"),
            ("['slack=example.org/secret']", "[FORMAT=]https://"),
            ("['file:///secret']", "must start with https://"),
            ("['ntfy=https://example.org?secret']", "needs a topic"),
            ("['https://example.org/#header=A:secret%0d%0aB:c']", "headers are written"),
            ("['']", "[FORMAT=]https://"),
            ("'https://example.org/secret'", "expected a sequence"),
            ("['https://example.org/secret]", ""),
        ] {
            let parsed = parse_toml::<BTreeMap<String, Vec<Target>>>(&format!("\nnotify = {value}"));
            let error = parsed.unwrap_err();
            assert!(error.starts_with("line 2: ") && error.contains(says), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
