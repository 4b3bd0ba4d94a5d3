//! `up` over three directories, with a source and a view of the stores that does not use the catalogue.

use crate::harness::runner::{failed, passed};
use crate::harness::up::Up;
use crate::harness::{block_on, json_line, temp_dir};
use farshore_client::crypto::{RepoKeys, open_slots};
use farshore_client::format::unseal;
use farshore_client::keyring::epochs_of;
use farshore_client::{Client, Secret};
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::id::PackId;
use farshore_core::pack::read_table;
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

pub struct Site {
    pub up: Up,
    work: tempfile::TempDir,
}

/// The shard files of one pack, by index.
pub type Shards = BTreeMap<u8, (PathBuf, ShardHeader)>;

impl Site {
    pub fn start() -> Self {
        Site::with_third_store("c/x=./c")
    }

    pub fn with_third_store(store: &str) -> Self {
        let work = temp_dir();
        fs::write(work.path().join("keys"), "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret").unwrap();
        let up = Up::start(
            work.path(),
            "cluster",
            &["a/x=./a", "b/x=./b", store, "--set=timing.collect_every=2s"],
        );
        up.init();
        Site { up, work }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.work.path().join(name)
    }

    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        let path = self.path("source").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    #[track_caller]
    pub fn ok(&self, args: &[&str]) -> String {
        passed(self.up.run(args))
    }

    /// Returns the new snapshot's id, once the cluster is healthy.
    pub fn back_up(&self, flags: &[&str]) -> String {
        self.saved_by(self.up.run(&[&["--json", "backup", "source"], flags].concat()))
    }

    /// Like [`Site::back_up`], for a backup that has ended.
    pub fn saved_by(&self, output: std::process::Output) -> String {
        if !output.status.success() {
            assert_eq!(output.status.code(), Some(14), "{output:?}");
            self.up.wait_until_healthy();
        }
        json_line(&String::from_utf8_lossy(&output.stdout), "summary")["snapshot_id"].as_str().unwrap().into()
    }

    /// One field of each snapshot, oldest first.
    pub fn column(&self, field: &str, flags: &[&str]) -> Vec<String> {
        let all: Vec<Value> =
            serde_json::from_str(&self.ok(&[&["--json", "snapshots"], flags].concat())).unwrap();
        all.iter().map(|snapshot| snapshot[field].as_str().unwrap_or_default().into()).collect()
    }

    /// The metadata and contents of each entry, by its path.
    pub fn contents(&self, snapshot: &str) -> BTreeMap<String, (Value, Option<Vec<u8>>)> {
        self.contents_with_code(snapshot, 0)
    }

    /// The same if the restore is to exit with this code.
    pub fn contents_with_code(
        &self,
        snapshot: &str,
        code: i32,
    ) -> BTreeMap<String, (Value, Option<Vec<u8>>)> {
        let target = temp_dir();
        failed(self.up.run(&["restore", snapshot, "--target", target.path().to_str().unwrap()]), code, "");
        let entry = |line: &str| {
            let node: Value = serde_json::from_str(line).unwrap();
            let path = node["path"].as_str()?.to_owned();
            Some((path.clone(), (node, fs::read(target.path().join(&path[1..])).ok())))
        };
        self.ok(&["--json", "ls", snapshot]).lines().filter_map(entry).collect()
    }

    pub fn packs(&self) -> BTreeMap<PackId, Shards> {
        let mut packs = BTreeMap::<_, Shards>::new();
        let mut paths = ["a", "b", "c"].map(|name| self.path(name)).to_vec();
        while let Some(path) = paths.pop() {
            paths.extend(path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()));
            let header = fs::read(&path)
                .ok()
                .and_then(|bytes| ShardHeader::decode(bytes.get(..SHARD_HEADER_BYTES)?).ok());
            if let Some(header) = header.filter(|header| header.repo != EXPORT_REPO) {
                packs.entry(header.pack).or_default().insert(header.id.index, (path, header));
            }
        }
        packs
    }

    /// Decrypts every chunk in the stores. Unless it finds `needle`, it panics at a stray shard, which could
    /// hide a part of it.
    #[track_caller]
    pub fn stores_contain(&self, needle: &[u8]) -> bool {
        let keys = self.keys();
        let mut strays = Vec::new();
        let found = self.packs().into_values().any(|shards| {
            let Some(pack) = read_pack(&shards) else {
                strays.push(shards);
                return false;
            };
            let table = read_table(&pack, pack.len() as u64).unwrap();
            table.chunks.iter().any(|span| {
                let plain =
                    unseal(&keys, table.kind, &span.id, &pack[span.offset as usize..][..span.len as usize])
                        .unwrap();
                plain.windows(needle.len()).any(|window| window == needle)
            })
        });
        assert!(found || strays.is_empty(), "stray shards: {strays:?}");
        found
    }

    fn keys(&self) -> RepoKeys {
        let load = async {
            let client = Client::from_profile(self.up.dir.join("profile.toml")).await?;
            let mut api = None;
            drop(client.with_catalogue(|inner| api.insert(inner).clone()));
            api.unwrap().get_repository(&"main".parse().unwrap()).await
        };
        let record = block_on(load).unwrap();
        let unlocked = open_slots(record.id, &record.key_slots, &Secret::passphrase("test")).ok().unwrap();
        RepoKeys::of(record.id, &epochs_of(&record, &unlocked).unwrap())
    }
}

/// Returns `None` if a data shard is missing, as while garbage collection deletes the pack.
fn read_pack(shards: &Shards) -> Option<Vec<u8>> {
    let header = &shards.get(&0)?.1;
    let mut pack = Vec::new();
    for index in 0..header.scheme.k() as u8 {
        pack.extend(
            &fs::read(&shards.get(&index)?.0).ok()?[SHARD_HEADER_BYTES..][..header.payload_len as usize],
        );
    }
    pack.truncate(header.pack_len as usize);
    Some(pack)
}
