//! Borderless tables for an 80-column terminal.
//!
//! Only [`wrapped`] columns are broken across lines, so that ids and paths can be copied and
//! searched for. A column of unbounded width belongs last, where it can overflow.

use super::terminal::{CELL_MARK, HEADING_MARK, is_for_console};
use comfy_table::{CellAlignment, ColumnConstraint, ContentArrangement, Row, Width, presets};
use std::fmt;

/// The width that tables are laid out for. It is fixed, so output is the same in a pipe.
pub const WIDTH: u16 = 80;

/// Spaces between two columns.
const GAP: u16 = 2;

/// A wrapped column is never squeezed below this width. The table overflows instead.
const WRAPPED_WIDTH_MIN: u16 = 16;

/// A column's heading and layout.
#[derive(Clone, Copy)]
pub struct Column<'a> {
    heading: &'a str,
    alignment: CellAlignment,
    wraps: bool,
}

/// A left-aligned column, for names and ids.
pub fn left(heading: &str) -> Column<'_> {
    Column { heading, alignment: CellAlignment::Left, wraps: false }
}

/// A right-aligned column, for numbers and sizes.
pub fn right(heading: &str) -> Column<'_> {
    Column { alignment: CellAlignment::Right, ..left(heading) }
}

/// A left-aligned column of prose, which is wrapped at spaces to make the table fit.
pub fn wrapped(heading: &str) -> Column<'_> {
    Column { wraps: true, ..left(heading) }
}

/// A table under construction. It displays without a final newline.
pub struct Table(comfy_table::Table);

impl Table {
    /// Starts a table. If every heading is empty, it has no header line.
    pub fn new<'a>(columns: impl IntoIterator<Item = Column<'a>>) -> Self {
        let columns: Vec<Column<'_>> = columns.into_iter().collect();
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic);
        table.set_width(WIDTH).set_header(columns.iter().map(|column| column.heading));
        for (index, (target, column)) in table.column_iter_mut().zip(&columns).enumerate() {
            target.set_padding((0, if index + 1 == columns.len() { 0 } else { GAP }));
            target.set_cell_alignment(column.alignment);
            target.set_constraint(if column.wraps {
                ColumnConstraint::LowerBoundary(Width::Fixed(WRAPPED_WIDTH_MIN))
            } else {
                ColumnConstraint::ContentWidth
            });
        }
        Table(table)
    }

    /// Appends a row with one cell for each column.
    pub fn row(&mut self, cells: impl IntoIterator<Item = impl ToString>) {
        self.0.add_row(cells.into_iter().map(|cell| cell.to_string()));
    }

    /// A line for each row, with marks in place of a layout. The console lays it out for its screen.
    fn marked(&self) -> String {
        let line = |row: &Row, mark: char| {
            String::from_iter(
                row.cell_iter().map(|cell| format!("{mark}{}", cell.content().replace('\n', " "))),
            )
        };
        let header = self.0.header().filter(|row| row.cell_iter().any(|cell| !cell.content().is_empty()));
        let rows = self.0.row_iter().map(|row| line(row, CELL_MARK));
        Vec::from_iter(header.map(|row| line(row, HEADING_MARK)).into_iter().chain(rows)).join("\n")
    }

    /// The rendered lines, without trailing spaces.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.lines().map(|line| line.trim_end().to_owned()).skip_while(String::is_empty)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if is_for_console() {
            return f.write_str(&self.marked());
        }
        f.write_str(&self.lines().collect::<Vec<_>>().join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_right_aligned() {
        let mut table = Table::new([left("NAME"), right("SIZE"), left("NOTE")]);
        table.row(["a", "1", ""]);
        table.row(["longer", "12345", "x"]);
        assert_eq!(table.to_string(), "NAME     SIZE  NOTE\na           1\nlonger  12345  x");
    }

    #[test]
    fn prose_wraps_to_fit_and_paths_overflow() {
        let mut prose = Table::new([left("ID"), wrapped("NOTE")]);
        prose.row(["0123456789abcdef".into(), "word ".repeat(40)]);
        assert!(prose.lines().all(|line| line.len() <= usize::from(WIDTH)), "{prose}");
        assert_eq!(prose.to_string().matches("word").count(), 40);

        let path = "/a directory".repeat(10);
        let mut paths = Table::new([left(""), left("")]);
        paths.row(["id", &path]);
        assert_eq!(paths.to_string(), format!("id  {path}"));
    }
}
