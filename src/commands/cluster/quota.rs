//! `farshore cluster quota`: how much space each repository may use.

use crate::args::{Global, QuotaArgs};
use crate::context::profile::connect;
use crate::exit::{self, Exit};
use farshore_client::session::quota::KnownRepository;
use farshore_core::catalogue::Quota;
use farshore_core::units::Bytes;
use serde_json::{Value, json};

/// `farshore cluster quota`.
pub async fn run(args: &QuotaArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let operator = client.operator()?;
    let mut known = operator.repositories().await?;
    if let Some(name) = &args.repository {
        let at = known.iter().position(|repo| repo.name == *name);
        let at =
            at.ok_or_else(|| Exit::code(exit::NO_REPOSITORY, format!("there is no repository {name}")))?;
        let quota = asked(args, known[at].quota)?;
        if quota != known[at].quota {
            operator.set_quota(known[at].id, quota).await?;
            known = operator.repositories().await?;
        }
        known.retain(|repo| repo.name == *name);
    }
    if global.json {
        println!(
            "{}",
            json!({"message_type": "quotas", "repositories": known.iter().map(row).collect::<Vec<_>>()})
        );
    } else if !global.quiet {
        println!(
            "{:<24}  {:>10}  {:>10}  {:>10}  {:>10}  {:>8}",
            "REPOSITORY", "HOLDS", "MAY HOLD", "TODAY", "A DAY", "SESSIONS"
        );
        for KnownRepository { name, quota, used, .. } in &known {
            let size =
                |bytes: Option<u64>| bytes.map_or_else(|| "-".into(), |bytes| Bytes(bytes).to_string());
            println!(
                "{name:<24}  {:>10}  {:>10}  {:>10}  {:>10}  {:>8}",
                size(used.map(|(all, _)| all)),
                size(quota.bytes),
                size(used.map(|(_, today)| today)),
                size(quota.daily_bytes),
                quota.sessions.map_or_else(|| "-".into(), |max| max.to_string()),
            );
        }
    }
    Ok(exit::OK)
}

/// The current quota with the requested changes applied.
fn asked(args: &QuotaArgs, now: Quota) -> Result<Quota, Exit> {
    let size = |flag: &str, text: &Option<String>, now: Option<u64>| match text.as_deref() {
        None => Ok(now),
        Some("none") => Ok(None),
        Some(text) => match text.parse::<Bytes>() {
            Ok(bytes) => Ok(Some(bytes.0)),
            Err(e) => Err(Exit::failure(format!("--{flag}: {e}"))),
        },
    };
    let sessions = match args.sessions.as_deref() {
        None => now.sessions,
        Some("none") => None,
        Some(text) => Some(text.parse().map_err(|e| Exit::failure(format!("--sessions: {e}")))?),
    };
    Ok(Quota {
        bytes: size("size", &args.size, now.bytes)?,
        daily_bytes: size("daily", &args.daily, now.daily_bytes)?,
        sessions,
    })
}

/// A repository in JSON.
fn row(repo: &KnownRepository) -> Value {
    json!({
        "name": repo.name, "bytes": repo.used.map(|(all, _)| all), "bytes_max": repo.quota.bytes,
        "bytes_today": repo.used.map(|(_, today)| today), "daily_bytes_max": repo.quota.daily_bytes,
        "sessions_max": repo.quota.sessions,
    })
}
