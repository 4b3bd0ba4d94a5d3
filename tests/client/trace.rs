//! A backup is one OpenTelemetry trace, from the client through the nodes and Raft to the disk.

use crate::harness::{Dev, farshore, temp_dir, wait_for};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// Spans by trace: service and name.
type Traces = Arc<Mutex<BTreeMap<Vec<u8>, BTreeSet<(String, String)>>>>;

fn take(mut stream: TcpStream, traces: &Traces) -> Option<()> {
    let mut lines = BufReader::new(stream.try_clone().unwrap());
    loop {
        let mut length = 0;
        let mut line = String::new();
        while lines.read_line(&mut line).ok()? > 2 {
            if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().unwrap();
            }
            line.clear();
        }
        if length == 0 {
            return None;
        }
        let mut body = vec![0; length];
        lines.read_exact(&mut body).ok()?;
        for resource in ExportTraceServiceRequest::decode(&body[..]).unwrap().resource_spans {
            let about = resource.resource.unwrap();
            let name = about.attributes.iter().find(|of| of.key == "service.name").unwrap();
            let service = format!("{:?}", name.value.as_ref().unwrap().value);
            for span in resource.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                let service = if service.contains("farshore-node") { "node" } else { "client" };
                traces.lock().unwrap().entry(span.trace_id).or_default().insert((service.into(), span.name));
            }
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").ok()?;
    }
}

#[test]
#[ignore = "slow"]
fn a_backup_is_one_trace_from_the_client_to_the_disks() {
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", collector.local_addr().unwrap());
    let traces = Traces::default();
    let seen = traces.clone();
    std::thread::spawn(move || {
        for stream in collector.incoming().map_while(Result::ok) {
            let seen = seen.clone();
            std::thread::spawn(move || take(stream, &seen));
        }
    });

    let work = temp_dir();
    let vars = [("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()), ("OTEL_BSP_SCHEDULE_DELAY", "200")];
    let dev = Dev::start_where(&work.path().join("dev"), &["--grace", "5m"], &vars);
    dev.init();
    fs::write(work.path().join("file"), [7; 300_000]).unwrap();
    let mut backup = farshore();
    backup.envs(dev.env()).envs(vars).arg("backup").arg(work.path().join("file"));
    assert!(backup.output().unwrap().status.success());

    let wanted = [
        ("client", "backup"),
        ("node", "Shards/Put"),
        ("node", "make shard durable"),
        ("node", "Catalogue/CommitSnapshot"),
        ("node", "commit by a majority"),
    ];
    let wanted = wanted.map(|(service, name)| (service.to_owned(), name.to_owned()));
    wait_for("one trace has it all", || {
        traces.lock().unwrap().values().any(|spans| wanted.iter().all(|span| spans.contains(span)))
    });
    let traces = traces.lock().unwrap();
    assert!(traces.len() < 9, "heartbeats and the like are no traces: {traces:?}");
    drop(traces);
    dev.stop();
}
