//! Backups with a put-only key in a real cluster. The server reads only changed files and cannot
//! open what it stored, and the owner can restore it.

use crate::harness::{Repo, farshore, json_line, let_files_age, temp_dir};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Output;

struct Server<'a> {
    repo: &'a Repo,
    key: &'a Path,
    cache: &'a Path,
}

impl Server<'_> {
    fn run(&self, args: &[&str]) -> Output {
        let mut command = farshore();
        command.envs(self.repo.env()).env_remove("FARSHORE_PASSWORD").env_remove("FARSHORE_NO_CACHE");
        command.env("FARSHORE_KEY_FILE", self.key).env("FARSHORE_CACHE_DIR", self.cache);
        command.args(args).output().unwrap()
    }
    fn ok(&self, args: &[&str]) -> (String, String) {
        let output = self.run(args);
        let [out, err] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        assert!(output.status.success(), "{args:?} ended with {}: {out}{err}", output.status);
        (out, err)
    }
    fn backup(&self, source: &Path) -> Value {
        json_line(&self.ok(&["backup", "--json", source.to_str().unwrap()]).0, "summary")
    }
    fn fails(&self, args: &[&str], code: i32, says: &str) {
        let output = self.run(args);
        let err = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {err}");
        assert!(err.contains(says) && err.lines().count() == 1, "{args:?}: {err}");
    }
}

#[test]
fn a_server_adds_and_its_owner_reads() {
    let work = temp_dir();
    let path = |name: &str| work.path().join(name);
    let source = path("source");
    fs::create_dir_all(source.join("dir")).unwrap();
    (0..50).for_each(|n| fs::write(source.join(format!("dir/{n}")), vec![n; 3_000]).unwrap());
    let noise = |n: u32| (n.wrapping_mul(2_654_435_761) >> 13) as u8;
    fs::write(source.join("much"), (0..9_000_000).map(noise).collect::<Vec<u8>>()).unwrap();
    let repo = Repo::shared();
    repo.fails(&["key", "add", "--put-only", "--recovery"], 1, "cannot be used with");
    let key = path("server.key");
    let cache = path("cache");
    let added = repo.ok(&["key", "add", "--json", "--put-only", "--new-key-file", key.to_str().unwrap()]);
    assert_eq!(json_line(&added, "key_added")["put_only"], true);
    let listed: Value = serde_json::from_str(&repo.ok(&["key", "list", "--json"])).unwrap();
    assert_eq!((&listed[0]["put_only"], &listed[1]["put_only"]), (&json!(false), &json!(true)));
    assert!(repo.ok(&["key", "list"]).lines().last().unwrap().contains("put-only"));
    let server = Server { repo: &repo, key: &key, cache: &cache };

    // Files written within two seconds of a scan are read again, because their times are
    // unreliable.
    let_files_age();
    let (out, err) = server.ok(&["backup", source.to_str().unwrap()]);
    assert!(out.contains("full snapshot") && err.contains("everything is read once"), "{out}{err}");
    let second = server.backup(&source);
    assert_eq!(
        (&second["bytes_read"], &second["files_unmodified"], &second["kind"]),
        (&json!(0), &json!(51), &json!("incremental"))
    );

    // The key can neither read nor change anything, including its own snapshots.
    let id = second["snapshot_id"].as_str().unwrap();
    let target = path("back");
    let only = "can only add";
    let target = target.to_str().unwrap();
    for args in [
        &["snapshots"][..],
        &["ls", id],
        &["find", "*"],
        &["diff", id, "latest"],
        &["cat", "config"],
        &["dump", id, "/"],
        &["mount", source.to_str().unwrap()],
        &["restore", id, "--target", target],
        &["check"],
        &["stats"],
        &["tag", "--add", "x", id],
        &["copy", "--from-repo", &repo.env()["FARSHORE_REPOSITORY"]],
        &["forget", id],
        &["key", "list"],
        &["key", "rotate"],
        &["key", "add", "--new-key-file", target],
        &["backup", "--parent", id, source.to_str().unwrap()],
    ] {
        server.fails(args, 16, only);
    }
    repo.restores("latest", &source, &source);
    repo.ok(&["check", "--read-data"]);

    // The key keeps working after a rotation, and the owner can read its new snapshots.
    let rotated = json_line(&repo.ok(&["key", "rotate", "--json"]), "keys_rotated");
    assert_eq!(rotated["keys"].as_array().unwrap().len(), 2);
    fs::write(source.join("dir/7"), b"changed").unwrap();
    assert_eq!(server.backup(&source)["bytes_read"], 7);
    repo.restores("latest", &source, &source);
    repo.ok(&["check", "--read-data"]);

    // A backup with a full key uses the put-only snapshot as its parent.
    let ordinary = json_line(&repo.ok(&["backup", "--json", source.to_str().unwrap()]), "summary");
    // Ancestor directories may have changed meanwhile, but they are tree chunks, not data.
    assert_eq!((&ordinary["kind"], &ordinary["data_blobs"]), (&json!("incremental"), &json!(0)));

    let id = listed[1]["id"].as_str().unwrap();
    repo.ok(&["key", "remove", id]);
    server.fails(&["backup", source.to_str().unwrap()], 12, "opens none of its keys");
}
