//! Counts an attempt as in flight at its site until it is dropped, and reports its result to the router.

use std::sync::Arc;
use std::time::Duration;

use base::{Blame, Code, Mono, TenantName, Usage};
use egress::CallError;
use upstream::{BreakerOutcome, ModelSpeed};
use wire::call::CallHead;
use wire::regions::Site;

use super::conversations::SentPrompt;
use super::pick::RouterDecision;
use super::routers::ModelRouter;
use super::{PlannedAttempt, RegionSteering};

/// Counts an attempt as in flight at its site until the guard is dropped.
#[derive(Debug)]
pub struct InFlightGuard(Box<InFlightAttempt>);

/// The data that an `InFlightGuard` needs to report its attempt to the router.
#[derive(Debug)]
struct InFlightAttempt {
    regions: Arc<RegionSteering>,
    pool: Arc<ModelRouter>,
    site: Site,
    tenant: TenantName,
    rtt: Duration,
    began: Mono,
    is_prompt: bool,
    sent: Option<SentPrompt>,
    attempt: Option<steering::SiteAttempt>,
}

impl RegionSteering {
    /// Registers an attempt that is being sent; `None` if no router chose it, or if it verifies a model and so may fail on purpose.
    pub fn begin(self: &Arc<Self>, planned: &PlannedAttempt, head: &CallHead) -> Option<InFlightGuard> {
        let chosen = planned.steered.as_deref().filter(|_| !head.is_verification())?;
        let RouterDecision { pool, decision, .. } = chosen;
        let site = decision.site;
        let began = self.host.now();
        let is_prompt = head.responds_early();
        let mut attempt = pool.router.lock().begin(*decision, began);
        if !is_prompt {
            attempt.ignore_time();
        }
        self.routers.load().count_attempt(site, decision.reason.as_str(), &self.metrics);
        let rtt = planned.attempt.path.node().and_then(|link| link.rtt).unwrap_or_default();
        Some(InFlightGuard(Box::new(InFlightAttempt {
            regions: Arc::clone(self),
            pool: Arc::clone(pool),
            site,
            tenant: head.tenant.clone(),
            rtt,
            began,
            is_prompt,
            sent: SentPrompt::new(chosen, &head.prompt_chain()),
            attempt: Some(attempt),
        })))
    }
}

impl InFlightGuard {
    /// Records the start of the response; `usage` is known if it is already complete.
    pub fn record_response(&mut self, usage: Option<&Usage>) {
        let InFlightAttempt { regions, pool, rtt, began, is_prompt, .. } = &*self.0;
        pool.witnesses.lock().served(&self.0.tenant, *began);
        let now = regions.host.now();
        if let Some(sent) = &self.0.sent {
            regions.record_prompt(sent, now);
        }
        let waited = now.since(*began);
        let first_byte = match ModelSpeed::from_measured(pool.serving.speed)
            .estimate_first_token(waited.saturating_sub(*rtt), usage)
        {
            _ if *is_prompt => waited,
            Duration::ZERO => Duration::ZERO,
            first_token => first_token + *rtt,
        };
        self.record(Some(BreakerOutcome::Responded(first_byte)));
    }

    /// Records a failure. A full site, or a fault of one edge or of the client, does not count against the site.
    pub fn record_failure(&mut self, failed: &CallError) {
        let InFlightAttempt { regions, pool, site, .. } = &*self.0;
        let outcome = match failed.failure.code {
            Code::UpstreamRateLimited => {
                let wait = Duration::from_millis(failed.failure.retry_after_ms.unwrap_or(1_000).into());
                pool.router.lock().pace(*site, wait, regions.host.now());
                None
            }
            Code::ModelOverloaded | Code::QueueFull | Code::NoTarget if !failed.tail.reached_upstream => None,
            Code::UpstreamTimeout => Some(BreakerOutcome::TimedOut),
            code => (code.blame() == Blame::Upstream || code == Code::UpstreamAuth)
                .then_some(BreakerOutcome::Failed),
        };
        let counts = |_: &BreakerOutcome| {
            !failed.tail.reached_upstream
                || pool.witnesses.lock().record_failure(site.index(), &self.0.tenant, regions.host.now())
        };
        self.record(outcome.filter(counts));
    }

    fn record(&mut self, outcome: Option<BreakerOutcome>) {
        let InFlightAttempt { regions, pool, attempt: Some(attempt), .. } = &mut *self.0 else { return };
        match outcome {
            Some(outcome) => {
                pool.router.lock().record(attempt, outcome, regions.host.now(), regions.rng.next_u64());
            }
            None => attempt.ignore_time(),
        }
    }
}

impl Drop for InFlightAttempt {
    fn drop(&mut self) {
        if let Some(attempt) = self.attempt.take() {
            self.pool.router.lock().end(attempt, self.regions.host.now());
        }
    }
}
