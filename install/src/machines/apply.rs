//! Carries out a plan: the nodes that stay, then the new ones, then those that leave.

use super::plan::{Addition, Member, Plan};
use super::remote::Request;
use super::survey::Survey;
use super::{clients, confirm, connect, list, lockout, restart, sync, trust};
use crate::args::{Global, MachinesArgs, SetupArgs};
use crate::exit::{self, Exit};
use crate::local::sheet;
use crate::node::bucket;
use crate::node::enrol::authority;
use crate::node::installed::NodeFiles;
use crate::node::roster::{Roster, RosterNode};
use crate::output::terminal::{print_info, warn};
use crate::output::text::count;
use farshore_client::removal::{self, Removal};
use farshore_client::{Client, Error};
use farshore_core::host::{random, real::OsEntropy};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::tls::Caller;
use farshore_sdk::files;
use farshore_sdk::provision::directory::UP_FILE;
use farshore_sdk::provision::setup::{self, InitialVoter, OPERATOR};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_secs(1);
/// How long the cluster may take to give its votes to the new nodes.
const VOTERS_WAIT: Duration = Duration::from_secs(60);
/// Polls in a row without repair work, after which a removal is stuck.
const STUCK_POLLS: u32 = 120;
/// Polls after which a removal says again what it waits for.
const REPORT_POLLS: u64 = 60;

/// Returns an error to end with if a change of all machines has missed some.
pub(super) async fn run(
    dir: &Path,
    roster: &mut Roster,
    plan: Plan,
    survey: &mut Survey<'_>,
    args: &SetupArgs,
    flags: &MachinesArgs,
) -> Result<Option<Exit>, Exit> {
    let global = survey.global;
    record(dir, roster, &plan, |member| !member.has_moved(), global).await?;
    if !dir.join("profile.toml").exists() && !roster.is_founded {
        let authority = setup::write_authority(dir, ClusterId(random(&OsEntropy)), "")?;
        let endpoints = plan.additions.iter().map(|new| new.advertise.clone()).collect();
        setup::write_profile(dir, &authority, OPERATOR, endpoints)?;
    }
    for member in &plan.members {
        trust::update_node(dir, &member.installed, survey.session(&member.address.login)?).await?;
    }
    restart::all(dir, &plan, survey).await?;
    record(dir, roster, &plan, |_| true, global).await?;
    if !plan.additions.is_empty() {
        let names = Box::pin(lockout::distrusting(dir, roster, global)).await?.join(", ");
        if !names.is_empty() {
            warn(
                global,
                &format!("a new node will lock out {names}, until each is invited again for the new CA"),
            );
        }
        for name in trust::update_clients(dir, roster, global).await? {
            warn(
                global,
                &format!("client {name} was not reached, and may not trust a new node; invite it again"),
            );
        }
    }
    add_nodes(dir, roster, &plan, survey).await?;
    let client = connect(dir, global).await?;
    // A removal may take days, and the sheet must name the new nodes meanwhile.
    publish(dir, roster, &client, survey).await?;
    if !plan.additions.is_empty() {
        wait_for_voters(&client, global).await?;
    }
    test_notifications(roster, &plan, survey, !args.running.notify.is_empty()).await?;
    if !plan.removals.is_empty() || plan.members.iter().any(Member::has_moved) {
        let is_stranding = clients::redirect(dir, roster, &client, &plan.removals, global).await?;
        if is_stranding && !plan.removals.is_empty() {
            confirm(flags).await.map_err(|exit| Exit::code(exit.code, "no node was removed"))?;
        }
    }
    remove_nodes(&plan, &client, survey, args.accept_loss).await?;
    publish(dir, roster, &client, survey).await?;
    let changes_all =
        survey.is_upgrade || !args.running.notify.is_empty() || !args.running.settings.is_empty();
    let mut missed = if changes_all { missed_nodes(&plan, roster, global) } else { Vec::new() };
    if survey.is_upgrade {
        missed.extend(clients::upgrade_all(roster, client.topology().await?.cluster, global).await);
    }
    let text =
        format!("these machines stay as they were: {}; repeat this when they answer", missed.join(", "));
    Ok((!missed.is_empty()).then(|| Exit::code(exit::UNAVAILABLE, text)))
}

/// Starts the members together, and waits for their quorum.
pub(super) async fn revive(
    dir: &Path,
    roster: &mut Roster,
    plan: &Plan,
    survey: &mut Survey<'_>,
) -> Result<(), Exit> {
    for member in &plan.members {
        restart::start(member, plan, survey, true).await?;
    }
    put_nodes(roster, plan, |_| true)?;
    roster.count_change();
    roster.save(dir)?;
    sync::set_endpoints(dir, roster)?;
    for member in &plan.members {
        let wait = Request::Start { dir: member.installed.dir.clone(), is_restart: false, skips_wait: false };
        survey.session(&member.address.login)?.ask(wait).await?;
    }
    if plan.members.iter().any(Member::has_moved) {
        clients::redirect(dir, roster, &connect(dir, survey.global).await?, &[], survey.global).await?;
    }
    survey.refresh().await;
    Ok(())
}

/// The nodes that SSH should have reached, and has not. Those without a login only get a warning.
fn missed_nodes(plan: &Plan, roster: &Roster, global: &Global) -> Vec<String> {
    let is_missed = |node: &&NodeRecord| {
        !plan.removals.contains(node) && plan.members.iter().all(|member| member.id != node.id)
    };
    let names = plan.nodes.iter().filter(is_missed).map(|node| node.name.to_string());
    let (missed, others): (Vec<_>, Vec<_>) =
        names.partition(|name| roster.addresses().any(|(node, _)| node.name.as_str() == name));
    if !others.is_empty() {
        warn(
            global,
            &format!("these nodes have no known login, and stay as they were: {}", others.join(", ")),
        );
    }
    missed
}

/// Commits the roster before any machine changes, so that a repeated command knows them, and so that of two
/// operators only one goes on. A move is recorded only afterwards, because that command recognises it by the old
/// address.
async fn record(
    dir: &Path,
    roster: &mut Roster,
    plan: &Plan,
    is_ready: fn(&&Member) -> bool,
    global: &Global,
) -> Result<(), Exit> {
    put_nodes(roster, plan, is_ready)?;
    files::own_dir(dir)?;
    Box::pin(list::commit(dir, roster, global)).await
}

fn put_nodes(roster: &mut Roster, plan: &Plan, is_ready: fn(&&Member) -> bool) -> Result<(), Exit> {
    for member in plan.members.iter().filter(is_ready) {
        let node = RosterNode::new(
            member.config.name.clone(),
            member.config.region.clone(),
            member.advertise().into(),
        );
        let store = bucket::of_config(&member.wanted)?.as_ref().map(bucket::address);
        roster.put(RosterNode { address: Some(member.address.clone()), store, ..node });
    }
    for Addition { name, label, advertise, address, store, .. } in &plan.additions {
        let node = RosterNode::new(name.clone(), label.clone(), advertise.clone());
        let store = store.as_ref().map(bucket::address);
        roster.put(RosterNode { address: Some(address.clone()), store, is_pending: true, ..node });
    }
    Ok(())
}

/// The first node founds the cluster alone. The others join it as they would later.
async fn add_nodes(
    dir: &Path,
    roster: &mut Roster,
    plan: &Plan,
    survey: &mut Survey<'_>,
) -> Result<(), Exit> {
    let mut peers: Vec<(NodeId, String)> =
        plan.nodes.iter().map(|node| (node.id, node.addr.clone())).collect();
    if plan.additions.is_empty() {
        return Ok(());
    } else if !roster.is_founded {
        sync::set_endpoints(dir, roster)?;
    }
    let authority = authority(dir)?;
    let mut certificates = Vec::new();
    let mut uninstalled = BTreeSet::new();
    let mut founds = !roster.is_founded && plan.members.is_empty();
    for new in &plan.additions {
        let public = survey.session(&new.address.login)?.call(Request::MakeKey(new.name.clone())).await?;
        let certified =
            authority.certify_node(public, authority.limit(setup::validity())).map_err(Exit::failure)?;
        let (Caller::Node(id), cert_pem) = certified else { unreachable!("it has certified a node") };
        peers.push((id, new.advertise.clone()));
        certificates.push((id, cert_pem));
    }
    for (new, (id, cert_pem)) in plan.additions.iter().zip(certificates) {
        let others = Vec::from_iter(peers.iter().filter(|(peer, _)| *peer != id).cloned());
        let voters = [InitialVoter { id: id.to_string(), addr: new.advertise.clone() }];
        let files = NodeFiles {
            config: new.config(authority.cluster(), &others, plan, roster)?.to_string(),
            ca_pem: authority.ca_cert_pem().into(),
            cert_pem,
            key_pem: String::new(),
            keys: new.store.as_ref().map(|_| new.keys.clone()),
            bootstrap: std::mem::take(&mut founds).then(|| serde_json::json!(voters).to_string()),
        };
        let global = survey.global;
        let installs = plan.installs_program(&new.address.login, survey);
        let session = survey.session(&new.address.login)?;
        // The node whose disk or port this one takes over would claim it at its next start.
        for old in plan
            .leavers
            .iter()
            .filter(|old| plan.is_replaced_on(old, &new.address.login) && uninstalled.insert(old.id))
        {
            session.ask(Request::Uninstall(old.installed.dir.clone())).await?;
        }
        if installs {
            session.ask(Request::InstallProgram).await?;
        }
        let config_dir = session.call(Request::Install(files)).await?;
        let started =
            session.ask(Request::Start { dir: config_dir, is_restart: false, skips_wait: false }).await;
        let advice =
            format!("Correct that and repeat this command, or run `farshore setup --remove {}`", new.name);
        started.map_err(|exit| Exit::code(exit.code, format!("{}. {advice}", exit.message)))?;
        print_info(global, &format!("Node {} is up.", new.name));
    }
    roster.is_founded = true;
    roster.save(dir)
}

/// Until then, the loss of the first machine would stop the cluster.
async fn wait_for_voters(client: &Client, global: &Global) -> Result<(), Exit> {
    let deadline = Instant::now() + VOTERS_WAIT;
    while Instant::now() < deadline {
        let nodes = client.status().await?.nodes;
        let up = || nodes.iter().filter(|known| known.node.state == NodeState::Up);
        if up().count() < 3 || nodes.iter().filter(|known| known.voter).count() >= 3 {
            return Ok(());
        }
        sleep(POLL / 4).await;
    }
    warn(global, "fewer than three nodes vote yet; see farshore cluster status");
    Ok(())
}

/// Each machine sends a test of its own, because clouds block different ports.
async fn test_notifications(
    roster: &Roster,
    plan: &Plan,
    survey: &mut Survey<'_>,
    is_given: bool,
) -> Result<(), Exit> {
    let (global, Some(targets)) = (survey.global, &roster.notify) else { return Ok(()) };
    for session in survey.sessions() {
        let is_old = plan.members.iter().any(|member| member.address.login == session.login);
        if (is_given && is_old) || plan.additions.iter().any(|new| new.address.login == session.login) {
            for why in session.call::<Vec<String>>(Request::TestNotify(targets.clone())).await? {
                warn(global, &format!("{} cannot notify {why}", session.login));
            }
        }
    }
    Ok(())
}

async fn remove_nodes(
    plan: &Plan,
    client: &Client,
    survey: &mut Survey<'_>,
    accepts_loss: bool,
) -> Result<(), Exit> {
    let global = survey.global;
    let ids = Vec::from_iter(plan.removals.iter().map(|node| node.id));
    let names = Vec::from_iter(plan.removals.iter().map(|node| node.name.as_str())).join(", ");
    if !ids.is_empty() {
        print_info(
            global,
            &format!("Moving the shards of {names}; backups go on. If you stop this, repeat it later."),
        );
        wait_until_removed(client, &ids, accepts_loss, global).await.map_err(|exit| {
            Exit::code(exit.code, format!("{names} cannot be removed yet: {}", exit.message))
        })?;
        print_info(global, &format!("Removed {names}."));
    }
    for old in plan.leavers.iter().filter(|old| plan.additions.iter().all(|new| new.address != old.address)) {
        if !plan.additions.iter().any(|new| plan.is_replaced_on(old, &new.address.login)) {
            survey.session(&old.address.login)?.ask(Request::Uninstall(old.installed.dir.clone())).await?;
        }
        print_info(global, &format!("Once `farshore check --all` passes, you can delete {}.", old.address));
    }
    Ok(())
}

async fn wait_until_removed(
    client: &Client,
    ids: &[NodeId],
    accepts_loss: bool,
    global: &Global,
) -> Result<(), Exit> {
    let mut reports = (0..).map(|polls| polls % REPORT_POLLS == REPORT_POLLS / 4);
    let mut idle_polls = 0;
    let mut last = None;
    loop {
        let refusal = match removal::step(client, ids, accepts_loss).await {
            Ok(Removal::Done) => return Ok(()),
            Err(Error::Policy(why)) => return Err(Exit::failure(why)),
            other => other.err(),
        };
        let status = client.status().await?;
        let progress = Some((status.packs, status.repair.rebuilt, status.repair.links.clone()));
        idle_polls = if status.repair.pending() == 0 && last == progress { idle_polls + 1 } else { 0 };
        last = progress;
        if reports.next() == Some(true) {
            let leaving = status.nodes.iter().filter(|known| ids.contains(&known.node.id));
            let states = Vec::from_iter(
                leaving.map(|known| format!("{} is {}", known.node.name, known.node.state.as_str())),
            );
            let cause = refusal.as_ref().map_or(
                format!("{} to move or repair", count(status.repair.pending(), "pack")),
                ToString::to_string,
            );
            print_info(global, &format!("Waiting: {}; {cause}", states.join(", ")));
        }
        match refusal {
            _ if idle_polls < STUCK_POLLS => {}
            _ if status.unreadable > 0 && !accepts_loss => {
                let packs = count(status.unreadable, "pack");
                let next = "bring the missing nodes back, or add --accept-loss if they are gone for good";
                return Err(Exit::code(exit::UNAVAILABLE, format!("{packs} cannot be read; {next}")));
            }
            Some(refusal) => return Err(refusal.into()),
            None => {}
        }
        sleep(POLL).await;
    }
}

/// Brings the roster, its copies, the operator's profile and the sheet in line with the cluster.
async fn publish(
    dir: &Path,
    roster: &mut Roster,
    client: &Client,
    survey: &mut Survey<'_>,
) -> Result<(), Exit> {
    let (retired, nodes): (Vec<_>, Vec<_>) =
        client.topology().await?.nodes.into_iter().partition(|node| node.state == NodeState::Retired);
    roster.nodes.retain(|known| retired.iter().all(|node| node.name != known.name));
    for node in &nodes {
        // The nodes of stores on this machine are not listed.
        if !dir.join(UP_FILE).exists() || roster.nodes.iter().any(|known| known.name == node.name) {
            roster.put(RosterNode::new(node.name.clone(), node.region.clone(), node.addr.clone()));
        }
    }
    sync::set_endpoints(dir, roster)?;
    let shared = sync::share(dir, roster, &nodes, survey).await;
    sheet::write(dir).and(shared)
}
