//! Reads what a command prints for the console, and lays it out as paragraphs and tables.

use crate::output::terminal::{CELL_MARK, HEADING_MARK};
use crate::widgets::{prose, sentence, visible};
use maud::{Html, html};

/// Starts a further line of a warning.
const CONTINUED: &str = "    ";

/// A line of a command, or several that belong together.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Line {
    /// It had the program's name in front, as warnings and errors have.
    Warning(String),
    Text(String),
    /// An indented line, such as a path or a command.
    Detail(String),
    Header(Vec<String>),
    Row(Vec<String>),
}

impl Line {
    pub(crate) fn parse(line: &[u8]) -> Self {
        let cells = |mark: char| line.split(|byte| *byte == mark as u8).skip(1).map(visible).collect();
        match line.first().copied().map(char::from) {
            Some(HEADING_MARK) => Line::Header(cells(HEADING_MARK)),
            Some(CELL_MARK) => Line::Row(cells(CELL_MARK)),
            Some(' ') => Line::Detail(visible(line)),
            _ => line
                .strip_prefix(b"farshore: ")
                .map_or(Line::Text(visible(line)), |rest| Line::Warning(visible(rest))),
        }
    }

    /// Appends the next line if a terminal's width has broken it off. Otherwise returns it.
    pub(crate) fn absorb(&mut self, next: Line) -> Option<Line> {
        match (self, &next) {
            (Line::Warning(text), Line::Detail(rest)) if rest.starts_with(CONTINUED) => *text += rest,
            (Line::Text(text), Line::Text(rest)) if text.ends_with(',') => *text += &format!(" {rest}"),
            _ => return Some(next),
        }
        None
    }

    fn is_in_table(&self) -> bool {
        matches!(self, Line::Header(_) | Line::Row(_))
    }
}

/// The warnings, and then a card with the rest.
pub(crate) fn render<'a>(lines: impl Iterator<Item = &'a Line>) -> Html {
    let (warnings, mut others): (Vec<_>, Vec<_>) = lines.partition(|line| matches!(line, Line::Warning(_)));
    // An empty line only ends a table.
    let is_empty = |line: &Line| *line == Line::Text(String::new());
    others.truncate(others.iter().rposition(|line| !is_empty(line)).map_or(0, |last| last + 1));
    let is_one_table = |a: &&Line, b: &&Line| matches!((a, b), (Line::Header(head) | Line::Row(head), Line::Row(row)) if head.len() == row.len());
    html! {
        @for line in warnings { (element(line)) }
        @if !others.is_empty() {
            section.card.report {
                @for block in others.chunk_by(is_one_table) {
                    @if block[0].is_in_table() { table { @for line in block { (element(line)) } } } @else if !is_empty(block[0]) { (element(block[0])) }
                }
            }
        }
    }
}

fn element(line: &Line) -> Html {
    html! {
        @match line {
            Line::Warning(text) => p.notice.warn { (prose(&sentence(text))) },
            Line::Text(text) => p { (prose(text)) },
            Line::Detail(text) => p.detail { code { (text.trim_start()) } },
            Line::Header(cells) => tr { @for cell in cells { th { (sentence(&cell.trim_start().to_lowercase())) } } },
            Line::Row(cells) => tr { @for cell in cells { td { (cell.trim_start()) } } },
        }
    }
}

#[test]
fn output_becomes_tables_and_paragraphs() {
    let mut lines = Vec::<Line>::new();
    for line in "\x1eSTORE\x1eAT\n\x1fa/x\x1f<b>\n\nIt works,\nat last.\n  /x\nfarshore: odd".lines() {
        let next = Line::parse(line.as_bytes());
        let rest = lines.last_mut().map_or(Some(next.clone()), |last| last.absorb(next));
        lines.extend(rest);
    }
    assert_eq!(
        render(lines.iter()).into_string(),
        "<p class=\"notice warn\">Odd</p><section class=\"card report\"><table><tr><th>Store</th><th>At</th></tr>\
         <tr><td>a/x</td><td>&lt;b&gt;</td></tr></table><p>It works, at last.</p>\
         <p class=\"detail\"><code>/x</code></p></section>"
    );
}
