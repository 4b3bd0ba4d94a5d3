//! The password of the console's service. It is random, so a fast hash protects it.

use crate::exit::Exit;
use base64::prelude::{BASE64_STANDARD, Engine};
use farshore_core::host::random;
use farshore_core::host::real::OsEntropy;
use farshore_core::id::hex;
use farshore_sdk::{files, home};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// How long no password is checked after a wrong one.
const PAUSE: Duration = Duration::from_secs(1);

/// Slows guessing down. A right password waits too, or a quick answer would give it away.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    pub(crate) async fn check(&self, is_right: impl FnOnce() -> bool) -> bool {
        let mut paused_until = self.0.lock().await;
        if let Some(end) = *paused_until {
            sleep_until(end).await;
        }
        *paused_until = (!is_right()).then(|| Instant::now() + PAUSE);
        paused_until.is_none()
    }
}

fn path() -> Result<PathBuf, Exit> {
    Ok(home::secrets_dir()?.join("console.login"))
}

/// Returns a new password, and saves only its hash.
pub(crate) fn renew() -> Result<String, Exit> {
    let password = hex(&random::<16>(&OsEntropy));
    files::make_dir(&home::secrets_dir()?)?;
    files::write(&path()?, &blake3::hash(password.as_bytes()).to_hex(), true)?;
    Ok(password)
}

pub(crate) fn remove() -> Result<(), Exit> {
    let path = path()?;
    match fs_err::remove_file(&path) {
        Err(why) if why.kind() != ErrorKind::NotFound => Err(Exit::failure(why)),
        _ => Ok(()),
    }
}

/// Whether an `Authorization` header has the present password, with any user name.
pub(crate) fn is_valid(header: &[u8]) -> bool {
    let saved = || blake3::Hash::from_hex(files::read(&path().ok()?).ok()?.trim()).ok();
    let given = || {
        let pair = BASE64_STANDARD.decode(header.strip_prefix(b"Basic ")?).ok()?;
        Some(blake3::hash(pair.splitn(2, |byte| *byte == b':').nth(1)?.trim_ascii()))
    };
    // These hashes compare in constant time.
    given().is_some_and(|given| saved() == Some(given))
}

#[tokio::test(start_paused = true)]
async fn only_wrong_passwords_cost_time() {
    let throttle = Throttle::default();
    let began = Instant::now();
    for (is_right, seconds) in [(true, 0), (false, 9)] {
        futures_util::future::join_all((0..10).map(|_| throttle.check(|| is_right))).await;
        assert_eq!(began.elapsed().as_secs(), seconds);
    }
}
