//! The bucket of a node, and its keys.

use crate::exit::Exit;
use farshore_bucket::environment::Environment;
use farshore_bucket::remote::Remote;
use farshore_core::host::Disk;
use farshore_core::id::NodeId;
use farshore_core::topology::Region;
use farshore_node::config::parse_store;
use farshore_sdk::files;
use farshore_sdk::store::Store;
use farshore_sdk::up::probe;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// The unit reads the variables from this file, beside `node.toml`.
const ENV_FILE: &str = "node.env";
const OWNER_FILE: &str = "owner";
const OWNER_BYTES_MAX: usize = 1 << 10;

/// They are empty if the machine's own role opens the bucket.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Keys {
    pub variables: BTreeMap<String, String>,
    /// The contents of the files that further variables name.
    files: BTreeMap<String, String>,
}

impl Keys {
    /// Includes the files that the variables name, except a token, which its platform keeps replacing.
    pub(crate) fn with_files(Environment(mut variables): Environment) -> Result<Self, Exit> {
        let is_file = |name: &String, value: &mut String| {
            value.starts_with('/') && Path::new(value).is_file() && !name.contains("TOKEN")
        };
        let read = |(name, path): (String, String)| Ok((name, files::read(path.as_ref())?));
        let files = variables.extract_if(.., is_file).map(read).collect::<Result<_, Exit>>()?;
        Ok(Keys { variables, files })
    }

    /// The keys of the node that is configured in `dir`.
    pub(super) fn read(dir: &Path) -> Result<Self, Exit> {
        Self::with_files(environment(dir)?)
    }

    /// The names and contents of their files, for a node that is configured in `dir`.
    pub(crate) fn to_files(&self, dir: &Path) -> Vec<(String, String)> {
        let file = |name: &str| format!("node.{}", name.to_lowercase());
        let paths = self.files.keys().map(|name| (name.clone(), dir.join(file(name)).display().to_string()));
        let line = |(name, value): (String, String)| match value.contains(['\'', '\n']) {
            true => format!("{name}=\"{}\"\n", value.replace('\\', r"\\").replace('"', "\\\"")),
            false => format!("{name}='{value}'\n"),
        };
        let text = self.variables.clone().into_iter().chain(paths).map(line).collect();
        self.files
            .iter()
            .map(|(name, text)| (file(name), text.clone()))
            .chain([(ENV_FILE.into(), text)])
            .collect()
    }
}

pub(super) fn environment(dir: &Path) -> Result<Environment, Exit> {
    let path = dir.join(ENV_FILE);
    let text = path.exists().then(|| files::read(&path)).transpose()?.unwrap_or_default();
    Environment::parse(&text).map_err(|why| Exit::failure(format!("{}: {why}", path.display())))
}

/// The store in a `node.toml`, without its keys.
pub(crate) fn of_config(text: &str) -> Result<Option<Store>, Exit> {
    let Some(remote) = parse_store(text).map_err(Exit::failure)? else { return Ok(None) };
    let store = Store { location: remote.to_string(), ..Store::default() };
    let Remote::Bucket(options, shards) = remote else { return Ok(Some(store)) };
    Ok(Some(Store {
        endpoint: options.endpoint,
        region: options.region,
        account: options.account,
        class: shards.class,
        lock: shards.lock,
        ..store
    }))
}

/// The address with which `--store` finds it.
pub(crate) fn address(store: &Store) -> String {
    let options = [("endpoint", &store.endpoint), ("region", &store.region), ("account", &store.account)];
    let options = options.into_iter().filter_map(|(key, value)| Some(format!("&{key}={}", value.as_ref()?)));
    store.address() + &String::from_iter(options).replacen('&', "?", 1)
}

/// A test of a bucket from the machine that is to use it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Trial {
    pub label: Region,
    pub store: Store,
    pub keys: Keys,
    /// The nodes that may have claimed it.
    pub owners: Vec<NodeId>,
    pub may_be_empty: bool,
}

impl Trial {
    pub(crate) async fn run(self) -> Result<(), Exit> {
        let scratch = tempfile::tempdir().map_err(Exit::failure)?;
        for (name, text) in self.keys.to_files(scratch.path()) {
            files::write(&scratch.path().join(name), &text, true)?;
        }
        let store = Store { variables: environment(scratch.path())?.0, ..self.store };
        let hint = match store.variables.is_empty() {
            true => ". Give this machine a role for the bucket, or add credentials=FILE",
            false => "",
        };
        let unreadable = |why: &dyn std::fmt::Display| Exit::failure(format!("{why}{hint}"));
        let disk = store.open().await.map_err(|why| unreadable(&why))?;
        let is_empty = disk.list("").await.map_err(|why| unreadable(&why))?.is_empty();
        let is_owned = is_owned_by(&*disk, &self.owners).await.map_err(|why| unreadable(&why))?;
        match (is_owned || (is_empty && self.may_be_empty), self.may_be_empty) {
            (true, _) => probe::try_writing(&[(self.label, store)]).await,
            (false, true) => Err(Exit::failure(format!("{store} is not empty; give each node a new prefix"))),
            (false, false) => {
                Err(Exit::failure(format!("with these options, {store} does not hold this node's shards")))
            }
        }
    }
}

pub(super) async fn is_owned_by(bucket: &dyn Disk, nodes: &[NodeId]) -> io::Result<bool> {
    let (_, owner) = bucket.open(OWNER_FILE, OWNER_BYTES_MAX).await?.unwrap_or_default();
    Ok(nodes.iter().any(|id| String::from_utf8_lossy(&owner).contains(&id.to_string())))
}

#[test]
fn keys_arrive_with_the_files_that_they_name() {
    let [here, there] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let path = here.path().join("key.json");
    std::fs::write(&path, "{}").unwrap();
    let variables = [("GOOGLE_SERVICE_ACCOUNT", path.to_str().unwrap()), ("A", "/$x\\ #\""), ("B", "it's")];
    let keys =
        Keys::with_files(Environment(variables.map(|(name, value)| (name.into(), value.into())).into()))
            .unwrap();
    drop(here);
    keys.to_files(there.path())
        .iter()
        .for_each(|(name, text)| std::fs::write(there.path().join(name), text).unwrap());
    assert!(keys.files.len() == 1 && Keys::read(there.path()).unwrap() == keys);
}
