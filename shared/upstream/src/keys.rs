//! Load balancing and failover among the API keys of one provider account.
//!
//! A call takes the first available key that it prefers, which keeps a conversation with its prompt cache. Other calls
//! are spread by smooth weighted round-robin. A key is taken out of rotation in these cases:
//!
//! - Rejected credential: suspended for 10 to 20 s, doubling with each further rejection up to 5 to 10 minutes. Then
//!   one call probes it before any other key, and fails over if it is rejected.
//! - A model denied to two tenants in a row: suspended in the same way, for that model only. If a second model is
//!   suspended before the key has served any call, it is suspended for all. One tenant's denials only make that tenant
//!   prefer other keys.
//! - Rate limit with `Retry-After`: the model pauses for that time, at most 10 minutes.
//! - Rate limit without `Retry-After`: the model pauses for 1 to 2 s. Until a call succeeds, this doubles with each such
//!   response to a later call, up to 30 to 60 s.
//! - A quota of the account, or two paused models: the whole key pauses in the same way.
//! - Reported quota too low for the call: skipped for that model until the quota resets.
//!
//! A key's configured limits cover all models together. Failures that are not specific to the key are ignored here.

use std::time::Duration;

use base::{Backoff, ModelName, Mono, Name, TenantName};

use crate::{HealthSignal, ProviderQuota, UpstreamLimits};
use key::{CallEnd, KeyReadiness, PooledKey};

mod denials;
mod key;
mod models;
/// Another node's report must extend a running pause by more than this. A smaller difference is the report's transit
/// time.
const MIN_EXTENSION: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;

/// Suspension of a rejected key. It is longer than for a failed model server: a key seldom recovers by itself, and each
/// probe costs a call one round trip.
const SUSPENSION_BACKOFF: Backoff = Backoff { first: Duration::from_secs(20), cap: Duration::from_secs(600) };

/// Upper bound on a cooldown requested by `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);

/// Cooldown of a key that was rate-limited without `Retry-After`. Provider rate limits reset within a minute.
const RATE_LIMIT_BACKOFF: Backoff = Backoff { first: Duration::from_secs(2), cap: Duration::from_secs(60) };

/// If a quota resets within this time, calls queue for the key as they do for a slot. Otherwise the key counts as
/// blocked.
const MAX_QUOTA_WAIT: Duration = Duration::from_secs(20);

/// The configuration of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySettings {
    /// Unique within the account.
    pub name: Name,
    /// The key's share of calls relative to the other keys. 0 counts as 1.
    pub weight: u32,
    /// Limits across all models.
    pub limits: UpstreamLimits,
}

/// A call's request for a key.
#[derive(Clone, Copy, Debug)]
pub struct KeyRequest<'a> {
    pub model: &'a ModelName,
    pub tenant: &'a TenantName,
    /// Upper bound on the call's tokens.
    pub tokens: u64,
    /// Whether the response is streamed.
    pub stream: bool,
    /// Whether a running call may be waiting for this one, which therefore ignores the limit of concurrency.
    pub is_awaited: bool,
    /// Whether the call leaves the [`base::batch_reserve`] of the key's limits and quotas.
    pub is_batch_line: bool,
    /// The keys to use if they are available, best first.
    pub preferred: &'a [Name],
}

/// Whether any key can accept a call now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAvailability {
    /// At least one key can accept the call.
    Free,
    /// Every eligible key is at its concurrency or rate limit.
    Full {
        /// When the first key's rate limits admit the call. `None` if another call must end first.
        until: Option<Mono>,
    },
    /// The remaining keys are rate-limited or suspended.
    Blocked(KeyBlock),
    /// The call has already tried every key.
    None,
}

/// The reason why no key is usable, taken from the key that recovers first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyBlock {
    /// When that key recovers.
    pub until: Mono,
    pub reason: KeyBlockReason,
}

/// The reason why a key is unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyBlockReason {
    /// The provider rate-limited the key, or its quota is exhausted.
    RateLimited,
    /// The provider rejected the credential or denied the model.
    Suspended,
}

/// The event that took a key out of rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CooldownCause {
    /// The provider rate-limited the key.
    RateLimited,
    /// The provider reported an exhausted quota for one model.
    QuotaExhausted,
    /// The provider rejected the credential.
    Suspended,
    /// The provider denied one model to the key.
    SuspendedForModel,
}

/// A call's slot on a key. Return it with [`KeyPool::end`], whatever the outcome.
#[derive(Debug, PartialEq, Eq)]
pub struct KeyTicket {
    name: Name,
    model: ModelName,
    tenant: TenantName,
    serial: u64,
    tokens: u64,
    /// When the rate limit has replenished those tokens.
    replenished_at: crate::limits::ReplenishedAt,
    stream: bool,
}

/// The status of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyStatus {
    pub name: Name,
    pub weight: u32,
    /// Calls in flight.
    pub outstanding: u32,
    /// End of the suspension. In the past once a probe is due.
    pub suspended: Option<Mono>,
    /// End of the pause of all models.
    pub rate_limited: Option<Mono>,
    /// Per-model status.
    pub models: Vec<KeyModelStatus>,
}

/// The status of a key for one model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyModelStatus {
    pub model: ModelName,
    /// End of the suspension for this model. In the past once a probe is due.
    pub suspended: Option<Mono>,
    /// When an exhausted quota resets, or the model's pause ends.
    pub exhausted: Option<Mono>,
    /// Remaining requests, as last reported by the provider.
    pub requests: Option<u64>,
    /// Remaining tokens, as last reported by the provider.
    pub tokens: Option<u64>,
}

/// The API keys of one provider account.
#[derive(Clone, Debug)]
pub struct KeyPool {
    keys: Vec<PooledKey>,
    serial: u64,
}

impl KeyPool {
    /// Creates a pool in which every key is presumed healthy.
    pub fn new(settings: &[KeySettings]) -> Self {
        Self { keys: settings.iter().map(|settings| PooledKey::new(settings, 0)).collect(), serial: 0 }
    }

    /// Replaces the keys and their settings without affecting calls in flight. A key for which `is_new` holds has a new
    /// credential, so its health state is reset.
    pub fn reconfigure(&mut self, settings: &[KeySettings], is_new: impl Fn(&Name) -> bool, now: Mono) {
        let old = std::mem::take(&mut self.keys);
        let renewed = |settings: &KeySettings| {
            let before = old.iter().find(|key| key.settings.name == settings.name);
            before.map_or_else(
                || PooledKey::new(settings, self.serial),
                |key| key.with_settings(settings, is_new(&settings.name), now),
            )
        };
        self.keys = settings.iter().map(renewed).collect();
    }

    /// Returns the availability at `now` for a call that has failed with the keys in `tried`.
    pub fn availability(&self, call: KeyRequest<'_>, tried: &[Name], now: Mono) -> KeyAvailability {
        let mut full = None;
        let mut blocked = None;
        for key in &self.keys {
            match key.readiness(call, now) {
                KeyReadiness::Blocked(block) => {
                    blocked = Some(blocked.map_or(block, |first: KeyBlock| first.min(block)));
                }
                _tried if tried.contains(&key.settings.name) => {}
                KeyReadiness::Probe | KeyReadiness::Serve => return KeyAvailability::Free,
                KeyReadiness::Wait(until) => full = Some([full.flatten(), until].into_iter().flatten().min()),
            }
        }
        match (full, blocked) {
            (Some(until), _) => KeyAvailability::Full { until },
            (None, Some(blocked)) => KeyAvailability::Blocked(blocked),
            (None, None) => KeyAvailability::None,
        }
    }

    /// Acquires a slot on a key that is not in `tried`. Returns `None` if availability changed since it was checked.
    /// `random` is any random number.
    pub fn acquire(
        &mut self,
        call: KeyRequest<'_>,
        tried: &[Name],
        now: Mono,
        random: u64,
    ) -> Option<KeyTicket> {
        let chosen = self.choose(call, tried, now)?;
        self.serial += 1;
        let serial = self.serial;
        let key = self.keys.get_mut(chosen)?;
        let replenished_at = key.acquire(serial, call, now, random);
        let name = key.settings.name.clone();
        let model = call.model.clone();
        Some(KeyTicket {
            name,
            model,
            tenant: call.tenant.clone(),
            serial,
            tokens: call.tokens,
            replenished_at,
            stream: call.stream,
        })
    }

    /// Picks a preferred key, then one that is due for a probe, or else uses smooth weighted round-robin: each eligible key
    /// gains its weight, and the highest is chosen and loses the sum of the weights. Keys that refused the tenant come last.
    fn choose(&mut self, call: KeyRequest<'_>, tried: &[Name], now: Mono) -> Option<usize> {
        let is_usable = |key: &PooledKey| {
            matches!(key.readiness(call, now), KeyReadiness::Probe | KeyReadiness::Serve)
                && !key.is_avoided(call, now)
        };
        for name in call.preferred.iter().filter(|name| !tried.contains(name)) {
            if let Some(index) = self.keys.iter().position(|key| key.settings.name == *name && is_usable(key))
            {
                return Some(index);
            }
        }
        let mut eligible = Vec::with_capacity(self.keys.len());
        let mut avoided = Vec::new();
        for (index, key) in self.keys.iter().enumerate() {
            match key.readiness(call, now) {
                _any if tried.contains(&key.settings.name) => {}
                KeyReadiness::Probe | KeyReadiness::Serve if key.is_avoided(call, now) => avoided.push(index),
                KeyReadiness::Probe => return Some(index),
                KeyReadiness::Serve => eligible.push(index),
                KeyReadiness::Wait(_) | KeyReadiness::Blocked(_) => {}
            }
        }
        let mut sum = 0;
        let mut best = None;
        for index in if eligible.is_empty() { avoided } else { eligible } {
            let key = self.keys.get_mut(index)?;
            let weight = i64::from(key.settings.weight.max(1));
            (sum, key.current_weight) = (sum + weight, key.current_weight + weight);
            if best.is_none_or(|(current_weight, _first)| key.current_weight > current_weight) {
                best = Some((key.current_weight, index));
            }
        }
        let (_owed, index) = best?;
        self.keys.get_mut(index)?.current_weight -= sum;
        Some(index)
    }

    /// Records the quota that the provider reported for the ticket's key and model. Returns the cause if this starts a
    /// cooldown.
    pub fn update_quota(
        &mut self,
        ticket: &KeyTicket,
        quota: &ProviderQuota,
        now: Mono,
    ) -> Option<CooldownCause> {
        self.key_for(ticket)?.update_quota(&ticket.model, quota, now).then_some(CooldownCause::QuotaExhausted)
    }

    /// Records that a response started, which proves the key valid before the call ends.
    pub fn record_response(&mut self, ticket: &KeyTicket) {
        if let Some(key) = self.key_for(ticket) {
            key.record_response(ticket);
        }
    }

    /// Replaces the ticket's token estimate with the actual count.
    pub fn settle(&mut self, ticket: &mut KeyTicket, tokens: u64) {
        if let Some(key) = self.key_for(ticket) {
            key.settle(ticket, tokens);
        }
        ticket.tokens = tokens;
    }

    /// Returns what a call that was not made took from the rates.
    pub fn refund(&mut self, ticket: &mut KeyTicket) {
        self.settle(ticket, 0);
        if let Some(key) = self.key_for(ticket) {
            key.refund_request();
        }
    }

    /// Releases a slot. Returns the cause if this starts a cooldown. `random` is any random number.
    pub fn end(
        &mut self,
        ticket: &KeyTicket,
        health: HealthSignal,
        now: Mono,
        random: u64,
    ) -> Option<CooldownCause> {
        let last_serial = self.serial;
        self.key_for(ticket)?.end(CallEnd { ticket, health, now, random, last_serial })
    }

    /// When the configured rates of an unblocked key first admit the call; `None` if one does now, or there is none.
    pub fn over_rate_until(&self, call: KeyRequest<'_>, now: Mono) -> Option<Mono> {
        let unblocked =
            self.keys.iter().filter(|key| !matches!(key.readiness(call, now), KeyReadiness::Blocked(_)));
        unblocked.map(|key| key.over_rate_until(call.tokens, now)).min().flatten()
    }

    /// The running pauses: each one's key, its model unless it covers all, and its end.
    pub fn pauses(&self, now: Mono) -> impl Iterator<Item = (&Name, Option<&ModelName>, Mono)> {
        self.keys
            .iter()
            .flat_map(move |key| key.pauses(now).map(|(model, until)| (&key.settings.name, model, until)))
    }

    /// Adopts a pause that another node was asked for. Returns whether it was news.
    pub fn adopt_pause(&mut self, key: &Name, model: Option<&ModelName>, wait: Duration, now: Mono) -> bool {
        let key = self.keys.iter_mut().find(|known| known.settings.name == *key);
        key.is_some_and(|key| key.adopt_pause(model, wait, now))
    }

    /// Returns the status of each key at `now`.
    pub fn status(&self, now: Mono) -> Vec<KeyStatus> {
        self.keys.iter().map(|key| key.status(now)).collect()
    }

    fn key_for(&mut self, ticket: &KeyTicket) -> Option<&mut PooledKey> {
        self.keys
            .iter_mut()
            .find(|key| key.settings.name == ticket.name && key.created_serial < ticket.serial)
    }
}

impl KeyTicket {
    /// The key's name.
    pub const fn name(&self) -> &Name {
        &self.name
    }

    /// The call's model.
    pub const fn model(&self) -> &ModelName {
        &self.model
    }
}

impl KeyModelStatus {
    fn has_data(&self) -> bool {
        self.suspended.is_some()
            || self.exhausted.is_some()
            || self.requests.is_some()
            || self.tokens.is_some()
    }
}

/// A pause, with the backoff for rate limit responses that have no `Retry-After`.
#[derive(Clone, Copy, Debug, Default)]
struct Pause {
    until: Mono,
    /// Consecutive responses without `Retry-After`.
    rounds: u32,
    /// Calls up to this serial number started before the latest such response, and are ignored.
    after: u64,
}

impl Pause {
    /// Records a rate limit response that asked to `wait`.
    fn record_limit(&mut self, wait: Option<Duration>, end: CallEnd<'_>) {
        let wait = match wait {
            Some(_) if base::mutant!(PaceIgnored) => return,
            Some(wait) => wait.min(MAX_RETRY_AFTER),
            None if end.ticket.serial <= self.after => return,
            None => {
                let wait = RATE_LIMIT_BACKOFF.delay(self.rounds, end.random);
                (self.rounds, self.after) = (self.rounds.saturating_add(1), end.last_serial);
                wait
            }
        };
        self.until = self.until.max(end.now + wait);
    }

    /// Records that call `serial` succeeded.
    const fn record_success(&mut self, serial: u64) {
        if serial > self.after {
            self.rounds = 0;
        }
    }

    /// Adopts another node's pause. Returns whether it was news.
    fn adopt(&mut self, wait: Duration, now: Mono) -> bool {
        let until = now + wait.min(MAX_RETRY_AFTER);
        let is_news = until > if self.until > now { self.until + MIN_EXTENSION } else { now };
        if is_news {
            self.until = until;
        }
        is_news
    }
}

/// Whether a key's credential is usable, suspended or being probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CredentialState {
    /// The provider accepts the credential, as far as is known.
    Accepted,
    /// The provider rejected the credential.
    Suspended { until: Mono, round: u32 },
    /// One call is probing. Another may start after `stale`.
    Probing { serial: u64, stale: Mono, round: u32 },
}

impl CredentialState {
    /// The time until which no call may use the credential.
    const fn suspended(self) -> Option<Mono> {
        match self {
            Self::Accepted => None,
            Self::Suspended { until, .. } | Self::Probing { stale: until, .. } => Some(until),
        }
    }

    /// A suspension that follows `round` earlier ones.
    fn suspension(round: u32, now: Mono, random: u64) -> Self {
        Self::Suspended { until: now + SUSPENSION_BACKOFF.delay(round, random), round }
    }

    /// Transition when call `serial` starts.
    fn on_call_start(self, serial: u64, now: Mono, random: u64) -> Self {
        match self {
            Self::Accepted => Self::Accepted,
            Self::Suspended { round, .. } | Self::Probing { round, .. } => {
                Self::Probing { serial, stale: now + SUSPENSION_BACKOFF.delay(round, random), round }
            }
        }
    }

    /// Transition when the response to call `serial` starts.
    fn on_response(self, serial: u64) -> Self {
        self.on_call_end(serial, HealthSignal::Good, Mono::ZERO, 0)
    }

    /// Transition when call `serial` ends. Calls that started before a suspension cannot lift it.
    fn on_call_end(self, serial: u64, health: HealthSignal, now: Mono, random: u64) -> Self {
        let suspended = |round| Self::suspension(round, now, random);
        match (self, health) {
            (Self::Accepted, HealthSignal::AuthRejected) => suspended(0),
            (Self::Probing { serial: probe, round, .. }, health) if probe == serial => match health {
                // A rate limit response proves that the credential is valid.
                HealthSignal::Good | HealthSignal::RateLimited(_) | HealthSignal::AccountLimited(_) => {
                    Self::Accepted
                }
                HealthSignal::AuthRejected => suspended(round.saturating_add(1)),
                HealthSignal::Unknown
                | HealthSignal::Failed
                | HealthSignal::TimedOut
                | HealthSignal::Broken
                | HealthSignal::ModelForbidden
                | HealthSignal::ModelMissing
                | HealthSignal::Busy
                | HealthSignal::Overloaded(_) => Self::Suspended { until: now, round },
            },
            (unchanged @ (Self::Accepted | Self::Suspended { .. } | Self::Probing { .. }), _) => unchanged,
        }
    }
}
