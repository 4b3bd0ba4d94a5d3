//! The addresses of new nodes.

use crate::exit::Exit;
use farshore_proto::profile::is_host_port;
use farshore_sdk::provision::setup::{NewNode, Storage};
use std::collections::BTreeMap;

/// Parses `NAME=PROVIDER/REGION=HOST:PORT`. The node listens on that port on all interfaces.
pub fn parse_node(text: &str) -> Result<NewNode, Exit> {
    let bad = |why: &dyn std::fmt::Display| {
        Exit::failure(format!("--node {text}: {why}; write NAME=PROVIDER/REGION=HOST:PORT"))
    };
    let mut parts = text.splitn(3, '=');
    let (Some(name), Some(region), Some(addr)) = (parts.next(), parts.next(), parts.next()) else {
        return Err(bad(&"a part is missing"));
    };
    let port =
        addr.rsplit_once(':').and_then(|(host, port)| port.parse::<u16>().ok().filter(|_| !host.is_empty()));
    let port = port.ok_or_else(|| bad(&"the address has no port"))?;
    if !is_host_port(addr) {
        return Err(bad(&"the address is wrong; an IPv6 address needs brackets, as in [2001:db8::1]:7400"));
    }
    Ok(NewNode {
        name: name.parse().map_err(|e| bad(&e))?,
        region: region.parse().map_err(|e| bad(&e))?,
        listen: format!("[::]:{port}"),
        advertise: addr.into(),
        http: format!("127.0.0.1:{HTTP_PORT}"),
        storage: Storage::default(),
    })
}

/// HTTP port of the first node on a host. Further nodes take the following ports.
pub const HTTP_PORT: u16 = 7480;

/// Assigns HTTP ports in order, so that the nodes of one host do not collide.
pub fn assign_http_ports(nodes: &mut [NewNode]) {
    let mut taken = BTreeMap::<String, u16>::new();
    for node in nodes {
        let next = taken.entry(host_of(node).to_owned()).or_insert(HTTP_PORT);
        node.http = format!("127.0.0.1:{next}");
        *next = next.saturating_add(1);
    }
}

/// The machine that a node runs on.
pub fn host_of(node: &NewNode) -> &str {
    node.advertise.rsplit_once(':').map_or("", |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_named_placed_and_addressed() {
        let node = parse_node("a1=aws/eu-west-1=a1.example.org:7400").unwrap();
        assert_eq!((node.name.as_str(), node.region.as_str()), ("a1", "aws/eu-west-1"));
        assert_eq!((node.listen.as_str(), node.advertise.as_str()), ("[::]:7400", "a1.example.org:7400"));
        for bad in [
            "a1",
            "a1=aws=h:1",
            "a1=aws/x=h",
            "a1=aws/x=:7",
            "=aws/x=h:7",
            "a1=aws/x=h:99999",
            "a1=aws/x=::1:7400",
        ] {
            assert!(parse_node(bad).is_err(), "{bad}");
        }
    }
}
