//! Starts and restarts the members one at a time, and stops at the first that does not come back healthy.

use super::connect;
use super::plan::{Member, Plan};
use super::remote::Request;
use super::survey::Survey;
use crate::exit::{self, Exit};
use crate::node::installed::RESTART_FILE;
use crate::output::terminal::{print_info, warn};
use crate::output::text::count;
use farshore_client::Client;
use farshore_client::api::{ClusterStatus, NodeStatus, StatusDetails};
use farshore_core::id::NodeId;
use farshore_core::topology::NodeState;
use farshore_sdk::health::status::HEARTBEAT_OVERDUE_MS;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(500);
/// A node that crashes soon after its start must not pass for healthy.
const STEADY: Duration = Duration::from_secs(5);
/// How long the other nodes may take to be up, and repair to catch up with a restart.
const NODES_WAIT: Duration = Duration::from_secs(60);
const REPAIR_WAIT: Duration = Duration::from_secs(600);

pub(super) async fn all(dir: &Path, plan: &Plan, survey: &mut Survey<'_>) -> Result<(), Exit> {
    let is_up = |member: &&Member| {
        member.installed.is_active
            && plan.nodes.iter().any(|node| node.id == member.id && node.state.answers())
    };
    // Restarting a node that is down risks nothing, and a new release may be its cure.
    let (mut up, down): (Vec<&Member>, Vec<&Member>) = plan.members.iter().partition(is_up);
    for member in down {
        match start(member, plan, survey, false).await {
            // A broken node must not hold up the change that makes up for it.
            Err(exit) if !member.is_given && !member.needs_restart => warn(survey.global, &exit.message),
            started => started?,
        }
    }
    for member in up.iter().filter(|member| !member.needs_restart) {
        configure(member, survey).await?;
    }
    up.retain(|member| member.needs_restart);
    if up.is_empty() {
        return Ok(());
    }
    let client = connect(dir, survey.global).await?;
    let leader = client.topology().await?.leader;
    // A node that still counts as up may need its new address or key to be healthy.
    up.sort_by_key(|member| (!member.has_moved() && !member.changes_bucket(), Some(member.id) == leader));
    let stopped =
        |exit: Exit| Exit::code(exit.code, format!("{}. No further node was restarted", exit.message));
    let degraded = wait_until_healthy(&client, u64::MAX, Some(up[0].id)).await.map_err(stopped)?;
    for member in up {
        start(member, plan, survey, false).await.map_err(stopped)?;
        wait_until_healthy(&client, degraded, None).await.map_err(stopped)?;
    }
    Ok(())
}

async fn configure(member: &Member, survey: &mut Survey<'_>) -> Result<(), Exit> {
    let dir = member.installed.dir.clone();
    let mut files = Vec::from_iter(member.new_keys.iter().flat_map(|keys| keys.to_files(&dir)));
    files.extend(
        (member.wanted != member.installed.config).then(|| ("node.toml".into(), member.wanted.clone())),
    );
    if files.is_empty() {
        return Ok(());
    } else if member.needs_restart {
        // After an interruption, the files would no longer differ.
        files.insert(0, (RESTART_FILE.into(), String::new()));
    }
    survey.session(&member.address.login)?.ask(Request::Update { dir, files }).await
}

pub(super) async fn start(
    member: &Member,
    plan: &Plan,
    survey: &mut Survey<'_>,
    skips_wait: bool,
) -> Result<(), Exit> {
    let login = &member.address.login;
    if plan.installs_program(login, survey) {
        survey.session(login)?.ask(Request::InstallProgram).await?;
    }
    configure(member, survey).await?;
    let dir = member.installed.dir.clone();
    let is_restart = member.needs_restart;
    survey.session(login)?.ask(Request::Start { dir, is_restart, skips_wait }).await?;
    print_info(
        survey.global,
        &format!("Node {} is {}.", member.config.name, if skips_wait { "started" } else { "up" }),
    );
    Ok(())
}

/// Waits until every node has been up for a while, and at most this many packs are degraded. Returns their
/// number.
async fn wait_until_healthy(client: &Client, degraded: u64, excused: Option<NodeId>) -> Result<u64, Exit> {
    let began = Instant::now();
    let mut steady_since = Instant::now();
    loop {
        let seen = client.detailed_status().await.map_err(|e| e.to_string());
        match seen.and_then(|(status, details)| fault(&status, &details, excused).map_or(Ok(status), Err)) {
            Err(why) if began.elapsed() > NODES_WAIT => return Err(Exit::code(exit::UNAVAILABLE, why)),
            Err(_) => steady_since = Instant::now(),
            Ok(_) if steady_since.elapsed() < STEADY => {}
            Ok(status) if status.under_target <= degraded => return Ok(status.under_target),
            Ok(status) if began.elapsed() > REPAIR_WAIT => {
                let packs = count(status.under_target, "pack");
                return Err(Exit::code(exit::UNDER_TARGET, format!("repair has not caught up with {packs}")));
            }
            Ok(_) => {}
        }
        sleep(POLL).await;
    }
}

/// Why no node may be stopped now.
fn fault(status: &ClusterStatus, details: &StatusDetails, excused: Option<NodeId>) -> Option<String> {
    let works = |known: &&NodeStatus| {
        let is_heard = known.heard && known.silent_ms <= HEARTBEAT_OVERDUE_MS;
        known.node.state == NodeState::Retired
            || (known.node.state.answers() && is_heard && !details.store_errors.contains_key(&known.node.id))
    };
    match status.nodes.iter().find(|known| !works(known) && Some(known.node.id) != excused) {
        _ if status.stale => Some("the cluster has no quorum".into()),
        Some(known) => {
            Some(format!("node {} is not healthy; bring it back or remove it first", known.node.name))
        }
        None => None,
    }
}
