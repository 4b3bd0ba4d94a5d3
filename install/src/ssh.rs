//! Other machines as the user writes them: `[USER@]HOST[:PORT]`, and `node://` with a directory.

use farshore_bucket::address::split_options;
use farshore_core::topology::Region;
use farshore_proto::profile::is_host_port;
use farshore_sdk::store::parse_capacity;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::SocketAddr;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;

const SCHEME: &str = "node://";
const JUMP: &str = "?jump=";
/// The options of a node that belong to its bucket.
const STORE_OPTIONS: [&str; 6] = ["endpoint", "region", "account", "credentials", "class", "lock"];

/// A destination of `ssh`. No part of it can be taken for an option or a shell's syntax.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Login {
    pub(crate) user: Option<String>,
    /// An IPv6 address has its brackets.
    pub host: String,
    pub port: Option<u16>,
    /// The hosts on the way, as `ssh -J` takes them.
    pub(crate) jumps: Vec<Login>,
}

impl Login {
    /// The arguments of `ssh` that name it. They end the options.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let user = self.user.iter().flat_map(|user| ["-l".into(), user.clone()]);
        let port = self.port.iter().flat_map(|port| ["-p".into(), port.to_string()]);
        let jumps = self.jump_list().into_iter().flat_map(|list| ["-J".into(), list]);
        user.chain(port)
            .chain(jumps)
            .chain(["--".into(), self.host.trim_matches(['[', ']']).into()])
            .collect()
    }

    fn jump_list(&self) -> Option<String> {
        self.jumps.iter().map(Login::to_string).reduce(|all, next| format!("{all},{next}"))
    }

    fn set_jumps(&mut self, list: &str) -> Result<(), String> {
        let hop = |text: &str| Login::parse_direct(text).map_err(|why| format!("jump: {why}"));
        self.jumps = list.split(',').map(hop).collect::<Result<_, _>>()?;
        Ok(())
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, dir: &Path) -> fmt::Result {
        self.user.iter().try_for_each(|user| write!(f, "{user}@"))?;
        f.write_str(&self.host)?;
        self.port.iter().try_for_each(|port| write!(f, ":{port}"))?;
        write!(f, "{}", dir.display())?;
        self.jump_list().iter().try_for_each(|list| write!(f, "{JUMP}{list}"))
    }

    fn parse_direct(text: &str) -> Result<Self, String> {
        let (user, rest) =
            text.trim().rsplit_once('@').map_or((None, text.trim()), |(user, rest)| (Some(user), rest));
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
        if user.is_some_and(|user| user.is_empty() || user.starts_with('-') || !user.chars().all(is_plain)) {
            return Err("the user is wrong; ssh itself asks for a password".into());
        }
        let (host, port) = split_port(rest)?;
        Ok(Login { user: user.map(String::from), host, port, jumps: Vec::new() })
    }
}

impl FromStr for Login {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (text, jumps) = split_jumps(text);
        let mut login = Login::parse_direct(text)?;
        jumps.iter().try_for_each(|list| login.set_jumps(list)).map(|()| login)
    }
}

fn split_jumps(text: &str) -> (&str, Option<&str>) {
    text.rsplit_once(JUMP).map_or((text, None), |(before, list)| (before, Some(list)))
}

/// Splits `HOST[:PORT]`.
fn split_port(text: &str) -> Result<(String, Option<u16>), String> {
    match text.rsplit_once(':') {
        _ if text.starts_with('-') => {}
        Some((host, port)) if is_host_port(text) => return Ok((host.into(), port.parse().ok())),
        _ if is_host_port(&format!("{text}:1")) => return Ok((text.into(), None)),
        _ => {}
    }
    Err("write the host as HOST or HOST:PORT, and an IPv6 address in brackets".into())
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, Path::new(""))
    }
}

/// A node's machine and its data directory: `node://[USER@]HOST[:PORT]/DIRECTORY`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeAddress {
    pub login: Login,
    pub dir: PathBuf,
}

impl FromStr for NodeAddress {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (text, jumps) = split_jumps(text);
        let form = || format!("write it as {SCHEME}[USER@]HOST/DIRECTORY");
        let (login, dir) =
            text.strip_prefix(SCHEME).and_then(|rest| rest.split_once('/')).ok_or_else(form)?;
        let dir: PathBuf = Path::new("/").join(dir).components().collect();
        let is_odd = |part: Component<'_>| part == Component::ParentDir || part.as_os_str() == "~";
        if dir.parent().is_none() || dir.components().any(is_odd) {
            return Err("name a directory by its whole path, such as /srv/farshore".into());
        }
        // A colon before the path is a habit from scp.
        let mut login = Login::parse_direct(login.trim_end_matches(':'))?;
        jumps.iter().try_for_each(|list| login.set_jumps(list))?;
        Ok(NodeAddress { login, dir })
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(SCHEME)?;
        self.login.write(f, &self.dir)
    }
}

macro_rules! as_text {
    ($($type:ty),*) => {$(
        impl TryFrom<String> for $type {
            type Error = String;
            fn try_from(text: String) -> Result<Self, String> {
                text.parse()
            }
        }
        impl From<$type> for String {
            fn from(value: $type) -> String {
                value.to_string()
            }
        }
    )*};
}
as_text!(Login, NodeAddress);

/// An argument of `setup`: `PROVIDER/REGION=node://...[?KEY=VALUE&...]`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GivenNode {
    pub label: Region,
    pub address: NodeAddress,
    /// The host under which others reach it, if that is not the one that `ssh` uses.
    pub host: Option<String>,
    /// The port that others call, if it is forwarded to another.
    pub outer_port: Option<u16>,
    pub port: Option<u16>,
    pub capacity: Option<u64>,
    pub is_witness: Option<bool>,
    /// Where it serves its metrics.
    pub(crate) http: Option<SocketAddr>,
    /// The URL of its bucket.
    pub(crate) store: Option<String>,
    /// Each as `KEY=VALUE`.
    pub(crate) store_options: Vec<String>,
}

impl GivenNode {
    /// Whether an argument names a machine, and not a store.
    pub(crate) fn is_meant(text: &str) -> bool {
        text.trim().starts_with(SCHEME)
            || text.split_once('=').is_some_and(|(_, rest)| rest.starts_with(SCHEME))
    }

    fn at(label: Region, address: NodeAddress) -> Self {
        GivenNode {
            label,
            address,
            host: None,
            outer_port: None,
            port: None,
            capacity: None,
            is_witness: None,
            http: None,
            store: None,
            store_options: Vec::new(),
        }
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "advertise" => {
                (self.host, self.outer_port) = split_port(value).map(|(host, port)| (Some(host), port))?
            }
            "port" => {
                self.port = Some(
                    value.parse().ok().filter(|port| *port >= 1024).ok_or("port must be 1024 to 65535")?,
                )
            }
            "capacity" => self.capacity = Some(parse_capacity(value)?),
            "role" if ["witness", "storage"].contains(&value) => self.is_witness = Some(value == "witness"),
            "jump" => self.address.login.set_jumps(value)?,
            "http" => {
                let addr = value.parse().ok().filter(|addr: &SocketAddr| addr.port() >= 1024);
                self.http = Some(addr.ok_or("write http as ADDRESS:PORT, such as 0.0.0.0:7480")?);
            }
            "store" => self.store = Some(value.into()),
            _ if STORE_OPTIONS.contains(&key) => self.store_options.push(format!("{key}={value}")),
            _ => {
                let own =
                    "advertise=HOST[:PORT], port=PORT, capacity=SIZE, role=witness, http, jump and store=URL";
                return Err(format!(
                    "there is no option {key:?}; the options are {own}, which takes {}",
                    STORE_OPTIONS.join(", ")
                ));
            }
        }
        Ok(())
    }
}

impl FromStr for GivenNode {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let labelled = text.trim().split_once('=').filter(|(_, rest)| rest.starts_with(SCHEME));
        let (label, rest) =
            labelled.ok_or("it needs a label of two parts, as in home/cellar=node://nas/srv/farshore")?;
        // A bucket's address may be pasted with its own options.
        let (before, store) = rest.split_at(rest.find("store=").unwrap_or(rest.len()));
        let rest = format!("{before}{}", store.replace('?', "&"));
        let (address, options) = split_options(&rest);
        if before.contains('&') && !before.contains('?') && rest.contains('=') {
            return Err("the first option follows a ?, and the others an &".into());
        }
        let mut node =
            GivenNode::at(label.parse::<Region>().map_err(|why| why.to_string())?, address.parse()?);
        options.into_iter().try_for_each(|(key, value)| node.set(key, value)).map(|()| node)
    }
}

/// Parses a machine, for the fuzzer.
pub fn is_valid_machine(text: &str) -> bool {
    text.parse::<GivenNode>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_read_as_people_type_it() {
        let node: GivenNode =
            " a/b=node://me@[::1]:22//srv/it's $x/?advertise=h.example:9&port=7401 ".parse().unwrap();
        assert_eq!(node.address.to_string(), "node://me@[::1]:22/srv/it's $x");
        assert_eq!(node.address.login.arguments(), ["-l", "me", "-p", "22", "--", "::1"]);
        assert_eq!(
            (node.host.as_deref(), node.outer_port, node.port),
            (Some("h.example"), Some(9), Some(7401))
        );
        assert_eq!("node://nas:/tank".parse::<NodeAddress>().unwrap().to_string(), "node://nas/tank");
    }

    #[test]
    fn jump_hosts_and_a_pasted_bucket_are_kept() {
        let node: GivenNode = "a/b=node://h/x?jump=me@one:2,two&store=s3://b/p?region=r".parse().unwrap();
        assert_eq!(node.address.login.arguments(), ["-J", "me@one:2,two", "--", "h"]);
        assert_eq!(node.address.to_string().parse().as_ref(), Ok(&node.address));
        assert_eq!([node.store.unwrap(), node.store_options.concat()], ["s3://b/p", "region=r"]);
    }

    #[test]
    fn a_wrong_machine_names_the_cause() {
        for (text, cause) in [
            ("node://nas/tank", "needs a label"),
            ("a/b=node://nas", "HOST/DIRECTORY"),
            ("a/b=node://nas/", "whole path"),
            ("a/b=node://nas/~/x", "whole path"),
            ("a/b=node://-oProxyCommand/x", "write the host"),
            ("a/b=node://$(id)/x", "write the host"),
            ("a/b=node://h/x?jump=-oProxyCommand", "write the host"),
            ("a/b=node://h/x&store=s3://b/p", "follows a ?"),
            ("a/b=node://::1/x", "in brackets"),
            ("a/b=node://me:hush@nas/x", "the user is wrong"),
            ("a/b=node://nas/x?size=1T", "the options are"),
        ] {
            assert!(text.parse::<GivenNode>().unwrap_err().contains(cause), "{text}");
        }
    }
}
