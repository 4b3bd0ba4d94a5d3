//! A repository on a development cluster, and commands against it.

use super::runner::{Runner, runs_commands};
use super::{Dev, admit, block_on, clean_command, temp_dir};
use farshore_client::Client;
use farshore_client::crypto::KdfParams;
use farshore_client::format::RepoConfig;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use tempfile::TempDir;

type SharedCluster = (Dev, TempDir);

#[derive(Clone)]
pub struct Repo {
    pub(super) program: PathBuf,
    pub(super) dir: PathBuf,
    pub(super) vars: Vec<(String, String)>,
    runner: Runner,
    _cluster: Option<Arc<SharedCluster>>,
}

runs_commands!(Repo);

fn read_env(dir: &Path, vars: &[(String, String)]) -> BTreeMap<String, String> {
    let text = fs::read_to_string(dir.join("env")).unwrap();
    let pairs = text.lines().filter_map(|l| l.strip_prefix("export ")?.split_once('='));
    pairs.map(|(k, v)| (k.into(), v.trim_matches('\'').into())).chain(vars.to_vec()).collect()
}

impl Repo {
    pub(super) fn new(program: &Path, dir: &Path, vars: Vec<(String, String)>) -> Self {
        let own = (program.to_owned(), dir.to_owned(), vars.clone());
        let runner = Runner::new(move || {
            let (program, dir, vars) = &own;
            let mut command = clean_command(program);
            command.envs(read_env(dir, vars));
            command
        });
        Repo { program: program.into(), dir: dir.into(), vars, runner, _cluster: None }
    }
    /// A new repository on the cluster that the tests of flags share. That runs while any of them does.
    pub fn shared() -> Self {
        static SHARED: Mutex<(Weak<SharedCluster>, u32)> = Mutex::new((Weak::new(), 0));
        admit();
        let mut shared = SHARED.lock().unwrap();
        let cluster = shared.0.upgrade().unwrap_or_else(|| {
            let dir = temp_dir();
            Arc::new((Dev::start(dir.path()), dir))
        });
        *shared = (Arc::downgrade(&cluster), shared.1 + 1);
        let vars = vec![("FARSHORE_REPOSITORY".into(), format!("test-{}", shared.1))];
        drop(shared);
        let repo =
            Repo { _cluster: Some(cluster.clone()), ..Repo::new(&cluster.0.program, &cluster.0.dir, vars) };
        repo.init();
        repo
    }
    /// Nodes as `cluster.json` lists them.
    pub fn nodes(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.dir.join("cluster.json")).unwrap();
        serde_json::from_str::<Value>(&text).unwrap()["nodes"].as_array().unwrap().clone()
    }
    /// The directory of the cluster.
    pub fn dir(&self) -> &Path {
        &self.dir
    }
    /// What `. DIR/env` would set, and the variables that the cluster was started with.
    pub fn env(&self) -> BTreeMap<String, String> {
        read_env(&self.dir, &self.vars)
    }
    /// Creates the repository as `farshore init` does, but with the cheapest passphrase hash.
    pub fn init(&self) {
        self.init_with("1 region", RepoConfig::default());
    }
    /// Like [`Repo::init`], with another policy or format.
    pub fn init_with(&self, survive: &str, config: RepoConfig) {
        let env = self.env();
        let create = async {
            let client = Client::from_profile(&env["FARSHORE_PROFILE"]).await?;
            let name = &env["FARSHORE_REPOSITORY"];
            let password = &env["FARSHORE_PASSWORD"];
            client
                .create_repository_as(name, survive.parse().unwrap(), password, KdfParams::CHEAPEST, config)
                .await
        };
        block_on(create).unwrap();
    }
    /// The status of the cluster.
    pub fn status(&self) -> Value {
        serde_json::from_str(&self.ok(&["cluster", "status", "--json"])).unwrap()
    }
}
