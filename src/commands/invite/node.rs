//! `farshore invite --node`: admits a storage node, and sends it its configuration.

use crate::args::{DATA_DIR, Global, InvitationArgs};
use crate::exit::Exit;
use crate::input::profile::connect;
use crate::install::local::sheet;
use crate::install::membership::growth::{self, VOIDS_SHEET};
use crate::install::membership::invitation::Invitation;
use crate::install::membership::topology::hypothetical_node;
use crate::install::node::addresses::{HTTP_PORT, host_of, parse_node};
use crate::install::node::roster::{Roster, RosterNode};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::join::Guest;
use farshore_proto::tls::Caller;
use farshore_sdk::provision::node_config::NodeConfig;
use std::path::Path;

/// Prints a code and waits until a machine redeems it.
pub(super) async fn run(text: &str, dir: &Path, args: &InvitationArgs, global: &Global) -> Result<(), Exit> {
    let new = parse_node(text)?;
    let client = &connect(global).await?;
    let invitation = Invitation::open(dir, args, client, global).await?;
    let members = client.topology().await?.nodes.into_iter().filter(|node| node.state != NodeState::Retired);
    let (same, others): (Vec<_>, Vec<_>) = members.partition(|node| node.name == new.name);
    // Inviting an identical node again renews its certificate and keeps its key.
    if let Some(twice) = same.iter().find(|node| node.region != new.region || node.addr != new.advertise) {
        return Err(Exit::failure(format!("a node named {} already exists in {}", twice.name, twice.region)));
    }
    let mut roster = Roster::load(dir)?;
    let has_sheet = dir.join(sheet::FILE).exists() && same.is_empty();
    let peers = Vec::from_iter(others.iter().map(|node| (node.id, node.addr.clone())));
    let mut config = NodeConfig::new(invitation.authority.cluster(), &new, DATA_DIR.as_ref(), &peers);
    NodeConfig::of_any_node(dir)?.iter().for_each(|member| config.share_with(member));
    roster.configure(&mut config)?;
    // Other nodes on the same host already use the first ports.
    let is_beside =
        |node: &&NodeRecord| node.addr.rsplit_once(':').is_some_and(|(host, _)| host == host_of(&new));
    config.set(
        "http",
        format!("127.0.0.1:{}", usize::from(HTTP_PORT) + others.iter().filter(is_beside).count()),
    );
    if same.is_empty() {
        let recoding = growth::predict(client, &[], &[hypothetical_node(0, new.region.as_str())?]).await?;
        growth::describe_recoding(&recoding).iter().for_each(|line| println!("{line}"));
    }
    if has_sheet {
        println!("{VOIDS_SHEET}");
    }
    let who = invitation.admit(&Guest::Node, "node join", &config.to_string()).await?;
    if let Some(other) = others.iter().find(|node| who == Caller::Node(node.id)) {
        let other = &other.name;
        let name = &new.name;
        return Err(Exit::failure(format!(
            "the code was used with the key of node {other}, so {name} has not joined"
        )));
    }
    println!("{who} has joined; the code is used up");
    if has_sheet {
        roster.put(RosterNode::new(new.name, new.region, new.advertise));
        roster.save(dir)?;
        sheet::write(dir)?;
        println!("Print the new recovery sheet: {}", dir.join(sheet::FILE).display());
    }
    Ok(())
}
