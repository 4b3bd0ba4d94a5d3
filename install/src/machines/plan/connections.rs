//! Checks that new and changed nodes reach their buckets and each other.

use super::{Addition, Member, Plan};
use crate::exit::Exit;
use crate::machines::remote::{Request, dial};
use crate::machines::survey::Survey;
use crate::node::bucket::{self, Trial};
use crate::output::terminal::warn;
use crate::ssh::Login;

/// An address that others are to call.
struct Endpoint<'a> {
    login: &'a Login,
    advertise: &'a str,
    /// `None` if its node listens already.
    port: Option<u16>,
}

pub(super) async fn check(plan: &Plan, survey: &mut Survey<'_>) -> Result<(), Exit> {
    check_buckets(plan, survey).await?;
    let endpoints = endpoints(plan);
    for (login, port) in endpoints.iter().filter_map(|endpoint| Some((endpoint.login, endpoint.port?))) {
        survey.session(login)?.ask(Request::Listen(port)).await?;
    }
    let failures = call_all(plan, &endpoints, survey).await.join("; ");
    if !failures.is_empty() {
        return Err(Exit::failure(format!(
            "{failures}. Open the port, or add ?advertise=HOST:PORT; see docs/cluster/deploy.md. Nothing was changed"
        )));
    }
    if std::env::var_os("FARSHORE_PROXY").is_none() {
        for Endpoint { advertise, .. } in endpoints.iter() {
            if let Err(exit) = dial(advertise).await {
                warn(survey.global, &format!("this machine cannot reach {advertise}: {}", exit.message));
            }
        }
    }
    Ok(())
}

async fn check_buckets(plan: &Plan, survey: &mut Survey<'_>) -> Result<(), Exit> {
    let strays = Vec::from_iter(plan.strays.iter().filter_map(|stray| stray.installed.as_ref()?.id().ok()));
    for Addition { label, address, store, keys, .. } in &plan.additions {
        let Some(store) = store.clone() else { continue };
        let trial = Trial {
            label: label.clone(),
            store,
            keys: keys.clone(),
            owners: strays.clone(),
            may_be_empty: true,
        };
        survey.session(&address.login)?.ask(Request::CheckBucket(trial.into())).await?;
    }
    for member in plan.members.iter().filter(|member| member.changes_bucket()) {
        let Member { id, address, config, installed, wanted, new_keys, .. } = member;
        let Some(store) = bucket::of_config(wanted)? else { continue };
        let unknown = || Exit::failure(format!("{address}: its keys cannot be read; add credentials=FILE"));
        let keys = new_keys.clone().or(installed.keys.clone()).ok_or_else(unknown)?;
        let trial =
            Trial { label: config.region.clone(), store, keys, owners: vec![*id], may_be_empty: false };
        survey.session(&address.login)?.ask(Request::CheckBucket(trial.into())).await?;
    }
    Ok(())
}

fn endpoints(plan: &Plan) -> Vec<Endpoint<'_>> {
    let port_of = |listen: &str| listen.rsplit_once(':')?.1.parse().ok();
    let mut endpoints = Vec::new();
    for Addition { address, advertise, port, .. } in &plan.additions {
        // A node that makes way may hold the port, which others have reached before.
        let mut old = plan.displaced_on(&address.login).into_iter().filter_map(|node| node.parsed().ok());
        if old.all(|config| port_of(&config.listen) != Some(*port)) {
            endpoints.push(Endpoint { login: &address.login, advertise, port: Some(*port) });
        }
    }
    for member in &plan.members {
        let listen = &member.wanted_config.listen;
        let has_new_port = *listen != member.config.listen;
        if has_new_port || member.has_moved() {
            let port = if has_new_port || !member.installed.is_active { port_of(listen) } else { None };
            endpoints.push(Endpoint { login: &member.address.login, advertise: member.advertise(), port });
        }
    }
    endpoints
}

/// Has every machine call each endpoint, and each new machine the nodes that are up. Returns the failures.
async fn call_all(plan: &Plan, endpoints: &[Endpoint<'_>], survey: &mut Survey<'_>) -> Vec<String> {
    let mut failures = Vec::new();
    let has_moved = |id| plan.members.iter().any(|member| member.id == id && member.has_moved());
    for session in survey.sessions() {
        let login = session.login.clone();
        let is_new = plan.additions.iter().any(|new| new.address.login == login);
        if !is_new && plan.members.iter().all(|member| member.address.login != login) {
            continue;
        }
        let old = plan.nodes.iter().filter(|node| {
            is_new && node.state.answers() && !plan.removals.contains(node) && !has_moved(node.id)
        });
        // A router may not forward a connection from inside, and a node does not call itself.
        let new = endpoints.iter().filter(|endpoint| *endpoint.login != login);
        for addr in new.map(|endpoint| endpoint.advertise).chain(old.map(|node| &*node.addr)) {
            let failure = session.ask(Request::Dial(addr.into())).await.err();
            failures.extend(failure.map(|exit| format!("{addr} cannot be reached from {}", exit.message)));
        }
    }
    failures
}
