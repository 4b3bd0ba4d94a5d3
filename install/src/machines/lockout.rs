//! Names the machines that a change of CAs would lock out, and observes that the old CAs are forgotten.

use super::list;
use super::trust::{is_signed_by, trusted};
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::membership::enrolments::{self, own_key_id};
use crate::node::enrol::authority;
use crate::node::roster::Roster;
use crate::output::terminal::warn;
use farshore_client::__private::trust_of_nodes;
use farshore_core::topology::Name;
use farshore_proto::__private::{generation, key_id, newest_authority};
use farshore_proto::pki::{Authority, pem_blocks};
use std::path::Path;
use std::time::Duration;
use tokio::time::sleep;

const POLL: Duration = Duration::from_millis(500);
/// How often a node that SSH has updated is asked whether it has reloaded.
const POLLS_MAX: u32 = 20;

/// Names the clients that would refuse a node's certificate from this operator's CA, and returns whether there are
/// any. One without a record is taken to trust only the first CA.
pub async fn warn_of_distrust(dir: &Path, roster: &Roster, global: &Global) -> Result<bool, Exit> {
    let authority = authority(dir)?;
    let all = Vec::from_iter(pem_blocks(authority.ca_cert_pem()));
    let own = own_key_id(&authority).unwrap_or_default();
    let is_first = all.iter().any(|pem| key_id(pem).as_ref() == Some(&own) && generation(pem) == 0);
    if all.len() == 1 || is_first {
        return Ok(false);
    }
    let Some((client, _)) = list::reach(dir, global).await else { return Ok(false) };
    let mut clients = enrolments::of_others(&client, &dir.join("profile.toml")).await?;
    clients.retain(|name, known| !known.trusted.contains(&own) && !roster.clients.contains_key(name));
    let names = Vec::from_iter(clients.keys().map(Name::as_str)).join(", ");
    if !names.is_empty() {
        warn(
            global,
            &format!("a node's certificate from the new CA locks out {names}, until each is invited again"),
        );
    }
    Ok(!names.is_empty())
}

/// A `cluster renew --forget-old`.
pub struct Forgetting<'a> {
    pub dir: &'a Path,
    pub roster: &'a Roster,
    /// The nodes whose files are in `dir`.
    pub copied: &'a [Name],
    pub global: &'a Global,
}

/// The refusal to keep a CA that may not be the newest of those that `holder` trusts.
pub fn not_newest(holder: &str) -> Exit {
    Exit::failure(format!(
        "your CA is not known to be the newest in {holder}, so it must not be the one that stays. Have the operator \
         with the newest run this, or begin again with `farshore cluster renew --authority`"
    ))
}

impl Forgetting<'_> {
    fn has_login(&self, node: &Name) -> bool {
        self.roster.addresses().any(|(known, _)| known.name == *node)
    }

    /// Refuses to keep only this CA if a node has a newer one, or if a machine would be locked out without the
    /// operator's word. SSH has shown that for the machines which it reaches.
    pub async fn check(&self, authority: &Authority, accepts_lockout: bool) -> Result<(), Exit> {
        let own = own_key_id(authority);
        let mut names = Vec::new();
        match list::reach(self.dir, self.global).await {
            None if self.roster.list_version > 0 => {
                let text = "the cluster has no quorum or refuses your profile, and must record this; see farshore status";
                return Err(Exit::code(exit::UNAVAILABLE, text));
            }
            None => {
                names.push("any machine that joined with a code, because the cluster does not answer".into())
            }
            Some((client, _)) => {
                for (node, used) in trust_of_nodes(&client).await? {
                    if used
                        .as_ref()
                        .is_some_and(|used| newest_authority(&used.ca_pem).and_then(key_id) != own)
                    {
                        return Err(not_newest(&format!("what node {} trusts", node.name)));
                    }
                    let is_renewed = used.is_some_and(|used| is_signed_by(authority, &used.cert_pem));
                    if !is_renewed && !self.has_login(&node.name) && !self.copied.contains(&node.name) {
                        names.push(format!("node {}", node.name));
                    }
                }
                let mut clients = enrolments::of_others(&client, &self.dir.join("profile.toml")).await?;
                clients.retain(|name, known| known.signer != own && !self.roster.clients.contains_key(name));
                names.extend(clients.into_keys().map(String::from));
            }
        }
        // With one CA left, this repeats a command that had the operator's word.
        if names.is_empty() || pem_blocks(&trusted(self.dir)?).count() == 1 {
            return Ok(());
        }
        let names = names.join(", ");
        if !accepts_lockout {
            return Err(Exit::failure(format!(
                "forgetting the old CA would lock out {names}. Invite each again, or add --accept-lockout"
            )));
        }
        warn(self.global, &format!("locked out until invited again: {names}"));
        Ok(())
    }

    /// Says which nodes were seen to trust only the new CA. Fails if one that SSH has updated was not.
    pub async fn observe(&self) -> Result<(), Exit> {
        let own = own_key_id(&authority(self.dir)?);
        let Some((client, list)) = list::reach(self.dir, self.global).await else {
            println!("The cluster does not answer, so its nodes may still trust the old CA.");
            return self.fail_for(self.roster.addresses().map(|(node, _)| &node.name));
        };
        let mut open = Vec::new();
        for _ in 0..POLLS_MAX {
            open.clear();
            for (node, used) in trust_of_nodes(&client).await? {
                // An earlier release cannot be asked, but SSH has replaced its file and had it reloaded.
                let is_done = used.map_or(list.is_none() && self.has_login(&node.name), |used| {
                    pem_blocks(&used.ca_pem).all(|pem| key_id(pem) == own)
                });
                open.extend((!is_done).then_some(node.name));
            }
            if self.fail_for(&open).is_ok() {
                break;
            }
            sleep(POLL).await;
        }
        match Vec::from_iter(open.iter().map(Name::as_str)).join(", ") {
            names if names.is_empty() => println!("Only the new CA is trusted."),
            names => println!(
                "These nodes may still trust the old CA: {names}. Once they have pki/ca.pem, repeat this."
            ),
        }
        self.fail_for(&open)
    }

    fn fail_for<'n>(&self, open: impl IntoIterator<Item = &'n Name>) -> Result<(), Exit> {
        if open.into_iter().any(|name| self.has_login(name)) {
            return Err(Exit::code(
                exit::UNAVAILABLE,
                "not every node was seen without the old CA; repeat this command",
            ));
        }
        Ok(())
    }
}
