//! Measures how fast one budget is held and spent at this edge, and derives how much credit to lease.
//!
//! Rates are exponentially weighted moving averages over ticks of about 250 ms. A new sample has weight 0.3.
//!
//! The credit of a lost edge stays reserved for the rest of its window. Beyond a negligible share of the limit, credit
//! therefore follows sustained spending and the holds that were open at once, not a burst or the sum of worst cases.

use std::time::Duration;

use base::{Amount, Mono};

use super::TICK;

/// Credit covers holds for at most this long, and only actual charges beyond it. This bridges a failover of central's
/// leader (measured at 3.0 to 3.5 s over 200 ms links).
const BRIDGE_MS: u128 = 4_000;
/// Credit covers the budget's whole horizon as long as that takes at most 1/20 of the remaining budget.
const MAX_SHARE_DIVISOR: u64 = 20;
/// Burst allowance in calls of the largest size: the minimum, and the maximum while plenty of budget remains.
const BURST: (u128, u128) = (2, 16);
/// Remaining percentages of the limit between which the failover bridge shrinks from full to zero.
const BRIDGE_FADE_PERCENT: (u128, u128) = (20, 3);
/// Minimum and maximum averaging period of the spending rate that sizes standing credit.
const AVERAGING_PERIOD: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(60));
/// Credit that no measurement justifies is at most the limit divided by this.
pub(super) const SPECULATIVE_DIVISOR: u64 = 4_000;
/// Spending counts as sustained once it has lasted this long.
const SUSTAINED_AFTER: Duration = Duration::from_secs(30);
/// A pause counts towards that with at most the first time, and one as long as the second starts it anew.
const PAUSE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));
/// Until then it is extrapolated over at most this time, times the square of the fraction that has passed.
const MAX_EARLY_FORECAST_MS: u128 = 600_000;
/// The holds of this long fit under the ceiling.
const HEADROOM_MS: u128 = 500;

/// The demand for one budget.
#[derive(Debug, Default)]
pub(super) struct BudgetDemand {
    /// Amount held per second.
    holds: u64,
    /// Amount charged per second.
    charges: u64,
    held: u128,
    charged: u128,
    largest: Amount,
    measured: Option<Mono>,
    noticed: Option<Mono>,
    /// The largest hold of the last tick that had calls.
    latest: Amount,
    /// The largest hold of the last minutes of use. It does not decay while no calls come.
    peak: Amount,
    /// Like `peak`, for the charge of a call.
    peak_charge: Amount,
    /// The sum of the open holds at the last tick.
    open: Amount,
    /// Like `peak`, for `open`.
    peak_open: Amount,
    spending: ChargeAverage,
    /// The standing credit of an earlier incarnation, and when it was taken over. It applies until the first call.
    inherited: Option<(Amount, Mono)>,
}

/// A moving average of charges that keeps its value while nothing is charged.
#[derive(Debug, Default)]
struct ChargeAverage {
    sum: u64,
    /// The time that `sum` covers.
    span: Duration,
    /// How long the spending has lasted.
    lasted: Duration,
    updated: Option<Mono>,
}

impl ChargeAverage {
    fn add(&mut self, charged: u128, now: Mono) {
        let pause = self.updated.replace(now).map_or(TICK, |at| now.since(at));
        self.lasted = if pause < PAUSE.1 { self.lasted.saturating_add(pause.min(PAUSE.0)) } else { TICK };
        let span = self.span.saturating_add(pause);
        self.span = span.min(AVERAGING_PERIOD.1);
        let kept = u128::from(self.sum) * self.span.as_millis() / span.as_millis().max(1);
        self.sum = saturate(kept.saturating_add(charged)).0;
    }

    /// The part of `ms` over which the spending so far may be extrapolated.
    fn forecast(&self, ms: u128) -> u128 {
        if self.lasted >= SUSTAINED_AFTER {
            return ms;
        }
        ms.min(MAX_EARLY_FORECAST_MS * self.lasted.as_millis().pow(2) / SUSTAINED_AFTER.as_millis().pow(2))
    }

    /// The charges of `ms` at this rate.
    fn over(&self, ms: u128) -> u128 {
        u128::from(self.sum).saturating_mul(ms) / self.span.max(AVERAGING_PERIOD.0).as_millis()
    }
}

impl BudgetDemand {
    /// Records a request for a hold.
    pub(super) fn record_hold(&mut self, amount: Amount, now: Mono) {
        self.record_holds(amount, amount, now);
    }

    /// Records holds that total `sum`, the last of them at `last`.
    pub(super) fn record_holds(&mut self, sum: Amount, largest: Amount, last: Mono) {
        self.latest = if self.held == 0 { largest } else { self.latest.max(largest) };
        self.peak = self.peak.max(largest);
        self.held = self.held.saturating_add(u128::from(sum.0));
        self.largest = self.largest.max(largest);
        self.noticed(last);
    }

    /// Records that a call arrived, whatever its outcome.
    pub(super) fn noticed(&mut self, now: Mono) {
        self.noticed = self.noticed.max(Some(now));
    }

    /// Records the charge of a settled hold.
    pub(super) fn charged(&mut self, amount: Amount) {
        self.charged = self.charged.saturating_add(u128::from(amount.0));
    }

    /// Ends a measurement interval and updates the rates. `open` is the sum of the open holds.
    pub(super) fn tick(&mut self, now: Mono, open: Amount) {
        self.open = open;
        let ns = self.measured.replace(now).map_or(TICK, |since| now.since(since).max(TICK)).as_nanos();
        if self.charged > 0 {
            self.spending.add(self.charged, now);
            self.peak_charge = next_peak(self.peak_charge, saturate(self.charged).min(self.peak));
        }
        if self.held > 0 {
            self.peak = next_peak(self.peak, self.latest);
            self.peak_open = next_peak(self.peak_open, open);
        }
        let rate = |sum: u128| sum.saturating_mul(1_000_000_000) / ns;
        self.holds = ewma(self.holds, rate(self.held));
        self.charges = ewma(self.charges, rate(self.charged));
        (self.held, self.charged) = (0, 0);
        // Halves in about 11 s, so that one huge call does not inflate the target forever.
        self.largest = Amount(self.largest.0 - self.largest.0 / 64);
    }

    /// Prepares for dormancy, in which there are no ticks. The rates drop to the value that idle ticks would leave.
    pub(super) fn pause(&mut self) {
        (self.holds, self.charges, self.measured) = (self.holds.min(1), self.charges.min(1), None);
    }

    /// Sizes standing credit at `amount` until a call gives a measurement.
    pub(super) fn inherit(&mut self, amount: Amount, now: Mono) {
        self.inherited.get_or_insert((amount, now));
    }

    /// Whether a call has arrived at this process.
    pub(super) const fn has_had_call(&self) -> bool {
        self.noticed.is_some()
    }

    /// The time from which standing credit is retained: the last call, or the start of the inheritance.
    pub(super) fn last_call(&self) -> Option<Mono> {
        self.noticed.or_else(|| self.inherited.map(|(_amount, since)| since))
    }

    /// Credit to keep between calls, up to `max`: room for holds plus twice the charges during an `outage` of
    /// central. Zero if `max` does not cover one call.
    pub(super) fn standing_credit(&self, limit: Amount, max: Amount, outage: Duration) -> Amount {
        if outage.is_zero() || max < self.latest {
            return Amount::ZERO;
        }
        if let Some((amount, _since)) = self.inherited.filter(|_inherited| self.peak == Amount::ZERO) {
            return amount.min(max);
        }
        let burst = u128::from(self.peak.0) * BURST.1;
        let charges = |ms| self.spending.over(ms).saturating_mul(2);
        let ample = burst.saturating_add(charges(outage.as_millis()));
        let room = self.spare_holds(self.peak) + u128::from(self.peak_charge.0) * BURST.1;
        let measured = room.min(burst).saturating_add(charges(self.spending.forecast(outage.as_millis())));
        restrain(ample, measured, limit).min(max)
    }

    /// Room for two holds of this size, or for one beyond the most that were open at once.
    fn spare_holds(&self, hold: Amount) -> u128 {
        let hold = u128::from(hold.0);
        (u128::from(self.peak_open.saturating_sub(self.open).0) + hold).clamp(hold * BURST.0, hold * BURST.1)
    }

    /// Whether no call has arrived for `time`.
    pub(super) fn is_idle(&self, now: Mono, time: Duration) -> bool {
        self.noticed.is_none_or(|last| now.since(last) >= time)
    }

    /// The credit to have in addition to open holds. `left` is the amount that central could still grant.
    pub(super) fn target(&self, latency: Duration, limit: Amount, left: Amount, horizon: Duration) -> Amount {
        let percent = u128::from(left.0).saturating_mul(100) / u128::from(limit.0.max(1));
        let (whole, none) = BRIDGE_FADE_PERCENT;
        let fading = percent.clamp(none, whole) - none;
        let horizon = horizon.as_millis();
        let bridge = (BRIDGE_MS * fading / (whole - none)).min(horizon);
        let affordable = u128::from(left.0 / MAX_SHARE_DIVISOR) * 1_000 / u128::from(self.charges.max(1));
        let span = affordable.min(horizon).max(bridge);
        let ahead = latency.as_millis() + span.min(BRIDGE_MS);
        let beyond = span.saturating_sub(BRIDGE_MS);
        let largest = u128::from(self.largest.0);
        let burst = u128::from(left.0 / MAX_SHARE_DIVISOR).clamp(largest * BURST.0, largest * BURST.1);
        let burst = if percent > none { burst } else { 0 };
        let held = u128::from(self.holds).saturating_mul(ahead) / 1_000;
        let charged = u128::from(self.charges).saturating_mul(beyond) / 1_000;
        let ample = held.saturating_add(charged).saturating_add(burst);
        // A call that ends frees its hold for the next, so only its charge needs new credit.
        let arriving = u128::from(self.holds).saturating_mul(latency.as_millis() + HEADROOM_MS) / 1_000;
        let spent = u128::from(self.charges).saturating_mul(self.spending.forecast(span).max(bridge)) / 1_000;
        restrain(ample, arriving.max(self.spare_holds(self.largest)).saturating_add(spent), limit)
    }

    /// The desired and minimum headroom of the ceiling above use. The desired headroom is half a second of demand or
    /// `calls` of the largest hold, whichever is more.
    pub(super) fn headroom(&self, calls: u64) -> (Amount, Amount) {
        let most = (self.holds / 2).max(self.largest.0.saturating_mul(calls));
        (Amount(most), Amount((most / 2).max(self.largest.0)))
    }
}

/// The `ample` amount, as far as it is `measured` or negligible beside the `limit`.
fn restrain(ample: u128, measured: u128, limit: Amount) -> Amount {
    saturate(ample.min(measured.max((limit.0 / SPECULATIVE_DIVISOR).into())))
}

/// Updates a peak, which halves in three minutes of steady use.
fn next_peak(peak: Amount, sample: Amount) -> Amount {
    Amount(peak.0 - peak.0 / 1_024).max(sample)
}

/// Updates a moving average. The first sample has full weight.
fn ewma(old: u64, new: u128) -> u64 {
    if old == 0 {
        return saturate(new).0;
    }
    let mixed =
        u128::from(old).saturating_mul(7).saturating_add(new.saturating_mul(3)).saturating_add(5) / 10;
    saturate(mixed).0
}

fn saturate(amount: u128) -> Amount {
    Amount(u64::try_from(amount).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATENCY: Duration = Duration::from_millis(200);
    const HORIZON: Duration = Duration::from_secs(60);

    fn steady() -> BudgetDemand {
        let mut demand = BudgetDemand::default();
        let mut now = Mono::ZERO;
        for _tick in 0..60 {
            demand.record_hold(Amount(25), now);
            demand.charged(Amount(25));
            now = now + Duration::from_millis(250);
            demand.tick(now, Amount::ZERO);
        }
        demand
    }

    /// The standing credit after calls that hold 1,000 and cost 10, four a second and one at a time.
    fn standing_after(seconds: u32) -> u64 {
        let mut demand = BudgetDemand::default();
        for tick in 0..seconds * 4 {
            let now = Mono::ZERO + TICK * tick;
            demand.record_hold(Amount(1_000), now);
            demand.charged(Amount(10));
            demand.tick(now, Amount(1_000));
        }
        demand.standing_credit(Amount(10_000_000), Amount(500_000), Duration::from_secs(600)).0
    }

    #[test]
    fn a_burst_after_a_pause_is_not_sustained_spending() {
        let mut spending = ChargeAverage::default();
        let forecasts = [0, 60, 120, 180, 3_600].map(|second| {
            spending.add(100, Mono::ZERO + Duration::from_secs(second));
            spending.forecast(600_000) / 1_000
        });
        assert_eq!(forecasts, [0, 70, 273, 600, 0]);
    }

    #[test]
    fn a_burst_earns_a_few_holds_and_sustained_spending_earns_twice_an_outage() {
        assert_eq!(standing_after(2), 2_500);
        assert_eq!(standing_after(30), 2 * 1_000 + 16 * 10 + 2 * 600 * 40);
    }

    #[test]
    fn credit_lasts_for_the_horizon_while_the_budget_is_rich() {
        let target = steady().target(LATENCY, Amount(1_000_000), Amount(1_000_000), HORIZON).0;
        assert!((5_900..=6_500).contains(&target), "{target} is about 60 s of 100 a second");
    }

    #[test]
    fn credit_bridges_a_failover_and_shrinks_to_one_round_trip_at_the_end() {
        let demand = steady();
        let bridge = demand.target(LATENCY, Amount(10_000), Amount(5_000), HORIZON).0;
        assert!((450..=900).contains(&bridge), "{bridge} is about 4.2 s of 100 a second and a burst");
        let end = demand.target(LATENCY, Amount(10_000), Amount(200), HORIZON).0;
        assert!((15..=35).contains(&end), "{end} is about 0.3 s of 100 a second");
    }

    #[test]
    fn the_headroom_is_half_a_second_of_holds_or_a_few_of_the_largest() {
        let demand = BudgetDemand { holds: 1_000, largest: Amount(20), ..BudgetDemand::default() };
        assert_eq!(demand.headroom(4), (Amount(500), Amount(250)));
        assert_eq!(demand.headroom(40), (Amount(800), Amount(400)));
    }
}
