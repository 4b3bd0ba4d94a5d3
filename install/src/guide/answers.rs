//! Reads what people type or paste at the guide's questions.

use crate::exit::Exit;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// Undoes the quotes and escapes of a shell.
pub(super) fn unquoted(typed: &str) -> String {
    typed.trim().trim_matches(['\'', '"']).replace("\\ ", " ")
}

/// An absolute path. A mistyped relative one would be created on this machine's own disk.
pub fn path(typed: &str) -> Result<String, Exit> {
    let typed = unquoted(typed);
    let mut in_home = ["~", "$HOME", "${HOME}"].iter().filter_map(|home| typed.strip_prefix(home));
    let path = match in_home.find(|rest| rest.is_empty() || rest.starts_with('/')).zip(std::env::home_dir()) {
        Some((rest, home)) => format!("{}{rest}", home.display()),
        None => typed,
    };
    if ["\\\\", "//", "smb:", "nfs:"].iter().any(|start| path.starts_with(start)) {
        Err(Exit::failure("that is the name of a share; mount it, and give a directory on that mount"))
    } else if path.split('/').any(|name| name.starts_with('$')) {
        Err(Exit::failure("variables are not expanded here; write out the path"))
    } else if !path.starts_with('/') {
        Err(Exit::failure("give the whole path, starting with /"))
    } else {
        Ok(path)
    }
}

/// Turns a time such as `2am` into `02:00`, and leaves other schedules as they are.
pub fn time(typed: &str) -> String {
    let compact = typed.replace([' ', '.'], "");
    let time = ["%I%p", "%I:%M%p"].iter().find_map(|form| jiff::civil::Time::strptime(form, &compact).ok());
    time.map_or(typed.into(), |time| time.strftime("%H:%M").to_string())
}

/// A key, which may be pasted with the name of its variable.
pub(crate) fn key(typed: &str, variable: &str) -> String {
    let named = typed.split_once('=').filter(|(name, _)| name.trim().to_uppercase().ends_with(variable));
    unquoted(named.map_or(typed, |(_, value)| value))
}

/// One part of an address, such as a bucket, a region or a remote.
pub(crate) fn part(typed: &str, question: &str) -> Result<String, Exit> {
    let part = unquoted(typed).trim_end_matches([':', '/']).to_owned();
    match part.contains([':', '/', '=', '?', '&']) {
        true => Err(Exit::failure(format!("give only this part, not a whole address: {question}"))),
        false => Ok(part),
    }
}

/// The value of `--notify` for mail through a server. `user` may be empty.
pub fn mail_target(address: &str, server: &str, user: &str, password: &str) -> String {
    let [name, password] = [user, password].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
    let login = if user.is_empty() { String::new() } else { format!("{name}:{password}@") };
    let usual = if server.ends_with(":465") { "smtps" } else { "smtp" };
    let (scheme, host) = server.split_once("://").unwrap_or((usual, server));
    format!("mailto:{address}?smtp={scheme}://{login}{host}")
}

#[test]
fn an_answer_is_read_as_meant_or_refused() {
    assert_eq!(path(r"'/mnt/My\ Disk'").unwrap(), "/mnt/My Disk");
    assert_eq!(path("$HOME/x").unwrap(), path("~/x").unwrap());
    for typed in [r"\\nas\backup", "//nas/backup", "mnt/usb", "/media/$USER/x", "a/b=/x", "~other/x"] {
        assert!(path(typed).is_err(), "{typed}");
    }
    assert_eq!(
        [key("export A_KEY='k=='", "A_KEY"), key("a_key = k==", "A_KEY"), key("k==", "A_KEY")],
        ["k=="; 3]
    );
    assert_eq!(["2am", "12:30 a.m.", "9 PM", "daily"].map(time), ["02:00", "00:30", "21:00", "daily"]);
    assert_eq!(mail_target("a@x", "x:587", "a", "@"), "mailto:a@x?smtp=smtp://a:%40@x:587");
    assert_eq!(part("nas:", "").unwrap(), "nas");
    assert!(part("s3://bucket/x", "").is_err());
}
