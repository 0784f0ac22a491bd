//! The state of one provider key: its availability, and how call outcomes change it.

use std::time::Duration;

use base::{ModelName, Mono};

use super::denials::Denials;
use super::models::{KeyModelState, ModelStates, QuotaWindow};
use super::{
    CooldownCause, CredentialState, KeyBlock, KeyBlockReason, KeyModelStatus, KeyRequest, KeySettings,
    KeyStatus, KeyTicket, MAX_QUOTA_WAIT, Pause,
};
use crate::limits::{ReplenishedAt, UpstreamRates};
use crate::{HealthSignal, ProviderQuota};

/// One provider key in a key pool, with its settings, rate limits and health.
#[derive(Clone, Debug)]
pub(super) struct PooledKey {
    pub(super) settings: KeySettings,
    /// The running counter of smooth weighted round-robin.
    pub(super) current_weight: i64,
    rates: UpstreamRates,
    outstanding: u32,
    /// The streamed calls among `outstanding`.
    streams: u32,
    /// Calls up to this serial number used an earlier key with the same name.
    pub(super) created_serial: u64,
    known: KeyHealth,
}

/// The observed health of a key's credential.
#[derive(Clone, Debug)]
struct KeyHealth {
    /// The pause of all models.
    pause: Pause,
    state: CredentialState,
    /// Whether a model was suspended since the key last served a call.
    model_denied: bool,
    models: ModelStates,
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
            streams: 0,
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
        let paused = model_state.map(|model_state| model_state.pause.until);
        let rate_limited = [Some(known.pause.until), paused, exhausted.filter(|_until| soon.is_none())];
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
        if call.is_batch_line && !self.has_spare(call, now) {
            // In the queue, the line would hold up the calls for which it leaves room.
            return KeyReadiness::Blocked(KeyBlock { until: now, reason: KeyBlockReason::RateLimited });
        }
        let limits = &self.settings.limits;
        if (!call.is_awaited && limits.concurrency.is_some_and(|max| self.outstanding >= max))
            || (call.stream && limits.streams.is_some_and(|max| self.streams >= max))
        {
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

    fn has_spare(&self, call: KeyRequest<'_>, now: Mono) -> bool {
        let slots = self.settings.limits.concurrency.map(u64::from);
        slots.is_none_or(|slots| u64::from(self.outstanding) + base::batch_reserve(slots) < slots)
            && self.rates.has_spare(call.tokens, now)
            && self.known.models.get(call.model).is_none_or(|state| state.has_spare_quota(now))
    }

    /// Whether the key recently refused the model to the call's tenant.
    pub(super) fn is_avoided(&self, call: KeyRequest<'_>, now: Mono) -> bool {
        self.known.models.get(call.model).is_some_and(|state| state.denials.is_avoided_by(call.tenant, now))
    }

    /// When the configured rates admit a call of `tokens`, or `None` if they do now.
    pub(super) fn over_rate_until(&self, tokens: u64, now: Mono) -> Option<Mono> {
        self.rates.ready_at(tokens, now)
    }

    /// The ends of the running pauses, by model; `None` stands for all models.
    pub(super) fn pauses(&self, now: Mono) -> impl Iterator<Item = (Option<&ModelName>, Mono)> {
        let of_models = self.known.models.iter().map(|(model, state)| (Some(model), state.pause.until));
        of_models.chain([(None, self.known.pause.until)]).filter(move |(_model, until)| *until > now)
    }

    /// Adopts another node's pause. Returns whether it was news.
    pub(super) fn adopt_pause(&mut self, model: Option<&ModelName>, wait: Duration, now: Mono) -> bool {
        let Some(model) = model else { return self.known.pause.adopt(wait, now) };
        let is_news =
            self.known.models.get_or_insert(model, now).is_some_and(|state| state.pause.adopt(wait, now));
        self.known.widen_pause(model);
        is_news
    }

    /// Charges call `serial` to the key. Returns when its tokens are replenished.
    pub(super) fn acquire(
        &mut self,
        serial: u64,
        call: KeyRequest<'_>,
        now: Mono,
        random: u64,
    ) -> ReplenishedAt {
        self.streams = self.streams.saturating_add(call.stream.into());
        self.outstanding = self.outstanding.saturating_add(1);
        let known = &mut self.known;
        known.state = known.state.on_call_start(serial, now, random);
        known.models.change(call.model, |state| state.on_call_start(serial, now, random));
        self.rates.take(call.tokens, now)
    }

    pub(super) fn settle(&mut self, ticket: &KeyTicket, tokens: u64) {
        self.rates.settle(ticket.tokens, tokens, ticket.replenished_at);
    }

    pub(super) fn refund_request(&mut self) {
        self.rates.refund_request();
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
        self.streams = self.streams.saturating_sub(end.ticket.stream.into());
        let model = &end.ticket.model;
        let now = end.now;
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
            exhausted: model_state
                .exhausted_until(0, now)
                .max(Some(model_state.pause.until).filter(|until| *until > now)),
            requests: left(model_state.requests),
            tokens: left(model_state.tokens),
        };
        let models = self.known.models.iter().map(of_model);
        KeyStatus {
            name: self.settings.name.clone(),
            weight: self.settings.weight,
            outstanding: self.outstanding,
            suspended: self.known.state.suspended(),
            rate_limited: Some(self.known.pause.until).filter(|from| *from > now),
            models: models.filter(KeyModelStatus::has_data).collect(),
        }
    }
}

impl KeyHealth {
    fn new() -> Self {
        Self {
            pause: Pause::default(),
            state: CredentialState::Accepted,
            model_denied: false,
            models: ModelStates::default(),
        }
    }

    /// The end time of each kind of cooldown, most severe first.
    fn cooldowns(&self, model: &ModelName) -> [(CooldownCause, Mono); 4] {
        let until = |state: CredentialState| state.suspended().unwrap_or(Mono::ZERO);
        let model_state = self.models.get(model);
        [
            (CooldownCause::Suspended, until(self.state)),
            (CooldownCause::SuspendedForModel, model_state.map_or(Mono::ZERO, |of| until(of.state))),
            (CooldownCause::RateLimited, self.pause.until),
            (CooldownCause::RateLimited, model_state.map_or(Mono::ZERO, |of| of.pause.until)),
        ]
    }

    fn record_success(&mut self, ticket: &KeyTicket) {
        self.model_denied = false;
        self.pause.record_success(ticket.serial);
        if let Some(model_state) = self.models.get_mut(&ticket.model) {
            model_state.pause.record_success(ticket.serial);
            model_state.denials = Denials::default();
        }
    }

    /// Pauses the whole key for as long as both `model` and another model are paused.
    fn widen_pause(&mut self, model: &ModelName) {
        let others = self.models.iter().filter(|(other, _state)| *other != model);
        let other = others.map(|(_model, state)| state.pause.until).max();
        let own = self.models.get(model).map(|state| state.pause.until);
        self.pause.until = self.pause.until.max(own.min(other).unwrap_or(Mono::ZERO));
    }

    /// Records a refusal of the ticket's model. Returns whether it suspends the model for the first time in a row.
    fn record_denial(&mut self, CallEnd { ticket, now, random, .. }: CallEnd<'_>) -> bool {
        let Some(model_state) = self.models.get_or_insert(&ticket.model, now) else { return false };
        // One tenant's refusal does not renew a suspension either, so it ends a probe.
        model_state.state = model_state.state.on_response(ticket.serial);
        if model_state.state != CredentialState::Accepted {
            return false;
        }
        let Some(round) = model_state.denials.record(&ticket.tenant, now, random) else { return false };
        model_state.state = CredentialState::suspension(round, now, random);
        round == 0
    }

    fn end(&mut self, end: CallEnd<'_>) {
        let CallEnd { ticket, health, now, random, .. } = end;
        let mut of_key = health;
        let mut of_model = health;
        match health {
            HealthSignal::Good => self.record_success(ticket),
            HealthSignal::RateLimited(wait) => {
                let model_state = self.models.get_or_insert(&ticket.model, now);
                model_state.map_or(&mut self.pause, |of| &mut of.pause).record_limit(wait, end);
                self.widen_pause(&ticket.model);
            }
            HealthSignal::AccountLimited(wait) => self.pause.record_limit(wait, end),
            HealthSignal::ModelForbidden | HealthSignal::ModelMissing => {
                // Models that do not exist are no evidence about the key.
                let is_second_model = self.record_denial(end)
                    && health == HealthSignal::ModelForbidden
                    && std::mem::replace(&mut self.model_denied, true);
                of_key = if is_second_model { HealthSignal::AuthRejected } else { HealthSignal::Good };
            }
            HealthSignal::AuthRejected => of_model = HealthSignal::Unknown,
            HealthSignal::Unknown
            | HealthSignal::Failed
            | HealthSignal::TimedOut
            | HealthSignal::Broken
            | HealthSignal::Busy
            | HealthSignal::Overloaded(_) => {}
        }
        self.state = self.state.on_call_end(ticket.serial, of_key, now, random);
        self.models.change(&ticket.model, |state| state.on_call_end(ticket.serial, of_model, now, random));
    }
}
