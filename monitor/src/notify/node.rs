//! A node reports for its cluster. The leader reports everything, and each of the others only that it has no
//! quorum, so that a problem causes one message.

use super::cluster::{Jobs, View, within};
use super::target::Target;
use super::{DEFAULT_HOLD, Notifier, STARTUP_GRACE, STATE_FILE};
use crate::exit::Exit;
use crate::http::{Handler, own_handler};
use farshore_node::Node;
use farshore_sdk::files;
use farshore_sdk::files::parse_toml;
use farshore_sdk::health::{Code, Finding};
use futures_util::future::join_all;
use serde::Deserialize;
use std::path::Path;
use std::time::Duration;
use tokio::time::sleep;

/// How often the node looks at the cluster, and for new targets in its configuration.
const POLL: Duration = Duration::from_secs(15);

/// Reads the targets in a `node.toml`, or in another file with the key `notify`.
pub fn targets_in(config: &Path) -> Result<Vec<Target>, Exit> {
    #[derive(Deserialize)]
    struct Keys {
        #[serde(default)]
        notify: Vec<Target>,
    }
    let bad = |why: String| Exit::failure(format!("{}: {}", config.display(), why.trim()));
    Ok(parse_toml::<Keys>(&files::read(config)?).map_err(bad)?.notify)
}

/// Sends notifications to the targets in `config`, whenever it has any. Never returns.
pub async fn watch_node(node: &Node, config: &Path, data_dir: &Path) {
    sleep(STARTUP_GRACE).await;
    let read = || {
        targets_in(config).inspect_err(|exit| tracing::error!(error = %exit.message, "cannot notify")).ok()
    };
    loop {
        let Some(targets) = read().filter(|targets| !targets.is_empty()) else {
            sleep(POLL).await;
            continue;
        };
        let notifier = Notifier::open(targets.clone(), data_dir.join(STATE_FILE), DEFAULT_HOLD);
        let services = own_handler(node);
        let polls = async {
            while read().is_none_or(|now| now == targets) {
                poll(node, &services, &notifier).await;
                sleep(POLL).await;
            }
        };
        let recipients = notifier.targets();
        tokio::select! {
            biased;
            () = polls => {}
            _ = join_all(recipients.iter().map(|target| notifier.deliver(target))) => {}
        }
    }
}

async fn poll(node: &Node, services: &Handler, notifier: &Notifier) {
    let is_of_quorum = |found: &Finding| matches!(found.code, Code::NoQuorum | Code::ClusterUnreachable);
    if node.consensus().living_leader().is_some_and(|leader| leader != node.id()) {
        return notifier.update(|state, now| {
            state.hand_over(|found| !is_of_quorum(found));
            state.observe([], is_of_quorum, now);
        });
    }
    let report = within(POLL, async { Ok(services.report().await?) }).await;
    if let Some(report) = report.as_ref().ok().filter(|report| report.status().stale) {
        let found = report.problems().into_iter().filter(is_of_quorum);
        return notifier.update(|state, now| state.observe(found, is_of_quorum, now));
    }
    let jobs = match &report {
        Ok(_) => within(POLL, async { Ok(services.fleet().await?) }).await.ok(),
        Err(_) => None,
    };
    let view = View { report, jobs, scope: Jobs::All };
    notifier.update(|state, now| view.record(state, now));
}
