//! `farshore cluster invite`: admits a node, or a client with a role.

use crate::args::DATA_DIR;
use crate::args::{Global, InviteArgs};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::install::local::sheet;
use crate::install::membership::enrolments::Enrolment;
use crate::install::membership::grants::{FIRST_GRANT, scope};
use crate::install::membership::growth::{self, VOIDS_SHEET};
use crate::install::membership::invitation::{Invitation, endpoints, refuse_revoked};
use crate::install::membership::topology::hypothetical_node;
use crate::install::node::addresses::{HTTP_PORT, host_of, parse_node};
use crate::install::node::roster::{Roster, RosterNode};
use farshore_client::Client;
use farshore_core::topology::{Name, NodeRecord, NodeState};
use farshore_proto::join::Guest;
use farshore_proto::tls::Caller;
use farshore_sdk::local_cluster::given_or_with_authority;
use farshore_sdk::provision::node_config::NodeConfig;
use farshore_sdk::provision::setup::NewNode;
use std::path::Path;

/// Prints a code and waits until a machine redeems it.
pub(crate) async fn run(args: &InviteArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let dir = given_or_with_authority(args.dir.as_deref(), global.profile())?;
    let open = Invitation::open(&dir, &args.invitation, &client, global);
    match (&args.node, &args.client) {
        (Some(text), _) => invite_node(parse_node(text)?, open.await?, &dir, &client).await?,
        (None, Some(name)) => {
            refuse_revoked(&client, name).await?;
            let guest = Guest::Client(name.clone());
            let invitation = open.await?;
            let endpoints = endpoints(&client).await?;
            let enrolment = Enrolment::new(&invitation.authority, &endpoints);
            let who = invitation.admit(&guest, "cluster join", &endpoints).await?;
            println!("{who} has joined; the code is used up");
            enrolment.record(&client, name, false, global).await;
            grant(&client, name, args, global).await?;
        }
        (None, None) => {
            return Err(Exit::failure("give either --node NAME=PROVIDER/REGION=HOST:PORT or --client NAME"));
        }
    }
    Ok(exit::OK)
}

async fn grant(client: &Client, name: &Name, args: &InviteArgs, global: &Global) -> Result<(), Exit> {
    let Some(role) = args.role else {
        println!("No role was granted. Next: farshore cluster grant {name} backup --repo REPOSITORY");
        return Ok(());
    };
    let first = client.operator()?.grant(name, role, scope(client, global).await?).await?;
    println!("{name} has the role {role}");
    if first {
        println!("{FIRST_GRANT}");
    }
    Ok(())
}

async fn invite_node(
    new: NewNode,
    invitation: Invitation<'_>,
    dir: &Path,
    client: &Client,
) -> Result<(), Exit> {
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
        growth::describe_recoding(recoding.as_ref()).iter().for_each(|line| println!("{line}"));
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
