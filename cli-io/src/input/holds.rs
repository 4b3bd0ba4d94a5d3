//! Keeps the clusters that this process has started on demand running until it ends.

use crate::exit::Exit;
use farshore_bucket::environment::Environment;
use farshore_sdk::on_demand::{self, Hold, Starter};
use farshore_sdk::spawn;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::Mutex;

/// A longer start is announced on a terminal.
const START_SILENT_MAX: Duration = Duration::from_secs(4);

static HELD: Mutex<BTreeMap<PathBuf, Hold>> = Mutex::const_new(BTreeMap::new());

/// Starts the cluster if necessary. A job passes its own variables.
pub(crate) async fn hold(dir: &Path, env: Option<&Environment>) -> Result<(), Exit> {
    let mut held = HELD.lock().await;
    if held.contains_key(dir) {
        return Ok(());
    }
    let starter =
        Starter { program: spawn::program()?, env: env.cloned().unwrap_or_else(Environment::of_process) };
    let mut starting = pin!(on_demand::hold(dir.into(), starter));
    let hold = match tokio::time::timeout(START_SILENT_MAX, &mut starting).await {
        Ok(hold) => hold,
        Err(_) => {
            if io::stderr().is_terminal() {
                eprintln!("Waiting for the stores...");
            }
            starting.await
        }
    };
    held.extend(hold?.map(|hold| (dir.into(), hold)));
    Ok(())
}

/// Lets the cluster stop now, and returns whether it has.
pub async fn release(dir: &Path) -> bool {
    HELD.lock().await.remove(dir);
    on_demand::release(dir).await
}

/// Lets every cluster stop once it is idle.
pub async fn clear() {
    HELD.lock().await.clear();
}
