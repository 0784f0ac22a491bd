//! Per-model state of a key: whether the provider allows the model, its pause, and the remaining quota that it reported.

use std::collections::BTreeMap;

use base::{ModelName, Mono, Tokens};

use crate::pauses::RatePauses;
use crate::{ProviderQuota, QuotaRemainder, TenantBreakers};

/// Maximum models tracked per key. The names come from the configuration, which seldom has this many.
const MAX_MODELS: usize = 1_024;

/// State by model. A model without an entry is available.
#[derive(Clone, Debug, Default)]
pub(super) struct ModelStates(BTreeMap<ModelName, KeyModelState>);

/// The state of a key for one model.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyModelState {
    /// A provider answers 403 for a key without access, but also for a deleted file, a beta feature or flagged input.
    pub(super) denials: TenantBreakers,
    pub(super) pauses: RatePauses,
    pub(super) requests: Option<QuotaWindow>,
    pub(super) tokens: Option<QuotaWindow>,
    input: Option<QuotaWindow>,
    output: Option<QuotaWindow>,
}

/// The remainder of one quota, valid until it resets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QuotaWindow {
    pub(super) remaining: u64,
    pub(super) until: Mono,
    /// The part that batches leave; 0 if the provider names no limit.
    reserve: u64,
}

impl ModelStates {
    pub(super) fn get(&self, model: &ModelName) -> Option<&KeyModelState> {
        self.0.get(model)
    }

    pub(super) fn get_mut(&mut self, model: &ModelName) -> Option<&mut KeyModelState> {
        self.0.get_mut(model)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&ModelName, &KeyModelState)> {
        self.0.iter()
    }

    /// Returns the model's entry, creating it if needed. Returns `None` if the table is full even after pruning.
    pub(super) fn get_or_insert(&mut self, model: &ModelName, now: Mono) -> Option<&mut KeyModelState> {
        if self.0.len() >= MAX_MODELS && !self.0.contains_key(model) {
            self.0.retain(|_model, entry| entry.has_data(now));
        }
        if self.0.len() >= MAX_MODELS && !self.0.contains_key(model) {
            return None;
        }
        Some(self.0.entry(model.clone()).or_default())
    }

    /// Records the quota that the provider reported.
    pub(super) fn update_quota(&mut self, model: &ModelName, quota: &ProviderQuota, now: Mono) {
        if *quota == ProviderQuota::default() {
            return;
        }
        let Some(entry) = self.get_or_insert(model, now) else { return };
        let window = |quota_left: QuotaRemainder| QuotaWindow {
            remaining: quota_left.remaining,
            until: now + quota_left.reset,
            reserve: quota_left.limit.map_or(0, base::batch_reserve),
        };
        for (known, reported) in [
            (&mut entry.requests, quota.requests),
            (&mut entry.tokens, quota.tokens),
            (&mut entry.input, quota.input),
            (&mut entry.output, quota.output),
        ] {
            *known = reported.map(window).or(*known);
        }
    }
}

impl KeyModelState {
    /// Whether each reported quota has room for a batch.
    pub(super) fn has_spare_quota(&self, now: Mono) -> bool {
        let windows = [self.requests, self.tokens, self.input, self.output];
        windows.iter().flatten().all(|window| window.until <= now || window.remaining >= window.reserve)
    }

    /// Returns the reset time if a quota is exhausted or too low for a call of `tokens`. The call's split into input
    /// and output tokens is not known here.
    pub(super) fn exhausted_until(&self, tokens: u64, now: Mono) -> Option<Mono> {
        let needs = [(self.requests, 1), (self.tokens, tokens.max(1)), (self.input, 1), (self.output, 1)];
        let short =
            |(window, needed): (Option<QuotaWindow>, u64)| window.filter(|window| window.remaining < needed);
        needs.into_iter().filter_map(short).map(|window| window.until).filter(|until| *until > now).max()
    }

    fn has_data(&self, now: Mono) -> bool {
        let limits = [self.requests, self.tokens, self.input, self.output];
        self.denials.has_evidence(now)
            || self.pauses.blocks_until(Tokens(u64::MAX), now).is_some()
            || limits.into_iter().flatten().any(|window| window.until > now)
    }
}
