//! A roster as the entries of the catalogue's list. Each client has its own, so that a change stays small.

use super::{Roster, RosterNode};
use crate::output::json::to_value;
use crate::ssh::Login;
use farshore_core::topology::Name;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// JSON values by their keys.
pub(crate) type Entries = BTreeMap<String, String>;

/// What all operators share. Exports are not encrypted, so it has no secret.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Shared {
    nodes: Vec<RosterNode>,
    clients: BTreeMap<Name, (Login, bool)>,
    operators: BTreeMap<Name, bool>,
    trusted: Option<String>,
    repository: Option<String>,
    settings_id: u32,
}

impl Roster {
    pub(crate) fn entries(&self) -> Entries {
        let Roster { nodes, clients, sudo_clients, operators, trusted, repository, settings_id, .. } =
            self.portable();
        let with_sudo = |(name, login): (Name, Login)| (name.clone(), (login, sudo_clients.contains(&name)));
        let clients = clients.into_iter().map(with_sudo).collect();
        let shared = to_value(&Shared { nodes, clients, operators, trusted, repository, settings_id });
        let mut entries = Entries::new();
        for (field, value) in shared.as_object().into_iter().flatten() {
            match value.as_object() {
                Some(map) => {
                    entries.extend(map.iter().map(|(name, one)| (format!("{field}/{name}"), one.to_string())))
                }
                None => _ = entries.insert(field.clone(), value.to_string()),
            }
        }
        entries
    }

    /// The catalogue's roster, without the settings. Entries of other kinds are ignored.
    pub(crate) fn of_entries(list_version: u64, entries: &Entries) -> serde_json::Result<Roster> {
        let mut fields = Map::new();
        for (key, text) in entries {
            let value: Value = serde_json::from_str(text)?;
            match key.split_once('/') {
                Some((field, name)) => {
                    let map = fields.entry(field).or_insert(Map::new().into()).as_object_mut();
                    map.map(|map| map.insert(name.into(), value))
                }
                None => Some(fields.insert(key.clone(), value)),
            };
        }
        let Shared { nodes, clients, operators, trusted, repository, settings_id } =
            serde_json::from_value(fields.into())?;
        let mut roster = Roster {
            list_version,
            nodes,
            operators,
            trusted,
            repository,
            settings_id,
            ..Roster::empty(true)
        };
        for (name, (login, uses_sudo)) in clients {
            roster.set_client(&name, Some(login), uses_sudo);
        }
        Ok(roster)
    }

    /// The entries that turn an `older` roster into this one. An empty value removes one.
    pub(crate) fn changes_since(&self, older: &Roster) -> Entries {
        let old = older.entries();
        let mut new = self.entries();
        for key in old.keys() {
            new.entry(key.clone()).or_default();
        }
        new.retain(|key, value| old.get(key) != Some(value));
        new
    }
}
