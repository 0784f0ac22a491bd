//! A node's share of one limit: its lease, its calls in progress, and the calls that wait for the coordinator.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use base::{Mono, Priority, RateBucket};
use wire::limits::{GrantTotals, LimitId, LimitMessage, Member, ShareGrant, ShareReport};

use super::reserve::Reserve;
use super::{Claim, Decision, Effect, LimitStatus, adjust, usage_as_part_of};

/// A share that is unused for this long is returned.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// For this long after a refusal by a rate, the node refuses by its own copy of the bucket.
const REFUSAL_TTL: Duration = Duration::from_secs(1);
/// A refusal holds at least this long, so that no caller asks again without a pause.
const MIN_RETRY: Duration = Duration::from_millis(1);
/// A node wants twice the demand of this time as spare capacity.
const DEMAND_WINDOW: Duration = Duration::from_secs(1);
/// A rate per minute or day that holds fewer calls than this is not divided, so that clients are told exact remainders.
const MIN_DIVISIBLE_CALLS: u64 = 100;
/// The most calls that wait for the coordinator of one limit.
const MAX_ASKS: usize = 16_384;

#[derive(Debug)]
pub(super) struct Share {
    /// `None` while no other node takes part. The share then only counts, for a node that joins.
    pub(super) coordinator: Option<Member>,
    pub(super) lease: u64,
    /// Whether a report cannot wait for the next tick.
    pub(super) is_urgent: bool,
    /// Whether the node has counted this daily limit in another scope since it last used this share.
    pub(super) is_superseded: bool,
    /// The next report, apart from its computed fields.
    state: ShareReport,
    period: Option<Duration>,
    /// The coordinator's bucket as last told, with this node's use since. For slots, only its limit has a meaning.
    pub(super) bucket: RateBucket,
    /// Calls in progress at other nodes, as last told.
    elsewhere: u64,
    asks: VecDeque<Ask>,
    reserve: Reserve,
    is_own: bool,
    is_reported: bool,
    is_scarce: bool,
    has_offer: bool,
    /// Whether an interactive call found the queue waiting since the last offer.
    has_interactive: bool,
    refuses_until: Mono,
    paused_until: Mono,
    /// More spare capacity is requested when it falls below this.
    low_water: u64,
    /// The demand of the current window, and of the last one that had any.
    demand: (u64, u64),
    window_end: Mono,
    last_used: Mono,
}

/// A call that waits for the coordinator.
#[derive(Debug)]
struct Ask {
    /// `None` once the call has been admitted from the reserve.
    ticket: Option<u64>,
    amount: u64,
    queues_as: Option<Priority>,
}

impl Share {
    pub(super) fn new(claim: &Claim, now: Mono) -> Self {
        let period = claim.id.kind.period();
        Self {
            coordinator: None,
            lease: 0,
            is_urgent: false,
            is_superseded: false,
            state: ShareReport { limit: claim.limit, ..ShareReport::default() },
            period,
            bucket: RateBucket::new(claim.limit, period.unwrap_or_default()),
            elsewhere: 0,
            asks: VecDeque::new(),
            reserve: Reserve::default(),
            is_own: false,
            is_reported: false,
            is_scarce: false,
            has_offer: false,
            has_interactive: false,
            refuses_until: Mono::ZERO,
            paused_until: Mono::ZERO,
            low_water: 0,
            demand: (0, 0),
            window_end: Mono::ZERO,
            last_used: now,
        }
    }

    /// Gives up the spare capacity of the last lease, and repeats its unanswered asks.
    pub(super) fn start_lease(&mut self, coordinator: &Member, me: &Member, lease: u64) {
        (self.coordinator, self.is_own, self.lease) = (Some(coordinator.clone()), coordinator == me, lease);
        (self.is_reported, self.is_scarce, self.has_offer, self.is_urgent) = (false, false, false, true);
        (self.state.received, self.state.spare, self.state.used) = (GrantTotals::default(), 0, 0);
        self.asks.retain(|ask| ask.ticket.is_some());
        self.state.asks = self.asks.iter().map(|ask| ask.amount).collect();
    }

    pub(super) fn check(&mut self, claim: &Claim, now: Mono) -> Result<(), Option<Mono>> {
        if claim.limit != self.state.limit || self.state.spare >= claim.amount.max(1) {
            return Ok(());
        }
        if let Some(priority) = claim.queues_as.filter(|_priority| self.state.is_queueing) {
            self.record_queued(priority);
            return Err(None);
        }
        if self.asks.len() >= MAX_ASKS {
            return Err(self.period.map(|_period| now + REFUSAL_TTL));
        }
        let ready = (now < self.refuses_until)
            .then(|| self.bucket.available_at(claim.amount, now).max(self.paused_until));
        if ready > Some(now) { Err(ready) } else { Ok(()) }
    }

    pub(super) fn try_take(&mut self, claim: &Claim, now: Mono) -> Option<Mono> {
        self.record_demand(claim, now);
        self.take_spare(claim.amount, now)
    }

    /// Returns the decision if the coordinator is not needed for it.
    pub(super) fn ask(&mut self, ticket: u64, claim: &Claim, now: Mono) -> Option<Decision> {
        if let Some(refilled_at) = self.take_spare(claim.amount, now) {
            return Some(Decision::Admitted(refilled_at));
        }
        if self.asks.len() >= MAX_ASKS {
            return Some(Decision::Refused(self.period.map(|_period| now + REFUSAL_TTL)));
        }
        self.asks.push_back(Ask { ticket: Some(ticket), amount: claim.amount, queues_as: claim.queues_as });
        self.reserve.record_ask(now);
        self.state.asks.push(claim.amount);
        self.is_urgent = true;
        None
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.asks.back().is_some_and(|ask| ask.ticket.is_some())
    }

    /// Admits waiting calls from the reserve if the coordinator's answer is overdue. Returns whether there were any.
    pub(super) fn admit_overdue(&mut self, nodes: u64, now: Mono, effects: &mut VecDeque<Effect>) -> bool {
        self.reserve.open_if_overdue(self.state.limit, self.period.unwrap_or_default(), nodes, now);
        let before = effects.len();
        // The asks stay, because the coordinator answers them in order.
        let mut asks = mem::take(&mut self.asks);
        for ask in &mut asks {
            let Some(ticket) = ask.ticket else { continue };
            if !self.take_reserve(ask.amount, now) {
                break;
            }
            ask.ticket = None;
            effects.push_back(Effect::Decide(ticket, Decision::Admitted(self.record_use(ask.amount, now))));
        }
        self.asks = asks;
        effects.len() > before
    }

    pub(super) fn settle(&mut self, taken: u64, actual: u64, refilled_at: Mono, now: Mono) {
        self.last_used = now;
        let Some(period) = self.period else {
            self.state.running = self.state.running.saturating_sub(taken);
            if !self.is_scarce && self.state.received.messages > 0 && self.state.spare < self.wanted() {
                self.state.spare += taken;
            } else {
                self.is_urgent = true;
            }
            return;
        };
        let unrefilled =
            (refilled_at.since(now).as_nanos() * u128::from(self.bucket.limit())).div_ceil(period.as_nanos());
        let refund = taken.saturating_sub(actual).min(u64::try_from(unrefilled).unwrap_or(u64::MAX));
        self.use_rate(signed(actual.saturating_sub(taken)) - signed(refund), now);
        self.state.spare = self.state.spare.saturating_sub(actual.saturating_sub(taken));
        self.is_urgent |= self.state.spare == 0;
    }

    pub(super) fn apply(
        &mut self,
        id: &LimitId,
        grant: &ShareGrant,
        now: Mono,
        effects: &mut VecDeque<Effect>,
    ) {
        let state = &mut self.state;
        state.received.messages += 1;
        state.received.spare = state.received.spare.wrapping_add(grant.spare);
        state.spare = state.spare.saturating_add(grant.spare);
        state.per_mille = grant.per_mille.unwrap_or(state.per_mille);
        self.is_urgent |= grant.is_poll || (grant.is_scarce && !self.is_scarce);
        self.is_scarce = grant.is_scarce;
        if grant.is_offer {
            self.has_offer = true;
            self.has_interactive = false;
            effects.push_back(Effect::Offer(id.clone()));
        } else if grant.spare > 0 {
            self.low_water = state.spare / 2;
        }
        if self.is_scarce && !self.has_offer {
            (state.spare, self.low_water) = (0, 0);
        }
        self.bucket = self.bucket.with_state(grant.usage.limit, grant.usage.full_in, now);
        adjust(&mut self.bucket, state.used, now);
        for is_admitted in &grant.answers {
            let Some(ask) = self.asks.pop_front() else { break };
            match ask.ticket {
                Some(ticket) => {
                    effects.push_back(Effect::Decide(ticket, self.decide(&ask, *is_admitted, now)));
                }
                None if *is_admitted => self.return_admission(ask.amount, now),
                None => {}
            }
        }
        self.elsewhere = grant.running.saturating_sub(self.state.running);
        let is_half_free =
            self.status(now).is_some_and(|status| status.remaining >= status.limit.div_ceil(2));
        self.reserve = Reserve::after_answer(is_half_free && !self.is_scarce, now);
        if self.has_waiters() {
            self.reserve.record_ask(now);
        }
    }

    /// A queue that leaves an offered slot unused needs no further offers.
    pub(super) fn end_offer(&mut self) {
        if mem::take(&mut self.has_offer) && mem::take(&mut self.state.spare) > 0 {
            self.state.is_queueing = false;
        }
    }

    pub(super) fn report(&mut self, id: &LimitId, now: Mono) -> Option<Effect> {
        self.is_urgent = false;
        let coordinator = self.coordinator.clone()?;
        let is_first = !mem::replace(&mut self.is_reported, true);
        let mut before = self.bucket;
        adjust(&mut before, self.state.used.saturating_neg(), now);
        let report = ShareReport {
            lease: self.lease,
            wanted: self.wanted(),
            usage: self
                .period
                .filter(|_period| is_first)
                .map(|period| usage_as_part_of(self.state.limit, &before, period, now)),
            is_queueing: self.state.is_queueing && !self.has_offer,
            is_active: mem::take(&mut self.state.is_active),
            used: mem::take(&mut self.state.used),
            asks: mem::take(&mut self.state.asks),
            ..self.state
        };
        Some(Effect::Send(coordinator, LimitMessage::Report(id.clone(), report)))
    }

    pub(super) fn into_last_report(mut self, id: &LimitId, now: Mono) -> Option<Effect> {
        self.state.is_last = true;
        self.report(id, now)
    }

    pub(super) fn is_idle(&self, now: Mono) -> bool {
        now >= self.last_used + IDLE_TIMEOUT
            && self.state.running == 0
            && self.asks.is_empty()
            && !self.state.is_queueing
            && (self.coordinator.is_some() || self.bucket.full_at() <= now)
    }

    pub(super) fn status(&self, now: Mono) -> Option<LimitStatus> {
        self.coordinator.as_ref()?;
        let limit = self.bucket.limit();
        let remaining = match self.period {
            Some(_) => self.bucket.remaining(now),
            None => limit.saturating_sub(self.elsewhere).saturating_sub(self.state.running),
        };
        Some(LimitStatus { limit, remaining, reset: self.bucket.full_at().since(now) })
    }

    fn decide(&mut self, ask: &Ask, is_admitted: bool, now: Mono) -> Decision {
        match (is_admitted, self.period) {
            (true, Some(_)) => Decision::Admitted(self.bucket.full_at()),
            (true, None) => {
                self.state.running += ask.amount;
                self.state.received.slots = self.state.received.slots.wrapping_add(ask.amount);
                Decision::Admitted(now)
            }
            (false, Some(_)) => {
                // The copy is rounded, and may include a refund that the coordinator has not seen.
                let ready = self.bucket.available_at(ask.amount, now);
                self.refuses_until = now + REFUSAL_TTL;
                self.paused_until = if ready > now { Mono::ZERO } else { now + MIN_RETRY };
                Decision::Refused(Some(ready.max(self.paused_until)))
            }
            (false, None) => {
                if let Some(priority) = ask.queues_as {
                    self.is_urgent |= !mem::replace(&mut self.state.is_queueing, true);
                    self.record_queued(priority);
                }
                Decision::Refused(None)
            }
        }
    }

    /// The coordinator must learn at once that an interactive call has joined batch calls.
    fn record_queued(&mut self, priority: Priority) {
        self.has_interactive |= priority == Priority::Interactive;
        self.is_urgent |= self.has_interactive && self.state.has_only_batch;
        self.state.has_only_batch = !self.has_interactive;
    }

    /// Returns what the coordinator has granted to a call that the reserve admitted, and that is therefore counted twice.
    fn return_admission(&mut self, amount: u64, now: Mono) {
        match self.period {
            Some(_) => self.use_rate(-signed(amount), now),
            None => self.state.received.slots = self.state.received.slots.wrapping_add(amount),
        }
        self.is_urgent = true;
    }

    fn take_reserve(&mut self, amount: u64, now: Mono) -> bool {
        match self.period {
            Some(_) => self.reserve.take_rate(amount, now),
            None => self.reserve.has_slots(self.state.running + amount.max(1), now),
        }
    }

    fn take_spare(&mut self, amount: u64, now: Mono) -> Option<Mono> {
        if self.coordinator.is_some() {
            if self.state.spare < amount.max(1) {
                return self.take_reserve(amount, now).then(|| self.record_use(amount, now));
            }
            self.state.spare -= amount;
            if self.state.spare < self.low_water {
                (self.low_water, self.is_urgent) = (0, true);
            }
        }
        Some(self.record_use(amount, now))
    }

    /// Returns the time at which a rate has refilled the amount.
    fn record_use(&mut self, amount: u64, now: Mono) -> Mono {
        match self.period {
            Some(_) => self.use_rate(signed(amount), now),
            None => self.state.running += amount,
        }
        self.bucket.full_at()
    }

    fn use_rate(&mut self, amount: i64, now: Mono) {
        adjust(&mut self.bucket, amount, now);
        self.state.used = self.state.used.saturating_add(amount);
    }

    fn record_demand(&mut self, claim: &Claim, now: Mono) {
        (self.last_used, self.state.is_active) = (now, true);
        if claim.limit != self.state.limit {
            self.bucket = self.bucket.with_limit(claim.limit, now);
            (self.state.limit, self.state.spare, self.is_urgent) = (claim.limit, 0, true);
            self.reserve = Reserve::default();
        }
        if now >= self.window_end {
            (self.demand, self.window_end) = ((0, self.demand.0), now + DEMAND_WINDOW);
        }
        if self.period <= Some(DEMAND_WINDOW) || claim.limit / MIN_DIVISIBLE_CALLS >= claim.amount {
            self.demand.0 = self.demand.0.saturating_add(claim.amount);
        }
    }

    /// A coordinator needs no spare capacity, since asking itself takes no time.
    fn wanted(&self) -> u64 {
        if self.is_own || self.coordinator.is_none() {
            return 0;
        }
        let demand = self.demand.0.max(self.demand.1).saturating_mul(2);
        if self.period.is_some() { demand } else { demand.min(self.state.running + 8) }
    }
}

fn signed(amount: u64) -> i64 {
    i64::try_from(amount).unwrap_or(i64::MAX)
}
