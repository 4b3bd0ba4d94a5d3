//! A development cluster of a test's own, whose nodes it may kill.

use super::{PROGRAM, Repo, admit, clean_command, deadline, farshore, reserve_ports, send_signal, wait_for};
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Deref;
use std::path::Path;
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

/// A running `farshore dev`.
pub struct Dev {
    repo: Repo,
    args: Vec<String>,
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
        let repo = Repo::new(program, dir, vars);
        let mut dev = Dev { repo, args, process, single: BTreeMap::new(), pids: BTreeMap::new() };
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
    /// Starts a killed node as a separate process, always of the binary under test.
    pub fn start_node(&mut self, name: &str) {
        let config = self.dir.join("nodes").join(name).join("node.toml");
        let mut node = farshore();
        node.args(["node", "run", "--config"]).arg(config);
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
        let deadline = deadline();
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
        // `dev` ends with its last node, and its port reservations with it.
        if self.pids.is_empty() {
            let _ = self.process.kill();
            let _ = self.process.wait();
            reserve_ports(&self.dir);
        }
    }
    /// Stops the cluster as Ctrl-C does, and expects a clean exit.
    pub fn stop(mut self) {
        let status = self.interrupt().unwrap();
        assert!(status.success(), "dev ended with {status}");
    }
    /// Ends every process, by force if `dev` takes over two minutes.
    fn interrupt(&mut self) -> std::io::Result<ExitStatus> {
        self.end_single();
        if let Ok(None) = self.process.try_wait() {
            let _ = send_signal(self.process.id(), Signal::INT);
        }
        let deadline = deadline();
        while matches!(self.process.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
        }
        let _ = self.process.kill();
        let status = self.process.wait();
        reserve_ports(&self.dir);
        status
    }
}

impl Deref for Dev {
    type Target = Repo;

    fn deref(&self) -> &Repo {
        &self.repo
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The directory is about to be removed, with the only log of a node that failed to start.
        if std::thread::panicking() {
            for name in self.single.keys() {
                let log = fs::read_to_string(self.dir.join(format!("{name}.log"))).unwrap_or_default();
                eprintln!(
                    "last lines of {name}, newest first: {:#?}",
                    log.lines().rev().take(10).collect::<Vec<_>>()
                );
            }
        }
        // Nodes that still ran would write to the directory during its removal.
        let _ = self.interrupt();
    }
}

fn spawn(program: &Path, dir: &Path, args: &[String], vars: &[(String, String)]) -> Child {
    admit();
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
    let deadline = deadline();
    while !known.exists() {
        let ended = child.try_wait().unwrap();
        let log = || fs::read_to_string(dir.join("dev.log")).unwrap_or_default();
        assert!(ended.is_none(), "dev ended with {ended:?}: {}", log());
        assert!(Instant::now() < deadline, "dev is not ready: {}", log());
        std::thread::sleep(Duration::from_millis(50));
    }
    child
}
