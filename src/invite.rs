//! `farshore cluster invite`, `farshore cluster join` and `farshore node join`: how machines get their certificates. And
//! `farshore cluster renew`, which makes new ones before the old ones end.

use crate::access::{FIRST_GRANT, scope};
use crate::args::{Global, InviteArgs, JoinArgs, RenewArgs};
use crate::cluster::{give_http, parse_node};
use crate::exit::{self, Exit};
use crate::node::read_config;
use crate::passphrase::ask;
use crate::profile::connect;
use crate::setup::read_pem;
use crate::setup::{self, NewNode, Placing, read, write};
use farshore_client::Client;
use farshore_core::catalogue::{Act, ActOutcome, AuditEntry, AuditFault, AuditRecord};
use farshore_core::host::{Entropy, Host, WallClock, real};
use farshore_core::topology::{Name, NodeRecord, NodeState};
use farshore_core::units::{parse_duration, rfc3339};
use farshore_proto::join::{Guest, JoinCode, JoinError, Joined, admit, join};
use farshore_proto::pki::{Authority, NewKey, Validity, public_key_of};
use farshore_proto::profile::Profile;
use farshore_proto::tls::{Credentials, days_left};
use std::fs;
use std::io::{BufRead as _, ErrorKind, IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};
use tokio::time::Instant;

/// Whoever tries more codes than this is guessing.
const TRIES_MAX: u32 = 10;
/// No code is as long as this.
const CODE_BYTES_MAX: u64 = 1 << 10;

fn authority(dir: &Path) -> Result<Authority, Exit> {
    let read = |name: &str| {
        let path = dir.join("pki").join(name);
        let explain =
            |e: Exit| Exit::failure(format!("{}; only who has the authority's key can do this", e.message));
        read_pem(&path).map_err(explain)
    };
    Authority::load(&read("ca.pem")?, &read("ca.key")?).map_err(Exit::failure)
}

/// `farshore cluster invite`: prints a code and waits until somebody has used it.
pub async fn invite(args: &InviteArgs, global: &Global) -> Result<u8, Exit> {
    let authority = authority(&args.dir)?;
    let ttl = parse_duration(&args.ttl).map_err(|e| Exit::failure(format!("--ttl: {e}")))?;
    let client = connect(global).await?;
    if client.topology().await?.cluster != authority.cluster() {
        return Err(Exit::failure("the authority is that of another cluster than the profile"));
    }
    let (guest, extra) = match (&args.node, &args.client) {
        (Some(text), _) => (Guest::Node, node_config(&client, &authority, text).await?),
        (None, Some(name)) => {
            refuse_revoked(&client, name).await?;
            (Guest::Client(name.clone()), endpoints(&client).await?)
        }
        (None, None) => {
            return Err(Exit::failure(
                "who is invited? --node NAME=PROVIDER/REGION=HOST:PORT or --client NAME",
            ));
        }
    };
    let host = real::client_host();
    let mut listener = host
        .net
        .listen(&args.listen)
        .await
        .map_err(|e| Exit::failure(format!("listen on {}: {e}", args.listen)))?;
    let port = listener.local_addr().rsplit_once(':').map(|(_, port)| port.to_owned()).unwrap_or_default();
    let addr =
        args.advertise.clone().unwrap_or_else(|| format!("{}:{port}", farshore_client::local::host_name()));
    let code = JoinCode::new(addr, authority.ca_cert_pem(), host.entropy.as_ref());
    let verb = if guest == Guest::Node { "node join" } else { "cluster join" };
    println!("On the new machine, within {}:\n  farshore {verb} {code}", args.ttl);
    println!("If it has other users, leave the code out and type it when asked: they could be quicker.");

    let (deadline, mut refused) = (Instant::now() + ttl, 0);
    let who = loop {
        let (stream, from) = match tokio::time::timeout_at(deadline, listener.accept()).await {
            Ok(Ok(accepted)) => accepted,
            Ok(Err(error)) => return Err(Exit::failure(format!("wait for the new machine: {error}"))),
            Err(_) => return Err(Exit::failure("nobody came in time; the code is of no use any more")),
        };
        let validity = Validity::days(host.clock.now_ms(), args.days);
        match admit(stream, &authority, &code, &guest, &extra, validity).await {
            Ok(who) => break who,
            Err(error) => {
                eprintln!("farshore: {from} was refused: {error}");
                refused += u32::from(matches!(error, JoinError::Refused(_)));
            }
        }
        if refused >= TRIES_MAX {
            return Err(Exit::code(
                exit::CHECK_FAILED,
                "somebody guesses at the code, so it was given up; nobody has joined",
            ));
        }
    };
    println!("{who} has joined; the code is used up");
    if let (Guest::Client(name), Some(role)) = (&guest, args.role) {
        let repo = scope(&client, global).await?;
        let first = client.operator()?.grant(name, role, repo).await?;
        println!("{name} has the role {role}");
        if first {
            println!("{FIRST_GRANT}");
        }
    }
    Ok(exit::OK)
}

/// A client is the name in its certificate, and certificates are good for years: with its name a stolen one would get its role back.
async fn refuse_revoked(client: &Client, name: &Name) -> Result<(), Exit> {
    let operator = client.operator()?;
    // What it may do now, whoever has its certificate may do already.
    if operator.clients().await?.iter().any(|known| known.name == *name) {
        return Ok(());
    }
    let mut revoked = None;
    let note = |record: AuditRecord| {
        if takes_back(&record.entry, name) {
            revoked = Some(record.entry.time_ms);
        }
    };
    // Whether the chain is whole is for `cluster audit` to say.
    if let Err(later @ AuditFault::Newer(..)) = operator.check_audit(None, note).await? {
        return Err(Exit::failure(later));
    }
    match revoked {
        None => Ok(()),
        Some(at) => Err(Exit::failure(format!(
            "{name} was revoked on {}, and whoever has that certificate would be let in again with the new one: invite another \
             name, or `farshore cluster grant` {name} a role if it is to have its old place",
            &rfc3339(at)[..10]
        ))),
    }
}

/// Whether something that this client had been granted was taken back.
fn takes_back(entry: &AuditEntry, name: &Name) -> bool {
    let its_own = matches!(&entry.act, Act::Revoke { client, .. } if client == name);
    its_own && entry.outcome != ActOutcome::NotGranted
}

/// Whom a new client may ask.
async fn endpoints(client: &Client) -> Result<String, Exit> {
    let nodes = client.topology().await?.nodes;
    let up = nodes.iter().filter(|node| node.state != NodeState::Retired);
    let addrs = up.map(|node| node.addr.as_str()).collect();
    Ok(begun_anywhere(addrs, client.host().entropy.as_ref()).join("\n"))
}

/// The same round from another place: a client stays with the first that answers, and a fleet would crowd one node.
fn begun_anywhere<'a>(mut addrs: Vec<&'a str>, entropy: &dyn Entropy) -> Vec<&'a str> {
    let first = entropy.below(addrs.len() as u64) as usize;
    addrs.rotate_left(first);
    addrs
}

async fn node_config(client: &Client, authority: &Authority, text: &str) -> Result<String, Exit> {
    let new = parse_node(text)?;
    let mut known: Vec<_> =
        client.topology().await?.nodes.into_iter().filter(|n| n.state != NodeState::Retired).collect();
    // The same one again gets a new certificate for the key that it has.
    let other = |node: &&NodeRecord| node.region != new.region || node.addr != new.advertise;
    if let Some(twice) = known.iter().filter(|node| node.name == new.name).find(other) {
        return Err(Exit::failure(format!("there is a node {} already, in {}", twice.name, twice.region)));
    }
    known.retain(|node| node.name != new.name);
    let others = known.iter().map(|node| NewNode {
        name: node.name.clone(),
        region: node.region.clone(),
        listen: node.addr.clone(),
        advertise: node.addr.clone(),
        http: String::new(),
    });
    let mut nodes: Vec<NewNode> = others.chain([new]).collect();
    // The others of its machine have taken the first.
    give_http(&mut nodes);
    let (new, others) = nodes.split_last().expect("the new one is there");
    let ids: Vec<_> = known.iter().map(|node| node.id).collect();
    let beside = |_: &Name| PathBuf::new();
    let data = |_: &Name| PathBuf::from("/var/lib/farshore");
    let placing = Placing { config_dir: &beside, data_dir: &data, capacity: "1T", extra: "" };
    Ok(setup::configuration(authority.cluster(), new, others, &ids, &placing))
}

/// Fails where no file can be written beside this one. Asked before a code is used up, since it works once.
fn try_out(beside: &Path) -> Result<(), Exit> {
    let trial = beside.with_extension("trial");
    write(&trial, "", true)?;
    fs::remove_file(&trial).map_err(|e| Exit::failure(format!("cannot remove {}: {e}", trial.display())))
}

/// The code, typed or piped if it is not among the arguments.
fn given(args: &JoinArgs) -> Result<String, Exit> {
    match &args.code {
        Some(code) => Ok(code.clone()),
        None if std::io::stdin().is_terminal() => ask("code: "),
        None => {
            let mut line = String::new();
            let read = std::io::stdin().lock().take(CODE_BYTES_MAX).read_line(&mut line);
            read.map_err(|e| Exit::failure(format!("cannot read the code from standard input: {e}")))?;
            Ok(line.trim_start_matches('\u{feff}').to_owned())
        }
    }
}

async fn joined(code: &str, host: &Host, key: Option<NewKey>) -> Result<Joined, Exit> {
    let code: JoinCode = code.parse().map_err(Exit::failure)?;
    let stream = host.net.dial(&code.addr).await;
    let stream =
        stream.map_err(|e| Exit::code(exit::UNAVAILABLE, format!("cannot reach {}: {e}", code.addr)))?;
    join(stream, &code, key).await.map_err(|e| match e {
        JoinError::Refused(_) | JoinError::Stranger => Exit::code(exit::WRONG_CREDENTIAL, e),
        other => Exit::failure(other),
    })
}

/// `farshore cluster join`: a client's profile for a code.
pub async fn join_client(args: &JoinArgs) -> Result<u8, Exit> {
    let file = args.write.clone().unwrap_or_else(|| "profile.toml".into());
    if file.exists() {
        return Err(Exit::failure(format!("{} exists; name another file with --write", file.display())));
    }
    try_out(&file)?;
    let joined = joined(&given(args)?, &real::client_host(), None).await?;
    let profile = Profile {
        cluster: joined.cluster,
        endpoints: joined.extra.lines().map(str::to_owned).collect(),
        ca_cert: joined.ca_pem,
        cert: joined.cert_pem,
        key: joined.key_pem,
    };
    write(&file, &profile.to_toml(), true)?;
    println!(
        "{} belongs to the cluster:\n  FARSHORE_PROFILE={} farshore snapshots",
        joined.who,
        file.display()
    );
    Ok(exit::OK)
}

/// `farshore node join`: configuration and keys of a node for a code. A node that has keys keeps them and gets a new certificate.
pub async fn join_node(args: &JoinArgs) -> Result<u8, Exit> {
    let dir = args.write.clone().unwrap_or_else(|| "/etc/farshore".into());
    let (config, own) = (dir.join("node.toml"), dir.join("node.key"));
    let known = match farshore_client::local::read_text(&own) {
        Ok(pem) => Some(NewKey::load(&pem).map_err(|e| Exit::failure(format!("{}: {e}", own.display())))?),
        Err(e) if e.kind() == ErrorKind::NotFound => None,
        // With another key it would be another node.
        Err(e) => return Err(Exit::failure(format!("cannot read {}: {e}", own.display()))),
    };
    let is_new = known.is_none();
    fs::create_dir_all(&dir).map_err(|e| Exit::failure(format!("cannot make {}: {e}", dir.display())))?;
    try_out(&own)?;
    let joined = joined(&given(args)?, &real::client_host(), known).await?;
    write(&dir.join("ca.pem"), &joined.ca_pem, false)?;
    write(&dir.join("node.pem"), &joined.cert_pem, false)?;
    // A file anew would belong to whoever runs this, and the node could not read it.
    if is_new {
        write(&own, &joined.key_pem, true)?;
    }
    if config.exists() {
        println!("{} has a new certificate; the node takes it up by itself", joined.who);
        return Ok(exit::OK);
    }
    write(&config, &joined.extra, false)?;
    println!(
        "{} belongs to the cluster. Look at {} (`capacity`, `data_dir`), then",
        joined.who,
        config.display()
    );
    println!("  farshore node run --config {}", config.display());
    Ok(exit::OK)
}

/// `farshore cluster renew`: new certificates for the keys that there are, or another authority beside the one that there is. The
/// operator's profile is made anew if it is gone.
pub fn renew(args: &RenewArgs) -> Result<u8, Exit> {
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
    use farshore_core::catalogue::Actor;
    use std::collections::BTreeSet;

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
            |authority| renew(&RenewArgs { dir: dir.path().into(), days: 10, authority, forget_old: false });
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
            renew(&RenewArgs { dir: dir.path().into(), days: 10, authority, forget_old }).unwrap()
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

    #[test]
    fn new_clients_do_not_all_begin_with_the_same_node() {
        let first = |_| begun_anywhere(vec!["a", "b", "c"], &real::OsEntropy)[0];
        assert_eq!((0..200).map(first).collect::<BTreeSet<_>>().len(), 3);
        assert!(begun_anywhere(vec![], &real::OsEntropy).is_empty());
    }

    #[test]
    fn a_revocation_counts_only_if_it_took_something_back() {
        let [name, other] = ["laptop", "ops"].map(|name| name.parse::<Name>().unwrap());
        let counts = |client: &Name, repo: Option<&str>, outcome| {
            let act = Act::Revoke { client: client.clone(), repo: repo.map(|repo| repo.parse().unwrap()) };
            let actor = Actor::Client(other.clone());
            takes_back(&AuditEntry { seq: 1, time_ms: 1, index: 1, actor, act, outcome }, &name)
        };
        let done = || ActOutcome::Changed { count: 1 };
        assert!(counts(&name, None, done()) && counts(&name, Some("docs"), done()));
        assert!(!counts(&name, None, ActOutcome::NotGranted) && !counts(&other, None, done()));
    }
}
