//! Renders the report of a drill as a self-contained HTML page.

use crate::monitor::drill::Drill;
use farshore_core::units::{Bytes, rfc3339};
use std::fmt::Write as _;

const STYLE: &str = "
:root{color-scheme:light dark;--ink:#1c2733;--dim:#5b6b7b;--paper:#fff;--bar:#2f7fbf;--good:#1d7f4e;--bad:#b3261e;--line:#d7dfe6}
@media(prefers-color-scheme:dark){:root{--ink:#e4eaf0;--dim:#9aa9b7;--paper:#12181f;--bar:#5aa9e6;--good:#5cc48f;--bad:#ff8a80;--line:#2c3742}}
body{font:16px/1.5 system-ui,sans-serif;color:var(--ink);background:var(--paper);max-width:46rem;margin:2rem auto;padding:0 1rem}
h1{font-size:1.6rem;margin:0}h1 b{color:var(--good)}h1.failed b{color:var(--bad)}
p{color:var(--dim);margin:.2rem 0 1.5rem}table{border-collapse:collapse;width:100%}
th{text-align:left;font-weight:600;white-space:nowrap;padding:.4rem 1.5rem .4rem 0;vertical-align:top}
td{padding:.4rem 0}tr+tr>*{border-top:1px solid var(--line)}
h2{font-size:1.1rem;margin:2rem 0 .5rem}svg{width:100%;height:auto;display:block}
text{font:14px system-ui,sans-serif;fill:var(--ink)}.n{fill:var(--dim)}rect{fill:var(--bar)}
.lost{fill:none;stroke:var(--bad);stroke-dasharray:4 3}";

/// Height of a region's row in the chart, in pixels.
const ROW_HEIGHT: usize = 34;

/// X coordinate at which the bars start.
const BAR_X: u64 = 210;

/// Width of the longest bar.
const BAR_WIDTH_MAX: u64 = 380;

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Renders the page.
pub fn render(drill: &Drill) -> String {
    let (class, word) = if drill.report.passed() { ("passed", "passed") } else { ("failed", "FAILED") };
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\n\
         <title>Restore drill {word}: {repo}</title>\n<style>{STYLE}</style>\n\
         <h1 class=\"{class}\">Restore drill <b>{word}</b></h1>\n<p>{repo}, snapshot {snapshot} of {host}, {time}; cluster {cluster}</p>\n<table>\n",
        repo = escape(&drill.repository),
        snapshot = drill.snapshot.id.short(),
        host = escape(&drill.snapshot.info.host),
        time = rfc3339(drill.began_ms),
        cluster = escape(&drill.cluster),
    );
    for (name, value) in drill.rows() {
        let _ = writeln!(page, "<tr><th>{name}<td>{}", escape(&value));
    }
    if !drill.missing.is_empty() {
        page += "</table>\n<h2>Paths that were not restored</h2>\n<table>\n";
        for (path, why) in &drill.missing {
            let _ = writeln!(page, "<tr><th>{}<td>{}", escape(path), escape(why));
        }
        let more = drill.report.restored.problems.saturating_sub(drill.missing.len() as u64);
        if more > 0 {
            let _ = writeln!(page, "<tr><th>and {more} more<td>");
        }
    }
    page += "</table>\n<h2>Where it was read from</h2>\n";
    page += &chart(drill);
    page
}

fn chart(drill: &Drill) -> String {
    let sources = &drill.report.plan.sources;
    let most = sources.iter().map(|from| from.bytes).max().unwrap_or(0).max(1);
    let mut chart = format!(
        "<svg viewBox=\"0 0 700 {}\" role=\"img\" aria-label=\"Bytes read by region\">\n",
        sources.len() * ROW_HEIGHT
    );
    for (at, from) in sources.iter().enumerate() {
        let top = at * ROW_HEIGHT + 5;
        let middle = at * ROW_HEIGHT + 22;
        let name = escape(from.region.as_str());
        let _ = write!(chart, "<text x=\"0\" y=\"{middle}\">{name}</text>");
        let (class, width, label) = if drill.lost_regions.contains(&from.region) {
            (" class=\"lost\"", BAR_WIDTH_MAX, "lost".into())
        } else {
            let width = (from.bytes as f64 / most as f64 * BAR_WIDTH_MAX as f64) as u64;
            ("", width.max(1), Bytes(from.bytes).to_string())
        };
        let end = BAR_X + width + 8;
        let _ = writeln!(
            chart,
            "<rect{class} x=\"{BAR_X}\" y=\"{top}\" width=\"{width}\" height=\"24\" rx=\"3\"/><text class=\"n\" x=\"{end}\" y=\"{middle}\">{label}</text>"
        );
    }
    chart + "</svg>\n"
}
