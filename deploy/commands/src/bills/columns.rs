//! Finds a bill's header row and the meaning of each column.

use std::collections::{BTreeMap, BTreeSet};

use super::bill::{BillErrors, Quantity};
use super::exports::Export;
use super::numbers::DecimalMark;
use super::sheet::{Cell, SheetStart};
use super::times::{DateOrder, Granularity};

/// In order of preference.
const SEPARATORS: [u8; 4] = *b",;\t|";

/// Headings of free text that people add. Any other unknown heading is an error, since it may be a mistyped quantity.
const REMARKS: [&str; 7] = ["note", "notes", "remark", "remarks", "comment", "comments", "description"];

/// Maximum number of lines before the header row, such as titles.
const MAX_TITLE_LINES: usize = 50;

/// The operator's description of a bill, which overrides what is recognized.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnMapping {
    /// Maps a name in the file to the standard column name.
    pub renamed: BTreeMap<String, String>,
    pub(crate) ignored: BTreeSet<String>,
    pub(crate) date_order: Option<DateOrder>,
    pub(crate) decimal_mark: Option<DecimalMark>,
}

/// The meaning of a column in a provider's bill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Column {
    Time,
    Model,
    Key,
    Quantity(Quantity),
    Currency,
    /// The cloud service of a line.
    Service,
    /// The cloud product of a line, which may name the model.
    Product,
    /// Not compared, but lines that differ in it are summed.
    Ignored,
    /// Without a heading.
    Unnamed,
}

/// The parsed header row.
pub(super) struct HeaderRow {
    pub(super) granularity: Granularity,
    pub(super) export: Option<Export>,
    /// Each column's heading and meaning.
    pub(super) columns: Vec<(String, Column)>,
}

/// Finds the first line that names two known columns, and its separator. Without one, the sheet starts at its first line.
pub(super) fn find_start(text: &str, given: &ColumnMapping) -> SheetStart {
    let signatures = Export::SIGNATURES.iter().flat_map(|(_export, headings)| *headings);
    let known: BTreeSet<String> =
        given.renamed.keys().map(String::as_str).chain(signatures).map(compact).collect();
    let mut lines = text.split('\n').take(MAX_TITLE_LINES + 1);
    let by_headings = lines.clone().enumerate().find_map(|(skipped_lines, line)| {
        let is_known = |cell: &&str| standard(cell).is_some() || known.contains(&compact(cell));
        let fits = |separator: &u8| line.split(char::from(*separator)).filter(is_known).count() >= 2;
        SEPARATORS.into_iter().find(fits).map(|separator| SheetStart { skipped_lines, separator })
    });
    by_headings.unwrap_or_else(|| {
        let first = lines.find(|line| !line.trim().is_empty()).unwrap_or_default();
        let most_used =
            SEPARATORS.into_iter().rev().max_by_key(|one| first.matches(char::from(*one)).count());
        SheetStart { skipped_lines: 0, separator: most_used.unwrap_or(b',') }
    })
}

impl HeaderRow {
    pub(super) fn read(cells: &[Cell], given: &ColumnMapping, errors: &mut BillErrors<'_>) -> Option<Self> {
        let headings: Vec<_> = cells.iter().map(|cell| compact(&cell.text)).collect();
        let has = |heading: &&str| headings.iter().any(|own| own == heading);
        let export =
            Export::SIGNATURES.iter().find(|(_export, wanted)| wanted.iter().all(has)).map(|found| found.0);
        let mut granularity = Granularity::Day;
        let mut meanings = Vec::new();
        for cell in cells {
            // A name that is spelled exactly as one heading applies to no other.
            let means = |name: &String| {
                *name == cell.text
                    || (compact(name) == compact(&cell.text) && cells.iter().all(|other| other.text != *name))
            };
            let renamed =
                given.renamed.iter().find(|(theirs, _ours)| means(theirs)).map(|(_theirs, ours)| ours);
            if renamed.is_some_and(|ours| compact(ours) == "hour") {
                granularity = Granularity::Hour;
            }
            meanings.push(if given.ignored.iter().any(means) {
                Some(Column::Ignored)
            } else if cell.text.is_empty() {
                Some(Column::Unnamed)
            } else {
                renamed.and_then(|ours| standard(ours))
            });
        }
        if let Some(export) = export {
            add_known_columns(export, &headings, &mut meanings);
        }
        let mut columns: Vec<(String, Column)> = Vec::new();
        for (cell, meaning) in cells.iter().zip(&meanings) {
            let is_taken = |column| {
                meanings.contains(&Some(column)) || columns.iter().any(|(_name, own)| *own == column)
            };
            let column = match (*meaning, standard(&cell.text)) {
                (Some(column), _) => column,
                (None, Some(column)) if !is_taken(column) => column,
                (None, _) if export.is_some() || REMARKS.contains(&compact(&cell.text).as_str()) => {
                    Column::Ignored
                }
                (None, found) => {
                    let what =
                        if found.is_some() { "duplicate column".to_owned() } else { unknown(&cell.text) };
                    errors.add_at_cell(cell, &cell.text, what);
                    Column::Ignored
                }
            };
            if meaning.is_none() && column == Column::Time && compact(&cell.text) == "hour" {
                granularity = Granularity::Hour;
            }
            columns.push((cell.text.clone(), column));
        }
        let header = Self { granularity, export, columns };
        header.check(cells, errors);
        errors.is_empty().then_some(header)
    }

    /// The index of the first column with this meaning.
    pub(super) fn position(&self, wanted: Column) -> Option<usize> {
        self.columns.iter().position(|(_name, column)| *column == wanted)
    }

    pub(super) fn quantities(&self) -> Vec<Quantity> {
        Quantity::ALL
            .into_iter()
            .filter(|quantity| self.position(Column::Quantity(*quantity)).is_some())
            .collect()
    }

    /// Only a quantity may have several columns, which are summed.
    fn check(&self, cells: &[Cell], errors: &mut BillErrors<'_>) {
        for (at, ((name, column), cell)) in self.columns.iter().zip(cells).enumerate() {
            if matches!(column, Column::Time | Column::Model | Column::Key)
                && self.position(*column) != Some(at)
            {
                errors.add_at_cell(cell, name, "duplicate column");
            }
        }
        let start = (cells.first().map_or(1, |cell| cell.line), 1);
        for (column, what) in [(Column::Time, "day or hour"), (Column::Model, "model")] {
            if self.position(column).is_none() {
                errors.add(start, "", format!("missing required column: {what}"));
            }
        }
        if self.quantities().is_empty() {
            errors.add(start, "", "no column to compare; add one for requests, tokens or cost");
        }
    }
}

/// Gives the columns of an export their meanings, where the operator gave none.
fn add_known_columns(export: Export, headings: &[String], meanings: &mut [Option<Column>]) {
    let given = meanings.to_vec();
    for (column, choices) in export.columns() {
        // Tokens written to a cache add to whichever column the operator named for uncached input.
        if given.contains(&Some(*column)) && *column != Column::Quantity(Quantity::Uncached) {
            continue;
        }
        let free = |choice: &&str| {
            headings.iter().zip(&given).position(|(own, given)| own == choice && given.is_none())
        };
        if let Some(meaning) = choices.iter().find_map(free).and_then(|at| meanings.get_mut(at)) {
            *meaning = Some(*column);
        }
    }
}

/// Whether a column can be mapped to this name.
pub(crate) fn is_standard_name(name: &str) -> bool {
    standard(name).is_some()
}

/// The meaning of a standard column name.
fn standard(name: &str) -> Option<Column> {
    match compact(name).as_str() {
        "day" | "date" | "hour" => Some(Column::Time),
        "model" => Some(Column::Model),
        "key" => Some(Column::Key),
        "currency" => Some(Column::Currency),
        "costusd" => Some(Column::Quantity(Quantity::Cost)),
        name => Quantity::ALL
            .into_iter()
            .find(|quantity| compact(quantity.as_str()) == name)
            .map(Column::Quantity),
    }
}

/// A heading in lower case, without spaces and ASCII punctuation. Other currencies' signs stay.
pub(super) fn compact(heading: &str) -> String {
    let is_kept = |c: &char| !c.is_ascii_punctuation() && !c.is_whitespace() && *c != '\u{feff}';
    heading.chars().filter(is_kept).flat_map(char::to_lowercase).collect()
}

fn unknown(heading: &str) -> String {
    let quantities = Quantity::ALL.map(Quantity::as_str).join(", ");
    format!(
        "unknown column; expected day or hour, model, key, {quantities}; map it with --column NAME={heading}, or skip it with --ignore {heading}"
    )
}
