//! All terminal output. Results go to standard output, everything else to standard error.
//!
//! A closed pipe (`portolan get | head`) is not an error.

use std::fmt::{Display, Write as _};
use std::io::{self, Write as _};

use time::OffsetDateTime;

/// Prints a result followed by a newline.
pub(crate) fn line(text: impl Display) {
    raw(&format!("{text}\n"));
}

/// Prints a result without adding a newline.
pub(crate) fn raw(text: &str) {
    let mut out = io::stdout().lock();
    // There is nowhere to report a failed write.
    drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}

/// Prints a line to standard error.
pub(crate) fn stderr_line(text: impl Display) {
    drop(writeln!(io::stderr().lock(), "{text}"));
}

/// A table with aligned columns. The first row is the header.
#[derive(Debug, Default)]
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new(heading: &[&str]) -> Self {
        Self { rows: vec![heading.iter().map(|&cell| cell.to_owned()).collect()] }
    }

    pub(crate) fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    /// Formats the table as CSV (RFC 4180, but with LF line endings).
    pub(crate) fn csv(&self) -> String {
        let cell = |cell: &String| match cell.contains([',', '"', '\n', '\r']) {
            true => format!("\"{}\"", cell.replace('"', "\"\"")),
            false => cell.clone(),
        };
        let line = |row: &Vec<String>| format!("{}\n", row.iter().map(cell).collect::<Vec<_>>().join(","));
        self.rows.iter().map(line).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.len() <= 1
    }

    /// Formats the table with each line indented by `indent` spaces.
    pub(crate) fn text(&self, indent: usize) -> String {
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
                // Writing to a string cannot fail.
                let _infallible = write!(line, "{cell:width$}  ");
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// Quotes a path for a shell if necessary.
pub(crate) fn shell_quote(path: &std::path::Path) -> String {
    let text = path.display().to_string();
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+,:@%=".contains(c);
    if text.chars().all(plain) { text } else { format!("'{}'", text.replace('\'', "'\\''")) }
}

/// Formats Unix milliseconds as a UTC date and time.
pub(crate) fn utc(ms: u64) -> String {
    let at = i64::try_from(ms / 1_000).ok().and_then(|s| OffsetDateTime::from_unix_timestamp(s).ok());
    at.map_or_else(
        || format!("{ms} ms"),
        |at| {
            let (month, day) = (u8::from(at.month()), at.day());
            let (hour, minute, second) = at.to_hms();
            format!("{}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}Z", at.year())
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_quoted_when_a_shell_would_take_it_apart() {
        assert_eq!(shell_quote("/opt/portolan-1.0/bin".as_ref()), "/opt/portolan-1.0/bin");
        assert_eq!(shell_quote("/tmp/my mesh's".as_ref()), r"'/tmp/my mesh'\''s'");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(&["region", "rtt"]);
        assert!(table.is_empty());
        table.row(vec!["eu".to_owned(), "12 ms".to_owned()]);
        table.row(vec!["ap-southeast".to_owned(), "7 ms".to_owned()]);
        assert_eq!(table.text(1), " region        rtt\n eu            12 ms\n ap-southeast  7 ms\n");
    }
}
