//! Which names Windows can have, and what stands in for the others.

use farshore_core::id::{hash_parts, hex};
use farshore_core::os;

/// The longest name, in UTF-16 units.
const UNITS_MAX: usize = 255;
/// Even at four bytes a character, a substitute fits into 255 bytes, as a share on Linux demands.
const STEM_CHARS_MAX: usize = 48;
const EXTENSION_BYTES_MAX: usize = 16;

fn is_forbidden(c: char) -> bool {
    c < ' ' || r#"<>:"/\|?*"#.contains(c)
}

/// Whether it is one entry of a directory in a verbatim path.
pub(super) fn is_possible(name: &[u8]) -> bool {
    let local = os::from_bytes(name);
    let text = local.to_string_lossy();
    local.as_os_str().as_encoded_bytes() == name
        && !text.contains(is_forbidden)
        && text.encode_utf16().count() <= UNITS_MAX
}

/// Whether other programs could open it too. They drop a final dot or space, and take some names for devices.
pub(super) fn is_ordinary(name: &[u8]) -> bool {
    let text = String::from_utf8_lossy(name).to_ascii_uppercase();
    let stem = text.split('.').next().unwrap_or_default().trim_end_matches(' ');
    let port = stem.strip_prefix("COM").or(stem.strip_prefix("LPT"));
    let is_port = port.is_some_and(|number| number.chars().count() == 1 && "0123456789¹²³".contains(number));
    !is_port
        && !["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"].contains(&stem)
        && !text.ends_with(['.', ' '])
}

/// An ordinary name, such as `a_b~1f2e3d4c.txt` for `a:b.txt`. Every restore finds the same one.
pub(super) fn substitute(name: &[u8], attempt: u8) -> Vec<u8> {
    let text =
        String::from_utf8_lossy(name).replace(|c| is_forbidden(c) || c == char::REPLACEMENT_CHARACTER, "_");
    let text = text.trim_end_matches(['.', ' ']);
    let dot = text.rfind('.').filter(|at| *at > 0 && text.len() - at <= EXTENSION_BYTES_MAX);
    let (stem, extension) = text.split_at(dot.unwrap_or(text.len()));
    let stem = String::from_iter(stem.chars().take(STEM_CHARS_MAX));
    let new = format!("{stem}~{}{extension}", hex(&hash_parts(&[name, &[attempt]])[..4]));
    if is_ordinary(new.as_bytes()) { new } else { format!("_{new}") }.into()
}

/// Whether it may also be the substitute of another name.
pub(super) fn may_be_substitute(name: &[u8]) -> bool {
    name.windows(9).any(|part| part[0] == b'~' && part[1..].iter().all(u8::is_ascii_hexdigit))
}
