//! The parsers of untrusted input, for `farshore-fuzz`. Those that have moved to `farshore-sdk` keep their
//! released names and forms here.

pub use crate::commands::import::format::{open_blob, parse_index, parse_key, parse_snapshots, parse_tree};
pub use crate::console::query::Query;
pub use crate::install::node::addresses::parse_node;
pub use crate::install::ssh::is_valid_machine;
pub use crate::jobs::agent::config::Config as AgentConfig;
pub use crate::jobs::agent::due::{Due, Plan};
pub use crate::jobs::agent::state::Memory;
pub use crate::monitor::report::rendered::{Rendered, detailed_report, report};
pub use crate::operator::cluster::budget::link_of;
pub use crate::operator::plan::site::Site;
pub use crate::output::zone::parse_time;
pub use farshore_sdk::up::note::has_description;

use crate::args::SetupArgs;
use crate::exit::Exit;
use crate::monitor::notify::Target;
use farshore_bucket::environment::Environment;
use farshore_core::topology::Region;
use farshore_sdk::store::{self, Store};
use farshore_sdk::up::state::{Member, Node, Recovery, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

pub fn parse_store(text: &str) -> Result<(Option<&str>, Store), Exit> {
    store::parse(text)
}

pub fn is_record_of_jobs(bytes: &[u8]) -> bool {
    crate::jobs::record::Record::decode(bytes).is_some_and(|record| AgentConfig::parse(&record.jobs).is_ok())
}

#[doc(hidden)]
pub fn is_list_of_hosts(text: &str) -> bool {
    crate::commands::invite::hosts::parse(text).is_ok()
}

#[doc(hidden)]
pub fn is_report_of_job(bytes: &[u8]) -> bool {
    serde_json::from_slice::<crate::jobs::agent::publish::Details>(bytes).is_ok()
}

pub fn parse_variables(text: &str) -> Result<BTreeMap<String, String>, String> {
    Environment::parse(text).map(|env| env.0)
}

/// The contents of `up.toml`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "State", into = "State")]
pub struct UpState {
    pub advertise: Option<String>,
    pub notify: Vec<Target>,
    pub settings: BTreeMap<String, String>,
    pub recovery: Option<Recovery>,
    pub witness: Option<Node>,
    pub stores: Vec<Member>,
    others: State,
}

impl TryFrom<State> for UpState {
    type Error = String;
    fn try_from(others: State) -> Result<Self, String> {
        let State { advertise, notify, settings, recovery, witness, stores, .. } = others.clone();
        let notify = Target::from_saved(&notify).map_err(|exit| exit.message)?;
        Ok(UpState { advertise, notify, settings, recovery, witness, stores, others })
    }
}

impl From<UpState> for State {
    fn from(
        UpState { advertise, notify, settings, recovery, witness, stores, mut others }: UpState,
    ) -> State {
        (others.advertise, others.notify, others.settings) = (advertise, Target::to_saved(&notify), settings);
        (others.recovery, others.witness, others.stores) = (recovery, witness, stores);
        others
    }
}

impl UpState {
    fn edit<T>(&mut self, change: impl FnOnce(&mut State) -> Result<T, Exit>) -> Result<T, Exit> {
        let mut state = self.clone().into();
        let result = change(&mut state);
        *self = state.try_into().map_err(Exit::failure)?;
        result
    }
    pub fn parse(text: &str) -> Result<Self, String> {
        State::parse(text)?.try_into()
    }
    pub fn load(dir: &Path) -> Result<Option<Self>, Exit> {
        State::load(dir)?.map(Self::try_from).transpose().map_err(Exit::failure)
    }
    pub fn save(&self, dir: &Path) -> Result<(), Exit> {
        State::from(self.clone()).save(dir)
    }
    pub fn settings_only(&self) -> Self {
        UpState { recovery: None, witness: None, stores: Vec::new(), ..self.clone() }
    }
    pub fn staying(&self) -> impl Iterator<Item = &Member> {
        self.stores.iter().filter(|member| !member.leaving)
    }
    pub fn nodes(&self) -> impl Iterator<Item = (Option<&Member>, &Node)> {
        let storing =
            self.stores.iter().flat_map(|member| member.nodes.iter().map(move |node| (Some(member), node)));
        storing.chain(self.witness.iter().map(|node| (None, node)))
    }
    pub fn nodes_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.stores.iter_mut().flat_map(|member| &mut member.nodes).chain(&mut self.witness)
    }
    pub fn configure(&mut self, args: &SetupArgs) -> Result<(), Exit> {
        self.edit(|state| crate::install::local::flags::configure(state, args))
    }
    pub fn merge(
        &mut self,
        given: Vec<(Region, Store)>,
        remove: &[Region],
    ) -> Result<Vec<(Region, Store)>, Exit> {
        self.edit(|state| state.merge(given, remove))
    }
    pub fn add(
        &mut self,
        label: Region,
        store: Store,
        prefixes: Vec<String>,
        is_only: bool,
    ) -> Result<(), Exit> {
        self.edit(|state| state.add(label, store, prefixes, is_only))
    }
    pub fn add_witness_if_needed(&mut self) -> Result<(), Exit> {
        self.edit(State::add_witness_if_needed)
    }
}
