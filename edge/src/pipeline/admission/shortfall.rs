//! The treatment of a call whose worst-case hold does not fit: it queues behind the calls in progress, or its output cap is
//! lowered, as its budgets' `when_short` says.

use std::time::Duration;

use base::{Amount, BudgetId, Mono, Name, Tokens};
use edge_core::retry::IN_LINE;
use http::HeaderValue;
use wire::catalog::{Budget, Mode, WhenShort, Window};

use crate::budget::{Purse, Refusal};
use crate::pipeline::admission::thresholds::Reached;
use crate::pipeline::convert::Call;
use crate::pipeline::routing::Route;
use crate::snapshot::budgets::Payer;

/// Under `auto`, a call queues this long with its full output cap.
const BRIEF: Duration = Duration::from_secs(5);
/// A cap is not lowered below this to leave room for other calls, only because the budget pays for no more.
const USEFUL_CAP: Tokens = Tokens(4_096);
/// A budget that cannot pay for this many output tokens is exhausted.
const LEAST_CAP: Tokens = Tokens(64);

/// An output cap that was lowered to fit a budget.
#[derive(Clone, Debug)]
pub(crate) struct LoweredCap {
    pub(crate) cap: Tokens,
    budget: Name,
}

impl LoweredCap {
    /// Adds the cap to the effects of thresholds, with a notice for the caller.
    pub(super) fn apply(&self, reached: &mut Reached) {
        let Self { cap, budget } = self;
        reached.economy.output_cap = Some(reached.economy.output_cap.map_or(*cap, |other| other.min(*cap)));
        reached
            .notices
            .extend(HeaderValue::try_from(format!("{budget}; did=lower_cap; output_cap={}", cap.0)));
    }
}

/// The attempts of one call to get its hold.
#[derive(Debug)]
pub(super) struct Shortfall {
    started: Mono,
    stage: Stage,
    pub(super) lowered: Option<LoweredCap>,
}

/// The time until which a call queues behind others. Each stage is entered at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It does not queue, since it may go to other models or take a lower cap.
    Probe,
    /// Until [`BRIEF`].
    Brief,
    /// Until [`IN_LINE`].
    Last,
}

impl Shortfall {
    pub(super) const fn new(now: Mono) -> Self {
        Self { started: now, stage: Stage::Probe, lowered: None }
    }

    /// The time that the next attempt may queue.
    pub(super) fn queue(&mut self, call: &Call, route: &Route, now: Mono) -> Duration {
        let lowers = |policy| {
            route.most_output(call) > USEFUL_CAP
                && route.payers().iter().any(|payer| yields_to_others(&payer.budget, policy))
        };
        if self.stage == Stage::Probe && !route.has_optional_payer() && !lowers(WhenShort::LowerCap) {
            self.stage = Stage::Brief;
        }
        if self.stage == Stage::Brief && !lowers(WhenShort::Auto) {
            self.stage = Stage::Last;
        }
        let limit = match self.stage {
            Stage::Probe => Duration::ZERO,
            Stage::Brief => BRIEF,
            Stage::Last => IN_LINE,
        };
        limit.saturating_sub(now.since(self.started))
    }

    /// Reacts to a refusal. Returns whether to try again, which is at a later stage or with a smaller hold.
    pub(super) fn retries(
        &mut self,
        refusal: Refusal,
        call: &Call,
        route: &Route,
        purse: &Purse,
        now: Mono,
    ) -> bool {
        match refusal {
            Refusal::Exceeded { budget, .. } | Refusal::Unavailable { budget } => {
                let Some(lowered) = affordable(budget, call, route, purse, now) else { return false };
                self.lowered = Some(lowered);
                true
            }
            Refusal::Busy { budget } => {
                let (policy, next) = match self.stage {
                    Stage::Probe => (WhenShort::LowerCap, Stage::Brief),
                    Stage::Brief => (WhenShort::Auto, Stage::Last),
                    Stage::Last => return false,
                };
                self.stage = next;
                self.lowered = fair(budget, policy, call, route, purse, now).or_else(|| self.lowered.take());
                true
            }
            Refusal::Reached { .. }
            | Refusal::Slow { .. }
            | Refusal::QueueFull { .. }
            | Refusal::StorageFull => false,
        }
    }
}

/// A cap for a call whose hold exceeds all that is left of a budget.
fn affordable(account: BudgetId, call: &Call, route: &Route, purse: &Purse, now: Mono) -> Option<LoweredCap> {
    let (payer, hold) = asked_of(account, route)?;
    let (budget, room) = (&payer.budget, purse.room(account, now));
    let payable = match budget.credit.when_short {
        WhenShort::Queue => return None,
        WhenShort::Auto => rate_capacity(budget).unwrap_or(room.payable),
        WhenShort::LowerCap => rate_capacity(budget).map_or(room.payable, |most| most.min(room.payable)),
    };
    if hold <= payable || budget.mode != Mode::Strict {
        return None;
    }
    let floor = route.largest_cap(call, payer, payable).min(USEFUL_CAP);
    let cap = route.largest_cap(call, payer, share(payable, room.waiting)).max(floor);
    (cap >= LEAST_CAP).then(|| LoweredCap { cap, budget: budget.name.clone() })
}

/// A cap for a call that other calls keep waiting, such that all that wait fit together.
fn fair(
    account: BudgetId,
    policy: WhenShort,
    call: &Call,
    route: &Route,
    purse: &Purse,
    now: Mono,
) -> Option<LoweredCap> {
    let (payer, hold) =
        asked_of(account, route).filter(|(payer, _hold)| yields_to_others(&payer.budget, policy))?;
    let room = purse.room(account, now);
    let cap = route.largest_cap(call, payer, share(room.payable, room.waiting)).max(USEFUL_CAP);
    let helps = cap < route.most_output(call) && route.hold_at(call, payer, cap)? < hold;
    helps.then(|| LoweredCap { cap, budget: payer.budget.name.clone() })
}

/// One call's part of half of `payable`. The other half is left to calls in progress and to those that come next.
const fn share(payable: Amount, waiting: usize) -> Amount {
    Amount(payable.0 / 2 / (waiting as u64).saturating_add(1))
}

fn asked_of(account: BudgetId, route: &Route) -> Option<(&Payer, Amount)> {
    let payer = route.payers().iter().find(|payer| payer.id() == account)?;
    let (_account, hold) = route.asks().into_iter().find(|(asked, _hold)| *asked == account)?;
    Some((payer, hold))
}

/// Whether a budget has this policy, and under it lowers caps to make room for other calls.
fn yields_to_others(budget: &Budget, policy: WhenShort) -> bool {
    budget.credit.when_short == policy && (policy == WhenShort::LowerCap || rate_capacity(budget).is_none())
}

/// The largest hold that a budget of a minute or a rolling one can ever take. Such a budget refills by itself, so a smaller hold
/// is better retried than cut down.
const fn rate_capacity(budget: &Budget) -> Option<Amount> {
    match budget.window {
        Window::Minute => Some(budget.limit),
        Window::Rolling { .. } => Some(Amount(budget.limit.0 / 5)),
        Window::Hour | Window::Day | Window::Month | Window::Total => None,
    }
}
