//! `farshore cluster renew`: issues new certificates before the old ones expire.

use crate::args::RenewArgs;
use crate::context::files::{read, read_pem, write};
use crate::exit::{self, Exit};
use crate::provision::enrol::authority;
use crate::provision::local_node::read_config;
use crate::provision::setup;
use farshore_core::host::{WallClock, real};
use farshore_core::topology::Name;
use farshore_core::units::rfc3339;
use farshore_proto::pki::{Authority, Validity, public_key_of};
use farshore_proto::profile::Profile;
use farshore_proto::tls::{Credentials, days_left};
use std::fs;
use std::path::{Path, PathBuf};

/// `farshore cluster renew`: new certificates for the keys that there are, or another authority beside the one that there is. The
/// operator's profile is made anew if it is gone.
pub fn run(args: &RenewArgs) -> Result<u8, Exit> {
    let now = real::SystemClock.now_ms();
    let (pki, path) = (args.dir.join("pki"), args.dir.join("profile.toml"));
    // A new authority is known to everybody before anything is signed by it.
    let sign = !args.authority && !args.forget_old;
    if !sign && !path.exists() {
        let path = path.display();
        return Err(Exit::failure(format!(
            "{path} is gone: `farshore cluster renew` without other flags makes it anew, and comes first"
        )));
    }
    let mut trusted = read_pem(&pki.join("ca.pem"))?;
    if args.authority {
        let old = authority(&args.dir)?;
        let new = Authority::create(old.cluster(), Validity::ten_years(now)).map_err(Exit::failure)?;
        fs::copy(pki.join("ca.key"), pki.join("ca-old.key"))
            .map_err(|e| Exit::failure(format!("keep the old authority's key: {e}")))?;
        // The new one first: it signs from now on, and both are trusted.
        trusted = format!("{}{trusted}", new.ca_cert_pem());
        write(&pki.join("ca.pem"), &trusted, false)?;
        write(&pki.join("ca.key"), &new.ca_key_pem(), true)?;
    } else if args.forget_old {
        let (end, key) = ("-----END CERTIFICATE-----\n", read_pem(&pki.join("ca.key"))?);
        // The one that signs: of the newest the key may never have been written.
        let signs = trusted.split_inclusive(end).find(|pem| Authority::load(pem, &key).is_ok());
        let none = || Exit::failure("no certificate in pki/ca.pem is that of pki/ca.key");
        trusted = signs.ok_or_else(none)?.to_owned();
        let cluster = authority(&args.dir)?.cluster();
        for node in node_dirs(&args.dir)? {
            let cert_pem = read_pem(&node.join("node.pem"))?;
            let held = Credentials { cluster, ca_pem: trusted.clone(), cert_pem, key_pem: String::new() };
            if days_left(&held, now).map_err(Exit::failure)?.is_none() {
                return Err(Exit::failure(format!(
                    "{} has no certificate of the new authority yet: `farshore cluster renew` without other flags comes first",
                    node.display()
                )));
            }
        }
        write(&pki.join("ca.pem"), &trusted, false)?;
    }
    let authority = authority(&args.dir)?;
    let validity = Validity::days(now, args.days);
    let nodes = node_dirs(&args.dir)?;
    for node in &nodes {
        write(&node.join("ca.pem"), &trusted, false)?;
        if sign {
            let public = public_key_of(&read_pem(&node.join("node.pem"))?).map_err(Exit::failure)?;
            let (_, new) = authority.certify_node(public, validity).map_err(Exit::failure)?;
            write(&node.join("node.pem"), &new, false)?;
        }
    }
    let operator: Name = setup::OPERATOR.parse().map_err(Exit::failure)?;
    let mut profile = match path.exists() {
        true => Profile::parse(&read(&path)?).map_err(Exit::failure)?,
        false => new_profile(&authority, &operator, &nodes, validity)?,
    };
    if sign {
        let public = public_key_of(&profile.cert).map_err(Exit::failure)?;
        (_, profile.cert) = authority.certify_client(&operator, public, validity).map_err(Exit::failure)?;
    }
    write(&path, &Profile { ca_cert: trusted, ..profile }.to_toml(), true)?;
    let what = match (args.authority, args.forget_old) {
        (true, _) => "trust two authorities now. Copy each ca.pem to its machine, then `farshore cluster renew` signs with the new one".into(),
        (_, true) => "trust the new authority alone. Copy each ca.pem to its machine".into(),
        _ => format!("have certificates until {}. Copy each node.pem to its machine", &rfc3339(validity.not_after_ms)[..10]),
    };
    println!(
        "{} nodes and the operator's profile {what}; running nodes take it up by themselves within a minute.",
        nodes.len()
    );
    Ok(exit::OK)
}

/// Directories of the nodes whose keys were made here.
fn node_dirs(dir: &Path) -> Result<Vec<PathBuf>, Exit> {
    let found =
        fs::read_dir(dir.join("nodes")).map_err(|e| Exit::failure(format!("{}: {e}", dir.display())))?;
    let found = found.filter_map(Result::ok).map(|entry| entry.path());
    let mut nodes: Vec<PathBuf> = found.filter(|path| path.join("node.pem").exists()).collect();
    nodes.sort();
    Ok(nodes)
}

/// A profile with a key of its own, for whoever has lost the last one and still has the authority's key.
fn new_profile(
    authority: &Authority,
    operator: &Name,
    nodes: &[PathBuf],
    validity: Validity,
) -> Result<Profile, Exit> {
    let mut endpoints = Vec::new();
    for path in nodes.iter().map(|node| node.join("node.toml")) {
        let config = read_config(&path)?;
        endpoints.push(config.advertise.unwrap_or(config.listen));
    }
    let issued = authority.issue_client(operator, validity).map_err(Exit::failure)?;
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
    use crate::provision::addresses::parse_node;
    use crate::provision::setup::Placing;

    fn laid_out() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let nodes = ["a1=aws/x=a1.example.org:7400", "b1=aws/y=b1.example.org:7400"];
        let nodes = nodes.map(|node| parse_node(node).unwrap());
        let place = |_: &Name| PathBuf::from("/etc/farshore");
        let placing = Placing { config_dir: &place, data_dir: &place, capacity: "1T", extra: "" };
        setup::write_cluster(dir.path(), &nodes, &placing).unwrap();
        dir
    }

    /// There was no way back, not even with the authority's key.
    #[test]
    fn a_lost_profile_is_made_anew() {
        let dir = laid_out();
        let path = dir.path().join("profile.toml");
        let profile = || Profile::parse(&read(&path).unwrap()).unwrap();
        let lost = profile();
        fs::remove_file(&path).unwrap();

        let renewed =
            |authority| run(&RenewArgs { dir: dir.path().into(), days: 10, authority, forget_old: false });
        assert!(renewed(true).is_err() && !path.exists(), "nobody would know yet who has signed it");
        renewed(false).unwrap();
        let new = profile();
        assert_eq!((new.cluster, &new.endpoints), (lost.cluster, &lost.endpoints));
        assert_ne!(new.key, lost.key);
        assert!(days_left(&new.credentials(), real::SystemClock.now_ms()).unwrap() >= Some(9));
    }

    /// The new certificate was there and its key was not: nothing accepted the authority any more.
    #[test]
    fn another_authority_that_was_half_made_is_made_again() {
        let dir = laid_out();
        let renewed = |authority, forget_old| {
            run(&RenewArgs { dir: dir.path().into(), days: 10, authority, forget_old }).unwrap()
        };
        let [trusted, key] = ["pki/ca.pem", "pki/ca.key"].map(|file| dir.path().join(file));
        let old = read(&key).unwrap();
        renewed(true, false);
        write(&key, &old, true).unwrap();
        for (authority, forget_old) in
            [(false, false), (false, true), (true, false), (false, false), (false, true)]
        {
            renewed(authority, forget_old);
        }
        assert_eq!(read(&trusted).unwrap().matches("BEGIN").count(), 1);
    }
}
