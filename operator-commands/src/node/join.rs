//! `farshore node join`: gives this machine a node, with a one-time code or a bundle of `cluster init`.

use crate::args::{CONFIG_DIR, DATA_DIR, NodeJoinArgs};
use crate::exit::{self, Exit};
use crate::install::node::bucket::Keys;
use crate::install::node::enrol::{check_writable, read_code, redeem};
use crate::install::node::installed::{self, Installed, NodeFiles, write_for_node};
use crate::install::node::systemd::{self, Unit};
use farshore_bucket::environment::Environment;
use farshore_client::local::{read_bounded, read_text};
use farshore_core::limits::TEXT_FILE_BYTES_MAX;
use farshore_core::text::decode_string;
use farshore_node::config::{Config, parse_store};
use farshore_proto::join::Joined;
use farshore_proto::pki::NewKey;
use farshore_sdk::files::{self, write};
use farshore_sdk::provision::node_config::NodeConfig;
use farshore_sdk::provision::setup::Storage;
use farshore_sdk::store::{self, Store};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// With a store, a role or a bundle, the node is installed and started. Otherwise only its files are written.
pub(crate) async fn run(args: &NodeJoinArgs) -> Result<u8, Exit> {
    let store = match &args.stores[..] {
        [] => None,
        [text] => Some(store::parse(text)?.1),
        _ => return Err(Exit::failure("a node has one --store; join once for each disk")),
    };
    if args.write.is_some() || (store.is_none() && !args.witness && args.bundle.is_none()) {
        write_files(args, store.as_ref()).await?;
    } else {
        install(args, store.as_ref()).await?;
    }
    Ok(exit::OK)
}

async fn write_files(args: &NodeJoinArgs, store: Option<&Store>) -> Result<(), Exit> {
    let dir = args.write.clone().unwrap_or_else(|| CONFIG_DIR.into());
    let path = dir.join("node.toml");
    let key = read_key(&dir)?;
    fs_err::create_dir_all(&dir).map_err(Exit::failure)?;
    check_writable(&path)?;
    let is_new = key.is_none();
    let joined = redeem(&read_code(&args.code)?, true, key).await?;
    if path.exists() {
        return renew(&dir, &joined, is_new);
    }
    write(&dir.join("ca.pem"), &joined.ca_pem, false)?;
    write(&dir.join("node.pem"), &joined.cert_pem, false)?;
    if is_new {
        write(&dir.join("node.key"), &joined.key_pem, true)?;
    }
    let config = configure(&joined.extra, store, args.witness, Path::new(DATA_DIR))?;
    write(&path, &config, config.contains("notify"))?;
    let who = &joined.who;
    let path = path.display();
    println!("{who} has joined the cluster. Check `capacity` and `data_dir` in {path}, then run:");
    println!("  farshore node run --config {path}");
    Ok(())
}

/// A command that is repeated finds its node, and only renews and starts it.
async fn install(args: &NodeJoinArgs, store: Option<&Store>) -> Result<(), Exit> {
    systemd::check()?;
    let nodes = installed::list()?;
    let bundle = args.bundle.as_deref().map(read_bundle).transpose()?;
    let is_same = |node: &&Installed| match (&bundle, store) {
        (Some(bundle), _) => {
            files::read_pem(&node.dir.join("node.key")).is_ok_and(|key| key == bundle.key_pem)
        }
        (None, Some(store)) => has_store(node, store),
        (None, None) => node.parsed().is_ok_and(|config| config.capacity == 0),
    };
    let default_dir = PathBuf::from(if nodes.is_empty() {
        DATA_DIR.into()
    } else {
        format!("{DATA_DIR}-{}", nodes.len() + 1)
    });
    let dir = match (nodes.iter().find(is_same), bundle) {
        (Some(node), Some(_)) => node.dir.clone(),
        (Some(node), None) => {
            renew(&node.dir, &redeem(&read_code(&args.code)?, true, read_key(&node.dir)?).await?, false)?;
            node.dir.clone()
        }
        (None, Some(bundle)) => install_new(bundle, store, args.witness, &default_dir)?,
        (None, None) => {
            installed::check_service_dir(
                store
                    .filter(|store| store.is_directory())
                    .map_or(&default_dir, |store| Path::new(&store.location)),
            )?;
            let Joined { extra: config, ca_pem, cert_pem, key_pem, .. } =
                redeem(&read_code(&args.code)?, true, None).await?;
            install_new(
                NodeFiles { config, ca_pem, cert_pem, key_pem, bootstrap: None, keys: None },
                store,
                args.witness,
                &default_dir,
            )?
        }
    };
    let unit = Unit::of(&dir);
    unit.start(&dir, false)?;
    if args.bundle.is_some() {
        println!("{unit} is started. The cluster forms once all its first nodes run.");
        return Ok(());
    }
    unit.wait_until_ready(&dir).await?;
    println!("The node is up, as {unit}.");
    Ok(())
}

fn install_new(
    files: NodeFiles,
    store: Option<&Store>,
    is_witness: bool,
    default_dir: &Path,
) -> Result<PathBuf, Exit> {
    let mut keys = Keys::default();
    keys.variables = store.map(Store::environment).transpose()?.unwrap_or_default().0;
    let keys = Some(keys).filter(|keys| !keys.variables.is_empty());
    installed::install(NodeFiles {
        config: configure(&files.config, store, is_witness, default_dir)?,
        keys,
        ..files
    })
}

/// Gives the inviter's configuration this machine's store.
fn configure(
    text: &str,
    store: Option<&Store>,
    is_witness: bool,
    default_dir: &Path,
) -> Result<String, Exit> {
    let mut config = NodeConfig::parse(text)?;
    let Config { mut capacity, data_dir, .. } = config.check()?;
    config.set_key_dir(Path::new(""));
    if let Some(store) = store.filter(|store| store.is_directory()) {
        capacity = installed::check_data_dir(Path::new(&store.location))?.max(1 << 20);
        config.set("data_dir", &store.location);
    } else if data_dir.starts_with(DATA_DIR) {
        config.set("data_dir", default_dir);
    }
    if is_witness {
        config.set_storage(&Storage::Witness);
    } else if let Some(store) = store {
        let capacity = store.capacity.unwrap_or(capacity).to_string();
        config.set_storage(&Storage::Shards { capacity, bucket: store.remote(&Environment::default()) });
    }
    Ok(config.to_string())
}

fn has_store(node: &Installed, store: &Store) -> bool {
    match store.remote(&Environment::default()) {
        Some(remote) => parse_store(&node.config)
            .is_ok_and(|own| own.is_some_and(|own| own.to_string() == remote.to_string())),
        None => node.parsed().is_ok_and(|config| config.data_dir == Path::new(&store.location)),
    }
}

/// Gives a configured node a new certificate, and a new key if it had none.
fn renew(dir: &Path, joined: &Joined, has_new_key: bool) -> Result<(), Exit> {
    let own = NodeConfig::parse(&files::read(&dir.join("node.toml"))?)?.check()?;
    let invited = NodeConfig::parse(&joined.extra)?.check()?;
    if (&own.name, own.cluster) != (&invited.name, invited.cluster) {
        return Err(Exit::failure(format!(
            "{} has node {} of cluster {}, but the code was for {} of {}, and is now used up. Invite again, and \
             give a further node its own --store",
            dir.display(),
            own.name,
            own.cluster.short(),
            invited.name,
            invited.cluster.short()
        )));
    }
    write_for_node(&dir.join("ca.pem"), &joined.ca_pem)?;
    write_for_node(&dir.join("node.pem"), &joined.cert_pem)?;
    if has_new_key {
        write_for_node(&dir.join("node.key"), &joined.key_pem)?;
    }
    println!("{} has a new certificate; a running node reloads it within a minute", joined.who);
    Ok(())
}

fn read_key(dir: &Path) -> Result<Option<NewKey>, Exit> {
    let path = dir.join("node.key");
    match read_text(&path) {
        Ok(pem) => {
            NewKey::load(&pem).map(Some).map_err(|e| Exit::failure(format!("{}: {e}", path.display())))
        }
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        // Generating a new key here would change the node's identity.
        Err(e) => Err(Exit::failure(format!("cannot read {}: {e}", path.display()))),
    }
}

fn read_bundle(path: &Path) -> Result<NodeFiles, Exit> {
    let text = match path.to_str() {
        Some("-") => {
            decode_string(&read_bounded(std::io::stdin(), TEXT_FILE_BYTES_MAX).map_err(Exit::failure)?)
                .map_err(Exit::failure)?
        }
        _ if path.is_dir() => return NodeFiles::read(path),
        _ => files::read(path)?,
    };
    // The parser's message could quote the key.
    serde_json::from_str(&text).map_err(|_| {
        Exit::failure(format!("{} is no whole bundle of `farshore cluster init`", path.display()))
    })
}
