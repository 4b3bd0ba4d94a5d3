//! What this machine says of itself and keeps for us: the profile, the names of host and user, and how far local time is from
//! UTC.
#![expect(
    clippy::disallowed_methods,
    reason = "this file is the seam to the operator's own files and environment"
)]

use crate::error::{Error, Result};
use farshore_proto::profile::Profile;
use std::path::Path;

/// Reads a profile, which `farshore dev` and `farshore cluster init` write.
pub fn profile(path: &Path) -> Result<Profile> {
    let text = std::fs::read_to_string(path);
    let text = text.map_err(|e| Error::local(format!("cannot read profile {}", path.display()), e))?;
    Profile::parse(&text).map_err(|e| Error::Credential(format!("{}: {e}", path.display())))
}

/// Name of this host.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Who runs this.
pub fn user_name() -> String {
    std::env::var("USER").or_else(|_| std::env::var("LOGNAME")).unwrap_or_else(|_| "root".into())
}

/// Minutes that local time was ahead of UTC at this moment, by the system's own rules; `None` if it does not know. Retention
/// counts the days of the place where a snapshot was made.
pub fn utc_offset_min(unix_ms: u64) -> Option<i16> {
    let seconds = (unix_ms / 1_000).try_into().ok()?;
    let mut local = std::mem::MaybeUninit::<libc::tm>::zeroed();
    #[expect(unsafe_code, reason = "the standard library knows no time zones")]
    // SAFETY: all pointers are to values of this frame, zeros are a `tm`, and the result is read only if the second call has
    // filled it in.
    let offset_s = unsafe {
        // Looks which zone holds by now: the other call does so once in a process, and agents travel.
        libc::mktime(local.as_mut_ptr());
        if libc::localtime_r(&raw const seconds, local.as_mut_ptr()).is_null() {
            return None;
        }
        local.assume_init().tm_gmtoff
    };
    i16::try_from(offset_s / 60).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Schedules stayed in the zone in which their agent had started.
    #[test]
    #[expect(unsafe_code, reason = "only the environment can say that the zone has changed")]
    fn a_zone_that_changes_holds_at_once() {
        if std::env::var("TZ").as_deref() != Ok("UTC-2") {
            // The environment belongs to all threads, so this takes a process of its own.
            let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
            alone.args(["--exact", "local::tests::a_zone_that_changes_holds_at_once"]).env("TZ", "UTC-2");
            let said = String::from_utf8(alone.output().unwrap().stdout).unwrap();
            assert!(said.contains("1 passed"), "{said}");
            return;
        }
        assert_eq!(utc_offset_min(0), Some(120));
        // SAFETY: no other thread of this process looks at the environment.
        unsafe { std::env::set_var("TZ", "UTC+5") };
        assert_eq!(utc_offset_min(0), Some(-300));
    }
}
