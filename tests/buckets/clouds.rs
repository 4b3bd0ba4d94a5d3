//! Buckets as sources and targets, against a mock. tests/buckets/clouds.py uses real servers.

use crate::harness::objects::{Object, Objects, PAGE_KEYS};
use crate::harness::runner::{failed, passed};
use crate::harness::{Repo, farshore, json_line, noise, succeed, temp_dir, wait_for};
use axum::http::Method;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, Output};

struct Setup {
    repo: Repo,
    server: Objects,
    work: tempfile::TempDir,
}

impl Setup {
    fn new() -> Self {
        let work = temp_dir();
        let repo = Repo::shared();
        Setup { repo, server: Objects::start(), work }
    }

    fn command(&self) -> Command {
        let mut command = farshore();
        command.envs(self.repo.env()).envs(self.server.variables()).current_dir(self.work.path());
        command
    }

    fn run(&self, args: &[&str]) -> Output {
        self.command().args(args).output().unwrap()
    }

    fn put(&self, key: &str, object: Object) {
        self.server.bucket().objects.insert(key.into(), object);
    }

    /// The keys of the requests with this method since the last call.
    fn take_requests(&self, method: Method) -> Vec<String> {
        let all = std::mem::take(&mut self.server.bucket().requests);
        all.into_iter().filter(|(other, _)| *other == method).map(|(_, key)| key).collect()
    }
}

#[test]
fn every_legal_key_comes_back_from_a_flaky_server() {
    let setup = Setup::new();
    let long = "é".repeat(510);
    let odd = [
        "",
        "/",
        "/a",
        "/a/",
        "/a/b",
        "/a//b",
        "/a.b",
        "//lead",
        "/.",
        "/..",
        "/../../../out",
        "/x/./y",
        "/ %2F+?#&<\n ",
        "/%%self",
        "/日本/🦀",
    ];
    let many = (0..3 * PAGE_KEYS).map(|number| format!("/many/{number}"));
    for rest in odd.map(String::from).into_iter().chain([format!("/{long}")]).chain(many) {
        setup.put(&format!("src{rest}"), Object::of(rest));
    }
    let headers = [
        ("content-type", "text/x"),
        ("cache-control", "max-age=1"),
        ("expires", "0"),
        ("x-amz-meta-a-b", "c é"),
    ];
    let headers = headers.map(|(name, value)| (name.into(), value.into())).into();
    setup.put("src/large", Object { bytes: noise(0, 11 << 20).into(), headers });
    let wanted = setup.server.below("src");
    setup.put("src2", Object::of("a neighbour"));

    setup.server.bucket().is_flaky = true;
    passed(setup.run(&["backup", "s3://b/src"]));
    setup.server.bucket().is_flaky = false;
    setup.take_requests(Method::GET);
    let again = json_line(&passed(setup.run(&["backup", "--json", "s3://b/src/"])), "summary");
    assert_eq!(again["files_unmodified"], wanted.len());
    assert_eq!(
        setup.take_requests(Method::GET),
        vec![""; wanted.len().div_ceil(PAGE_KEYS) + 2],
        "only listings: the pages, a check of access, and one that tells how keys are encoded"
    );

    setup.server.bucket().is_flaky = true;
    passed(setup.run(&["restore", "latest:/s3/b/src", "--target", "s3://b/dst", "--verify"]));
    assert!(setup.server.below("dst") == wanted, "{:?}", setup.server.below("dst").keys());

    passed(setup.run(&["restore", "latest:/s3/b/src", "--target", "disk/in/side"]));
    let files =
        succeed(Command::new("find").args(["disk", "-type", "f", "-print0"]).current_dir(setup.work.path()));
    assert!(files.split_terminator('\0').all(|file| file.starts_with("disk/in/side/")));
    assert_eq!(files.matches('\0').count(), wanted.len());
}

#[test]
fn objects_that_cannot_be_read_are_named_and_shard_stores_refused() {
    let setup = Setup::new();
    for key in ["src/good", "src/cold", "src/secret", "src/ghost", "src/skipped.tmp", "node/shards/here"] {
        setup.put(key, Object::of(key));
    }
    setup.put("src/busy", Object::of(noise(0, 3 << 20)));
    setup.server.bucket().changing.insert("src/busy".into());
    setup.server.bucket().refused = [
        ("src/cold".into(), "InvalidObjectState"),
        ("src/secret".into(), "AccessDenied"),
        ("src/ghost".into(), "NoSuchKey"),
    ]
    .into();
    let backup = setup.run(&["backup", "s3://b/src", "--exclude", "*.tmp"]);
    for says in [
        "src/cold: it is archived",
        "src/secret: the server answered AccessDenied",
        "src/busy: it changed",
        "src/ghost: it is listed",
    ] {
        failed(backup.clone(), 3, says);
    }
    assert!(!setup.take_requests(Method::GET).contains(&"src/skipped.tmp".into()));
    assert_eq!(passed(setup.run(&["dump", "latest", "/s3/b/src/good"])), "src/good");

    passed(setup.run(&["backup", "s3://b/src/good", "--as", "/srv/good"]));
    assert_eq!(passed(setup.run(&["dump", "latest", "/srv/good"])), "src/good");

    failed(setup.run(&["backup", "s3://b/typo"]), 1, "no object has this prefix");
    failed(setup.run(&["backup", "s3://b/src", "/etc"]), 1, "separately");
    for url in ["s3://b", "s3://b/node", "s3://b/node/shards/00"] {
        failed(setup.run(&["backup", url]), 1, "overlaps the shard store");
        failed(setup.run(&["restore", "latest", "--target", url]), 1, "overlaps the shard store");
    }
}

#[test]
fn files_are_restored_into_a_bucket_that_is_in_use() {
    let setup = Setup::new();
    let tree = setup.work.path().join("tree");
    fs::create_dir_all(tree.join("empty")).unwrap();
    for name in ["same", "differs", "%%literal"] {
        fs::write(tree.join(name), "1234").unwrap();
    }
    fs::write(tree.join("large"), noise(0, 9 << 20)).unwrap();
    fs::write(tree.join(std::ffi::OsStr::from_bytes(b"odd\xff")), "").unwrap();
    std::os::unix::fs::symlink(Path::new("same"), tree.join("link")).unwrap();
    passed(setup.run(&["backup", "tree"]));
    let snapshot = format!("latest:{}", tree.display());
    let restore =
        |flags: &[&str]| setup.run(&[&["restore", &snapshot, "--target", "s3://b/t"], flags].concat());
    for (key, bytes) in [
        ("t/same", "1234"),
        ("t/differs", "4321"),
        ("t/extra//x", ""),
        ("t/odd-extra", ""),
        ("t", ""),
        ("u", ""),
    ] {
        setup.put(key, Object::of(bytes));
    }
    let before = setup.server.below("");
    passed(restore(&["--dry-run", "--delete", "--overwrite=always", "--exclude", "odd*"]));
    failed(restore(&["--dry-run", "--include=differs"]), 1, "no backup may have it");
    failed(restore(&["--delete", "--include=extra"]), 1, "no backup may have it");
    assert!(setup.server.below("") == before);

    setup.server.bucket().refused.insert("t/large".into(), "AccessDenied");
    let first = restore(&["--overwrite", "never"]);
    for says in ["link: left out", "empty: left out", "not UTF-8", "large: the server answered AccessDenied"]
    {
        failed(first.clone(), 1, says);
    }
    assert!(setup.server.bucket().uploads.is_empty(), "the failed upload is aborted");
    assert_eq!(setup.server.below("t/")["differs"], Object::of("4321"));

    // A killed restore has left an upload.
    setup.server.bucket().refused.clear();
    setup.server.bucket().uploads.insert("t/large".into(), Default::default());
    setup.take_requests(Method::PUT);
    passed(restore(&["--resume", "--overwrite=always", "--delete", "--verify", "--exclude", "odd*"]));
    let mut written = setup.take_requests(Method::PUT);
    written.sort();
    assert_eq!(written, ["t/differs", "t/large", "t/large"]);
    let after = setup.server.below("");
    assert_eq!(
        Vec::from_iter(after.keys()),
        ["t", "t/%%literal", "t/differs", "t/large", "t/odd-extra", "t/same", "u"]
    );
    assert!(after["t/large"].bytes == noise(0, 9 << 20) && after["t/differs"].bytes == "1234");

    // The object changes once the restore has compared it.
    setup.server.bucket().changing.insert("t/same".into());
    failed(restore(&["--verify", "--include", "same"]), 15, "same: its bytes differ");
}

#[test]
fn an_agent_backs_up_a_bucket() {
    let setup = Setup::new();
    setup.put("src/file", Object::of("bytes"));
    let config = format!(
        "state = {:?}\n[[job]]\nname = \"cloud\"\npaths = [\"s3://b/src\"]\nschedule = \"monthly\"\n",
        setup.work.path().join("state")
    );
    fs::write(setup.work.path().join("agent.toml"), config).unwrap();
    fs::create_dir(setup.work.path().join("state")).unwrap();
    let last_run_long_ago = r#"{"cloud": {"served_ms": 1000000000000}}"#;
    fs::write(setup.work.path().join("state/agent.json"), last_run_long_ago).unwrap();
    let mut agent = setup.command().args(["agent", "run", "--config", "agent.toml"]).spawn().unwrap();
    wait_for("the job has run", || setup.run(&["ls", "latest"]).status.success());
    agent.kill().unwrap();
    agent.wait().unwrap();
    assert_eq!(passed(setup.run(&["dump", "latest", "/s3/b/src/file"])), "bytes");
}

#[test]
fn urls_work_in_every_argument_and_headers_are_compared_both_ways() {
    let setup = Setup::new();
    let with = |name: &str| Object { bytes: "a".into(), headers: [(name.into(), "1".into())].into() };
    setup.put("src/", Object::default());
    setup.put("src/a", with("x-amz-tagging-count"));
    setup.put("src/private/key", Object::default());
    setup.put("src/dot.", Object::default());
    failed(setup.run(&["backup", "s3://b/src", "--exclude", "s3://b/src/priv*"]), 0, "the tags of 1 object");
    assert!(!passed(setup.run(&["ls", "--path", "s3://b/src", "latest", "s3://b/src"])).contains("private"));
    passed(setup.run(&["versions", "s3://b/src/a"]));
    assert_eq!(passed(setup.run(&["dump", "latest", "s3://b/src/a"])), "a");

    let other = Objects::start();
    other.bucket().objects.insert("a".into(), with("x-amz-meta-extra"));
    let restore = |target: &str, flag: &str| {
        setup.run(&["restore", "latest:s3://b/src", "--overwrite=always", "--target", target, flag])
    };
    let target = format!("s3://b?endpoint={}", other.url);
    failed(restore(&target, "--exclude=s3://b/src/dot."), 0, "restored without its tags");
    assert_eq!(other.below(""), [("a".into(), Object::of("a"))].into(), "no `%%`, and no extra header");
    failed(restore(&target, "--exclude=s3://b/elsewhere"), 1, "cannot match");
    failed(restore(&target.replace("endpoint", "endpont"), "--verify"), 1, "no option");
    failed(restore("b2:bucket:x", "--verify"), 1, "backblazeb2.com");

    fs::write(setup.work.path().join("azure.env"), "AZURE_STORAGE_ACCOUNT_KEY=a2V5").unwrap();
    let azure = format!("az://b?endpoint={}&account=a&credentials=azure.env", other.url);
    failed(restore(&azure, "--delete"), 1, "dot.: Azure would change its name");
}
