//! Test harness for the real binary: a development cluster, commands against it, and tree
//! comparison by external programs.

pub mod alerts;
pub mod attributes;
pub mod cluster;
pub mod compare;
pub mod home;
pub mod objects;
pub mod odd_fs;
pub mod proxy;
pub mod s3;
pub mod scratch;
pub mod smtp;
pub mod stores;
pub mod up;

use farshore_client::Client;
use farshore_client::crypto::KdfParams;
use farshore_client::format::RepoConfig;
use farshore_client::testing::skip;
use rustix::process::{Pid, Signal, kill_process};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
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

/// Builds `bad_machine.c`, which shifts the clock and slows syncs; returns the path for
/// `LD_PRELOAD`.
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
    farshore::free_port().unwrap()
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
    let (a, b) = (list(wanted), list(found));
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

/// Polls until the condition holds, and panics after 90 seconds.
pub fn wait_for(what: &str, condition: impl Fn() -> bool) {
    wait_up_to(90, what, condition);
}

pub fn wait_up_to(seconds: u64, what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    while !condition() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Keeps the clusters of other tests from the ports of this one, which has ended and may start again.
fn reserve_ports(dir: &Path) {
    // Each reservation is a file that stays open.
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    for node in dir.join("nodes").read_dir().into_iter().flatten().flatten() {
        let config = fs::read_to_string(node.path().join("node.toml")).unwrap_or_default();
        let addresses = config.split('"').filter_map(|text| text.parse::<std::net::SocketAddr>().ok());
        addresses.for_each(|address| _ = farshore::reserve_port(address.port()));
    }
}

/// A running `farshore dev`.
pub struct Dev {
    /// The binary for `dev` and the commands. Nodes started individually always use the binary
    /// under test.
    program: PathBuf,
    dir: PathBuf,
    args: Vec<String>,
    vars: Vec<(String, String)>,
    process: Child,
    /// Nodes restarted individually, outside `dev`.
    single: BTreeMap<String, Child>,
    /// Nodes that `dev` started and that have not been killed.
    pids: BTreeMap<String, u32>,
}

impl Dev {
    /// Starts six nodes in three regions and waits until they are ready.
    pub fn start(dir: &Path) -> Self {
        Dev::start_with(dir, &["--grace", "5m"])
    }
    /// Like [`Dev::start`], with other arguments.
    pub fn start_with(dir: &Path, args: &[&str]) -> Self {
        Dev::start_where(dir, args, &[])
    }
    /// Like [`Dev::start_with`], with environment variables that the nodes inherit.
    pub fn start_where(dir: &Path, args: &[&str], vars: &[(&str, &str)]) -> Self {
        Dev::start_program(Path::new(PROGRAM), dir, args, vars)
    }
    /// Like [`Dev::start_where`], with another binary, such as a released one.
    pub fn start_program(program: &Path, dir: &Path, args: &[&str], vars: &[(&str, &str)]) -> Self {
        let args: Vec<String> = args.iter().map(|arg| (*arg).into()).collect();
        let vars: Vec<(String, String)> =
            vars.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let process = spawn(program, dir, &args, &vars);
        let mut dev = Dev {
            program: program.into(),
            dir: dir.into(),
            args,
            vars,
            process,
            single: BTreeMap::new(),
            pids: BTreeMap::new(),
        };
        dev.read_pids();
        dev
    }
    /// Restarts the cluster on the same directory.
    pub fn restart(&mut self) {
        self.end_single();
        let _ = self.process.kill();
        let _ = self.process.wait();
        reserve_ports(&self.dir);
        self.process = spawn(&self.program, &self.dir, &self.args, &self.vars);
        self.read_pids();
    }
    fn read_pids(&mut self) {
        let pid = |n: &Value| Some((n["name"].as_str()?.to_owned(), n["pid"].as_u64()? as u32));
        self.pids = self.nodes().iter().filter_map(pid).collect();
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
    /// Like [`Dev::init`], with another policy or format.
    pub fn init_with(&self, survive: &str, config: RepoConfig) {
        let env = self.env();
        let create = async {
            let client = Client::from_profile(&env["FARSHORE_PROFILE"]).await?;
            let (name, password) = (&env["FARSHORE_REPOSITORY"], &env["FARSHORE_PASSWORD"]);
            client
                .create_repository_as(name, survive.parse().unwrap(), password, KdfParams::CHEAPEST, config)
                .await
        };
        // Uses its own thread, because the caller may be inside a runtime.
        let run = || tokio::runtime::Runtime::new().unwrap().block_on(create).map(drop);
        std::thread::scope(|scope| scope.spawn(run).join()).unwrap().unwrap();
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
    /// Restores a snapshot of `source` and compares it with `wanted`, which is `source` or an
    /// earlier copy of it.
    pub fn restores(&self, snapshot: &str, source: &Path, wanted: &Path) {
        let target = tempfile::tempdir().unwrap();
        self.ok(&["restore", snapshot, "--target", target.path().to_str().unwrap()]);
        let back = target.path().join(source.strip_prefix("/").unwrap());
        assert_eq!(tree_differences(wanted, &back), "", "snapshot {snapshot}");
    }
    /// Starts a killed node as a separate process.
    pub fn start_node(&mut self, name: &str) {
        self.start_node_where(name, &[]);
    }
    /// Like [`Dev::start_node`], with extra environment variables.
    pub fn start_node_where(&mut self, name: &str, vars: &[(&str, &str)]) {
        let config = self.dir.join("nodes").join(name).join("node.toml");
        let mut node = farshore();
        node.args(["node", "run", "--config"]).arg(config).envs(vars.iter().copied());
        let log = fs::File::create(self.dir.join(format!("{name}.log"))).unwrap();
        self.single.insert(name.into(), node.stderr(log).spawn().unwrap());
    }
    /// Waits until the node's port accepts connections.
    pub fn listens(&self, name: &str) {
        let node = self.nodes().into_iter().find(|node| node["name"] == name).unwrap();
        let addr = node["addr"].as_str().unwrap();
        wait_for(&format!("{name} listens"), || std::net::TcpStream::connect(addr).is_ok());
    }
    /// Restarts an individually started node if it has exited, as a service manager does.
    pub fn revive(&mut self, name: &str) {
        let child = self.single.get_mut(name).expect("it was started one by one");
        if child.try_wait().unwrap().is_some() {
            self.start_node(name);
        }
    }
    /// Sends a signal to a node that `dev` has started.
    pub fn signal(&self, name: &str, signal: Signal) {
        send_signal(self.pids[name], signal).unwrap();
    }
    /// Waits until an individually started node exits.
    pub fn ends(&mut self, name: &str) {
        let mut child = self.single.remove(name).expect("it was started one by one");
        let deadline = Instant::now() + Duration::from_secs(30);
        while child.try_wait().unwrap().is_none() {
            assert!(Instant::now() < deadline, "{name} does not end");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    fn end_single(&mut self) {
        for (_, mut child) in std::mem::take(&mut self.single) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
    /// Sets the nodes' capacity, effective from their next start.
    pub fn offer(&self, names: &[&str], capacity: &str) {
        for name in names {
            let path = self.dir.join("nodes").join(name).join("node.toml");
            let text = fs::read_to_string(&path).unwrap();
            let lines = text.lines().map(|line| {
                if line.starts_with("capacity") {
                    format!("capacity = \"{capacity}\"\n")
                } else {
                    format!("{line}\n")
                }
            });
            fs::write(&path, lines.collect::<String>()).unwrap();
        }
    }
    /// Sets a `[timing]` value on all nodes, effective from their next start.
    pub fn time(&self, setting: &str) {
        for node in self.nodes() {
            let path = self.dir.join("nodes").join(node["name"].as_str().unwrap()).join("node.toml");
            let text = fs::read_to_string(&path).unwrap();
            let (key, _) = setting.split_once(" = ").unwrap();
            let others = text.lines().filter(|line| !line.starts_with(&format!("{key} = ")));
            let text: String = others.map(|line| format!("{line}\n")).collect();
            fs::write(&path, text.replace("[timing]\n", &format!("[timing]\n{setting}\n"))).unwrap();
        }
    }
    /// The name of the leader.
    pub fn leader(&self) -> Option<String> {
        let status = self.status();
        let nodes = status["nodes"].as_array().unwrap();
        nodes.iter().find(|n| n["leader"] == true).map(|n| n["name"].as_str().unwrap().to_owned())
    }
    /// Kills every node with SIGKILL.
    pub fn kill_all(&mut self) {
        self.kill_where(|_| true);
    }
    /// Kills every node of a region with SIGKILL.
    pub fn kill_region(&mut self, region: &str) {
        self.kill_where(|node| node["region"] == region);
    }
    /// Kills these nodes with SIGKILL.
    pub fn kill_nodes(&mut self, names: &[&str]) {
        self.kill_where(|node| names.contains(&node["name"].as_str().unwrap()));
    }
    fn kill_where(&mut self, which: impl Fn(&Value) -> bool) {
        let nodes = self.nodes();
        let names = nodes.iter().filter(|n| which(n)).map(|n| n["name"].as_str().unwrap());
        for name in names {
            if let Some(pid) = self.pids.remove(name) {
                let _ = send_signal(pid, Signal::KILL);
            } else if let Some(mut child) = self.single.remove(name) {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
    }
    /// Stops the cluster as Ctrl-C does, and expects a clean exit.
    pub fn stop(mut self) {
        self.end_single();
        let _ = send_signal(self.process.id(), Signal::INT);
        let status = self.process.wait().unwrap();
        assert!(status.success(), "dev ended with {status}");
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The directory is about to be removed, with the only log of a node that failed to start.
        for name in self.single.keys().filter(|_| std::thread::panicking()) {
            let log = fs::read_to_string(self.dir.join(format!("{name}.log"))).unwrap_or_default();
            eprintln!(
                "last lines of {name}, newest first: {:#?}",
                log.lines().rev().take(10).collect::<Vec<_>>()
            );
        }
        self.end_single();
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn spawn(program: &Path, dir: &Path, args: &[String], vars: &[(String, String)]) -> Child {
    fs::create_dir_all(dir).unwrap();
    let known = dir.join("cluster.json");
    let _ = fs::remove_file(&known);
    let log = fs::File::options().create(true).append(true).open(dir.join("dev.log")).unwrap();
    let mut child = clean_command(program)
        .args(["dev", "--dir"])
        .arg(dir)
        .args(args)
        .envs(vars.iter().map(|(name, value)| (name, value)))
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn()
        .unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    while !known.exists() {
        let ended = child.try_wait().unwrap();
        let log = || fs::read_to_string(dir.join("dev.log")).unwrap_or_default();
        assert!(ended.is_none(), "dev ended with {ended:?}: {}", log());
        assert!(Instant::now() < deadline, "dev is not ready: {}", log());
        std::thread::sleep(Duration::from_millis(50));
    }
    child
}

/// Unmounts as root does, or else as the owner of a FUSE mount does. Returns whether either worked.
pub fn unmount(at: &Path) -> bool {
    let works =
        |program| Command::new(program).arg("-uz").arg(at).output().is_ok_and(|ran| ran.status.success());
    rustix::mount::unmount(at, rustix::mount::UnmountFlags::DETACH).is_ok()
        || works("fusermount3")
        || works("fusermount")
}

/// A running `farshore mount`. It is unmounted on drop.
pub struct Mounted {
    pub process: Child,
    at: PathBuf,
}

impl Mounted {
    /// Mounts the repository. Returns `None`, and prints why, where mounting is not possible.
    pub fn start(dev: &Dev, at: &Path, args: &[&str]) -> Option<Mounted> {
        if let Err(error) = fs::File::options().read(true).write(true).open("/dev/fuse") {
            skip(format!("cannot open /dev/fuse, so mount was not tested: {error}"));
            return None;
        }
        fs::create_dir_all(at).unwrap();
        let mut mount = farshore();
        mount.envs(dev.env()).arg("mount").arg(at).args(args);
        let process = mount.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut mounted = Mounted { process, at: at.into() };
        let deadline = Instant::now() + Duration::from_secs(60);
        while !at.join("snapshots").exists() {
            assert!(Instant::now() < deadline, "nothing is mounted");
            if mounted.process.try_wait().unwrap().is_some() {
                let mut said = String::new();
                mounted.process.stderr.as_mut().unwrap().read_to_string(&mut said).unwrap();
                let forbidden = said.contains("not permitted") || said.contains("fusermount");
                assert!(forbidden, "{said}");
                skip(format!("mounting is not permitted here, so mount was not tested: {said}"));
                return None;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Some(mounted)
    }

    /// Expects the process to exit cleanly after an unmount.
    pub fn ends_well(mut self) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while self.process.try_wait().unwrap().is_none() {
            assert!(Instant::now() < deadline, "mount does not end");
            std::thread::sleep(Duration::from_millis(20));
        }
        assert!(self.process.wait().unwrap().success());
        assert!(!self.at.join("snapshots").exists(), "it is mounted still");
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        unmount(&self.at);
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
