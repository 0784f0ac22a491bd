//! One node's part in the protocol by which several nodes enforce a limit together (`docs/design/limits.md`).
//!
//! Each limit has a coordinator, chosen by rendezvous hashing among the connected nodes (`members`). It counts all use
//! (`account`) and leases spare capacity by demand. A node admits calls from its lease without waiting, and otherwise
//! asks (`share`). A coordinator stores nothing: its successor rebuilds the account from the nodes' reports.
//!
//! While the coordinator answers, calls in progress and spare capacity together never exceed the limit, and a call is
//! refused only after all spare capacity has been recalled. While it does not, a node has a small part of a limit that
//! was far from full (`reserve`).

mod account;
mod members;
mod reserve;
mod share;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use base::{LookupMap, LookupSet, Mono, Priority, RateBucket};
use wire::limits::{LimitId, LimitKind, LimitMessage, Member, RateUsage};

use account::Account;
use members::Members;
use share::Share;

/// The interval at which [`LimitSharing::tick`] must be called.
pub const TICK: Duration = Duration::from_millis(250);
/// A limit whose subject starts with this is counted by each node alone.
pub const LOCAL_PREFIX: &str = "local/";
/// Shares and accounts that one tick examines for idleness.
const SWEEP_BATCH: usize = 1_024;

/// A call's demand on one limit.
#[derive(Clone, Debug)]
pub struct Claim {
    pub id: LimitId,
    /// The configured limit.
    pub limit: u64,
    /// An amount of 0 takes nothing, but needs one free unit.
    pub amount: u64,
    /// The priority with which the call queues if it gets no slot; `None` if it does not queue.
    pub queues_as: Option<Priority>,
}

/// The decision on a [`Claim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The amount is taken, and a rate has refilled it by this time. End the claim with [`LimitSharing::settle`].
    Admitted(Mono),
    /// With the time at which a rate admits the call.
    Refused(Option<Mono>),
}

/// A limit's use by all nodes, as far as this one knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitStatus {
    pub limit: u64,
    pub remaining: u64,
    /// Time until a rate is wholly available.
    pub reset: Duration,
}

/// Something that the caller must do.
#[derive(Debug)]
pub enum Effect {
    Send(Member, LimitMessage),
    /// Tell the call with this ticket.
    Decide(u64, Decision),
    /// Let queued calls try again, and then call [`LimitSharing::end_offer`].
    Offer(LimitId),
}

/// A node's shares of limits, and the accounts of those that it coordinates. Drain [`Self::next_effect`] after each call.
#[derive(Debug)]
pub struct LimitSharing {
    members: Members,
    shares: LookupMap<LimitId, Box<Share>>,
    accounts: LookupMap<LimitId, Box<Account>>,
    /// Shares to report, and accounts to serve, at the next tick.
    changed_shares: LookupSet<LimitId>,
    changed_accounts: BTreeSet<LimitId>,
    /// Shares with calls that may still wait for the coordinator.
    asking_shares: BTreeSet<LimitId>,
    /// Where the sweeps of shares and of accounts continue.
    cursors: (usize, usize),
    /// The last number of a lease or a ticket.
    serial: u64,
    /// Whether there has ever been a share or an account of a daily limit.
    has_daily: bool,
    effects: VecDeque<Effect>,
}

impl LimitSharing {
    pub fn new(me: Member) -> Self {
        Self {
            members: Members::new(me),
            shares: LookupMap::default(),
            accounts: LookupMap::default(),
            changed_shares: LookupSet::default(),
            changed_accounts: BTreeSet::new(),
            asking_shares: BTreeSet::new(),
            cursors: (0, 0),
            serial: 0,
            has_daily: false,
            effects: VecDeque::new(),
        }
    }

    /// Takes the next effect. Messages to this node itself are handled here.
    pub fn next_effect(&mut self, now: Mono) -> Option<Effect> {
        loop {
            match self.effects.pop_front()? {
                Effect::Send(to, message) if to == self.members.me => self.receive(&to, message, now),
                effect @ (Effect::Send(..) | Effect::Decide(..) | Effect::Offer(_)) => return Some(effect),
            }
        }
    }

    /// Checks a claim against recent refusals, without taking anything. Only a refusal has effects.
    ///
    /// # Errors
    /// As [`Decision::Refused`].
    pub fn check(&mut self, claim: &Claim, now: Mono) -> Result<(), Option<Mono>> {
        let Some(share) = self.shares.get_mut(&claim.id) else { return Ok(()) };
        let checked = share.check(claim, now);
        if checked.is_err() && share.is_urgent {
            self.effects.extend(share.report(&claim.id, now));
        }
        if matches!(checked, Err(Some(_))) {
            // The answer to a report tells of refunds at other nodes.
            self.changed_shares.insert(claim.id.clone());
        }
        checked
    }

    /// Admits a claim from this node's share, as [`Decision::Admitted`]. With `None`, [`Self::ask`] decides.
    pub fn try_take(&mut self, claim: &Claim, now: Mono) -> Option<Mono> {
        self.follow_scope(&claim.id, now);
        self.update(claim, now, |share| share.try_take(claim, now))
    }

    /// Asks the coordinator. Returns the ticket of the [`Effect::Decide`] that follows.
    pub fn ask(&mut self, claim: &Claim, now: Mono) -> u64 {
        self.serial += 1;
        let ticket = self.serial;
        if let Some(decision) = self.update(claim, now, |share| share.ask(ticket, claim, now)) {
            self.effects.push_back(Effect::Decide(ticket, decision));
        } else if !self.asking_shares.contains(&claim.id) {
            self.asking_shares.insert(claim.id.clone());
        }
        ticket
    }

    /// Ends an admitted claim: frees its slot, or corrects a rate to `actual`. What has refilled is not refunded.
    pub fn settle(&mut self, claim: &Claim, actual: u64, refilled_at: Mono, now: Mono) {
        if claim.id.kind.period().is_none() || actual != claim.amount {
            self.update(claim, now, |share| share.settle(claim.amount, actual, refilled_at, now));
        }
    }

    /// Returns the offered slots that no queued call has taken.
    pub fn end_offer(&mut self, id: &LimitId, now: Mono) {
        if let Some(share) = self.shares.get_mut(id) {
            share.end_offer();
            self.effects.extend(share.report(id, now));
        }
    }

    /// `None` if no other node shares the limit, or this one has not used it lately.
    pub fn status(&self, id: &LimitId, now: Mono) -> Option<LimitStatus> {
        self.shares.get(id)?.status(now)
    }

    /// Whether a limit that this node has used lately depends on other nodes.
    pub fn has_shares(&self) -> bool {
        self.shares.values().take(SWEEP_BATCH).any(|share| share.coordinator.is_some())
            || self.shares.len() > SWEEP_BATCH
    }

    /// Whether this node has ever had a lease. Until then [`Self::check`] refuses nothing, and there is no [`Self::status`].
    pub const fn has_leased(&self) -> bool {
        self.serial > 0
    }

    /// The number of listed nodes that this one has lost.
    pub fn unreachable(&self) -> usize {
        self.members.missing().count()
    }

    /// Sets the nodes that central lists.
    pub fn set_listed(&mut self, listed: BTreeSet<Member>, now: Mono) {
        if self.members.set_listed(listed, now) {
            self.move_shares(now);
            self.serve_all(now);
        }
    }

    /// Starts a stream with `peer`, which counts as connected from its first message.
    pub fn greet(&mut self, peer: &Member) {
        self.effects.push_back(Effect::Send(peer.clone(), LimitMessage::View(self.members.view())));
    }

    /// Ends the stream with `peer`, whose shares no longer count.
    pub fn disconnect(&mut self, peer: &Member, now: Mono) {
        if self.members.remove(peer, now) {
            self.accounts.values_mut().for_each(|account| account.remove(peer));
            self.announce_view(now);
            self.serve_all(now);
        }
    }

    pub fn receive(&mut self, from: &Member, message: LimitMessage, now: Mono) {
        match message {
            LimitMessage::View(view) => {
                self.end_leases(from, &view);
                if self.members.set_view(from, view, now) {
                    self.announce_view(now);
                }
                self.serve_all(now);
            }
            LimitMessage::Report(id, report) => {
                self.has_daily |= id.kind == LimitKind::TokensPerDay;
                if report.received.messages == 0 {
                    self.members.note_report(from, &id, now);
                    self.adopt_other_scopes(&id, now);
                }
                let account = self
                    .accounts
                    .entry(id.clone())
                    .or_insert_with(|| Box::new(Account::new(&id, report.limit)));
                account.merge(from, &report, now);
                account.serve(&id, &self.members, now, &mut self.effects);
                self.changed_accounts.insert(id);
            }
            LimitMessage::Grant(id, grant) => {
                let Some(share) = self.shares.get_mut(&id).filter(|share| share.lease == grant.lease) else {
                    return;
                };
                share.apply(&id, &grant, now, &mut self.effects);
                if share.is_urgent {
                    self.effects.extend(share.report(&id, now));
                }
            }
            LimitMessage::Backup(id, usage) => {
                self.has_daily |= id.kind == LimitKind::TokensPerDay;
                self.accounts
                    .entry(id)
                    .or_insert_with_key(|id| Box::new(Account::new(id, usage.limit)))
                    .restore(usage, now);
            }
            LimitMessage::Ping { .. } => {}
        }
    }

    /// Reports changed shares, backs up changed rates, and forgets idle limits.
    pub fn tick(&mut self, now: Mono) {
        self.asking_shares.retain(|id| {
            let Some(share) = self.shares.get_mut(id).filter(|share| share.has_waiters()) else {
                return false;
            };
            if share.admit_overdue(self.members.count_of_role(id), now, &mut self.effects) {
                self.changed_shares.insert(id.clone());
            }
            true
        });
        for id in mem::take(&mut self.changed_shares) {
            self.effects.extend(self.shares.get_mut(&id).and_then(|share| share.report(&id, now)));
        }
        self.changed_accounts.retain(|id| {
            self.accounts
                .get_mut(id)
                .is_some_and(|account| account.tick(id, &self.members, now, &mut self.effects))
        });
        for (id, share) in sweep(&mut self.shares, &mut self.cursors.0, |share| share.is_idle(now)) {
            self.effects.extend(share.into_last_report(&id, now));
        }
        sweep(&mut self.accounts, &mut self.cursors.1, |account| account.is_idle(now));
    }

    /// Changes a share, which is created if necessary, and reports it now or at the next tick.
    fn update<T>(&mut self, claim: &Claim, now: Mono, change: impl FnOnce(&mut Share) -> T) -> T {
        let id = &claim.id;
        let share = match self.shares.get_mut(id) {
            Some(share) => share,
            None => {
                self.has_daily |= id.kind == LimitKind::TokensPerDay;
                let mut share = Box::new(Share::new(claim, now));
                if !self.members.is_alone(id) || self.accounts.contains_key(id) {
                    self.serial += 1;
                    share.start_lease(self.members.coordinator(id), &self.members.me, self.serial);
                }
                self.shares.entry(id.clone()).or_insert(share)
            }
        };
        let result = change(share);
        if share.is_urgent {
            self.effects.extend(share.report(id, now));
        } else if share.coordinator.is_some() && !self.changed_shares.contains(id) {
            self.changed_shares.insert(id.clone());
        }
        result
    }

    /// Hands everything to the coordinators of a new view, and only then announces it.
    fn announce_view(&mut self, now: Mono) {
        let me = self.members.me.clone();
        let view = self.members.view();
        self.end_leases(&me, &view);
        self.move_shares(now);
        self.effects
            .extend(self.accounts.iter().filter_map(|(id, account)| account.backup(id, &self.members, now)));
        let peers = view.iter().filter(|peer| **peer != me);
        self.effects.extend(peers.map(|peer| Effect::Send(peer.clone(), LimitMessage::View(view.clone()))));
    }

    fn move_shares(&mut self, now: Mono) {
        for (id, share) in &mut self.shares {
            let coordinator = self.members.coordinator(id);
            let needs_none = || self.members.is_alone(id) && !self.accounts.contains_key(id);
            if share.coordinator.as_ref().map_or_else(needs_none, |old| old == coordinator) {
                continue;
            }
            self.serial += 1;
            share.start_lease(coordinator, &self.members.me, self.serial);
            match share.report(id, now) {
                // The account must count this node's calls before it is served.
                Some(Effect::Send(to, LimitMessage::Report(id, report))) if to == self.members.me => {
                    let account = self
                        .accounts
                        .entry(id)
                        .or_insert_with_key(|id| Box::new(Account::new(id, report.limit)));
                    account.merge(&to, &report, now);
                }
                remote => self.effects.extend(remote),
            }
        }
    }

    /// Ends the leases that `holder` has moved to other nodes of its `view`.
    fn end_leases(&mut self, holder: &Member, view: &[Member]) {
        for (id, account) in &mut self.accounts {
            if account.has_lease(holder)
                && members::choose(id, view.iter()).is_some_and(|node| *node != self.members.me)
            {
                account.remove(holder);
            }
        }
    }

    fn serve_all(&mut self, now: Mono) {
        for (id, account) in self.accounts.iter_mut().filter(|(_id, account)| account.has_waiters()) {
            account.serve(id, &self.members, now, &mut self.effects);
            self.changed_accounts.insert(id.clone());
        }
    }

    /// The use of the daily limits that this node coordinates, backs up or counts alone.
    pub fn daily_usage(&self, now: Mono) -> impl Iterator<Item = (&LimitId, RateUsage)> {
        let is_daily = |id: &LimitId| id.kind == LimitKind::TokensPerDay;
        let shares =
            self.shares.iter().filter(move |(id, share)| is_daily(id) && share.coordinator.is_none());
        let accounts = self.accounts.iter().filter(move |(id, _account)| is_daily(id));
        let all = shares
            .map(move |(id, share)| (id, usage_of(&share.bucket, now)))
            .chain(accounts.map(move |(id, account)| (id, usage_of(&account.bucket, now))))
            .filter(|(_id, usage)| !usage.full_in.is_zero());
        self.has_daily.then_some(all).into_iter().flatten()
    }

    /// Adopts the [`Self::daily_usage`] of an earlier process, and passes it on to the coordinators. The region that it
    /// names is this node's, whatever that was called.
    pub fn restore(&mut self, saved: impl Iterator<Item = (LimitId, RateUsage)>, now: Mono) {
        let me = self.members.me.clone();
        for (id, usage) in saved {
            let id = LimitId { region: id.region.map(|_former| me.region.clone()), ..id };
            self.receive(&me, LimitMessage::Backup(id, usage), now);
        }
        self.announce_view(now);
    }

    /// Carries a daily limit's use over to `id` if this node last counted it in another scope.
    fn follow_scope(&mut self, id: &LimitId, now: Mono) {
        if id.kind != LimitKind::TokensPerDay || self.shares.get(id).is_some_and(|share| !share.is_superseded)
        {
            return;
        }
        for other in self.other_scopes(id) {
            self.shares.get_mut(&other).into_iter().for_each(|share| share.is_superseded = true);
        }
        self.adopt_other_scopes(id, now);
        if let Some(share) = self.shares.get_mut(id) {
            share.is_superseded = false;
            self.serial += 1;
            share.start_lease(self.members.coordinator(id), &self.members.me, self.serial);
        }
    }

    /// Gives the coordinator of a daily limit the highest use that this node knows of in another scope.
    fn adopt_other_scopes(&mut self, id: &LimitId, now: Mono) {
        let buckets = self.other_scopes(id).into_iter().flat_map(|other| {
            let own = self.shares.get(&other).map(|share| share.bucket);
            own.into_iter().chain(self.accounts.get(&other).map(|account| account.bucket))
        });
        let Some(bucket) = buckets.filter(|bucket| bucket.full_at() > now).max_by_key(RateBucket::full_at)
        else {
            return;
        };
        let backup = LimitMessage::Backup(id.clone(), usage_of(&bucket, now));
        let coordinator = self.members.coordinator(id).clone();
        if coordinator == self.members.me {
            self.receive(&coordinator, backup, now);
        } else {
            self.effects.push_back(Effect::Send(coordinator, backup));
        }
    }

    /// The ids that a daily limit has at this node in its other scopes; none for other limits.
    fn other_scopes(&self, id: &LimitId) -> Vec<LimitId> {
        if id.kind != LimitKind::TokensPerDay {
            return Vec::new();
        }
        let subject = id.subject.trim_prefix(LOCAL_PREFIX);
        let mesh = LimitId { subject: subject.into(), region: None, ..*id };
        let region = LimitId { region: Some(self.members.me.region.clone()), ..mesh.clone() };
        let edge = LimitId { subject: format!("{LOCAL_PREFIX}{subject}").into(), ..mesh.clone() };
        [edge, region, mesh].into_iter().filter(|other| other != id).collect()
    }
}

/// Removes the idle entries among the next [`SWEEP_BATCH`].
fn sweep<T>(
    entries: &mut LookupMap<LimitId, T>,
    cursor: &mut usize,
    is_idle: impl Fn(&T) -> bool,
) -> Vec<(LimitId, T)> {
    let mut idle = Vec::new();
    for _examined in 0..SWEEP_BATCH {
        match entries.get_index(*cursor).map(|(_id, entry)| is_idle(entry)) {
            Some(true) => idle.extend(entries.swap_remove_index(*cursor)),
            Some(false) => *cursor += 1,
            None => {
                *cursor = 0;
                break;
            }
        }
    }
    idle
}

fn usage_of(bucket: &RateBucket, now: Mono) -> RateUsage {
    RateUsage { limit: bucket.limit(), full_in: bucket.full_at().since(now) }
}

/// A bucket's usage as the same fraction of `limit`. Use beyond a full `period` does not grow with the limit.
fn usage_as_part_of(limit: u64, bucket: &RateBucket, period: Duration, now: Mono) -> RateUsage {
    let full_in = bucket.full_at().since(now);
    let excess = full_in.saturating_sub(period).as_nanos() * u128::from(bucket.limit().min(limit));
    let excess = u64::try_from(excess / u128::from(limit.max(1))).unwrap_or(u64::MAX);
    RateUsage { limit, full_in: full_in.min(period) + Duration::from_nanos(excess) }
}

/// Takes a positive amount from a bucket, and refunds a negative one.
fn adjust(bucket: &mut RateBucket, amount: i64, now: Mono) {
    bucket.take(amount.max(0).unsigned_abs(), now);
    bucket.settle(amount.min(0).unsigned_abs(), 0, Mono::FAR);
}
