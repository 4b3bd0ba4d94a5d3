//! A repository on a development cluster, and commands against it.

use super::{Dev, block_on, clean_command, poll, temp_dir, tree_differences};
use farshore_client::Client;
use farshore_client::crypto::KdfParams;
use farshore_client::format::RepoConfig;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::{Arc, Mutex, Weak};
use tempfile::TempDir;

type SharedCluster = (Dev, TempDir);

#[derive(Clone)]
pub struct Repo {
    pub(super) program: PathBuf,
    pub(super) dir: PathBuf,
    pub(super) vars: Vec<(String, String)>,
    pub(super) _cluster: Option<Arc<SharedCluster>>,
}

impl Repo {
    /// A new repository on the cluster that the tests of flags share. That runs while any of them does.
    pub fn shared() -> Self {
        static SHARED: Mutex<(Weak<SharedCluster>, u32)> = Mutex::new((Weak::new(), 0));
        let mut shared = SHARED.lock().unwrap();
        let cluster = shared.0.upgrade().unwrap_or_else(|| {
            let dir = temp_dir();
            Arc::new((Dev::start(dir.path()), dir))
        });
        *shared = (Arc::downgrade(&cluster), shared.1 + 1);
        let vars = vec![("FARSHORE_REPOSITORY".into(), format!("test-{}", shared.1))];
        drop(shared);
        let repo = Repo { vars, _cluster: Some(cluster.clone()), ..Repo::clone(&cluster.0) };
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
        let text = fs::read_to_string(self.dir.join("env")).unwrap();
        let pairs = text.lines().filter_map(|l| l.strip_prefix("export ")?.split_once('='));
        pairs.map(|(k, v)| (k.into(), v.trim_matches('\'').into())).chain(self.vars.clone()).collect()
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
            let (name, password) = (&env["FARSHORE_REPOSITORY"], &env["FARSHORE_PASSWORD"]);
            client
                .create_repository_as(name, survive.parse().unwrap(), password, KdfParams::CHEAPEST, config)
                .await
        };
        block_on(create).unwrap();
    }
    /// Runs a command against the cluster.
    pub fn run(&self, args: &[&str]) -> Output {
        clean_command(&self.program).envs(self.env()).args(args).output().unwrap()
    }
    /// Runs a command that must succeed, and returns its standard output.
    pub fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{args:?} ended with {}: {out}{err}", output.status);
        out.into_owned()
    }
    /// Runs a command that must exit with `code` and print `says` to standard error.
    pub fn fails(&self, args: &[&str], code: i32, says: &str) {
        let output = self.run(args);
        let err = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {err}");
        assert!(err.contains(says), "{args:?}: {err}");
    }
    /// The status of the cluster.
    pub fn status(&self) -> Value {
        serde_json::from_str(&self.ok(&["cluster", "status", "--json"])).unwrap()
    }
    /// Waits for a status that meets the condition.
    pub fn until(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        poll(180, || {
            let output = self.run(&["cluster", "status", "--json"]);
            serde_json::from_slice(&output.stdout)
                .ok()
                .filter(&condition)
                .ok_or(format!("{what}: {output:?}"))
        })
    }
    /// Restores a snapshot of `source` and compares it with `wanted`, which is `source` or an
    /// earlier copy of it.
    pub fn restores(&self, snapshot: &str, source: &Path, wanted: &Path) {
        let target = temp_dir();
        self.ok(&["restore", snapshot, "--target", target.path().to_str().unwrap()]);
        let back = target.path().join(source.strip_prefix("/").unwrap());
        assert_eq!(tree_differences(wanted, &back), "", "snapshot {snapshot}");
    }
}
