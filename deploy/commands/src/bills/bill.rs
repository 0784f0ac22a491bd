//! Parses a provider's bill: amounts per day or hour, model and key.

use std::collections::BTreeMap;

use settings::SettingError;

use super::columns::{self, ColumnMapping, HeaderRow};
use super::exports::Export;
use super::lines::RowReader;
use super::sheet::{self, Cell};
use super::times::Granularity;

const MAX_LINES: usize = 1_000_000;
/// Maximum number of errors reported for one bill.
const MAX_FAULTS: usize = 20;

/// A quantity that a bill can list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::VariantArray)]
pub enum Quantity {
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
    pub(super) const ALL: [Self; 6] = base::variants();

    /// The column's name.
    pub const fn as_str(self) -> &'static str {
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
    /// In the unit of the quantity. A credit is negative.
    pub(crate) amount: i64,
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
pub struct LineKey {
    /// Index of the day or hour since 1970.
    pub period: i64,
    pub(crate) model: String,
    /// The provider key, if the bill has a key column.
    pub key: Option<String>,
}

/// The billed amounts for one [`LineKey`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BilledLine {
    /// Line numbers in the file.
    pub lines: Vec<u32>,
    /// Empty cells are omitted.
    pub(crate) quantities: BTreeMap<Quantity, BilledAmount>,
}

impl BilledLine {
    pub(super) fn add(&mut self, more: Self) {
        self.lines.extend(more.lines);
        for (quantity, amount) in more.quantities {
            self.quantities.entry(quantity).or_default().add(amount);
        }
    }
}

/// The reason why a line of the file is not compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SkipReason {
    Summary,
    OtherService,
}

impl SkipReason {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Summary => "totals, notes or headings",
            Self::OtherService => "charges for other services",
        }
    }
}

/// A parsed bill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bill {
    pub(crate) granularity: Granularity,
    pub export: Option<Export>,
    /// Whether the bill has a key column.
    pub(crate) has_keys: bool,
    /// The quantities that the bill has columns for.
    pub(crate) quantities: Vec<Quantity>,
    pub lines: BTreeMap<LineKey, BilledLine>,
    /// Line numbers in the file.
    pub skipped: BTreeMap<SkipReason, Vec<u32>>,
}

impl Bill {
    /// Parses a bill. `file` is the name used in error messages.
    ///
    /// # Errors
    /// The first twenty errors found.
    pub fn parse(file: &str, text: &str, given: &ColumnMapping) -> Result<Self, Vec<SettingError>> {
        let mut errors = BillErrors { file, faults: Vec::new() };
        Self::read(text, given, &mut errors).filter(|_bill| errors.is_empty()).ok_or(errors.faults)
    }

    fn read(text: &str, given: &ColumnMapping, errors: &mut BillErrors<'_>) -> Option<Self> {
        let start = columns::find_start(text, given);
        let rows = sheet::rows(text, start)
            .map_err(|broken| errors.add((broken.line, broken.column), "", broken.what))
            .ok()?;
        let Some((heading, rows)) = rows.split_first() else {
            errors.add((1, 1), "", "the file is empty; the first line must name the columns");
            return None;
        };
        let header = HeaderRow::read(heading, given, errors)?;
        if rows.len() > MAX_LINES {
            errors.add((1, 1), "", format!("has more than {MAX_LINES} lines; split it"));
            return None;
        }
        Some(RowReader::new(&header, rows, given, start.separator).read(rows, errors))
    }
}

/// The errors found in a bill.
pub(super) struct BillErrors<'a> {
    file: &'a str,
    faults: Vec<SettingError>,
}

impl BillErrors<'_> {
    pub(super) const fn is_empty(&self) -> bool {
        self.faults.is_empty()
    }

    pub(super) fn add_at_cell(&mut self, cell: &Cell, field: &str, what: impl Into<String>) {
        self.add((cell.line, cell.column), field, what);
    }

    pub(super) fn add(&mut self, (line, column): (u32, u32), field: &str, what: impl Into<String>) {
        if self.faults.len() < MAX_FAULTS {
            let file = self.file.to_owned();
            let field = field.to_owned();
            self.faults.push(SettingError { file, line, column, field, what: what.into() });
        }
    }
}
