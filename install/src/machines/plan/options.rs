//! Applies the options of a given machine to its node, or refuses them.

use crate::exit::Exit;
use crate::node::bucket::{self, Keys};
use crate::ssh::GivenNode;
use farshore_bucket::environment::Environment;
use farshore_node::config::Config;
use farshore_sdk::provision::node_config::NodeConfig;
use farshore_sdk::provision::setup::Storage;
use farshore_sdk::store::{self, Store};

pub(super) fn advertised(config: &Config) -> &str {
    config.advertise.as_ref().unwrap_or(&config.listen)
}

/// The bucket that the options name, and its keys if they name a file of them. The variables of this shell are
/// not sent, since they may open far more than that bucket.
pub(super) fn given_bucket(
    given: &GivenNode,
    current: Option<&Store>,
) -> Result<Option<(Store, Option<Keys>)>, Exit> {
    let bad = |why: &str| Exit::failure(format!("{}: {why}", given.address));
    let url = match (&given.store, &given.store_options[..]) {
        (None, []) => return Ok(None),
        _ if given.is_witness == Some(true) => return Err(bad("a witness has no store")),
        (Some(url), _) => url,
        (None, _) => &current.ok_or_else(|| bad("the options of a bucket need store=URL"))?.location,
    };
    let (_, mut store) =
        store::parse(format!("{url}?{}", given.store_options.join("&")).trim_end_matches('?'))?;
    if store.url().is_none() {
        return Err(bad("store= takes a bucket at s3://, gs:// or az://"));
    }
    store.variables.clear();
    let env = store.environment()?;
    // The sheet must name the server, also if only the file does.
    let (endpoint, account) = store.server();
    let region = store.region.clone().or(env.get("AWS_REGION").map(String::from));
    let keys = store.credentials.take().map(|_| Keys::with_files(env)).transpose()?;
    Ok(Some((Store { endpoint: store.endpoint.clone().or(endpoint), account, region, ..store }, keys)))
}

/// Changes the configuration of a node that exists. What is not given stays. Returns the given keys.
pub(super) fn apply(given: &GivenNode, config: &mut NodeConfig) -> Result<Option<Keys>, Exit> {
    let old = config.check()?;
    let current = bucket::of_config(&config.to_string())?;
    let (store, keys) = given_bucket(given, current.as_ref())?.unzip();
    if let Some(fact) = immutable_conflict(given, &old, current.as_ref(), store.as_ref()) {
        let name = &old.name;
        return Err(Exit::failure(format!(
            "{} is node {name}, which {fact}. That cannot change; to replace it, give another directory and \
             --remove {name}",
            given.address
        )));
    }
    set_addresses(given, &old, config);
    let capacity = given.capacity.filter(|_| old.capacity > 0).unwrap_or(old.capacity);
    let updated = current.as_ref().zip(store).map(|(current, new)| current.updated(new));
    if let Some(store) = updated.filter(|new| Some(new) != current.as_ref()) {
        config.set_storage(&Storage::Shards {
            capacity: capacity.to_string(),
            bucket: store.remote(&Environment::default()),
        });
    } else if capacity != old.capacity {
        config.set("capacity", capacity.to_string());
    }
    Ok(keys.flatten())
}

/// Describes the node's region, role or store, if the options would change it. None of these can change.
fn immutable_conflict(
    given: &GivenNode,
    old: &Config,
    current: Option<&Store>,
    store: Option<&Store>,
) -> Option<String> {
    let is_witness = old.capacity == 0;
    let place = current.map_or(old.data_dir.display().to_string(), Store::address);
    let moves_shards = store.is_some_and(|new| new.address() != place);
    if given.label != old.region {
        Some(format!("is in {}, not in {}", old.region, given.label))
    } else if is_witness {
        let wants_shards = given.is_witness.map_or(given.capacity.is_some() || moves_shards, |stays| !stays);
        wants_shards.then(|| "is a witness".into())
    } else {
        (given.is_witness == Some(true) || moves_shards).then(|| format!("keeps its shards in {place}"))
    }
}

fn set_addresses(given: &GivenNode, old: &Config, config: &mut NodeConfig) {
    let (interface, old_port) = old.listen.rsplit_once(':').unwrap_or_default();
    let (old_host, old_outer) = advertised(old).rsplit_once(':').unwrap_or_default();
    let port = given.port.map_or(old_port.into(), |port| port.to_string());
    // A forwarded port stays as it is.
    let outer = if old_outer == old_port { port.clone() } else { old_outer.into() };
    let outer = given.outer_port.map_or(outer, |port| port.to_string());
    let http = old.http.clone().unwrap_or_default();
    for (key, old, new) in [
        ("listen", &*old.listen, format!("{interface}:{port}")),
        ("advertise", advertised(old), format!("{}:{outer}", given.host.as_deref().unwrap_or(old_host))),
        ("http", &http, given.http.map_or(http.clone(), |addr| addr.to_string())),
    ] {
        if old != new {
            config.set(key, new);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::addresses::parse_node;
    use farshore_core::id::ClusterId;

    fn changed(options: &str) -> Result<String, String> {
        let node = parse_node("a=aws/x=a.example.org:7400").unwrap();
        let config = NodeConfig::new(ClusterId([1; 16]), &node, "/x".as_ref(), &[]);
        let before = format!("{config}\n[store]\nurl = \"s3://bucket/a\"\nlock = \"30d\"\n");
        let mut config = NodeConfig::parse(&before).unwrap();
        let keys = apply(&format!("aws/x=node://a/x?{options}").parse()?, &mut config)
            .map_err(|exit| exit.message)?;
        assert!(keys.is_none() && config.check().is_ok() && config.to_string().contains("30d"));
        Ok(String::from_iter(config.to_string().lines().filter(|line| !before.contains(line))))
    }

    #[test]
    fn each_difference_is_applied_or_refused() {
        assert_eq!(changed("store=s3://bucket/a/&role=storage&port=7400&capacity=1T").unwrap(), "");
        for (options, line) in [
            ("advertise=b", "b:7400"),
            ("port=7500", "a.example.org:7500"),
            ("http=0.0.0.0:9100", "0.0.0.0:9100"),
            ("capacity=1G", "1073741824"),
            ("class=STANDARD_IA", "STANDARD_IA"),
        ] {
            assert!(changed(options).unwrap().contains(line), "{options}");
        }
        for options in ["role=witness", "store=s3://bucket/b"] {
            assert!(changed(options).unwrap_err().contains("--remove a"), "{options}");
        }
    }
}
