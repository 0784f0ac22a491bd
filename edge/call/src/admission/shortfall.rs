//! Handles a call whose worst-case hold does not fit: it queues behind the calls in progress, or its output cap is
//! lowered, according to its budgets' `when_short` setting.

use std::time::Duration;

use base::{Amount, BudgetId, Mono, Name, Tokens};
use edge_core::retry::MAX_QUEUE_WAIT;
use edge_core::wallet::BudgetCapacity;
use edge_front::snapshot::budgets::PayingBudget;
use edge_link::budget::BudgetError;
use edge_route::convert::ParsedCall;
use edge_route::routing::CallRoute;
use http::HeaderValue;
use wire::catalog::{Budget, BudgetMode, WhenShort, Window};

use crate::admission::thresholds::ThresholdEffects;

/// Under `auto`, a call queues this long with its full output cap.
const BRIEF_QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// A cap is lowered below this only if the budget cannot pay for it, never to make room for other calls.
const USEFUL_CAP: Tokens = Tokens(4_096);
/// Under `auto`, a cap is lowered below this only if the budget cannot pay for it.
pub(super) const LONG_ANSWER: Tokens = Tokens(16_384);
/// A budget that cannot pay for this many output tokens is exhausted.
const MIN_CAP: Tokens = Tokens(64);

/// An output cap that was lowered to fit a budget.
#[derive(Clone, Debug)]
pub(crate) struct LoweredCap {
    pub(crate) cap: Tokens,
    pub(super) budget: Name,
    /// Whether a budget had refused the hold. Otherwise the cap leaves room for a long answer.
    pub(super) is_downgrade: bool,
}

impl LoweredCap {
    /// Adds a downgrade to the effects of thresholds, with a notice for the client.
    pub(super) fn apply(&self, reached: &mut ThresholdEffects) {
        if self.is_downgrade {
            reached.downgrade.add(Some(self.cap), false);
            reached.notices.extend(self.notice());
        }
    }

    pub(super) fn notice(&self) -> Option<HeaderValue> {
        format!("{}; did=lower_cap; output_cap={}", self.budget, self.cap.0).try_into().ok()
    }
}

/// State of one call's attempts to get its hold.
#[derive(Debug)]
pub(super) struct Shortfall {
    started: Mono,
    stage: QueueStage,
    pub(super) lowered: Option<LoweredCap>,
}

/// How long a call queues behind others. Each stage is entered at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueueStage {
    /// No queueing, because the call can use other models or a lower cap.
    Probe,
    /// Queues until [`BRIEF_QUEUE_TIMEOUT`].
    Brief,
    /// Queues until [`MAX_QUEUE_WAIT`].
    Last,
}

impl Shortfall {
    pub(super) const fn new(now: Mono) -> Self {
        Self { started: now, stage: QueueStage::Probe, lowered: None }
    }

    /// The time that the next attempt may queue.
    pub(super) fn queue_timeout(&mut self, call: &ParsedCall, route: &CallRoute, now: Mono) -> Duration {
        let lowers = |policy| {
            route.max_output(call) > least_shared_cap(policy)
                && route.payers().iter().any(|payer| yields_to_others(&payer.budget, policy))
        };
        if self.stage == QueueStage::Probe && !route.has_optional_payer() && !lowers(WhenShort::LowerCap) {
            self.stage = QueueStage::Brief;
        }
        if self.stage == QueueStage::Brief && !lowers(WhenShort::Auto) {
            self.stage = QueueStage::Last;
        }
        let limit = match self.stage {
            QueueStage::Probe => Duration::ZERO,
            QueueStage::Brief => BRIEF_QUEUE_TIMEOUT,
            QueueStage::Last => MAX_QUEUE_WAIT,
        };
        limit.saturating_sub(now.since(self.started))
    }

    /// Reacts to a refusal. Returns whether to try again, which is at a later stage or with a smaller hold.
    pub(super) fn should_retry(
        &mut self,
        refusal: BudgetError,
        call: &ParsedCall,
        route: &CallRoute,
        capacity: impl Fn(BudgetId) -> BudgetCapacity,
    ) -> bool {
        match refusal {
            BudgetError::Exceeded { budget, .. } | BudgetError::Unavailable { budget } => {
                let Some(lowered) = affordable_cap(budget, call, route, capacity(budget)) else {
                    return false;
                };
                self.lowered = Some(lowered);
                true
            }
            BudgetError::Busy { budget } => {
                let (policy, next) = match self.stage {
                    QueueStage::Probe => (WhenShort::LowerCap, QueueStage::Brief),
                    QueueStage::Brief => (WhenShort::Auto, QueueStage::Last),
                    QueueStage::Last => return false,
                };
                self.stage = next;
                self.lowered = fair_share_cap(budget, policy, call, route, capacity(budget))
                    .or_else(|| self.lowered.take());
                true
            }
            BudgetError::ThresholdReached { .. }
            | BudgetError::RateExceeded { .. }
            | BudgetError::Recovering { .. }
            | BudgetError::DiskSlow { .. }
            | BudgetError::QueueFull { .. }
            | BudgetError::StorageFull => false,
        }
    }
}

/// A cap for a call whose hold exceeds all that is left of a budget.
fn affordable_cap(
    account: BudgetId,
    call: &ParsedCall,
    route: &CallRoute,
    capacity: BudgetCapacity,
) -> Option<LoweredCap> {
    let (payer, hold) = payer_and_hold(account, route)?;
    let budget = &payer.budget;
    let payable = match budget.credit.when_short {
        WhenShort::Queue => return None,
        WhenShort::Auto => rate_capacity(budget).unwrap_or(capacity.payable),
        WhenShort::LowerCap => {
            rate_capacity(budget).map_or(capacity.payable, |most| most.min(capacity.payable))
        }
    };
    if hold <= payable || budget.mode != BudgetMode::Strict {
        return None;
    }
    let largest = route.largest_cap(call, payer, payable);
    let keeps_long_answer = largest >= LONG_ANSWER && yields_to_others(budget, WhenShort::Auto);
    let floor = if keeps_long_answer { LONG_ANSWER } else { largest.min(USEFUL_CAP) };
    let cap = route.largest_cap(call, payer, share(payable, capacity.waiting)).max(floor);
    (cap >= MIN_CAP).then(|| LoweredCap { cap, budget: budget.name.clone(), is_downgrade: true })
}

/// A cap for a call that is blocked by other calls, chosen so that all waiting calls fit beside their holds.
fn fair_share_cap(
    account: BudgetId,
    policy: WhenShort,
    call: &ParsedCall,
    route: &CallRoute,
    capacity: BudgetCapacity,
) -> Option<LoweredCap> {
    let (payer, hold) =
        payer_and_hold(account, route).filter(|(payer, _hold)| yields_to_others(&payer.budget, policy))?;
    let cap = route
        .largest_cap(call, payer, share(capacity.unheld, capacity.waiting))
        .max(least_shared_cap(policy));
    let helps = cap < route.max_output(call) && route.hold_at(call, payer, cap)? < hold;
    helps.then(|| LoweredCap { cap, budget: payer.budget.name.clone(), is_downgrade: true })
}

/// The lowest cap that a call gets to make room for others.
fn least_shared_cap(policy: WhenShort) -> Tokens {
    if policy == WhenShort::Auto { LONG_ANSWER } else { USEFUL_CAP }
}

/// One call's part of half of `payable`. The other half is left to other calls.
const fn share(payable: Amount, waiting: usize) -> Amount {
    Amount(payable.0 / 2 / (waiting as u64).saturating_add(1))
}

fn payer_and_hold(account: BudgetId, route: &CallRoute) -> Option<(&PayingBudget, Amount)> {
    let payer = route.payers().iter().find(|payer| payer.id() == account)?;
    let (_account, hold) = route.hold_amounts().into_iter().find(|(asked, _hold)| *asked == account)?;
    Some((payer, hold))
}

/// Whether a budget has this policy, and under it lowers caps to make room for other calls.
fn yields_to_others(budget: &Budget, policy: WhenShort) -> bool {
    budget.credit.when_short == policy && (policy == WhenShort::LowerCap || rate_capacity(budget).is_none())
}

/// The largest hold that a per-minute or rolling budget can ever accept. Such a budget refills by itself, so a smaller
/// hold is retried instead of being reduced.
pub(super) const fn rate_capacity(budget: &Budget) -> Option<Amount> {
    match budget.window {
        Window::Minute => Some(budget.limit),
        Window::Rolling { .. } => Some(Amount(budget.limit.0.div_ceil(5))),
        Window::Hour | Window::Day | Window::Week | Window::Month | Window::Total => None,
    }
}
