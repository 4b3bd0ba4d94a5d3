//! Plays a life against the real command, with two stores, a bind mount and host names of its own.
//! `FARSHORE_RELEASED` names another binary to use. `FARSHORE_LIFE_TRANSCRIPT` names a file, to which all
//! output but JSON is appended.

use crate::terms::find_internal_term;
use crate::world::{DEEP, DISK, Mishap, Product, Restored, SOURCES, Task, World, all_paths};
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

const CLUSTER: &str = "/home/.local/share/farshore/cluster";
const STATE: &str = "/home/.local/state/farshore/jobs/agent";

pub struct Machine {
    dir: tempfile::TempDir,
    host: String,
    key: String,
    jobs: Vec<Task>,
    /// The snapshot of each backup.
    ids: Vec<String>,
    clones: usize,
    /// The home, which holds `/top` too, and that after the next loss.
    user: String,
    next_user: String,
    is_burning: bool,
    /// When the absent store left.
    left: jiff::Timestamp,
}

impl Machine {
    pub fn new() -> Self {
        let new = Machine {
            dir: tempfile::tempdir().unwrap(),
            host: "desk".into(),
            key: "/key".into(),
            jobs: Vec::new(),
            ids: Vec::new(),
            clones: 0,
            user: "me".into(),
            next_user: "me".into(),
            is_burning: false,
            left: jiff::Timestamp::MAX,
        };
        fs::create_dir(new.path("/home")).unwrap();
        new.lay_out(&World::default());
        new.ok("setup a/x=./A b/x=./B");
        // A key file needs no hashing.
        new.ok("key add --new-key-file key");
        new
    }

    fn path(&self, path: &str) -> String {
        let dir = self.dir.path().display();
        match path.strip_prefix("/home").or(path.starts_with("/top").then_some(path)) {
            Some(in_home) => format!("{dir}/{}{in_home}", self.user),
            None => format!("{dir}{path}"),
        }
    }

    fn start_second_machine(&mut self) {
        let name = format!("other{}", self.ids.len());
        let own = std::mem::replace(&mut self.user, name.clone());
        let run = |line: &str| self.output(line, Some(("FARSHORE_PASSWORD", "another")));
        assert_eq!(run("setup --recover --machine=. ./A ./B").status.code(), Some(12));
        assert!(String::from_utf8_lossy(&run("setup a/x=./A b/x=./B").stderr).contains("--machine NAME"));
        assert!(run(&format!("setup a/x=./A b/x=./B --machine {name}")).status.success());
        self.stop();
        self.user = own;
    }

    fn command(&self, line: &str) -> Command {
        let program = std::env::var("FARSHORE_RELEASED").unwrap_or(env!("CARGO_BIN_EXE_farshore").into());
        let script = r#"hostname "$0" && exec setpriv --bounding-set=-dac_override,-dac_read_search "$@""#;
        let mut command = Command::new("unshare");
        command
            .args(["--uts", "sh", "-c", script, &self.host, &program])
            .args(line.replace('~', &self.user).split_whitespace());
        command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", self.path("/home"));
        command.current_dir(&self.dir).stdin(Stdio::null());
        command
    }

    fn run(&self, line: &str) -> Output {
        let secret =
            if fs::exists(self.path("/key")).unwrap() { "FARSHORE_KEY_FILE" } else { "FARSHORE_PASSWORD" };
        self.output(line, Some((secret, self.path(&self.key).as_str())))
    }

    /// Runs a command, and checks the words of all that it prints for a person.
    fn output(&self, line: &str, secret: Option<(&str, &str)>) -> Output {
        let output = self.command(line).envs(secret).output().unwrap();
        let mut text = String::new();
        if !line.starts_with("--json") {
            text.push_str(&String::from_utf8_lossy(&output.stdout));
        }
        text.extend(String::from_utf8_lossy(&output.stderr).lines().map(|said| prose(said) + "\n"));
        let entry = format!("$ farshore {line}\n{text}[{}]\n\n", output.status);
        if let Some(path) = std::env::var_os("FARSHORE_LIFE_TRANSCRIPT") {
            // A single write keeps the entries of parallel lives apart.
            File::options()
                .create(true)
                .append(true)
                .open(path)
                .unwrap()
                .write_all(entry.as_bytes())
                .unwrap();
        }
        if std::env::var_os("FARSHORE_RELEASED").is_none() {
            assert_eq!(find_internal_term(&text), None, "{entry}");
        }
        output
    }

    /// The status as JSON. Its text is run too, so that its words are checked.
    fn status(&self) -> Value {
        self.ok("status");
        self.json("status")
    }

    fn ok(&self, line: &str) -> Vec<u8> {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        output.stdout
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_slice(&self.ok(&format!("--json {line}"))).unwrap()
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn stop(&self) {
        let running = fs::read(self.path(&format!("{CLUSTER}/cluster.json"))).unwrap_or_default();
        if let Ok(cluster) = serde_json::from_slice::<Value>(&running) {
            let _ = kill_process(
                Pid::from_raw(cluster["nodes"][0]["pid"].as_i64().unwrap() as i32).unwrap(),
                Signal::TERM,
            );
        }
        let _ = File::open(self.path(&format!("{CLUSTER}/lock"))).and_then(|file| file.lock());
    }

    fn lay_out(&self, world: &World) {
        let _ = unmount(self.path(DISK), UnmountFlags::DETACH);
        ["/top", "/disk"].iter().for_each(|dir| _ = fs::remove_dir_all(self.path(dir)));
        for dir in SOURCES.into_iter().chain(["/disk"]).chain(world.has(DEEP).then_some(DEEP)) {
            fs::create_dir_all(self.path(dir)).unwrap();
        }
        for (path, version) in &world.files {
            fs::write(self.path(&path.replace(DISK, "/disk")), format!("{version:06}")).unwrap();
        }
        if !world.is_disk_away {
            mount_bind(self.path("/disk"), self.path(DISK)).unwrap();
        }
        world
            .unreadable
            .iter()
            .for_each(|path| _ = fs::set_permissions(self.path(path), Permissions::from_mode(0o0)));
    }

    fn restore_to(&self, target: &str, flags: &str) -> Restored {
        let _ = fs::remove_dir_all(self.path("/back"));
        let host = if self.clones > 0 { "--host=desk" } else { "" };
        let output = self.run(&format!("restore --all --target={target} {host} {flags}"));
        let read = |path: String| {
            let text = fs::read_to_string(format!("{target}{}", self.path(&path))).ok()?;
            Some((path, text.parse().unwrap()))
        };
        let said = String::from_utf8_lossy(&output.stderr).replace(&self.path("/home"), "");
        let is_listing = |line: &&str| {
            ["older", "torn", "missing"].iter().any(|kind| line.starts_with(&format!("farshore: {kind}")))
        };
        let listed =
            said.lines().filter(is_listing).map(|line| line.split(": ").nth(2).unwrap().into()).collect();
        Restored { files: all_paths().filter_map(read).collect(), is_whole: output.status.success(), listed }
    }

    /// Outcome 6: the status names no backup that is gone, or that was saved after `end`.
    fn check_status(&self, end: jiff::Timestamp) {
        let status = self.status();
        let is_readable =
            |time: &Value| time.as_str().is_none_or(|time| time.parse::<jiff::Timestamp>().unwrap() <= end);
        let is_right = |job: &Value| {
            is_readable(&job["last_good"]) && job["last_good"].is_null() == job["bytes"].is_null()
        };
        assert!(
            is_readable(&status["last_backup"])
                && status["machines"].as_array().unwrap().iter().all(is_right),
            "{status}"
        );
    }

    fn are_paused(&self) -> Vec<bool> {
        self.json("schedule list").as_array().unwrap().iter().map(|job| job["paused"] == true).collect()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.stop();
        let _ = unmount(self.path(DISK), UnmountFlags::DETACH);
    }
}

/// A line of standard error, or its message if it is JSON: the text form has the same warnings.
fn prose(line: &str) -> String {
    match serde_json::from_str::<Value>(line) {
        Ok(json) => json["message"].as_str().or(json["error"]["message"].as_str()).unwrap_or_default().into(),
        Err(_) => line.into(),
    }
}

fn name(job: &Task) -> &str {
    &job.job.as_ref().unwrap().1
}

/// A pattern that stands for none must be unable to match, or the snapshot could not close another's gap.
fn flags(task: &Task) -> String {
    let paths = String::from_iter(task.paths.iter().map(|path| format!(" ~{path}")));
    let accepted = if task.accepts { "deep" } else { "none" };
    format!("{paths} --exclude={} --accept={accepted}", task.exclude.unwrap_or("/none"))
}

impl Product for Machine {
    const IS_SIMULATED: bool = false;

    fn meet(&mut self, mishap: Mishap) {
        match mishap {
            Mishap::NewKey => {
                let name = format!("/key{}", self.ids.len());
                self.ok(&format!("key passwd --new-key-file .{name}"));
                self.key = name;
            }
            Mishap::SecondMachine => self.start_second_machine(),
            Mishap::LostStore => {
                self.stop();
                fs::remove_dir_all(self.path("/B")).unwrap();
            }
            Mishap::Fire => self.is_burning = true,
            Mishap::OtherUser => self.next_user += "x",
        }
    }

    /// It ends when only the shared disk of the test's stores is amiss.
    fn follow_advice(&mut self) -> Option<Task> {
        let mut tried = BTreeSet::new();
        loop {
            let status = self.status();
            if status["verdict"].as_str().unwrap().starts_with("Your data survives the loss of any one store")
            {
                return None;
            }
            let first =
                status["problems"].as_array().unwrap().iter().find(|problem| problem["next"] != "").unwrap();
            let next = first["next"].as_str().unwrap();
            if next.contains("run it") || next.contains("run the job again") {
                let is_meant = |job: &&Task| {
                    [name(job), job.id().unwrap()]
                        .iter()
                        .any(|name| first["subject"].as_str().unwrap().contains(name))
                };
                return Some(self.jobs.iter().find(is_meant).unwrap_or_else(|| panic!("{status}")).clone());
            }
            assert!(tried.insert(next.to_owned()), "the advice loops: {status}");
            let (_, command) = next.rsplit_once("farshore ").unwrap_or_else(|| panic!("{status}"));
            self.ok(&command.replace("PROVIDER/REGION=NEW-STORE", "b/x=./B"));
        }
    }

    fn set_jobs(&mut self, jobs: &[Task]) {
        let before = std::mem::replace(&mut self.jobs, jobs.into());
        for old in &before {
            match jobs.iter().find(|job| job.id() == old.id()) {
                None => _ = self.ok(&format!("schedule remove {}", name(old))),
                Some(new) if new.job != old.job => {
                    _ = self.ok(&format!("schedule rename {} {}", name(old), name(new)))
                }
                Some(_) => {}
            }
        }
        let line = |job: &Task| {
            format!("schedule --no-timer --name={} --keep-last={} {}", name(job), job.keep, flags(job))
        };
        jobs.iter()
            .map(line)
            .filter(|new| !before.iter().any(|old| line(old) == *new))
            .for_each(|new| _ = self.ok(&new));
    }

    fn back_up(&mut self, task: &Task, world: &World, _: u64) {
        self.lay_out(world);
        let output = self.run(&match task.job {
            Some(_) => format!("--json schedule run {}", name(task)),
            None => format!("--json backup {}", flags(task)),
        });
        let last = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>().flatten().last();
        self.ids.push(
            last.unwrap_or_default()["snapshot_id"].as_str().unwrap_or_else(|| panic!("{output:?}")).into(),
        );
    }

    fn run_clone(&mut self, job: &Task, world: &World) {
        self.lay_out(world);
        self.clones += 1;
        self.rename(STATE, "/original");
        assert!(
            Command::new("cp")
                .arg("-a")
                .args([self.path("/original"), self.path(STATE)])
                .status()
                .unwrap()
                .success()
        );
        let host = std::mem::replace(&mut self.host, format!("clone{}", self.clones));
        let output = self.run(&format!("schedule run {}", name(job)));
        assert!(String::from_utf8_lossy(&output.stderr).contains("--same-as desk"), "{output:?}");
        self.host = host;
        fs::remove_dir_all(self.path(STATE)).unwrap();
        self.rename("/original", STATE);
    }

    fn rename_host(&mut self) {
        self.host += "x";
    }

    fn set_store_away(&mut self, is_away: bool) {
        self.stop();
        if is_away {
            self.rename("/B", "/drawer");
            self.left = jiff::Timestamp::now();
        } else {
            self.rename("/drawer", "/B");
            self.ok("maintain");
        }
    }

    fn listed(&mut self) -> BTreeSet<usize> {
        let all = self.json("snapshots");
        let all = all.as_array().unwrap();
        let own = BTreeSet::from_iter(
            all.iter().filter_map(|one| self.ids.iter().position(|id| one["id"] == **id)),
        );
        assert_eq!(
            all.len() - own.len(),
            self.clones,
            "a clone has lost its snapshot, or a paused job has run"
        );
        own
    }

    fn restore(&mut self, before: Option<usize>) -> Restored {
        self.check_status(jiff::Timestamp::MAX);
        self.restore_to(
            &self.path("/back"),
            &before.map_or(String::new(), |at| format!("--before={}", self.ids[at])),
        )
    }

    fn restore_from_drawer(&mut self) -> Restored {
        self.stop();
        self.rename("/A", "/dead");
        self.rename("/drawer", "/B");
        self.check_status(self.left);
        let restored = self.restore_to(&self.path("/back"), "");
        self.stop();
        self.rename("/dead", "/A");
        self.rename("/B", "/drawer");
        restored
    }

    fn recover(&mut self, fresh: &World) -> Restored {
        self.stop();
        let old_home = self.path("/home");
        let _ = unmount(self.path(DISK), UnmountFlags::DETACH);
        fs::remove_dir_all(&old_home).unwrap();
        self.user.clone_from(&self.next_user);
        let mut stores = "./A ./B";
        if std::mem::take(&mut self.is_burning) {
            fs::remove_dir_all(self.path("/B")).unwrap();
            stores = "./A";
        }
        self.lay_out(fresh);
        self.rename_host();
        // Without the key, it installs no timer.
        let output = self.output(&format!("setup --recover --yes --machine=. {stores}"), None);
        assert!(output.status.success(), "{output:?}");
        self.ok(&format!("schedule recover --no-timer --host=desk --old-home={old_home}"));
        let paused = self.are_paused();
        let restored = self.restore_to("/", "");
        for (job, was_paused) in self.jobs.iter().zip(paused) {
            let has_files = restored.files.iter().any(|(path, version)| *version != 0 && job.covers(path));
            assert!(was_paused || !has_files, "{job:?} has not waited for its files");
        }
        assert_eq!(self.are_paused(), vec![false; self.jobs.len()]);
        restored
    }
}
