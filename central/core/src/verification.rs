//! The replicated results of model verification, and the schedule that follows from them.
//!
//! Results live outside the catalog, so a recheck begins no epoch. The catalog carries one bit per required model,
//! `is_verified`, which is derived from them whenever the configuration changes.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Name, NanoUsd, SharedMap, Since, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::policy::VerificationPolicy;
use wire::catalog::policy::lifecycle::ModelStatus;
use wire::catalog::{Catalog, Model, Replica};
use wire::codec;
use wire::verification::{CheckResult, CheckStatus, VerificationReport};

/// Earlier identities of a model whose pass is remembered, so that a rollback to them is live at once.
const MAX_PASSES: usize = 8;
/// Failed or inconclusive checks that are stored per model.
const MAX_PROBLEMS: usize = 8;
/// The first and the longest wait after an inconclusive verification, which mostly ends at its first call.
const INCONCLUSIVE_BACKOFF: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));
/// The same after a failed verification, which costs as much as one that passes.
const FAILED_BACKOFF: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(6 * 3_600));

/// The summary of one verification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationRun {
    /// The configured model; a pattern if a wildcard model served the calls.
    pub model: ModelName,
    /// The model's settings when the verification began.
    pub fingerprint: ModelFingerprint,
    /// The worst status of any check; never `Skipped`.
    pub status: CheckStatus,
    /// The edge that made the calls.
    pub edge: Name,
    /// The cost of the calls.
    pub cost: NanoUsd,
    /// The failed checks, then the inconclusive ones.
    pub problems: Vec<CheckResult>,
}

impl VerificationRun {
    /// Summarizes an edge's report.
    pub fn new(model: ModelName, fingerprint: ModelFingerprint, report: &VerificationReport) -> Self {
        let with = |status| report.checks.iter().filter(move |check| check.status == status);
        let problems = with(CheckStatus::Fail).chain(with(CheckStatus::Inconclusive));
        let problems: Vec<_> = problems.take(MAX_PROBLEMS).cloned().collect();
        let status = problems.first().map_or(CheckStatus::Pass, |worst| worst.status);
        Self { model, fingerprint, status, edge: report.edge.clone(), cost: report.cost, problems }
    }
}

/// The verification history of one model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationRecord {
    /// The latest verification.
    pub last: VerificationRun,
    /// The time at which `last` ended.
    pub at: WallMs,
    /// Failed verifications of this identity since it last passed. Inconclusive ones do not count.
    pub failures: u32,
    /// Consecutive verifications with the status and the settings of `last`, including it.
    repeats: u32,
    /// The identities that have passed, the newest last.
    passed: Vec<u64>,
}

/// The verification histories of all models.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationRecords(SharedMap<ModelName, VerificationRecord>);

impl VerificationRecords {
    /// The history of a model; `None` if it was never verified.
    pub fn get(&self, model: &ModelName) -> Option<&VerificationRecord> {
        self.0.get(model)
    }

    /// Stores a result. Returns false and stores nothing if the model's identity changed during the verification.
    pub(crate) fn record(&mut self, run: &VerificationRun, catalog: &Catalog, at: WallMs) -> bool {
        let identity = run.fingerprint.identity;
        let is_current = |model: &&Model| ModelFingerprint::of(model, catalog).identity == identity;
        let Some(model) = catalog.models.get(&run.model).filter(is_current) else { return false };
        let before = self.0.get(&run.model);
        let is_repeat = |before: &&VerificationRecord| {
            before.last.fingerprint == run.fingerprint && before.last.status == run.status
        };
        let repeats = before.filter(is_repeat).map_or(1, |before| before.repeats.saturating_add(1));
        let same_identity = before.filter(|before| before.last.fingerprint.identity == identity);
        let failures = match (run.status, same_identity.map_or(0, |before| before.failures)) {
            (CheckStatus::Pass, _) => 0,
            (CheckStatus::Fail, failures) => failures.saturating_add(1),
            (CheckStatus::Inconclusive | CheckStatus::Skipped, failures) => failures,
        };
        let mut passed = before.map(|before| before.passed.clone()).unwrap_or_default();
        let suspend_after = model.policy.verification.suspend_after;
        if run.status == CheckStatus::Pass {
            passed.retain(|earlier| *earlier != identity);
            passed.push(identity);
            passed.drain(..passed.len().saturating_sub(MAX_PASSES));
        } else if run.status == CheckStatus::Fail && suspend_after.is_some_and(|limit| failures >= limit) {
            passed.retain(|earlier| *earlier != identity);
        }
        self.0.insert(
            run.model.clone(),
            VerificationRecord { last: run.clone(), at, failures, repeats, passed },
        );
        true
    }

    /// Sets `is_verified` of the models that differ between `current` and `next`, or whose provider does.
    pub(crate) fn mark_changed(&self, next: &mut Catalog, current: &Catalog) {
        for name in affected_models(next, current) {
            self.mark(next, &name);
        }
    }

    /// Sets `is_verified` of one model.
    pub(crate) fn mark(&self, catalog: &mut Catalog, name: &ModelName) {
        let Some(model) = catalog.models.get(name) else { return };
        let has_passed = |record: &VerificationRecord| {
            record.passed.contains(&ModelFingerprint::of(model, catalog).identity)
        };
        let is_verified = model.policy.verification.required && self.0.get(name).is_some_and(has_passed);
        set_verified(catalog, name, is_verified);
    }

    /// Drops the histories of the models that `next` removes.
    pub(crate) fn drop_removed(&mut self, next: &Catalog, current: &Catalog) {
        if self.0.is_empty() {
            return;
        }
        for removed in current.models.diff(&next.models).filter(|model| model.new.is_none()) {
            self.0.remove(removed.key);
        }
    }

    /// The time at which central next verifies `model` by itself; `None` if it never does.
    pub fn due(&self, model: &Model, catalog: &Catalog) -> Option<WallMs> {
        let policy = &model.policy.verification;
        let has_upstream =
            model.provider.is_some() || !model.replicas.is_empty() || model.policy.lora.is_some();
        let is_scheduled = policy.required || policy.every_s.is_some();
        if !is_scheduled || !has_upstream || model.policy.lifecycle.status == ModelStatus::Disabled {
            return None;
        }
        let is_current =
            |record: &&VerificationRecord| record.last.fingerprint == ModelFingerprint::of(model, catalog);
        let Some(record) = self.0.get(&model.name).filter(is_current) else { return Some(WallMs::default()) };
        let backoff = |(first, longest): (Duration, Duration)| {
            first.saturating_mul(2_u32.saturating_pow(record.repeats.saturating_sub(1))).min(longest)
        };
        let retry = match record.last.status {
            CheckStatus::Pass | CheckStatus::Skipped => None,
            // One that got far enough to cost something is repeated as slowly as a failed one.
            CheckStatus::Inconclusive if record.last.cost == NanoUsd(0) => {
                Some(backoff(INCONCLUSIVE_BACKOFF))
            }
            CheckStatus::Inconclusive | CheckStatus::Fail => Some(backoff(FAILED_BACKOFF)),
        };
        let recheck = policy.every_s.map(|seconds| Duration::from_secs(seconds.into()));
        retry.into_iter().chain(recheck).min().map(|wait| record.at.plus(wait))
    }
}

/// Carries `is_verified` over from `current` wherever a change leaves it valid, so that a plan shows no difference.
pub(crate) fn keep_results(next: &mut Catalog, current: &Catalog) {
    for name in affected_models(next, current) {
        let is_verified = current.models.get(&name).zip(next.models.get(&name)).is_some_and(|(old, new)| {
            old.policy.verification.is_verified
                && new.policy.verification.required
                && ModelFingerprint::of(old, current).identity == ModelFingerprint::of(new, next).identity
        });
        set_verified(next, &name, is_verified);
    }
}

/// The plan's warning for a model that is not live for want of a pass.
pub(crate) fn plan_warning(model: &Model) -> Option<String> {
    model.policy.verification.blocks_traffic().then(|| {
        format!(
            "takes no traffic until it has passed verification with this upstream; central starts that at once, and \
             `portolan models verify {}` shows the checks",
            model.name
        )
    })
}

/// The models of `next` that require verification or claim a pass, and that may differ from those of `current`.
fn affected_models(next: &Catalog, current: &Catalog) -> Vec<ModelName> {
    let is_gated =
        |model: &&Model| model.policy.verification.required || model.policy.verification.is_verified;
    let name = |model: &Model| model.name.clone();
    if current.providers == next.providers {
        current.models.diff(&next.models).filter_map(|model| model.new).filter(is_gated).map(name).collect()
    } else {
        next.models.values().filter(is_gated).map(name).collect()
    }
}

fn set_verified(catalog: &mut Catalog, name: &ModelName, is_verified: bool) {
    // `get_mut` copies the shared parts of the map, which makes later comparisons slower.
    if catalog.models.get(name).is_some_and(|model| model.policy.verification.is_verified != is_verified)
        && let Some(model) = catalog.models.get_mut(name)
    {
        Arc::make_mut(&mut model.policy).verification.is_verified = is_verified;
    }
}

/// The digests of a model and its provider. They are stored, so their inputs never change order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelFingerprint {
    /// Covers which model is called, and through which API. A change voids a pass.
    pub identity: u64,
    /// Covers the other settings that checks depend on. A change causes a recheck, during which the model stays live.
    pub settings: u64,
}

impl ModelFingerprint {
    /// The fingerprint of a model of `catalog`.
    pub fn of(model: &Model, catalog: &Catalog) -> Self {
        let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
        let identity = (
            (model.upstream_name(), model.dialect, &model.operations),
            (&model.request, &model.mapping, &model.policy.inference.tensors, &model.policy.lora),
            provider
                .map(|provider| (&provider.base_url, provider.dialect, &provider.auth, &provider.request)),
        );
        // Replicas that central adds and removes would cause a recheck at every change of scale.
        let is_configured = |replica: &&Replica| !replica.is_placed() && !replica.is_registered();
        let replicas = model.replicas.iter().filter(is_configured);
        let replicas: Vec<_> = replicas.map(|replica| (&replica.url, replica.authenticated)).collect();
        let version = model.serving.placement.as_ref().map(|placement| &placement.version);
        let VerificationPolicy { max_cost, skip, sample_model, sample_request, .. } =
            &model.policy.verification;
        let settings = (
            (&model.price, model.context, model.output_cap, &model.tokenizer, model.audio, model.limits),
            (&model.schema, Since::<2>::field(&model.profile), replicas, version),
            (max_cost, skip, sample_model, sample_request),
            provider.map(|provider| {
                let prices = Since::<2>::field(&provider.default_prices);
                let profile = Since::<2>::field(&provider.profile);
                (&provider.keys, prices, profile, Since::<2>::field(&provider.network))
            }),
        );
        Self { identity: digest(&identity), settings: digest(&settings) }
    }
}

/// FNV-1a of the stored form. Operators write the input, so the hash need not resist an attacker.
fn digest(value: &impl Serialize) -> u64 {
    let bytes = codec::encode_state(value).unwrap_or_default();
    bytes
        .into_iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}
