//! An account at a provider at run time: its keys under `upstream`'s rules, shared by all models that it serves.

use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, Name, Usage};
use runtime::Lock;
use telemetry::metrics::{KeyCooldownLabel, KeyMetrics, KeyResult};
use upstream::{
    CooldownCause, HealthSignal, KeyAvailability, KeyModelStatus, KeyPool, KeyRequest, KeySettings,
    KeyTicket, ProviderQuota,
};

use crate::Credential;
use crate::pool::waiting::SlotQueue;

/// A key of a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamKey {
    /// Its name, its share and what it takes.
    pub settings: KeySettings,
    /// What makes us known to the provider.
    pub credential: Credential,
}

/// One account, as it is configured.
#[derive(Debug)]
pub(crate) struct ProviderAccount {
    name: Name,
    keys: Vec<UpstreamKey>,
    /// Shared with the account as it was before a change of its configuration: calls begun then still count.
    shared: Arc<AccountState>,
}

#[derive(Debug)]
struct AccountState {
    state: Lock<KeyPool>,
    /// Who waits for a place at one of the account's models: a key that comes free may serve any of them.
    queues: Lock<Vec<Arc<SlotQueue>>>,
}

/// A call's place at a key; it [ends](Self::end) with the call's place at the instance.
#[derive(Debug)]
pub(crate) struct KeyPermit {
    account: Arc<ProviderAccount>,
    ticket: KeyTicket,
    credential: Credential,
}

/// What an operator may know of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySummary {
    /// Whose it is.
    pub provider: Name,
    /// Its name.
    pub key: Name,
    /// Its share of calls, against the provider's other keys.
    pub weight: u32,
    /// Calls it serves.
    pub outstanding: u32,
    /// The provider refused it: how long until a call probes it, zero when one is due.
    pub suspended: Option<Duration>,
    /// The provider asked it to wait: how long.
    pub rate_limited: Option<Duration>,
    /// What is known of it for single models.
    pub models: Vec<KeyModelSummary>,
}

/// What an operator may know of a key for one model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyModelSummary {
    /// The model.
    pub model: ModelName,
    /// The provider refused it to the key: how long until a call probes it, zero when one is due.
    pub suspended: Option<Duration>,
    /// Nothing is left of a limit: for how long.
    pub exhausted: Option<Duration>,
    /// Calls that are left, as the provider said last.
    pub requests: Option<u64>,
    /// Tokens that are left, as the provider said last.
    pub tokens: Option<u64>,
}

impl ProviderAccount {
    pub(crate) fn new(name: &Name, keys: &[UpstreamKey]) -> Self {
        let state = Lock::new(KeyPool::new(&terms(keys)));
        let run = AccountState { state, queues: Lock::new(Vec::new()) };
        Self { name: name.clone(), keys: keys.to_vec(), shared: Arc::new(run) }
    }

    /// Whether it has these keys.
    pub(crate) fn has_keys(&self, keys: &[UpstreamKey]) -> bool {
        self.keys == keys
    }

    /// The same account with other keys, or the same ones under other terms.
    pub(crate) fn with_keys(&self, keys: &[UpstreamKey], now: Mono) -> Self {
        let credential = |keys: &[UpstreamKey], name: &Name| {
            keys.iter().find(|key| key.settings.name == *name).map(|key| key.credential.clone())
        };
        let is_new = |name: &Name| credential(&self.keys, name) != credential(keys, name);
        self.shared.state.lock().reconfigure(&terms(keys), is_new, now);
        // A credential that stays keeps its access token.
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

    /// From now on these are the lines before its models.
    pub(crate) fn set_queues(&self, queues: Vec<Arc<SlotQueue>>) {
        *self.shared.queues.lock() = queues;
    }

    pub(crate) fn queues(&self) -> Vec<Arc<SlotQueue>> {
        self.shared.queues.lock().clone()
    }

    pub(crate) fn availability(&self, call: KeyRequest<'_>, tried: &[Name], now: Mono) -> KeyAvailability {
        self.shared.state.lock().availability(call, tried, now)
    }

    /// A place at a key; `None` when the offer changed since it was made.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        call: KeyRequest<'_>,
        tried: &[Name],
        now: Mono,
        random: u64,
    ) -> Option<KeyPermit> {
        let mut state = self.shared.state.lock();
        let ticket = state.acquire(call, tried, now, random)?;
        let Some(key) = self.keys.iter().find(|key| key.settings.name == *ticket.name()) else {
            // The account was renewed since: whoever takes from it as it is now finds the key.
            state.end(&ticket, HealthSignal::Unknown, now, random);
            return None;
        };
        Some(KeyPermit { account: Arc::clone(self), credential: key.credential.clone(), ticket })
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

    /// The provider said what is left of the key's limits.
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

    pub(crate) fn record_response(&self) {
        self.account.shared.state.lock().record_response(&self.ticket);
    }

    pub(crate) fn settle(&mut self, usage: Usage) {
        let tokens = usage.input.saturating_add(usage.output);
        self.account.shared.state.lock().settle(&mut self.ticket, tokens.0);
    }

    /// The call ended.
    pub(crate) fn end(&self, health: HealthSignal, now: Mono, random: u64, metrics: &KeyMetrics) {
        let cooldown = self.account.shared.state.lock().end(&self.ticket, health, now, random);
        self.count_cooldown(cooldown, metrics);
        metrics.record_call(&self.account.name, self.name(), result(health));
        let (provider, key, model) = (&self.account.name, self.name(), self.ticket.model());
        match health {
            HealthSignal::AuthRejected => {
                tracing::warn!(%provider, %key, "the provider refuses a key; it is suspended")
            }
            HealthSignal::ModelForbidden | HealthSignal::ModelMissing => {
                tracing::warn!(%provider, %key, %model, "the provider refuses a model to a key; it is suspended for that");
            }
            HealthSignal::RateLimited(wait) => tracing::debug!(%provider, %key, ?wait, "a key was limited"),
            HealthSignal::Good
            | HealthSignal::Unknown
            | HealthSignal::Failed
            | HealthSignal::TimedOut
            | HealthSignal::Broken
            | HealthSignal::Overloaded(_) => {}
        }
    }
}

const fn result(health: HealthSignal) -> KeyResult {
    match health {
        HealthSignal::Good => KeyResult::Served,
        HealthSignal::RateLimited(_) => KeyResult::Limited,
        HealthSignal::AuthRejected => KeyResult::Refused,
        HealthSignal::ModelForbidden | HealthSignal::ModelMissing => KeyResult::ModelRefused,
        HealthSignal::Failed
        | HealthSignal::TimedOut
        | HealthSignal::Broken
        | HealthSignal::Overloaded(_) => KeyResult::Failed,
        HealthSignal::Unknown => KeyResult::Other,
    }
}

fn terms(keys: &[UpstreamKey]) -> Vec<KeySettings> {
    keys.iter().map(|key| key.settings.clone()).collect()
}
