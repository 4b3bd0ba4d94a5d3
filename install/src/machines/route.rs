//! Asks `ssh` where a login leads, so that it can be written down for a computer without the same aliases.

use crate::ssh::Login;
use std::collections::BTreeMap;
use std::process::Stdio;
use tokio::process::Command;

/// Ends a configuration in which a jump host leads to itself.
const JUMPS_MAX: usize = 8;

/// The real user, host, port and jump hosts. What `ssh` does not tell stays as it is.
pub(super) async fn resolve(login: &Login) -> Login {
    let mut route = Settings::of(login).await.route(login);
    let mut pending = std::mem::take(&mut route.jumps);
    while let Some(hop) = pending.pop()
        && route.jumps.len() < JUMPS_MAX
    {
        let mut hop = Settings::of(&hop).await.route(&hop);
        let earlier = std::mem::take(&mut hop.jumps);
        // `ssh` follows the configured jumps of only the first hop.
        if pending.is_empty() {
            pending = earlier;
        }
        route.jumps.insert(0, hop);
    }
    route
}

/// Whether it is reached through a program, which no address can name.
pub(super) async fn has_proxy_command(login: &Login) -> bool {
    Settings::of(login).await.0.contains_key("proxycommand")
}

/// The output of `ssh -G`.
struct Settings(BTreeMap<String, String>);

impl Settings {
    async fn of(login: &Login) -> Self {
        let output =
            Command::new("ssh").arg("-G").args(login.arguments()).stdin(Stdio::null()).output().await;
        Self::parse(&String::from_utf8_lossy(&output.map(|output| output.stdout).unwrap_or_default()))
    }

    fn parse(text: &str) -> Self {
        Settings(
            text.lines()
                .filter_map(|line| line.split_once(' '))
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
        )
    }

    fn route(&self, login: &Login) -> Login {
        let Some(host) = self.0.get("hostname") else { return login.clone() };
        let port = self.0.get("port").filter(|port| *port != "22").map(|port| format!(":{port}"));
        let place = format!("[{host}]{}", port.unwrap_or_default());
        let with_user = self.0.get("user").and_then(|user| parse_hop(&format!("{user}@{place}")));
        let jumps = self
            .0
            .get("proxyjump")
            .into_iter()
            .flat_map(|list| list.split(','))
            .filter_map(parse_hop)
            .collect();
        with_user.or(parse_hop(&place)).map_or(login.clone(), |direct| Login { jumps, ..direct })
    }
}

/// `ssh` puts IPv4 addresses into brackets too.
fn parse_hop(text: &str) -> Option<Login> {
    let text = text.trim_start_matches("ssh://");
    text.replace(['[', ']'], "").parse().or_else(|_| text.parse()).ok()
}

#[test]
fn an_alias_becomes_what_any_computer_can_use() {
    let route = |text| Settings::parse(text).route(&"alias".parse().unwrap()).to_string();
    assert_eq!(route("user me\nhostname fd77::1\nport 22"), "me@[fd77::1]");
    assert_eq!(
        route("user me\nhostname b\nport 2\nproxyjump x,j@[192.0.2.1]:3"),
        "me@b:2?jump=x,j@192.0.2.1:3"
    );
    assert_eq!(route(""), "alias");
}
