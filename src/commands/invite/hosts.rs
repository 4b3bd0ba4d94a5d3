//! Reads a list of hosts: a line `[NAME] [USER@]HOST[:PORT]` for each, with `#` before comments.

use crate::install::ssh::Login;
use farshore_core::topology::Name;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The hosts in the order of their lines. A line that repeats another counts once.
pub fn parse(text: &str) -> Result<Vec<(Name, Login)>, String> {
    let mut hosts = Vec::new();
    let mut by_name = BTreeMap::new();
    let mut by_login = BTreeMap::new();
    for (number, line) in
        (1..).zip(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").split(['\n', '\r']))
    {
        let Some((name, login)) = parse_line(line).map_err(|why| format!("line {number}: {why}"))? else {
            continue;
        };
        match (
            *by_name.entry(name.clone()).or_insert(number),
            *by_login.entry(login.clone()).or_insert(number),
        ) {
            (first, other) if first == number && other == number => hosts.push((name, login)),
            (first, other) if first == other => {}
            (first, _) if first != number => {
                return Err(format!(
                    "lines {first} and {number} are both named {name}; write a name before each host"
                ));
            }
            (_, first) => return Err(format!("lines {first} and {number} give {login} two names")),
        }
    }
    if hosts.is_empty() { Err("it lists no host".into()) } else { Ok(hosts) }
}

fn parse_line(line: &str) -> Result<Option<(Name, Login)>, String> {
    let (name, host) = match Vec::from_iter(line.split('#').next().unwrap_or_default().split_whitespace())[..]
    {
        [] => return Ok(None),
        [host] => (None, host),
        [name, host] => (Some(name), host),
        _ => return Err("write one host a line, as [USER@]HOST or NAME [USER@]HOST".into()),
    };
    if name.is_some_and(|name| name.contains('@') || name.parse::<IpAddr>().is_ok()) {
        return Err("the name comes first, and then [USER@]HOST".into());
    }
    let login: Login = host.parse()?;
    let name = name.map_or_else(|| name_of(&login.host), String::from);
    Ok(Some((name.parse::<Name>().map_err(|why| why.to_string())?, login)))
}

/// The first label of a host's name, or all of an address.
fn name_of(host: &str) -> String {
    match host.trim_matches(['[', ']']) {
        address if address.parse::<IpAddr>().is_ok() => format!("ip-{}", address.replace(['.', ':'], "-")),
        name => name.split('.').next().unwrap_or(name).to_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_as_people_write_it() {
        let text = "\u{feff}# web\r\n admin@Web1.example.org \r\n\r\ndb\troot@10.0.0.5:2222 # old\n10.0.0.6\radmin@Web1.example.org";
        let hosts =
            Vec::from_iter(parse(text).unwrap().iter().map(|(name, login)| format!("{name} {login}")));
        assert_eq!(hosts, ["web1 admin@Web1.example.org", "db root@10.0.0.5:2222", "ip-10-0-0-6 10.0.0.6"]);
    }

    #[test]
    fn a_wrong_list_names_its_line() {
        for (text, cause) in [
            ("# nothing", "no host"),
            ("web.eu\nweb.us", "lines 1 and 2 are both named web"),
            ("a h\n\nb h", "lines 1 and 3 give h two names"),
            ("a\n10.0.0.5 web", "line 2: the name comes first"),
            ("a b c", "line 1: write one host a line"),
            ("a,b", "line 1: write the host"),
            ("[webservers]", "line 1: write the host"),
            ("-oProxyCommand=x", "line 1: write the host"),
        ] {
            assert!(parse(text).unwrap_err().contains(cause), "{text}: {:?}", parse(text));
        }
    }
}
