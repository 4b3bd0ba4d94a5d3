//! `farshore cluster grant`, `revoke` and `clients`: access control.

use crate::admin::grants::{FIRST_GRANT, scope};
use crate::args::{Global, GrantArgs, RevokeArgs};
use crate::context::profile::connect;
use crate::exit::{self, Exit};
use farshore_core::catalogue::Role;
use farshore_core::id::RepoId;
use farshore_core::topology::Name;
use serde_json::{Value, json};

/// Describes the scope of a grant.
fn scope_text(repo: Option<RepoId>, global: &Global) -> String {
    let name = global.repo.as_deref().filter(|_| repo.is_some());
    name.map_or_else(|| "the whole cluster".into(), |name| format!("repository {name}"))
}

/// `farshore cluster grant`.
pub async fn grant(args: &GrantArgs, global: &Global) -> Result<u8, Exit> {
    let name: Name = args.client.parse().map_err(Exit::failure)?;
    let role: Role = args.role.parse().map_err(Exit::failure)?;
    let client = connect(global).await?;
    let repo = scope(&client, global).await?;
    let first = client.operator()?.grant(&name, role, repo).await?;
    if global.json {
        let repo = global.repo.as_deref().filter(|_| repo.is_some());
        let line = json!({
            "message_type": "grant", "client": name.as_str(), "role": role.word(), "repo": repo, "first": first,
        });
        println!("{line}");
    } else if !global.quiet {
        println!("{name} has the role {role} in {}", scope_text(repo, global));
        if first {
            println!("{FIRST_GRANT}");
        }
    }
    Ok(exit::OK)
}

/// `farshore cluster revoke`.
pub async fn revoke(args: &RevokeArgs, global: &Global) -> Result<u8, Exit> {
    let name: Name = args.client.parse().map_err(Exit::failure)?;
    let client = connect(global).await?;
    let repo = scope(&client, global).await?;
    let (count, behind) = client.operator()?.revoke(&name, repo).await?;
    let topology = client.topology().await?;
    let behind: Vec<String> = behind.into_iter().map(|node| topology.name_of(node)).collect();
    if global.json {
        let line = json!({
            "message_type": "revoke", "client": name.as_str(), "roles": count, "nodes_behind": behind,
        });
        println!("{line}");
    } else if !global.quiet {
        match count {
            0 => println!("{name} had no grant there"),
            _ => println!("{name} may do nothing more in {}", scope_text(repo, global)),
        }
        if !behind.is_empty() {
            println!(
                "Not heard of by {}: until then these nodes may give it shards that they hold",
                behind.join(", ")
            );
        }
    }
    Ok(exit::OK)
}

/// `farshore cluster clients`.
pub async fn clients(global: &Global) -> Result<u8, Exit> {
    let clients = connect(global).await?.operator()?.clients().await?;
    let mut rows = Vec::new();
    for client in &clients {
        let name = client.name.as_str();
        rows.extend(client.grants.cluster.map(|role| (name, role, None)));
        let repos = client.grants.repos.iter();
        rows.extend(repos.map(|(repo, role)| (name, *role, client.names.get(repo).map(String::as_str))));
    }
    if global.json {
        let row = |(client, role, repo): &(&str, Role, Option<&str>)| json!({"client": client, "role": role.word(), "repo": repo});
        let grants: Vec<Value> = rows.iter().map(row).collect();
        println!("{}", json!({"open": clients.is_empty(), "grants": grants}));
        return Ok(exit::OK);
    }
    if clients.is_empty() {
        println!(
            "Nobody was granted anything: every client with a certificate of this cluster may do everything."
        );
        println!(
            "`farshore cluster grant CLIENT ROLE` ends that; whoever types it first is an administrator."
        );
        return Ok(exit::OK);
    }
    println!("{:<24}  {:<12}  REPOSITORY", "CLIENT", "ROLE");
    for (client, role, repo) in rows {
        println!("{client:<24}  {:<12}  {}", role.word(), repo.unwrap_or("(all)"));
    }
    Ok(exit::OK)
}
