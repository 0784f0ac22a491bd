//! Executes the statements with which central writes usage. It never merges rows, so readers meet every duplicate.

use std::collections::BTreeMap;

use crate::history::ClickHouseHistory;

/// The values of a row by column, each in the format `RowBinary`.
type Row = BTreeMap<String, Vec<u8>>;

/// The tables, by the last word of their names.
#[derive(Debug, Default)]
pub(super) struct Database(BTreeMap<String, Table>);

/// Columns with their types, and rows by the text with which a query names them.
#[derive(Debug, Default)]
struct Table {
    columns: Vec<(String, String)>,
    rows: BTreeMap<(String, u64), Vec<Row>>,
}

impl Database {
    /// Returns the rows of the result; `None` for a statement that is cut short or not supported.
    pub(super) fn execute(&mut self, statement: &[u8], history: &mut ClickHouseHistory) -> Option<Vec<u8>> {
        let end =
            statement.iter().position(|byte| *byte == b'\n').filter(|_end| statement.starts_with(b"INSERT"));
        let (text, mut data) = statement.split_at(end.map_or(statement.len(), |end| end + 1));
        let text = str::from_utf8(text).ok()?;
        if text.starts_with("SELECT version()") {
            return Some(b"\x0418.1".to_vec());
        }
        // Central looks for the markers of migrations, and tables at version 1 have none.
        if text.contains("FROM system.columns") {
            return Some(Vec::new());
        }
        let name = text.split_once("portolan_receipts_")?.1.split(['`', '\'']).next()?;
        if text.starts_with("SELECT engine") {
            return Some(if self.0.contains_key(name) { b"\x09MergeTree".to_vec() } else { Vec::new() });
        }
        if text.starts_with("CREATE") {
            let columns = text.lines().filter_map(|line| line.strip_prefix("    `")?.split_once("` "));
            let columns =
                columns.map(|(name, kind)| (name.to_owned(), kind.trim_end_matches(',').to_owned()));
            self.0.entry(name.to_owned()).or_default().columns = columns.collect();
            return Some(Vec::new());
        }
        let table = self.0.get_mut(name)?;
        if text.starts_with("SELECT") {
            return table.select(name, text);
        }
        while !data.is_empty() {
            let read = |(name, kind): &(String, String)| Some((name.clone(), take(&mut data, kind)?));
            let row = table.columns.iter().map(read).collect::<Option<Row>>()?;
            table.insert(name, row, history)?;
        }
        Some(Vec::new())
    }
}

impl Table {
    fn insert(&mut self, name: &str, row: Row, history: &mut ClickHouseHistory) -> Option<()> {
        let number = |column: &str| Some(u64::from_le_bytes(row.get(column)?.as_slice().try_into().ok()?));
        let text = |column: &str| String::from_utf8(row.get(column)?.get(1..)?.to_vec()).ok();
        let key = match name {
            "inbox" => {
                history.staged += 1;
                (
                    format!("{}' AND incarnation = {}", text("edge")?, number("incarnation")?),
                    number("position")?,
                )
            }
            "totals" => {
                let total = history.totals.entry((number("grain")?, text("id")?)).or_default();
                if number("place")? >= total.0 {
                    *total = (number("place")?, [number("calls")?, number("cost_nano")?]);
                }
                (text("id")?, 0)
            }
            "store" => {
                let receipt = (text("request")?, [number("calls")?, number("cost_nano")?]);
                history.receipts.insert(number("place")?, receipt);
                return Some(());
            }
            _owner => (String::new(), number("owner")?),
        };
        self.rows.entry(key).or_default().push(row);
        Some(())
    }

    fn select(&self, name: &str, query: &str) -> Option<Vec<u8>> {
        if query.contains(" LIMIT 1 ") {
            return Some(Vec::new());
        }
        let mut keys = Vec::new();
        match name {
            "owner" => {
                return Some(self.rows.keys().flat_map(|(_text, owner)| owner.to_le_bytes()).collect());
            }
            "totals" => {
                let ids = query.split_once(" id IN (")?.1.split('\'').skip(1).step_by(2);
                keys.extend(ids.map(|id| (id.to_owned(), 0)));
            }
            "inbox" => {
                for range in query.split("edge = '").skip(1) {
                    let (spool, positions) = range.split_once(" AND position >= ")?;
                    let (first, end) = positions.split(')').next()?.split_once(" AND position < ")?;
                    let positions = first.parse::<u64>().ok()?..end.parse().ok()?;
                    keys.extend(positions.map(|position| (spool.to_owned(), position)));
                }
            }
            // Only a restored leader finds receipts that it has yet to publish.
            _receipts => {}
        }
        let columns = query.strip_prefix("SELECT ")?.split_once(" FROM ")?.0;
        let mut result = Vec::new();
        for row in keys.iter().filter_map(|key| self.rows.get(key)).flatten() {
            for column in columns.split(", ") {
                result.extend_from_slice(row.get(column)?);
            }
        }
        Some(result)
    }
}

/// Removes the first value of a type from `data`.
fn take(data: &mut &[u8], kind: &str) -> Option<Vec<u8>> {
    let start = *data;
    let size = match kind {
        "Date" => 2,
        "String" => take_length(data)?,
        "Array(String)" => {
            for _item in 0..take_length(data)? {
                take(data, "String")?;
            }
            0
        }
        _number => 8,
    };
    *data = data.get(size..)?;
    Some(start.get(..start.len() - data.len())?.to_vec())
}

fn take_length(data: &mut &[u8]) -> Option<usize> {
    let (digits, rest) = data.split_at(data.iter().position(|byte| *byte < 0x80)? + 1);
    *data = rest;
    Some(digits.iter().rev().fold(0, |length, byte| (length << 7) | usize::from(byte & 0x7f)))
}
