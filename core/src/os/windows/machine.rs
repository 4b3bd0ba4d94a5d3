//! What the system says about this machine and its user.

use super::win32::{from_wide, wide};
use std::ffi::OsString;
use std::ptr::null_mut;
use std::{env, io};
use windows_sys::Win32::System::Power::{GetSystemPowerStatus, SYSTEM_POWER_STATUS};
use windows_sys::Win32::System::Registry::{HKEY_LOCAL_MACHINE, RRF_RT_REG_SZ, RegGetValueW};
use windows_sys::Win32::System::SystemInformation::{ComputerNamePhysicalDnsHostname, GetComputerNameExW};

/// This part of the profile does not roam. The keys and the jobs belong to one machine.
pub const CONFIG_HOME: &str = r"AppData\Local";
pub const DATA_HOME: &str = CONFIG_HOME;
pub const STATE_HOME: &str = CONFIG_HOME;
pub const CACHE_HOME: &str = r"AppData\Local\cache";

const TEXT_UNITS_MAX: usize = 256;

pub fn large_temp_dir() -> OsString {
    env::temp_dir().into()
}

pub fn host_name() -> String {
    let mut name = [0; TEXT_UNITS_MAX];
    // SAFETY: the buffer has the given length.
    unsafe {
        GetComputerNameExW(ComputerNamePhysicalDnsHostname, name.as_mut_ptr(), &mut (TEXT_UNITS_MAX as u32))
    };
    from_wide(&name).to_string_lossy().into()
}

pub fn release() -> String {
    format!(
        "Windows build {}",
        read_registry(r"SOFTWARE\Microsoft\Windows NT\CurrentVersion", "CurrentBuildNumber")
    )
}

pub fn user_name() -> String {
    env::var("USERNAME").unwrap_or_default()
}

pub fn user_id() -> u32 {
    0
}

pub fn group_id() -> u32 {
    0
}

pub fn is_root() -> bool {
    false
}

pub fn machine_id() -> String {
    read_registry(r"SOFTWARE\Microsoft\Cryptography", "MachineGuid")
}

/// A new host name needs a restart here, so this could never show a rename.
pub fn boot_id() -> String {
    String::new()
}

/// A volume that is mounted in a folder is a junction, and so is never entered.
pub fn mount_table() -> io::Result<Vec<u8>> {
    Ok(Vec::new())
}

pub fn is_on_battery() -> bool {
    let mut status = SYSTEM_POWER_STATUS::default();
    // SAFETY: the call only fills in the structure.
    unsafe { GetSystemPowerStatus(&mut status) != 0 && status.ACLineStatus == 0 }
}

/// Empty if there is no such text.
fn read_registry(key: &str, name: &str) -> String {
    let mut text = [0; TEXT_UNITS_MAX];
    let mut size = size_of_val(&text) as u32;
    let buffer = text.as_mut_ptr().cast();
    // SAFETY: the names end with a NUL, and the buffer has the given size.
    let error = unsafe {
        RegGetValueW(
            HKEY_LOCAL_MACHINE,
            wide(key).as_ptr(),
            wide(name).as_ptr(),
            RRF_RT_REG_SZ,
            null_mut(),
            buffer,
            &mut size,
        )
    };
    if error == 0 { from_wide(&text).to_string_lossy().into() } else { String::new() }
}
