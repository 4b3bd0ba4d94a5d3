//! `farshore cluster grant`, `revoke` and `clients`: access control.

use crate::args::{Global, GrantArgs, RevokeArgs};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::install::membership::grants::{FIRST_GRANT, scope};
use crate::install::node::roster::Roster;
use crate::monitor::http::json::Grant;
use crate::output::json;
use crate::output::table::{Table, left};
use crate::output::terminal::warn;
use farshore_core::catalogue::Role;
use farshore_core::id::RepoId;
use farshore_core::topology::Name;
use farshore_sdk::local_cluster;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore cluster grant --json`: one line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum GrantOutput {
    Grant {
        #[serde(flatten)]
        grant: Grant,
        /// Whether this was the first grant, before which every client had full access.
        first: bool,
    },
}

/// The output of `farshore cluster revoke --json`: one line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum RevokeOutput {
    Revoke {
        /// The name in the client's certificate.
        client: String,
        /// Number of roles revoked.
        roles: u32,
        /// Names of the nodes that have not confirmed the revocation.
        nodes_behind: Vec<String>,
    },
}

/// The output of `farshore cluster clients --json`: one object.
#[derive(Serialize, JsonSchema)]
struct ClientsOutput {
    /// Whether there are no grants, so that every client has full access.
    open: bool,
    /// All grants, by client.
    grants: Vec<Grant>,
}

/// Describes the scope of a grant.
fn scope_text(repo: Option<RepoId>, global: &Global) -> String {
    let name = if repo.is_some() { global.repo.as_deref() } else { None };
    name.map_or_else(|| "the whole cluster".into(), |name| format!("repository {name}"))
}

/// `farshore cluster grant`.
pub(crate) async fn grant(args: &GrantArgs, global: &Global) -> Result<u8, Exit> {
    let name: Name = args.client.parse().map_err(Exit::failure)?;
    let role: Role = args.role.parse().map_err(Exit::failure)?;
    let client = connect(global).await?;
    let repo = scope(&client, global).await?;
    let first = client.operator()?.grant(&name, role, repo).await?;
    if global.json {
        let repo = if repo.is_some() { global.repo.clone() } else { None };
        let grant = Grant { client: name.to_string(), role: role.as_str().into(), repo };
        json::print(&GrantOutput::Grant { grant, first });
    } else if !global.quiet {
        println!("{name} has the role {role} in {}", scope_text(repo, global));
        if first {
            println!("{FIRST_GRANT}");
        }
    }
    Ok(exit::OK)
}

/// `farshore cluster revoke`.
pub(crate) async fn revoke(args: &RevokeArgs, global: &Global) -> Result<u8, Exit> {
    let name: Name = args.client.parse().map_err(Exit::failure)?;
    let client = connect(global).await?;
    let repo = scope(&client, global).await?;
    let (count, behind) = client.operator()?.revoke(&name, repo).await?;
    // An administrator that has revoked itself may no longer list the clients.
    if client.operator()?.clients().await.is_ok_and(|all| all.iter().all(|known| known.name != name)) {
        warn_of_operator(&name, global)?;
    }
    let topology = client.topology().await?;
    let behind: Vec<String> = behind.into_iter().map(|node| topology.name_of(node)).collect();
    if global.json {
        json::print(&RevokeOutput::Revoke { client: name.to_string(), roles: count, nodes_behind: behind });
    } else if !global.quiet {
        match count {
            0 => println!("{name} had no role in {}", scope_text(repo, global)),
            _ => println!("revoked the access of {name} to {}", scope_text(repo, global)),
        }
        if !behind.is_empty() {
            println!(
                "Not confirmed by {}. These nodes may still serve it shards until they catch up.",
                behind.join(", ")
            );
        }
    }
    Ok(exit::OK)
}

/// A revoked operator could still make itself another administrator.
fn warn_of_operator(name: &Name, global: &Global) -> Result<(), Exit> {
    let Some(dir) = local_cluster::with_authority(global.profile()) else { return Ok(()) };
    if Roster::load(&dir)?.operators.get(name) == Some(&true) {
        warn(global, &format!("{name} still has the CA key; finish with: farshore cluster offboard {name}"));
    }
    Ok(())
}

/// `farshore cluster clients`.
pub(crate) async fn clients(global: &Global) -> Result<u8, Exit> {
    let clients = connect(global).await?.operator()?.clients().await?;
    let mut grants = Vec::new();
    for client in &clients {
        let grant =
            |role: Role, repo| Grant { client: client.name.to_string(), role: role.as_str().into(), repo };
        grants.extend(client.grants.cluster.map(|role| grant(role, None)));
        grants.extend(
            client.grants.repos.iter().map(|(repo, role)| grant(*role, client.names.get(repo).cloned())),
        );
    }
    if global.json {
        json::print(&ClientsOutput { open: clients.is_empty(), grants });
    } else if clients.is_empty() {
        println!("There are no grants: every client with a certificate has full access.");
        println!("`farshore cluster grant CLIENT ROLE` turns on access control, and makes the");
        println!("client that runs it first an administrator.");
    } else {
        let mut table = Table::new(["CLIENT", "ROLE", "REPOSITORY"].map(left));
        for Grant { client, role, repo } in grants {
            table.row([client, role, repo.unwrap_or_else(|| "(all)".into())]);
        }
        println!("{table}");
    }
    Ok(exit::OK)
}

#[cfg(test)]
mod tests {
    use crate::output::json::testing::assert_schema;

    #[test]
    fn schemas_are_current() {
        assert_schema::<super::GrantOutput>("cluster-grant");
        assert_schema::<super::RevokeOutput>("cluster-revoke");
        assert_schema::<super::ClientsOutput>("cluster-clients");
    }
}
