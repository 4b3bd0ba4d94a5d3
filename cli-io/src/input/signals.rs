//! Signal handling. SIGTERM and SIGINT stop a command cleanly. So does SIGHUP, except in a node or
//! an agent, and under `nohup`. SIGUSR1 prints progress.

use crate::exit::{self, Exit};
use crate::output::progress::Meter;
use farshore_core::os::{self, Signal, SignalKind};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Runs work until it finishes or a stop signal cancels it. Cancelling is safe, because partial
/// work is never committed.
pub async fn interruptible<T>(
    work: impl Future<Output = farshore_client::error::Result<T>>,
) -> Result<T, Exit> {
    tokio::select! {
        biased;
        _ = stop_signal() => Err(Exit::code(exit::INTERRUPTED, "interrupted; what was already stored or restored is kept")),
        result = work => Ok(result?),
    }
}

/// How long a command has to start handling a SIGHUP before it is cancelled.
const HANDLER_GRACE: Duration = Duration::from_millis(200);

/// How often a meter is updated while its work reports no events.
const METER_TICK: Duration = Duration::from_millis(500);

static HANGUP_STOPS: AtomicBool = AtomicBool::new(false);

/// Set once the command has received a stop signal and is cleaning up.
static STOPPING: AtomicBool = AtomicBool::new(false);

/// Installs a handler for a signal, which replaces its default action for good.
pub fn listen(kind: SignalKind) -> Result<Signal, Exit> {
    os::listen(kind).map_err(|e| Exit::failure(format!("cannot listen for signals: {e}")))
}

/// Returns when the process is asked to stop.
pub async fn stop_signal() -> Result<(), Exit> {
    let mut term = listen(SignalKind::Terminate)?;
    let mut int = listen(SignalKind::Interrupt)?;
    let mut hangup = HANGUP_STOPS.load(Ordering::Relaxed).then(|| listen(SignalKind::Hangup)).transpose()?;
    tokio::select! {
        biased;
        _ = term.recv() => {}
        _ = int.recv() => {}
        Some(()) = async { hangup.as_mut()?.recv().await } => {}
    }
    STOPPING.store(true, Ordering::Relaxed);
    Ok(())
}

/// Runs a command that SIGHUP interrupts. A service keeps running.
pub async fn with_hangup(
    is_service: bool,
    command: impl Future<Output = Result<u8, Exit>>,
) -> Result<u8, Exit> {
    if os::is_hangup_ignored() {
        return command.await;
    }
    let mut hangup = listen(SignalKind::Hangup)?;
    HANGUP_STOPS.store(!is_service, Ordering::Relaxed);
    let unhandled = async {
        hangup.recv().await;
        tokio::time::sleep(HANDLER_GRACE).await;
        if is_service || STOPPING.load(Ordering::Relaxed) {
            std::future::pending().await
        }
    };
    tokio::select! {
        biased;
        result = command => result,
        () = unhandled => Err(Exit::code(exit::INTERRUPTED, "interrupted by SIGHUP")),
    }
}

/// Listens for SIGUSR1, which requests a progress line. Without a handler it would end the process.
pub fn listen_for_status_request() -> Result<Signal, Exit> {
    listen(SignalKind::Status)
}

/// Like [`interruptible`], but also keeps the meter up to date and answers SIGUSR1.
pub async fn run_with_progress<T>(
    meter: &Meter,
    work: impl Future<Output = farshore_client::Result<T>>,
) -> Result<T, Exit> {
    let mut requests = listen_for_status_request()?;
    let mut ticks = tokio::time::interval(METER_TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut work = pin!(interruptible(work));
    let done = loop {
        tokio::select! {
            biased;
            Some(()) = requests.recv() => meter.print_status(),
            done = &mut work => break done,
            _ = ticks.tick() => meter.tick(),
        }
    };
    meter.finish();
    done
}
