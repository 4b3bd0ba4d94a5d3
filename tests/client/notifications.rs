//! End-to-end tests of notifications, against a receiver on loopback.

use crate::client::agent::{agent, job, stop};
use crate::harness::home::STORES;
use crate::harness::runner::{Ran, bare, failed, passed};
use crate::harness::scratch::Scratch;
use crate::harness::smtp::Mailbox;
use crate::harness::up::Up;
use crate::harness::{farshore, free_port, noise, temp_dir, wait_for};
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, mpsc};

/// A webhook server that records the path and body of each request. The path selects its answer.
pub struct Receiver {
    pub url: String,
    requests: Arc<Mutex<Vec<(String, String)>>>,
    holds: mpsc::Sender<Hold>,
}

/// Delays an answer until its sender is dropped.
type Hold = mpsc::Receiver<()>;

impl Receiver {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::default();
        let recorded = Arc::clone(&requests);
        let (holds, held) = mpsc::channel();
        std::thread::spawn(move || {
            listener
                .incoming()
                .flatten()
                .for_each(|stream| drop(serve(stream, &recorded, held.try_recv().ok())))
        });
        Receiver { url, requests, holds }
    }

    /// Delays the answer to the next request until the result is dropped. `/slow` accepts only such a request.
    pub fn hold_next(&self) -> mpsc::Sender<()> {
        let (release, hold) = mpsc::channel();
        self.holds.send(hold).unwrap();
        release
    }

    /// The bodies that were posted to a path.
    pub fn bodies(&self, path: &str) -> Vec<String> {
        let requests = self.requests.lock().unwrap();
        requests.iter().filter(|request| request.0 == path).map(|request| request.1.clone()).collect()
    }

    /// The changes of one code that were posted to `/json`, each as its state and subject.
    pub fn changes(&self, code: &str) -> Vec<String> {
        let bodies =
            self.bodies("/json").into_iter().map(|body| serde_json::from_str::<Value>(&body).unwrap());
        let problems = bodies.flat_map(|body| body["problems"].as_array().unwrap().clone());
        let changes = problems.filter(|problem| problem["code"] == code && problem["state"] != "open");
        changes
            .map(|p| format!("{} {}", p["state"].as_str().unwrap(), p["subject"].as_str().unwrap()))
            .collect()
    }

    pub fn wait_for(&self, code: &str, change: &str) {
        wait_for(&format!("{code}: {change}"), || {
            self.changes(code).iter().any(|said| said.starts_with(change))
        });
    }
}

fn serve(
    stream: TcpStream,
    requests: &Mutex<Vec<(String, String)>>,
    hold: Option<Hold>,
) -> std::io::Result<()> {
    let mut reader = BufReader::new(&stream);
    let head: Vec<String> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.ok_or(std::io::ErrorKind::UnexpectedEof)?];
    reader.read_exact(&mut body)?;
    let path = head[0].strip_prefix("POST ").unwrap().split(' ').next().unwrap();
    let mut requests = requests.lock().unwrap();
    let (status, answer) = match path {
        "/private" if !head.contains(&"authorization: Bearer a&b".into()) => ("401 Unauthorized", ""),
        "/secret/bad" => ("400 Bad Request", "/secret/bad needs a topic"),
        "/secret/gone" => ("404 Not Found", path),
        "/secret/moved" => ("302 Found\r\nlocation: /json", ""),
        "/secret/unknown" => ("200 OK", "OK (not found)"),
        "/shaky" if requests.iter().all(|request| request.0 != path) => ("503 Unavailable", ""),
        "/slow" if hold.is_none() => ("503 Unavailable", ""),
        _ => ("200 OK", "OK"),
    };
    requests.push((path.into(), String::from_utf8(body).unwrap()));
    drop(requests);
    if let Some(hold) = hold {
        _ = hold.recv();
    }
    write!(
        &stream,
        "HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{answer}",
        answer.len()
    )
}

#[test]
fn the_test_command_reports_each_target_and_no_secret() {
    let hook = Receiver::start();
    let dir = temp_dir();
    let test = |words: &str| {
        let mut command = farshore();
        command.current_dir(dir.path()).env("FARSHORE_LOG", "trace").args(["notify", "test"]);
        let ran = Ran::of(command.args(words.replace('@', &hook.url).split_whitespace()));
        assert!(!ran.out.contains("secret") && !ran.err.contains("secret"), "{ran:?}");
        ran
    };
    let write = |name, text: &str| fs::write(dir.path().join(name), text.replace('@', &hook.url)).unwrap();
    write("up.toml", "notify = ['ntfy=@/ntfy', '@/json']\n[[store]]\nname = 'a'");
    write(
        "agent.toml",
        "state = '/s'\nnotify = ['slack=@/slack']\n[[job]]\nname = 'a'\npaths = ['/x']\nschedule = 'daily'",
    );
    let said = test("@/json healthchecks=@/ping --config agent.toml --dir .").ends(0, "");
    assert_eq!(said.lines().filter(|line| line.starts_with("ok ")).count(), 4, "{said}");

    let bad = "@/secret/gone @/secret/moved healthchecks=@/secret/unknown http://127.0.0.1:0/secret?secret";
    let said = test(&format!("{bad} @/secret/good")).ends(1, "4 of 5 targets failed");
    for (line, says) in said.lines().zip(["HTTP 404", "redirects", "no check", "FAILED", "ok "]) {
        assert!(line.contains(says), "{said}");
    }
    for path in ["/json", "/slack", "/ntfy", "/ping"] {
        assert!(matches!(&hook.bodies(path)[..], [body] if body.contains("test notification")), "{path}");
    }

    let said = test("@/secret/bad").ends(1, "1 of 1");
    assert!(said.contains("needs a topic") && said.contains("another format"), "{said}");
    test("@/private").ends(1, "1 of 1");
    test("@/private#header=Authorization:Bearer%20a%26b&header=X-Key:secret").ends(0, "");

    test("").ends(1, "has no notify targets");
    test("@/json slak=@/secret").ends(1, "target 2: the format");
    write("up.toml", "notify = '@/secret'");
    test("--dir .").ends(1, "up.toml: line 1");
    write("up.toml", "");
    test("--dir .").ends(1, "has no notify targets");
}

#[test]
#[ignore = "slow"]
fn an_agent_reports_a_failure_once_and_then_its_end() {
    let (s, _dev) = Scratch::with_own_cluster();
    let hook = Receiver::start();
    // It accepts connections and never answers.
    let listener = free_port();
    let url = &hook.url;
    let silent = listener.local_addr().unwrap();
    let text = format!(
        "state = '@/state'\nnotify_after = '1h'\n\
         notify = ['http://{silent}/secret', '{url}/json', 'healthchecks={url}/ping', 'ntfy={url}/shaky']\n\
         [[job]]\nname = 'docs'\npaths = ['@/docs']\nschedule = 'yearly'\n\
         hooks = {{ finally = 'echo >> @/runs' }}\n"
    );
    s.write("agent.toml", s.expand(&text));
    // Starts an agent whose job is due, and returns when the job has run.
    let run = |number: u64| {
        s.write("state/agent.json", r#"{"docs": {"served_ms": 1000000000000}}"#);
        let running = agent(&s.repo, &s.path("agent.toml"));
        wait_for("the job has run", || {
            fs::metadata(s.path("runs")).is_ok_and(|runs| runs.len() >= number)
                && fs::read_to_string(s.path("state/agent.json")).unwrap().contains(r#""running": false"#)
        });
        running
    };
    // An agent that stops before it has recorded an answer sends that message again.
    let wait_for_sent = |count| {
        let log = || fs::read_to_string(s.path("agent.log")).unwrap();
        wait_for("the messages are sent", || log().matches("notification sent").count() >= count);
    };

    let failing = run(1);
    wait_for_sent(3);
    stop(failing);
    assert_eq!(hook.bodies("/shaky").len(), 2, "the refused message is sent again");
    stop(run(2));

    s.write("docs/a", "1");
    let well = run(3);
    wait_for_sent(6);
    stop(well);
    let still_well = run(4);
    wait_for_sent(7);
    stop(still_well);

    let subject = format!("job docs of repository {}", job(&s.repo, "docs")["repo"].as_str().unwrap());
    assert_eq!(hook.changes("JOB_FAILED"), [format!("new {subject}"), format!("resolved {subject}")]);
    assert_eq!(["/json", "/ping/fail", "/ping"].map(|path| hook.bodies(path).len()), [2, 1, 2]);
    assert!(hook.bodies("/shaky")[2].contains("all is well\nResolved: JOB_FAILED"));
    for file in ["agent.log", "state/notify.json"] {
        assert!(!fs::read_to_string(s.path(file)).unwrap().contains("/secret"), "{file}");
    }
}

#[test]
#[ignore = "slow"]
fn an_agent_reports_promises_drills_and_health() {
    let (s, mut dev) = Scratch::with_own_cluster();
    let hook = Receiver::start();
    s.write("docs/a", "1");
    let text = format!(
        "state = '@/state'\nnotify = ['{}/json']\nnotify_after = '1s'\n\
         [[job]]\nname = 'docs'\npaths = ['@/docs']\nschedule = 'yearly'\npromised = '1s'\n\
         drill = {{ schedule = 'yearly' }}\n",
        hook.url
    );
    s.write("agent.toml", s.expand(&text));
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    // The drill is due, and finds no snapshot.
    s.write(
        "state/agent.json",
        format!(r#"{{"docs": {{"served_ms": {now_ms}, "drilled_ms": 1000000000000}}}}"#),
    );
    let running = agent(&s.repo, &s.path("agent.toml"));
    hook.wait_for("DRILL_FAILED", "new job docs");
    hook.wait_for("RPO_MISSED", "new job docs");

    let node = dev.nodes().last().unwrap()["name"].as_str().unwrap().to_owned();
    dev.kill_nodes(&[&node]);
    hook.wait_for("NODE_DOWN", &format!("new node {node}"));
    dev.start_node(&node);
    hook.wait_for("NODE_DOWN", &format!("resolved node {node}"));
    dev.kill_all();
    hook.wait_for("CLUSTER_UNREACHABLE", "new");
    stop(running);
    assert_eq!(hook.changes("RPO_MISSED").len(), 1);
}

#[test]
#[ignore = "slow"]
fn an_agent_reports_an_encrypted_source_and_its_good_backup_does_not_end_that() {
    let (s, _dev) = Scratch::with_own_cluster();
    let hook = Receiver::start();
    (0..10).for_each(|number| s.write(&format!("docs/{number}"), "text ".repeat(100)));
    s.repo.ok(&["backup", &s.expand("@/docs")]);
    (0..10).map(|number| format!("docs/{number}")).for_each(|name| s.write(&name, noise(&name, 500)));
    let job = "[[job]]\nname = 'docs'\npaths = ['@/docs']\nschedule = 'yearly'";
    s.write("agent.toml", s.expand(&format!("state = '@/state'\nnotify = ['{}/json']\n{job}", hook.url)));
    s.write("state/agent.json", r#"{"docs": {"served_ms": 1000000000000}}"#);
    let running = agent(&s.repo, &s.path("agent.toml"));
    hook.wait_for("SOURCE_ENCRYPTED", "new job docs");
    stop(running);
    let state: Value = serde_json::from_slice(&fs::read(s.path("state/notify.json")).unwrap()).unwrap();
    assert!(state["problems"].to_string().contains("SOURCE_ENCRYPTED"), "{state}");
}

#[test]
#[ignore = "slow"]
fn notifications_change_while_up_runs_and_a_stopped_up_is_named() {
    let work = temp_dir();
    let mailbox = Mailbox::start();
    let up = Up::start(work.path(), "shore", &STORES);
    passed(bare(work.path()).args(["up", "--dir=shore", "--notify", &mailbox.target]).output().unwrap());
    up.init();
    std::fs::rename(work.path().join("c"), work.path().join("unplugged")).unwrap();
    mailbox.wait_for("--remove c/x");
    let mut command = up.command();
    up.stop();
    failed(command.arg("snapshots").output().unwrap(), 13, "start it with: farshore up --dir");
}
