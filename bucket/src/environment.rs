//! The variables that configure a bucket's client: credentials, region and endpoint. Several stores
//! of one provider need different values in one process.

use farshore_core::os;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// A set of environment variables. Its `Debug` output omits the values.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Environment(pub BTreeMap<String, String>);

impl Environment {
    /// The variables of this process, without those that are not UTF-8.
    pub fn of_process() -> Self {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            let name = if os::IGNORES_CASE { name.to_ascii_uppercase() } else { name };
            name.into_string().ok().zip(value.into_string().ok())
        };
        Environment(std::env::vars_os().filter_map(text).collect())
    }

    /// A variable's value, unless it is unset or empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The endpoint that the variables give an S3 client.
    pub fn s3_endpoint(&self) -> Option<&str> {
        ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"].iter().find_map(|name| self.get(name))
    }

    /// Parses `NAME=VALUE` lines, as a shell or systemd's `EnvironmentFile` would take them.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_only(text, &|_| true)
    }

    /// Like [`Self::parse`], for a file whose other variables may be meant for a shell.
    pub fn parse_only(text: &str, is_wanted: &dyn Fn(&str) -> bool) -> Result<Self, String> {
        let is_other = |line: &str| {
            line.split_once('=')
                .and_then(|(before, _)| before.split_whitespace().last())
                .is_some_and(|name| !is_wanted(name))
        };
        let lines = (1..).zip(text.lines().map(str::trim));
        let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#') && !is_other(line));
        let pair = |(number, line): (usize, &str)| {
            let pair = line.split_once('=').and_then(|(before, value)| Some((name_in(before)?, value)));
            let (name, value) = pair.ok_or(format!("line {number} is not NAME=VALUE"))?;
            let value = unquote(value).map_err(|why| format!("line {number} {why}"))?;
            Ok((name.to_owned(), value.trim_end().to_owned()))
        };
        lines.map(pair).collect::<Result<_, String>>().map(Environment)
    }

    /// The variables with this prefix that name a key of an `object_store` builder.
    pub(crate) fn settings<K: FromStr>(&self, prefix: &str) -> impl Iterator<Item = (K, &str)> {
        let own =
            self.0.iter().filter(move |(name, value)| name.starts_with(prefix) && !value.trim().is_empty());
        own.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value.trim())))
    }
}

fn name_in(text: &str) -> Option<&str> {
    match Vec::from_iter(text.split_whitespace())[..] {
        [name] | ["export", name] | ["declare" | "typeset", "-x", name] => Some(name),
        _ => None,
    }
}

/// The value in the text after `=`. An error does not quote it.
fn unquote(text: &str) -> Result<String, &'static str> {
    let value = text.trim();
    let between = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    // That is how a job's variables are written, without escapes.
    if let Some(literal) = between('\'') {
        return Ok(literal.into());
    }
    let comment = [" #", "\t#"].iter().filter_map(|start| text.find(start)).min();
    let read = match between('"') {
        Some(literal) if comment.is_none() && !literal.contains('\\') => literal.into(),
        _ if value.starts_with(['"', '\'']) || value.contains("\\ ") => {
            let words = shell_words::split(value).map_err(|_| "has a quote that is not closed")?;
            let [word] = <[String; 1]>::try_from(words).map_err(|_| "has more text after its value")?;
            word
        }
        _ => text[..comment.unwrap_or(text.len())].trim().into(),
    };
    match names_variable(&read) && !value.starts_with('\'') && !value.contains("\\$") {
        true => Err("names a variable, which is not expanded; write out its value, or use single quotes"),
        false => Ok(read),
    }
}

/// Only the plain cases count, because a password may have a `$` too.
fn names_variable(value: &str) -> bool {
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_uppercase())
            && name.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
    };
    let bare = value.split(['/', ':']).filter_map(|part| part.strip_prefix('$'));
    bare.chain(value.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0))).any(is_name)
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

#[test]
fn a_line_is_read_as_meant_or_refused() {
    for (line, value) in [
        ("A='shop' # don't change", Some("shop")),
        ("A=shop\t# note", Some("shop")),
        ("A= # none", Some("")),
        (r#"declare -x A="a \"b\" \$C""#, Some(r#"a "b" $C"#)),
        (r#"A="a" # the "b""#, Some("a")),
        (r"A=My\ Disk", Some("My Disk")),
        (r"A=two pa$S\word#1", Some(r"two pa$S\word#1")),
        (r"A='it's # $HOME\'", Some(r"it's # $HOME\")),
        (r#"A="{"a":1}""#, Some(r#"{"a":1}"#)),
        ("A=$HOME/x", None),
        ("A=\"x${USER}\"", None),
        ("A='open", None),
        ("A='a' B=b", None),
        ("set A=b", None),
    ] {
        assert_eq!(Environment::parse(line).ok().map(|env| env.0["A"].clone()).as_deref(), value, "{line}");
    }
}

#[test]
fn the_variables_of_other_programs_are_not_read() {
    let env = Environment::parse_only("export PATH=$PATH:/x\nalias r='a' b\nA=b", &|name| name == "A");
    assert_eq!(env, Environment::parse("A=b"));
}
