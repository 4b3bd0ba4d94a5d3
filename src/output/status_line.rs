//! Progress in one line, in restic's format.

use crate::output::text::count;
use farshore_core::units::{Bytes, clock};
use std::fmt;

/// What is known of work under way.
#[derive(Clone, Copy, Debug)]
pub struct Stand {
    /// Seconds since it began.
    pub seconds: u64,
    /// Files done, and those to come as far as they are known.
    pub files: (u64, u64),
    /// Bytes done, and those to come as far as they are known.
    pub bytes: (u64, u64),
    /// Paths with a problem.
    pub problems: u64,
}

impl fmt::Display for Stand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stand { seconds, files, bytes, problems } = *self;
        let (done, errors) =
            (format!("{} {}", count(files.0, "file"), Bytes(bytes.0)), count(problems, "error"));
        if files.1 == 0 {
            return write!(f, "{done}, {errors}");
        }
        let to_come = bytes.1.saturating_sub(bytes.0);
        if to_come > 0 {
            write!(f, "{:.2}%  ", bytes.0 as f64 / bytes.1 as f64 * 100.0)?;
        }
        write!(f, "{done}, total {} {}, {errors}", count(files.1, "file"), Bytes(bytes.1))?;
        match u128::from(seconds) * u128::from(to_come) / u128::from(bytes.0.max(1)) {
            0 => Ok(()),
            left => write!(f, " ETA {}", clock(left.min(u64::MAX.into()) as u64)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_says_what_is_known() {
        let stand = Stand { seconds: 30, files: (1, 0), bytes: (2_048, 0), problems: 0 };
        assert_eq!(stand.to_string(), "1 file 2.000 KiB, 0 errors");
        let stand = Stand { files: (1, 3), bytes: (2_048, 8_192), problems: 1, ..stand };
        assert_eq!(stand.to_string(), "25.00%  1 file 2.000 KiB, total 3 files 8.000 KiB, 1 error ETA 1:30");
        let stand = Stand { files: (3, 3), bytes: (8_192, 8_192), ..stand };
        assert_eq!(stand.to_string(), "3 files 8.000 KiB, total 3 files 8.000 KiB, 1 error");
    }
}
