//! The state of one provider key: its availability, and how call outcomes change it.

use std::time::Duration;

use base::{ModelName, Mono, Tokens};

use super::models::{KeyModelState, ModelStates, QuotaWindow};
use super::{
    CooldownCause, KeyBlock, KeyBlockReason, KeyModelStatus, KeyRequest, KeySettings, KeyStatus, KeyTicket,
    MAX_QUOTA_WAIT,
};
use crate::limits::{ReplenishedAt, UpstreamRates};
use crate::pauses::{RateLimitResponse, RatePauses};
use crate::{CircuitBreaker, HealthSignal, ProviderQuota, TripReason};

/// Upper bound on a cooldown requested by `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);
/// Another node's report must extend a running pause by more than this. A smaller difference is the report's transit time.
const MIN_EXTENSION: Duration = Duration::from_secs(1);
/// The time between two calls that test a suspended key, unless the first has ended.
const TEST_INTERVAL: Duration = Duration::from_secs(10);
/// The input whose pause covers all calls.
const ANY_INPUT: Tokens = Tokens(0);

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
#[derive(Clone, Debug, Default)]
struct KeyHealth {
    /// The pause of all models.
    pauses: RatePauses,
    credential: CircuitBreaker,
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
            known: KeyHealth::default(),
        }
    }

    pub(super) fn with_settings(&self, settings: &KeySettings, is_new: bool, now: Mono) -> Self {
        let known = if is_new { KeyHealth::default() } else { self.known.clone() };
        let rates = self.rates.with_limits(&settings.limits, now);
        Self { settings: settings.clone(), current_weight: 0, rates, known, ..self.clone() }
    }

    pub(super) fn readiness(&self, call: KeyRequest<'_>, now: Mono) -> KeyReadiness {
        let known = &self.known;
        let model_state = known.models.get(call.model);
        let exhausted = model_state.and_then(|model_state| model_state.exhausted_until(call.tokens, now));
        let soon = exhausted.filter(|until| until.since(now) <= MAX_QUOTA_WAIT);
        let paused = model_state.and_then(|model_state| model_state.pauses.blocks_until(call.input, now));
        let denied = model_state.map(|model_state| &model_state.denials.all);
        let lacks_credit = known.credential.tripped() == Some(TripReason::NoCredit);
        let blocked = [
            (
                known.credential.blocks_until(now),
                if lacks_credit { KeyBlockReason::NoCredit } else { KeyBlockReason::Suspended },
            ),
            (denied.and_then(|breaker| breaker.blocks_until(now)), KeyBlockReason::Suspended),
            (known.pauses.blocks_until(call.input, now).max(paused), KeyBlockReason::RateLimited),
            (exhausted.filter(|_until| soon.is_none()), KeyBlockReason::RateLimited),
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
            None if known.credential.is_closed() && denied.is_none_or(CircuitBreaker::is_closed) => {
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
        self.known
            .models
            .get(call.model)
            .is_some_and(|state| state.denials.blocks_until(call.tenant, now).is_some())
    }

    /// When the configured rates admit a call of `tokens`, or `None` if they do now.
    pub(super) fn over_rate_until(&self, tokens: u64, now: Mono) -> Option<Mono> {
        self.rates.ready_at(tokens, now)
    }

    /// The ends of the running pauses, by model; `None` stands for all models.
    pub(super) fn pauses(&self, now: Mono) -> impl Iterator<Item = (Option<&ModelName>, Mono)> {
        let of_models = self.known.models.iter().map(|(model, state)| (Some(model), &state.pauses));
        let all = of_models.chain([(None, &self.known.pauses)]);
        all.filter_map(move |(model, pauses)| Some((model, pauses.blocks_until(ANY_INPUT, now)?)))
    }

    /// Adopts another node's pause. Returns whether it was news.
    pub(super) fn adopt_pause(&mut self, model: Option<&ModelName>, wait: Duration, now: Mono) -> bool {
        let known = self.pauses(now).find(|(known, _until)| *known == model);
        let is_news =
            now + wait.min(MAX_RETRY_AFTER) > known.map_or(now, |(_model, until)| until + MIN_EXTENSION);
        if is_news {
            self.known.pause(
                model,
                RateLimitResponse { input: ANY_INPUT, began: now, wait: Some(wait) },
                now,
                0,
            );
        }
        is_news
    }

    /// Charges a call to the key. Returns when its tokens are replenished.
    pub(super) fn acquire(&mut self, call: KeyRequest<'_>, now: Mono) -> ReplenishedAt {
        self.streams = self.streams.saturating_add(call.stream.into());
        self.outstanding = self.outstanding.saturating_add(1);
        self.known.credential.take_probe(TEST_INTERVAL, now);
        self.known.models.get_mut(call.model).into_iter().for_each(|state| state.denials.begin(now));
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
    pub(super) fn record_response(&mut self, ticket: &KeyTicket, now: Mono) {
        self.known.end(ticket, HealthSignal::Good, now, 0);
    }

    /// Releases a slot. Returns the cause if this starts a cooldown.
    pub(super) fn end(
        &mut self,
        ticket: &KeyTicket,
        health: HealthSignal,
        now: Mono,
        random: u64,
    ) -> Option<CooldownCause> {
        self.outstanding = self.outstanding.saturating_sub(1);
        self.streams = self.streams.saturating_sub(ticket.stream.into());
        let before = self.known.cooldowns(ticket, now);
        self.known.end(ticket, health, now, random);
        let mut after = self.known.cooldowns(ticket, now).into_iter().zip(before);
        after.find(|((_why, until), (_, was))| until > was).map(|((why, _until), _was)| why)
    }

    pub(super) fn status(&self, now: Mono) -> KeyStatus {
        let left =
            |quota: Option<QuotaWindow>| quota.filter(|quota| quota.until > now).map(|quota| quota.remaining);
        let of_model = |(model, model_state): (&ModelName, &KeyModelState)| KeyModelStatus {
            model: model.clone(),
            suspended: model_state.denials.all.next_probe(),
            exhausted: model_state
                .exhausted_until(0, now)
                .max(model_state.pauses.blocks_until(Tokens(u64::MAX), now)),
            requests: left(model_state.requests),
            tokens: left(model_state.tokens),
        };
        let models = self.known.models.iter().map(of_model);
        KeyStatus {
            name: self.settings.name.clone(),
            weight: self.settings.weight,
            outstanding: self.outstanding,
            suspended: self.known.credential.next_probe(),
            rate_limited: self.known.pauses.blocks_until(ANY_INPUT, now),
            models: models.filter(KeyModelStatus::has_data).collect(),
        }
    }
}

impl KeyHealth {
    /// The end of each kind of cooldown of calls like the ticket's, most severe first.
    fn cooldowns(&self, ticket: &KeyTicket, now: Mono) -> [(CooldownCause, Option<Mono>); 4] {
        let model_state = self.models.get(&ticket.model);
        [
            (CooldownCause::Suspended, self.credential.blocks_until(now)),
            (CooldownCause::SuspendedForModel, model_state.and_then(|of| of.denials.all.blocks_until(now))),
            (CooldownCause::RateLimited, self.pauses.blocks_until(ticket.input, now)),
            (
                CooldownCause::RateLimited,
                model_state.and_then(|of| of.pauses.blocks_until(ticket.input, now)),
            ),
        ]
    }

    /// Pauses a model, or with `None` all. The whole key also pauses for as long as two models do.
    fn pause(&mut self, model: Option<&ModelName>, response: RateLimitResponse, now: Mono, random: u64) {
        let response =
            RateLimitResponse { wait: response.wait.map(|wait| wait.min(MAX_RETRY_AFTER)), ..response };
        let model_state = model.and_then(|model| self.models.get_or_insert(model, now));
        model_state.map_or(&mut self.pauses, |of| &mut of.pauses).record_limit(response, now, random);
        let mut ends: Vec<_> =
            self.models.iter().filter_map(|(_model, of)| of.pauses.blocks_until(ANY_INPUT, now)).collect();
        ends.sort_unstable();
        if let [.., second, _last] = ends[..] {
            let wait = Some(second.since(now));
            self.pauses.record_limit(RateLimitResponse { input: ANY_INPUT, began: now, wait }, now, random);
        }
    }

    /// Records a refusal of the ticket's model. Returns whether it suspends the model for the first time in a row.
    fn record_denial(&mut self, ticket: &KeyTicket, now: Mono, random: u64) -> bool {
        self.models.get_or_insert(&ticket.model, now).is_some_and(|KeyModelState { denials, .. }| {
            let is_first = !denials.all.has_opened();
            denials.record_failure(&ticket.tenant, (TripReason::Denied, 1), ticket.began, now, random)
                && is_first
        })
    }

    fn end(&mut self, ticket: &KeyTicket, health: HealthSignal, now: Mono, random: u64) {
        let KeyTicket { model, tenant, began, input, .. } = ticket;
        let is_denial = matches!(health, HealthSignal::ModelForbidden | HealthSignal::ModelMissing);
        if let Some(of) = self.models.get_mut(model) {
            if health == HealthSignal::Good {
                of.pauses.record_success(*input, *began);
                of.denials.record_success(tenant, *began);
            } else if !is_denial && of.denials.all.is_current(*began) {
                of.denials.all.request_probe(now);
            }
        }
        let (rejection, wait) = match health {
            HealthSignal::Good => {
                self.model_denied = false;
                self.pauses.record_success(*input, *began);
                (None, None)
            }
            // A rate limit response proves that the credential is valid.
            HealthSignal::RateLimited(wait) => {
                self.pause(
                    Some(model),
                    RateLimitResponse { input: *input, began: *began, wait },
                    now,
                    random,
                );
                (None, None)
            }
            HealthSignal::ModelForbidden | HealthSignal::ModelMissing => {
                // Models that do not exist are no evidence about the key.
                let is_second_model = self.record_denial(ticket, now, random)
                    && health == HealthSignal::ModelForbidden
                    && std::mem::replace(&mut self.model_denied, true);
                (is_second_model.then_some(TripReason::Rejected), None)
            }
            HealthSignal::AuthRejected => (Some(TripReason::Rejected), None),
            HealthSignal::AccountLimited(wait) => (Some(TripReason::NoCredit), wait),
            HealthSignal::Unknown
            | HealthSignal::Failed
            | HealthSignal::TimedOut
            | HealthSignal::Broken
            | HealthSignal::Busy
            | HealthSignal::Overloaded(_) => {
                if self.credential.is_current(*began) {
                    self.credential.request_probe(now);
                }
                return;
            }
        };
        match (rejection, wait) {
            _started_earlier if !self.credential.is_current(*began) => {}
            (Some(reason), Some(wait)) => {
                self.credential.open_until(reason, now + wait.min(MAX_RETRY_AFTER), now);
            }
            (Some(reason), None) => self.credential.open(reason, now, random),
            (None, _) => self.credential = CircuitBreaker::default(),
        }
    }
}
