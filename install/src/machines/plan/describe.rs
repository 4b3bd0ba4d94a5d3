//! Shows a plan, with the traffic that it causes.

use super::{Member, Plan};
use crate::exit::Exit;
use crate::machines::remote::Release;
use crate::machines::survey::Survey;
use crate::membership::growth::{self, VOIDS_SHEET};
use crate::membership::topology::hypothetical_node;
use crate::output::text::money;
use crate::ssh::Login;
use farshore_client::Client;
use farshore_core::topology::{Change, NodeRecord, NodeState};
use farshore_core::units::Bytes;

impl Plan {
    /// Empty if no node changes.
    pub(crate) async fn describe(
        &self,
        survey: &Survey<'_>,
        client: Option<&Client>,
    ) -> Result<String, Exit> {
        let steps = self.steps(survey);
        let mut lines = Vec::from_iter(steps.iter().map(|step| format!("  {step}")));
        if let Some(client) = client
            && self.changes_nodes()
        {
            lines.extend(self.traffic(client).await?);
        }
        lines.extend(self.voids_sheet.then(|| VOIDS_SHEET.into()));
        Ok(if steps.is_empty() { String::new() } else { format!("Plan\n{}", lines.join("\n")) })
    }

    /// Whether the copy of this program on a machine is to be installed.
    pub(crate) fn installs_program(&self, login: &Login, survey: &Survey<'_>) -> bool {
        let is_new = self.additions.iter().any(|new| new.address.login == *login);
        let is_upgraded =
            survey.is_upgrade && self.members.iter().any(|member| member.address.login == *login);
        (is_new || is_upgraded) && survey.machine(login).is_some_and(|machine| machine.session.is_staged)
    }

    fn steps(&self, survey: &Survey<'_>) -> Vec<String> {
        let sessions = survey.machines().map(|machine| &machine.session);
        let programs =
            sessions.filter(|session| self.installs_program(&session.login, survey)).map(|session| {
                let old =
                    session.installed.as_ref().map(|old| format!(", in place of {old}")).unwrap_or_default();
                format!("install Farshore {} on {}{old}", Release::own().version, session.login)
            });
        let strays = self.strays.iter().filter(|stray| stray.installed.is_some());
        let strays =
            strays.map(|stray| format!("take back the unfinished node {} at {}", stray.name, stray.address));
        let members = self.members.iter().filter_map(|member| {
            let node = format!("node {}{}", member.config.name, changes(member));
            match (member.installed.is_active, member.needs_restart) {
                (false, _) => Some(format!("start {node}")),
                (true, true) if self.nodes.is_empty() => {
                    Some(format!("restart {node}, since the cluster does not answer"))
                }
                (true, true) => Some(format!("restart {node}, while all others are up")),
                (true, false) => None,
            }
        });
        let clients = self.clients.iter().map(|name| format!("upgrade client {name}"));
        let additions = self.additions.iter().map(|new| {
            let size = if new.capacity == 0 { "a witness".into() } else { Bytes(new.capacity).to_string() };
            let place =
                new.store.as_ref().map_or(new.address.dir.display().to_string(), |store| store.address());
            format!("add node {} to {} at {}: {size} in {place}", new.name, new.label, new.advertise)
        });
        let removals = self.removals.iter().map(|node| {
            format!(
                "remove node {} of {}, which is {}, once its shards are on the others",
                node.name,
                node.region,
                node.state.as_str()
            )
        });
        strays.chain(programs).chain(members).chain(additions).chain(removals).chain(clients).collect()
    }

    async fn traffic(&self, client: &Client) -> Result<Vec<String>, Exit> {
        let leave = |node: &NodeRecord| {
            if node.state == NodeState::Lost { Change::Remove(node.id) } else { Change::Drain(node.id) }
        };
        let changes = Vec::from_iter(self.removals.iter().map(leave));
        let mut added = Vec::new();
        for (at, new) in self.additions.iter().enumerate() {
            let zone = Some(new.zone.clone());
            let capacity = new.capacity;
            added.push(NodeRecord { zone, capacity, ..hypothetical_node(at, new.label.as_str())? });
        }
        let mut lines = growth::describe_recoding(&growth::predict(client, &changes, &added).await?);
        if !changes.is_empty() {
            let moves = client.operator()?.plan(&changes, &added).await?;
            let cost = Some(moves.price_micros)
                .filter(|micros| *micros > 0)
                .map(|micros| format!(", for {}", money(micros)));
            let line =
                format!("About {} of shards move{}.", Bytes(moves.moved_bytes), cost.unwrap_or_default());
            lines.extend((moves.moved_bytes > 0).then_some(line));
        }
        Ok(lines)
    }
}

/// The options of a node that change, as the end of a sentence.
fn changes(member: &Member) -> String {
    let Member { config: old, wanted_config: new, .. } = member;
    let all = [
        member.has_moved().then(|| format!("advertise={}", member.advertise())),
        (old.listen != new.listen).then(|| format!("listen={}", new.listen)),
        (old.capacity != new.capacity).then(|| format!("capacity={}", Bytes(new.capacity))),
        new.http.as_ref().filter(|_| old.http != new.http).map(|http| format!("http={http}")),
        member.changes_bucket().then(|| "the given options and keys of its bucket".into()),
    ];
    let all = all.into_iter().flatten().reduce(|all, next| format!("{all} and {next}"));
    all.map(|all| format!(" with {all}")).unwrap_or_default()
}
