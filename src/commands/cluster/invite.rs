//! `farshore cluster invite`: admits a node, or a client with a role.

use crate::admin::grants::{FIRST_GRANT, scope};
use crate::admin::invitation::{Invitation, endpoints, refuse_revoked};
use crate::args::{Global, InviteArgs};
use crate::context::profile::connect;
use crate::exit::{self, Exit};
use crate::provision::addresses::{assign_http_ports, parse_node};
use crate::provision::setup::{self, Layout, NewNode};
use farshore_client::Client;
use farshore_core::topology::{Name, NodeRecord, NodeState};
use farshore_proto::join::Guest;
use farshore_proto::pki::Authority;
use std::path::PathBuf;

/// Prints a code and waits until a machine redeems it.
pub async fn run(args: &InviteArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let open = Invitation::open(&args.dir, &args.invitation, &client, global);
    match (&args.node, &args.client) {
        (Some(text), _) => {
            let invitation = open.await?;
            let config = node_config(&client, &invitation.authority, text).await?;
            invitation.admit(&Guest::Node, "node join", &config).await?;
        }
        (None, Some(name)) => {
            refuse_revoked(&client, name).await?;
            open.await?
                .admit(&Guest::Client(name.clone()), "cluster join", &endpoints(&client).await?)
                .await?;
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

async fn node_config(client: &Client, authority: &Authority, text: &str) -> Result<String, Exit> {
    let new = parse_node(text)?;
    let mut known: Vec<_> =
        client.topology().await?.nodes.into_iter().filter(|n| n.state != NodeState::Retired).collect();
    // Inviting an identical node again renews its certificate and keeps its key.
    let other = |node: &&NodeRecord| node.region != new.region || node.addr != new.advertise;
    if let Some(twice) = known.iter().filter(|node| node.name == new.name).find(other) {
        return Err(Exit::failure(format!("a node named {} already exists in {}", twice.name, twice.region)));
    }
    known.retain(|node| node.name != new.name);
    let others = known.iter().map(|node| NewNode {
        name: node.name.clone(),
        region: node.region.clone(),
        listen: node.addr.clone(),
        advertise: node.addr.clone(),
        http: String::new(),
        storage: setup::Storage::default(),
    });
    let mut nodes: Vec<NewNode> = others.chain([new]).collect();
    // Other nodes on the same host already use the first ports.
    assign_http_ports(&mut nodes);
    let (new, others) = nodes.split_last().expect("the new node was appended");
    let ids: Vec<_> = known.iter().map(|node| node.id).collect();
    let beside = |_: &Name| PathBuf::new();
    let data = |_: &Name| PathBuf::from("/var/lib/farshore");
    let layout = Layout { config_dir: &beside, data_dir: &data, extra: "" };
    Ok(setup::configuration(authority.cluster(), new, others, &ids, &layout))
}
