//! A working directory and two buckets, on mocks or on the server that `tests/buckets/stores.py` has started.

use crate::harness::runner::{bare, passed};
use crate::harness::s3::{Clock, S3};
use crate::harness::up::Up;
use crate::harness::{noise, temp_dir, wait_for};
use farshore_bucket::address::Access;
use farshore_bucket::environment::Environment;
use farshore_bucket::versioned::{VersionedBucket, Versions};
use jiff::Timestamp;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::runtime::Runtime;

pub struct Site {
    work: tempfile::TempDir,
    pub mocks: Vec<S3>,
    /// The URL and the endpoint of each bucket.
    pub buckets: [(String, String); 2],
    pub period: Duration,
    pub runtime: Runtime,
}

impl Site {
    pub fn on_mocks() -> Self {
        let clock = Clock::default();
        let mocks = vec![S3::start_on(clock.clone()), S3::start_on(clock)];
        let buckets = [0, 1].map(|at| (format!("s3://shards/x{at}"), mocks[at].url.clone()));
        Site::new(mocks, buckets, 12, "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret".into())
    }

    pub fn on_server(prefix: &str) -> Self {
        let endpoint = std::env::var("FARSHORE_TEST_LOCKING")
            .expect("tests/buckets/stores.py starts a server and runs this");
        let buckets = [0, 1].map(|at| (format!("s3://locked{at}/{prefix}"), endpoint.clone()));
        let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]
            .map(|name| format!("{name}={}", std::env::var(name).unwrap()));
        Site::new(Vec::new(), buckets, 60, keys.join("\n"))
    }

    fn new(mocks: Vec<S3>, buckets: [(String, String); 2], period_s: u64, keys: String) -> Self {
        let work = temp_dir();
        fs::write(work.path().join("keys"), keys).unwrap();
        fs::create_dir(work.path().join("source")).unwrap();
        Site { work, mocks, buckets, period: Duration::from_secs(period_s), runtime: Runtime::new().unwrap() }
    }

    pub fn work(&self) -> &Path {
        self.work.path()
    }

    pub fn source(&self) -> PathBuf {
        self.work().join("source")
    }

    pub fn store(&self, at: usize) -> String {
        format!("{}?endpoint={}&credentials=keys", self.buckets[at].0, self.buckets[at].1)
    }

    pub fn locked(&self, at: usize) -> String {
        format!("{}&lock={}s", self.store(at), self.period.as_secs())
    }

    /// Starts `up` on both buckets, of which the first `locked` have locks, and on a directory.
    pub fn up(&self, name: &str, locked: usize, flags: &[&str]) -> Up {
        let [a, b] = [0, 1].map(|at| if at < locked { self.locked(at) } else { self.store(at) });
        Up::start(
            self.work(),
            name,
            &[&[&format!("aws/eu={a}"), &format!("b2/eu={b}"), "home/nas=./nas"], flags].concat(),
        )
    }

    /// Adds a file to the source, and backs that up.
    pub fn back_up(&self, up: &Up, name: &str, len: usize) {
        fs::write(self.source().join(name), noise(name, len)).unwrap();
        up.wait_until_healthy();
        let output = up.run(&["backup", "source"]);
        assert!(output.status.success(), "{output:?}");
        up.wait_until_healthy();
    }

    /// The servers' time.
    pub fn now(&self) -> Timestamp {
        self.mocks.first().map_or_else(Timestamp::now, |mock| mock.contents().locks.clock.now())
    }

    /// Advances the clock of the mocks. A real server has to be waited for.
    pub fn advance(&self, by: Duration) {
        match self.mocks.first() {
            Some(mock) => mock.contents().locks.clock.advance(by),
            None => std::thread::sleep(by),
        }
    }

    /// A time after all writes so far, and before all later ones.
    pub fn checkpoint(&self) -> String {
        self.advance(Duration::from_secs(1));
        let time = self.now().to_string();
        self.advance(Duration::from_secs(1));
        time
    }

    /// Lets time pass until only the locks hold that the nodes set or extend from now on.
    pub fn outlive_present_locks(&self) {
        self.advance(self.period * 3 / 2);
    }

    /// Waits until the current version of each shard on the mocks is locked.
    pub fn wait_until_locked(&self) {
        for mock in &self.mocks {
            wait_for("the locks are extended", || {
                let contents = mock.contents();
                let shards = contents.objects.iter().filter(|(key, _)| key.ends_with(".shard"));
                let mut current = shards.filter_map(|(_, versions)| versions.last());
                current.all(|(id, bytes)| bytes.is_none() || contents.locks.holds(*id))
            });
        }
    }

    /// A command that reads both buckets directly.
    pub fn offline(&self, args: &[&str]) -> Command {
        let mut command = bare(self.work());
        command.args(["--store", &self.store(0), "--store", &self.store(1)]).args(args);
        command
    }

    /// A client with the nodes' own keys.
    pub fn client(&self, at: usize) -> VersionedBucket {
        let env = Environment::parse(&fs::read_to_string(self.work().join("keys")).unwrap()).unwrap();
        let access = Access { endpoint: Some(self.buckets[at].1.clone()), ..Default::default() };
        let options = access.options(self.buckets[at].0.parse().unwrap(), &env);
        self.runtime.block_on(VersionedBucket::connect(&options, Default::default(), &env)).unwrap()
    }

    pub fn versions(&self, at: usize) -> Versions {
        self.runtime.block_on(self.client(at).list("").collect()).unwrap()
    }
}

/// Waits until the status has this text.
pub fn wait_for_status(up: &Up, text: &str) {
    crate::harness::wait_for(text, || {
        String::from_utf8_lossy(&up.run(&["cluster", "status"]).stdout).contains(text)
    });
}

pub fn snapshot_ids(command: &mut Command) -> Vec<String> {
    let listed: Vec<Value> =
        serde_json::from_str(&passed(command.args(["snapshots", "--json"]).output().unwrap())).unwrap();
    listed.iter().map(|snapshot| snapshot["id"].as_str().unwrap().into()).collect()
}

/// Removes every snapshot and its data.
pub fn purge(up: &Up) {
    passed(up.command().args(["forget", "--purge"]).args(snapshot_ids(&mut up.command())).output().unwrap());
    passed(up.run(&["prune"]));
}
