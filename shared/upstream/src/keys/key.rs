//! The state of one provider key: its availability, and how call outcomes change it.

use base::{ModelName, Mono};

use super::models::{KeyModelState, ModelStates, QuotaWindow};
use super::state::CredentialState;
use super::{
    CooldownCause, KeyBlock, KeyBlockReason, KeyModelStatus, KeyRequest, KeySettings, KeyStatus, KeyTicket,
    MAX_QUOTA_WAIT, MAX_RETRY_AFTER, RATE_LIMIT_BACKOFF,
};
use crate::limits::UpstreamRates;
use crate::{HealthSignal, ProviderQuota};

/// One provider key in a key pool, with its settings, rate limits and health.
#[derive(Clone, Debug)]
pub(super) struct PooledKey {
    pub(super) settings: KeySettings,
    /// The running counter of smooth weighted round-robin.
    pub(super) current_weight: i64,
    rates: UpstreamRates,
    outstanding: u32,
    /// Calls up to this serial number used an earlier key with the same name.
    pub(super) created_serial: u64,
    known: KeyHealth,
}

/// The observed health of a key's credential.
#[derive(Clone, Debug)]
struct KeyHealth {
    /// End of the rate limit cooldown.
    cooldown_until: Mono,
    state: CredentialState,
    streak: RateLimitStreak,
    /// Whether a model was denied since the key last served a call.
    model_denied: bool,
    models: ModelStates,
}

/// Consecutive rate limit responses without `Retry-After`.
#[derive(Clone, Copy, Debug)]
struct RateLimitStreak {
    rounds: u32,
    /// Calls up to this serial number started before the latest such response, and are ignored.
    after: u64,
}

/// Whether one key can accept a call.
pub(super) enum KeyReadiness {
    Probe,
    Serve,
    Wait(Option<Mono>),
    Blocked(KeyBlock),
}

/// The outcome of a call, with its context.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallEnd<'a> {
    pub(super) ticket: &'a KeyTicket,
    pub(super) health: HealthSignal,
    pub(super) now: Mono,
    pub(super) random: u64,
    /// The serial number of the latest call on any key.
    pub(super) last_serial: u64,
}

impl PooledKey {
    pub(super) fn new(settings: &KeySettings, created_serial: u64) -> Self {
        let rates = UpstreamRates::new(&settings.limits);
        Self {
            settings: settings.clone(),
            current_weight: 0,
            rates,
            outstanding: 0,
            created_serial,
            known: KeyHealth::new(),
        }
    }

    pub(super) fn with_settings(&self, settings: &KeySettings, is_new: bool, now: Mono) -> Self {
        let known = if is_new { KeyHealth::new() } else { self.known.clone() };
        let rates = self.rates.with_limits(&settings.limits, now);
        Self { settings: settings.clone(), current_weight: 0, rates, known, ..self.clone() }
    }

    pub(super) fn readiness(&self, call: KeyRequest<'_>, now: Mono) -> KeyReadiness {
        let known = &self.known;
        let model_state = known.models.get(call.model);
        let due = |until: &Mono| *until > now;
        let refused =
            [known.state.suspended(), model_state.and_then(|model_state| model_state.state.suspended())];
        let exhausted = model_state.and_then(|model_state| model_state.exhausted_until(call.tokens, now));
        let soon = exhausted.filter(|until| until.since(now) <= MAX_QUOTA_WAIT);
        let rate_limited = [Some(known.cooldown_until), exhausted.filter(|_until| soon.is_none())];
        let suspended = refused.into_iter().flatten().filter(due).max();
        let blocked = [
            (suspended, KeyBlockReason::Suspended),
            (rate_limited.into_iter().flatten().filter(due).max(), KeyBlockReason::RateLimited),
        ];
        let blocked =
            blocked.into_iter().filter_map(|(until, reason)| Some(KeyBlock { until: until?, reason }));
        if let Some(blocked) = blocked.max() {
            return KeyReadiness::Blocked(blocked);
        }
        if self.settings.limits.concurrency.is_some_and(|max| self.outstanding >= max) {
            return KeyReadiness::Wait(None);
        }
        let ready_at = [self.rates.ready_at(call.tokens, now), soon].into_iter().flatten().max();
        match ready_at {
            Some(until) => KeyReadiness::Wait(Some(until)),
            None if known.state == CredentialState::Accepted && !known.models.is_denied(call.model) => {
                KeyReadiness::Serve
            }
            None => KeyReadiness::Probe,
        }
    }

    /// Charges call `serial` to the key. Returns when its tokens are replenished.
    pub(super) fn acquire(&mut self, serial: u64, call: KeyRequest<'_>, now: Mono, random: u64) -> Mono {
        self.outstanding = self.outstanding.saturating_add(1);
        let known = &mut self.known;
        known.state = known.state.on_call_start(serial, now, random);
        known.models.change(call.model, |state| state.on_call_start(serial, now, random));
        self.rates.take(call.tokens, now)
    }

    pub(super) fn settle(&mut self, ticket: &KeyTicket, tokens: u64) {
        self.rates.settle(ticket.tokens, tokens, ticket.replenished_at);
    }

    /// Returns whether this report newly exhausts a quota.
    pub(super) fn update_quota(&mut self, model: &ModelName, quota: &ProviderQuota, now: Mono) -> bool {
        let exhausted = |known: &KeyHealth| {
            known.models.get(model).and_then(|model_state| model_state.exhausted_until(0, now)).is_some()
        };
        let before = exhausted(&self.known);
        self.known.models.update_quota(model, quota, now);
        !before && exhausted(&self.known)
    }

    /// Records that the response to the ticket's call started.
    pub(super) fn record_response(&mut self, ticket: &KeyTicket) {
        self.known.record_success(ticket);
        self.known.state = self.known.state.on_response(ticket.serial);
        self.known.models.change(&ticket.model, |state| state.on_response(ticket.serial));
    }

    /// Releases a slot. Returns the cause if this starts a cooldown.
    pub(super) fn end(&mut self, end: CallEnd<'_>) -> Option<CooldownCause> {
        self.outstanding = self.outstanding.saturating_sub(1);
        let (model, now) = (&end.ticket.model, end.now);
        let before = self.known.cooldowns(model);
        self.known.end(end);
        let after = self.known.cooldowns(model).into_iter().zip(before);
        let mut begun = after.filter(|((_why, until), (_, was))| until > was && *until > now);
        begun.next().map(|((why, _until), _was)| why)
    }

    pub(super) fn status(&self, now: Mono) -> KeyStatus {
        let left =
            |quota: Option<QuotaWindow>| quota.filter(|quota| quota.until > now).map(|quota| quota.remaining);
        let of_model = |(model, model_state): (&ModelName, &KeyModelState)| KeyModelStatus {
            model: model.clone(),
            suspended: model_state.state.suspended(),
            exhausted: model_state.exhausted_until(0, now),
            requests: left(model_state.requests),
            tokens: left(model_state.tokens),
        };
        let models = self.known.models.iter().map(of_model);
        KeyStatus {
            name: self.settings.name.clone(),
            weight: self.settings.weight,
            outstanding: self.outstanding,
            suspended: self.known.state.suspended(),
            rate_limited: Some(self.known.cooldown_until).filter(|from| *from > now),
            models: models.filter(KeyModelStatus::has_data).collect(),
        }
    }
}

impl KeyHealth {
    fn new() -> Self {
        let streak = RateLimitStreak { rounds: 0, after: 0 };
        Self {
            cooldown_until: Mono::ZERO,
            state: CredentialState::Accepted,
            streak,
            model_denied: false,
            models: ModelStates::default(),
        }
    }

    /// The end time of each kind of cooldown, most severe first.
    fn cooldowns(&self, model: &ModelName) -> [(CooldownCause, Mono); 3] {
        let until = |state: CredentialState| state.suspended().unwrap_or(Mono::ZERO);
        let model_state = self.models.get(model).map_or(Mono::ZERO, |model_state| until(model_state.state));
        [
            (CooldownCause::Suspended, until(self.state)),
            (CooldownCause::SuspendedForModel, model_state),
            (CooldownCause::RateLimited, self.cooldown_until),
        ]
    }

    const fn record_success(&mut self, ticket: &KeyTicket) {
        self.model_denied = false;
        if ticket.serial > self.streak.after {
            self.streak.rounds = 0;
        }
    }

    fn end(&mut self, CallEnd { ticket, health, now, random, last_serial }: CallEnd<'_>) {
        let mut of_model = health;
        let of_key = match health {
            HealthSignal::Good => {
                self.record_success(ticket);
                health
            }
            HealthSignal::RateLimited(Some(_)) if base::mutant!(PaceIgnored) => health,
            HealthSignal::RateLimited(Some(wait)) => {
                self.cooldown_until = self.cooldown_until.max(now + wait.min(MAX_RETRY_AFTER));
                health
            }
            HealthSignal::RateLimited(None) => {
                if ticket.serial > self.streak.after {
                    self.cooldown_until =
                        self.cooldown_until.max(now + RATE_LIMIT_BACKOFF.delay(self.streak.rounds, random));
                    self.streak =
                        RateLimitStreak { rounds: self.streak.rounds.saturating_add(1), after: last_serial };
                }
                health
            }
            HealthSignal::ModelForbidden => {
                of_model = HealthSignal::AuthRejected;
                // A repeated denial of the same model is no evidence about other models.
                let first = !self.models.is_denied(&ticket.model);
                let again = first && std::mem::replace(&mut self.model_denied, true);
                if again { HealthSignal::AuthRejected } else { HealthSignal::Unknown }
            }
            HealthSignal::ModelMissing => {
                of_model = HealthSignal::AuthRejected;
                // The provider accepted the credential in order to give this response.
                HealthSignal::Good
            }
            HealthSignal::AuthRejected => {
                of_model = HealthSignal::Unknown;
                health
            }
            HealthSignal::Unknown
            | HealthSignal::Failed
            | HealthSignal::TimedOut
            | HealthSignal::Broken
            | HealthSignal::Overloaded(_) => health,
        };
        self.state = self.state.on_call_end(ticket.serial, of_key, now, random);
        if of_model == HealthSignal::AuthRejected
            && let Some(model_state) = self.models.get_or_insert(&ticket.model, now)
        {
            model_state.state = model_state.state.on_call_end(ticket.serial, of_model, now, random);
        } else {
            self.models
                .change(&ticket.model, |state| state.on_call_end(ticket.serial, of_model, now, random));
        }
    }
}
