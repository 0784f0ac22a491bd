//! Parses a provider's bill: amounts per day or hour, model and key.

use std::collections::{BTreeMap, BTreeSet};

use settings::SettingError;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::sheet::{self, Cell};

const MAX_LINES: usize = 1_000_000;
/// Maximum number of errors reported for one bill.
const MAX_FAULTS: usize = 20;
/// Decimal places of a dollar amount that are kept (nano-dollars).
const DECIMALS: usize = 9;
const HOUR_S: i64 = 3_600;
const DAY_S: i64 = 24 * HOUR_S;

/// The period that one line of a bill covers, in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Granularity {
    Hour,
    Day,
}

impl Granularity {
    /// The dimension's name in the usage API.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Hour => "hour",
            Self::Day => "day",
        }
    }

    const fn seconds(self) -> i64 {
        match self {
            Self::Hour => HOUR_S,
            Self::Day => DAY_S,
        }
    }

    /// Parses the start of a period (RFC 3339 timestamp or date) into its index since 1970.
    ///
    /// # Errors
    /// A message if the text is invalid or not the start of a period.
    pub(crate) fn parse(self, text: &str) -> Result<i64, String> {
        const EXPECTED: &str =
            "is not a valid time; use a day such as 2026-01-31 or an hour such as 2026-01-31T13:00:00Z";
        let whole = if text.contains('T') { text.to_owned() } else { format!("{text}T00:00:00Z") };
        let at = OffsetDateTime::parse(&whole, &Rfc3339).map_err(|_bad| format!("{text:?} {EXPECTED}"))?;
        if at.nanosecond() != 0 || at.unix_timestamp().rem_euclid(self.seconds()) != 0 {
            let part = if self == Self::Day { "a day" } else { "an hour" };
            return Err(format!("{text:?} is not the start of {part} in UTC"));
        }
        Ok(at.unix_timestamp().div_euclid(self.seconds()))
    }

    /// Formats the start of a period in the form that [`Self::parse`] accepts.
    pub(crate) fn format(self, number: i64) -> String {
        let start = OffsetDateTime::from_unix_timestamp(number.saturating_mul(self.seconds())).ok();
        let text = start.and_then(|start| start.format(&Rfc3339).ok()).unwrap_or_else(|| number.to_string());
        match self {
            Self::Hour => text,
            Self::Day => text.split('T').next().unwrap_or_default().to_owned(),
        }
    }
}

/// A quantity that a bill can list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Quantity {
    Requests,
    /// Input tokens, cached ones included.
    Input,
    /// Input tokens that were not read from a cache.
    Uncached,
    /// Input tokens that were read from a cache.
    Cached,
    Output,
    /// In nano-dollars.
    Cost,
}

impl Quantity {
    const ALL: [Self; 6] =
        [Self::Requests, Self::Input, Self::Uncached, Self::Cached, Self::Output, Self::Cost];

    /// The column's name.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Input => "input_tokens",
            Self::Uncached => "uncached_input_tokens",
            Self::Cached => "cached_tokens",
            Self::Output => "output_tokens",
            Self::Cost => "cost",
        }
    }
}

/// A billed amount and its rounding error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BilledAmount {
    /// In the unit of the quantity.
    pub(crate) amount: u64,
    /// Maximum rounding error of `amount`: bills give costs with few decimals.
    pub(crate) rounding_error: u64,
}

impl BilledAmount {
    pub(super) fn add(&mut self, more: Self) {
        self.amount = self.amount.saturating_add(more.amount);
        self.rounding_error = self.rounding_error.saturating_add(more.rounding_error);
    }
}

/// Identifies a line of a bill.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LineKey {
    /// Index of the day or hour since 1970.
    pub(crate) period: i64,
    pub(crate) model: String,
    /// The provider key, if the bill has a key column.
    pub(crate) key: Option<String>,
}

/// The billed amounts for one [`LineKey`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BilledLine {
    /// Line numbers in the file.
    pub(crate) lines: Vec<u32>,
    /// Empty cells are omitted.
    pub(crate) quantities: BTreeMap<Quantity, BilledAmount>,
}

/// A parsed bill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bill {
    pub(crate) granularity: Granularity,
    /// Whether the bill has a key column.
    pub(crate) has_keys: bool,
    /// The quantities that the bill has columns for.
    pub(crate) quantities: Vec<Quantity>,
    pub(crate) lines: BTreeMap<LineKey, BilledLine>,
}

/// The operator's column renames and ignored columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ColumnMapping {
    /// Maps a name in the file to the standard column name.
    pub(crate) renamed: BTreeMap<String, String>,
    pub(crate) ignored: BTreeSet<String>,
}

/// The meaning of a column in a provider's bill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Column {
    Time,
    Model,
    Key,
    Quantity(Quantity),
}

impl Bill {
    /// Parses a bill. `file` is the name used in error messages.
    ///
    /// # Errors
    /// The first twenty errors found.
    pub(crate) fn parse(file: &str, text: &str, columns: &ColumnMapping) -> Result<Self, Vec<SettingError>> {
        let mut state = ParseState { file, faults: Vec::new(), decimals: 0 };
        let rows = match sheet::rows(text) {
            Ok(rows) => rows,
            Err(broken) => {
                state.add((broken.line, broken.column), "", broken.what);
                return Err(state.faults);
            }
        };
        let Some((heading, rows)) = rows.split_first() else {
            state.add((1, 1), "", "the file is empty; the first line must name the columns");
            return Err(state.faults);
        };
        let Some(heading) = HeaderRow::read(heading, columns, &mut state) else { return Err(state.faults) };
        if rows.len() > MAX_LINES {
            state.add((1, 1), "", format!("has more than {MAX_LINES} lines; split it"));
            return Err(state.faults);
        }
        let bill = heading.lines(rows, &mut state);
        if state.faults.is_empty() { Ok(bill) } else { Err(state.faults) }
    }
}

/// The parsed header row.
struct HeaderRow {
    granularity: Granularity,
    /// `None` marks an ignored column.
    columns: Vec<(String, Option<Column>)>,
}

impl HeaderRow {
    fn read(cells: &[Cell], given: &ColumnMapping, state: &mut ParseState<'_>) -> Option<Self> {
        let (mut columns, mut seen, mut granularity) = (Vec::new(), BTreeSet::new(), None);
        for cell in cells {
            if given.ignored.contains(&cell.text) {
                columns.push((cell.text.clone(), None));
                continue;
            }
            let name = given.renamed.get(&cell.text).unwrap_or(&cell.text);
            let quantity = Quantity::ALL.into_iter().find(|quantity| quantity.as_str() == name);
            let column = match name.as_str() {
                "day" | "hour" => {
                    granularity = Some(if name == "day" { Granularity::Day } else { Granularity::Hour });
                    Some(Column::Time)
                }
                "model" => Some(Column::Model),
                "key" => Some(Column::Key),
                _other => quantity.map(Column::Quantity),
            };
            match column {
                None => {
                    let quantities: Vec<_> = Quantity::ALL.iter().map(|quantity| quantity.as_str()).collect();
                    let what = format!(
                        "unknown column; expected day or hour, model, key, {}; map it with --column NAME={}, or skip it with --ignore {}",
                        quantities.join(", "),
                        cell.text,
                        cell.text
                    );
                    state.add_at_cell(cell, &cell.text, what);
                }
                Some(column) if !seen.insert(column) => state.add_at_cell(cell, name, "duplicate column"),
                Some(_first) => {}
            }
            columns.push((name.clone(), column));
        }
        for (column, what) in [(Column::Time, "day or hour"), (Column::Model, "model")] {
            if !seen.contains(&column) {
                state.add((1, 1), "", format!("missing required column: {what}"));
            }
        }
        if !seen.iter().any(|column| matches!(column, Column::Quantity(_))) {
            state.add((1, 1), "", "no column to compare; add one for requests, tokens or cost");
        }
        granularity.filter(|_| state.faults.is_empty()).map(|granularity| Self { granularity, columns })
    }

    fn lines(&self, rows: &[Vec<Cell>], state: &mut ParseState<'_>) -> Bill {
        let mut quantities: Vec<Quantity> = self
            .columns
            .iter()
            .filter_map(|(_name, column)| match column {
                Some(Column::Quantity(quantity)) => Some(*quantity),
                Some(Column::Time | Column::Model | Column::Key) | None => None,
            })
            .collect();
        quantities.sort_unstable();
        let has_keys = self.columns.iter().any(|(_name, column)| *column == Some(Column::Key));
        let mut bill = Bill { granularity: self.granularity, has_keys, quantities, lines: BTreeMap::new() };
        for row in rows {
            let Some(first) = row.first() else { continue };
            if row.len() != self.columns.len() {
                let what = format!("has {} cells, but the header has {}", row.len(), self.columns.len());
                state.add_at_cell(first, "", what);
                continue;
            }
            let Some((subject, billed)) = self.line(row, has_keys, state) else { continue };
            if let Some(earlier) = bill.lines.get(&subject).and_then(|billed| billed.lines.first()) {
                let what = format!(
                    "has the same time, model and key as line {earlier}; merge the lines or remove one"
                );
                state.add_at_cell(first, "", what);
                continue;
            }
            bill.lines.insert(subject, billed);
        }
        let slack = slack(state.decimals);
        for cost in bill.lines.values_mut().filter_map(|billed| billed.quantities.get_mut(&Quantity::Cost)) {
            cost.rounding_error = slack;
        }
        bill
    }

    fn line(&self, row: &[Cell], keyed: bool, state: &mut ParseState<'_>) -> Option<(LineKey, BilledLine)> {
        let before = state.faults.len();
        let mut subject = LineKey { period: 0, model: String::new(), key: keyed.then(String::new) };
        let mut billed = BilledLine {
            lines: row.first().map(|cell| cell.line).into_iter().collect(),
            ..BilledLine::default()
        };
        for ((name, column), cell) in self.columns.iter().zip(row) {
            let read = match column {
                None => Ok(()),
                Some(Column::Time) => self.granularity.parse(&cell.text).map(|at| subject.period = at),
                Some(Column::Model) if cell.text.is_empty() => Err("is empty".to_owned()),
                Some(Column::Model) => {
                    subject.model.clone_from(&cell.text);
                    Ok(())
                }
                Some(Column::Key) => {
                    subject.key = Some(cell.text.clone());
                    Ok(())
                }
                Some(Column::Quantity(_)) if cell.text.is_empty() => Ok(()),
                Some(Column::Quantity(quantity)) => {
                    let amount = match quantity {
                        Quantity::Cost => parse_dollars(&cell.text).map(|(amount, decimals)| {
                            state.decimals = state.decimals.max(decimals);
                            amount
                        }),
                        _count => parse_count(&cell.text),
                    };
                    amount.map(|amount| {
                        billed.quantities.insert(*quantity, BilledAmount { amount, rounding_error: 0 });
                    })
                }
            };
            if let Err(what) = read {
                state.add_at_cell(cell, name, what);
            }
        }
        (state.faults.len() == before).then_some((subject, billed))
    }
}

/// Parses a count of calls or tokens.
fn parse_count(text: &str) -> Result<u64, String> {
    let amount = text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten();
    amount.ok_or_else(|| format!("{text:?} is not a whole number; use digits only"))
}

/// Parses dollars into nano-dollars, rounding half up. Also returns the number of decimals given.
fn parse_dollars(text: &str) -> Result<(u64, usize), String> {
    let invalid = || format!("{text:?} is not an amount of dollars; use a plain number such as 12 or 0.15");
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if !digits(whole) || !digits(fraction) {
        return Err(invalid());
    }
    let kept: String = fraction.chars().chain(std::iter::repeat('0')).take(DECIMALS).collect();
    let whole: u128 = whole.parse().map_err(|_large| invalid())?;
    let nano: u128 = kept.parse().map_err(|_large| invalid())?;
    let up = u128::from(fraction.as_bytes().get(DECIMALS).is_some_and(|digit| *digit >= b'5'));
    let total = whole.saturating_mul(1_000_000_000).saturating_add(nano).saturating_add(up);
    let largest = |_large| format!("{text} exceeds the largest amount, $18446744073.70");
    let decimals = text.split_once('.').map_or(0, |(_whole, fraction)| fraction.len());
    Ok((u64::try_from(total).map_err(largest)?, decimals))
}

/// Maximum rounding error of a cost written with `decimals` places: half a unit of the last place.
fn slack(decimals: usize) -> u64 {
    let zeros = u32::try_from(DECIMALS.saturating_sub(decimals)).unwrap_or_default();
    10_u64.saturating_pow(zeros).div_ceil(2)
}

/// State collected while a bill is parsed.
struct ParseState<'a> {
    file: &'a str,
    faults: Vec<SettingError>,
    /// Highest number of decimals seen in a cost.
    decimals: usize,
}

impl ParseState<'_> {
    fn add_at_cell(&mut self, cell: &Cell, field: &str, what: impl Into<String>) {
        self.add((cell.line, cell.column), field, what);
    }

    fn add(&mut self, (line, column): (u32, u32), field: &str, what: impl Into<String>) {
        if self.faults.len() < MAX_FAULTS {
            let (file, field) = (self.file.to_owned(), field.to_owned());
            self.faults.push(SettingError { file, line, column, field, what: what.into() });
        }
    }
}
