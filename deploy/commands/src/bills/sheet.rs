//! CSV reader (RFC 4180) that records the position of each cell.

use csv::{ReaderBuilder, Terminator};

/// A cell and its starting position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) text: String,
    pub(super) line: u32,
    pub(super) column: u32,
}

/// A CSV syntax error and its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Broken {
    pub(super) what: &'static str,
    pub(super) line: u32,
    pub(super) column: u32,
}

/// The place and form of the table in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SheetStart {
    /// Number of lines before the header row.
    pub(super) skipped_lines: usize,
    pub(super) separator: u8,
}

/// Parses rows of cells, skipping blank rows.
pub(super) fn rows(text: &str, start: SheetStart) -> Result<Vec<Vec<Cell>>, Broken> {
    let text = text.trim_start_matches('\u{feff}');
    let mut cursor = Cursor { rest: text, line: 1, column: 1 };
    cursor.advance(text.split_inclusive('\n').take(start.skipped_lines).map(str::len).sum());
    // The `\r` of a CRLF stays in the last field and is trimmed with it, so each separator is one byte.
    let reader = ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(start.separator)
        .terminator(Terminator::Any(b'\n'))
        .from_reader(cursor.rest.as_bytes());
    let mut rows = Vec::new();
    for record in reader.into_records() {
        // The reader skips empty lines.
        cursor.advance(cursor.rest.bytes().take_while(|byte| *byte == b'\n').count());
        let record = record.map_err(|_error| cursor.broken("is not valid CSV"))?;
        let row = record.iter().map(|field| cursor.locate(field)).collect::<Result<Vec<_>, _>>()?;
        if row.iter().any(|cell| !cell.text.is_empty()) {
            rows.push(row);
        }
    }
    Ok(rows)
}

/// Follows the parsed fields through the source text.
///
/// `csv` reports positions only for records and accepts malformed quoting. Comparing each field with its source gives the
/// field's line and column, and finds quoting errors.
struct Cursor<'a> {
    rest: &'a str,
    line: u32,
    column: u32,
}

impl Cursor<'_> {
    /// Returns `field` with its position, and moves past it and its separator.
    fn locate(&mut self, field: &str) -> Result<Cell, Broken> {
        let cell = Cell { text: field.trim().to_owned(), line: self.line, column: self.column };
        let length = match self.rest.strip_prefix('"') {
            Some(source) => self.quoted_length(source, field)?,
            None => field.len(),
        };
        self.advance(length + 1);
        Ok(cell)
    }

    /// Length in bytes of a quoted field's source, with both quotation marks. `source` begins after the opening one.
    fn quoted_length(&mut self, source: &str, field: &str) -> Result<usize, Broken> {
        let escaped = field.replace('"', "\"\"");
        // The two first differ at the closing quotation mark, which `csv` drops.
        let closing = source.bytes().zip(escaped.bytes()).take_while(|(left, right)| left == right).count();
        if closing == source.len() {
            return Err(self.broken("this quotation mark is never closed"));
        }
        if !escaped.get(closing..).unwrap_or_default().trim().is_empty() {
            self.advance(closing + 2);
            return Err(self.broken("something follows a closing quotation mark; double those within a cell"));
        }
        Ok(escaped.len() + 2)
    }

    fn advance(&mut self, bytes: usize) {
        let (passed, rest) = self.rest.split_at_checked(bytes).unwrap_or((self.rest, ""));
        self.rest = rest;
        for character in passed.chars() {
            if character == '\n' {
                (self.line, self.column) = (self.line.saturating_add(1), 1);
            } else {
                self.column = self.column.saturating_add(1);
            }
        }
    }

    const fn broken(&self, what: &'static str) -> Broken {
        Broken { what, line: self.line, column: self.column }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMAS: SheetStart = SheetStart { skipped_lines: 0, separator: b',' };

    #[test]
    fn positions_count_characters_across_quotes_and_empty_lines() {
        let rows = rows("\u{feff}é,\"a\"\"\nb\" ,c\r\n\n\r\n\"\",d", COMMAS).unwrap();
        let cells: Vec<_> = rows.iter().flatten().map(|cell| (&*cell.text, cell.line, cell.column)).collect();
        assert_eq!(cells, [("é", 1, 1), ("a\"\nb", 1, 3), ("c", 2, 5), ("", 5, 1), ("d", 5, 4)]);
    }

    #[test]
    fn malformed_quoting_is_reported_at_its_position() {
        for (text, column, what) in [
            ("a,\"b\"\"\nc", 3, "this quotation"),
            ("a,\"", 3, "this quotation"),
            ("a,\"b\"c\",d", 6, "something follows"),
        ] {
            let broken = rows(text, COMMAS).unwrap_err();
            assert_eq!((broken.line, broken.column), (1, column), "{text}");
            assert!(broken.what.starts_with(what), "{text}: {broken:?}");
        }
    }
}
