//! The recovery sheet: one page with all that a restore needs, except the secrets.

use super::inventory;
use crate::args::Global;
use crate::exit::Exit;
use crate::input::profile;
use crate::node::roster::{Roster, RosterNode};
use crate::output::terminal::warn;
use crate::output::zone;
use crate::ssh::NodeAddress;
use farshore_client::local::host_name;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_sdk::files::{self, shell_word};
use farshore_sdk::local_cluster;
use farshore_sdk::on_demand::{self, Settings};
use farshore_sdk::stores::machines;
use farshore_sdk::up::description::store_options;
use farshore_sdk::up::state::{Member, State};
use farshore_sdk::up::{note, rescue};
use std::path::Path;

pub const FILE: &str = "recovery-sheet.txt";
/// Starts the second line, which changes only together with the rest.
const STAMP: &str = "Written on ";

/// Brings the stores on the sheet up to date, for a cluster of `setup`.
pub(crate) fn refresh(dir: &Path, state: &State) -> Result<(), Exit> {
    save(dir, Some(state), None)
}

/// Writes the sheet of a cluster with other machines.
pub fn write(dir: &Path) -> Result<(), Exit> {
    save(dir, State::load(dir)?.as_ref(), None)
}

/// Asks the cluster for the backups that the sheet lists, if this machine has the sheet, and gives each store its
/// note. A failure leaves the sheet as it is.
pub async fn update(global: &Global) {
    let Some(dir) = local_cluster::with_authority(global.profile()).filter(|dir| dir.join(FILE).exists())
    else {
        return;
    };
    let updated = async {
        let client = profile::connect(global).await?;
        let state = State::load(&dir)?;
        if let Some(state) = &state {
            note::write_missing(&dir, state).await;
        }
        save(&dir, state.as_ref(), Some(inventory::describe(&client, global).await?))
    };
    if let Err(exit) = Box::pin(updated).await {
        warn(global, &format!("the recovery sheet was not updated: {}", exit.message));
    }
}

/// Without a new `inventory`, that of the old sheet stays.
fn save(dir: &Path, state: Option<&State>, inventory: Option<String>) -> Result<(), Exit> {
    let path = dir.join(FILE);
    let mut roster = Roster::load(dir)?.portable();
    roster.nodes.retain(|node| !node.is_pending);
    let old = files::read(&path).unwrap_or_default();
    let inventory = &inventory.unwrap_or_else(|| inventory::in_sheet(&old));
    let new = match state {
        Some(_) if !on_demand::is_enabled(dir) => return Ok(()),
        Some(state) => text(state, &roster, &Settings::load(dir)?.repository, inventory),
        None => of_machines(&roster, inventory),
    };
    if old.lines().filter(|line| !line.starts_with(STAMP)).eq(new.lines()) {
        return Ok(());
    }
    let time = zone::time(SystemClock.now_ms());
    let version = crate::version::with_commit();
    let date = time.split(' ').next().unwrap_or_default();
    files::update(&path, &new.replacen('\n', &format!("\n{STAMP}{date} by Farshore {version}\n"), 1), false)
}

fn describe_nodes(roster: &Roster) -> String {
    let line = |RosterNode { name, label, advertise, address, store, .. }: &RosterNode| {
        let places = address
            .iter()
            .map(ToString::to_string)
            .chain(store.iter().map(|store| format!("shards in {store}")));
        format!(
            "  {label}  node {name} at {advertise}\n{}",
            String::from_iter(places.map(|place| format!("      {place}\n")))
        )
    };
    roster.nodes.iter().map(line).collect()
}

/// Where a recovery reads a node's shards: in its bucket, or in a copy of its directory.
fn shards_of(RosterNode { name, store, .. }: &RosterNode) -> String {
    let Some(store) = store else { return format!("./{name}") };
    format!("{store}{}credentials=./{name}.env", if store.contains('?') { '&' } else { '?' })
}

/// The steps after which [`shards_of`] can be read.
fn preparations(roster: &Roster) -> String {
    let step = |RosterNode { name, address, store, .. }: &RosterNode| match (store, address) {
        (Some(_), _) => {
            format!("  # Write the variables with the keys of {name}'s bucket into ./{name}.env\n")
        }
        (None, None) => format!("  # Copy the data directory of {name} to ./{name}\n"),
        (None, Some(NodeAddress { login, dir })) => {
            let ssh = Vec::from_iter(login.arguments().iter().map(shell_word)).join(" ");
            let sudo = if login.user.as_deref() == Some("root") { "" } else { "sudo " };
            let tar = shell_word(format!("{sudo}tar -chC {} shards", shell_word(dir)));
            format!("  mkdir {name}; ssh {ssh} {tar} | tar -xC {name}\n")
        }
    };
    roster.nodes.iter().map(step).collect()
}

fn store_flags(roster: &Roster) -> String {
    roster.nodes.iter().map(|node| format!(" \\\n    --store {}", shell_word(shards_of(node)))).collect()
}

fn of_machines(roster: &Roster, inventory: &str) -> String {
    let given = |(node, address): (&RosterNode, _)| {
        format!(" \\\n    {}", shell_word(format!("{}={address}", node.label)))
    };
    let nodes = describe_nodes(roster);
    let given = roster.addresses().map(given).collect::<String>();
    let clients =
        String::from_iter(roster.clients.iter().map(|(name, login)| format!("  client {name} at {login}\n")));
    let preparations = preparations(roster);
    let stores = store_flags(roster);
    let reader = rescue::for_sheet();
    let repository = roster.repository.as_deref().unwrap_or("main");
    format!(
        "FARSHORE RECOVERY SHEET for a cluster of machines

Print this page, and keep it away from your computer. It holds no secret. You
will also need the passphrase, and to log in to the machines with SSH.

The passphrase is kept at:     _____________________________________________
An SSH key is kept at:         _____________________________________________
Keys of buckets are kept at:   _____________________________________________
The program, one file, is at:  _____________________________________________
A VPN or proxy, if necessary:  _____________________________________________

{inventory}Machines:
{nodes}{clients}
To get control back, install Farshore on any Linux machine and run this. It
skips a machine that is lost, and backups go on meanwhile. If a jump host is
lost, write another after jump=.

  farshore setup --recover{given}

Then list all machines, and get the files of one back. For an invited machine,
write its name after -r.

  farshore status
  farshore -r {repository} restore --all --target ./restored

If most nodes are lost, this needs no cluster. Leave out what is gone.

{preparations}  farshore -r {repository} restore --all --target ./restored{stores}

{reader}"
    )
}

fn text(state: &State, roster: &Roster, repository: &str, inventory: &str) -> String {
    let copies = store_flags(roster);
    let nodes = match describe_nodes(roster) {
        nodes if nodes.is_empty() => nodes,
        nodes => format!(
            "Nodes on other machines hold shards too:\n{nodes}\nFirst prepare those:\n{}\n",
            preparations(roster)
        ),
    };
    let each = |line: &dyn Fn(&Member) -> String| state.stores.iter().map(line).collect::<String>();
    let stores = each(&|member| {
        format!("  {}  {}\n      {}\n", member.label, member.store.address(), needs(state, member))
    });
    let restore = each(&|member| format!(" \\\n    --store {}", shell_word(address(state, member))));
    let recover = each(&|member| {
        format!(" \\\n    {}", shell_word(format!("{}={}", member.label, address(state, member))))
    });
    let copied =
        |node: &RosterNode| format!(" \\\n    {}", shell_word(format!("{}={}", node.label, shards_of(node))));
    let recover = recover + &String::from_iter(roster.nodes.iter().map(copied));
    let spare = if state.stores.len() > 1 { " Leave out a store that is lost." } else { "" };
    let reader = rescue::for_sheet();
    let host = host_name();
    let machine = state.machine.as_deref().unwrap_or(machines::TOP);
    format!(
        "FARSHORE RECOVERY SHEET for {host}

Print this page, and keep it away from that machine. It holds no secret. You
will also need the passphrase and the stores' credentials.

The passphrase is kept at:    ______________________________________________
The credentials are kept at:  ______________________________________________
The program, one file, is at: ______________________________________________

{inventory}Stores:
{stores}
{nodes}To get the files back, install Farshore on any Linux machine and run this. It
changes nothing in the stores.{spare}

  farshore -r {repository} restore --all --target ./restored{restore}{copies}

That restores the machine's last state, from all its backups. For another
repository, write its name after -r.

To replace the machine instead, with its jobs, which locks out the old one:

  farshore -r {repository} setup --recover --machine {machine}{recover}

Then put its files back in place with `farshore restore --all --target /`.

{reader}"
    )
}

/// The store with the options that say where it is and how it keeps shards.
fn address(state: &State, member: &Member) -> String {
    let store = &member.store;
    let env = store.environment().unwrap_or_default();
    let (endpoint, account) = store.server();
    let region = store.region.as_deref().or(env.get("AWS_REGION")).or(env.get("AWS_DEFAULT_REGION"));
    let options = [
        ("endpoint", store.endpoint.clone().or(endpoint).filter(|url| !url.contains(['@', '?']))),
        ("region", region.map(String::from)),
        ("account", account),
        ("credentials", credentials_file(state, member)),
    ];
    let options: Vec<String> = options
        .into_iter()
        .filter_map(|(key, value)| Some(format!("{key}={}", value?)))
        .chain(store_options(store).iter().map(|(key, value)| format!("{key}={value}")))
        .collect();
    format!("{}{}{}", store.address(), if options.is_empty() { "" } else { "?" }, options.join("&"))
}

/// A store also needs a file if another gives one of its variables a different value.
fn credentials_file(state: &State, Member { label, store, .. }: &Member) -> Option<String> {
    let mut others = state.stores.iter().flat_map(|other| &other.store.variables);
    let conflicts = others.any(|(name, value)| store.variables.get(name).is_some_and(|own| own != value));
    let own = conflicts.then(|| format!("./{}.env", label.as_str().replace('/', "-")));
    store.credentials.as_ref().map(|file| file.display().to_string()).or(own)
}

fn needs(state: &State, member: &Member) -> String {
    let names: Vec<String> = member.store.environment().unwrap_or_default().0.into_keys().collect();
    match credentials_file(state, member) {
        _ if member.store.is_directory() => "needs its disk, mounted there".into(),
        Some(file) => format!("needs the file {file}, which sets {}", names.join(", ")),
        None if member.store.sftp().is_some() => {
            "needs ssh, with a key for that account and any alias in the address".into()
        }
        None if member.store.rclone().is_some() => {
            "needs rclone, with that remote configured (Google Drive: the same client id, or scope=drive)"
                .into()
        }
        None if names.is_empty() => "needs the provider's usual credentials".into(),
        None => format!("needs the variables {}", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_sdk::store::Store;

    #[test]
    fn the_sheet_names_secrets_and_shows_none() {
        let mut state = State::new();
        for (label, location, key) in [
            ("a/x", "s3://one/x", "hush1"),
            ("b/x", "s3://two/x", "hush2"),
            ("c/x", "rclone::sftp,pass=hush:x", ""),
        ] {
            let variables = [("AWS_SECRET_ACCESS_KEY", key), ("AWS_ENDPOINT_URL", "http://127.0.0.1:9")];
            let variables = variables
                .into_iter()
                .filter(|_| !key.is_empty())
                .map(|(name, value)| (name.into(), value.into()));
            let store =
                Store { location: location.into(), variables: variables.collect(), ..Store::default() };
            state.add(label.parse().unwrap(), store, Vec::new(), false).unwrap();
        }
        let sheet = text(&state, &Roster::load(Path::new("/nonexistent")).unwrap(), "main", "");
        assert!(
            sheet.contains("--store 's3://two/x?endpoint=http://127.0.0.1:9&credentials=./b-x.env'"),
            "{sheet}"
        );
        assert!(
            sheet.contains("AWS_SECRET_ACCESS_KEY") && !sheet.contains("hush") && sheet.lines().count() < 60,
            "{sheet}"
        );
    }
}
