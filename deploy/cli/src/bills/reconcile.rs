//! The comparison: each line of a bill against what was counted, and what was counted against the bill.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use serde::Serialize;
use usage_store::ReceiptTotal;

use super::bill::{Bill, BilledAmount, BilledLine, LineKey, Quantity};

/// Millionths in one percent.
const PERCENT: u64 = 10_000;
const WHOLE: u128 = 1_000_000;

/// By how much a figure may differ from what was counted, in millionths of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tolerance(pub(crate) u64);

impl FromStr for Tolerance {
    type Err = String;

    /// Reads percent, such as `0.5`.
    fn from_str(text: &str) -> Result<Self, String> {
        let invalid =
            || "must be percent between 0 and 100 with at most four decimals, such as 0.5".to_owned();
        let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
        let digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        if !digits(whole) || !digits(fraction) || fraction.len() > 4 {
            return Err(invalid());
        }
        let millionths = format!("{whole}{fraction:0<4}").parse().map_err(|_large| invalid())?;
        if millionths > 100 * PERCENT { Err(invalid()) } else { Ok(Self(millionths)) }
    }
}

/// What was counted of one subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordedUsage(pub(crate) ReceiptTotal);

impl RecordedUsage {
    pub(crate) fn add(&mut self, more: &ReceiptTotal) {
        let ReceiptTotal { calls, attempts, estimated, input, cached_input, output, cost } = more;
        let sum = &mut self.0;
        sum.calls = sum.calls.saturating_add(*calls);
        sum.attempts = sum.attempts.saturating_add(*attempts);
        sum.estimated = sum.estimated.saturating_add(*estimated);
        sum.input = sum.input.saturating_add(*input);
        sum.cached_input = sum.cached_input.saturating_add(*cached_input);
        sum.output = sum.output.saturating_add(*output);
        sum.cost = sum.cost.saturating_add(*cost);
    }

    /// How much of a figure.
    pub(crate) const fn amount(&self, quantity: Quantity) -> u64 {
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

/// What came of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MatchState {
    /// Every figure that the bill tells agrees.
    Agrees,
    /// Some figure does not.
    Differs,
    /// There were calls, and the bill has none.
    NotBilled,
    /// The bill has calls, and there were none.
    NotOurs,
}

impl MatchState {
    pub(crate) const ALL: [Self; 4] = [Self::Agrees, Self::Differs, Self::NotBilled, Self::NotOurs];

    /// For people.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Agrees => "agrees",
            Self::Differs => "differs",
            Self::NotBilled => "not billed",
            Self::NotOurs => "not ours",
        }
    }
}

/// A figure of a bill, and ours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AmountComparison {
    /// What the bill says.
    pub(crate) billed: u64,
    /// What was counted.
    pub(crate) counted: u64,
    /// Whether the two agree.
    pub(crate) agrees: bool,
}

impl AmountComparison {
    /// How much more the bill says.
    pub(crate) fn excess(&self) -> i128 {
        i128::from(self.billed) - i128::from(self.counted)
    }

    /// The same in percent of what was counted, with two decimals, cut off; `None` where nothing was.
    pub(crate) fn percent(&self) -> Option<String> {
        let hundredths = (self.excess() * 10_000).checked_div(i128::from(self.counted))?;
        let sign = if self.excess() < 0 { '-' } else { '+' };
        let size = hundredths.unsigned_abs();
        Some(format!("{sign}{}.{:02}", size / 100, size % 100))
    }
}

/// One subject of a bill, or of what was counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ComparedLine {
    pub(crate) subject: LineKey,
    pub(crate) state: MatchState,
    /// The file's lines; none when it is not billed.
    pub(crate) lines: Vec<u32>,
    /// Of the figures that the bill tells.
    pub(crate) quantities: BTreeMap<Quantity, AmountComparison>,
    /// Calls of ours whose tokens are a bound because the provider reported none.
    pub(crate) estimated: u64,
}

/// Compares a bill with what was counted of the same times.
pub(crate) fn reconcile(
    bill: &Bill,
    counted: &BTreeMap<LineKey, RecordedUsage>,
    tolerance: Tolerance,
) -> Vec<ComparedLine> {
    let subjects: BTreeSet<&LineKey> = bill.lines.keys().chain(counted.keys()).collect();
    let line = |subject: &LineKey| line(bill, subject, counted.get(subject), tolerance);
    subjects.into_iter().filter_map(line).collect()
}

/// `None`: nothing was counted that the bill would tell.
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
    let nothing = |of: fn(&AmountComparison) -> u64| quantities.values().all(|quantity| of(quantity) == 0);
    let state = match billed {
        None if nothing(|quantity| quantity.counted) => return None,
        None => MatchState::NotBilled,
        Some(_) if counted.is_none() && !nothing(|quantity| quantity.billed) => MatchState::NotOurs,
        Some(_) if quantities.values().all(|quantity| quantity.agrees) => MatchState::Agrees,
        Some(_) => MatchState::Differs,
    };
    let lines = billed.map(|billed| billed.lines.clone()).unwrap_or_default();
    Some(ComparedLine { subject: subject.clone(), state, lines, quantities, estimated: recorded.0.estimated })
}

/// Costs of ours are rounded up to a nano-dollar, each call's by itself.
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
    let difference = billed.amount.abs_diff(counted);
    let tolerated = u128::from(difference) * WHOLE <= u128::from(tolerance) * u128::from(counted);
    AmountComparison { billed: billed.amount, counted, agrees: difference <= slack || tolerated }
}
