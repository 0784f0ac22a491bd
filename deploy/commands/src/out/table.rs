//! Tables for terminals and as CSV. A cell is always shown as one line of inert text.

use std::fmt::{Display, Write as _};

use central_api::csv_cell;
use settings::escape_controls;

use super::style;

/// A table with aligned columns. The first row is the header.
#[derive(Debug, Default)]
pub struct Table {
    rows: Vec<Vec<String>>,
    /// Number of leading columns that hold text even where it looks like a number.
    text_columns: usize,
}

/// A table whose columns are being declared. `R` is the subject of one row, usually a reference.
#[derive(Debug)]
#[must_use]
pub struct TableBuilder<R> {
    subjects: Vec<R>,
    table: Table,
}

impl<R: Copy> TableBuilder<R> {
    /// Appends a column, in which `cell` describes each row's subject.
    pub fn column<D: Display>(mut self, heading: &str, cell: impl Fn(R) -> D) -> Self {
        self.table.append_cell(0, &heading);
        for (row, subject) in self.subjects.iter().enumerate() {
            self.table.append_cell(row + 1, &cell(*subject));
        }
        self
    }

    pub fn build(self) -> Table {
        self.table
    }
}

impl Table {
    /// Begins a table with one row for each of `subjects`.
    pub fn of<R>(subjects: impl IntoIterator<Item = R>) -> TableBuilder<R> {
        let subjects = Vec::from_iter(subjects);
        let table = Self { rows: vec![Vec::new(); subjects.len() + 1], text_columns: 0 };
        TableBuilder { subjects, table }
    }

    fn append_cell(&mut self, row: usize, cell: &dyn Display) {
        if let Some(row) = self.rows.get_mut(row) {
            row.push(escape_controls(&cell.to_string()).into_owned());
        }
    }

    /// Begins a table that is filled row by row, for columns that depend on the data.
    pub fn new(heading: &[&str]) -> Self {
        let mut table = Self::default();
        table.row(heading.iter().map(|&cell| cell.to_owned()).collect());
        table
    }

    /// Declares the first `count` columns to be text, so that CSV keeps a name such as `+1` as it is.
    pub(crate) const fn text_columns(mut self, count: usize) -> Self {
        self.text_columns = count;
        self
    }

    pub fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells.into_iter().map(|cell| escape_controls(&cell).into_owned()).collect());
    }

    /// Drops the columns with these headings.
    pub fn without(mut self, headings: &[&str]) -> Self {
        let kept: Vec<_> =
            self.rows.iter().take(1).flatten().map(|one| !headings.contains(&one.as_str())).collect();
        for row in &mut self.rows {
            let mut is_kept = kept.iter();
            row.retain(|_cell| is_kept.next() != Some(&false));
        }
        self
    }

    /// Formats the table as CSV (RFC 4180, but with LF line endings).
    pub fn csv(&self) -> String {
        let line = |row: &Vec<String>| {
            let cells = row.iter().enumerate().map(|(at, cell)| csv_cell(cell, at < self.text_columns));
            format!("{}\n", cells.collect::<Vec<_>>().join(","))
        };
        self.rows.iter().map(line).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.len() <= 1
    }

    /// Prints [`Self::text`] with a highlighted header.
    pub fn print(&self, indent: usize) {
        if let Some((heading, rows)) = self.text(indent).split_once('\n') {
            super::styled_line(style::HEADING, heading);
            super::raw(rows);
        }
    }

    /// Prints the table, or `message` if it has no rows.
    pub fn print_or(&self, message: impl Display) {
        if self.is_empty() { super::line(message) } else { self.print(0) }
    }

    /// Formats the table with each line indented by `indent` spaces.
    pub fn text(&self, indent: usize) -> String {
        let mut widths = Vec::new();
        for (at, cell) in self.rows.iter().flat_map(|row| row.iter().enumerate()) {
            if at == widths.len() {
                widths.push(0);
            }
            if let Some(width) = widths.get_mut(at) {
                *width = cell.chars().count().max(*width);
            }
        }
        let mut text = String::new();
        for row in &self.rows {
            let mut line = " ".repeat(indent);
            for (cell, width) in row.iter().zip(&widths) {
                // A width in a format string panics above 65,535.
                let padding = " ".repeat(width.saturating_sub(cell.chars().count()));
                // Writing to a string cannot fail.
                let _infallible = write!(line, "{cell}{padding}  ");
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table_of(cells: &[&str]) -> Table {
        let mut table = Table::new(&["a", "b"]);
        table.row(cells.iter().map(|&cell| cell.to_owned()).collect());
        table
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(&["region", "rtt"]);
        assert!(table.is_empty());
        table.row(vec!["eu".to_owned(), "12 ms".to_owned()]);
        table.row(vec!["ap-southeast".to_owned(), "7 ms".to_owned()]);
        assert_eq!(table.text(1), " region        rtt\n eu            12 ms\n ap-southeast  7 ms\n");
        assert_eq!(table_of(&[&"x".repeat(70_000), "y"]).text(0).len(), 2 * 70_004);
    }

    #[test]
    fn declared_columns_have_a_heading_and_an_escaped_cell_for_each_subject() {
        let links = [("eu", 12), ("a\np", 7)];
        let table = Table::of(links).column("region", |link| link.0).column("ms", |link| link.1).build();
        assert_eq!(table.text(0), "region  ms\neu      12\na\\np    7\n");
        assert!(Table::of(&links[..0]).column("region", |link| link.0).build().is_empty());
    }

    #[test]
    fn a_cell_cannot_forge_a_row_or_control_the_terminal() {
        let table = table_of(&["1", "fix\u{1b}[31m\n99\u{202e}"]);
        assert_eq!(table.text(0), "a  b\n1  fix\\u001b[31m\\n99\\u202e\n");
        assert_eq!(table.csv(), "a,b\n1,fix\\u001b[31m\\n99\\u202e\n");
    }

    #[test]
    fn text_is_no_formula_in_csv_and_numbers_keep_their_sign() {
        for (cell, expected) in [
            ("=1+1", "'=1+1"),
            ("+1+1", "'+1+1"),
            ("-x", "'-x"),
            ("@SUM(A1)", "'@SUM(A1)"),
            (" =1", "' =1"),
            ("\t=1", "\\t=1"),
            ("=A(\"b\",1)", "\"'=A(\"\"b\"\",1)\""),
            ("a;=1", "\"a;=1\""),
            ("-1.2.3", "'-1.2.3"),
            ("-12.5", "-12.5"),
            ("+3", "+3"),
        ] {
            assert_eq!(table_of(&[cell]).csv(), format!("a,b\n{expected}\n"));
        }
        assert_eq!(table_of(&["-1", "-1"]).text_columns(1).csv(), "a,b\n'-1,-1\n");
    }
}
