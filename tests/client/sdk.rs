//! `farshore-sdk` beside the command: they share clusters, directories and verdicts.

#[allow(dead_code, reason = "a program's main")]
#[path = "../../sdk/examples/nightly.rs"]
mod nightly;

use crate::harness::home::Home;
use crate::harness::{admit, farshore, temp_dir};
use farshore_client::crypto::KdfParams;
use farshore_sdk::health::{Code, Subject, Verdict};
use farshore_sdk::{
    Backup, Connector, CreateOptions, Embedded, EmbeddedOptions, ErrorKind, Repository, Restore, Stores,
};
use std::fs;
use std::io::{self, Cursor, SeekFrom};
use std::path::Path;
use std::process::Command;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

const STORES: [&str; 3] = ["a/x=a", "b/x=b", "c/x=c"];

fn three_stores(dir: &Path) -> EmbeddedOptions {
    admit();
    let add = |options: EmbeddedOptions, name| options.store(&format!("{name}/x"), dir.join(name));
    ["a", "b", "c"].into_iter().fold(Embedded::at(dir.join("state")), add)
}

async fn create(cluster: &Embedded) -> Repository {
    let options = CreateOptions::default().kdf(KdfParams::CHEAPEST);
    cluster.client().create("main", "secret", options).await.unwrap()
}

fn noise(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

/// The environment is shared by all threads, so the example runs in another process of this test.
#[test]
fn a_program_starts_the_cluster_of_setup_and_agrees_with_status() {
    if let Some(path) = std::env::var_os("NIGHTLY_PATH") {
        return nightly::back_up(vec![path.into()]).unwrap();
    }
    let home = Home::set_up(&STORES);
    let run = |path: &str| {
        let mut program = home.enter(Command::new(std::env::current_exe().unwrap()));
        program.args(["--nocapture", "a_program_starts_the_cluster_of_setup"]);
        program.env("NIGHTLY_PATH", path).env("FARSHORE_PASSWORD", "a long passphrase").output().unwrap()
    };
    let without_program = run("source");
    let error = String::from_utf8_lossy(&without_program.stderr);
    assert!(!without_program.status.success() && error.contains("cannot run farshore"), "{error}");

    std::os::unix::fs::symlink(farshore().get_program(), home.path("bin/farshore")).unwrap();
    let done = run("source");
    assert!(done.status.success(), "{done:?}");
    assert!(String::from_utf8_lossy(&done.stdout).contains("STORES_SHARED"), "{done:?}");
    assert!(!run("typo").status.success());
    home.wait_until_stopped();

    fs::rename(home.path("c"), home.path("unplugged")).unwrap();
    let status = home.json(&["status"]);
    let connector = Connector::new(home.cluster().join("profile.toml")).program(farshore().get_program());
    let health =
        tokio::runtime::Runtime::new().unwrap().block_on(connector.repository("main").health()).unwrap();
    assert_eq!(
        (health.verdict, &health.findings[0].subject),
        (Verdict::AtRisk, &Subject::Store("c/x".into()))
    );
    assert_eq!(status["problems"][0]["code"], health.findings[0].code.name());
    assert_eq!(status["severity"], health.severity.word());
}

#[tokio::test]
#[ignore = "slow"]
async fn the_cluster_of_setup_runs_only_while_a_client_lives() {
    let home = Home::set_up(&STORES);
    let connector = Connector::new(home.cluster().join("profile.toml")).program(farshore().get_program());
    let is_running = || farshore_sdk::on_demand::is_running(&home.cluster());
    let refused = connector.clone().start_cluster(false).connect().await.err().unwrap();
    assert_eq!(refused.kind(), ErrorKind::Unavailable);
    assert!(Embedded::at(home.cluster()).start().await.err().unwrap().to_string().contains("Connector"));

    let repository = connector.repository("main").open("a long passphrase").await.unwrap();
    assert!(is_running() && repository.snapshots(&Default::default()).await.unwrap().is_empty());
    drop(repository);
    let stopped = async {
        while is_running() {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(farshore_core::testing::HANG_LIMIT, stopped).await.expect("it stops");
}

#[tokio::test]
#[ignore = "slow"]
async fn an_embedded_cluster_resumes_and_refuses_what_could_lose_data() {
    let temp = temp_dir();
    let dir = temp.path();
    let refusal = async |options: EmbeddedOptions| options.start().await.err().unwrap().to_string();
    assert!(refusal(Embedded::at(dir.join("state"))).await.contains("name its stores"));
    assert!(refusal(three_stores(dir).set("timing.grase", "1d")).await.contains("grase"));

    let cluster = tokio::spawn(three_stores(dir).start()).await.unwrap().unwrap();
    let repository = create(&cluster).await;
    let connector = cluster.connector().repository("main");
    assert_eq!(connector.health().await.unwrap().verdict, Verdict::Empty);
    assert_eq!(
        connector.clone().repository("mian").health().await.unwrap_err().kind(),
        ErrorKind::RepositoryMissing
    );
    Backup::of_stream(&repository, "file", Cursor::new("kept")).run().await.unwrap();
    assert!(refusal(three_stores(dir)).await.contains("is running"));
    assert!(cluster.kill("d/x").await.is_err());
    cluster.stop().await;

    assert!(
        refusal(Embedded::at(dir.join("state")).store("a/x", dir.join("typo")))
            .await
            .contains("has not moved")
    );
    assert!(
        refusal(Embedded::at(dir.join("new")).store("a/x", dir.join("a")))
            .await
            .contains("holds backups already")
    );

    fs::rename(dir.join("c"), dir.join("unplugged")).unwrap();
    let cluster = three_stores(dir).start().await.unwrap();
    let health = connector.health().await.unwrap();
    assert!(health.findings.iter().any(|found| found.code == Code::StoreDown), "{health:?}");
    assert!(!dir.join("c").exists());
    let mut dump = farshore();
    dump.args(["-r", "main", "--no-cache", "dump", "latest", "/file", "--profile"])
        .arg(dir.join("state/profile.toml"));
    assert_eq!(dump.env("FARSHORE_PASSWORD", "secret").output().unwrap().stdout, b"kept");
    cluster.stop().await;

    let open = |names: &[&str], secret: &'static str| {
        let stores = Stores::new(names.iter().map(|name| dir.join(name))).unwrap();
        tokio::spawn(async move { stores.open("main", secret).await.err().map(|error| error.kind()) })
    };
    assert_eq!(open(&["a", "b", "c"], "secret").await.unwrap(), None);
    assert_eq!(open(&["a", "b"], "wrong").await.unwrap(), Some(ErrorKind::WrongCredential));
    assert_eq!(open(&["c"], "secret").await.unwrap(), Some(ErrorKind::Unavailable));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_saved_stream_is_whole_and_reads_back_from_any_position() {
    let temp = temp_dir();
    let cluster = three_stores(temp.path()).start().await.unwrap();
    let repository = create(&cluster).await;
    let bytes = noise(12 << 20);
    let stream = |path: &str, bytes: &[u8]| Backup::of_stream(&repository, path, Cursor::new(bytes.to_vec()));
    let cut_short = stream("a", b"half").confirm_with(async { Err(io::Error::other("the writer died")) });
    assert!(cut_short.run().await.unwrap_err().to_string().contains("the writer died"));
    assert!(stream("a/..", b"x").run().await.unwrap_err().to_string().contains("is a directory"));
    assert!(repository.snapshots(&Default::default()).await.unwrap().is_empty());

    stream("empty", b"").run().await.unwrap();
    let empty = repository.open_file(&repository.latest().await.unwrap(), "/empty").await;
    assert_eq!(empty.err().unwrap().exit_code(), 3, "a stream that gave nothing is a gap");

    for len in [1, 100, bytes.len()] {
        stream("dir/file", &bytes[..len]).run().await.unwrap();
        let latest = repository.latest().await.unwrap();
        let mut all = Vec::new();
        let mut file = repository.open_file(&latest, "/dir/file").await.unwrap();
        file.read_to_end(&mut all).await.unwrap();
        assert!(all == bytes[..len] && file.size() == len as u64);
        for from in [len / 2, 1, len.saturating_sub(3), len + 5, len / 3] {
            let mut part = Vec::new();
            file.seek(SeekFrom::Start(from as u64)).await.unwrap();
            (&mut file).take(1_500_000).read_to_end(&mut part).await.unwrap();
            assert!(part == bytes[from.min(len)..(from + 1_500_000).min(len)], "{from} of {len}");
        }
        assert!(file.seek(SeekFrom::End(-1 - len as i64)).await.is_err());
        for other in ["/", "/dir", "/none"] {
            assert!(repository.open_file(&latest, other).await.is_err(), "{other}");
        }
    }
    cluster.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn an_embedded_cluster_recovers_from_the_stores_that_are_left() {
    let work = temp_dir();
    let at = |dir: &str, stores: &[&str]| {
        let empty = Embedded::at(work.path().join(dir));
        stores.iter().fold(empty, |all, name| all.store(&format!("{name}/x"), work.path().join(name)))
    };
    let lost = at("lost", &["a", "b", "c"]).start().await.unwrap();
    let repository = lost.client().create("main", "a passphrase", Default::default()).await.unwrap();
    Backup::of_stream(&repository, "/dump", &b"rows"[..]).run().await.unwrap();
    lost.stop().await;

    assert!(at("new", &["a", "b"]).start().await.is_err(), "no takeover without being asked");
    assert!(at("new", &["a"]).recover().start().await.is_err(), "one store of three lacks data");
    for count in [1, 2] {
        let cluster = at("new", &["a", "b"]).recover().start().await.unwrap();
        let repository = cluster.client().open_repository("main", "a passphrase").await.unwrap();
        let all = repository.snapshots(&Default::default()).await.unwrap();
        assert_eq!(all.len(), count);
        let back = temp_dir();
        Restore::new(&repository, &all[0], back.path()).run().await.unwrap();
        assert_eq!(std::fs::read(back.path().join("dump")).unwrap(), b"rows");
        Backup::of_stream(&repository, "/dump", &b"more rows"[..]).run().await.unwrap();
        cluster.stop().await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn strict_calls_fail_for_one_path_and_every_error_has_a_kind() {
    let work = temp_dir();
    let [state, a, b, file, typo, back] =
        ["state", "a", "b", "file", "typo", "back"].map(|name| work.path().join(name));
    admit();
    let cluster = Embedded::at(state).store("a/x", a).store("b/x", b).start().await.unwrap();
    let open = |secret| cluster.client().open_or_create("main", secret, Default::default());
    assert!(open("").await.err().unwrap().to_string().contains("passphrase is empty"));
    let (repository, rival) = tokio::try_join!(open("a passphrase"), open("a passphrase")).unwrap();
    assert_eq!(repository.id(), rival.id());
    assert_eq!(ErrorKind::of(&open("a typo").await.err().unwrap()), ErrorKind::WrongCredential);
    let exists = cluster.client().create("main", "another", Default::default()).await.err().unwrap();
    let exists: Box<dyn std::error::Error> = farshore_sdk::Error::from(exists).into();
    assert_eq!(ErrorKind::of(&*exists), ErrorKind::RepositoryExists);
    assert!(exists.source().unwrap().is::<farshore_client::Error>());

    fs::write(&file, "x").unwrap();
    let error = Backup::new(&repository, [&file, &typo]).run_strict().await.unwrap_err();
    assert!(ErrorKind::of(&error) == ErrorKind::CheckFailed && error.to_string().contains("typo"), "{error}");
    Backup::new(&repository, [&file]).run_strict().await.unwrap();
    fs::create_dir_all(back.join(file.strip_prefix("/").unwrap()).join("in the way")).unwrap();
    let error =
        Restore::new(&repository, &repository.latest().await.unwrap(), back).run_strict().await.unwrap_err();
    assert_eq!(ErrorKind::of(&error), ErrorKind::CheckFailed);
    assert!(error.to_string().contains("/file: "), "{error}");
    assert!(Backup::new(&repository, [""]).run().await.unwrap_err().to_string().contains("empty"));
    cluster.stop().await;
}
