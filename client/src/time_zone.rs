//! Finds the local time zone.

use jiff::tz::TimeZone;

/// The local time zone. A Compose file's `TZ="Europe/Berlin"` arrives with its quotes.
pub fn time_zone() -> TimeZone {
    let named = std::env::var("TZ").ok();
    named.as_deref().and_then(quoted_zone).unwrap_or_else(TimeZone::system)
}

fn quoted_zone(text: &str) -> Option<TimeZone> {
    let name = text.strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])?;
    TimeZone::get(name).or_else(|_| TimeZone::posix(name)).ok()
}
