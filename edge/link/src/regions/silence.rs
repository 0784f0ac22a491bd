//! Keeps a [`SilenceDetector`] for each model at each region and provider, whatever path leads there.

use std::time::Duration;

use base::{GenerationCache, ModelName, Mono, Name, TenantName};
use edge_core::plan::{ModelCandidate, TargetAttempt, UpstreamPath};
use runtime::{Host, Lock};
use upstream::{AffinityId, CallWork, SilenceDetector, SilenceTicket, WaitOutcome};
use wire::regions::SilentModel;

/// Maximum targets tracked.
const MAX_TARGETS: usize = 16 * 1024;
/// Calls ask for probes. One that comes this long before a probe is due schedules it, since the next may come much later.
const PROBE_LEAD: Duration = Duration::from_secs(2);
/// The least time that a probe gets, which covers a healthy provider's late first tokens.
const MIN_PROBE_WAIT: Duration = Duration::from_secs(5);

/// This edge's evidence on which targets hang.
#[derive(Debug)]
pub struct TargetSilences {
    host: Host,
    targets: Lock<GenerationCache<AffinityId, TargetState>>,
}

/// The evidence on one model at one region or provider.
#[derive(Debug, Default)]
struct TargetState {
    detector: SilenceDetector,
    /// The provider and the name of a hosted model.
    hosted: Option<(Name, ModelName)>,
    /// When the last call was sent that had no other target.
    last_without_failover: Option<Mono>,
    /// Whether the current silence has been logged.
    is_logged: bool,
}

/// An attempt that waits for its first content. Dropping it records the outcome.
#[derive(Debug)]
pub struct AttemptWait<'a> {
    silences: &'a TargetSilences,
    target: AffinityId,
    ticket: Option<SilenceTicket>,
    joins_silence: bool,
}

impl TargetSilences {
    pub(super) fn new(host: &Host) -> Self {
        Self { host: host.clone(), targets: Lock::new(GenerationCache::with_capacity(MAX_TARGETS)) }
    }

    /// The hosted models that have stopped answering.
    pub(super) fn silent_models(&self, now: Mono) -> Vec<SilentModel> {
        let describe = |state: &TargetState| {
            let silence = state.detector.silence(now)?;
            let (provider, model) = state.hosted.clone()?;
            let has_failover = state.last_without_failover.is_none_or(|sent| now.since(sent) > silence);
            Some(SilentModel { provider, model, silent_s: silence.as_secs(), has_failover })
        };
        self.targets.lock().values().filter_map(describe).collect()
    }

    /// Whether a call of `tenant` should take `path` to `candidate` only if nothing else serves it.
    pub fn is_avoided(&self, candidate: &ModelCandidate, path: &UpstreamPath, tenant: &TenantName) -> bool {
        let is_avoided = self.update(target_id(candidate, path), |state, now| {
            let is_avoided = state.detector.is_avoided_by(tenant, now);
            if is_avoided && !std::mem::replace(&mut state.is_logged, true) {
                tracing::warn!(model = %candidate.served_name(), at = place(path), "a model has stopped answering; new requests try it last");
            }
            is_avoided
        });
        is_avoided == Some(true)
    }

    /// Registers an attempt that is being sent. One that may queue has no `work`: only its answer counts, not its wait.
    pub fn begin(
        &self,
        attempt: &TargetAttempt,
        tenant: &TenantName,
        work: Option<CallWork>,
        has_failover: bool,
    ) -> AttemptWait<'_> {
        let target = target_id(&attempt.candidate, &attempt.path);
        let now = self.host.now();
        let mut targets = self.targets.lock();
        let provider = attempt.candidate.model.provider.as_ref().filter(|_| attempt.path.is_provider());
        let is_current = |state: &TargetState| state.hosted.as_ref().map(|(known, _model)| known) == provider;
        if !targets.peek(&target).is_some_and(is_current) {
            let hosted = provider.map(|name| (name.clone(), attempt.candidate.served_name().clone()));
            targets.insert(target, TargetState { hosted, ..TargetState::default() });
        }
        let mut wait = AttemptWait { silences: self, target, ticket: None, joins_silence: false };
        if let Some(state) = targets.get_mut(&target) {
            state.last_without_failover = state.last_without_failover.max((!has_failover).then_some(now));
            wait.joins_silence = state.detector.is_probe_due(PROBE_LEAD, now);
            wait.ticket = work.map(|work| state.detector.begin(tenant, work, now));
        }
        wait
    }

    /// See [`SilenceDetector::take_probe`].
    pub fn take_probe(&self, candidate: &ModelCandidate, path: &UpstreamPath) -> Option<Mono> {
        self.update(target_id(candidate, path), |state, now| state.detector.take_probe(PROBE_LEAD, now))?
    }

    /// Registers a probe, unless the silence that asked for it at `asked` has ended.
    pub fn begin_probe(&self, candidate: &ModelCandidate, path: &UpstreamPath, asked: Mono) -> bool {
        let wait = MIN_PROBE_WAIT.max(Duration::from_millis(candidate.model.serving.slow_ms.into()));
        self.update(target_id(candidate, path), |state, now| state.detector.begin_probe(asked, wait, now))
            == Some(true)
    }

    pub fn end_probe(&self, candidate: &ModelCandidate, path: &UpstreamPath, outcome: WaitOutcome) {
        self.update(target_id(candidate, path), |state, now| {
            state.detector.end_probe(outcome, now);
            state.log_answer(candidate, path, outcome);
        });
    }

    fn update<T>(&self, target: AffinityId, update: impl FnOnce(&mut TargetState, Mono) -> T) -> Option<T> {
        let now = self.host.now();
        self.targets.lock().get_mut(&target).map(|state| update(state, now))
    }
}

impl TargetState {
    fn log_answer(&mut self, candidate: &ModelCandidate, path: &UpstreamPath, outcome: WaitOutcome) {
        if outcome == WaitOutcome::Answered && std::mem::take(&mut self.is_logged) {
            tracing::info!(model = %candidate.served_name(), at = place(path), "a model answers again");
        }
    }
}

impl AttemptWait<'_> {
    /// Whether earlier calls have been unanswered for so long that a probe is due.
    pub const fn joins_silence(&self) -> bool {
        self.joins_silence
    }

    /// Records the `outcome` of `attempt`. If that is a hedge at another target, the original counts as abandoned.
    pub fn end(mut self, TargetAttempt { candidate, path }: &TargetAttempt, outcome: WaitOutcome) {
        if target_id(candidate, path) == self.target {
            self.silences.update(self.target, |state, now| {
                match self.ticket.take() {
                    Some(ticket) => state.detector.end(ticket, outcome, now),
                    None if outcome == WaitOutcome::Answered => state.detector.record_answer(now),
                    None => {}
                }
                state.log_answer(candidate, path, outcome);
            });
        }
    }
}

impl Drop for AttemptWait<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.silences
                .update(self.target, |state, now| state.detector.end(ticket, WaitOutcome::Abandoned, now));
        }
    }
}

/// Each name of a wildcard model is a target of its own.
fn target_id(candidate: &ModelCandidate, path: &UpstreamPath) -> AffinityId {
    AffinityId::of(&[candidate.served_name().as_str(), place(path)])
}

fn place(path: &UpstreamPath) -> &str {
    match path {
        UpstreamPath::Local => "this region",
        UpstreamPath::Peer(link) => link.region.as_str(),
        UpstreamPath::Central(_) | UpstreamPath::Direct => "its provider",
    }
}
