//! Fuzz targets for the inputs of the `farshore` command: agent files, site descriptions, flag
//! values, cluster status and restic's repository format.

use super::sample::node;
use super::{Target, joined, pieces};
use farshore::commands::import::format::{open_blob, parse_index, parse_key, parse_snapshots, parse_tree};
use farshore::commands::invite::hosts;
use farshore_bucket::environment::Environment;
use farshore_bucket::headers;
use farshore_cli::output::zone::parse_time;
use farshore_client::api::{ClusterStatus, StatusDetails};
use farshore_client::bucket::{ObjectUrl, names};
use farshore_client::transport::grpc::detailed_status_of;
use farshore_console::query::Query;
use farshore_core::retention::Span;
use farshore_core::text::decode_string;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_core::units::parse_duration;
use farshore_install::node::addresses::parse_node;
use farshore_install::ssh::is_valid_machine;
use farshore_jobs::agent::config::ConfigFile;
use farshore_jobs::agent::due::{Due, Plan};
use farshore_jobs::agent::publish::Details;
use farshore_jobs::agent::state::Memory;
use farshore_jobs::record::Record;
use farshore_monitor::notify::Target as Recipient;
use farshore_monitor::report::{json, text};
use farshore_operator::cluster::budget::link_of;
use farshore_operator::plan::site::Site;
use farshore_proto::wire;
use farshore_sdk::health::report::detailed_report;
use farshore_sdk::store;
use farshore_sdk::up::note::has_description;
use farshore_sdk::up::state::State;
use farshore_sim::clock::EPOCH_MS;
use jiff::tz::TimeZone;
use prost::Message;

/// The targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "schedule", run: schedule, seeds: schedule_seeds, memory: 0 },
    Target { name: "settings", run: settings, seeds: setting_seeds, memory: 0 },
    Target { name: "text", run: text, seeds: text_seeds, memory: 0 },
    Target { name: "health", run: health, seeds: health_seeds, memory: 0 },
    Target { name: "listing", run: listing, seeds: listing_seeds, memory: 0 },
    Target { name: "restic", run: restic, seeds: restic_seeds, memory: 0 },
    Target { name: "console", run: console, seeds: console_seeds, memory: 0 },
];

/// Parses the parameters of a request to the web console. Its own encoding of them is harmless in a
/// header and means the same.
fn console(bytes: &[u8]) {
    let query = Query::parse(bytes);
    let encoded = query.to_string();
    assert!(encoded.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"%&=/.-_".contains(&byte)));
    assert_eq!(Query::parse(encoded.as_bytes()), query);
}

fn console_seeds() -> Vec<Vec<u8>> {
    ["snapshot=4f1c&path=/a+b/%FF%0A&page=2", "with=path%3D%2525%26with%3Dx&=&text"].map(Vec::from).into()
}

/// Parses a bucket's listing, and maps each key to a path and back. Also saves the bytes as a header.
fn listing(bytes: &[u8]) {
    assert_eq!(headers::original("expires", &headers::saved_form("expires", bytes.into())), bytes);
    farshore_bucket::listing::without_odd_keys(bytes);
    let _ = farshore_bucket::listing::next_marker(bytes);
    let _ = farshore_bucket::versioned::listing::parse(bytes);
    let _ = names::key_of(&String::from_utf8_lossy(bytes));
    for object in farshore_bucket::listing::parse(bytes).unwrap_or_default().objects {
        let _ = ObjectUrl::parse(&object.key);
        assert_eq!(names::key_of(&names::path_of(&object.key)), Some(object.key));
    }
}

fn listing_seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "<ListBucketResult><Contents><Key>s3://a//../%25%25&amp;</Key><Size>1</Size><ETag>e</ETag>\
         <LastModified>2020-01-01T00:00:00Z</LastModified></Contents><EncodingType>url</EncodingType></ListBucketResult>",
        "<ListVersionsResult><Version><Key>a</Key><VersionId>670ab855b299504b27fae5301f670f4d</VersionId><Size>1</Size>\
         <LastModified>2027-01-01T00:00:00Z</LastModified></Version><IsTruncated>true</IsTruncated></ListVersionsResult>",
        "=?UTF-8?Q?=C3=A9?= =?UTF-8?B?w6k=?=",
        "<EnumerationResults><Blob><Name Encoded='true'>%00/</Name><Content-Length>1</Content-Length>\
         <Last-Modified>Thu, 01 Jan 1970 00:00:07 GMT</Last-Modified></Blob><NextMarker>m</NextMarker></EnumerationResults>",
    ];
    seeds.map(Vec::from).into()
}

/// Computes the next run from a schedule, its jitter and the agent's saved state.
fn schedule(bytes: &[u8]) {
    let texts: Vec<_> = pieces(bytes).into_iter().map(String::from_utf8_lossy).collect();
    let [calendar, jitter, memory] = texts.as_slice() else { return };
    let (Ok(calendar), Ok(jitter)) = (calendar.parse(), parse_duration(jitter)) else { return };
    let Memory { mut served_ms, running, .. } = serde_json::from_str(memory).unwrap_or_default();
    let plan = Plan { calendar, jitter_ms: jitter.as_millis() as u64, run_missed: running, seed: [0; 32] };
    let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    if let Due::At(at) = plan.next(&mut served_ms, EPOCH_MS, &berlin) {
        assert!(at > EPOCH_MS, "the next run is in the future");
    }
}

fn schedule_seeds() -> Vec<Vec<u8>> {
    let memory = r#"{"served_ms": 1796000000000, "running": false}"#;
    let calendars = [
        "daily",
        "Mon..Fri 02:30",
        "2026..2030-*-01,15 4:0/15",
        "*/20 2 1-5 dec sat,sun",
        "Mon-Fri 26-*~07/2 UTC",
    ];
    calendars.map(|calendar| joined([calendar, "250ms", memory])).into()
}

fn settings(bytes: &[u8]) {
    let [which, text @ ..] = bytes else { return };
    let Ok(text) = std::str::from_utf8(text) else { return };
    match which % 3 {
        0 => drop((
            ConfigFile::parse(text),
            Record::decode(text.as_bytes()).map(|record| ConfigFile::parse(&record.jobs)),
            has_description(text.as_bytes()),
            hosts::parse(text),
            serde_json::from_str::<Details>(text),
        )),
        1 => drop(Site::parse(text).map(|site| site.nodes())),
        _ => drop((
            parse_time(text),
            parse_node(text),
            is_valid_machine(text),
            store::parse(text).map(drop),
            ObjectUrl::parse(text),
            ObjectUrl::stored_pattern(text.as_bytes(), b"/s3"),
            Environment::parse(text),
            State::parse(text).map(|state| Recipient::from_saved(&state.notify)),
            link_of(text),
            parse_duration(text),
            text.parse::<Span>(),
        )),
    }
}

fn setting_seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "\0state = '/s'\n[[job]]\nname = 'a'\npaths = ['/a']\nschedule = 'daily'\nflags = ['--tag', 'x']\nwatch = { quiet = '1s' }",
        concat!(
            "\0",
            r#"{"host":"h","user":"u","jobs":"state='/s'\n[[job]]\nname='a'\npaths=['/a']\nschedule='daily'","#,
            r#""variables":{"a":["B"]},"lists":{"/l":"x"},"cluster_notify":[]}"#
        ),
        "\x01[data]\nsize = '1T'\nchanged = 0.1\n[backup]\nevery = '6h'\n[[region]]\nname = 'a/b'\nnodes = 2",
        "\x02a/b=s3://bucket/x?endpoint=https://h:1&capacity=1T",
        "\x02version = 1\n[[stores]]\nlabel = 'a/b'\nstore.location = '/a'\nnodes = [{ name = 'n', prefix = '', port = 1, http_port = 2 }]",
        "\x0220.11.2026 15:59:58",
        "\x022026-11-20T15:59:58.123+01:00",
        "\x02version = 1\nstores = []\nnotify = ['mailto:a@b.c?smtp=smtps://u@h:1&from=d@e.f', 'ntfy=https://h/x#header=A:b']",
        "\x021y 6mo, 1.5 days and 2h",
        "\x02a1=aws/eu=a1.example:7400",
        "\x02s3:https://h:1/b/x?region=r&class=standard_ia",
        "\x02a/b,c/d,rate=1M,day=1G,price=0.02",
    ];
    seeds.map(Vec::from).into()
}

/// Decodes the input as each of restic's documents, and as the blobs of an index.
fn restic(bytes: &[u8]) {
    drop((parse_key(bytes), parse_snapshots(bytes)));
    for (id, at) in parse_index(bytes).unwrap_or_default().into_iter().take(4) {
        let sealed = bytes.iter().copied().take(at.length as usize).collect();
        drop(open_blob(&[0; 32], id, sealed, at.uncompressed_length % 4_096));
    }
    let nodes = parse_tree(bytes).unwrap_or_default();
    assert!(nodes.is_sorted_by(|a, b| a.name < b.name), "names ascend");
    assert!(nodes.iter().all(|node| !node.name.contains(&b'/')), "a name is one component");
}

fn restic_seeds() -> Vec<Vec<u8>> {
    let seeds = [
        r#"{"encrypt":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="}"#,
        r#"[{"id":ID,"tree":ID,"time":TIME,"paths":["C:\\a"],"summary":{"backup_start":TIME,"backup_end":TIME}}]"#,
        r#"{"packs":[{"id":ID,"blobs":[{"id":ID,"offset":0,"length":44,"uncompressed_length":3}]}]}"#,
        r#"{"nodes":[{"name":"a\\xff\\u00a0\\n","type":"file","mode":420,"mtime":TIME,"content":[ID]},
            {"name":"b","type":"symlink","linktarget_raw":"/g==","extended_attributes":[{"name":"a","value":"dg=="}]}]}"#,
    ];
    let id = format!("{:?}", "ab".repeat(32));
    let time = r#""2026-11-20T15:59:58.123456789+01:00""#;
    seeds.map(|seed| seed.replace("ID", &id).replace("TIME", time).into()).into()
}

/// Decodes a text file in an unknown encoding.
fn text(bytes: &[u8]) {
    if let Ok(decoded) = decode_string(bytes) {
        assert!(!decoded.contains('\0'), "text has no NUL");
    }
}

fn text_seeds() -> Vec<Vec<u8>> {
    let utf16 = "\u{feff}a\u{1f600}\r\n".encode_utf16();
    let little = utf16.clone().flat_map(u16::to_le_bytes);
    let big = utf16.skip(1).flat_map(u16::to_be_bytes);
    vec!["\u{feff}a\r\nb\r".into(), little.collect(), big.collect()]
}

/// Renders a status reply. The cluster, repair and each node are separate pieces, so that a varint
/// can grow inside each.
fn health(bytes: &[u8]) {
    let all = pieces(bytes);
    let [reply, repair, nodes @ ..] = all.as_slice() else { return };
    let Ok(mut reply) = wire::StatusReply::decode(*reply) else { return };
    reply.repair = Message::decode(*repair).ok();
    reply.nodes.extend(nodes.iter().filter_map(|node| wire::NodeStatus::decode(*node).ok()));
    detailed_status_of(reply).into_iter().for_each(show);
}

fn health_seeds() -> Vec<Vec<u8>> {
    let reply = wire::StatusReply { cluster: vec![7; 16].into(), leader: 1, ..Default::default() };
    let node = |(id, state)| {
        let node = Some(NodeRecord { state, ..node(id) }.into());
        with_numbers(&wire::NodeStatus { node, ..Default::default() })
    };
    let head = [with_numbers(&reply), with_numbers(&wire::RepairStatus::default())];
    let seed = |state| joined(head.clone().into_iter().chain([(1, NodeState::Up), (4, state)].map(node)));
    NodeState::ALL.map(seed).into()
}

/// Encodes the message with 1 in every numeric field. Protobuf omits zeros, so they could not be
/// mutated.
fn with_numbers<M: Message + Default>(message: &M) -> Vec<u8> {
    let field = |number| {
        let mut field = Vec::new();
        prost::encoding::uint64::encode(number, &1, &mut field);
        M::decode(field.as_slice()).unwrap_or_default().encode_to_vec()
    };
    message.encode_to_vec().into_iter().chain((1..64).flat_map(field)).collect()
}

/// Renders a status as `cluster status` and a node's HTTP pages do.
pub fn show(status: (ClusterStatus, StatusDetails)) {
    let report = detailed_report(status);
    drop((text::status(&report), json::status(&report), text::node_table(&report)));
}
