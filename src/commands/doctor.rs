//! `farshore doctor`: checks this machine's configuration, certificates, disk, clock and
//! connectivity, and gives advice for each problem.

use crate::args::{DoctorArgs, Global};
use crate::context::files;
use crate::context::profile::{DAYS_FEW, connect, read_profile};
use crate::exit::{self, Exit};
use crate::health::codes::Code;
use crate::health::report;
use crate::provision::local_node;
use farshore_client::local::read_text;
use farshore_core::host::{Net, WallClock, real};
use farshore_core::topology::NodeState;
use farshore_core::units::{Bytes, clock, rfc3339};
use farshore_node::config::Config;
use farshore_node::disk::bucket::BucketDisk;
use farshore_proto::profile::Profile;
use farshore_proto::tls::{Credentials, days_left};
use serde_json::json;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for opening a TCP connection.
const PATIENCE: Duration = Duration::from_secs(5);

/// Clock skew that is reported, because it distorts retention and locks.
const SKEW_MS: u64 = 60_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mark {
    Good,
    Doubtful,
    Bad,
}

impl Mark {
    fn word(self) -> &'static str {
        match self {
            Mark::Good => "ok",
            Mark::Doubtful => "warn",
            Mark::Bad => "error",
        }
    }
}

/// The result of one check.
struct Finding {
    mark: Mark,
    what: String,
    found: String,
    next: &'static str,
}

#[derive(Default)]
struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, mark: Mark, what: impl Into<String>, found: impl Into<String>, next: &'static str) {
        self.0.push(Finding { mark, what: what.into(), found: found.into(), next });
    }
}

/// `farshore doctor`.
pub async fn run(args: DoctorArgs, global: &Global) -> Result<u8, Exit> {
    let mut findings = Findings::default();
    if let Some(path) = &args.config {
        node(path, &mut findings).await;
    }
    match read_profile(global) {
        Ok(profile) => {
            certificate("certificate of the profile", &profile.credentials(), &mut findings);
            cluster(&profile, global, &mut findings).await;
        }
        Err(error) if args.config.is_none() => {
            findings.add(
                Mark::Bad,
                "profile",
                error.message,
                "set FARSHORE_PROFILE, or `farshore cluster join CODE`",
            );
        }
        Err(_) => {}
    }
    if let Some(file) = &args.bundle {
        bundle(file, &args, &findings, global).await?;
    }
    let worst = findings.0.iter().map(|finding| finding.mark).max().unwrap_or(Mark::Good);
    for Finding { mark, what, found, next } in &findings.0 {
        if global.json {
            println!(
                "{}",
                json!({"message_type": "finding", "severity": mark.word(), "what": what, "found": found, "next": next})
            );
            continue;
        }
        println!("{:<6} {what}: {found}", mark.word());
        if *mark != Mark::Good {
            println!("       next: {next}");
        }
    }
    match worst {
        Mark::Bad => Err(Exit::failure("something is wrong; each line says what to do")),
        _ => Ok(exit::OK),
    }
}

/// Writes a support bundle. It contains only the parts listed here, none of which is secret.
async fn bundle(file: &Path, args: &DoctorArgs, findings: &Findings, global: &Global) -> Result<(), Exit> {
    let found =
        findings.0.iter().map(|f| json!({"severity": f.mark.word(), "what": f.what, "found": f.found}));
    let mut whole = json!({
        "farshore": env!("CARGO_PKG_VERSION"), "time": rfc3339(real::SystemClock.now_ms()),
        "system": rustix::system::uname().release().to_string_lossy(), "findings": found.collect::<Vec<_>>(),
    });
    if let Ok(client) = connect(global).await {
        if let Ok(status) = client.detailed_status().await {
            whole["status"] = report::detailed_report(status).json();
        }
        if let Ok(operator) = client.operator() {
            let job = |known: farshore_client::session::jobs::KnownJob| json!({"job": known.job.name.as_str(), "late_seconds": known.late_ms / 1_000, "failed": known.job.failed.map(|f| f.code)});
            whole["jobs"] =
                operator.jobs(None).await.unwrap_or_default().into_iter().map(job).collect::<Vec<_>>().into();
        }
    }
    if let Some(config) = &args.config {
        // A valid configuration names credentials only by path. Any other file, and comments, could
        // contain secrets.
        let text = read_text(config).unwrap_or_default();
        if farshore_node::config::Config::parse(&text).is_ok() {
            whole["node"] = toml::from_str::<toml::Table>(&text).unwrap_or_default().to_string().into();
        }
    }
    let text = serde_json::to_string_pretty(&whole).map_err(Exit::failure)?;
    files::write(file, &text, true)?;
    if !global.json {
        println!(
            "{} has no secrets, but names and addresses of nodes: look at it before you send it",
            file.display()
        );
    }
    Ok(())
}

fn certificate(what: &str, credentials: &Credentials, findings: &mut Findings) {
    let next = "`farshore cluster renew`, or a new code from `farshore cluster invite`";
    match days_left(credentials, real::SystemClock.now_ms()) {
        Ok(Some(days)) if days >= DAYS_FEW => {
            findings.add(Mark::Good, what, format!("good for {days} days"), next)
        }
        Ok(Some(days)) => findings.add(Mark::Doubtful, what, format!("ends in {days} days"), next),
        Ok(None) => findings.add(
            Mark::Bad,
            what,
            "not valid now: it has ended, or the clock of this machine is wrong",
            next,
        ),
        Err(error) => findings.add(Mark::Bad, what, error.to_string(), next),
    }
}

/// Opens a TCP connection and returns how long that took.
async fn dial(addr: &str) -> Result<Duration, String> {
    let began = Instant::now();
    match tokio::time::timeout(PATIENCE, real::TcpNet.dial(addr)).await {
        Ok(Ok(_)) => Ok(began.elapsed()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no answer within {} s", PATIENCE.as_secs())),
    }
}

async fn cluster(profile: &Profile, global: &Global, findings: &mut Findings) {
    let line = "see whether the node runs, and whether a firewall lets its port through";
    let client = match connect(global).await {
        Ok(client) => client,
        Err(error) => {
            for addr in &profile.endpoints {
                match dial(addr).await {
                    Ok(took) => findings.add(
                        Mark::Good,
                        format!("port {addr}"),
                        format!("open, {} ms", took.as_millis()),
                        line,
                    ),
                    Err(why) => findings.add(Mark::Bad, format!("port {addr}"), why, line),
                }
            }
            return findings.add(Mark::Bad, "cluster", error.message, "start the nodes; `farshore node run`");
        }
    };
    let (status, details) = match client.detailed_status().await {
        Ok(status) => status,
        Err(error) => {
            return findings.add(
                Mark::Bad,
                "cluster",
                error.to_string(),
                "ask an administrator for a role: `farshore cluster grant`",
            );
        }
    };
    for node in status.nodes.iter().filter(|node| node.node.state != NodeState::Retired) {
        let what = format!("line to {} in {}", node.node.name, node.node.region);
        match dial(&node.node.addr).await {
            Ok(took) => findings.add(Mark::Good, what, format!("{:.1} ms", took.as_secs_f64() * 1e3), line),
            Err(why) => findings.add(Mark::Doubtful, what, why, line),
        }
    }
    // Catalogue time stands still between commits, so only a clock that is behind can be detected.
    let behind = status.catalogue_ms.saturating_sub(real::SystemClock.now_ms());
    let next = "set it right: `timedatectl set-ntp true`";
    match behind > SKEW_MS {
        true => findings.add(
            Mark::Doubtful,
            "clock",
            format!("{} behind the cluster's", clock(behind / 1_000)),
            next,
        ),
        false => findings.add(Mark::Good, "clock", "not behind the cluster's", next),
    }
    let report = report::detailed_report((status, details));
    let codes: Vec<&str> = Code::ALL
        .into_iter()
        .filter(|code| report.found(*code).next().is_some())
        .map(|code| code.about().name)
        .collect();
    for finding in report.found(Code::JobFailed).chain(report.found(Code::RpoMissed)) {
        findings.add(Mark::Doubtful, "backup job", &finding.text, "see the log of its agent");
    }
    match codes.is_empty() {
        true => findings.add(Mark::Good, "cluster", "healthy", ""),
        false => findings.add(Mark::Doubtful, "cluster", codes.join(", "), "farshore cluster status"),
    }
}

/// Checks the machine of a node.
async fn node(path: &Path, findings: &mut Findings) {
    let text = read_text(path).map_err(|e| e.to_string());
    let config = match text.and_then(|text| Config::parse(&text).map_err(|e| e.to_string())) {
        Ok(config) => config,
        Err(why) => {
            return findings.add(
                Mark::Bad,
                format!("{}", path.display()),
                why,
                "docs/operations.md lists every key",
            );
        }
    };
    findings.add(Mark::Good, format!("{}", path.display()), "is right", "");
    match local_node::credentials(path, &config) {
        Ok(credentials) => certificate("certificate of the node", &credentials, findings),
        Err(error) => {
            findings.add(Mark::Bad, "certificate of the node", error.message, "`farshore node join CODE`")
        }
    }
    let (dir, offered) = (&config.data_dir, Bytes(config.capacity));
    let next = "mount the right disk, or set `data_dir` and `capacity` in node.toml";
    match rustix::fs::statvfs(dir) {
        Ok(space) => {
            let (free, all) = (space.f_bavail * space.f_frsize, space.f_blocks * space.f_frsize);
            let found = format!("{} of {} free, {offered} offered", Bytes(free), Bytes(all));
            let mark =
                if config.capacity > all && config.bucket.is_none() { Mark::Doubtful } else { Mark::Good };
            findings.add(mark, format!("disk of {}", dir.display()), found, next);
        }
        Err(error) => {
            findings.add(Mark::Doubtful, format!("disk of {}", dir.display()), error.to_string(), next)
        }
    }
    if let Some(bucket) = &config.bucket {
        // Only a warning: the service may have credentials that this shell lacks.
        let next =
            "check `[store]` in node.toml, the bucket's server, and the credentials of the node's service";
        match BucketDisk::probe(bucket).await {
            Ok(()) => findings.add(Mark::Good, "storage", format!("bucket {} answers", bucket.url), ""),
            Err(error) => findings.add(Mark::Doubtful, "storage", error.to_string(), next),
        }
    }
    let advertised = config.advertise.as_deref().unwrap_or(&config.listen);
    match dial(advertised).await {
        Ok(_) => findings.add(Mark::Good, format!("address {advertised}"), "answers", ""),
        Err(why) => findings.add(
            Mark::Doubtful,
            format!("address {advertised}"),
            why,
            "start the node; others reach it under `advertise`",
        ),
    }
}
