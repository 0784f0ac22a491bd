//! The keys of one account at a provider: which of them a call is made with, and when one is left alone.
//!
//! Among the keys that can serve, calls are shared by weight. A key whose credential was refused is suspended for
//! 10 s to 20 s, twice as long after each refusal that follows, at most for 5 to 10 minutes; then one call probes it,
//! before any other key, and is made with another one if it fails. One that was refused a model is suspended in the same
//! way for that model alone; for all once a second model is forbidden to it before it served any. A key that was told to
//! wait is left alone for as long as it was told, at most for 10 minutes, and one that was limited without being told how
//! long, for 1 s to 2 s, twice as long after each such answer to a call made since, at most for 30 to 60 s, until it
//! serves. A key of whose limits for a model too little is left for a call is not asked for that model until they are
//! whole again. What is configured that a key takes is of all models together; of failures that are not the key's, nothing is
//! known here.

use std::time::Duration;

use base::{ModelName, Mono, Name};

use crate::{Backoff, HealthSignal, ProviderQuota, UpstreamLimits};

mod key;
mod models;
mod state;
#[cfg(test)]
mod tests;

use key::{CallEnd, KeyReadiness, PooledKey};

/// How long a key is left alone whose credential was refused. Longer than a model server that failed: a key seldom comes
/// back by itself, and each probe costs a call one round trip.
const SUSPENSION_BACKOFF: Backoff = Backoff { first: Duration::from_secs(20), cap: Duration::from_secs(600) };

/// Longest time for which a provider's `Retry-After` keeps a key away.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);

/// How long a key is left alone that was limited, its provider saying nothing of when. Rates come free within a minute.
const RATE_LIMIT_BACKOFF: Backoff = Backoff { first: Duration::from_secs(2), cap: Duration::from_secs(60) };

/// Until limits are whole again calls wait, as they do for a place, for as long at most as they would wait for one; a key of
/// which they had to wait longer is away.
const MAX_QUOTA_WAIT: Duration = Duration::from_secs(20);

/// What a key is given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySettings {
    /// Its name, unique in its account.
    pub name: Name,
    /// Its share of calls, against the other keys'; 0 counts as 1.
    pub weight: u32,
    /// What it takes, of all models together.
    pub limits: UpstreamLimits,
}

/// What a call wants of a key.
#[derive(Clone, Copy, Debug)]
pub struct KeyRequest<'a> {
    /// Its model.
    pub model: &'a ModelName,
    /// The most tokens that it can be.
    pub tokens: u64,
}

/// What the keys can do for a call now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAvailability {
    /// One of them takes it.
    Free,
    /// Those that could serve it have as many calls, or as much in a span of time, as they may.
    Full {
        /// When rates let the call pass at the first of them; `None`: once a call ends.
        until: Option<Mono>,
    },
    /// Each is kept away from its provider.
    Blocked(KeyBlock),
    /// The call was tried with each.
    None,
}

/// Why no key serves, as of the one that is back first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyBlock {
    /// When it is back.
    pub until: Mono,
    /// What keeps it away.
    pub reason: KeyBlockReason,
}

/// What keeps a key away from its provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyBlockReason {
    /// The provider asked it to wait, or lets it have no more for now.
    RateLimited,
    /// The provider refused its credential, or the model to it.
    Suspended,
}

/// How a key came to be left alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CooldownCause {
    /// It was limited.
    RateLimited,
    /// Its provider said that nothing is left of a limit for one model.
    QuotaExhausted,
    /// Its credential was refused.
    Suspended,
    /// A model was refused to it.
    SuspendedForModel,
}

/// A call's place at a key. Hand it back with [`KeyPool::end`], whatever happened.
#[derive(Debug, PartialEq, Eq)]
pub struct KeyTicket {
    name: Name,
    model: ModelName,
    serial: u64,
    tokens: u64,
    /// When those come free.
    replenished_at: Mono,
}

/// How a key is, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyStatus {
    /// Its name.
    pub name: Name,
    /// Its share.
    pub weight: u32,
    /// Calls it serves.
    pub outstanding: u32,
    /// Until when it is suspended; past once a probe is due.
    pub suspended: Option<Mono>,
    /// Until when it waits as its provider asked.
    pub rate_limited: Option<Mono>,
    /// What is known of it for single models.
    pub models: Vec<KeyModelStatus>,
}

/// How a key is for one model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyModelStatus {
    /// The model.
    pub model: ModelName,
    /// Until when it is suspended for the model; past once a probe is due.
    pub suspended: Option<Mono>,
    /// Until when nothing is left of a limit.
    pub exhausted: Option<Mono>,
    /// Calls that are left, as the provider said last.
    pub requests: Option<u64>,
    /// Tokens that are left, as the provider said last.
    pub tokens: Option<u64>,
}

/// The keys of one account.
#[derive(Clone, Debug)]
pub struct KeyPool {
    keys: Vec<PooledKey>,
    serial: u64,
}

impl KeyPool {
    /// Keys of which nothing is known yet.
    #[must_use]
    pub fn new(settings: &[KeySettings]) -> Self {
        Self { keys: settings.iter().map(|settings| PooledKey::new(settings, 0)).collect(), serial: 0 }
    }

    /// Changes which keys there are and what they take; calls under way go on. A key that `is_new` has another credential
    /// than before: what was known of the old one is forgotten.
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

    /// What they can do at `now` for a call that failed with the keys `tried`.
    #[must_use]
    pub fn availability(&self, call: KeyRequest<'_>, tried: &[Name], now: Mono) -> KeyAvailability {
        let (mut full, mut blocked) = (None, None);
        for key in &self.keys {
            match key.readiness(call, now) {
                KeyReadiness::Blocked(block) => {
                    blocked = Some(blocked.map_or(block, |first: KeyBlock| first.min(block)))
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

    /// Takes a call, at a key not among those `tried`; `None` when the offer changed since it was made. `draw` is any random
    /// number.
    pub fn acquire(
        &mut self,
        call: KeyRequest<'_>,
        tried: &[Name],
        now: Mono,
        random: u64,
    ) -> Option<KeyTicket> {
        let chosen = self.choose(call, tried, now)?;
        self.serial += 1;
        let (serial, key) = (self.serial, self.keys.get_mut(chosen)?);
        let replenished_at = key.acquire(serial, call, now, random);
        let (name, model) = (key.settings.name.clone(), call.model.clone());
        Some(KeyTicket { name, model, serial, tokens: call.tokens, replenished_at })
    }

    /// A probe that is due, else the key that is owed most: each that could serve is owed its weight, and the one that
    /// serves gives the sum of them.
    fn choose(&mut self, call: KeyRequest<'_>, tried: &[Name], now: Mono) -> Option<usize> {
        let mut eligible = Vec::with_capacity(self.keys.len());
        for (index, key) in self.keys.iter().enumerate() {
            match key.readiness(call, now) {
                _any if tried.contains(&key.settings.name) => {}
                KeyReadiness::Probe => return Some(index),
                KeyReadiness::Serve => eligible.push(index),
                KeyReadiness::Wait(_) | KeyReadiness::Blocked(_) => {}
            }
        }
        let (mut sum, mut best) = (0, None);
        for index in eligible {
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

    /// The provider said what is left of the limits of a call's key for its model. Tells whether the key is left alone
    /// from now on.
    pub fn update_quota(
        &mut self,
        ticket: &KeyTicket,
        quota: &ProviderQuota,
        now: Mono,
    ) -> Option<CooldownCause> {
        self.key_for(ticket)?.update_quota(&ticket.model, quota, now).then_some(CooldownCause::QuotaExhausted)
    }

    /// An answer began: the provider knows the key, though the call goes on.
    pub fn record_response(&mut self, ticket: &KeyTicket) {
        if let Some(key) = self.key_for(ticket) {
            key.record_response(ticket);
        }
    }

    /// It is known of how many tokens a call was.
    pub fn settle(&mut self, ticket: &mut KeyTicket, tokens: u64) {
        if let Some(key) = self.key_for(ticket) {
            key.settle(ticket, tokens);
        }
        ticket.tokens = tokens;
    }

    /// A call ended. `draw` is any random number. Tells whether its key is left alone from now on.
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

    /// How each is at `now`.
    #[must_use]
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
    /// The key.
    #[must_use]
    pub const fn name(&self) -> &Name {
        &self.name
    }

    /// The model.
    #[must_use]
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
