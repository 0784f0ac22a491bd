//! A coordinator's account of one limit: all use of it, the nodes' leases, and those who wait.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use base::{Mono, RateBucket};
use wire::limits::{
    GrantTotals, LimitId, LimitKind, LimitMessage, Member, RateUsage, ShareGrant, ShareReport,
};

use super::members::{Members, Support};
use super::{Effect, adjust, usage_as_part_of, usage_of};

/// No spare capacity is leased for this long after a call did not fit.
const SCARCITY: Duration = Duration::from_secs(1);
/// A refusal within this time of another needs no poll: the limit is in full use.
const SLOT_POLL_PAUSE: Duration = Duration::from_millis(50);
const RATE_POLL_PAUSE: Duration = Duration::from_secs(1);
/// The most offers that go past the first queue because it has only batch calls, so that batch calls do not starve.
const MAX_BYPASSES: u8 = 3;
const DEMAND_HALF_LIFE: Duration = Duration::from_secs(5);
/// The interval at which a changing rate is sent to the successor, and to nodes with spare capacity.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Account {
    /// The configured limit.
    limit: u64,
    is_rate: bool,
    period: Duration,
    /// Has the limit in force, which is lower in a partition. For slots, nothing else of it has a meaning.
    pub(super) bucket: RateBucket,
    leases: BTreeMap<Member, Lease>,
    waiters: VecDeque<Waiter>,
    support: Support,
    scarce_until: Mono,
    next_poll: Mono,
    next_decay: Mono,
    next_publish: Mono,
}

/// One node's share, including what is on its way there.
#[derive(Debug, Default)]
struct Lease {
    number: u64,
    spare: u64,
    running: u64,
    /// The spare capacity that an unanswered report wants.
    wanted: u64,
    demand: u64,
    per_mille: u16,
    sent: GrantTotals,
    /// Numbers of grants: the last that the node has seen, the last poll and the last offer.
    seen: u64,
    polled: u64,
    offered: u64,
    knows_scarcity: bool,
    is_queueing: bool,
    has_only_batch: bool,
    unsent: Option<ShareGrant>,
}

#[derive(Debug)]
struct Waiter {
    node: Member,
    /// The amount of one call; `None` for a node's queue, which waits until it is offered a slot.
    amount: Option<u64>,
    /// Whether the other nodes were polled after it arrived.
    is_polled: bool,
    /// The offers that went to later queues.
    bypasses: u8,
}

impl Account {
    pub(super) fn new(id: &LimitId, limit: u64) -> Self {
        Self {
            limit,
            is_rate: id.kind.period().is_some(),
            period: id.kind.period().unwrap_or_default(),
            bucket: RateBucket::new(limit, id.kind.period().unwrap_or_default()),
            leases: BTreeMap::new(),
            waiters: VecDeque::new(),
            support: Support::default(),
            scarce_until: Mono::ZERO,
            next_poll: Mono::ZERO,
            next_decay: Mono::ZERO,
            next_publish: Mono::ZERO,
        }
    }

    pub(super) fn merge(&mut self, node: &Member, report: &ShareReport, now: Mono) {
        if report.is_active || !report.asks.is_empty() {
            self.set_limit(report.limit, now);
        }
        if let Some(usage) = report.usage {
            self.restore(usage, now);
        }
        adjust(&mut self.bucket, report.used, now);
        if report.is_last || self.leases.get(node).is_some_and(|lease| lease.number != report.lease) {
            self.remove(node);
        }
        if report.is_last {
            return;
        }
        if now >= self.next_decay {
            self.next_decay = now + DEMAND_HALF_LIFE;
            self.leases.values_mut().for_each(|lease| lease.demand /= 2);
        }
        let lease = self.leases.entry(node.clone()).or_default();
        lease.merge(report);
        if self.is_rate || lease.sent.messages == 0 || report.is_active {
            lease.grant();
        }
        let waiter = |amount| Waiter { node: node.clone(), amount, is_polled: false, bypasses: 0 };
        if report.is_queueing && lease.seen >= lease.offered && !mem::replace(&mut lease.is_queueing, true) {
            self.waiters.push_back(waiter(None));
        }
        self.waiters.extend(report.asks.iter().map(|amount| waiter(Some(*amount))));
    }

    /// Adopts another node's copy of the bucket, if that shows more use.
    pub(super) fn restore(&mut self, usage: RateUsage, now: Mono) {
        if self.leases.is_empty() {
            self.set_limit(usage.limit.max(self.limit), now);
        }
        let theirs = self.bucket.with_state(usage.limit, usage.full_in, now).with_limit(self.limit, now);
        if theirs.full_at() > self.bucket.full_at() {
            self.bucket = theirs;
        }
    }

    pub(super) fn remove(&mut self, node: &Member) {
        self.leases.remove(node);
        self.waiters.retain(|waiter| waiter.node != *node);
    }

    pub(super) fn has_lease(&self, node: &Member) -> bool {
        self.leases.contains_key(node)
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    pub(super) fn is_idle(&self, now: Mono) -> bool {
        self.leases.is_empty() && self.bucket.full_at() <= now
    }

    /// Answers the waiters that can be answered, and leases or recalls spare capacity.
    pub(super) fn serve(
        &mut self,
        id: &LimitId,
        members: &Members,
        now: Mono,
        effects: &mut VecDeque<Effect>,
    ) {
        if self.support.version != members.version {
            self.support = members.support(id);
        }
        if now < self.support.from {
            return;
        }
        self.resize(self.limit_in_force(id), now);
        self.serve_waiters(now);
        let is_scarce = now < self.scarce_until
            || self.has_waiters()
            || self.sum(|lease| lease.spare) > self.unused(now)
            || self.sum(|lease| lease.running) > self.bucket.limit();
        if !is_scarce {
            self.lease_spare(now);
        }
        self.send_grants(id, is_scarce, now, effects);
    }

    /// Returns whether the account needs another tick.
    pub(super) fn tick(
        &mut self,
        id: &LimitId,
        members: &Members,
        now: Mono,
        effects: &mut VecDeque<Effect>,
    ) -> bool {
        let is_due = now >= self.next_publish;
        if is_due && self.is_rate {
            self.next_publish = now + PUBLISH_INTERVAL;
            effects.extend(self.backup(id, members, now));
            for lease in self.leases.values_mut().filter(|lease| lease.spare > 0) {
                lease.grant();
            }
        }
        self.serve(id, members, now, effects);
        !is_due || now < self.support.from
    }

    pub(super) fn backup(&self, id: &LimitId, members: &Members, now: Mono) -> Option<Effect> {
        let successor = members.successor(id).filter(|_node| self.bucket.full_at() > now)?;
        let usage = usage_as_part_of(self.limit, &self.bucket, self.period, now);
        Some(Effect::Send(successor.clone(), LimitMessage::Backup(id.clone(), usage)))
    }

    fn set_limit(&mut self, limit: u64, now: Mono) {
        if limit != self.limit {
            self.resize(self.limit, now);
            (self.limit, self.bucket) = (limit, self.bucket.with_limit(limit, now));
        }
    }

    /// Changes the limit in force, and keeps the fraction that is used.
    fn resize(&mut self, limit: u64, now: Mono) {
        if limit != self.bucket.limit() {
            let usage = usage_as_part_of(limit, &self.bucket, self.period, now);
            self.bucket = self.bucket.with_state(limit, usage.full_in, now);
        }
    }

    /// A minority keeps its part of recent demand, or of the nodes if that is more. A daily rate is not divided, because a
    /// part that is used up counts as the whole after the partition.
    fn limit_in_force(&self, id: &LimitId) -> u64 {
        let minority = self.support.minority.filter(|_nodes| id.kind != LimitKind::TokensPerDay);
        let Some((supporters, all)) = minority else { return self.limit };
        let per_mille = self.sum(|lease| lease.per_mille.into()).min(1_000);
        let part = scale(self.limit, supporters, all).max(scale(self.limit, per_mille, 1_000));
        part.max(1).min(self.limit)
    }

    fn serve_waiters(&mut self, now: Mono) {
        let mut position = 0;
        while let Some(waiter) = self.waiters.get(position) {
            let amount = waiter.amount;
            let is_polled = waiter.is_polled;
            let free = self.free(now);
            let needed = amount.unwrap_or(1).min(self.bucket.limit()).max(1);
            if free < needed && amount.is_none() {
                position += 1;
                continue;
            }
            if free < needed && self.may_become_free(needed, is_polled, now) {
                return;
            }
            let offer = free.div_ceil(self.waiters.len() as u64);
            let next = if amount.is_none() { self.choose_queue(position) } else { position };
            let waiter = self.waiters.remove(next);
            let Some(lease) = waiter.and_then(|waiter| self.leases.get_mut(&waiter.node)) else { continue };
            let Some(amount) = amount else {
                lease.offer(offer);
                continue;
            };
            lease.grant().answers.push(free >= needed);
            if free < needed {
                self.next_poll = now + if self.is_rate { RATE_POLL_PAUSE } else { SLOT_POLL_PAUSE };
            } else if self.is_rate {
                self.bucket.take(amount, now);
            } else {
                lease.running = lease.running.saturating_add(amount);
                lease.sent.slots = lease.sent.slots.wrapping_add(amount);
            }
        }
    }

    /// The position of the queue that gets the next offer. That is the `first`, unless it yields to interactive calls.
    fn choose_queue(&mut self, first: usize) -> usize {
        let interactive = self.waiters.iter().position(|waiter| {
            waiter.amount.is_none()
                && self.leases.get(&waiter.node).is_some_and(|lease| !lease.has_only_batch)
        });
        match (interactive, self.waiters.get_mut(first)) {
            (Some(later), Some(waiter)) if later > first && waiter.bypasses < MAX_BYPASSES => {
                waiter.bypasses += 1;
                later
            }
            _first_goes => first,
        }
    }

    /// Recalls spare capacity, and polls for calls that have just ended, since a client's next request can overtake the
    /// report of its last. Returns whether an answer that could admit the call is outstanding.
    fn may_become_free(&mut self, needed: u64, is_polled: bool, now: Mono) -> bool {
        self.scarce_until = now + SCARCITY;
        if !is_polled && now >= self.next_poll {
            self.waiters.iter_mut().for_each(|waiter| waiter.is_polled = true);
            for lease in self.leases.values_mut().filter(|lease| self.is_rate || lease.running > 0) {
                lease.grant().is_poll = true;
                lease.polled = lease.sent.messages + 1;
            }
        }
        self.unused(now) >= needed || self.leases.values().any(|lease| lease.seen < lease.polled)
    }

    /// A node gets at most an equal part of what is free, counting one more node than there are.
    fn lease_spare(&mut self, now: Mono) {
        let mut free = self.free(now);
        let parts = self.leases.len() as u64 + 1;
        for lease in self.leases.values_mut() {
            let target = mem::take(&mut lease.wanted).min(free.saturating_add(lease.spare) / parts);
            if target > lease.spare && lease.seen >= lease.offered {
                free -= target - lease.spare;
                lease.add_spare(target - lease.spare);
            }
        }
    }

    fn send_grants(&mut self, id: &LimitId, is_scarce: bool, now: Mono, effects: &mut VecDeque<Effect>) {
        let running = self.sum(|lease| lease.running);
        let demand = self.sum(|lease| lease.demand);
        for (node, lease) in &mut self.leases {
            if is_scarce && !lease.knows_scarcity && (lease.spare > 0 || lease.running > 0) {
                lease.grant();
            }
            let Some(unsent) = lease.unsent.take() else { continue };
            lease.sent.messages += 1;
            lease.knows_scarcity = is_scarce;
            let per_mille = u16::try_from(scale(1_000, lease.demand, demand)).ok();
            let grant = ShareGrant {
                lease: lease.number,
                is_scarce,
                usage: usage_of(&self.bucket, now),
                running,
                per_mille: per_mille.filter(|_part| self.support.minority.is_none()),
                ..unsent
            };
            effects.push_back(Effect::Send(node.clone(), LimitMessage::Grant(id.clone(), grant)));
        }
    }

    /// The capacity that no call is known to use.
    fn unused(&self, now: Mono) -> u64 {
        if self.is_rate {
            self.bucket.remaining(now)
        } else if base::mutant!(SharedSlotsUncounted) {
            self.bucket.limit()
        } else {
            self.bucket.limit().saturating_sub(self.sum(|lease| lease.running))
        }
    }

    fn free(&self, now: Mono) -> u64 {
        self.unused(now).saturating_sub(self.sum(|lease| lease.spare))
    }

    fn sum(&self, amount: fn(&Lease) -> u64) -> u64 {
        self.leases.values().map(amount).fold(0, u64::saturating_add)
    }
}

impl Lease {
    fn merge(&mut self, report: &ShareReport) {
        (self.number, self.seen) = (report.lease, report.received.messages);
        (self.wanted, self.per_mille) = (report.wanted, report.per_mille);
        self.has_only_batch = report.has_only_batch;
        self.spare = report.spare.saturating_add(self.sent.spare.wrapping_sub(report.received.spare));
        self.running = report.running.saturating_add(self.sent.slots.wrapping_sub(report.received.slots));
        let demand = report.asks.iter().copied().fold(self.demand, u64::saturating_add);
        self.demand = demand.saturating_add_signed(report.used).max(self.running);
    }

    /// The next grant, which is sent even if it stays empty.
    fn grant(&mut self) -> &mut ShareGrant {
        self.unsent.get_or_insert_default()
    }

    fn add_spare(&mut self, amount: u64) {
        self.spare += amount;
        self.sent.spare = self.sent.spare.wrapping_add(amount);
        self.grant().spare += amount;
    }

    fn offer(&mut self, slots: u64) {
        self.add_spare(slots);
        self.grant().is_offer = true;
        self.demand = self.demand.saturating_add(1);
        (self.offered, self.is_queueing) = (self.sent.messages + 1, false);
    }
}

/// `amount × part / whole`.
fn scale(amount: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(amount) * u128::from(part) / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}
