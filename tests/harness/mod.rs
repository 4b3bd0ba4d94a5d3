//! Test harness for the real binary: a development cluster, commands against it, and tree
//! comparison by external programs.

mod admission;
pub mod alerts;
pub mod attributes;
pub mod cluster;
pub mod compare;
mod dev;
pub mod home;
mod mount;
pub mod objects;
pub mod odd_fs;
pub mod proxy;
mod repo;
pub mod runner;
pub mod s3;
pub mod scratch;
pub mod smtp;
pub mod ssh;
pub mod stores;
mod temp;
pub mod terminal;
pub mod terms;
pub mod up;

pub use admission::admit;
pub use dev::Dev;
pub use mount::{Mounted, unmount};
pub use repo::Repo;
pub use temp::{quiet_dir, temp_dir};

use farshore_client::client::{Client, NewKey};
use farshore_client::crypto::{KdfParams, Secret, SlotNote};
use farshore_core::testing::HANG_LIMIT;
use rustix::process::{Pid, Signal, kill_process};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;
use std::fmt::Display;
use std::fs;
use std::io::Read as _;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const PROGRAM: &str = env!("CARGO_BIN_EXE_farshore");

/// The binary under test, with a clean environment.
pub fn farshore() -> Command {
    clean_command(Path::new(PROGRAM))
}

fn clean_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        // The logging variables are kept, for debugging a test.
        if text.starts_with("FARSHORE_") && !text.starts_with("FARSHORE_LOG") {
            command.env_remove(&name);
        }
    }
    // The user who runs the tests may have a default cluster.
    command.env("XDG_CONFIG_HOME", "/nonexistent");
    // Cached trees would hide faults in the cluster. Tests of the cache turn it on.
    command.env("FARSHORE_NO_CACHE", "1").stdin(Stdio::null());
    command
}

/// Runs a program that must succeed and print nothing on standard error; returns its output.
pub fn succeed(command: &mut Command) -> String {
    let output = command.env("LC_ALL", "C").output().unwrap_or_else(|e| panic!("{command:?}: {e}"));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.is_empty(), "{command:?}: {} {said}", output.status);
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Sends a signal to a process that the test has started.
pub fn send_signal(pid: u32, signal: Signal) -> rustix::io::Result<()> {
    kill_process(Pid::from_raw(pid as i32).unwrap(), signal)
}

/// Builds `bad_machine.c`, which shifts the clock; returns the path for `LD_PRELOAD`.
pub fn bad_machine(work: &Path) -> String {
    let library = work.join("bad_machine.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/harness/bad_machine.c");
    let built = Command::new("cc").args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(source).status();
    assert!(built.unwrap().success());
    library.to_str().unwrap().into()
}

/// Binds a port that neither an outgoing connection nor another test takes while its node is
/// stopped.
pub fn free_port() -> TcpListener {
    farshore_sdk::provision::directory::free_port().unwrap()
}

/// The last JSON line of this type.
pub fn json_line(text: &str, message_type: &str) -> Value {
    text.lines()
        .rev()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .find(|value| value["message_type"] == message_type)
        .unwrap_or_else(|| panic!("no {message_type} in {text}"))
}

/// Differences between two trees as `diff` and `find` see them; empty if there are none.
pub fn tree_differences(wanted: &Path, found: &Path) -> String {
    let diff = Command::new("diff").args(["-r", "--no-dereference"]).args([wanted, found]).output().unwrap();
    let list = |root: &Path| {
        let format = "%P|%y|%m|%U:%G|%T@|%l|%n\n";
        let output =
            Command::new("find").arg(root).args(["-mindepth", "1", "-printf", format]).output().unwrap();
        let mut lines: Vec<String> =
            String::from_utf8_lossy(&output.stdout).lines().map(String::from).collect();
        lines.sort();
        lines
    };
    let a = list(wanted);
    let b = list(found);
    let only = |x: &[String], y: &[String]| x.iter().filter(|l| !y.contains(l)).cloned().collect::<Vec<_>>();
    let mut text = String::from_utf8_lossy(&diff.stdout).into_owned();
    text += &String::from_utf8_lossy(&diff.stderr);
    if a != b {
        text += &format!("wanted {:?}\nfound {:?}\n", only(&a, &b), only(&b, &a));
    }
    text
}

/// Sends an HTTP request to a node and returns the status code and the body.
pub fn get(addr: &str, request: &str) -> (u16, String) {
    try_get(addr, request).unwrap()
}

/// Like [`get`], for a node that may be dying or frozen.
pub fn try_get(addr: &str, request: &str) -> std::io::Result<(u16, String)> {
    let mut stream = std::net::TcpStream::connect(addr)?;
    // The kernel still accepts connections for a frozen process.
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let request = format!("{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    std::io::Write::write_all(&mut stream, request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or(std::io::ErrorKind::UnexpectedEof)?;
    Ok((head.split(' ').nth(1).unwrap().parse().unwrap(), body.into()))
}

/// [`HANG_LIMIT`] as a value of `--wait`.
pub const WAIT: &str = "5m";

/// The time at which a wait that begins now counts as hung.
pub fn deadline() -> Instant {
    Instant::now() + HANG_LIMIT
}

/// Polls until the condition holds.
pub fn wait_for(what: &str, condition: impl Fn() -> bool) {
    poll(|| condition().then_some(()).ok_or(what));
}

/// Repeats an attempt until it succeeds, or panics with its last error. Most attempts start a process, so
/// the pauses grow.
pub fn poll<T, E: Display>(mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(found) => return found,
            Err(why) => assert!(began.elapsed() < HANG_LIMIT, "{why}"),
        }
        std::thread::sleep((began.elapsed() / 4).clamp(Duration::from_millis(50), Duration::from_secs(1)));
    }
}

/// Waits until a backup trusts the times of the files written so far. It reads younger ones again.
pub fn let_files_age() {
    std::thread::sleep(Duration::from_millis(2_100));
}

/// Gives a repository the cheapest passphrase hash, which would otherwise be most of each command's work.
pub fn cheapen_key(profile: &Path, repository: &str, passphrase: &str) {
    let note = SlotNote { user: "test".into(), host: "test".into(), created_ms: 0 };
    let key = NewKey { secret: Secret::passphrase(passphrase), kdf: KdfParams::CHEAPEST, note };
    let change = async {
        Client::from_profile(profile)
            .await?
            .open_repository(repository, passphrase)
            .await?
            .change_key(&key)
            .await
    };
    block_on(change).unwrap();
}

/// Uses a thread of its own, because the caller may be inside a runtime.
pub fn block_on<T: Send>(work: impl Future<Output = T> + Send) -> T {
    let run = || tokio::runtime::Runtime::new().unwrap().block_on(work);
    std::thread::scope(|scope| scope.spawn(run).join()).unwrap()
}

/// Bytes that do not compress.
pub fn noise(seed: impl Display, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(seed.to_string().as_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

/// Keeps the clusters of other tests from the ports of this one, which has ended and may start again.
fn reserve_ports(dir: &Path) {
    // Each reservation is a file that stays open.
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    for node in dir.join("nodes").read_dir().into_iter().flatten().flatten() {
        let config = fs::read_to_string(node.path().join("node.toml")).unwrap_or_default();
        let addresses = config.split('"').filter_map(|text| text.parse::<std::net::SocketAddr>().ok());
        addresses.for_each(|address| _ = farshore_sdk::provision::directory::reserve_port(address.port()));
    }
}
