//! The parameters of a request or a link. Values are bytes, because paths need not be UTF-8.

use maud::{Html, Output, ToHtml, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};
use std::collections::BTreeMap;
use std::fmt;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');

/// The field whose value is itself an encoded list of parameters. A browser would alter invalid
/// UTF-8 and line breaks in an ordinary field.
const CARRIED: &[u8] = b"with";

/// Decoded parameters. The last of several with one name wins.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Query(BTreeMap<Vec<u8>, Vec<u8>>);

impl Query {
    /// Decodes a query string or the body of a form.
    pub fn parse(text: &[u8]) -> Self {
        let mut query = Self::decode(text);
        let carried = query.0.remove(CARRIED).map(|carried| Self::decode(&carried));
        let mut all = carried.unwrap_or_default();
        all.0.remove(CARRIED);
        all.0.append(&mut query.0);
        all
    }

    fn decode(text: &[u8]) -> Self {
        let unescape = |part: Option<&[u8]>| {
            let spaced: Vec<u8> =
                part.into_iter().flatten().map(|b| if *b == b'+' { b' ' } else { *b }).collect();
            percent_decode(&spaced).collect()
        };
        let pairs = text.split(|b| *b == b'&').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.splitn(2, |b| *b == b'='));
        Query(pairs.map(|mut pair| (unescape(pair.next()), unescape(pair.next()))).collect())
    }

    /// A value; empty if it is missing.
    pub(crate) fn bytes(&self, name: &str) -> &[u8] {
        self.0.get(name.as_bytes()).map_or(&[], Vec::as_slice)
    }

    /// A value as text; empty if it is missing.
    pub(crate) fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(self.bytes(name)).into_owned()
    }

    /// Whether a value is present and not empty.
    pub(crate) fn has(&self, name: &str) -> bool {
        !self.bytes(name).is_empty()
    }

    /// A value as a number; 0 if it is missing or no number.
    pub(crate) fn number(&self, name: &str) -> u64 {
        self.text(name).trim().parse().unwrap_or(0)
    }

    /// The values of all names that start with `prefix`.
    pub(crate) fn all(&self, prefix: &str) -> impl Iterator<Item = &[u8]> {
        self.0.iter().filter(|(name, _)| name.starts_with(prefix.as_bytes())).map(|(_, value)| &value[..])
    }

    /// A link to a route with only these parameters. Others may be secret.
    pub(crate) fn select(&self, route: &'static str, names: &[&str]) -> Link {
        names.iter().fold(Link::to(route), |link, name| link.with(name, self.bytes(name)))
    }

    /// A link to a route with these parameters.
    pub(crate) fn link(&self, route: &'static str) -> Link {
        Link { route, query: self.clone() }
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (name, value)) in self.0.iter().enumerate() {
            let separator = if at == 0 { "" } else { "&" };
            write!(f, "{separator}{}={}", percent_encode(name, ESCAPED), percent_encode(value, ESCAPED))?;
        }
        Ok(())
    }
}

/// A link within the console. It is relative, so pages never contain the token.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    route: &'static str,
    query: Query,
}

impl Link {
    pub(crate) fn to(route: &'static str) -> Self {
        Link { route, query: Query::default() }
    }

    pub(crate) fn query(&self) -> &Query {
        &self.query
    }

    /// Sets a parameter. An empty value removes it.
    #[must_use]
    pub(crate) fn with(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        match value.as_ref() {
            [] => self.query.0.remove(name.as_bytes()),
            value => self.query.0.insert(name.into(), value.into()),
        };
        self
    }

    /// A form that submits its fields together with this link's parameters.
    pub(crate) fn form(&self, method: &str, class: &str, fields: Html) -> Html {
        html! {
            form method=(method) action=(Link::to(self.route)) class=(class) {
                input type="hidden" name="with" value=(self.query);
                (fields)
            }
        }
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "./{}{}{}", self.route, if self.query.0.is_empty() { "" } else { "?" }, self.query)
    }
}

impl ToHtml for Link {
    fn append_html_to(&self, output: &mut Output) {
        output.push(maud::display(self));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_survives_a_link_and_a_form() {
        let path: Vec<u8> = (0..=255).collect();
        let link = Link::to("files").with("path", &path).with("page", "3").with("gone", "");
        let text = link.to_string();
        assert_eq!(Query::parse(text.strip_prefix("./files?").unwrap().as_bytes()), link.query);
        let carried = percent_encode(link.query.to_string().as_bytes(), NON_ALPHANUMERIC).to_string();
        let submitted = Query::parse(format!("with={carried}&page=4&text=a+b").as_bytes());
        assert_eq!((submitted.bytes("path"), submitted.number("page")), (&path[..], 4));
        assert_eq!((&*submitted.text("text"), submitted.has("gone")), ("a b", false));
    }
}
