//! `farshore doctor`: checks this machine's configuration, certificates, disk, clock and
//! connectivity, and gives advice for each problem.

use crate::args::{DoctorArgs, Global};
use crate::context::profile::{DAYS_FEW, connect, read_profile};
use crate::context::{files, local_cluster};
use crate::exit::{self, Exit};
use crate::health::codes::{Code, Severity};
use crate::health::json::{Status, severities};
use crate::health::report;
use crate::output::json;
use crate::output::text::period;
use crate::provision::local_node;
use crate::up::local;
use farshore_bucket::environment::Environment;
use farshore_client::local::read_text;
use farshore_core::host::{Disk, Net, WallClock, real};
use farshore_core::units::{Bytes, rfc3339};
use farshore_node::config::Config;
use farshore_node::disk::bucket::BucketDisk;
use farshore_proto::profile::Profile;
use farshore_proto::tls::{Credentials, days_left};
use schemars::JsonSchema;
use serde::Serialize;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for opening a TCP connection.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Clock skew that is reported, because it distorts retention and locks.
const SKEW_MS: u64 = 60_000;

/// The output of `farshore doctor --json`: one line for each check.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    Finding {
        /// The result of the check.
        #[schemars(extend("enum" = severities()))]
        severity: &'static str,
        /// What was checked.
        what: String,
        /// What was found.
        found: String,
        /// What to do if the result is not `ok`.
        next: String,
    },
}

/// The file that `--bundle` writes.
#[derive(Serialize)]
struct Bundle<'a> {
    farshore: &'static str,
    time: String,
    system: String,
    findings: Vec<BundleFinding<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Status>,
    #[serde(skip_serializing_if = "Option::is_none")]
    jobs: Option<Vec<BundleJob>>,
    /// The node's configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
}

#[derive(Serialize)]
struct BundleFinding<'a> {
    severity: &'static str,
    what: &'a str,
    found: &'a str,
}

#[derive(Serialize)]
struct BundleJob {
    job: String,
    late_seconds: u64,
    failed: Option<u8>,
}

/// The result of one check.
struct Finding {
    severity: Severity,
    what: String,
    found: String,
    next: String,
}

#[derive(Default)]
struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, severity: Severity, what: impl Into<String>, found: impl Into<String>, next: &str) {
        self.0.push(Finding { severity, what: what.into(), found: found.into(), next: next.into() });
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
            for shared in local::warnings(global) {
                let next = "move a store to a disk or bucket of its own, and name the new place to `farshore setup` or `up`";
                findings.add(Severity::Warn, "stores", shared, next);
            }
        }
        Err(error) if args.config.is_none() => {
            findings.add(
                Severity::Error,
                "profile",
                error.message,
                "`farshore setup`, `farshore join CODE`, or set FARSHORE_PROFILE",
            );
        }
        Err(_) => {}
    }
    if let Some(file) = &args.bundle {
        bundle(file, &args, &findings, global).await?;
    }
    let worst = findings.0.iter().map(|finding| finding.severity).max().unwrap_or(Severity::Ok);
    for Finding { severity, what, found, next } in &findings.0 {
        if global.json {
            json::print(&Output::Finding {
                severity: severity.word(),
                what: what.clone(),
                found: found.clone(),
                next: next.clone(),
            });
            continue;
        }
        println!("{:<6} {what}: {found}", severity.word());
        if *severity != Severity::Ok && !next.is_empty() {
            println!("       next: {next}");
        }
    }
    match worst {
        Severity::Error => Err(Exit::failure("some checks failed; see the advice for each")),
        _ => Ok(exit::OK),
    }
}

/// Writes a support bundle. It contains only the parts listed here, none of which is secret.
async fn bundle(file: &Path, args: &DoctorArgs, findings: &Findings, global: &Global) -> Result<(), Exit> {
    let found = findings.0.iter().map(|f| BundleFinding {
        severity: f.severity.word(),
        what: &f.what,
        found: &f.found,
    });
    let mut bundle = Bundle {
        farshore: env!("CARGO_PKG_VERSION"),
        time: rfc3339(real::SystemClock.now_ms()),
        system: rustix::system::uname().release().to_string_lossy().into(),
        findings: found.collect(),
        status: None,
        jobs: None,
        node: None,
    };
    if let Ok(client) = connect(global).await {
        if let Ok(status) = client.detailed_status().await {
            bundle.status = Some(Status::new(&report::detailed_report(status)));
        }
        if let Ok(operator) = client.operator() {
            let jobs = operator.jobs(None).await.unwrap_or_default().into_iter().map(|known| BundleJob {
                job: known.job.name.to_string(),
                late_seconds: known.late_ms / 1_000,
                failed: known.job.failed.map(|failed| failed.code),
            });
            bundle.jobs = Some(jobs.collect());
        }
    }
    if let Some(config) = &args.config {
        // A valid configuration names credentials only by path. Any other file, and comments, could
        // contain secrets.
        let text = read_text(config).unwrap_or_default();
        if farshore_node::config::Config::parse(&text).is_ok() {
            bundle.node = Some(toml::from_str::<toml::Table>(&text).unwrap_or_default().to_string());
        }
    }
    let text = format!("{:#}", json::to_value(&bundle));
    files::write(file, &text, true)?;
    if !global.json {
        println!(
            "{} contains addresses and the errors of jobs, but no keys; review it before sharing",
            file.display()
        );
    }
    Ok(())
}

fn certificate(what: &str, credentials: &Credentials, findings: &mut Findings) {
    let next = "`farshore cluster renew`, or a new code from `farshore cluster invite`";
    match days_left(credentials, real::SystemClock.now_ms()) {
        Ok(Some(days)) if days >= DAYS_FEW => {
            findings.add(Severity::Ok, what, format!("valid for {days} days"), next)
        }
        Ok(Some(days)) => findings.add(Severity::Warn, what, format!("expires in {days} days"), next),
        Ok(None) => findings.add(
            Severity::Error,
            what,
            "not valid now: it has expired, or this machine's clock is wrong",
            next,
        ),
        Err(error) => findings.add(Severity::Error, what, error.to_string(), next),
    }
}

/// Opens a TCP connection and returns how long that took.
async fn dial(addr: &str) -> Result<Duration, String> {
    let began = Instant::now();
    match tokio::time::timeout(TIMEOUT, real::TcpNet.dial(addr)).await {
        Ok(Ok(_)) => Ok(began.elapsed()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no answer within {} s", TIMEOUT.as_secs())),
    }
}

async fn cluster(profile: &Profile, global: &Global, findings: &mut Findings) {
    let advice = "check that the node is running and that no firewall blocks its port";
    let client = match connect(global).await {
        Ok(client) => client,
        // The message names the stores or the command, and the ports are the cluster's own business.
        Err(error) if local_cluster::is_off(global) => {
            return findings.add(Severity::Error, "cluster", error.message, "");
        }
        Err(error) => {
            for addr in &profile.endpoints {
                match dial(addr).await {
                    Ok(took) => findings.add(
                        Severity::Ok,
                        format!("port {addr}"),
                        format!("open, {} ms", took.as_millis()),
                        advice,
                    ),
                    Err(why) => findings.add(Severity::Error, format!("port {addr}"), why, advice),
                }
            }
            return findings.add(
                Severity::Error,
                "cluster",
                error.message,
                "start the nodes with `farshore node run`",
            );
        }
    };
    let report = match local_cluster::report(&client, global).await {
        Ok(report) => report,
        Err(error) => {
            return findings.add(
                Severity::Error,
                "cluster",
                error.message,
                "ask an administrator for a role: `farshore cluster grant`",
            );
        }
    };
    let (status, stores, problems) = (report.status(), report.stores(), report.problems());
    for store in stores
        .iter()
        .filter(|store| problems.iter().all(|problem| problem.store.as_ref() != Some(&store.info.label)))
    {
        findings.add(
            Severity::Ok,
            format!("store {} at {}", store.info.label, store.info.address),
            store.state(),
            "",
        );
    }
    for node in report.members().filter(|_| stores.is_empty()) {
        let what = format!("connection to {} in {}", node.node.name, node.node.region);
        match dial(&node.node.addr).await {
            Ok(took) => {
                findings.add(Severity::Ok, what, format!("{:.1} ms", took.as_secs_f64() * 1e3), advice)
            }
            Err(why) => findings.add(Severity::Warn, what, why, advice),
        }
    }
    // Catalogue time stands still between commits, so only a clock that is behind can be detected.
    let behind = status.catalogue_ms.saturating_sub(real::SystemClock.now_ms());
    let next = "correct the clock: `timedatectl set-ntp true`";
    if behind > SKEW_MS {
        findings.add(Severity::Warn, "clock", format!("{} behind the cluster's", period(behind)), next);
    } else {
        findings.add(Severity::Ok, "clock", "not behind the cluster's", next);
    }
    if !stores.is_empty() && !problems.is_empty() {
        return problems
            .iter()
            .for_each(|problem| findings.add(Severity::Warn, "cluster", &problem.text, &problem.next));
    }
    let codes: Vec<&str> = Code::ALL
        .into_iter()
        .filter(|code| report.found(*code).next().is_some())
        .map(|code| code.about().name)
        .collect();
    for finding in report.found(Code::JobFailed).chain(report.found(Code::RpoMissed)) {
        findings.add(Severity::Warn, "backup job", &finding.text, &finding.next);
    }
    if codes.is_empty() {
        findings.add(Severity::Ok, "cluster", "healthy", "");
    } else {
        findings.add(Severity::Warn, "cluster", codes.join(", "), "farshore cluster status");
    }
}

/// Checks the machine of a node.
async fn node(path: &Path, findings: &mut Findings) {
    let text = read_text(path).map_err(|e| e.to_string());
    let config = match text.and_then(|text| Config::parse(&text).map_err(|e| e.to_string())) {
        Ok(config) => config,
        Err(why) => {
            return findings.add(
                Severity::Error,
                format!("{}", path.display()),
                why,
                "see docs/reference/node-config.md",
            );
        }
    };
    findings.add(Severity::Ok, format!("{}", path.display()), "valid", "");
    match local_node::credentials(path, &config) {
        Ok(credentials) => certificate("certificate of the node", &credentials, findings),
        Err(error) => findings.add(
            Severity::Error,
            "certificate of the node",
            error.message,
            "`farshore node join CODE`",
        ),
    }
    let remote = local_node::read_store(path).ok().flatten();
    let (dir, offered) = (&config.data_dir, Bytes(config.capacity));
    let next = "mount the right disk, or set `data_dir` and `capacity` in node.toml";
    match rustix::fs::statvfs(dir) {
        Ok(space) => {
            let (free, all) = (space.f_bavail * space.f_frsize, space.f_blocks * space.f_frsize);
            let found = format!("{} of {} free, capacity {offered}", Bytes(free), Bytes(all));
            let severity =
                if config.capacity > all && remote.is_none() { Severity::Warn } else { Severity::Ok };
            findings.add(severity, format!("disk of {}", dir.display()), found, next);
        }
        Err(error) => {
            findings.add(Severity::Warn, format!("disk of {}", dir.display()), error.to_string(), next)
        }
    }
    if let Some(remote) = &remote {
        // Only a warning: the service may have credentials that this shell lacks.
        let next =
            "check `[store]` in node.toml, the bucket's server, and the credentials of the node's service";
        let list = async { BucketDisk::connect(remote, &Environment::of_process()).await?.list("").await };
        let kind = if config.bucket.is_some() { "bucket" } else { "store" };
        match list.await {
            Ok(_) => findings.add(Severity::Ok, "storage", format!("{kind} {remote} answers"), ""),
            Err(error) => findings.add(Severity::Warn, "storage", error.to_string(), next),
        }
    }
    let advertised = config.advertise.as_deref().unwrap_or(&config.listen);
    match dial(advertised).await {
        Ok(_) => findings.add(Severity::Ok, format!("address {advertised}"), "answers", ""),
        Err(why) => findings.add(
            Severity::Warn,
            format!("address {advertised}"),
            why,
            "start the node, or correct `advertise` in node.toml",
        ),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("doctor");
    }
}
