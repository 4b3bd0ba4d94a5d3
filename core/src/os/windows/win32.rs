//! Safe forms of the calls on files that the standard library lacks.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::windows::ffi::{OsStrExt, OsStringExt};
use std::os::windows::fs::OpenOptionsExt;
use std::os::windows::io::AsRawHandle;
use std::path::{Component, Path, PathBuf, Prefix};
use std::ptr::null_mut;
use windows_sys::Win32::Foundation::{ERROR_FILE_NOT_FOUND, INVALID_HANDLE_VALUE, MAX_PATH};
use windows_sys::Win32::Security::{DACL_SECURITY_INFORMATION, GetFileSecurityW, SetFileSecurityW};
use windows_sys::Win32::Storage::FileSystem::*;

/// File times count these units from 1601 on.
pub const TICKS_PER_SECOND: i64 = 10_000_000;
/// The seconds from 1601 to 1970.
pub const EPOCH_SECS: i64 = 11_644_473_600;

pub(super) fn check(result: i32) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// With a final NUL.
pub(super) fn wide(text: impl AsRef<OsStr>) -> Vec<u16> {
    text.as_ref().encode_wide().chain([0]).collect()
}

pub(super) fn from_wide(buffer: &[u16]) -> OsString {
    OsString::from_wide(buffer.split(|unit| *unit == 0).next().unwrap_or_default())
}

/// The form with `\\?\`, which may be long, and in which `CON` and `name.` are names like any other.
pub fn verbatim(path: &Path) -> io::Result<PathBuf> {
    let path = if path.is_absolute() { path.into() } else { std::path::absolute(path)? };
    let mut parts = path.components();
    let mut start = OsString::from(r"\\?\");
    let Some(Component::Prefix(prefix)) = parts.next() else { return Ok(path) };
    match prefix.kind() {
        Prefix::Disk(_) => start.push(prefix.as_os_str()),
        Prefix::UNC(server, share) => start.push(["UNC".as_ref(), server, share].join(r"\".as_ref())),
        _ => return Ok(path),
    }
    start.push(r"\");
    // As one piece, since a name such as `a:b` would be taken for another drive.
    Ok(Path::new(&start).join(parts.as_path()))
}

/// Opens a file or a directory for its attributes. No other program's share mode prevents that.
pub fn open_attributes(path: &Path, access: u32, follows: bool) -> io::Result<File> {
    let link = if follows { 0 } else { FILE_FLAG_OPEN_REPARSE_POINT };
    let flags = FILE_FLAG_BACKUP_SEMANTICS | link;
    File::options().access_mode(access | FILE_READ_ATTRIBUTES).custom_flags(flags).open(path)
}

/// The serial number of a file's volume, its index there, and its number of hard links.
pub fn identity(file: &File) -> io::Result<[u64; 3]> {
    let mut info = BY_HANDLE_FILE_INFORMATION::default();
    // SAFETY: the handle is open, and the call only fills in the structure.
    check(unsafe { GetFileInformationByHandle(file.as_raw_handle(), &mut info) })?;
    let index = u64::from(info.nFileIndexHigh) << 32 | u64::from(info.nFileIndexLow);
    Ok([info.dwVolumeSerialNumber.into(), index, info.nNumberOfLinks.into()])
}

/// The attributes and all four times.
pub fn basic_info(file: &File) -> io::Result<FILE_BASIC_INFO> {
    let mut info = FILE_BASIC_INFO::default();
    let size = size_of_val(&info) as u32;
    // SAFETY: the buffer has the type and the size of this class.
    check(unsafe {
        GetFileInformationByHandleEx(file.as_raw_handle(), FileBasicInfo, (&raw mut info).cast(), size)
    })?;
    Ok(info)
}

/// A field that is 0 stays as it is.
pub fn set_basic_info(file: &File, info: FILE_BASIC_INFO) -> io::Result<()> {
    let size = size_of_val(&info) as u32;
    // SAFETY: the buffer has the type and the size of this class.
    check(unsafe {
        SetFileInformationByHandle(file.as_raw_handle(), FileBasicInfo, (&raw const info).cast(), size)
    })
}

/// Gives a file the access list of another.
pub fn copy_access_list(from: &Path, to: &Path) -> io::Result<()> {
    // A list has at most 64 KiB, and follows a short header.
    let mut buffer = vec![0u32; 17 << 10];
    let mut size = size_of_val(&*buffer) as u32;
    let descriptor = buffer.as_mut_ptr().cast();
    // SAFETY: the paths end with a NUL, and the first call fills in the buffer, which has the given size.
    unsafe {
        check(GetFileSecurityW(wide(from).as_ptr(), DACL_SECURITY_INFORMATION, descriptor, size, &mut size))?;
        check(SetFileSecurityW(wide(to).as_ptr(), DACL_SECURITY_INFORMATION, descriptor))
    }
}

/// Such as `NTFS`.
pub fn file_system(file: &File) -> io::Result<OsString> {
    let mut name = [0; MAX_PATH as usize + 1];
    let unused = null_mut();
    // SAFETY: the buffer has the given length, and all other results are optional.
    check(unsafe {
        GetVolumeInformationByHandleW(
            file.as_raw_handle(),
            null_mut(),
            0,
            unused,
            unused,
            unused,
            name.as_mut_ptr(),
            MAX_PATH + 1,
        )
    })?;
    Ok(from_wide(&name))
}

/// The name by which its directory lists an entry, if there is one. A path also leads to it in another case, or
/// by its short name. The last name must have no wildcard.
pub fn listed_name(path: &Path) -> io::Result<Option<OsString>> {
    let mut found = WIN32_FIND_DATAW::default();
    let path = wide(path);
    // SAFETY: the path ends with a NUL, and the call only fills in the structure.
    let search = unsafe { FindFirstFileW(path.as_ptr(), &mut found) };
    if search == INVALID_HANDLE_VALUE {
        let error = io::Error::last_os_error();
        return if error.raw_os_error() == Some(ERROR_FILE_NOT_FOUND as i32) { Ok(None) } else { Err(error) };
    }
    // SAFETY: the search is open, and is not used again.
    unsafe { FindClose(search) };
    Ok(Some(from_wide(&found.cFileName)))
}
