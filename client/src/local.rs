//! The local machine's files and settings: the profile, host name, user name and UTC offset.
#![expect(
    clippy::disallowed_methods,
    reason = "this module is the interface to the user's local files and environment"
)]

use crate::error::{Error, Result};
use crate::time_zone::time_zone;
use farshore_core::host::Host;
use farshore_core::host::real::{self, LocalNet};
use farshore_core::limits::TEXT_FILE_BYTES_MAX;
use farshore_core::os;
use farshore_core::text::decode_string;
use farshore_core::units::Bytes;
use farshore_proto::profile::{Profile, up_dir};
use farshore_proto::proxy::ProxyNet;
use jiff::Timestamp;
use jiff::tz::reset_system_time_zone_cache;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Reads a profile, which `farshore dev` and `farshore cluster init` write.
pub fn profile(path: &Path) -> Result<Profile> {
    Ok(profile_and_host(path)?.0)
}

/// Like [`profile`], with the host to connect from. If `farshore up` wrote the profile and runs on
/// this machine, that host transfers shards without TLS and TCP.
pub fn profile_and_host(path: &Path) -> Result<(Profile, Host)> {
    let text = read_text(path);
    let text = text.map_err(|e| match e.kind() {
        io::ErrorKind::InvalidData => Error::Credential(format!("{}: {e}", path.display())),
        _ => Error::local(format!("cannot read profile {}", path.display()), e),
    })?;
    let profile = Profile::parse(&text).map_err(|e| Error::Credential(format!("{}: {e}", path.display())))?;
    let host = match up_dir(&text) {
        Some(dir) => Host { net: Arc::new(LocalNet::new(&dir, [])), ..real::client_host() },
        None => host_with_proxy()?,
    };
    Ok((profile, host))
}

/// The host of a client, which connects through the HTTP proxy in `FARSHORE_PROXY` if that is set. The usual
/// variables do not count, because they are often set for buckets or package managers.
pub fn host_with_proxy() -> Result<Host> {
    let host = real::client_host();
    let Some(url) = std::env::var_os("FARSHORE_PROXY").filter(|url| !url.is_empty()) else { return Ok(host) };
    let proxy = url.to_str().and_then(|url| ProxyNet::new(host.net.clone(), url));
    let invalid = || Error::Invalid("FARSHORE_PROXY must be http://[USER:PASSWORD@]HOST:PORT".into());
    Ok(Host { net: Arc::new(proxy.ok_or_else(invalid)?), ..host })
}

/// Reads a file that a person wrote, in any form that [`farshore_core::text`] accepts.
pub fn read_text(path: &Path) -> io::Result<String> {
    let bytes = read_bounded(File::open(path)?, TEXT_FILE_BYTES_MAX)?;
    decode_string(&bytes).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

/// Reads to the end, and fails rather than read more than `limit` bytes.
pub fn read_bounded(source: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    // An empty buffer would grow from 32 bytes, with a system call for each step.
    let mut bytes = Vec::with_capacity(8 << 10);
    if source.take(limit.saturating_add(1)).read_to_end(&mut bytes)? as u64 > limit {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it is larger than {}", Bytes(limit)),
        ));
    }
    Ok(bytes)
}

/// Returns this machine's host name.
pub fn host_name() -> String {
    os::host_name()
}

/// Returns the current user's name.
pub fn user_name() -> String {
    os::user_name()
}

/// Splits `~/REST` or `~USER/REST` into that home directory and `/REST`. `None` for any other text,
/// such as the name of an editor's temporary file. The directory is `None` if this user has none.
pub fn split_home(text: &[u8]) -> Option<(Option<PathBuf>, &[u8])> {
    let text = text.strip_prefix(b"~")?;
    let (user, rest) = text.split_at(text.iter().position(|byte| *byte == b'/')?);
    if user.is_empty() {
        return Some((std::env::home_dir().filter(|home| home.is_absolute()), rest));
    }
    let accounts = std::fs::read("/etc/passwd").ok()?;
    let home = accounts.split(|byte| *byte == b'\n').find_map(|line| {
        let mut fields = line.split(|byte| *byte == b':');
        fields.next().filter(|name| *name == user).and(fields.nth(4))
    });
    Some((Some(os::from_bytes(home?).into()), rest))
}

/// Returns the local time zone's UTC offset at an instant, in minutes. An unknown zone counts as
/// UTC. Retention counts days in the zone where a snapshot was made.
pub fn utc_offset_min(unix_ms: u64) -> Option<i16> {
    i16::try_from(utc_offset_secs((unix_ms / 1_000) as i64)? / 60).ok()
}

/// Like [`utc_offset_min`], in seconds. Also accepts instants before 1970.
pub fn utc_offset_secs(unix_secs: i64) -> Option<i64> {
    // jiff caches the system zone for minutes, but an agent must follow a change at once.
    reset_system_time_zone_cache();
    // Instants outside jiff's range, the years -9999 to 9999, get the offset at its nearer end.
    let secs = unix_secs.clamp(Timestamp::MIN.as_second(), Timestamp::MAX.as_second());
    let offset = time_zone().to_offset(Timestamp::from_second(secs).ok()?);
    Some(offset.seconds().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A long-running agent must follow a change of time zone.
    #[test]
    #[expect(unsafe_code, reason = "only the environment can say that the zone has changed")]
    fn a_zone_that_changes_holds_at_once() {
        if std::env::var("TZ").as_deref() != Ok("UTC-2") {
            // The environment is shared by all threads, so run this test in its own process.
            let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
            alone.args(["--exact", "local::tests::a_zone_that_changes_holds_at_once"]).env("TZ", "UTC-2");
            let said = String::from_utf8(alone.output().unwrap().stdout).unwrap();
            assert!(said.contains("1 passed"), "{said}");
            return;
        }
        assert_eq!(utc_offset_min(0), Some(120));
        // SAFETY: no other thread of this process reads the environment.
        unsafe { std::env::set_var("TZ", "UTC+5") };
        assert_eq!(utc_offset_min(0), Some(-300));
        // SAFETY: as above.
        unsafe { std::env::set_var("TZ", "\"UTC-3\"") };
        assert_eq!(utc_offset_min(0), Some(180));
    }
}
