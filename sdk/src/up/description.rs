//! The settings of a machine that are no secret. The note in each store and the recovery sheet derive from
//! them. Each type is taken apart here field by field, so a new setting must be given a place.

use super::state::{Member, State};
use crate::on_demand::Settings;
use crate::store::Store;
use farshore_client::local::host_name;
use farshore_core::topology::Region;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

type Options = BTreeMap<String, String>;

/// It is stored as JSON. Later releases may add fields.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Description {
    /// When it was written to this store, in Unix milliseconds.
    pub written_ms: u64,
    pub host: String,
    pub machine: Option<String>,
    pub advertise: Option<String>,
    pub limit_upload: Option<String>,
    pub limit_download: Option<String>,
    pub settings: Options,
    pub has_notifications: bool,
    pub repository: Option<String>,
    pub linger_seconds: Option<u32>,
    /// The store that holds this copy comes first.
    pub stores: Vec<(Region, Options)>,
}

impl Description {
    /// The copy for one store.
    pub fn of(state: &State, on_demand: Option<Settings>, own: &Member) -> Self {
        let State {
            machine,
            advertise,
            limit_upload,
            limit_download,
            settings,
            mut stores,
            // Secret, since a URL may hold a token. The encrypted record of jobs has them.
            notify,
            // No settings.
            version: _,
            recovered_as_of: _,
            recovery: _,
            preloaded: _,
            pending_setup: _,
            needed_domains: _,
            witness: _,
        } = state.clone();
        stores.sort_by_key(|member| !member.store.is_same(&own.store));
        let describe =
            |Member { label, leaving, store, nodes: _ }| (!leaving).then(|| (label, store_options(&store)));
        // The variables are secret, since the URL of a proxy may hold a password.
        let (repository, linger_seconds) = on_demand
            .map(|Settings { repository, linger_seconds, environment: _ }| (repository, linger_seconds))
            .unzip();
        Description {
            written_ms: 0,
            host: host_name(),
            has_notifications: !notify.is_empty(),
            machine,
            advertise,
            limit_upload,
            limit_download,
            settings,
            repository,
            linger_seconds,
            stores: stores.into_iter().filter_map(describe).collect(),
        }
    }

    /// Adds the settings that `state` lacks. `advertise` may no longer lead to this machine, and is left out.
    pub(crate) fn fill(&self, state: &mut State) {
        for (own, recorded) in [
            (&mut state.machine, &self.machine),
            (&mut state.limit_upload, &self.limit_upload),
            (&mut state.limit_download, &self.limit_download),
        ] {
            *own = own.take().or(recorded.clone());
        }
        state.settings = self.settings.clone().into_iter().chain(state.settings.clone()).collect();
    }

    /// The options of the store that holds `own`. This copy may be newer, if that store was away.
    pub(crate) fn options_of<'a>(
        &'a self,
        label: &Region,
        own: Option<&'a Description>,
    ) -> Option<&'a Options> {
        let own = own.and_then(|own| own.stores.first());
        let label = own.map_or(label, |(label, _)| label);
        match Vec::from_iter(self.stores.iter().filter(|(other, _)| other == label))[..] {
            [(_, options)] => Some(options),
            _ => own.map(|(_, options)| options),
        }
    }
}

/// The options that say how a store keeps shards, as they are written in its address.
pub fn store_options(store: &Store) -> BTreeMap<String, String> {
    let Store {
        capacity,
        class,
        lock,
        away_seconds,
        connections,
        prices,
        // The address, which is on the sheet. No store reveals that of another.
        location: _,
        endpoint: _,
        region: _,
        account: _,
        // Secret.
        credentials: _,
        variables: _,
    } = store;
    let away = |seconds: u32| match seconds % 86_400 {
        0 => format!("{}d", seconds / 86_400),
        _ => format!("{seconds}s"),
    };
    let options = [
        ("capacity", capacity.map(|bytes| bytes.to_string())),
        ("class", class.clone()),
        ("lock", lock.map(String::from)),
        ("away", away_seconds.map(away)),
        ("connections", connections.map(|count| count.to_string())),
    ];
    let prices = prices.iter().map(|(key, price)| (key.clone(), price.to_string()));
    options.into_iter().filter_map(|(key, value)| Some((key.into(), value?))).chain(prices).collect()
}

#[test]
fn every_setting_is_recovered_or_declared_secret() {
    let bare = Store {
        location: "s3://hush/x".into(),
        variables: [("AWS_SECRET_ACCESS_KEY".into(), "hush".into())].into(),
        ..Store::default()
    };
    let store = Store {
        capacity: Some(5 << 30),
        class: Some("STANDARD_IA".into()),
        lock: "30d".to_owned().try_into().ok(),
        away_seconds: Some(5_400),
        connections: Some(3),
        prices: [("egress_price".into(), 0.015)].into(),
        location: bare.location.clone(),
        variables: bare.variables.clone(),
        endpoint: None,
        region: None,
        account: None,
        credentials: None,
    };
    let mut old = State {
        machine: Some("laptop".into()),
        limit_upload: Some("1M".into()),
        limit_download: Some("2M".into()),
        settings: [("timing.grace".into(), "9d".into())].into(),
        notify: vec!["https://hush".into()],
        advertise: None,
        version: 1,
        recovered_as_of: None,
        preloaded: None,
        recovery: None,
        pending_setup: None,
        needed_domains: None,
        witness: None,
        stores: Vec::new(),
    };
    old.add("a/x".parse().unwrap(), store, Vec::new(), false).unwrap();
    let text = serde_json::to_string(&Description::of(&old, None, &old.stores[0])).unwrap();
    assert!(!text.contains("hush"), "{text}");

    let read: Description = serde_json::from_str(&text).unwrap();
    let mut member = Member { store: bare, ..old.stores[0].clone() };
    read.options_of(&member.label, None)
        .unwrap()
        .iter()
        .for_each(|(key, value)| member.store.set(key, value).unwrap());
    let mut new = State { notify: old.notify.clone(), stores: vec![member], ..State::new() };
    read.fill(&mut new);
    assert_eq!(toml::to_string(&new), toml::to_string(&old));
}
