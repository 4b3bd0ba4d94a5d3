//! The paths that a snapshot records. A list too long for its description is replaced by a summary:
//! `DIR/./N paths HASH`, where DIR is the directory that contains them all.
//!
//! The hash keeps snapshots of different lists in different groups. No real path has a `.` in it,
//! so no release takes DIR for a directory that was saved whole, and `restore --delete` spares it.

use farshore_core::id::{hash_parts, hex};
use farshore_core::limits::SNAPSHOT_SEALED_BYTES_MAX;

/// Space for paths in a description. The rest is for its other fields.
const PATHS_BYTES_MAX: usize = SNAPSHOT_SEALED_BYTES_MAX - (2 << 10);
const MARK: &[u8] = b"/./";

/// The summary that stands for these paths, if they do not fit a description.
pub fn summarize(paths: &[Vec<u8>]) -> Option<Vec<u8>> {
    let encoded = |path: &Vec<u8>| path.len() + if path.len() < 128 { 1 } else { 2 };
    if paths.iter().map(encoded).sum::<usize>() <= PATHS_BYTES_MAX {
        return None;
    }
    let mut sorted: Vec<&[u8]> = paths.iter().map(Vec::as_slice).collect();
    sorted.sort_unstable();
    let hash = sorted.iter().fold([0; 32], |hash, path| hash_parts(&[&hash, path]));
    let label = format!("{} paths {}", paths.len(), hex(&hash[..8]));
    Some([common_dir(sorted.first()?, sorted.last()?), MARK, label.as_bytes()].concat())
}

/// The directory of a summary; `None` for an ordinary path.
pub(crate) fn summary_root(path: &[u8]) -> Option<&[u8]> {
    let end = path.windows(MARK.len()).position(|window| window == MARK)?;
    Some(&path[..end.max(1)])
}

/// The deepest directory above both paths, without a trailing slash.
fn common_dir<'a>(first: &'a [u8], last: &[u8]) -> &'a [u8] {
    let shared = &first[..first.iter().zip(last).take_while(|(a, b)| a == b).count()];
    &first[..shared.iter().rposition(|byte| *byte == b'/').unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_list_that_does_not_fit_is_summarized() {
        let mut paths: Vec<Vec<u8>> = (0..20_000).map(|n| format!("/srv/data/{n:060}").into()).collect();
        assert_eq!(summarize(&paths[..10_000]), None);
        let summary = summarize(&paths).unwrap();
        assert!(summary.starts_with(b"/srv/data/./20000 paths "));
        assert_eq!(summary_root(&summary), Some(&b"/srv/data"[..]));
        paths.reverse();
        assert_eq!(summarize(&paths).unwrap(), summary);
        paths[7] = b"/srv/data/other".into();
        assert_ne!(summarize(&paths).unwrap(), summary);
        paths[7] = b"/etc".into();
        assert_eq!(summary_root(&summarize(&paths).unwrap()), Some(&b"/"[..]));
        assert_eq!(summary_root(b"/srv/.data/x"), None);
    }
}
