//! Keeps a [`SilenceDetector`] for each model at each region and provider, whatever path leads there.
//!
//! Calls that have only one such target are tracked apart, for the report to central, and only at providers.

use base::{GenerationCache, ModelName, Mono, Name, TenantName};
use edge_core::plan::{ModelCandidate, TargetAttempt, UpstreamPath};
use runtime::{Host, Lock};
use upstream::{AffinityId, CallWork, SilenceDetector, SilenceTicket, Suspicion, WaitOutcome};
use wire::regions::SilentModel;

/// Maximum targets tracked.
const MAX_TARGETS: usize = 16 * 1024;

/// This edge's evidence on which targets hang.
#[derive(Debug)]
pub struct TargetSilences {
    host: Host,
    /// Whether the calls have other targets.
    has_failover: bool,
    targets: Lock<GenerationCache<AffinityId, TargetState>>,
}

/// The evidence on one model at one region or provider.
#[derive(Debug, Default)]
struct TargetState {
    detector: SilenceDetector,
    /// The provider and the name of a hosted model.
    hosted: Option<(Name, ModelName)>,
    /// Whether the current silence has been logged.
    is_logged: bool,
}

/// An attempt that waits for its first content. Dropping it records the outcome.
#[derive(Debug)]
pub struct AttemptWait<'a> {
    silences: &'a TargetSilences,
    target: AffinityId,
    ticket: Option<SilenceTicket>,
}

impl TargetSilences {
    pub(super) fn new(host: &Host, has_failover: bool) -> Self {
        Self {
            host: host.clone(),
            has_failover,
            targets: Lock::new(GenerationCache::with_capacity(MAX_TARGETS)),
        }
    }

    /// The hosted models that have stopped answering.
    pub(super) fn silent_models(&self, now: Mono) -> Vec<SilentModel> {
        let describe = |state: &TargetState| {
            let silent_s = state.detector.silence(now)?.as_secs();
            let (provider, model) = state.hosted.clone()?;
            Some(SilentModel { provider, model, silent_s, has_failover: self.has_failover })
        };
        self.targets.lock().values().filter_map(describe).collect()
    }

    /// The advice for a call of `tenant` to `candidate` by `path`.
    pub fn suspicion(
        &self,
        candidate: &ModelCandidate,
        path: &UpstreamPath,
        tenant: &TenantName,
    ) -> Suspicion {
        let target = target_id(candidate, path);
        let now = self.host.now();
        self.targets
            .lock()
            .peek(&target)
            .map_or(Suspicion::None, |state| state.detector.suspicion(tenant, now))
    }

    /// Counts a call that avoided the target of each of these `attempts`.
    pub fn record_diverted(&self, mut attempts: Vec<TargetAttempt>) {
        attempts.sort_by_key(|attempt| target_id(&attempt.candidate, &attempt.path));
        attempts.dedup_by_key(|attempt| target_id(&attempt.candidate, &attempt.path));
        for TargetAttempt { candidate, path } in attempts {
            let mut targets = self.targets.lock();
            let Some(state) = targets.get_mut(&target_id(&candidate, &path)) else { continue };
            state.detector.record_diverted();
            if !std::mem::replace(&mut state.is_logged, true) {
                tracing::warn!(model = %candidate.served_name(), at = place(&path), "a model has stopped answering; new requests try it last");
            }
        }
    }

    /// Registers an attempt that is being sent. One that may queue has no `work`: only its answer counts, not its wait.
    pub fn begin(
        &self,
        attempt: &TargetAttempt,
        tenant: &TenantName,
        work: Option<CallWork>,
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
        let ticket =
            targets.get_mut(&target).zip(work).map(|(state, work)| state.detector.begin(tenant, work, now));
        AttemptWait { silences: self, target, ticket }
    }
}

impl AttemptWait<'_> {
    /// See [`SilenceTicket::trial_deadline`].
    pub fn trial_deadline(&self) -> Option<Mono> {
        self.ticket.as_ref()?.trial_deadline().filter(|_| self.silences.has_failover)
    }

    /// Records the `outcome` of `attempt`. If that is a hedge at another target, the original counts as abandoned.
    pub fn end(mut self, TargetAttempt { candidate, path }: &TargetAttempt, outcome: WaitOutcome) {
        if target_id(candidate, path) == self.target && self.record(outcome) {
            tracing::info!(model = %candidate.served_name(), at = place(path), "a model answers again");
        }
    }

    /// Returns whether a logged silence has ended.
    fn record(&mut self, outcome: WaitOutcome) -> bool {
        let ticket = self.ticket.take();
        if ticket.is_none() && outcome != WaitOutcome::Answered {
            return false;
        }
        let now = self.silences.host.now();
        self.silences.targets.lock().get_mut(&self.target).is_some_and(|state| {
            match ticket {
                Some(ticket) => state.detector.end(ticket, outcome, now),
                None => state.detector.record_answer(),
            }
            outcome == WaitOutcome::Answered && std::mem::take(&mut state.is_logged)
        })
    }
}

impl Drop for AttemptWait<'_> {
    fn drop(&mut self) {
        self.record(WaitOutcome::Abandoned);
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
