//! Time templates for the names of snapshot directories.

use jiff::SignedDuration;
use jiff::civil::{DateTime, datetime};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::Offset;
use std::str::FromStr;

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);
const SPECIFIERS: [&str; 9] = ["%Y", "%m", "%d", "%H", "%M", "%S", "%z", "%:z", "%%"];

/// Fields of restic's (Go's) time layout and their `strftime` equivalents, longest first.
const RESTIC: [(&str, &str); 8] = [
    ("2006", "%Y"),
    ("Z07:00", "%:z"),
    ("-07:00", "%:z"),
    ("-0700", "%z"),
    ("15", "%H"),
    ("04", "%M"),
    ("05", "%S"),
    ("01", "%m"),
];

/// A `strftime` template limited to `%Y %m %d %H %M %S`, `%z` (`+0200`), `%:z` (`+02:00`, or `Z`)
/// and `%%`. A restic template such as `2006-01-02_15-04-05` is translated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimeTemplate(String);

/// The template does not produce valid file names.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0:?} is not a valid time template: {1}")]
pub struct BadTemplate(String, &'static str);

impl Default for TimeTemplate {
    fn default() -> Self {
        TimeTemplate("%Y-%m-%dT%H:%M:%S%:z".into())
    }
}

impl FromStr for TimeTemplate {
    type Err = BadTemplate;

    fn from_str(text: &str) -> Result<Self, BadTemplate> {
        let mut template = text.to_owned();
        if text.contains("2006") && !text.contains('%') {
            for (theirs, ours) in RESTIC {
                template = template.replace(theirs, ours);
            }
            template = template.replace("02", "%d");
        }
        let bad = |why| Err(BadTemplate(text.into(), why));
        let template = TimeTemplate(template);
        match template.name(0, None) {
            None => bad("only %Y %m %d %H %M %S %z %:z and %% are supported"),
            Some(name) if name.is_empty() || name == "." || name == ".." => bad("it is empty"),
            Some(name) if name.contains(['/', '\0']) => bad("it must not contain a slash"),
            Some(name) if name == "latest" => {
                bad("that name is reserved for the link to the newest snapshot")
            }
            Some(_) => Ok(template),
        }
    }
}

impl TimeTemplate {
    /// Formats a time in Unix milliseconds at the given UTC offset. Returns `None` if the template
    /// has an unsupported specifier, or if the time or offset is out of range.
    pub fn name(&self, unix_ms: u64, utc_offset_min: Option<i16>) -> Option<String> {
        let offset = Offset::from_seconds(i32::from(utc_offset_min.unwrap_or(0)) * 60).ok()?;
        let secs = (unix_ms / 1_000) as i64 + i64::from(offset.seconds());
        let local = EPOCH.checked_add(SignedDuration::from_secs(secs)).ok()?;
        let mut time = BrokenDownTime::from(local);
        time.set_offset(Some(offset));
        time.to_string(self.strftime_format(offset)?).ok()
    }

    /// Returns the format string for jiff, which prints `%:z` as `+00:00` where we need `Z`.
    /// `None` if the template has an unsupported specifier.
    fn strftime_format(&self, offset: Offset) -> Option<String> {
        let (mut format, mut rest) = (String::new(), self.0.as_str());
        while let Some(at) = rest.find('%') {
            let (text, tail) = rest.split_at(at);
            let specifier = SPECIFIERS.into_iter().find(|specifier| tail.starts_with(specifier))?;
            format += text;
            format += if specifier == "%:z" && offset == Offset::UTC { "Z" } else { specifier };
            rest = &tail[specifier.len()..];
        }
        Some(format + rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        let at = 1_700_000_000_000;
        for (template, offset, name) in [
            ("%Y-%m-%dT%H:%M:%S%:z", Some(0), "2023-11-14T22:13:20Z"),
            ("%Y-%m-%dT%H:%M:%S%:z", Some(-90), "2023-11-14T20:43:20-01:30"),
            ("%Y%m%d_%H%M%S%z%%", Some(120), "20231115_001320+0200%"),
            ("%z %%:z \u{e9}", None, "+0000 %:z \u{e9}"),
            ("%z", Some(-30), "-0030"),
            ("2006-01-02_15-04-05", None, "2023-11-14_22-13-20"),
            ("2006-01-02T15:04:05Z07:00", Some(60), "2023-11-14T23:13:20+01:00"),
        ] {
            let parsed: TimeTemplate = template.parse().unwrap();
            assert_eq!(parsed.name(at, offset).unwrap(), name);
        }
        for bad in ["", "%", "%q", "%j", "%:", "a/b", "%Y/%m", "..", "latest"] {
            assert!(bad.parse::<TimeTemplate>().is_err(), "{bad}");
        }
    }
}
