//! Changes the stores and settings of a state, in memory.

use super::state::{Member, Node, State};
use crate::error::Error;
use crate::provision::directory::free_port;
use crate::store::{self, Store};
use farshore_core::limits::{NAME_BYTES_MAX, STRIPE_SHARDS_MAX};
use farshore_core::topology::{Name, Region};
use std::collections::BTreeSet;
use std::ffi::OsStr;

/// With two nodes a store, the others can take every shard of a pack while one store is down.
const NODES_PER_STORE: usize = 2;
/// Three nodes in a single store take 1.5 times the data, where two would take twice.
const NODES_OF_ONLY_STORE: usize = 3;
/// A stripe can use no more stores than this.
const STORES_MAX: usize = STRIPE_SHARDS_MAX;

/// Parses stores that are written as `LABEL=ADDRESS`. A bucket at a known provider needs no label.
pub fn parse_stores<T: AsRef<OsStr>>(texts: &[T]) -> Result<Vec<(Region, Store)>, Error> {
    if texts.len() > STORES_MAX {
        return Err(Error::failure(format!("at most {STORES_MAX} stores can be given")));
    }
    let labelled = |text: &T| {
        let (label, store) = store::parse(store::to_text(text.as_ref())?)?;
        let unlabelled = || {
            Error::failure(format!(
                "store {store} needs a label: write PROVIDER/REGION={store}, such as home/nas={store}"
            ))
        };
        let bad = |_| {
            Error::failure(format!(
                "the label of store {store} must be two words of letters, digits and dashes, such as home/usb"
            ))
        };
        let label = label.map(|label| label.parse().map_err(bad)).transpose()?;
        Ok((label.or_else(|| super::label::of_bucket(&store)).ok_or_else(unlabelled)?, store))
    };
    texts.iter().map(labelled).collect()
}

impl State {
    /// Applies settings that are written as `TABLE.KEY=VALUE`. An empty value restores the default.
    pub fn apply_settings(&mut self, settings: &[String]) -> Result<(), Error> {
        for setting in settings {
            let bad =
                || Error::failure(format!("--set {setting}: write TABLE.KEY=VALUE, such as timing.grace=7d"));
            let (key, value) =
                setting.split_once('=').filter(|(key, _)| key.contains('.')).ok_or_else(bad)?;
            self.settings.insert(key.trim().into(), value.trim().into());
        }
        self.settings.retain(|_, value| !value.is_empty());
        Ok(())
    }

    /// Marks the stores of `remove` as leaving, and updates those that are given again. Returns
    /// the new ones.
    pub(crate) fn merge(
        &mut self,
        given: Vec<(Region, Store)>,
        remove: &[Region],
    ) -> Result<Vec<(Region, Store)>, Error> {
        self.merge_replacing(given, remove, &[])
    }

    /// Like [`Self::merge`]. The stores at the positions in `replaced` are gone from their places.
    pub(super) fn merge_replacing(
        &mut self,
        given: Vec<(Region, Store)>,
        remove: &[Region],
        replaced: &[usize],
    ) -> Result<Vec<(Region, Store)>, Error> {
        self.mark_leaving(remove, &given)?;
        replaced.iter().for_each(|at| self.stores[*at].leaving = true);
        let mut added = Vec::<(Region, Store)>::new();
        for (label, store) in given.iter().cloned() {
            match self.stores.iter_mut().find(|member| {
                member.label == label && member.store.location == store.location && !member.leaving
            }) {
                Some(member) if !added.iter().any(|(other, _)| *other == label) => {
                    member.store = member.store.updated(store)
                }
                _ => {
                    self.check_new(&label, &store, &given, &added, replaced)?;
                    added.push((label, store));
                }
            }
        }
        match self.staying().count() + added.len() {
            0 => Err(Error::failure("the last store cannot be removed; add another one")),
            1..=STORES_MAX => Ok(added),
            _ => Err(Error::failure(format!("a cluster can have at most {STORES_MAX} stores"))),
        }
    }

    fn mark_leaving(&mut self, remove: &[Region], given: &[(Region, Store)]) -> Result<(), Error> {
        for label in remove {
            let mut labelled = self.stores.iter_mut().filter(|member| member.label == *label).peekable();
            if labelled.peek().is_none() {
                let is_new = given.iter().any(|(other, _)| other == label);
                let advice = if is_new { "; to add it, leave out --remove" } else { "" };
                return Err(Error::failure(format!("--remove: there is no store {label}{advice}")));
            }
            // A command that replaces a store can be repeated, and then names its successor too.
            let is_given = |member: &Member| given.iter().any(|(_, store)| store.is_same(&member.store));
            labelled.for_each(|member| member.leaving = !is_given(member));
        }
        Ok(())
    }

    fn check_new(
        &self,
        label: &Region,
        store: &Store,
        given: &[(Region, Store)],
        added: &[(Region, Store)],
        replaced: &[usize],
    ) -> Result<(), Error> {
        let present = self.stores.iter().enumerate().filter(|(at, _)| !replaced.contains(at));
        let known = present.map(|(_, member)| (&member.label, &member.store));
        if let Some((other, _)) =
            known.chain(added.iter().map(|(l, s)| (l, s))).find(|(_, other)| other.overlaps(store))
        {
            return Err(Error::failure(format!(
                "{store} overlaps the store of {other}; give each a place of its own"
            )));
        }
        // A typo in a location must not add a store.
        let is_given =
            |member: &Member| given.iter().any(|(_, store)| store.location == member.store.location);
        match self.staying().find(|member| member.label == *label && !is_given(member)) {
            None => Ok(()),
            Some(member) => Err(Error::failure(format!(
                "{label} is {} already, and has not moved to {store}; if it has moved, give the folder that has FARSHORE-README.txt; to replace that store, add --remove {label}",
                member.store
            ))),
        }
    }

    /// Adds a store with a node on each of `prefixes`, or with new nodes if there are none.
    pub fn add(
        &mut self,
        label: Region,
        store: Store,
        mut prefixes: Vec<String>,
        is_only: bool,
    ) -> Result<(), Error> {
        if prefixes.is_empty() {
            let count = if is_only { NODES_OF_ONLY_STORE } else { NODES_PER_STORE };
            // The nodes of a store that was in this place must not find their successors' files.
            let before = || {
                self.stores
                    .iter()
                    .filter(|member| member.store.is_same(&store))
                    .flat_map(|member| &member.nodes)
            };
            let all = (1..).map(|number| format!("node{number}/"));
            prefixes = all.filter(|prefix| before().all(|node| node.prefix != *prefix)).take(count).collect();
        }
        let stem = label.as_str().replace('/', "-");
        let at = self.stores.len();
        self.stores.push(Member { label, leaving: false, store, nodes: Vec::new() });
        for prefix in prefixes {
            let node = self.new_node(&stem, prefix)?;
            self.stores[at].nodes.push(node);
        }
        Ok(())
    }

    /// Adds a witness if the stores are in two failure domains. A node stops if it finds a foreign
    /// store, so one of them could take the majority of the voters with it. A single store with
    /// two nodes needs one as well, or the store that it replaces could not give up the third vote.
    pub(crate) fn add_witness_if_needed(&mut self) -> Result<(), Error> {
        let providers: BTreeSet<&str> = self.staying().map(|member| member.label.provider()).collect();
        let regions: BTreeSet<&Region> = self.staying().map(|member| &member.label).collect();
        let lacks_voter = self.stores.iter().any(|member| member.leaving)
            && self.staying().map(|member| member.nodes.len()).sum::<usize>() == NODES_PER_STORE;
        if self.witness.is_none() && (providers.len() == 2 || regions.len() == 2 || lacks_voter) {
            self.witness = Some(self.new_node("witness", String::new())?);
        }
        Ok(())
    }

    fn new_node(&self, stem: &str, prefix: String) -> Result<Node, Error> {
        let stem = &stem[..stem.len().min(NAME_BYTES_MAX - "-1024".len())];
        let mut names = (1..).map(|number| format!("{stem}-{number}"));
        let name = names.find(|name| self.nodes().all(|(_, node)| node.name.as_str() != name));
        let name: Name = name.unwrap_or_default().parse().map_err(Error::failure)?;
        let port = self.unused_port(0)?;
        Ok(Node { name, id: None, prefix, port, http_port: self.unused_port(port)? })
    }

    /// A free port that is neither `taken` nor that of another node.
    fn unused_port(&self, taken: u16) -> Result<u16, Error> {
        loop {
            let port = free_port()?.local_addr().map_err(Error::failure)?.port();
            if port != taken && self.nodes().all(|(_, node)| node.port != port && node.http_port != port) {
                return Ok(port);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies a command line, and describes the stores: label, location and number of nodes.
    fn apply(state: &mut State, given: &[&str], remove: &[&str]) -> Result<Vec<String>, String> {
        let parse =
            |text: &&str| store::parse(text).map(|(label, store)| (label.unwrap().parse().unwrap(), store));
        let given = given.iter().map(parse).collect::<Result<_, _>>().unwrap();
        let remove: Vec<Region> = remove.iter().map(|label| label.parse().unwrap()).collect();
        for (label, store) in state.merge(given, &remove).map_err(|error| error.message)? {
            state.add(label, store, Vec::new(), false).unwrap();
        }
        state.add_witness_if_needed().unwrap();
        Ok(state.staying().map(|member| format!("{}={}", member.nodes[0].name, member.store)).collect())
    }

    #[test]
    fn packs_are_compacted_early_only_if_all_stores_are_directories() {
        let mut state = State::new();
        for (store, percent) in [("a/x=/a", 80), ("b/x=/b", 80), ("c/x=s3://bucket", 30)] {
            apply(&mut state, &[store], &[]).unwrap();
            let tables: toml::Table = crate::up::layout::settings(&state, None).unwrap().parse().unwrap();
            assert_eq!(tables["timing"]["compact_below"].as_integer(), Some(percent));
        }
    }

    #[test]
    fn only_a_store_that_bills_reads_is_scrubbed_slowly() {
        for (address, days) in [
            ("/a", 14),
            ("sftp:ann@nas:/srv", 14),
            ("rclone:dav:x", 14),
            ("s3://b?endpoint=https://nas:9000", 14),
            ("s3://b?endpoint=https://x.r2.cloudflarestorage.com", 14),
            ("gs://b?egress_price=0", 14),
            ("gs://b", 730),
            ("gs://b?egress_price=0&class=coldline", 730),
            ("s3://b?endpoint=https://s3.eu-central-003.backblazeb2.com", 730),
            ("s3://b?endpoint=https://s3.wasabisys.com", 730),
            ("s3://b?endpoint=https://s3.fr-par.scw.cloud", 730),
            ("s3://b?endpoint=https://nas:9000&egress_price=0.01", 730),
            ("rclone:aws:x?egress_price=0.09", 730),
        ] {
            let (_, store) = crate::store::parse(address).unwrap();
            let settings = crate::up::layout::settings(&State::new(), Some(&store)).unwrap();
            let timing = farshore_node::config::parse_timing(&settings).unwrap();
            assert_eq!(timing.scrub_period.as_secs(), days * 86_400, "{address}");
        }
    }

    #[test]
    fn stores_are_added_replaced_and_removed_and_commands_can_be_repeated() {
        let mut state = State::new();
        for _ in 0..2 {
            let stores = apply(&mut state, &["a/x=/a", "b/x=/b", "c/x=/c"], &[]).unwrap();
            assert_eq!(stores, ["a-x-1=/a", "b-x-1=/b", "c-x-1=/c"]);
        }
        for _ in 0..2 {
            let stores = apply(&mut state, &["c/x=/d"], &["c/x"]).unwrap();
            assert_eq!(stores, ["a-x-1=/a", "b-x-1=/b", "c-x-3=/d"]);
        }
        assert!(state.witness.is_none());
        assert_eq!(apply(&mut state, &[], &["a/x"]).unwrap().len(), 2);
        assert!(state.witness.is_some());
    }

    #[test]
    fn a_change_that_is_probably_a_mistake_is_refused() {
        let mut state = State::new();
        apply(&mut state, &["a/x=/a"], &[]).unwrap();
        let refusal = |given: &[&str], remove: &[&str]| apply(&mut state.clone(), given, remove).unwrap_err();
        assert!(refusal(&["a/x=/typo"], &[]).contains("add --remove a/x"));
        assert!(refusal(&["b/x=/a/below"], &[]).contains("overlaps the store of a/x"));
        assert!(refusal(&["b/x=/b", "c/x=/b"], &[]).contains("overlaps the store of b/x"));
        assert!(refusal(&[], &["a/x"]).contains("last store"));
        assert!(refusal(&[], &["z/x"]).contains("no store z/x"));
        assert!(refusal(&["z/x=/z"], &["z/x"]).contains("leave out --remove"));
    }
}
