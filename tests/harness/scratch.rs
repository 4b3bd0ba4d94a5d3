//! A repository and a scratch directory, for tests of single commands.

use super::runner::Ran;
use super::{Dev, Repo, temp_dir};
use farshore_client::testing::skip;
use rustix::mount::{MountFlags, mount};
use serde_json::Value;
use std::ffi::CString;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

pub struct Scratch {
    pub repo: Repo,
    dir: tempfile::TempDir,
}

impl Scratch {
    /// Uses the shared cluster.
    pub fn start() -> Self {
        Scratch::new(Repo::shared(), temp_dir())
    }

    /// For a test that changes the cluster's health, or depends on it.
    pub fn with_own_cluster() -> (Self, Dev) {
        let dir = temp_dir();
        let dev = Dev::start(&dir.path().join("dev"));
        dev.init();
        (Scratch::new(Repo::clone(&dev), dir), dev)
    }

    fn new(repo: Repo, dir: tempfile::TempDir) -> Self {
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        Scratch { repo, dir }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Replaces each `@` with the directory.
    pub fn expand(&self, text: &str) -> String {
        text.replace('@', self.dir.path().to_str().unwrap())
    }

    /// Writes a file, and the directories above it.
    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::File::create(self.path(name)).unwrap().write_all(bytes.as_ref()).unwrap();
    }

    /// The command with these words, [expanded](Self::expand), run in the directory.
    pub fn command(&self, words: &str) -> Command {
        let mut command = self.repo.command();
        command.current_dir(self.dir.path());
        command.args(words.split_whitespace().map(|word| self.expand(word)));
        command
    }

    /// Like [`Scratch::command`], run under another program such as `prlimit`.
    pub fn command_under(&self, wrapper: &[&str], words: &str) -> Command {
        let inner = self.command(words);
        let mut command = Command::new(wrapper[0]);
        command.args(&wrapper[1..]).arg(inner.get_program()).args(inner.get_args());
        command.envs(self.repo.env()).current_dir(self.dir.path()).stdin(Stdio::null());
        command
    }

    pub fn run(&self, words: &str) -> Ran {
        Ran::of(&mut self.command(words))
    }

    #[track_caller]
    pub fn ok(&self, words: &str) -> String {
        self.run(words).ends(0, "")
    }

    /// The entries that `ls --json` prints with these arguments.
    pub fn entries(&self, words: &str) -> Vec<Value> {
        let listing = self.ok(&format!("ls --json {words}"));
        listing.lines().skip(1).map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Names of the files in the latest snapshot, separated by spaces.
    pub fn saved(&self) -> String {
        let files = self.entries("latest").into_iter().filter(|entry| entry["type"] == "file");
        files.map(|file| file["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>().join(" ")
    }

    /// Mounts a file system at a new directory. `None`, with the reason printed, where that is not
    /// permitted.
    pub fn mount(&self, kind: &str, name: &str, options: &str) -> Option<Mount> {
        let at = self.path(name);
        let options = CString::new(self.expand(options)).unwrap();
        fs::create_dir_all(&at).unwrap();
        let mounted = mount("none", &at, kind, MountFlags::empty(), &*options);
        mounted.inspect_err(|error| skip(format!("cannot mount {kind}: {error}"))).ok()?;
        Some(Mount(at))
    }
}

/// Unmounts its path when dropped.
pub struct Mount(pub PathBuf);

impl Drop for Mount {
    fn drop(&mut self) {
        super::unmount(&self.0);
    }
}
