//! Carries out the requests of the operator's machine.

use super::{Inspection, MARK, Release, Request, STAGED};
use crate::args::{CONFIG_DIR, Global};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::membership::enrolments::name_in;
use crate::membership::joining;
use crate::monitor::notify::{Message, Target, send};
use crate::node::discard::discard;
use crate::node::installed::{self, NodeFiles, write_for_node};
use crate::node::roster::{self, Roster};
use crate::node::systemd::{self, Unit};
use crate::output::json::to_value;
use farshore_client::local::profile;
use farshore_core::host::{Listener, Net, real::TcpNet};
use farshore_core::id::ClusterId;
use farshore_core::topology::Name;
use farshore_proto::pki::NewKey;
use farshore_proto::profile::Profile;
use farshore_sdk::files;
use farshore_sdk::provision::node_config::NodeConfig;
use futures_util::future::LocalBoxFuture;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};

const DIAL_WAIT: Duration = Duration::from_secs(8);

/// Answers requests until standard input ends.
pub fn serve(global: &Global) -> LocalBoxFuture<'_, Result<u8, Exit>> {
    Box::pin(async move {
        println!("{MARK}{}", to_value(&Release::own()));
        let mut server = Server { global, keys: BTreeMap::new(), ports: Vec::new(), staged: Staged::find() };
        let mut lines = BufReader::new(tokio::fs::File::from_std(standard_input()?)).lines();
        while let Some(line) = lines.next_line().await.map_err(Exit::failure)? {
            let answer = match serde_json::from_str(&line) {
                Ok(request) => server.answer(request).await.map_err(|exit| exit.message),
                Err(_) => Err("its Farshore does not know this request; add --upgrade".into()),
            };
            println!("{MARK}{}", to_value(&answer));
        }
        Ok(exit::OK)
    })
}

fn standard_input() -> Result<File, Exit> {
    std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned().map(File::from).map_err(Exit::failure)
}

struct Server<'a> {
    global: &'a Global,
    /// A key reaches the disk only with its certificate.
    keys: BTreeMap<Name, NewKey>,
    ports: Vec<Box<dyn Listener>>,
    staged: Staged,
}

impl Server<'_> {
    async fn answer(&mut self, request: Request) -> Result<Value, Exit> {
        match request {
            Request::Inspect => return Ok(to_value(&inspect()?)),
            Request::CheckDataDir(dir) => return Ok(installed::check_service_dir(&dir)?.into()),
            Request::Listen(port) => {
                let listener = TcpNet.listen(&format!("[::]:{port}")).await;
                let taken = |e| {
                    Exit::failure(format!("cannot listen on port {port}: {e}; choose another with ?port="))
                };
                self.ports.push(listener.map_err(taken)?);
            }
            Request::Dial(addr) => dial(&addr).await?,
            Request::MakeKey(name) => {
                let key = self.keys.entry(name).insert_entry(NewKey::make().map_err(Exit::failure)?);
                return Ok(key.get().public().into());
            }
            Request::Install(files) => {
                let key_pem = self.key(&NodeConfig::parse(&files.config)?.check()?.name)?;
                return Ok(to_value(&installed::install(NodeFiles { key_pem, ..files })?));
            }
            Request::Start { dir, is_restart, skips_wait } => {
                self.ports.clear();
                Unit::of(&dir).start(&dir, is_restart)?;
                // It is there only after a change.
                let _ = fs::remove_file(dir.join(installed::RESTART_FILE));
                if !skips_wait {
                    Unit::of(&dir).wait_until_ready(&dir).await?;
                }
            }
            Request::CheckBucket(trial) => Box::pin(trial.run()).await?,
            Request::Stop(dir) => Unit::of(&dir).control("stop")?,
            Request::Discard(dir) => return Ok(Box::pin(discard(&dir)).await?.into()),
            Request::Connect { cluster, name } => {
                let own = Global { profile: Some(profile_path(&cluster, &name)?), ..self.global.clone() };
                connect(&own).await?.topology().await?;
            }
            Request::CheckOperator(cluster) => _ = joining::operator_dir(parse_cluster(&cluster)?)?,
            Request::Update { dir, files } => {
                files.iter().try_for_each(|(name, text)| write_for_node(&dir.join(name), text))?;
                Some(Unit::of(&dir)).filter(Unit::is_active).map_or(Ok(()), |unit| unit.control("reload"))?;
            }
            Request::Uninstall(dir) => installed::uninstall(&dir)?,
            Request::SaveRoster(text) => save_roster(&text)?,
            Request::InstallProgram => {
                self.staged.install().map_err(|e| Exit::failure(format!("cannot install: {e}")))?
            }
            Request::TestNotify(targets) => return Ok(test_notify(&targets).await?.into()),
            Request::Enrol { cluster, ca_pem, cert_pem, welcome } => {
                let name =
                    welcome.operator.as_ref().map_or(&*welcome.repository, |operator| operator.name.as_str());
                let key = self.key(&name.parse().map_err(Exit::failure)?)?;
                let cluster = parse_cluster(&cluster)?;
                let endpoints = welcome.endpoints.clone();
                let profile = Profile { cluster, endpoints, ca_cert: ca_pem, cert: cert_pem, key };
                joining::finish(&profile, &welcome, self.global).await?;
            }
            Request::ReadCertificate { cluster, name } => {
                let of_operator =
                    joining::operator_dir(parse_cluster(&cluster)?).map(|dir| dir.join("profile.toml"));
                let of_operator = of_operator.ok().filter(|path| name_in(path).is_ok_and(|own| own == name));
                return Ok(profile(&of_operator.unwrap_or(profile_path(&cluster, &name)?))?.cert.into());
            }
            Request::UpdateProfile { cluster, name, ca_pem, cert_pem } => {
                let path = profile_path(&cluster, &name)?;
                files::write(
                    &path,
                    &Profile { ca_cert: ca_pem, cert: cert_pem, ..profile(&path)? }.to_toml(),
                    true,
                )?;
            }
            Request::SetEndpoints { cluster, name, endpoints } => {
                let path = profile_path(&cluster, &name)?;
                files::write(&path, &Profile { endpoints, ..profile(&path)? }.to_toml(), true)?;
            }
        }
        Ok(Value::Null)
    }

    fn key(&self, name: &Name) -> Result<String, Exit> {
        self.keys
            .get(name)
            .map(NewKey::pem)
            .ok_or_else(|| Exit::failure(format!("no key was made for {name}")))
    }
}

fn inspect() -> Result<Inspection, Exit> {
    systemd::check()?;
    let read = |path: PathBuf| path.exists().then(|| files::read(&path)).transpose();
    let mut rosters = BTreeMap::new();
    let entries = match fs::read_dir(CONFIG_DIR) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.and_then(Iterator::collect),
    };
    for entry in entries.map_err(|why| Exit::failure(format!("cannot list {CONFIG_DIR}: {why}")))? {
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Some(cluster) = name.strip_prefix("machines-").and_then(|rest| rest.strip_suffix(".toml")) {
            rosters.insert(cluster.into(), files::read(&entry.path())?);
        }
    }
    let roster = read(Path::new(CONFIG_DIR).join(roster::FILE))?;
    Ok(Inspection { nodes: installed::list()?, roster, rosters: Some(rosters) })
}

/// Each cluster has its own copy. That of an earlier release is kept current, so that no such program relies on an
/// old one.
fn save_roster(text: &str) -> Result<(), Exit> {
    let cluster_in = |text: &str| Roster::parse(text).ok()?.cluster();
    let single = Path::new(CONFIG_DIR).join(roster::FILE);
    let Some(cluster) = cluster_in(text) else { return write_for_node(&single, text) };
    write_for_node(&Path::new(CONFIG_DIR).join(format!("machines-{}.toml", parse_cluster(&cluster)?)), text)?;
    let is_own = files::read(&single).is_ok_and(|old| cluster_in(&old).is_none_or(|its| its == cluster));
    if is_own { write_for_node(&single, text) } else { Ok(()) }
}

fn parse_cluster(text: &str) -> Result<ClusterId, Exit> {
    text.parse().map_err(Exit::failure)
}

fn profile_path(cluster: &str, name: &Name) -> Result<PathBuf, Exit> {
    joining::secret_path(parse_cluster(cluster)?, name, "toml")
}

pub(in crate::machines) async fn dial(addr: &str) -> Result<(), Exit> {
    let late = |_| Exit::failure(format!("no answer within {} s", DIAL_WAIT.as_secs()));
    tokio::time::timeout(DIAL_WAIT, TcpNet.dial(addr)).await.map_err(late)?.map(drop).map_err(Exit::failure)
}

async fn test_notify(targets: &[String]) -> Result<Vec<String>, Exit> {
    let mut errors = Vec::new();
    for target in Target::recipients(Target::from_arguments(targets)?) {
        errors.extend(send(&target, &Message::test()).await.err().map(|why| format!("{target}: {why}")));
    }
    Ok(errors)
}

/// The file of this process, if that is a copy which is not installed yet.
struct Staged(Option<PathBuf>);

impl Staged {
    fn find() -> Self {
        Staged(std::env::current_exe().ok().filter(|path| path.ends_with(STAGED)))
    }

    /// The program that it replaces stays as `farshore.old`.
    fn install(&mut self) -> io::Result<()> {
        let Some(path) = &self.0 else { return Ok(()) };
        let installed = path.with_extension("");
        let old = path.with_extension("old");
        File::open(path)?.sync_all()?;
        if installed.exists() {
            fs::copy(&installed, old)?;
        }
        fs::rename(path, &installed)?;
        self.0 = None;
        installed.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        // The next copy overwrites one that stays.
        let _ = self.0.as_ref().map(fs::remove_file);
    }
}
