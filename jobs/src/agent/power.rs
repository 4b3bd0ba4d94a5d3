//! Whether this machine runs on its battery, by the kernel's power supply class.

use std::path::{Path, PathBuf};

pub(super) fn is_on_battery() -> bool {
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
