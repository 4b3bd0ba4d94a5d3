//! `farshore cluster quota`: how much space each repository may use.

use crate::args::{Global, QuotaArgs};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::output::json;
use crate::output::table::{Table, left, right};
use farshore_client::transport::quota::KnownRepository;
use farshore_core::catalogue::Quota;
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore cluster quota --json`: one line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    Quotas {
        /// The repositories, ordered by id.
        repositories: Vec<Usage>,
    },
}

#[derive(Serialize, JsonSchema)]
struct Usage {
    /// Name of the repository.
    name: String,
    /// Bytes of its shards on all nodes, without garbage; null without a quota, when nothing is
    /// counted.
    bytes: Option<u64>,
    /// Limit on `bytes`; null for none.
    bytes_max: Option<u64>,
    /// Bytes of shards committed since midnight UTC; null without a quota.
    bytes_today: Option<u64>,
    /// Limit on `bytes_today`; null for none.
    daily_bytes_max: Option<u64>,
    /// Limit on concurrent sessions; null for none.
    sessions_max: Option<u32>,
}

/// `farshore cluster quota`.
pub(crate) async fn run(args: &QuotaArgs, global: &Global) -> Result<u8, Exit> {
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
    let repositories: Vec<Usage> = known.iter().map(usage).collect();
    if global.json {
        json::print(&Output::Quotas { repositories });
    } else if !global.quiet {
        println!("{}", table(&repositories));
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

fn usage(repo: &KnownRepository) -> Usage {
    Usage {
        name: repo.name.clone(),
        bytes: repo.used.map(|(all, _)| all),
        bytes_max: repo.quota.bytes,
        bytes_today: repo.used.map(|(_, today)| today),
        daily_bytes_max: repo.quota.daily_bytes,
        sessions_max: repo.quota.sessions,
    }
}

fn table(repositories: &[Usage]) -> Table {
    let numbers = ["USED", "LIMIT", "TODAY", "DAILY LIMIT", "SESSIONS"].map(right);
    let mut table = Table::new([left("REPOSITORY")].into_iter().chain(numbers));
    for repo in repositories {
        let sizes = [repo.bytes, repo.bytes_max, repo.bytes_today, repo.daily_bytes_max];
        let sizes = sizes.map(|bytes| bytes.map_or("-".into(), |bytes| Bytes(bytes).to_string()));
        let sessions = repo.sessions_max.map_or("-".into(), |max| max.to_string());
        table.row([repo.name.clone()].into_iter().chain(sizes).chain([sessions]));
    }
    table
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-quota");
    }
}
