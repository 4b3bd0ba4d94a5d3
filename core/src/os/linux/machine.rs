//! What the system says about this machine and its user.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The default of `XDG_CONFIG_HOME`, below the home directory.
pub const CONFIG_HOME: &str = ".config";
/// The same for `XDG_DATA_HOME`.
pub const DATA_HOME: &str = ".local/share";
/// The same for `XDG_STATE_HOME`.
pub const STATE_HOME: &str = ".local/state";
/// The same for `XDG_CACHE_HOME`.
pub const CACHE_HOME: &str = ".cache";

/// Where large temporary files go by default. `/tmp` is often in memory.
pub fn large_temp_dir() -> OsString {
    "/var/tmp".into()
}

/// The host name.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The release of the system.
pub fn release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// The name of this user.
pub fn user_name() -> String {
    env::var("USER").or_else(|_| env::var("LOGNAME")).unwrap_or_else(|_| "root".into())
}

/// The `uid` of the files that this process creates.
pub fn user_id() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Their `gid`.
pub fn group_id() -> u32 {
    rustix::process::getegid().as_raw()
}

/// Whether this process may give files to other users.
pub fn is_root() -> bool {
    user_id() == 0
}

/// Names this installation of the system. Empty if that is unknown.
pub fn machine_id() -> String {
    fs::read_to_string("/etc/machine-id").unwrap_or_default().trim().into()
}

/// Changes with each boot. Empty if that is unknown.
pub fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().into()
}

/// The mounts, in the format of `mountinfo`.
pub fn mount_table() -> io::Result<Vec<u8>> {
    fs::read("/proc/self/mountinfo")
}

/// Whether this machine runs on its battery.
pub fn is_on_battery() -> bool {
    is_on_battery_in(Path::new("/sys/class/power_supply"))
}

/// A machine that reports no supplies is on mains. A mouse's battery has the scope `Device`.
fn is_on_battery_in(class: &Path) -> bool {
    let read = |supply: &PathBuf, name: &str| {
        std::fs::read_to_string(supply.join(name)).unwrap_or_default().trim().to_owned()
    };
    let supplies = class.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let own = supplies.filter(|supply| read(supply, "scope") != "Device");
    let (batteries, sources): (Vec<_>, Vec<_>) = own.partition(|supply| read(supply, "type") == "Battery");
    batteries.iter().any(|battery| read(battery, "status") == "Discharging")
        && sources.iter().all(|source| matches!(&*read(source, "online"), "" | "0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_machines_own_battery_counts() {
        let class = tempfile::tempdir().unwrap();
        let add = |name: &str, files: &[(&str, &str)]| {
            std::fs::create_dir_all(class.path().join(name)).unwrap();
            files.iter().for_each(|(file, text)| {
                std::fs::write(class.path().join(name).join(file), format!("{text}\n")).unwrap()
            });
            is_on_battery_in(class.path())
        };
        assert!(!add("mouse", &[("type", "Battery"), ("scope", "Device"), ("status", "Discharging")]));
        assert!(add("BAT0", &[("type", "Battery"), ("status", "Discharging")]));
        assert!(add("AC", &[("type", "Mains"), ("online", "0")]));
        assert!(!add("AC", &[("online", "1")]));
    }
}
