//! Tests of parsing and validating a node's configuration.

mod reference;

use super::*;

const GOOD: &str = r#"
cluster = "000102030405060708090a0b0c0d0e0f"
name = "a1"
region = "aws/eu-west-1"
listen = "127.0.0.1:0"
data_dir = "/var/lib/farshore"
capacity = "1.5TiB"
[credentials]
ca = "ca.pem"
cert = "node.pem"
key = "node.key"
[[peers]]
id = "0123456789abcdef"
addr = "10.0.0.2:7400"
[timing]
grace = "20s"
"#;

#[test]
fn a_short_file_takes_the_defaults() {
    let config = Config::parse(GOOD).unwrap();
    assert_eq!(config.capacity, 3 << 39);
    assert_eq!(config.timing, Timing { grace: Duration::from_secs(20), ..Timing::default() });
    assert_eq!(config.raft, RaftTuning::default());
    assert_eq!(config.cache, KvCache::default());
    assert_eq!(config.peers[0].id, NodeId(0x0123_4567_89ab_cdef));
    assert_eq!(config.bootstrap, None);
}

#[test]
fn options_are_parsed_and_checked_against_the_timing() {
    let options = |keys: &str| {
        let timing = Config::parse(&format!("{GOOD}{keys}")).unwrap().timing;
        (timing.wait_for_export, timing.store_poll)
    };
    assert_eq!(options(""), (false, None));
    assert_eq!(options("wait_for_export = true\nstore_poll = \"5s\""), (true, Some(Duration::from_secs(5))));
    for (keys, named) in [
        ("wait_for_export = true\nexport_every = \"0s\"", "`timing.wait_for_export`"),
        ("store_poll = \"0s\"", "`timing.store_poll`"),
        ("store_poll = \"often\"", "`timing.store_poll`"),
        ("store_poll = \"20s\"", "`timing.grace`"),
    ] {
        let error = Config::parse(&format!("{GOOD}{keys}")).unwrap_err().to_string();
        assert!(error.contains(named), "{error}");
    }
}

#[test]
fn a_witness_offers_nothing() {
    let text = GOOD.replace("capacity = \"1.5TiB\"", "role = \"witness\"");
    assert_eq!(Config::parse(&text).unwrap().capacity, 0);
}

#[test]
fn a_bucket_is_named_without_secrets() {
    let bucket = |text: &str| {
        Config::parse(&format!("{GOOD}\n[store]\n{text}")).map(|c| c.store.unwrap().bucket().unwrap().clone())
    };
    let plain = bucket("url = \"s3://shards/farshore/a1/\"").unwrap();
    assert_eq!((plain.url.bucket.as_str(), plain.url.prefix.as_str()), ("shards", "farshore/a1"));
    assert_eq!((plain.endpoint, plain.region, plain.allow_http), (None, None, false));
    let own = "url = \"s3://b\"\nregion = \"eu-1\"\nallow_http = true\nendpoint = \"http://127.0.0.1:9000\"";
    assert_eq!(bucket(own).unwrap().endpoint.as_deref(), Some("http://127.0.0.1:9000"));
    assert!(bucket("url = \"gs://b/p\"").is_ok());
    let azure = bucket("url = \"az://b/p\"\naccount = \"shore\"").unwrap();
    assert_eq!(azure.account.as_deref(), Some("shore"));
    for url in ["s3://b?endpoint=http://127.0.0.1:9000&region=eu-1", "s3:http://127.0.0.1:9000/b?region=eu-1"]
    {
        assert_eq!(bucket(&format!("url = {url:?}")), bucket(own));
    }
    assert!(bucket("url = \"s3://b?class=GLACIER\"").unwrap_err().to_string().contains("instant-access"));
    let error_of = |text: &str| bucket(text).unwrap_err().to_string();
    for bad in [
        "b/p",
        "ftp://b/p",
        "s3://",
        "s3:///p",
        "s3://key:secret@b/p",
        "s3://b/../p",
        "s3://b//p",
        "s3://b/p?x",
    ] {
        assert!(error_of(&format!("url = {bad:?}")).contains("`store.url`"), "{bad}");
    }
    for bad in ["http://h:1", "h:1", "https://", "https://key@h"] {
        let text = format!("url = \"s3://b\"\nendpoint = {bad:?}");
        assert!(error_of(&text).contains("`store.endpoint`"), "{bad}");
    }
    assert!(error_of("url = \"s3://b\"\nsecret_key = \"x\"").contains("secret_key"));
    let witness = GOOD.replace("capacity = \"1.5TiB\"", "role = \"witness\"");
    let refused = Config::parse(&format!("{witness}\n[store]\nurl = \"s3://b\"")).unwrap_err();
    assert!(refused.to_string().contains("`store`"));
}

#[test]
fn caches_are_set_one_by_one() {
    let cache = |text: &str| Config::parse(&format!("{GOOD}\n[cache]\n{text}")).map(|config| config.cache);
    let default = KvCache::default();
    assert_eq!(cache("catalogue = \"256M\""), Ok(KvCache { catalogue: 256 << 20, ..default }));
    assert_eq!(cache("index = \"32MiB\""), Ok(KvCache { index: 32 << 20, ..default }));
    assert!(cache("index = \"1k\"").unwrap_err().to_string().contains("`cache.index`"));
    assert!(cache("indices = \"1M\"").is_err());
}

#[test]
fn every_error_names_its_key() {
    let wrong = |from: &str, to: &str| {
        assert!(GOOD.contains(from));
        Config::parse(&GOOD.replace(from, to)).unwrap_err().to_string()
    };
    assert!(wrong("1.5TiB", "much").contains("`capacity`"));
    assert!(wrong("1.5TiB", "0").contains("`capacity`"));
    assert!(wrong("capacity = \"1.5TiB\"", "").contains("`capacity`"));
    assert!(wrong("name = \"a1\"", "name = \"a1\"\nrole = \"witness\"").contains("`capacity`"));
    assert!(wrong("name = \"a1\"", "name = \"a1\"\nrole = \"king\"").contains("role"));
    assert!(wrong("aws/eu-west-1", "aws").contains("`region`"));
    assert!(wrong("10.0.0.2:7400", "10.0.0.2:0").contains("`peers.addr`"));
    assert!(wrong("127.0.0.1:0", ":7").contains("`listen`"));
    assert!(wrong("127.0.0.1:0", "0.0.0.0:7").contains("`advertise`"));
    assert!(wrong("grace", "graze").contains("graze"));
    assert!(wrong("grace = \"20s\"", "down_after = \"2s\"").contains("`timing.down_after`"));
    assert!(wrong("grace = \"20s\"", "session_lease = \"20s\"").contains("`timing.session_lease`"));
    assert!(wrong("grace = \"20s\"", "compact_below = 101").contains("`timing.compact_below`"));
    // 100 is valid: erasing data for good requires compacting every pack that has any garbage.
    assert!(Config::parse(&GOOD.replace("grace = \"20s\"", "compact_below = 100")).is_ok());
    assert!(wrong("name = \"a1\"", "").contains("name"));
}
