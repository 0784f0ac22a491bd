//! Compares a running call's usage with the holds of its strict budgets.
//!
//! A hold covers everything that was requested, so a call within its bounds never exceeds it. A model that ignores its
//! output cap can; the call is then ended, because no budget covers the excess.

use base::{Amount, BudgetId, PriceVersion, Unit, Usage};

/// The amounts that strict budgets hold for one call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldLimits {
    price: Option<PriceVersion>,
    held: Vec<(BudgetId, Unit, Amount)>,
}

impl HoldLimits {
    /// Creates the check for a call with this price and these holds.
    pub const fn new(price: Option<PriceVersion>, held: Vec<(BudgetId, Unit, Amount)>) -> Self {
        Self { price, held }
    }

    /// The first budget whose hold is less than the cost of `usage`.
    pub fn exceeded(&self, usage: &Usage) -> Option<BudgetId> {
        let exceeded = self.held.iter().find(|(_budget, unit, held)| self.amount(*unit, usage) > *held);
        exceeded.map(|(budget, _unit, _held)| *budget)
    }

    fn amount(&self, unit: Unit, usage: &Usage) -> Amount {
        match unit {
            Unit::Requests => Amount(1),
            Unit::Tokens => Amount(usage.input.saturating_add(usage.output).0),
            Unit::InputTokens => Amount(usage.input.0),
            Unit::OutputTokens => Amount(usage.output.0),
            Unit::NanoUsd => Amount(self.price.as_ref().map_or(0, |price| price.cost(usage).0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use base::{LongInputTier, NanoUsd, Rates, Tokens};
    use proptest::prelude::*;

    use super::*;

    const UNITS: [Unit; 5] =
        [Unit::Requests, Unit::Tokens, Unit::InputTokens, Unit::OutputTokens, Unit::NanoUsd];

    #[test]
    fn the_budget_that_holds_too_little_is_named() {
        let price = PriceVersion {
            rates: Rates { input: NanoUsd(1_000_000), output: NanoUsd(2_000_000), ..Rates::default() },
            ..PriceVersion::default()
        };
        let held =
            vec![(BudgetId(1), Unit::OutputTokens, Amount(60)), (BudgetId(2), Unit::NanoUsd, Amount(110))];
        let spending = HoldLimits::new(Some(price), held);
        let exceeded = |output| spending.exceeded(&Usage::of_text(Tokens(10), Tokens(output)));
        assert_eq!([exceeded(50), exceeded(51), exceeded(61)], [None, Some(BudgetId(2)), Some(BudgetId(1))]);
        assert_eq!(HoldLimits::default().exceeded(&Usage::of_text(Tokens(10), Tokens(10))), None);
    }

    proptest! {
        /// A hold computed from a call's bounds covers any usage within those bounds.
        #[test]
        fn within_its_bounds_no_call_is_beyond_its_hold(
            rates in (0u64..1 << 40, 0u64..1 << 40, 0u64..1 << 40), above in 0u64..2_000,
            most in (0u64..2_000, 0u64..2_000), used in (0u64..2_000, 0u64..2_000),
        ) {
            let of = |more| Rates { input: NanoUsd(rates.0 + more), output: NanoUsd(rates.1), ..Rates::default() };
            let tiers = vec![LongInputTier { above: Tokens(above), rates: of(rates.2) }];
            let price = PriceVersion { rates: of(0), tiers, ..PriceVersion::default() };
            let most = Usage::of_text(Tokens(most.0), Tokens(most.1));
            let used = Usage::of_text(Tokens(used.0).min(most.input), Tokens(used.1).min(most.output));
            let bound = price.upper_bound(&most);
            let amounts = HoldLimits::new(Some(price.clone()), Vec::new());
            let held = UNITS.map(|unit| {
                let held = if unit == Unit::NanoUsd { Amount(bound.0) } else { amounts.amount(unit, &most) };
                (BudgetId(0), unit, held)
            });
            prop_assert_eq!(HoldLimits::new(Some(price), held.into()).exceeded(&used), None);
        }
    }
}
