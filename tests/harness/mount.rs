//! A running `farshore mount`.

use super::{Repo, deadline, farshore};
use farshore_client::testing::skip;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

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
    pub fn start(repo: &Repo, at: &Path, args: &[&str]) -> Option<Mounted> {
        if let Err(error) = fs::File::options().read(true).write(true).open("/dev/fuse") {
            skip(format!("cannot open /dev/fuse, so mount was not tested: {error}"));
            return None;
        }
        fs::create_dir_all(at).unwrap();
        let mut mount = farshore();
        mount.envs(repo.env()).arg("mount").arg(at).args(args);
        let process = mount.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut mounted = Mounted { process, at: at.into() };
        let deadline = deadline();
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
        let deadline = deadline();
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
