//! Runtime state of a provider account: its API keys, shared by all of its models. [`upstream::KeyPool`] selects and
//! suspends the keys.

use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, Name, Usage};
use runtime::Lock;
use telemetry::metrics::{KeyCooldownLabel, KeyMetrics, KeyResult};
use upstream::{
    CooldownCause, HealthSignal, KeyAvailability, KeyModelStatus, KeyPool, KeyRequest, KeySettings,
    KeyTicket, ProviderQuota,
};
use wire::control::KeyPause;

use crate::Credential;
use crate::pool::EgressState;
use crate::pool::waiting::SlotQueue;

/// An API key of a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamKey {
    /// The key's name, weight and limits.
    pub settings: KeySettings,
    /// The secret and its authentication scheme.
    pub credential: Credential,
}

/// A provider account under one version of the configuration.
#[derive(Debug)]
pub(crate) struct ProviderAccount {
    name: Name,
    keys: Vec<UpstreamKey>,
    /// Survives configuration changes, so that calls that started earlier still count.
    shared: Arc<AccountState>,
}

/// A provider account's key pool, shared by all of its models.
#[derive(Debug)]
struct AccountState {
    state: Lock<KeyPool>,
    /// The queues of the account's models. A key that becomes available may serve any of them.
    queues: Lock<Vec<Arc<SlotQueue>>>,
}

/// A call's slot on a key. It is [released](Self::end) together with the call's slot on the instance.
#[derive(Debug)]
pub(crate) struct KeyPermit {
    account: Arc<ProviderAccount>,
    ticket: KeyTicket,
    credential: Credential,
}

/// The status of a key, as shown to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySummary {
    pub provider: Name,
    pub key: Name,
    /// The key's share of calls, relative to the provider's other keys.
    pub weight: u32,
    /// Calls in flight.
    pub outstanding: u32,
    /// Set after the provider rejected the key: time until the next probe, zero if one is due.
    pub suspended: Option<Duration>,
    /// Set while all models of the key are paused: the remaining time.
    pub rate_limited: Option<Duration>,
    /// Per-model status.
    pub models: Vec<KeyModelSummary>,
}

/// The status of a key for one model, as shown to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyModelSummary {
    pub model: ModelName,
    /// Set after the provider denied this model to the key: time until the next probe, zero if one is due.
    pub suspended: Option<Duration>,
    /// Set while a provider quota is exhausted or the model is paused: the remaining time.
    pub exhausted: Option<Duration>,
    /// Remaining requests, as last reported by the provider.
    pub requests: Option<u64>,
    /// Remaining tokens, as last reported by the provider.
    pub tokens: Option<u64>,
}

impl ProviderAccount {
    pub(crate) fn new(name: &Name, keys: &[UpstreamKey]) -> Self {
        let state = Lock::new(KeyPool::new(&terms(keys)));
        let run = AccountState { state, queues: Lock::new(Vec::new()) };
        Self { name: name.clone(), keys: keys.to_vec(), shared: Arc::new(run) }
    }

    pub(crate) fn has_keys(&self, keys: &[UpstreamKey]) -> bool {
        self.keys == keys
    }

    /// Returns the account with new keys or new key settings. Runtime state carries over.
    pub(crate) fn with_keys(&self, keys: &[UpstreamKey], now: Mono) -> Self {
        let credential = |keys: &[UpstreamKey], name: &Name| {
            keys.iter().find(|key| key.settings.name == *name).map(|key| key.credential.clone())
        };
        let is_new = |name: &Name| credential(&self.keys, name) != credential(keys, name);
        self.shared.state.lock().reconfigure(&terms(keys), is_new, now);
        // An unchanged credential keeps its cached access token.
        let reuse_credential = |key: &UpstreamKey| {
            let old = self.keys.iter().find(|old| old.credential == key.credential);
            UpstreamKey { settings: key.settings.clone(), credential: old.unwrap_or(key).credential.clone() }
        };
        Self {
            name: self.name.clone(),
            keys: keys.iter().map(reuse_credential).collect(),
            shared: Arc::clone(&self.shared),
        }
    }

    /// Replaces the list of queues to wake when a key becomes available.
    pub(crate) fn set_queues(&self, queues: Vec<Arc<SlotQueue>>) {
        *self.shared.queues.lock() = queues;
    }

    pub(crate) fn queues(&self) -> Vec<Arc<SlotQueue>> {
        self.shared.queues.lock().clone()
    }

    pub(crate) fn availability(&self, call: KeyRequest<'_>, tried: &[Name], now: Mono) -> KeyAvailability {
        self.shared.state.lock().availability(call, tried, now)
    }

    /// Acquires a slot on a key. Returns `None` if availability changed since it was checked.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        call: KeyRequest<'_>,
        tried: &[Name],
        now: Mono,
    ) -> Option<KeyPermit> {
        let mut state = self.shared.state.lock();
        let ticket = state.acquire(call, tried, now)?;
        let Some(key) = self.keys.iter().find(|key| key.settings.name == *ticket.name()) else {
            // The account was reconfigured concurrently. A retry on the current version finds the key.
            state.end(&ticket, HealthSignal::Unknown, now, 0);
            return None;
        };
        Some(KeyPermit { account: Arc::clone(self), credential: key.credential.clone(), ticket })
    }

    pub(crate) fn over_rate_until(&self, call: KeyRequest<'_>, now: Mono) -> Option<Mono> {
        self.shared.state.lock().over_rate_until(call, now)
    }

    /// The running pauses of the account's keys.
    pub(crate) fn pauses(&self, now: Mono) -> Vec<KeyPause> {
        let pause = |(key, model, until): (&Name, Option<&ModelName>, Mono)| KeyPause {
            provider: self.name.clone(),
            key: key.clone(),
            model: model.cloned(),
            wait_ms: u32::try_from(until.since(now).as_millis()).unwrap_or(u32::MAX),
        };
        self.shared.state.lock().pauses(now).map(pause).collect()
    }

    /// Adopts another node's pause. Returns whether it was news.
    pub(crate) fn adopt_pause(&self, pause: &KeyPause, now: Mono) -> bool {
        let wait = Duration::from_millis(pause.wait_ms.into());
        self.shared.state.lock().adopt_pause(&pause.key, pause.model.as_ref(), wait, now)
    }

    pub(crate) fn status(&self, now: Mono) -> Vec<KeySummary> {
        let state = |key: upstream::KeyStatus| KeySummary {
            provider: self.name.clone(),
            key: key.name,
            weight: key.weight,
            outstanding: key.outstanding,
            suspended: key.suspended.map(|until| until.since(now)),
            rate_limited: key.rate_limited.map(|until| until.since(now)),
            models: key.models.into_iter().map(|of| KeyModelSummary::new(of, now)).collect(),
        };
        self.shared.state.lock().status(now).into_iter().map(state).collect()
    }
}

impl KeyModelSummary {
    fn new(of: KeyModelStatus, now: Mono) -> Self {
        let left = |until: Option<Mono>| until.map(|until| until.since(now));
        let KeyModelStatus { model, suspended, exhausted, requests, tokens } = of;
        Self { model, suspended: left(suspended), exhausted: left(exhausted), requests, tokens }
    }
}

impl KeyPermit {
    pub(crate) const fn name(&self) -> &Name {
        self.ticket.name()
    }

    pub(crate) const fn credential(&self) -> &Credential {
        &self.credential
    }

    pub(crate) const fn account(&self) -> &Arc<ProviderAccount> {
        &self.account
    }

    /// Records the remaining quota that the provider reported for the key.
    pub(crate) fn update_quota(&self, quota: &ProviderQuota, now: Mono, metrics: &KeyMetrics) {
        let cooldown = self.account.shared.state.lock().update_quota(&self.ticket, quota, now);
        self.count_cooldown(cooldown, metrics);
    }

    fn count_cooldown(&self, cooldown: Option<CooldownCause>, metrics: &KeyMetrics) {
        let why = match cooldown {
            None => return,
            Some(CooldownCause::RateLimited) => KeyCooldownLabel::RateLimited,
            Some(CooldownCause::QuotaExhausted) => KeyCooldownLabel::QuotaExhausted,
            Some(CooldownCause::Suspended) => KeyCooldownLabel::Suspended,
            Some(CooldownCause::SuspendedForModel) => KeyCooldownLabel::SuspendedForModel,
        };
        metrics.cooldowns(&self.account.name, self.name(), why);
    }

    pub(crate) fn record_response(&self, now: Mono) {
        self.account.shared.state.lock().record_response(&self.ticket, now);
    }

    pub(crate) fn settle(&mut self, usage: Usage) {
        let tokens = usage.input.saturating_add(usage.output);
        self.account.shared.state.lock().settle(&mut self.ticket, tokens.0);
    }

    /// Releases the slot and the rates of a call that was not made.
    pub(crate) fn cancel(mut self, now: Mono, random: u64) {
        let mut state = self.account.shared.state.lock();
        state.refund(&mut self.ticket);
        state.end(&self.ticket, HealthSignal::Unknown, now, random);
    }

    /// Releases the slot, updates the key's health and metrics, and tells other nodes of a new pause.
    pub(crate) fn end(&self, health: HealthSignal, now: Mono, random: u64, shared: &EgressState) {
        let cooldown = self.account.shared.state.lock().end(&self.ticket, health, now, random);
        let provider = &self.account.name;
        let key = self.name();
        let model = self.ticket.model();
        self.count_cooldown(cooldown, &shared.options.keys);
        shared.options.keys.record_call(provider, key, result(health));
        match cooldown {
            Some(CooldownCause::Suspended) if matches!(health, HealthSignal::AccountLimited(_)) => {
                tracing::warn!(%provider, %key, "the account of an API key has no credit; suspending the key");
            }
            Some(CooldownCause::Suspended) => {
                tracing::warn!(%provider, %key, "the provider rejected an API key; suspending the key");
            }
            Some(CooldownCause::SuspendedForModel) => {
                tracing::warn!(%provider, %key, %model, "the provider denied a model to a key; suspending the key for that model");
            }
            Some(CooldownCause::RateLimited) => {
                tracing::debug!(%provider, %key, %model, "the provider rate-limited a key");
                let is_new =
                    |pause: &KeyPause| pause.key == *key && pause.model.as_ref().is_none_or(|of| of == model);
                for pause in self.account.pauses(now).into_iter().filter(is_new) {
                    shared.pauses.announce(pause, None);
                }
            }
            Some(CooldownCause::QuotaExhausted) | None => {}
        }
    }
}

const fn result(health: HealthSignal) -> KeyResult {
    match health {
        HealthSignal::Good => KeyResult::Served,
        HealthSignal::RateLimited(_) | HealthSignal::AccountLimited(_) => KeyResult::Limited,
        HealthSignal::AuthRejected => KeyResult::Refused,
        HealthSignal::ModelForbidden | HealthSignal::ModelMissing => KeyResult::ModelRefused,
        HealthSignal::Failed
        | HealthSignal::TimedOut
        | HealthSignal::Broken
        | HealthSignal::Busy
        | HealthSignal::Overloaded(_) => KeyResult::Failed,
        HealthSignal::Unknown => KeyResult::Other,
    }
}

fn terms(keys: &[UpstreamKey]) -> Vec<KeySettings> {
    keys.iter().map(|key| key.settings.clone()).collect()
}
