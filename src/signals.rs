//! What signals do. SIGTERM and SIGINT stop a command cleanly. So does SIGHUP, except in a node or
//! an agent, and under `nohup`.

use crate::exit::{self, Exit};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// How long a command has to show that it handles a hangup itself.
const HANDLER_GRACE: Duration = Duration::from_millis(200);

static HANGUP_STOPS: AtomicBool = AtomicBool::new(false);
/// The command has seen a signal to stop and is cleaning up.
static STOPPING: AtomicBool = AtomicBool::new(false);

/// Starts listening for a signal, which no longer ends the process from then on.
pub fn listen(kind: SignalKind) -> Result<Signal, Exit> {
    signal(kind).map_err(|e| Exit::failure(format!("cannot listen for signals: {e}")))
}

/// Returns when the process is asked to stop.
pub async fn stop_signal() -> Result<(), Exit> {
    let (mut term, mut int) = (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
    let mut hangup =
        HANGUP_STOPS.load(Ordering::Relaxed).then(|| listen(SignalKind::hangup())).transpose()?;
    tokio::select! {
        biased;
        _ = term.recv() => {}
        _ = int.recv() => {}
        Some(()) = async { hangup.as_mut()?.recv().await } => {}
    }
    STOPPING.store(true, Ordering::Relaxed);
    Ok(())
}

/// Runs a command with SIGHUP handled. A service outlives it.
pub async fn with_hangup(
    is_service: bool,
    command: impl Future<Output = Result<u8, Exit>>,
) -> Result<u8, Exit> {
    if is_hangup_ignored() {
        return command.await;
    }
    let mut hangup = listen(SignalKind::hangup())?;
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

/// Whether the parent process, such as `nohup`, has set SIGHUP to be ignored.
fn is_hangup_ignored() -> bool {
    let mut action = std::mem::MaybeUninit::<libc::sigaction>::zeroed();
    #[expect(unsafe_code, reason = "there is no safe way to ask for a signal's disposition")]
    // SAFETY: without a new action the call only fills in `action`, and zeros are a valid one.
    unsafe {
        libc::sigaction(libc::SIGHUP, std::ptr::null(), action.as_mut_ptr());
        action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}
