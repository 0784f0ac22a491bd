//! An attempt as its router counts it: in flight until this is dropped, and what its beginning says of its site.

use std::sync::Arc;
use std::time::Duration;

use base::{Blame, Code, Mono, TenantName, Usage};
use egress::Failed;
use upstream::{Outcome, Speed};
use wire::call::CallHead;
use wire::regions::Site;

use super::pick::Steered;
use super::routers::Pool;
use super::{Leg, Regions};

#[derive(Debug)]
pub(crate) struct Flight(Box<Counted>);

#[derive(Debug)]
struct Counted {
    regions: Arc<Regions>,
    pool: Arc<Pool>,
    site: Site,
    tenant: TenantName,
    rtt: Duration,
    began: Mono,
    is_prompt: bool,
    attempt: Option<steering::Attempt>,
}

impl Regions {
    /// An attempt is sent; `None` where no router chose it.
    pub(crate) fn begin(self: &Arc<Self>, leg: &Leg, head: &CallHead) -> Option<Flight> {
        let Steered { pool, call, decision, .. } = leg.steered.as_deref()?;
        let (site, began, is_prompt) = (decision.site, self.host.now(), head.is_prompt());
        let mut attempt = pool.router.lock().begin(call, *decision, began);
        if !is_prompt {
            attempt.ignore_time();
        }
        if let Some(name) = self.chart.load().notice.legend.name(site) {
            self.metrics.attempts(name.to_string(), decision.reason.as_str()).inc();
        }
        let rtt = leg.attempt.path.node().and_then(|link| link.rtt).unwrap_or_default();
        Some(Flight(Box::new(Counted {
            regions: Arc::clone(self),
            pool: Arc::clone(pool),
            site,
            tenant: head.tenant.clone(),
            rtt,
            began,
            is_prompt,
            attempt: Some(attempt),
        })))
    }
}

impl Flight {
    /// Its answer has begun; `usage` is known of one that is whole.
    pub(crate) fn answered(&mut self, usage: Option<&Usage>) {
        let Counted { regions, pool, rtt, began, is_prompt, .. } = &*self.0;
        pool.witnesses.lock().answered(&self.0.tenant, *began);
        let waited = regions.host.now().since(*began);
        let first_byte =
            match Speed::of(pool.serving.speed).first_token_of(waited.saturating_sub(*rtt), usage) {
                _ if *is_prompt => waited,
                Duration::ZERO => Duration::ZERO,
                first_token => first_token + *rtt,
            };
        self.record(Some(Outcome::Answered(first_byte)));
    }

    /// Being full is no failure of a site, nor is one edge's or the caller's.
    pub(crate) fn failed(&mut self, failed: &Failed) {
        let Counted { regions, pool, site, .. } = &*self.0;
        let outcome = match failed.failure.code {
            Code::UpstreamRateLimited => {
                let wait = Duration::from_millis(failed.failure.retry_after_ms.unwrap_or(1_000).into());
                pool.router.lock().pace(*site, wait, regions.host.now());
                None
            }
            Code::ModelOverloaded | Code::QueueFull | Code::NoTarget if !failed.tail.reached_upstream => None,
            Code::UpstreamTimeout => Some(Outcome::TimedOut),
            code => {
                (code.blame() == Blame::Upstream || code == Code::UpstreamAuth).then_some(Outcome::Failed)
            }
        };
        let counts = |_: &Outcome| {
            !failed.tail.reached_upstream
                || pool.witnesses.lock().accuses(site.index(), &self.0.tenant, regions.host.now())
        };
        self.record(outcome.filter(counts));
    }

    fn record(&mut self, outcome: Option<Outcome>) {
        let Counted { regions, pool, attempt: Some(attempt), .. } = &mut *self.0 else { return };
        match outcome {
            Some(outcome) => {
                pool.router.lock().record(attempt, outcome, regions.host.now(), regions.dice.draw());
            }
            None => attempt.ignore_time(),
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        if let Some(attempt) = self.attempt.take() {
            self.pool.router.lock().end(attempt, self.regions.host.now());
        }
    }
}
