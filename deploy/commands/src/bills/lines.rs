//! Reads the rows below a bill's header, and sums them per period, model and key.

use std::collections::BTreeMap;

use super::bill::{Bill, BillErrors, BilledAmount, BilledLine, LineKey, Quantity, SkipReason};
use super::columns::{Column, ColumnMapping, HeaderRow, compact};
use super::exports::Export;
use super::numbers::{self, DecimalMark};
use super::sheet::Cell;
use super::times::{self, DateOrder};

/// Labels of a row of totals, as [`compact`] writes them.
const TOTALS: [&str; 6] = ["total", "totals", "grandtotal", "subtotal", "sum", "summe"];

/// Cells that stand for no value, in lower case.
const BLANKS: [&str; 9] = ["", "-", "--", "–", "n/a", "na", "nan", "null", "none"];

/// Reads the rows of one bill.
pub(super) struct RowReader<'a> {
    header: &'a HeaderRow,
    date_order: Option<DateOrder>,
    decimal_mark: Option<DecimalMark>,
    /// Whether the currency column describes the cost column.
    checks_currency: bool,
    /// Highest number of decimals seen in a cost.
    decimals: usize,
}

impl<'a> RowReader<'a> {
    pub(super) fn new(
        header: &'a HeaderRow,
        rows: &[Vec<Cell>],
        given: &ColumnMapping,
        separator: u8,
    ) -> Self {
        let figures = rows.iter().flat_map(|row| header.columns.iter().zip(row));
        let figures = figures.filter(|((_name, column), _cell)| matches!(column, Column::Quantity(_)));
        let decimal_mark = given
            .decimal_mark
            .or_else(|| numbers::decimal_mark(figures.map(|(_column, cell)| cell.text.as_str()), separator));
        // Azure writes the month first. Another separator shows that a spreadsheet has rewritten the file.
        let is_azure = header.export == Some(Export::Azure) && separator == b',';
        let cost = header.columns.iter().find(|(_name, column)| *column == Column::Quantity(Quantity::Cost));
        Self {
            header,
            date_order: given.date_order.or_else(|| is_azure.then_some(DateOrder::Mdy)),
            decimal_mark,
            checks_currency: cost.is_some_and(|(name, _column)| !compact(name).contains("usd")),
            decimals: 0,
        }
    }

    pub(super) fn read(mut self, rows: &[Vec<Cell>], errors: &mut BillErrors<'_>) -> Bill {
        let header = self.header;
        let mut bill = Bill {
            granularity: header.granularity,
            export: header.export,
            has_keys: header.position(Column::Key).is_some(),
            quantities: header.quantities(),
            lines: BTreeMap::new(),
            skipped: BTreeMap::new(),
        };
        let mut seen = BTreeMap::new();
        for (at, row) in rows.iter().enumerate() {
            let Some(first) = row.first() else { continue };
            let read = self.check_summary(row, at + 1 == rows.len()).and_then(|()| self.row(row, errors));
            let (subject, billed) = match read {
                Ok(Some(line)) => line,
                Ok(None) => continue,
                Err(reason) => {
                    bill.skipped.entry(reason).or_default().push(first.line);
                    continue;
                }
            };
            // An export may split its lines by something that it has no column for.
            if header.export.is_none() {
                let ignored = header
                    .columns
                    .iter()
                    .zip(row)
                    .filter(|((_name, column), _cell)| *column == Column::Ignored);
                let ignored: Vec<_> = ignored.map(|(_column, cell)| &cell.text).collect();
                let earlier = *seen.entry((subject.clone(), ignored)).or_insert(first.line);
                if earlier != first.line {
                    let what = format!(
                        "has the same time, model and key as line {earlier}; merge the lines or remove one"
                    );
                    errors.add_at_cell(first, "", what);
                }
            }
            bill.lines.entry(subject).or_default().add(billed);
        }
        // Until here, a cost's rounding error counted its cells.
        for cost in bill.lines.values_mut().filter_map(|billed| billed.quantities.get_mut(&Quantity::Cost)) {
            cost.rounding_error = cost.rounding_error.saturating_mul(numbers::rounding_error(self.decimals));
        }
        bill
    }

    fn cell<'r>(&self, row: &'r [Cell], column: Column) -> Option<&'r Cell> {
        row.get(self.header.position(column)?)
    }

    fn text<'r>(&self, row: &'r [Cell], column: Column) -> Option<&'r str> {
        self.cell(row, column).map(|cell| cell.text.as_str())
    }

    /// Fails for a row of totals, a repeated header row or a note.
    fn check_summary(&self, row: &[Cell], is_last: bool) -> Result<(), SkipReason> {
        let [time, model] =
            [Column::Time, Column::Model].map(|column| self.text(row, column).unwrap_or_default());
        let is_label = |text: &str| TOTALS.contains(&compact(text).as_str());
        let has_time = !time.is_empty() && times::instant(time, self.date_order).is_ok();
        let mut filled = row.iter().map(|cell| cell.text.as_str()).filter(|text| !text.is_empty());
        let is_summary = is_label(model)
            || (!has_time
                && (filled.clone().any(is_label)
                    || (is_last && time.is_empty() && model.is_empty())
                    || row.iter().map(|cell| &cell.text).eq(self
                        .header
                        .columns
                        .iter()
                        .map(|(name, _column)| name))
                    || matches!((filled.next(), filled.next()), (Some(note), None) if note.starts_with('#') || note.contains(' '))));
        if is_summary { Err(SkipReason::Summary) } else { Ok(()) }
    }

    /// Returns `None` for a row with errors, and for one that has neither a model nor usage.
    fn row(
        &mut self,
        row: &[Cell],
        errors: &mut BillErrors<'_>,
    ) -> Result<Option<(LineKey, BilledLine)>, SkipReason> {
        let Some(()) = self.check_width(row, errors) else { return Ok(None) };
        let item = self.text(row, Column::Model).unwrap_or_default();
        let model = match self.header.export {
            Some(export) => export
                .charge(item, self.text(row, Column::Service), self.text(row, Column::Product))
                .ok_or(SkipReason::OtherService)?,
            None => item.to_owned(),
        };
        let key = self.text(row, Column::Key).map(str::to_owned);
        let mut subject = LineKey { period: 0, model, key };
        let mut billed = BilledLine::default();
        billed.lines.extend(row.first().map(|cell| cell.line));
        let mut is_valid = true;
        for ((name, column), cell) in self.header.columns.iter().zip(row) {
            let read = match column {
                Column::Time => self.period(&cell.text).map(|period| subject.period = period),
                Column::Quantity(_) | Column::Currency if is_blank(&cell.text) => Ok(()),
                Column::Quantity(quantity) => self
                    .amount(*quantity, &cell.text)
                    .map(|amount| billed.quantities.entry(*quantity).or_default().add(amount)),
                Column::Currency if self.checks_currency && !cell.text.eq_ignore_ascii_case("usd") => {
                    Err(format!(
                        "costs are in {:?}, not in US dollars; convert them and add --ignore {name}",
                        cell.text
                    ))
                }
                _other => Ok(()),
            };
            if let Err(what) = read {
                is_valid = false;
                errors.add_at_cell(cell, name, what);
            }
        }
        let is_unused = is_blank(item) && billed.quantities.values().all(|billed| billed.amount == 0);
        if let Some(cell) = self.cell(row, Column::Model).filter(|_cell| item.is_empty() && !is_unused) {
            errors.add_at_cell(cell, "model", "is empty; export the bill grouped by model or line item");
            return Ok(None);
        }
        // A line with only `NaN` or `N/A` would agree with anything.
        let mut figures = self
            .header
            .columns
            .iter()
            .zip(row)
            .filter(|((_name, column), _cell)| matches!(column, Column::Quantity(_)));
        if is_valid
            && !is_unused
            && billed.quantities.is_empty()
            && let Some(((name, _column), cell)) =
                figures.find(|(_column, cell)| cell.text.contains(char::is_alphabetic))
        {
            errors.add_at_cell(
                cell,
                name,
                format!("{:?} leaves nothing to compare; write a number", cell.text),
            );
        }
        Ok((is_valid && !is_unused).then_some((subject, billed)))
    }

    /// A row has a cell for each heading. Other cells must be empty, except a first one, which numbers the rows.
    fn check_width(&self, row: &[Cell], errors: &mut BillErrors<'_>) -> Option<()> {
        let columns = &self.header.columns;
        let named =
            columns.iter().rposition(|(_name, column)| *column != Column::Unnamed).map_or(0, |last| last + 1);
        let is_stray = |(at, cell): (usize, &Cell)| {
            !cell.text.is_empty() && columns.get(at).is_none_or(|(_name, column)| *column == Column::Unnamed)
        };
        let what = if row.len() < named {
            format!("has {} cells, but the header has {named}", row.len())
        } else if row.iter().enumerate().skip(1).any(is_stray) {
            "has a cell without a heading; put cells that contain the separator in quotes".to_owned()
        } else {
            return Some(());
        };
        errors.add_at_cell(row.first()?, "", what);
        None
    }

    fn period(&self, text: &str) -> Result<i64, String> {
        let (at, offset) = times::instant(text, self.date_order)?;
        let granularity = self.header.granularity;
        // The lines of an export may cover minutes or hours. A day in another time zone is part of two periods.
        if self.header.export.is_some() && offset.is_zero() {
            return Ok(granularity.containing(at));
        }
        granularity.starting_at(at).ok_or_else(|| granularity.not_a_start(text))
    }

    fn amount(&mut self, quantity: Quantity, text: &str) -> Result<BilledAmount, String> {
        if quantity != Quantity::Cost {
            return Ok(BilledAmount { amount: numbers::count(text, self.decimal_mark)?, rounding_error: 0 });
        }
        let (amount, decimals) = numbers::dollars(text, self.decimal_mark)?;
        self.decimals = self.decimals.max(decimals);
        Ok(BilledAmount { amount, rounding_error: 1 })
    }
}

fn is_blank(text: &str) -> bool {
    BLANKS.iter().any(|blank| blank.eq_ignore_ascii_case(text))
}
