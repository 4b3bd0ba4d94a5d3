//! Parses the address of a directory on an SFTP server, in restic's two spellings.

use std::fmt;

const FORMS: &str = "write sftp:USER@HOST:/PATH, or sftp://USER@HOST:PORT//PATH";

/// No part of it can be taken for an option of `ssh`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SftpAddress {
    user: Option<String>,
    /// A name, an alias of `ssh`, or an address. An IPv6 address has no brackets.
    pub host: String,
    port: Option<u16>,
    /// Absolute, or relative to the home directory there. It has no empty name and no `.`.
    pub path: String,
}

impl SftpAddress {
    /// Parses what follows `sftp:`. An error never quotes the text, which may hold a password.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (login, path) = match text.strip_prefix("//") {
            Some(url) => url.split_once('/').unwrap_or((url, "")),
            None => split_short_form(text)?,
        };
        let (user, server) = login.rsplit_once('@').map_or((None, login), |(user, rest)| (Some(user), rest));
        let (host, port) = split_port(server)?;
        if user.is_some_and(|user| !is_plain(user, "@\\$")) {
            return Err(format!("its user is wrong, and it takes no password; {FORMS}"));
        }
        Ok(SftpAddress { user: user.map(String::from), host: host.into(), port, path: normalize(path)? })
    }

    /// The arguments of `ssh` that name the account. They end the options.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let user = self.user.iter().flat_map(|user| ["-l".into(), user.clone()]);
        let port = self.port.iter().flat_map(|port| ["-p".into(), port.to_string()]);
        user.chain(port).chain(["--".into(), self.host.clone()]).collect()
    }

    /// The command with which the user can log in there.
    pub(crate) fn login_command(&self) -> String {
        let port = self.port.map(|port| format!(" -P {port}")).unwrap_or_default();
        format!("sftp{port} {}", self.account())
    }

    fn account(&self) -> String {
        let user = self.user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
        if self.host.contains(':') { format!("{user}[{}]", self.host) } else { user + &self.host }
    }
}

impl fmt::Display for SftpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = &self.path;
        match self.port {
            Some(port) => write!(f, "sftp://{}:{port}/{path}", self.account()),
            None if self.host.contains(':') || is_ambiguous(path) => {
                write!(f, "sftp://{}/{path}", self.account())
            }
            None => write!(f, "sftp:{}:{path}", self.account()),
        }
    }
}

fn split_short_form(text: &str) -> Result<(&str, &str), String> {
    if !text.contains(':') {
        return Err(format!("it names a server but no directory on it; {FORMS}"));
    }
    let parts = text.split_once(':').filter(|(_, path)| !is_ambiguous(path));
    parts.ok_or_else(|| format!("this form takes a path, and neither a port nor a password; {FORMS}"))
}

/// Whether a path starts like a port, or like the rest of a password or an IPv6 address.
fn is_ambiguous(path: &str) -> bool {
    let first = path.split('/').next().unwrap_or_default();
    first.contains([':', '@']) || first.parse::<u16>().is_ok()
}

fn split_port(server: &str) -> Result<(&str, Option<u16>), String> {
    let (host, port, is_valid) = match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, port)) => (host, port, host.parse::<std::net::Ipv6Addr>().is_ok()),
        None => {
            let (host, port) = server.split_at(server.find(':').unwrap_or(server.len()));
            (host, port, is_plain(host, ""))
        }
    };
    let number = port.strip_prefix(':').and_then(|port| port.parse().ok()).filter(|port| *port > 0);
    if !is_valid || number.is_none() && !port.is_empty() {
        return Err(format!("its host or its port is wrong; {FORMS}"));
    }
    Ok((host, number))
}

fn is_plain(name: &str, also: &str) -> bool {
    let is_allowed = |c: char| c.is_alphanumeric() || "-_.".contains(c) || also.contains(c);
    !name.is_empty() && !name.starts_with('-') && name.chars().all(is_allowed)
}

/// A server expands no `~`, and starts in the home directory anyway.
fn normalize(path: &str) -> Result<String, String> {
    let names = path.split('/').filter(|name| !["", "."].contains(name)).skip_while(|name| *name == "~");
    let names = Vec::from_iter(names);
    if names.contains(&"..") || names.first().is_some_and(|name| name.starts_with('~')) {
        return Err("write out its path, without `..` or another user's `~`".into());
    }
    let root = if path.starts_with('/') && !path.starts_with("/~") { "/" } else { "" };
    Ok(format!("{root}{}", names.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restics_spellings_have_one_form() {
        for (text, shown, arguments) in [
            ("ann@nas:/srv//x/", "sftp:ann@nas:/srv/x", "-l ann -- nas"),
            ("nas:~/x", "sftp:nas:x", "-- nas"),
            ("nas:", "sftp:nas:", "-- nas"),
            ("ann@corp@nas:./x", "sftp:ann@corp@nas:x", "-l ann@corp -- nas"),
            ("//ann@nas/x", "sftp:ann@nas:x", "-l ann -- nas"),
            ("//ann@nas:2222//x", "sftp://ann@nas:2222//x", "-l ann -p 2222 -- nas"),
            ("//[::1]/x", "sftp://[::1]/x", "-- ::1"),
            ("nas:./2027", "sftp://nas/2027", "-- nas"),
        ] {
            let address = SftpAddress::parse(text).unwrap();
            assert_eq!((&*address.to_string(), &*address.arguments().join(" ")), (shown, arguments));
            assert_eq!(SftpAddress::parse(&shown["sftp:".len()..]), Ok(address));
        }
    }

    #[test]
    fn a_mistake_is_refused_and_not_quoted() {
        for text in [
            "nas",
            "nas:2222/x",
            "nas:2222:/x",
            "ann:hunter2@nas:/x",
            "//ann:hunter2@nas/x",
            "-oProxyCommand=x:/x",
            "-l@nas:/x",
            "a b:/x",
            "//nas:0/x",
            "nas:../x",
            "nas:~bob/x",
        ] {
            assert!(!SftpAddress::parse(text).unwrap_err().contains("hunter2"), "{text}");
        }
    }
}
