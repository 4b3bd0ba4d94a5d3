//! Names the machines that a change of CAs would lock out, and observes that the old CAs are forgotten.

use super::list;
use super::trust::{is_signed_by, trusted};
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::membership::enrolments::{self, own_key_id};
use crate::node::enrol::authority;
use crate::node::roster::Roster;
use crate::output::terminal::warn;
use farshore_client::client::members::trust_of_nodes;
use farshore_core::topology::Name;
use farshore_proto::pki::order::{generation, key_id, newest_authority};
use farshore_proto::pki::{Authority, pem_blocks};
use std::path::Path;
use std::time::Duration;
use tokio::time::sleep;

const POLL: Duration = Duration::from_millis(500);
/// How often a node that SSH has updated is asked whether it has reloaded.
const POLLS_MAX: u32 = 20;
/// Stands for the clients that only the catalogue could name.
const UNKNOWN: &str = "any machine that joined with a code, because the cluster does not answer";

/// The generation of the CA that signs.
fn own_generation(authority: &Authority) -> u32 {
    let own = own_key_id(authority);
    pem_blocks(authority.ca_cert_pem()).filter(|pem| key_id(pem) == own).map(generation).max().unwrap_or(0)
}

/// The clients that would refuse a node's certificate from this operator's CA. One without a record is taken to
/// trust only the first CA.
pub(super) async fn distrusting(dir: &Path, roster: &Roster, global: &Global) -> Result<Vec<String>, Exit> {
    let authority = authority(dir)?;
    if pem_blocks(authority.ca_cert_pem()).count() == 1 || own_generation(&authority) == 0 {
        return Ok(Vec::new());
    }
    let Some((client, _)) = list::reach(dir, global).await else { return Ok(vec![UNKNOWN.into()]) };
    let own = own_key_id(&authority).unwrap_or_default();
    let mut clients = enrolments::beyond_ssh(&client, dir, roster).await?;
    clients.retain(|_, known| !known.trusted.contains(&own));
    Ok(clients.into_keys().collect())
}

/// Refuses new certificates from an older CA, and those that lock clients out without the operator's word.
pub async fn check_renewal(
    dir: &Path,
    roster: &Roster,
    accepts_lockout: bool,
    global: &Global,
) -> Result<(), Exit> {
    let authority = authority(dir)?;
    if own_generation(&authority) < generation(authority.ca_cert_pem()) {
        return Err(not_newest("pki/ca.pem"));
    }
    require_word(
        "certificates from the new CA",
        &distrusting(dir, roster, global).await?,
        accepts_lockout,
        global,
    )
}

fn require_word(cause: &str, names: &[String], accepts_lockout: bool, global: &Global) -> Result<(), Exit> {
    match names.join(", ") {
        names if names.is_empty() => {}
        names if accepts_lockout => warn(global, &format!("locked out until invited again: {names}")),
        names => {
            let advice = "Invite each again, or add --accept-lockout";
            return Err(Exit::failure(format!("{cause} would lock out {names}. {advice}")));
        }
    }
    Ok(())
}

/// A `cluster renew --forget-old`.
pub struct Forgetting<'a> {
    pub dir: &'a Path,
    pub roster: &'a Roster,
    /// The nodes whose files are in `dir`.
    pub copied: &'a [Name],
    pub global: &'a Global,
}

/// The refusal of a CA that may not be the newest of those that `holder` trusts.
pub fn not_newest(holder: &str) -> Exit {
    Exit::failure(format!(
        "your CA is not known to be the newest in {holder}. Have the operator with the newest run this, or begin \
         again with `farshore cluster renew --authority`"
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
            None => names.push(UNKNOWN.into()),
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
                let clients = enrolments::beyond_ssh(&client, self.dir, self.roster).await?;
                names.extend(
                    clients.into_iter().filter(|(_, known)| known.signer != own).map(|(name, _)| name),
                );
            }
        }
        // With one CA left, this repeats a command that had the operator's word.
        if pem_blocks(&trusted(self.dir)?).count() == 1 {
            return Ok(());
        }
        require_word("forgetting the old CA", &names, accepts_lockout, self.global)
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
            let mut nodes = trust_of_nodes(&client).await?;
            nodes.retain(|(_, used)| {
                used.as_ref().is_none_or(|used| pem_blocks(&used.ca_pem).any(|pem| key_id(pem) != own))
            });
            open = Vec::from_iter(nodes.into_iter().map(|(node, _)| node.name));
            if self.fail_for(&open).is_ok() {
                break;
            }
            sleep(POLL).await;
        }
        let advice = match list {
            Some(_) => "Repeat this once they are running and have pki/ca.pem",
            None => "A node of an earlier release cannot be asked; upgrade it, and repeat this",
        };
        match Vec::from_iter(open.iter().map(Name::as_str)).join(", ") {
            names if names.is_empty() => println!("Only the new CA is trusted."),
            names => println!("These nodes may still trust the old CA: {names}. {advice}."),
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
