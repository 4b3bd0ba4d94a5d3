//! `farshore doctor`: checks this machine's configuration, certificates, disk, clock and
//! connectivity, and gives advice for each problem.

mod probe;

use crate::args::{DoctorArgs, Global};
use crate::exit::{self, Exit};
use crate::input::profile::{connect, read_profile};
use crate::jobs::assessment::Assessment;
use crate::monitor::report::json::{Status, severities};
use crate::output::json;
use crate::output::text::period;
use farshore_bucket::environment::Environment;
use farshore_client::local::{host_with_proxy, read_text};
use farshore_core::host::{Disk, WallClock, real};
use farshore_core::limits::CERTIFICATE_WARNING_DAYS;
use farshore_core::os;
use farshore_core::units::{Bytes, rfc3339};
use farshore_core::waits::Wait;
use farshore_node::config::Config;
use farshore_node::disk::bucket::BucketDisk;
use farshore_proto::profile::Profile;
use farshore_proto::tls::{Credentials, Expect, Tls, days_left};
use farshore_sdk::ErrorKind;
use farshore_sdk::health::checks::SKEW_MS;
use farshore_sdk::health::groups::grouped;
use farshore_sdk::health::jobs::is_failure;
use farshore_sdk::health::{Code, Finding, Severity, Subject, report};
use farshore_sdk::provision::local_node;
use farshore_sdk::{files, local_cluster};
use schemars::JsonSchema;
use serde::Serialize;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for a connection and its handshake.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The output of `farshore doctor --json`: one line for each check.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    Finding {
        /// The result of the check.
        #[schemars(extend("enum" = severities()))]
        severity: &'static str,
        /// The health code; null for a check that passed, and for the verdict.
        code: Option<&'static str>,
        /// What was checked.
        what: String,
        /// What was found.
        found: String,
        /// What to do if the result is not `ok`.
        next: String,
    },
}

impl Output {
    fn print(&self, global: &Global) {
        if global.json {
            return json::print(self);
        }
        let Output::Finding { severity, code, what, found, next } = self;
        let code = if crate::input::profile::is_plain(global) { None } else { *code };
        println!(
            "{severity:<6} {what}: {found}{}",
            code.map(|code| format!(" ({code})")).unwrap_or_default()
        );
        if !next.is_empty() {
            println!("       next: {next}");
        }
    }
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
enum Check {
    Passed {
        what: String,
        found: String,
    },
    /// A problem of this machine, which only `doctor` looks for.
    Failed(Finding),
    /// A problem that `status` reports too.
    Reported(Finding),
    Verdict(Severity, String),
}

impl Check {
    fn output(&self) -> Output {
        let (severity, finding, what, found) = match self {
            Check::Passed { what, found } => (Severity::Ok, None, what.clone(), found),
            Check::Verdict(severity, verdict) => (*severity, None, "verdict".into(), verdict),
            Check::Failed(finding) => {
                (finding.severity(), Some(finding), finding.subject.to_string(), &finding.text)
            }
            Check::Reported(finding) => {
                let what = match finding.code {
                    Code::StoresShared => "stores",
                    _ if finding.is_of_job() || matches!(finding.subject, Subject::Local(_)) => "backup job",
                    _ => "cluster",
                };
                (finding.severity(), Some(finding), what.into(), &finding.text)
            }
        };
        let (code, next) = finding.map(|finding| (finding.code.about().name, finding.next.clone())).unzip();
        Output::Finding {
            severity: severity.word(),
            code,
            what,
            found: found.clone(),
            next: next.unwrap_or_default(),
        }
    }
}

#[derive(Default)]
struct Checks(Vec<Check>);

impl Checks {
    fn pass(&mut self, what: impl Into<String>, found: impl Into<String>) {
        self.0.push(Check::Passed { what: what.into(), found: found.into() });
    }

    fn fail(&mut self, code: Code, what: impl Into<String>, found: impl Into<String>, next: &str) {
        self.0.push(Check::Failed(Finding::new(code, found, next).about(Subject::Local(what.into()))));
    }
}

/// `farshore doctor`.
pub async fn run(args: DoctorArgs, global: &Global) -> Result<u8, Exit> {
    if let Some(stores) = &args.probe {
        return probe::run(stores, global).await;
    }
    let wait = Wait::for_stores();
    let mut checks = Checks::default();
    if let Some(path) = &args.config {
        node(path, &mut checks).await;
    }
    match read_profile(global) {
        Ok(profile) => {
            certificate("certificate of the profile", &profile.credentials(), &mut checks);
            cluster(&profile, global, &mut checks).await;
        }
        Err(error) if args.config.is_none() => {
            checks.fail(
                Code::ConfigInvalid,
                "profile",
                error.message,
                "`farshore setup`, `farshore join CODE`, or set FARSHORE_PROFILE",
            );
        }
        Err(_) => {}
    }
    let lines: Vec<Output> = checks.0.iter().map(Check::output).collect();
    if let Some(file) = &args.bundle {
        bundle(file, &args, &lines, global).await?;
    }
    drop(wait);
    lines.iter().for_each(|line| line.print(global));
    // As with `status`, the state of the data does not decide the exit code.
    match checks
        .0
        .iter()
        .any(|check| matches!(check, Check::Failed(finding) if finding.severity() == Severity::Error))
    {
        true => Err(Exit::failure("some checks failed; see the advice for each")),
        false => Ok(exit::OK),
    }
}

/// Writes a support bundle. It contains only the parts listed here, none of which is secret.
async fn bundle(file: &Path, args: &DoctorArgs, lines: &[Output], global: &Global) -> Result<(), Exit> {
    let found = lines.iter().map(|Output::Finding { severity, what, found, .. }| BundleFinding {
        severity,
        what,
        found,
    });
    let mut bundle = Bundle {
        farshore: env!("CARGO_PKG_VERSION"),
        time: rfc3339(real::SystemClock.now_ms()),
        system: os::release(),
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
                failed: known.job.failed.map(|failed| failed.code).filter(|code| is_failure((*code).into())),
            });
            bundle.jobs = Some(jobs.collect());
        }
    }
    if let Some(config) = &args.config {
        // A valid configuration names credentials only by path. Any other file, comments and the targets
        // of notifications could contain secrets.
        let text = read_text(config).unwrap_or_default();
        if farshore_node::config::Config::parse(&text).is_ok() {
            let mut table = toml::from_str::<toml::Table>(&text).unwrap_or_default();
            table.remove("notify");
            bundle.node = Some(table.to_string());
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

fn certificate(what: &str, credentials: &Credentials, checks: &mut Checks) {
    let next = "`farshore cluster renew` where the CA key is, or invite this machine again";
    match days_left(credentials, real::SystemClock.now_ms()) {
        Ok(Some(days)) if days >= CERTIFICATE_WARNING_DAYS => {
            checks.pass(what, format!("valid for {days} days"))
        }
        Ok(Some(days)) => {
            checks.fail(Code::CertificateExpiring, what, format!("expires in {days} days"), next)
        }
        Ok(None) => checks.fail(
            Code::ConfigInvalid,
            what,
            "not valid now: it has expired, or this machine's clock is wrong",
            next,
        ),
        Err(error) => checks.fail(Code::ConfigInvalid, what, error.to_string(), next),
    }
}

/// Connects to a node, completes the TLS handshake, and returns how long that took.
async fn dial(addr: &str, credentials: &Credentials, expect: Expect) -> Result<Duration, String> {
    let began = Instant::now();
    let host = host_with_proxy().map_err(|e| e.to_string())?;
    let tls = Tls::new(credentials, host.clock.clone()).map_err(|e| e.to_string())?;
    let handshake = async {
        let stream = host.net.dial(addr).await.map_err(|e| e.to_string())?;
        tls.connect(stream, expect).await.map_err(|e| format!("the port is open, but: {e}"))
    };
    let late = |_| format!("no answer within {} s", TIMEOUT.as_secs());
    tokio::time::timeout(TIMEOUT, handshake).await.map_err(late)?.map(|_| began.elapsed())
}

async fn cluster(profile: &Profile, global: &Global, checks: &mut Checks) {
    let advice = Code::NodeUnreachable.advice();
    let client = match connect(global).await {
        Ok(client) => client,
        // The message names the stores or the command, and the ports are the cluster's own business.
        Err(error) if local_cluster::is_off(global.profile()) => {
            return checks.fail(Code::ClusterUnreachable, "cluster", error.message, "");
        }
        Err(error) => {
            for addr in &profile.endpoints {
                match dial(addr, &profile.credentials(), Expect::AnyNode).await {
                    Ok(took) => checks.pass(format!("port {addr}"), format!("open, {} ms", took.as_millis())),
                    Err(why) => checks.fail(Code::ClusterUnreachable, format!("port {addr}"), why, advice),
                }
            }
            let next = match error.kind() {
                ErrorKind::Refused | ErrorKind::WrongCredential => "ask an operator for a new invitation",
                _ => "start the nodes with `farshore node run`",
            };
            return checks.fail(Code::ClusterUnreachable, "cluster", error.message, next);
        }
    };
    let Assessment { report, severity, verdict, findings, .. } = match Assessment::load(&client, global).await
    {
        Ok(all) => all,
        Err(error) => {
            return checks.fail(
                Code::ClusterUnreachable,
                "cluster",
                error.message,
                "ask an administrator for a role: `farshore cluster grant`",
            );
        }
    };
    let stores = report.stores();
    for store in &stores {
        if findings.iter().all(|finding| finding.subject != Subject::Store(store.info.label.clone())) {
            checks.pass(format!("store {} at {}", store.info.label, store.info.address), store.state());
        }
    }
    if stores.is_empty() {
        for node in report.members() {
            let what = format!("connection to {} in {}", node.node.name, node.node.region);
            match dial(&node.node.addr, &profile.credentials(), Expect::Node(node.node.id)).await {
                Ok(took) => checks.pass(what, format!("{:.1} ms", took.as_secs_f64() * 1e3)),
                Err(why) => checks.fail(Code::NodeUnreachable, what, why, advice),
            }
        }
    }
    // Catalogue time stands still between commits, so only a clock that is behind can be detected.
    match report.status().catalogue_ms.saturating_sub(real::SystemClock.now_ms()) {
        ..=SKEW_MS => checks.pass("clock", "not behind the cluster's"),
        behind => {
            let next = "correct the clock; on Linux: `timedatectl set-ntp true`";
            checks.fail(Code::ClockSkew, "clock", format!("{} behind the cluster's", period(behind)), next)
        }
    }
    if report.problems().is_empty() {
        checks.pass("cluster", "healthy");
    }
    checks.0.extend(
        grouped(&findings).into_iter().map(Check::Reported).chain([Check::Verdict(severity, verdict)]),
    );
}

/// Checks the machine of a node.
async fn node(path: &Path, checks: &mut Checks) {
    let text = read_text(path).map_err(|e| e.to_string());
    let name = path.display().to_string();
    let config = match text.and_then(|text| Config::parse(&text).map_err(|e| e.to_string())) {
        Ok(config) => config,
        Err(why) => return checks.fail(Code::ConfigInvalid, name, why, "see docs/reference/node-config.md"),
    };
    checks.pass(name, "valid");
    let credentials = local_node::credentials(path, &config);
    match &credentials {
        Ok(credentials) => certificate("certificate of the node", credentials, checks),
        Err(error) => checks.fail(
            Code::ConfigInvalid,
            "certificate of the node",
            &error.message,
            "`farshore node join CODE`",
        ),
    }
    let remote = &config.store;
    let disk = format!("disk of {}", config.data_dir.display());
    let offered = Bytes(config.capacity);
    let next = "mount the right disk, or set `data_dir` and `capacity` in node.toml";
    match os::disk_space(&config.data_dir) {
        Ok(os::DiskSpace { free, total: all, .. }) => {
            let found = format!("{} of {} free, capacity {offered}", Bytes(free), Bytes(all));
            match config.capacity > all && remote.is_none() {
                true => checks.fail(Code::NodeFull, disk, found, next),
                false => checks.pass(disk, found),
            }
        }
        Err(error) => checks.fail(Code::StoreDown, disk, error.to_string(), next),
    }
    if let Some(remote) = &remote {
        // Only a warning: the service may have credentials that this shell lacks.
        let next =
            "check `[store]` in node.toml, the bucket's server, and the credentials of the node's service";
        let list = async { BucketDisk::connect(remote, &Environment::of_process()).await?.list("").await };
        let kind = if remote.bucket().is_some() { "bucket" } else { "store" };
        match list.await {
            Ok(_) => checks.pass("storage", format!("{kind} {remote} answers")),
            Err(error) => checks.fail(Code::StoreDown, "storage", error.to_string(), next),
        }
    }
    let advertised = config.advertise.as_deref().unwrap_or(&config.listen);
    let Ok(credentials) = credentials else { return };
    match dial(advertised, &credentials, Expect::AnyNode).await {
        Ok(_) => checks.pass(format!("address {advertised}"), "answers"),
        Err(why) => checks.fail(
            Code::NodeUnreachable,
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
