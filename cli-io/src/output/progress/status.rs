//! The counters of running work, the estimates derived from them, and restic's one-line format.

use crate::output::text::count;
use farshore_core::limits::PACK_BYTES_DEFAULT;
use farshore_core::units::{Bytes, clock};
use std::fmt;

/// About how much a backup holds between reading and storing: its read buffer, the pack being
/// filled, and two packs being uploaded.
const PIPELINE_BYTES: u64 = 4 * PACK_BYTES_DEFAULT as u64;

/// The state of running work at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Status {
    /// Seconds since the start.
    pub seconds: u64,
    /// Files processed.
    pub files_done: u64,
    /// Files found so far; 0 if unknown.
    pub files_total: u64,
    /// Bytes processed. A backup may not have uploaded them yet.
    pub bytes_done: u64,
    /// Bytes in the files found so far.
    pub bytes_total: u64,
    /// Paths with an error.
    pub errors: u64,
    /// The upload of a backup or a copy.
    pub upload: Option<Upload>,
}

/// The counters of an upload.
#[derive(Clone, Copy, Debug, Default)]
pub struct Upload {
    /// Bytes read from the source, without files that were reused from the parent.
    pub read: u64,
    /// Bytes of packs that have reached the stores, before erasure coding.
    pub stored: u64,
    /// Bytes sent for those packs, including parity.
    pub sent: u64,
}

impl Status {
    /// An upper estimate of the bytes that are read but not yet durable.
    ///
    /// The library does not report how much source data a pack holds.
    /// So the estimate is exact for new, incompressible data. Otherwise it is too high, by at most
    /// the capacity of the pipeline.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.upload.map_or(0, |upload| upload.read.saturating_sub(upload.stored).min(PIPELINE_BYTES))
    }

    fn finished_bytes(&self) -> u64 {
        self.bytes_done.saturating_sub(self.pending_bytes())
    }

    /// The share of the work that is finished, including its upload, from 0 to 1.
    pub(crate) fn share_finished(&self) -> f64 {
        share(self.finished_bytes(), self.bytes_total)
    }

    /// Estimated seconds until the work and its upload end; 0 while unknown.
    pub(crate) fn seconds_left(&self) -> u64 {
        let at_rate_of = |done: u64, left: u64| {
            let seconds = (u128::from(self.seconds) * u128::from(left)).checked_div(done.into());
            u64::try_from(seconds.unwrap_or(0)).unwrap_or(u64::MAX)
        };
        let finished = self.finished_bytes();
        let overall = at_rate_of(finished, self.bytes_total.saturating_sub(finished));
        match self.upload {
            // Only the upload is left. Unchanged files have inflated the overall rate.
            Some(upload) if self.bytes_total > 0 && self.bytes_done >= self.bytes_total => {
                overall.max(at_rate_of(upload.stored, self.pending_bytes()))
            }
            _ => overall,
        }
    }
}

/// `part` as a share of `total`, from 0 to 1; 0 if the total is unknown.
pub(crate) fn share(part: u64, total: u64) -> f64 {
    if total == 0 { 0.0 } else { (part as f64 / total as f64).min(1.0) }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_total = self.files_total > 0;
        if has_total && self.finished_bytes() < self.bytes_total {
            write!(f, "{:.2}%  ", self.share_finished() * 100.0)?;
        }
        write!(f, "{} {}", count(self.files_done, "file"), Bytes(self.bytes_done))?;
        if has_total {
            write!(f, ", total {} {}", count(self.files_total, "file"), Bytes(self.bytes_total))?;
        }
        if let Some(upload) = self.upload {
            write!(f, ", sent {}", Bytes(upload.sent))?;
        }
        write!(f, ", {}", count(self.errors, "error"))?;
        match self.seconds_left() {
            left @ 1.. if has_total => write!(f, " ETA {}", clock(left)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A backup of one file that has been read in full after 30 seconds.
    fn after_reading(total: u64, upload: Upload) -> Status {
        Status {
            seconds: 30,
            files_done: 1,
            files_total: 1,
            bytes_done: total,
            bytes_total: total,
            errors: 0,
            upload: Some(upload),
        }
    }

    #[test]
    fn the_line_shows_only_what_is_known() {
        let status = Status { seconds: 30, files_done: 1, bytes_done: 2_048, ..Status::default() };
        assert_eq!(status.to_string(), "1 file 2.000 KiB, 0 errors");
        let status = Status { files_total: 3, bytes_total: 8_192, errors: 1, ..status };
        assert_eq!(status.to_string(), "25.00%  1 file 2.000 KiB, total 3 files 8.000 KiB, 1 error ETA 1:30");
        let status = Status { files_done: 3, bytes_done: 8_192, ..status };
        assert_eq!(status.to_string(), "3 files 8.000 KiB, total 3 files 8.000 KiB, 1 error");
    }

    #[test]
    fn progress_continues_until_the_upload_ends() {
        let line = |stored: u64| {
            after_reading(128 * MIB, Upload { read: 128 * MIB, stored, sent: stored * 3 / 2 }).to_string()
        };
        let files = "1 file 128.000 MiB, total 1 file 128.000 MiB";
        assert_eq!(line(0), format!("0.00%  {files}, sent 0 B, 0 errors"));
        assert_eq!(line(32 * MIB), format!("25.00%  {files}, sent 48.000 MiB, 0 errors ETA 1:30"));
        assert_eq!(line(128 * MIB), format!("{files}, sent 192.000 MiB, 0 errors"));
    }

    #[test]
    fn compressed_or_deduplicated_data_does_not_stay_pending() {
        let status = after_reading(100_000 * MIB, Upload { read: 100_000 * MIB, stored: 0, sent: 0 });
        assert!(status.share_finished() > 0.99, "{status}");
    }

    #[test]
    fn unchanged_files_do_not_hide_a_slow_upload() {
        let status = after_reading(100_000 * MIB, Upload { read: 96 * MIB, stored: 32 * MIB, sent: 0 });
        assert_eq!(status.seconds_left(), 60);
    }
}
