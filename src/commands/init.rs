//! `farshore init`: creates a repository and reports its durability and storage overhead.

use crate::args::{Global, InitArgs};
use crate::context::{profile, secret};
use crate::exit::{self, Exit};
use crate::health::survival::can_keep_quorum;
use farshore_client::client::NewKey;
use farshore_client::crypto::KdfParams;
use farshore_client::format::RepoConfig;
use farshore_core::level::LEVEL_KEYS;
use farshore_core::policy::{self, Policy};
use farshore_core::topology::NodeRecord;
use serde_json::json;

/// Runs `farshore init`.
pub async fn run(args: InitArgs, global: &Global) -> Result<u8, Exit> {
    let asked = args.survive.as_deref().map(str::parse::<Policy>).transpose();
    let asked = asked.map_err(|e| Exit::failure(format!("--survive: {e}")))?;
    let name = profile::repo_name(global)?.to_owned();
    let client = profile::connect(global).await?;
    if client.find_repository(&name).await.is_ok() {
        return Err(Exit::failure(format!("repository {name:?} already exists")));
    }
    let (secret, note) = (secret::for_new_repository(global)?, secret::note(None, None));
    let key = NewKey { secret, kdf: KdfParams::default(), note };
    // If the nodes are not upgraded yet, clients may not be either, so the key uses the older
    // format.
    let old = client.status().await.is_ok_and(|status| status.feature_level < LEVEL_KEYS);
    let topology = client.topology().await?;
    let policy = asked.unwrap_or_else(|| policy::default_for(&topology.nodes));
    let repository = client.create_repository_with(&name, policy, &key, RepoConfig::default(), old).await?;
    let scheme = client.scheme_for(&policy).await?;
    if global.json {
        let line = json!({
            "message_type": "initialized", "id": repository.id().to_string(), "repository": name,
            "policy": policy.to_string(), "scheme": scheme.to_string(),
            "overhead": scheme.n() as f64 / scheme.k() as f64,
        });
        println!("{line}");
    } else if !global.quiet {
        println!("created repository {name} ({})", repository.id());
        if asked.is_none() {
            println!("{}", describe_default(&policy));
        }
        println!("{}", policy::explain(scheme, &policy, &topology.nodes));
        if let Some(warning) = quorum_warning(&policy, &topology.nodes) {
            println!("{warning}");
        }
        println!(
            "Nobody can help if the passphrase is lost: keep a copy of it elsewhere, or a recovery key on paper (farshore key add --recovery)."
        );
    }
    Ok(exit::OK)
}

fn describe_default(policy: &Policy) -> String {
    let why = match policy.providers {
        0 => "All storage nodes are with one provider, so the loss of that cloud is NOT survived.",
        _ => "The data survives the loss of any one whole cloud.",
    };
    format!("Chose the policy \"{policy}\" (--survive sets another). {why}")
}

fn quorum_warning(policy: &Policy, nodes: &[NodeRecord]) -> Option<String> {
    let goal = policy.whole_domains();
    (goal.names_domains() && !can_keep_quorum(&goal, nodes)).then(|| {
        format!(
            "The quorum does not survive the loss of any {goal}: backups would stop, and restores need --stale. \
             Add a witness in a further place."
        )
    })
}
