//! Compares a bill with recorded usage in both directions.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use central_api::SpendTotal;
use serde::Serialize;
use usage_store::ReceiptTotal;

use super::bill::{Bill, BilledAmount, BilledLine, LineKey, Quantity};

/// Millionths in one percent.
const PERCENT: u64 = 10_000;
const WHOLE: u128 = 1_000_000;

/// Allowed difference from the recorded amount, in millionths of that amount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tolerance(pub u64);

impl FromStr for Tolerance {
    type Err = String;

    /// Parses a percentage, such as `0.5`.
    fn from_str(text: &str) -> Result<Self, String> {
        let invalid =
            || "must be a percentage between 0 and 100 with at most four decimals, such as 0.5".to_owned();
        let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
        let digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        if !digits(whole) || !digits(fraction) || fraction.len() > 4 {
            return Err(invalid());
        }
        let millionths = format!("{whole}{fraction:0<4}").parse().map_err(|_large| invalid())?;
        if millionths > 100 * PERCENT { Err(invalid()) } else { Ok(Self(millionths)) }
    }
}

/// Usage recorded for one [`LineKey`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordedUsage(pub ReceiptTotal);

impl RecordedUsage {
    pub fn add(&mut self, more: &SpendTotal) {
        let SpendTotal { calls, attempts, estimated, input, cached_input, output, cost, .. } = *more;
        self.0.add(&ReceiptTotal {
            calls,
            attempts,
            estimated,
            input,
            cached_input,
            output,
            ..ReceiptTotal::default()
        });
        self.0.cost = self.0.cost.saturating_add_signed(cost);
    }

    pub const fn amount(&self, quantity: Quantity) -> u64 {
        match quantity {
            Quantity::Requests => self.0.calls,
            Quantity::Input => self.0.input,
            Quantity::Uncached => self.0.input.saturating_sub(self.0.cached_input),
            Quantity::Cached => self.0.cached_input,
            Quantity::Output => self.0.output,
            Quantity::Cost => self.0.cost,
        }
    }
}

/// The result of comparing one line.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::VariantArray, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum MatchState {
    /// Every billed quantity matches.
    Agrees,
    /// At least one quantity does not match.
    Differs,
    /// Calls were recorded but are missing from the bill.
    #[strum(serialize = "not billed")]
    NotBilled,
    /// Calls were billed but none were recorded.
    #[strum(serialize = "not ours")]
    NotOurs,
}

impl MatchState {
    pub const ALL: [Self; 4] = base::variants();

    /// The label used in table, CSV and JSON output.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// A billed amount and the corresponding recorded amount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AmountComparison {
    /// A credit is negative.
    pub(crate) billed: i64,
    pub counted: u64,
    /// Whether they match, allowing for rounding and the tolerance.
    pub agrees: bool,
}

impl AmountComparison {
    /// Billed minus recorded.
    pub(crate) fn excess(&self) -> i128 {
        i128::from(self.billed) - i128::from(self.counted)
    }

    /// The excess in percent of the recorded amount, truncated to two decimals. `None` if nothing was recorded.
    pub(crate) fn percent(&self) -> Option<String> {
        let hundredths = (self.excess() * 10_000).checked_div(i128::from(self.counted))?;
        let sign = if self.excess() < 0 { '-' } else { '+' };
        let size = hundredths.unsigned_abs();
        Some(format!("{sign}{}.{:02}", size / 100, size % 100))
    }
}

/// The comparison for one [`LineKey`] that was billed, recorded or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComparedLine {
    pub subject: LineKey,
    pub state: MatchState,
    /// Line numbers in the file; empty if not billed.
    pub lines: Vec<u32>,
    /// One entry per quantity that the bill lists.
    pub(crate) quantities: BTreeMap<Quantity, AmountComparison>,
    /// Recorded calls whose token counts are upper bounds, because the provider reported no usage.
    pub estimated: u64,
}

/// Compares a bill with the usage recorded for the same periods.
pub fn reconcile(
    bill: &Bill,
    counted: &BTreeMap<LineKey, RecordedUsage>,
    tolerance: Tolerance,
) -> Vec<ComparedLine> {
    let subjects: BTreeSet<&LineKey> = bill.lines.keys().chain(counted.keys()).collect();
    let line = |subject: &LineKey| line(bill, subject, counted.get(subject), tolerance);
    subjects.into_iter().filter_map(line).collect()
}

/// Returns `None` if the key is not billed and all its recorded quantities that the bill lists are zero.
fn line(
    bill: &Bill,
    subject: &LineKey,
    counted: Option<&RecordedUsage>,
    tolerance: Tolerance,
) -> Option<ComparedLine> {
    let recorded = counted.copied().unwrap_or_default();
    let billed = bill.lines.get(subject);
    let quantity = |quantity: &Quantity| {
        let listed = match billed {
            Some(BilledLine { quantities, .. }) => *quantities.get(quantity)?,
            None => BilledAmount::default(),
        };
        Some((*quantity, compare_amount(listed, *quantity, &recorded, tolerance)))
    };
    let quantities: BTreeMap<Quantity, AmountComparison> =
        bill.quantities.iter().filter_map(quantity).collect();
    let nothing = |is_zero: fn(&AmountComparison) -> bool| quantities.values().all(is_zero);
    let state = match billed {
        None if nothing(|quantity| quantity.counted == 0) => return None,
        None => MatchState::NotBilled,
        Some(_) if counted.is_none() && !nothing(|quantity| quantity.billed == 0) => MatchState::NotOurs,
        Some(_) if quantities.values().all(|quantity| quantity.agrees) => MatchState::Agrees,
        Some(_) => MatchState::Differs,
    };
    let lines = billed.map(|billed| billed.lines.clone()).unwrap_or_default();
    Some(ComparedLine { subject: subject.clone(), state, lines, quantities, estimated: recorded.0.estimated })
}

/// Compares one quantity. Each call's recorded cost is rounded up, so costs may differ by a nano-dollar per call.
fn compare_amount(
    billed: BilledAmount,
    quantity: Quantity,
    recorded: &RecordedUsage,
    Tolerance(tolerance): Tolerance,
) -> AmountComparison {
    let counted = recorded.amount(quantity);
    let slack = match quantity {
        Quantity::Cost => billed.rounding_error.saturating_add(recorded.0.calls),
        Quantity::Requests | Quantity::Input | Quantity::Uncached | Quantity::Cached | Quantity::Output => 0,
    };
    let difference = i128::from(billed.amount).abs_diff(i128::from(counted));
    let tolerated = difference * WHOLE <= u128::from(tolerance) * u128::from(counted);
    AmountComparison { billed: billed.amount, counted, agrees: difference <= u128::from(slack) || tolerated }
}
