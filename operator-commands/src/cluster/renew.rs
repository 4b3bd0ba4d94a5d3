//! `farshore cluster renew`: issues new certificates before the old ones expire.

use crate::args::{Global, RenewArgs};
use crate::exit::{self, Exit};
use crate::install::machines::lockout::{self, Forgetting};
use crate::install::machines::trust::Holders;
use crate::install::node::enrol::authority;
use crate::install::node::roster::Roster;
use farshore_core::host::{WallClock, real};
use farshore_core::topology::Name;
use farshore_core::units::rfc3339;
use farshore_proto::pki::order::newest_authority;
use farshore_proto::pki::{Authority, Validity, cluster_of_authority, pem_blocks, public_key_of};
use farshore_proto::profile::{Profile, UP_DIR_KEY, up_dir};
use farshore_proto::tls::{Caller, Credentials, days_left, identify_pem};
use farshore_sdk::files::{read, read_pem, write};
use farshore_sdk::local_cluster::given_or_with_authority;
use farshore_sdk::provision::local_node::{move_away, read_config};
use farshore_sdk::provision::setup;
use std::fs;
use std::path::{Path, PathBuf};

/// The endpoint of a new profile if none is known: the usual port on this machine.
const UNKNOWN_ENDPOINT: &str = "localhost:7400";

/// Issues new certificates for the existing keys, or performs one step of a CA rotation. The machines that
/// are known through SSH get the result at once.
pub(crate) async fn run(args: &RenewArgs, global: &Global) -> Result<u8, Exit> {
    let (advice, complete) = step(args, global).await?;
    print!("{advice}");
    complete.map(|()| exit::OK)
}

/// Returns what is left to do by hand, and whether every machine of the roster has answered.
pub(super) async fn step(args: &RenewArgs, global: &Global) -> Result<(String, Result<(), Exit>), Exit> {
    let dir = given_or_with_authority(args.dir.as_deref(), global.profile())?;
    let trusted = read_pem(&dir.join("pki/ca.pem"))
        .map_err(|exit| Exit::failure(format!("{}; every node has a copy of ca.pem", exit.message)))?;
    let cluster = cluster_of_authority(&trusted).map_err(Exit::failure)?;
    let mut holders = Holders::reach(&dir, cluster.to_string(), global).await?;
    // Another operator may have changed them.
    let trusted = read_pem(&dir.join("pki/ca.pem"))?;
    let roster = holders.roster.clone();
    let mut advice = String::new();
    let copied = Vec::from_iter(
        node_dirs(&dir)?.into_iter().filter_map(|path| path.file_name()?.to_str()?.parse::<Name>().ok()),
    );
    let forgetting = Forgetting { dir: &dir, roster: &roster, copied: &copied, global };
    match (args.authority, args.forget_old) {
        (_, true) => {
            let authority = signing_authority(&dir, &trusted)?;
            holders.check_signed_by(&authority)?;
            keep_one_authority(&dir, &trusted)?;
            Box::pin(forgetting.check(&authority, args.accept_lockout)).await?;
        }
        // A machine that has missed the new CA would refuse the new certificates.
        (false, _) if pem_blocks(&trusted).count() > 1 => {
            holders.check_current(&dir).and_then(|()| holders.check_complete())?;
            Box::pin(lockout::check_renewal(&dir, &roster, args.accept_lockout, global)).await?;
        }
        _ => holders.check_current(&dir)?,
    }
    let validity = renew_files(&dir, args, &trusted)?;
    holders.update(&dir, validity).await?;
    let mut complete = holders.check_complete();
    holders.close().await;
    if args.forget_old {
        complete = complete.and(Box::pin(forgetting.observe()).await);
    }
    let is_reached = |name: &Name| roster.addresses().any(|(node, _)| node.name == *name);
    if copied.iter().any(|name| !is_reached(name)) && up_dir(&read(&dir.join("profile.toml"))?).is_none() {
        let files = if validity.is_some() { "node.pem and ca.pem" } else { "ca.pem" };
        advice += &format!("Copy each {files} in {} to its machine.\n", dir.join("nodes").display());
    }
    advice += "Running nodes reload their certificates within a minute.\n";
    let was_rotating = pem_blocks(&trusted).count() > 1;
    if args.forget_old && !was_rotating {
        advice += "No rotation was under way. One begins with `farshore cluster renew --authority`.\n";
    }
    // Later in a rotation, the checks above have named those that lack one.
    if args.authority || !args.forget_old && !was_rotating {
        advice += "Other operators, and machines that joined with a code, need a new invitation.\n";
    }
    advice.extend(
        args.authority.then_some("Once all machines trust both CAs, run `farshore cluster renew`.\n"),
    );
    Ok((advice, complete))
}

/// Changes the files in the cluster's directory, and recreates a missing profile. Returns the period of the new
/// certificates, if this step issues any.
fn renew_files(dir: &Path, args: &RenewArgs, trusted: &str) -> Result<Option<Validity>, Exit> {
    let path = dir.join("profile.toml");
    let wanted = Validity::days(real::SystemClock.now_ms(), args.days);
    // Every machine must trust a new CA before it signs anything.
    let signs = !args.authority && !args.forget_old;
    if !signs && !path.exists() {
        let path = path.display();
        return Err(Exit::failure(format!(
            "{path} is missing; first recreate it by running `farshore cluster renew` without other flags"
        )));
    }
    let authority = match (args.authority, args.forget_old) {
        (true, _) => add_authority(dir, trusted)?,
        (_, true) => keep_one_authority(dir, trusted)?,
        _ => authority(dir)?.extended(wanted).map_err(Exit::failure)?,
    };
    write(&dir.join("pki/ca.pem"), authority.ca_cert_pem(), false)?;
    let validity = signs.then(|| authority.limit(wanted));
    let nodes = node_dirs(dir)?;
    for node in &nodes {
        write(&node.join("ca.pem"), authority.ca_cert_pem(), false)?;
        if let Some(validity) = validity {
            let public = public_key_of(&read_pem(&node.join("node.pem"))?).map_err(Exit::failure)?;
            let (_, new) = authority.certify_node(public, validity).map_err(Exit::failure)?;
            write(&node.join("node.pem"), &new, false)?;
        }
    }
    renew_profile(dir, &authority, validity, &args.endpoints)?;
    match validity {
        Some(validity) => {
            println!("The new certificates are valid until {}.", &rfc3339(validity.not_after_ms)[..10])
        }
        None if args.authority => println!("A new CA is trusted beside the old one."),
        None => {}
    }
    Ok(validity)
}

/// It needs no key of the old CA, which may be lost.
fn add_authority(dir: &Path, trusted: &str) -> Result<Authority, Exit> {
    let pki = dir.join("pki");
    let cluster = cluster_of_authority(trusted).map_err(Exit::failure)?;
    if pki.join("ca.key").exists() {
        move_away(&pki, "ca-old.key")?;
        fs::copy(pki.join("ca.key"), pki.join("ca-old.key"))
            .map_err(|e| Exit::failure(format!("cannot save the old CA key: {e}")))?;
    }
    setup::write_authority(dir, cluster, trusted)
}

/// The CA whose key we have, alone, if it is the newest.
fn signing_authority(dir: &Path, trusted: &str) -> Result<Authority, Exit> {
    let key = read_pem(&dir.join("pki/ca.key"))?;
    let newest = newest_authority(trusted).and_then(|pem| Authority::load(&format!("{pem}\n"), &key).ok());
    newest.ok_or_else(|| lockout::not_newest("pki/ca.pem"))
}

fn keep_one_authority(dir: &Path, trusted: &str) -> Result<Authority, Exit> {
    let authority = signing_authority(dir, trusted)?;
    let mut held =
        vec![(dir.join("profile.toml"), farshore_client::local::profile(&dir.join("profile.toml"))?.cert)];
    for node in node_dirs(dir)? {
        held.push((node.clone(), read_pem(&node.join("node.pem"))?));
    }
    for (path, cert_pem) in held {
        let cluster = authority.cluster();
        let ca_pem = authority.ca_cert_pem().into();
        let held = Credentials { cluster, ca_pem, cert_pem, key_pem: String::new() };
        if days_left(&held, real::SystemClock.now_ms()).map_err(Exit::failure)?.is_none() {
            return Err(Exit::failure(format!(
                "{} has no certificate from the new CA yet; first run `farshore cluster renew` without other flags",
                path.display()
            )));
        }
    }
    Ok(authority)
}

fn renew_profile(
    dir: &Path,
    authority: &Authority,
    validity: Option<Validity>,
    endpoints: &[String],
) -> Result<(), Exit> {
    let path = dir.join("profile.toml");
    let text = path.exists().then(|| read(&path)).transpose()?;
    let mut profile = match &text {
        Some(text) => Profile::parse(text).map_err(Exit::failure)?,
        None => new_profile(dir, authority)?,
    };
    if !endpoints.is_empty() {
        profile.endpoints = endpoints.to_vec();
    } else if profile.endpoints.is_empty() {
        profile.endpoints = vec![UNKNOWN_ENDPOINT.into()];
        eprintln!(
            "warning: no node's address is known, so the profile names {UNKNOWN_ENDPOINT}; repeat this with \
             --endpoint HOST:PORT"
        );
    }
    Profile::parse(&profile.to_toml()).map_err(|why| Exit::failure(format!("--endpoint: {why}")))?;
    if let (Some(validity), Ok(Caller::Client(name))) =
        (validity, identify_pem(&profile.cert, profile.cluster))
    {
        let name = name.parse().map_err(Exit::failure)?;
        let public = public_key_of(&profile.cert).map_err(Exit::failure)?;
        (_, profile.cert) = authority.certify_client(&name, public, validity).map_err(Exit::failure)?;
    }
    let of_up = text
        .as_deref()
        .and_then(up_dir)
        .map(|dir| format!("{UP_DIR_KEY} = {}\n", toml::Value::from(&*dir.to_string_lossy())));
    write(
        &path,
        &(Profile { ca_cert: authority.ca_cert_pem().into(), ..profile }.to_toml()
            + &of_up.unwrap_or_default()),
        true,
    )
}

/// Directories of the nodes whose keys were generated by `cluster init`.
fn node_dirs(dir: &Path) -> Result<Vec<PathBuf>, Exit> {
    let found = match fs::read_dir(dir.join("nodes")) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        found => found.map_err(|e| Exit::failure(format!("{}: {e}", dir.display())))?,
    };
    let found = found.filter_map(Result::ok).map(|entry| entry.path());
    let mut nodes: Vec<PathBuf> = found.filter(|path| path.join("node.pem").exists()).collect();
    nodes.sort();
    Ok(nodes)
}

/// Creates an operator profile with a new key, to replace a lost one.
fn new_profile(dir: &Path, authority: &Authority) -> Result<Profile, Exit> {
    let mut endpoints = Vec::from_iter(Roster::load(dir)?.nodes.into_iter().map(|node| node.advertise));
    for path in node_dirs(dir)?.iter().map(|node| node.join("node.toml")) {
        let config = read_config(&path)?;
        endpoints.push(config.advertise.unwrap_or(config.listen));
    }
    let operator: Name =
        Roster::load(dir)?.any_operator().unwrap_or(setup::OPERATOR).parse().map_err(Exit::failure)?;
    let issued = authority.issue_client(&operator, setup::validity()).map_err(Exit::failure)?;
    Ok(Profile {
        cluster: authority.cluster(),
        endpoints,
        ca_cert: authority.ca_cert_pem().into(),
        cert: issued.cert_pem,
        key: issued.key_pem,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::install::node::addresses::parse_node;
    use farshore_sdk::provision::setup::Layout;

    fn laid_out() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let nodes = ["a1=aws/x=a1.example.org:7400", "b1=aws/y=b1.example.org:7400"];
        let nodes = nodes.map(|node| parse_node(node).unwrap());
        let place = |_: &Name| PathBuf::from("/etc/farshore");
        let layout = Layout { config_dir: &place, data_dir: &place, extra: "" };
        setup::write_cluster(dir.path(), &nodes, &layout).unwrap();
        dir
    }

    fn renew(
        dir: &Path,
        days: u64,
        endpoints: &[&str],
        authority: bool,
        forget_old: bool,
    ) -> Result<(), Exit> {
        let endpoints = endpoints.iter().map(|addr| addr.to_string()).collect();
        let args = RenewArgs { dir: None, days, endpoints, authority, forget_old, accept_lockout: false };
        renew_files(dir, &args, &read(&dir.join("pki/ca.pem"))?).map(drop)
    }

    #[test]
    fn a_renewal_extends_the_ca_and_a_rotation_needs_no_old_key() {
        let dir = laid_out();
        let profile = || Profile::parse(&read(&dir.path().join("profile.toml")).unwrap()).unwrap();
        let old = profile();
        let now = real::SystemClock.now_ms();
        renew(dir.path(), 9_000, &[], false, false).unwrap();
        assert!(days_left(&profile().credentials(), now).unwrap() >= Some(8_999));
        assert!(
            days_left(&Profile { ca_cert: old.ca_cert, ..profile() }.credentials(), now).unwrap().is_some()
        );

        fs::remove_file(dir.path().join("pki/ca.key")).unwrap();
        renew(dir.path(), 10, &[], true, false).unwrap();
        assert_eq!(pem_blocks(&profile().ca_cert).count(), 2);
        assert!(
            renew(dir.path(), 10, &[], false, true).is_err(),
            "all certificates are still from the old CA"
        );
    }

    /// The CA key alone is enough to regain access.
    #[test]
    fn a_lost_profile_is_recreated() {
        let dir = laid_out();
        let path = dir.path().join("profile.toml");
        let profile = || Profile::parse(&read(&path).unwrap()).unwrap();
        let lost = profile();
        fs::remove_file(&path).unwrap();

        let renewed = |authority| renew(dir.path(), 10, &[], authority, false);
        assert!(renewed(true).is_err() && !path.exists(), "no node trusts the new CA yet");
        renewed(false).unwrap();
        let new = profile();
        assert_eq!((new.cluster, &new.endpoints), (lost.cluster, &lost.endpoints));
        assert_ne!(new.key, lost.key);
        assert!(days_left(&new.credentials(), real::SystemClock.now_ms()).unwrap() >= Some(9));
    }

    #[test]
    fn the_ca_alone_gives_a_profile() {
        let dir = laid_out();
        let path = dir.path().join("profile.toml");
        fs::remove_file(&path).unwrap();
        fs::remove_dir_all(dir.path().join("nodes")).unwrap();
        let renewed = |endpoints: &[&str]| {
            renew(dir.path(), 10, endpoints, false, false)?;
            Ok::<_, Exit>(Profile::parse(&read(&path)?).unwrap().endpoints)
        };
        assert_eq!(renewed(&[]).unwrap(), [UNKNOWN_ENDPOINT]);
        assert!(renewed(&["no-port"]).unwrap_err().message.contains("host:port"));
        assert_eq!(renewed(&["a1:7400"]).unwrap(), ["a1:7400"]);
    }

    /// A crash can leave the new CA certificate without its key. The rotation must be repeatable.
    #[test]
    fn an_interrupted_ca_rotation_can_be_repeated() {
        let dir = laid_out();
        let renewed = |authority, forget_old| renew(dir.path(), 10, &[], authority, forget_old).unwrap();
        let [trusted, key] = ["pki/ca.pem", "pki/ca.key"].map(|file| dir.path().join(file));
        let old = read(&key).unwrap();
        renewed(true, false);
        write(&key, &old, true).unwrap();
        renewed(false, false);
        assert!(renew(dir.path(), 10, &[], false, true).is_err(), "that would keep the old CA");
        for (authority, forget_old) in [(true, false), (false, false), (false, true)] {
            renewed(authority, forget_old);
        }
        assert_eq!(read(&trusted).unwrap().matches("BEGIN").count(), 1);
    }
}
