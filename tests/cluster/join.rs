//! Enrolment with one-time codes, roles, certificate renewal on a running cluster, and the HTTP
//! interface.

use crate::harness::runner::failed;
use crate::harness::{Dev, farshore, get, temp_dir, wait_for};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader, Write as _};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Starts `invite`, and returns the code and the waiting process.
fn invite(dev: &Dev, dir: &Path, args: &[&str]) -> (String, Child) {
    let mut command = farshore();
    command.envs(dev.env()).args(["invite", "--listen", "127.0.0.1:0", "--dir"]).arg(dir).args(args);
    // The code contains this host's name, which is replaced with loopback below.
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
    let line = lines.find(|line| line.contains(" join ")).unwrap();
    let code = line.rsplit(' ').next().unwrap();
    let (addr, secret) = code.split_once('/').unwrap();
    (format!("127.0.0.1:{}/{secret}", addr.rsplit(':').next().unwrap()), child)
}

fn free_addr() -> String {
    crate::harness::free_port().local_addr().unwrap().to_string()
}

fn with(profile: &Path, dev: &Dev, args: &[&str]) -> std::process::Output {
    farshore().envs(dev.env()).env("FARSHORE_PROFILE", profile).args(args).output().unwrap()
}

#[test]
#[ignore = "slow"]
fn a_code_lets_one_machine_in_and_certificates_change_while_it_runs() {
    let work = temp_dir();
    let dir = work.path().join("dev");
    let dev = Dev::start(&dir);
    dev.init();

    // A client gets a role and is limited to it.
    let profile = work.path().join("laptop.toml");
    let join =
        |code: &str, file: &Path| farshore().args(["join", code, "--write"]).arg(file).output().unwrap();
    let (code, mut inviting) = invite(&dev, &dir, &["laptop", "--role", "append-only"]);
    let guessed =
        format!("{}{}", &code[..code.len() - 4], if code.ends_with("0000") { "1111" } else { "0000" });
    assert_eq!(join(&guessed, &profile).status.code(), Some(12), "a wrong code is refused");
    let nowhere = work.path().join("nowhere/laptop.toml");
    assert!(!join(&code, &nowhere).status.success(), "which does not use the code up");
    let as_node = farshore().args(["node", "join", &code, "--write"]).arg(work.path().join("no")).output();
    failed(as_node.unwrap(), 12, "give it to `farshore join`");
    let joined = join(&code, &profile);
    assert!(joined.status.success(), "{}", String::from_utf8_lossy(&joined.stderr));
    assert!(inviting.wait().unwrap().success());
    assert!(!join(&code, &work.path().join("again.toml")).status.success(), "it works once");
    let source = work.path().join("source");
    fs::write(&source, "x").unwrap();
    assert!(with(&profile, &dev, &["backup", source.to_str().unwrap()]).status.success());
    let refused = with(&profile, &dev, &["forget", "latest"]);
    assert_eq!(refused.status.code(), Some(16), "{}", String::from_utf8_lossy(&refused.stderr));
    dev.ok(&["cluster", "revoke", "laptop"]);
    assert_eq!(with(&profile, &dev, &["snapshots"]).status.code(), Some(16), "at once");
    // Inviting the name again would give a stolen certificate its access back.
    let again = ["invite", "--dir", dir.to_str().unwrap(), "laptop", "--role", "backup"];
    dev.fails(&again, 1, "invite another name");

    // Without --write, each name gets a profile of its own.
    for name in ["one", "two"] {
        let (code, mut inviting) = invite(&dev, &dir, &[name, "--role", "restore"]);
        let mut command = farshore();
        command.env_clear().env("HOME", work.path()).args(["join", &code]);
        assert!(command.status().unwrap().success() && inviting.wait().unwrap().success());
        dev.ok(&["cluster", "revoke", name]);
    }
    assert_eq!(fs::read_dir(work.path().join(".local/share/farshore/secrets")).unwrap().count(), 2);

    // A node joins.
    let listen = free_addr();
    let home = work.path().join("new");
    let (code, mut inviting) = invite(&dev, &dir, &["--node", &format!("new=cloud-b/south={listen}")]);
    let nowhere = farshore().args(["node", "join", &code, "--write"]).arg(&source).output().unwrap();
    assert!(!nowhere.status.success(), "a file is no directory, and the code is good still");
    failed(join(&code, &work.path().join("node.toml")), 12, "give it to `farshore node join`");
    // The code comes from standard input, because other users can read arguments.
    let mut command = farshore();
    command.args(["node", "join", "--write"]).arg(&home).stdin(Stdio::piped());
    let mut joining = command.spawn().unwrap();
    // A user who types the code ends the line but does not close the input.
    let mut typed = joining.stdin.take().unwrap();
    writeln!(typed, "{code}").unwrap();
    assert!(joining.wait().unwrap().success() && inviting.wait().unwrap().success());
    // Renewal may run as root, so it must leave the node's key file untouched.
    let (code, mut inviting) = invite(&dev, &dir, &["--node", &format!("new=cloud-b/south={listen}")]);
    let key = || fs::metadata(home.join("node.key")).unwrap().ino();
    let before = key();
    assert!(farshore().args(["node", "join", &code, "--write"]).arg(&home).status().unwrap().success());
    assert!(inviting.wait().unwrap().success() && key() == before);
    let config = home.join("node.toml");
    let text = fs::read_to_string(&config).unwrap();
    let http = free_addr();
    // Six other nodes on this host already have ports.
    let own_port = "127.0.0.1:7486";
    assert!(text.contains(own_port), "{text}");
    let text =
        text.replace("/var/lib/farshore", home.join("data").to_str().unwrap()).replace(own_port, &http);
    fs::write(&config, text).unwrap();
    let log = fs::File::create(home.join("log")).unwrap();
    let mut node = farshore().args(["node", "run", "--config"]).arg(&config).stderr(log).spawn().unwrap();
    let known = || {
        let nodes: Value = serde_json::from_str(&dev.ok(&["cluster", "nodes", "--json"])).unwrap();
        nodes.as_array().unwrap().iter().any(|node| node["name"] == "new" && node["state"] == "up")
    };
    wait_for("the new node is known", known);
    wait_for("it says that it is ready", || {
        farshore().args(["node", "ready", "--config"]).arg(&config).output().unwrap().status.success()
    });

    // Rotate the CA step by step while the cluster runs.
    let renew = |args: &[&str]| {
        dev.ok(&[&["cluster", "renew", "--dir", dir.to_str().unwrap()], args].concat());
    };
    let taken = |times: usize| {
        wait_for("the nodes take new certificates up", || {
            dev.nodes().iter().all(|node| {
                let log = Path::new(node["data_dir"].as_str().unwrap()).with_file_name("log");
                fs::read_to_string(log).unwrap().matches("new certificates are in use").count() >= times
            })
        });
        dev.ok(&["backup", source.to_str().unwrap()]);
    };
    renew(&["--authority"]);
    taken(1);
    renew(&["--days", "825"]);
    dev.nodes().iter().for_each(|node| dev.signal(node["name"].as_str().unwrap(), Signal::HUP));
    taken(2);
    let said = dev.ok(&["doctor"]);
    assert!(said.contains("valid for 8"), "{said}");
    // The command in the certificate alert must check the node's certificate.
    let alerts = include_str!("../../deploy/monitoring/alerts.yaml");
    let alert = alerts.split("FarshoreCertificateEnds").nth(1).unwrap();
    let next = alert.split(": farshore ").nth(1).unwrap().split('"').next().unwrap();
    let next = next.replace("/etc/farshore/node.toml", config.to_str().unwrap());
    let said = dev.ok(&next.split(' ').collect::<Vec<_>>());
    assert!(said.contains("certificate of the node: valid for"), "{said}");
    node.kill().unwrap();
    node.wait().unwrap();
    dev.stop();
}

#[test]
#[ignore = "slow"]
fn a_node_answers_http() {
    check_routes_and_scrape();
}

/// Asks a node over TLS, with the certificate in the cluster's profile.
fn get_as_client(dev: &Dev, addr: &str, path: &str) -> (u16, String) {
    let profile = farshore_client::local::profile(&dev.dir().join("profile.toml")).unwrap();
    let work = temp_dir();
    fs::write(work.path().join("ca.pem"), &profile.ca_cert).unwrap();
    fs::write(work.path().join("client.pem"), format!("{}{}", profile.cert, profile.key)).unwrap();
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "--cacert", "ca.pem", "--cert", "client.pem", "-w", "%{http_code}"]);
    curl.args([
        "--connect-to",
        &format!("::{addr}"),
        &format!("https://node.{}.farshore{path}", profile.cluster),
    ]);
    let output = crate::harness::runner::passed(curl.current_dir(work.path()).output().unwrap());
    let (body, code) = output.split_at(output.len() - 3);
    (code.parse().unwrap(), body.into())
}

/// Returns the leader's metrics.
fn check_routes_and_scrape() -> String {
    let work = temp_dir();
    let dev = Dev::start(&work.path().join("dev"));
    dev.init();
    fs::write(work.path().join("x"), "x").unwrap();
    dev.ok(&["backup", work.path().join("x").to_str().unwrap()]);
    let nodes = dev.nodes();
    let addr = nodes[0]["http"].as_str().unwrap();
    let json = |path: &str| {
        let (code, body) = get_as_client(&dev, addr, path);
        assert_eq!(code, 200, "{path}: {body}");
        serde_json::from_str::<Value>(&body).unwrap()
    };
    assert_eq!(json("/readyz")["ready"], true);
    assert_eq!(json("/v1/status")["nodes"].as_array().unwrap().len(), 6);
    assert_eq!(json("/v1/repositories")[0]["name"], "dev");
    let snapshot = || json("/v1/repositories/dev/snapshots")[0].take();
    assert_eq!(snapshot()["kind"], "full");
    assert_eq!(snapshot()["locked_until"], Value::Null);
    dev.ok(&["lock", "--for", "1d"]);
    assert!(snapshot()["locked_until"].is_string(), "the repository's lock counts, too");
    assert_eq!(json("/v1/openapi.json")["openapi"], "3.1.0");
    assert!(json("/v1/clients").is_array());
    assert_eq!(get_as_client(&dev, addr, "/v1/repositories/none/snapshots").0, 404);
    for (path, methods) in json("/v1/openapi.json")["paths"].as_object().unwrap() {
        let method = if methods["post"].is_null() { "GET" } else { "POST" };
        let code = get(addr, &format!("{method} {}", path.replace("{name}", "dev"))).0;
        let is_open = ["/metrics", "/healthz", "/readyz"].contains(&path.as_str());
        assert_eq!(code, if is_open { 200 } else { 403 }, "{path} without a certificate");
    }
    assert_eq!(get(addr, "GET /").0, 404);

    let leads = |node: &&Value| {
        get(node["http"].as_str().unwrap(), "GET /metrics").1.contains("\nfarshore_raft_leader 1\n")
    };
    assert_eq!(nodes.iter().filter(leads).count(), 1);
    let leader = nodes.iter().find(leads).unwrap();
    let text = get(leader["http"].as_str().unwrap(), "GET /metrics").1;
    assert!(text.contains("farshore_node_up{node=\"") && text.contains("farshore_health{code=\"NODE_DOWN\""));
    dev.stop();
    text
}

#[test]
#[ignore = "needs promtool: .ci/long slow"]
fn ci_long_promtool_accepts_the_metrics_and_the_alerts() {
    let work = temp_dir();
    let text = check_routes_and_scrape();
    let file = work.path().join("metrics");
    fs::write(&file, text).unwrap();
    let judged =
        Command::new("promtool").args(["check", "metrics"]).stdin(fs::File::open(file).unwrap()).output();
    let judged = judged.unwrap();
    assert!(judged.status.success(), "{}", String::from_utf8_lossy(&judged.stderr));
    let alerts = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/monitoring/alerts.yaml");
    assert!(Command::new("promtool").args(["check", "rules", alerts]).status().unwrap().success());
    let fired = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/harness/alerts.yaml");
    assert!(Command::new("promtool").args(["test", "rules", fired]).status().unwrap().success());
}
