//! `farshore init`: creates a repository and reports its durability and storage overhead.

use crate::args::{Global, InitArgs};
use crate::exit::{self, Exit};
use crate::input::{layout, profile, secret};
use crate::output::json::{self, Id};
use crate::output::text::{describe_overhead, describe_policy};
use farshore_client::CreateOptions;
use farshore_core::policy::{self, Policy};
use farshore_core::topology::NodeRecord;
use farshore_sdk::health::survival::can_keep_quorum;
use schemars::JsonSchema;
use serde::Serialize;

/// Runs `farshore init`.
pub async fn run(args: InitArgs, global: &Global) -> Result<u8, Exit> {
    let requested = args.survive.as_deref().map(str::parse::<Policy>).transpose();
    let requested = requested.map_err(|e| Exit::failure(format!("--survive: {e}")))?;
    let config = layout::config(&args.layout)?;
    let name = profile::repo_name(global)?.to_owned();
    let client = profile::connect(global).await?;
    if client.find_repository(&name).await.is_ok() {
        return Err(Exit::failure(format!("repository {name:?} already exists")));
    }
    let secret = secret::for_new_repository(global)?;
    let options = requested.into_iter().fold(CreateOptions::default().config(config), CreateOptions::policy);
    let repository = client.create(&name, secret, options).await?;
    let policy = repository.policy();
    let topology = client.topology().await?;
    let scheme = client.scheme_for(&policy).await?;
    if global.json {
        json::print(&Initialized {
            id: Id::new(repository.id()),
            repository: name,
            policy: policy.to_string(),
            scheme: scheme.to_string(),
            overhead: scheme.n() as f64 / scheme.k() as f64,
        });
    } else if !global.quiet {
        println!("created repository {name} ({})", repository.id());
        if requested.is_none() {
            println!("{}", describe_default(policy, profile::is_plain(global)));
        }
        if profile::is_plain(global) {
            println!("{}", describe_overhead(scheme));
        } else {
            println!("{}", policy::explain(scheme, &policy, &topology.nodes));
            println!("{}", layout::describe(repository.config(), false));
        }
        if let Some(warning) = quorum_warning(&policy, &topology.nodes) {
            println!("{warning}");
        }
        println!(
            "If you lose the passphrase, the data cannot be recovered. Keep a copy elsewhere,\n\
             or print a recovery key with: farshore key add --recovery"
        );
    }
    Ok(exit::OK)
}

fn describe_default(policy: Policy, is_plain: bool) -> String {
    let why = match policy.providers {
        0 if policy.regions == 0 => "All stores are in one place, so the loss of that place is NOT survived.",
        0 => "All stores are with one provider, so the loss of that cloud is NOT survived.",
        _ => "The data survives the loss of any one whole cloud.",
    };
    let policy = describe_policy(policy, is_plain);
    format!("Chose the policy \"{policy}\" (--survive sets another). {why}")
}

fn quorum_warning(policy: &Policy, nodes: &[NodeRecord]) -> Option<String> {
    let goal = policy.whole_domains();
    (goal.names_domains() && !can_keep_quorum(&goal, nodes)).then(|| {
        format!(
            "The quorum does not survive the loss of any {goal}: backups would stop, and restores need --stale. \
             Add a witness in another failure domain."
        )
    })
}

/// The new repository.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "initialized")]
struct Initialized {
    /// The repository's id.
    id: Id,
    /// The repository's name.
    repository: String,
    /// The failures that the repository must survive, such as `1 region + 1 node`.
    policy: String,
    /// The erasure scheme: data and parity shards, such as `4+2`.
    scheme: String,
    /// Bytes stored on nodes for each byte of a pack.
    overhead: f64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        assert_lines("init", "One line that describes the new repository.", &[tagged::<Initialized>()]);
    }
}
