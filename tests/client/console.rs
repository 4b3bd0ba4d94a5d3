//! The web console's guards and downloads over plain HTTP, and `farshore versions`. The tests in a
//! browser are in `tests/console/`.

use crate::harness::home::{Home, STORES};
use crate::harness::{Dev, farshore, temp_dir, wait_for};
use base64::prelude::{BASE64_STANDARD, Engine};
use farshore_sdk::on_demand::is_running;
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};

pub struct Console {
    process: Child,
    addr: String,
    token: String,
}

impl Console {
    fn start(dev: &Dev) -> Self {
        Console::of_command(farshore().envs(dev.env()))
    }

    pub fn of_command(command: &mut std::process::Command) -> Self {
        Console::with_flags(command, &[])
    }

    fn with_flags(command: &mut std::process::Command, flags: &[&str]) -> Self {
        let mut process = command.args(["ui", "-q"]).args(flags).stdout(Stdio::piped()).spawn().unwrap();
        let mut url = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut url).unwrap();
        let (addr, token) = url.strip_prefix("http://").unwrap().trim_end().split_once('/').unwrap();
        Console { addr: addr.into(), token: token.trim_end_matches('/').into(), process }
    }

    /// Returns the head and the body of the response. `TOKEN` and `ADDR` are replaced.
    fn ask(&self, request: &str, headers: &str) -> (String, Vec<u8>) {
        self.send(request, headers, "")
    }

    /// Returns the body of a page.
    pub fn get(&self, page: &str) -> String {
        String::from_utf8(self.ask(&format!("GET /TOKEN/{page}"), "Host: ADDR").1).unwrap()
    }

    /// Submits a form, and returns the head of the response.
    pub fn post(&self, page: &str, form: &str) -> String {
        self.send(
            &format!("POST /TOKEN/{page}"),
            &format!("Host: ADDR\r\nContent-Length: {}", form.len()),
            form,
        )
        .0
    }

    fn send(&self, request: &str, headers: &str, body: &str) -> (String, Vec<u8>) {
        let request = format!("{request} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n{body}");
        let mut stream = TcpStream::connect(&self.addr).unwrap();
        stream
            .write_all(request.replace("TOKEN", &self.token).replace("ADDR", &self.addr).as_bytes())
            .unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap();
        (String::from_utf8(response[..end].into()).unwrap(), response[end + 4..].into())
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn the_console_serves_only_its_own_pages_and_versions_are_folded() {
    let work = temp_dir();
    let dev = Dev::start_with(&work.path().join("dev"), &["--nodes-per-region", "1"]);
    dev.init();
    let file = work.path().join("a\"\r\nX-Injected: <b>");
    let path = file.to_str().unwrap();
    for text in ["one", "one", "<script>"] {
        fs::write(&file, text).unwrap();
        dev.ok(&["backup", path]);
    }
    let versions: Vec<Value> = serde_json::from_str(&dev.ok(&["versions", "--json", path])).unwrap();
    let sizes = versions
        .iter()
        .map(|v| (v["entry"]["size"].as_u64().unwrap(), v["snapshots"].as_array().unwrap().len()));
    assert_eq!(sizes.collect::<Vec<_>>(), [(8, 1), (3, 2)]);
    assert!(dev.ok(&["versions", path]).ends_with("2 versions in 3 snapshots\n"));
    dev.fails(&["versions", "--host", "other", path], 1, "no snapshot contains");

    dev.fails(&["ui", "--listen", "0.0.0.0:0"], 1, "loopback");
    let console = Console::start(&dev);
    for (request, headers, status) in [
        ("GET /TOKEN/", "Host: ADDR", 200),
        ("GET /TOKEN/", "Host: localhost:1\r\nOrigin: http://localhost:1", 200),
        ("GET /TOKEN", "Host: ADDR", 303),
        ("GET /", "Host: ADDR", 403),
        ("GET /console.css", "Host: ADDR", 403),
        ("GET /TOKEN0/", "Host: ADDR", 403),
        ("GET /TOKEN/", "Host: example.org", 403),
        ("GET /TOKEN/", "Host: ADDR\r\nOrigin: http://example.org", 403),
        ("POST /TOKEN/drills", "Host: ADDR\r\nOrigin: null", 403),
        ("POST /TOKEN/drills", "Host: ADDR\r\nOrigin: http://127.0.0.1:1", 403),
        ("POST /TOKEN/forget", "Host: ADDR", 404),
        ("DELETE /TOKEN/snapshots", "Host: ADDR", 405),
        ("GET /TOKEN/files?path=/../etc", "Host: ADDR", 400),
        ("GET /TOKEN/files?snapshot=ffffffff", "Host: ADDR", 404),
        ("GET /TOKEN/files?path=/&page=18446744073709551615", "Host: ADDR", 200),
    ] {
        let (head, _) = console.ask(request, headers);
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{request} {headers}: {head}");
        assert!(head.contains("content-security-policy: default-src 'none'"), "{head}");
    }

    let encoded = percent_encoding::utf8_percent_encode(path, percent_encoding::NON_ALPHANUMERIC);
    let (head, body) = console.ask(&format!("GET /TOKEN/download?path={encoded}"), "Host: ADDR");
    assert_eq!(body, b"<script>");
    assert!(head.contains("content-disposition: attachment;") && head.contains("nosniff"), "{head}");
    assert!(!head.to_lowercase().contains("\nx-injected"), "{head}");
    let (_, page) = console.ask(&format!("GET /TOKEN/files?path={encoded}"), "Host: ADDR");
    let page = String::from_utf8(page).unwrap();
    assert!(page.contains("&lt;b&gt;") && !page.contains("<b>") && !page.contains(&console.token));
}

#[test]
#[ignore = "slow"]
fn the_service_needs_its_password_and_keeps_no_cluster_running() {
    let home = Home::set_up(&STORES);
    let listen = format!("--listen={}", crate::harness::free_port().local_addr().unwrap());
    let install = || {
        let said = home.ok(&["ui", "--install", &listen]);
        let login = format!("me:{}", said.split_whitespace().next_back().unwrap());
        format!("Host: ADDR\r\nAuthorization: Basic {}", BASE64_STANDARD.encode(login))
    };
    let old = install();
    let console = Console::with_flags(&mut home.command(), &["--service", &listen]);
    let login = install();
    for (request, headers, status) in [
        ("GET /jobs", login.clone(), 200),
        ("GET /jobs", old, 401),
        ("GET /jobs", "Host: ADDR".into(), 401),
        ("GET /jobs", "Host: ADDR\r\nAuthorization: Basic =".into(), 401),
        ("GET /jobs", login.replacen("ADDR", "example.org", 1), 403),
        ("GET /jobs", format!("{login}\r\nSec-Fetch-Site: same-site"), 403),
        ("POST /maintain", format!("{login}\r\nOrigin: http://127.0.0.1:1"), 403),
    ] {
        let (head, _) = console.ask(request, &headers);
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{request} {headers}: {head}");
    }
    let is_connected =
        || String::from_utf8(console.ask("GET /", &login).1).unwrap().contains("stores working");
    wait_for("a page starts the cluster", is_connected);
    wait_for("the cluster stops", || !is_running(&home.cluster()));
    wait_for("a page starts it again", is_connected);
    home.ok(&["ui", "--uninstall"]);
    assert!(console.ask("GET /", &login).0.starts_with("HTTP/1.1 401"));
}
