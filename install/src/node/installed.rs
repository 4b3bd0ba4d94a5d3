//! The nodes that run as services on this machine: finds them, and installs one.

use super::addresses::HTTP_PORT;
use super::bucket::Keys;
use super::systemd::{self, Unit};
use crate::args::CONFIG_DIR;
use crate::exit::Exit;
use farshore_core::id::NodeId;
use farshore_node::config::Config;
use farshore_node::identity::IDENTITY_FILE;
use farshore_proto::tls::{Caller, identify_pem};
use farshore_sdk::files;
use farshore_sdk::provision::local_node::{credentials, move_away};
use farshore_sdk::provision::node_config::NodeConfig;
use farshore_sdk::provision::setup::BOOTSTRAP;
use farshore_sdk::up::{note, rescue};
use serde::{Deserialize, Serialize};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, fchown, lchown};
use std::path::{Path, PathBuf};

const CONFIG: &str = "node.toml";
/// Lies beside a configuration that the node has not read yet.
pub(crate) const RESTART_FILE: &str = "restart-due";

/// A node on this machine.
#[derive(Clone, Serialize, Deserialize)]
pub struct Installed {
    /// The directory of its configuration.
    pub dir: PathBuf,
    /// Its `node.toml`.
    pub config: String,
    pub ca_pem: String,
    pub cert_pem: String,
    /// Whether it has run on its data directory, and that is there.
    pub has_data: bool,
    /// Whether its unit runs.
    pub is_active: bool,
    #[serde(default)]
    pub(crate) is_restart_due: bool,
    /// Those of its bucket. `None` if they cannot be read, and from an earlier release.
    pub(crate) keys: Option<Keys>,
}

impl Installed {
    pub(super) fn read(dir: PathBuf) -> Result<Self, Exit> {
        let path = dir.join(CONFIG);
        let config = files::read(&dir.join(CONFIG))?;
        let parsed = NodeConfig::parse(&config).and_then(|config| config.check());
        let parsed = parsed.map_err(|exit| Exit::failure(format!("{}: {}", path.display(), exit.message)))?;
        let keys = credentials(&path, &parsed)?;
        let is_active = Unit::of(&dir).is_active();
        let has_data = parsed.data_dir.join(IDENTITY_FILE).exists();
        Ok(Installed {
            is_restart_due: dir.join(RESTART_FILE).exists(),
            keys: Keys::read(&dir).ok(),
            dir,
            config,
            ca_pem: keys.ca_pem,
            cert_pem: keys.cert_pem,
            has_data,
            is_active,
        })
    }

    pub fn parsed(&self) -> Result<Config, Exit> {
        Config::parse(&self.config).map_err(Exit::failure)
    }

    pub(crate) fn id(&self) -> Result<NodeId, Exit> {
        match identify_pem(&self.cert_pem, self.parsed()?.cluster).map_err(Exit::failure)? {
            Caller::Node(id) => Ok(id),
            other => Err(Exit::failure(format!("{} has the certificate of {other}", self.dir.display()))),
        }
    }
}

/// All that a new node needs. As JSON it is a bundle of `cluster init`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeFiles {
    pub config: String,
    pub ca_pem: String,
    pub cert_pem: String,
    pub key_pem: String,
    /// The initial voters, for the node that founds the cluster.
    pub bootstrap: Option<String>,
    /// Those of its bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<Keys>,
}

impl NodeFiles {
    /// Reads a node's directory of `cluster init`.
    pub fn read(dir: &Path) -> Result<Self, Exit> {
        let pem = |name: &str| files::read_pem(&dir.join(name));
        Ok(NodeFiles {
            config: files::read(&dir.join(CONFIG))?,
            ca_pem: pem("ca.pem")?,
            cert_pem: pem("node.pem")?,
            key_pem: pem("node.key")?,
            keys: None,
            bootstrap: dir.join(BOOTSTRAP).exists().then(|| files::read(&dir.join(BOOTSTRAP))).transpose()?,
        })
    }
}

pub fn list() -> Result<Vec<Installed>, Exit> {
    let below = match fs::read_dir(CONFIG_DIR) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        below => below.map_err(|e| Exit::failure(format!("cannot read {CONFIG_DIR}: {e}")))?,
    };
    let mut dirs = Vec::from_iter(below.flatten().map(|entry| entry.path()).chain([CONFIG_DIR.into()]));
    dirs.sort();
    dirs.into_iter().filter(|dir| dir.join(CONFIG).exists()).map(Installed::read).collect()
}

/// Checks that a new node can have this directory, and returns nine tenths of the free space there.
pub fn check_data_dir(dir: &Path) -> Result<u64, Exit> {
    let bad = |why: &dyn std::fmt::Display| Exit::failure(format!("{}: {why}", dir.display()));
    if dir.to_str().is_none_or(|text| text.contains(char::is_control)) {
        return Err(bad(&"a unit cannot name this path"));
    }
    let harmless = ["lost+found", note::FILE, rescue::FILES[0].0, rescue::FILES[1].0];
    let is_foreign = |entry: std::fs::DirEntry| harmless.iter().all(|name| entry.file_name() != *name);
    match dir.read_dir().map(|entries| entries.flatten().any(is_foreign)) {
        Ok(true) if dir.join(IDENTITY_FILE).exists() => {
            return Err(bad(
                &"it holds the data of another node; choose a new directory, or delete that data",
            ));
        }
        Ok(true) => return Err(bad(&"it is not empty; choose a new directory, such as one below it")),
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(bad(&e)),
        _ => {}
    }
    // A missing parent is often a disk that is not mounted.
    let existing = dir.ancestors().take(2).find(|dir| dir.exists());
    let existing = existing.ok_or_else(|| bad(&"its parent directory is missing; is the disk mounted?"))?;
    let space = rustix::fs::statvfs(existing).map_err(|e| bad(&e))?;
    Ok(space.f_bavail.saturating_mul(space.f_frsize) / 10 * 9)
}

/// Like [`check_data_dir`], for a node that systemd is to run.
pub fn check_service_dir(dir: &Path) -> Result<u64, Exit> {
    let bad = |why: String| Exit::failure(format!("{}: {why}", dir.display()));
    let real = dir.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
    let on_the_way = || dir.ancestors().chain(real.ancestors());
    if let Some(disk) = on_the_way().find(|path| systemd::awaits_mount(path)) {
        return Err(bad(format!("{} is in /etc/fstab, but is not mounted; mount it first", disk.display())));
    }
    // The directory itself is given to the node's user.
    let is_parent = |path: &&Path| path.exists() && path.canonicalize().ok() != dir.canonicalize().ok();
    if let Some(closed) = on_the_way().filter(is_parent).find(|path| !systemd::may_enter(path)) {
        let advice = "choose another directory, such as /srv/farshore";
        return Err(bad(format!("the node's user may not enter {}; {advice}", closed.display())));
    }
    rustix::fs::access(&real, rustix::fs::Access::WRITE_OK).map_err(|why| bad(why.to_string()))?;
    check_data_dir(dir)
}

/// Gives a new node its directories, files and unit, without starting it. Returns the directory of its
/// configuration. That file comes last, so that an interrupted installation leaves no node.
pub fn install(mut files: NodeFiles) -> Result<PathBuf, Exit> {
    let mut config = NodeConfig::parse(&files.config)?;
    let Config { name, cluster, data_dir, zone, http, .. } = config.check()?;
    let others = list()?;
    let user = systemd::user()?;
    check_service_dir(&data_dir)?;
    let is_first = !Path::new(CONFIG_DIR).join(CONFIG).exists();
    let is_taken = |dir: &Path| others.iter().any(|other| other.dir == dir);
    let mut dir = if is_first { CONFIG_DIR.into() } else { Path::new(CONFIG_DIR).join(name.as_str()) };
    // A node of another cluster may have the same name.
    if others.iter().any(|other| other.dir == dir && other.parsed().is_ok_and(|its| its.cluster != cluster)) {
        dir = Path::new(CONFIG_DIR).join(format!("{name}-{}", cluster.short()));
    }
    if is_taken(&dir) {
        return Err(Exit::failure(format!("{} has a node already", dir.display())));
    }
    for path in [Path::new(CONFIG_DIR), &dir, &data_dir] {
        let made = DirBuilder::new().recursive(true).mode(0o750).create(path);
        // The data directory may be a link to a disk. The others are the user's, who must not choose a target.
        let owned = made.and_then(|()| if path == data_dir { path.canonicalize() } else { Ok(path.into()) });
        let owned = owned.and_then(|path| lchown(path, Some(user.0), Some(user.1)));
        owned.map_err(|e| Exit::failure(format!("cannot create {}: {e}", path.display())))?;
    }
    match http.and_then(|addr| addr.parse::<SocketAddr>().ok()) {
        Some(addr) if addr.ip() != Ipv4Addr::LOCALHOST => {}
        addr => config.set("http", free_http_addr(addr.map_or(HTTP_PORT, |addr| addr.port()), &others)?),
    }
    // The nodes of one machine fail together.
    let zone = others.iter().find_map(|other| other.parsed().ok()?.zone).or(zone).unwrap_or(name);
    config.set("zone", zone.as_str());
    files.config = config.to_string();
    write_for_node(&data_dir.join(note::FILE), &note::text())?;
    Unit::of(&dir).install(&data_dir)?;
    write_files(&dir, &files).map(|()| dir)
}

/// Writes the files of a new node into a directory that has none.
fn write_files(dir: &Path, files: &NodeFiles) -> Result<(), Exit> {
    for name in ["node.key", BOOTSTRAP] {
        move_away(dir, name)?;
    }
    let mut of_bucket = files.keys.iter().flat_map(|keys| keys.to_files(dir));
    of_bucket.try_for_each(|(name, text)| write_for_node(&dir.join(name), &text))?;
    let keys = [("ca.pem", &files.ca_pem), ("node.pem", &files.cert_pem), ("node.key", &files.key_pem)];
    let mut all = keys
        .into_iter()
        .chain(files.bootstrap.iter().map(|voters| (BOOTSTRAP, voters)))
        .chain([(CONFIG, &files.config)]);
    all.try_for_each(|(name, text)| write_for_node(&dir.join(name), text))
}

/// Writes a file atomically. It keeps its owner, or gets that of its directory, and no other user can read it.
pub fn write_for_node(path: &Path, text: &str) -> Result<(), Exit> {
    let write = || {
        let dir = path.parent().unwrap_or(Path::new("."));
        let owner = path.metadata().or_else(|_| dir.metadata())?;
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        if rustix::process::geteuid().is_root() {
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
        // The node must still be able to read a file of root's.
        if owner.is_file() && owner.uid() == 0 {
            file.as_file().set_permissions(owner.permissions())?;
        }
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        File::open(dir)?.sync_all()
    };
    write().map_err(|e: io::Error| Exit::failure(format!("cannot write {}: {e}", path.display())))
}

/// Stops a node for good, and moves its configuration aside. Its data stays.
pub(crate) fn uninstall(dir: &Path) -> Result<(), Exit> {
    Unit::of(dir).remove()?;
    move_away(dir, CONFIG).map(drop)
}

fn free_http_addr(first: u16, others: &[Installed]) -> Result<String, Exit> {
    let taken = Vec::from_iter(others.iter().filter_map(|other| other.parsed().ok()?.http));
    let mut addrs = (first..=u16::MAX).map(|port| format!("127.0.0.1:{port}"));
    let free = addrs.find(|addr| !taken.contains(addr) && TcpListener::bind(addr).is_ok());
    free.ok_or_else(|| Exit::failure("no port on loopback is free"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_takes_only_a_new_or_empty_directory() {
        let top = tempfile::tempdir().unwrap();
        let refusal = |below: &str| check_data_dir(&top.path().join(below)).err().map(|exit| exit.message);
        fs::create_dir_all(top.path().join("disk/lost+found")).unwrap();
        assert_eq!([refusal("disk"), refusal("new")], [None, None]);
        assert!(refusal("").unwrap().contains("not empty"));
        assert!(refusal("unmounted/farshore").unwrap().contains("is the disk mounted?"));
        assert!(refusal("a\nExecStart=x").unwrap().contains("cannot name"));
        fs::write(top.path().join("disk").join(IDENTITY_FILE), "").unwrap();
        assert!(refusal("disk").unwrap().contains("another node"));
    }
}
