//! The chart of the repository's stored size over time.
//!
//! The cluster keeps no earlier sizes. The chart starts from today's size and subtracts what
//! each snapshot added.

use super::timeline::axis;
use crate::console::Console;
use crate::failure::Result;
use crate::widgets::size;
use farshore_core::host::{WallClock, real::SystemClock};
use maud::{Html, html};
use std::fmt::Write as _;

const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 200.0;

pub(crate) async fn fragment(console: &Console) -> Result<Html> {
    let stored = console.repository().await?.stored().await?;
    let snapshots = console.snapshots().await?;
    let mut added: Vec<(u64, u64)> =
        snapshots.iter().map(|s| (s.info.time_ms, s.info.stats.bytes_packed)).collect();
    added.sort_unstable();
    let now_ms = added.last().map_or(0, |(time_ms, _)| *time_ms).max(SystemClock.now_ms());
    let first_ms = added.first().map_or(now_ms, |(time_ms, _)| *time_ms);
    let line = outline(&added, stored.bytes, first_ms, now_ms);
    Ok(html! {
        p.figure { (size(stored.bytes)) small { " of data, " (size(stored.shard_bytes)) " with parity" } }
        div.plot {
            svg.chart viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label="Stored size over time" {
                path.grid d={ "M0 " (HEIGHT * 0.02) "H" (WIDTH) "M0 " (HEIGHT * 0.51) "H" (WIDTH) } {}
                path.area d={ (line) "V" (HEIGHT) "H" (WIDTH) "Z" } {}
                path.line d=(line) {}
            }
            div.scale { @for bytes in [stored.bytes, stored.bytes / 2, 0] { small { (size(bytes)) } } }
        }
        (axis(first_ms, now_ms))
        small.dim { "Estimated back from today's size by what each kept snapshot added." }
    })
}

/// An SVG path of steps from right to left. `added` is sorted by time.
fn outline(added: &[(u64, u64)], stored: u64, first_ms: u64, now_ms: u64) -> String {
    let x = |time_ms: u64| (WIDTH * (time_ms - first_ms) as f64 / (now_ms - first_ms).max(1) as f64).round();
    let y = |bytes: u64| (HEIGHT * (1.0 - 0.98 * bytes as f64 / stored.max(1) as f64)).round();
    let mut path = format!("M{WIDTH} {}", y(stored));
    let mut bytes = stored;
    for column in added.chunk_by(|a, b| x(a.0) == x(b.0)).rev() {
        bytes = column.iter().fold(bytes, |bytes, (_, added)| bytes.saturating_sub(*added));
        let _ = write!(path, "H{}V{}", x(column[0].0), y(bytes));
    }
    path
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_chart_ends_at_the_stored_size_even_if_the_first_snapshot_is_forgotten() {
        assert_eq!(super::outline(&[(0, 25), (5, 20), (5, 5)], 100, 0, 10), "M600 4H300V53H0V102");
    }
}
