//! Files and directories whose access list names this user alone, from their creation on.

use super::win32::{check, from_wide, verbatim, wide};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::windows::io::{AsRawHandle, FromRawHandle, OwnedHandle};
use std::path::Path;
use std::ptr::null_mut;
use windows_sys::Win32::Foundation::{GENERIC_WRITE, INVALID_HANDLE_VALUE, LocalFree};
use windows_sys::Win32::Security::Authorization::{
    ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, SDDL_REVISION_1,
};
use windows_sys::Win32::Security::{
    GetTokenInformation, SECURITY_ATTRIBUTES, TOKEN_QUERY, TOKEN_USER, TokenUser,
};
use windows_sys::Win32::Storage::FileSystem::*;
use windows_sys::Win32::System::Threading::{GetCurrentProcess, OpenProcessToken};

/// This user's security identifier, such as `S-1-5-21-…`.
pub fn user_sid() -> io::Result<String> {
    let mut token = null_mut();
    // The structure is followed by the identifier, which has at most 68 bytes.
    let mut user = [TOKEN_USER::default(); 16];
    let mut size = size_of_val(&user) as u32;
    let mut text = null_mut();
    // SAFETY: each result is used only after its call has succeeded. The buffer has the given size, and the text
    // ends with a NUL and is ours to free.
    unsafe {
        check(OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &mut token))?;
        let token = OwnedHandle::from_raw_handle(token);
        check(GetTokenInformation(
            token.as_raw_handle(),
            TokenUser,
            user.as_mut_ptr().cast(),
            size,
            &mut size,
        ))?;
        check(ConvertSidToStringSidW(user[0].User.Sid, &mut text))?;
        let units = Vec::from_iter((0..).map(|at| *text.add(at)).take_while(|unit| *unit != 0));
        LocalFree(text.cast());
        Ok(from_wide(&units).to_string_lossy().into())
    }
}

/// Passes a protected DACL for this user alone. What is created in a directory inherits it.
fn with_owner_only_acl<T>(create: impl FnOnce(&SECURITY_ATTRIBUTES) -> io::Result<T>) -> io::Result<T> {
    let text = wide(format!("D:P(A;OICI;FA;;;{})", user_sid()?));
    let mut attributes =
        SECURITY_ATTRIBUTES { nLength: size_of::<SECURITY_ATTRIBUTES>() as u32, ..Default::default() };
    let descriptor = &mut attributes.lpSecurityDescriptor;
    // SAFETY: the text ends with a NUL, and the size is optional.
    check(unsafe {
        ConvertStringSecurityDescriptorToSecurityDescriptorW(
            text.as_ptr(),
            SDDL_REVISION_1,
            descriptor,
            null_mut(),
        )
    })?;
    let created = create(&attributes);
    // SAFETY: the descriptor is ours to free, and is not used again.
    unsafe { LocalFree(attributes.lpSecurityDescriptor) };
    created
}

pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    if dir.as_os_str().is_empty() || dir.is_dir() {
        return Ok(());
    }
    dir.parent().map_or(Ok(()), create_private_dir)?;
    let path = wide(verbatim(dir)?);
    // SAFETY: the path ends with a NUL, and the attributes are valid during the call.
    let created = with_owner_only_acl(|acl| check(unsafe { CreateDirectoryW(path.as_ptr(), acl) }));
    if dir.is_dir() { Ok(()) } else { created }
}

pub fn create_private(path: &Path, must_be_new: bool) -> io::Result<File> {
    // An existing file would keep its ACL.
    match (!must_be_new).then(|| fs::remove_file(path)) {
        Some(Err(error)) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let name = wide(verbatim(path)?);
    // SAFETY: the name ends with a NUL, the attributes are valid during the call, and the handle is ours.
    let file = with_owner_only_acl(|acl| unsafe {
        let share = FILE_SHARE_READ | FILE_SHARE_DELETE;
        let file = CreateFileW(
            name.as_ptr(),
            GENERIC_WRITE,
            share,
            acl,
            CREATE_NEW,
            FILE_ATTRIBUTE_NORMAL,
            null_mut(),
        );
        check((file != INVALID_HANDLE_VALUE).into()).map(|()| File::from_raw_handle(file))
    })?;
    // A file server may know this user by another identifier.
    File::open(path).map(|_| file)
}
