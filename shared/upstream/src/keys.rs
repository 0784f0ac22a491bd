//! Load balancing and failover among the API keys of one provider account.
//!
//! A call takes the first available key that it prefers, which keeps a conversation with its prompt cache. Other calls
//! are spread by smooth weighted round-robin. Circuit breakers take a key out of rotation, for those whom the evidence concerns:
//!
//! - A rejected credential, or an account without credit: for all calls. When the breaker is half-open, one call tests
//!   the key before any other, and fails over if it is rejected.
//! - A model denied to two tenants in a row: for that model. If a second model is suspended before the key has served any
//!   call, for all. One tenant's denials only make that tenant prefer other keys.
//! - A rate limit: for calls of that model and about that size or more, as long as `Retry-After` asks or by a backoff.
//!   While two models are paused for all sizes, so is the whole key.
//!
//! A key whose reported quota is too low for a call is skipped for that model until the quota resets.
//! A key's configured limits cover all models together. Failures that are not specific to the key are ignored here.

use std::time::Duration;

use base::{ModelName, Mono, Name, TenantName, Tokens};

use crate::{HealthSignal, ProviderQuota, UpstreamLimits};
use key::{KeyReadiness, PooledKey};

mod key;
mod models;
#[cfg(test)]
mod tests;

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
    pub input: Tokens,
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
    /// The provider rate-limited the key, or reported too little quota for the model.
    RateLimited,
    /// The provider rejected the credential or denied the model.
    Suspended,
    /// The key's account has no credit or quota left.
    NoCredit,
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
    began: Mono,
    input: Tokens,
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
    pub fn acquire(&mut self, call: KeyRequest<'_>, tried: &[Name], now: Mono) -> Option<KeyTicket> {
        let chosen = self.choose(call, tried, now)?;
        self.serial += 1;
        let serial = self.serial;
        let key = self.keys.get_mut(chosen)?;
        let replenished_at = key.acquire(call, now);
        let name = key.settings.name.clone();
        let model = call.model.clone();
        Some(KeyTicket {
            name,
            model,
            tenant: call.tenant.clone(),
            serial,
            began: now,
            input: call.input,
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
    pub fn record_response(&mut self, ticket: &KeyTicket, now: Mono) {
        if let Some(key) = self.key_for(ticket) {
            key.record_response(ticket, now);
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
        self.key_for(ticket)?.end(ticket, health, now, random)
    }

    /// When the configured rates of an unblocked key first admit the call; `None` if one does now, or there is none.
    pub fn over_rate_until(&self, call: KeyRequest<'_>, now: Mono) -> Option<Mono> {
        let unblocked =
            self.keys.iter().filter(|key| !matches!(key.readiness(call, now), KeyReadiness::Blocked(_)));
        unblocked.map(|key| key.over_rate_until(call.tokens, now)).min().flatten()
    }

    /// The running pauses of calls of all sizes: each one's key, its model unless it covers all, and its end.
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
