//! `farshore up`, and what its stores are good for once the machine is lost.

use crate::harness::runner::{assert_restores, bare, failed, passed};
use crate::harness::s3::S3;
use crate::harness::up::Up;
use crate::harness::{temp_dir, wait_for};
use axum::http::StatusCode;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The published key of Azurite's account.
const AZURITE_KEY: &str =
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

/// A tree whose shards span several blocks.
pub fn source(work: &Path) -> PathBuf {
    let source = work.join("source");
    fs::create_dir_all(source.join("sub")).unwrap();
    let mut noise = vec![0; 1 << 20];
    blake3::Hasher::new().finalize_xof().fill(&mut noise);
    fs::write(source.join("sub/noise"), noise).unwrap();
    fs::write(source.join("note"), "first").unwrap();
    source
}

/// A store on a mock, with a file of credentials of its own.
pub fn bucket(work: &Path, label: &str, server: &S3) -> String {
    let key = label.replace('/', "-");
    fs::write(work.join(&key), format!("AWS_ACCESS_KEY_ID={key}\nAWS_SECRET_ACCESS_KEY=secret\n")).unwrap();
    format!("{label}=s3://shards/x?endpoint={}&credentials={key}", server.url)
}

pub fn from_stores(work: &Path, stores: &[&str]) -> Command {
    let mut command = bare(work);
    command.args(stores.iter().flat_map(|store| ["--store", store]));
    command
}

/// Backs up to two stores and a directory, and loses the machine and the directory. Then restores
/// and recovers from the two. `only_reads` runs its argument and checks that nothing is written.
fn lose_the_machine(work: &Path, [a, b]: [&str; 2], only_reads: impl Fn(&dyn Fn())) {
    let source = source(work);
    let up = Up::start(work, "first", &[&format!("{a}&storage_price=0.02"), b, "home/nas=nas"]);
    assert!(up.log().contains("List prices in US dollars"), "{}", up.log());
    up.init();
    // The first export leaves out a node that is still starting, which the policy allows.
    wait_for("one store alone has an export", || {
        let has_export = from_stores(work, &[a]).arg("snapshots").output().unwrap().status.success();
        if !has_export {
            passed(up.run(&["cluster", "export"]));
        }
        has_export
    });
    passed(up.run(&["backup", "source"]));
    drop(up);
    fs::remove_dir_all(work.join("first")).unwrap();
    fs::remove_dir_all(work.join("nas")).unwrap();

    only_reads(&|| {
        let run = |stores: &[&str], args: &[&str]| from_stores(work, stores).args(args).output().unwrap();
        assert_restores(&mut from_stores(work, &[a, b, "nas"]), &source);
        assert_eq!(passed(run(&[a, b], &["dump", "latest", source.join("note").to_str().unwrap()])), "first");
        assert!(passed(run(&[a], &["ls", "latest", "--store", b])).contains("sub/noise"));
        assert!(passed(run(&[a, b], &["check", "--read-data", "-v"])).contains("2 degraded"));
        assert!(passed(run(&[a, b], &["find", "noi*"])).contains("sub/noise"));
        assert!(passed(run(&[a], &["snapshots"])).contains("source"));
        let advice = "1 more store is needed, out of: b/eu, home/nas";
        failed(run(&[a], &["ls", "latest"]), 13, advice);
        failed(run(&[a], &["-r", "other", "snapshots"]), 10, "they have: main");
        failed(run(&[a, b], &["backup", "source"]), 1, "read-only commands");
        failed(run(&[], &["setup", "--dir", "second", "--recover", a]), 13, advice);
        failed(run(&[], &["up", "--dir", "second", a, b]), 1, "--recover");
        assert!(!work.join("second").exists() && !work.join("nas").exists());
    });

    Up::start(work, "second", &["--recover", a, b]).stop();
    let up = Up::start(work, "second", &["home/usb=usb"]);
    up.wait_until_healthy();
    assert_restores(&mut up.command(), &source);
    fs::write(source.join("note"), "second").unwrap();
    passed(up.run(&["backup", "source"]));
    passed(up.run(&["check", "--read-data"]));
    drop(up);
    // The new store has the shards that were lost.
    assert_restores(&mut from_stores(work, &[a, "usb"]), &source);
}

#[test]
fn the_stores_and_the_passphrase_are_enough() {
    let work = temp_dir();
    let servers = [S3::start(), S3::start()];
    let stores = [bucket(work.path(), "a/eu", &servers[0]), bucket(work.path(), "b/eu", &servers[1])];
    lose_the_machine(work.path(), [&stores[0], &stores[1]], |read| {
        let objects = || servers.each_ref().map(|server| server.contents().objects.clone());
        let before = objects();
        read();
        assert!(before == objects(), "the stores were changed");
    });
    let signers = |server: &S3| Vec::from_iter(server.contents().signers.iter().map(|(key, _)| key.clone()));
    assert_eq!(servers.each_ref().map(signers), [["a-eu"], ["b-eu"]]);
}

#[test]
#[ignore = "needs the servers of tests/buckets.py or tests/buckets/garage"]
fn ci_long_the_stores_are_enough_on_real_servers() {
    let work = temp_dir();
    let variables = std::env::vars().filter(|(name, _)| name.starts_with("AWS_"));
    let variables = variables.chain([("AZURE_STORAGE_ACCOUNT_KEY".into(), AZURITE_KEY.into())]);
    fs::write(work.path().join("keys"), String::from_iter(variables.map(|(k, v)| format!("{k}={v}\n"))))
        .unwrap();
    // Garage and Azurite if both run, otherwise one of them twice.
    let buckets = std::env::var("FARSHORE_TEST_BUCKETS").unwrap();
    let s3 = buckets.split(' ').find_map(|server| server.strip_prefix("s3://farshore=http://"));
    let azure = std::env::var("AZURITE_BLOB_STORAGE_URL").ok();
    let servers = [
        s3.map(|host| ("s3", format!("http://{host}"))),
        azure.map(|url| ("az", format!("{url}/devstoreaccount1&account=devstoreaccount1"))),
    ];
    let store = |(label, (scheme, endpoint)): (&str, &(&str, String))| {
        let prefix = format!("up-{}-{label}", std::process::id());
        format!("{label}/eu={scheme}://farshore/{prefix}?endpoint={endpoint}&credentials=keys")
    };
    let stores: Vec<String> =
        ["a", "b"].into_iter().zip(servers.iter().flatten().cycle()).map(store).collect();
    lose_the_machine(work.path(), [&stores[0], &stores[1]], |read| read());
}

#[test]
#[ignore = "slow"]
fn a_recovery_fences_off_the_original() {
    let work = temp_dir();
    let work = work.path();
    let source = source(work);
    let original = Up::start(work, "original", &["a/x=a", "b/x=b", "c/x=c"]);
    original.init();
    passed(original.run(&["backup", "source"]));
    let recovered = Up::start(work, "recovered", &["--recover", "a/x=a", "b/x=b", "c/x=c"]);

    let shards = || {
        passed(
            Command::new("find")
                .args(["a", "b", "c", "-name", "*.shard"])
                .current_dir(work)
                .output()
                .unwrap(),
        )
    };
    recovered.wait_until_healthy();
    recovered.stop();
    let before = shards();
    // The original cannot acknowledge this, export it, or delete the shards.
    let mut forget = original.command();
    forget.args(["forget", "latest", "--purge", "--prune"]);
    let mut forget = forget.spawn().unwrap();
    wait_for("the original is refused", || {
        passed(original.run(&["cluster", "status", "--json"])).contains("has taken them over")
    });
    assert_eq!(shards(), before);
    let _ = forget.kill();
    forget.wait().unwrap();
    drop(original);
    assert_restores(&mut Up::start(work, "recovered", &[]).command(), &source);
}

#[test]
#[ignore = "slow"]
fn a_store_that_is_down_is_replaced() {
    let work = temp_dir();
    let server = S3::start();
    let work = work.path();
    let source = source(work);
    let up = Up::start(work, "shore", &[&bucket(work, "a/x", &server), "b/x=b", "c/x=c"]);
    up.init();
    passed(up.run(&["backup", "source"]));
    up.stop();

    server.contents().fails_with = Some(StatusCode::FORBIDDEN);
    let up = Up::start(work, "shore", &[]);
    assert!(up.log().contains("cannot use the store s3://shards/x: "), "{}", up.log());
    fs::write(source.join("note"), "second").unwrap();
    failed(up.run(&["backup", "source"]), 14, "");
    up.stop();

    let up = Up::start(work, "shore", &["--remove", "a/x", "a/x=new"]);
    wait_for("the store is removed", || up.log().contains("Store a/x is removed"));
    up.wait_until_healthy();
    drop(up);
    assert_restores(&mut from_stores(work, &["new", "c"]), &source);
}

#[test]
#[ignore = "slow"]
fn a_single_store_works_with_a_warning() {
    let work = temp_dir();
    let work = work.path();
    let source = source(work);
    let up = Up::start(work, "it's here", &["home/nas=nas"]);
    assert!(up.log().contains("its loss is not survived"), "{}", up.log());
    let env = Command::new("sh").args(["-c", ". ./env && env"]).env_clear().current_dir(&up.dir).output();
    let env = passed(env.unwrap());
    assert!(env.contains("it's here/profile.toml\n") && !env.contains("PASSWORD"), "{env}");
    assert!(passed(up.run(&["init"])).contains("NOT survived"));
    passed(up.run(&["backup", "source"]));
    drop(up);
    assert_restores(&mut from_stores(work, &["nas"]), &source);

    // A corrupt node is worked around, and a check names it.
    let corrupt = "for shard in nas/node1/shards/*/*.shard; do printf ruined | dd of=$shard bs=1 seek=180 conv=notrunc; done";
    passed(Command::new("sh").args(["-c", corrupt]).current_dir(work).output().unwrap());
    assert_restores(&mut from_stores(work, &["nas"]), &source);
    failed(
        from_stores(work, &["nas"]).args(["check", "--read-data"]).output().unwrap(),
        15,
        "still readable",
    );
}

#[test]
fn nothing_is_written_unless_every_store_passes_its_test() {
    let work = temp_dir();
    let good = S3::start();
    let bad = S3::start();
    let work = work.path();
    bad.contents().fails_with = Some(StatusCode::FORBIDDEN);
    fs::write(work.join("file"), "").unwrap();
    let up = |args: &[&str]| bare(work).args(["up", "--dir", "shore", "c/x=c"]).args(args).output().unwrap();
    let a = bucket(work, "a/x", &good);
    let b = bucket(work, "b/x", &bad);
    failed(up(&[&a, &b]), 1, "store b/x: ");
    failed(up(&[&a, "b/x=file/below"]), 1, "file is not a directory");
    failed(up(&[&a, "b"]), 1, "needs a label");
    failed(up(&[&a, "--set", "timing.grace=soon"]), 1, "timing.grace");
    assert!(good.contents().objects.is_empty() && !work.join("shore").exists() && !work.join("c").exists());

    let unit = passed(up(&[&a, "--systemd-unit", "-"]));
    assert!(unit.starts_with("[Unit]") && unit.contains("/shore\"\n"), "{unit}");
    failed(bare(work).args(["dev", "--dir", "shore"]).output().unwrap(), 1, "belongs to `farshore up`");
}

/// The last export still lists the packs that were deleted after it.
#[test]
#[ignore = "slow"]
fn deleted_garbage_is_not_taken_for_lost_data() {
    let work = temp_dir();
    let work = work.path();
    source(work);
    let up = Up::start(work, "shore", &["a/x=a", "b/x=b"]);
    up.init();
    passed(up.run(&["backup", "source"]));
    passed(up.run(&["forget", "latest", "--purge", "--prune"]));
    let large =
        || Command::new("find").args(["a", "b", "-size", "+400k"]).current_dir(work).output().unwrap();
    wait_for("the shards are deleted", || large().stdout.is_empty());
    drop(up);
    passed(from_stores(work, &["a"]).arg("check").output().unwrap());
    Up::start(work, "recovered", &["--recover", "a/x=a"]).stop();
}
