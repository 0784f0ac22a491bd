//! Steers calls among regions (`docs/design/regions.md`). The algorithms are in the `steering` package.
//!
//! A call asks the [`Routers`] for a site (`pick`) and then reports the result (`in_flight`, `billing`). One task
//! (`ticker`) refreshes the routers from other edges' load reports (`neighbours`) and central's plan (`plan`). Without
//! either, a call goes to the nearest site that has its model. Data residency is enforced earlier: only paths within it
//! are offered here.

mod billing;
pub mod cold_starts;
mod conversations;
mod in_flight;
mod neighbours;
mod outage;
mod pick;
mod plan;
pub mod reachability;
mod reporting;
mod routers;
mod siblings;
pub mod silence;
mod ticker;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{ModelName, Mono, Name, RegionName, RequestId};
use edge_core::decision::Reason;
use edge_core::plan::UpstreamPath;
use edge_front::rng::Rng;
use egress::SharedPrefixes;
use runtime::{Host, Lock};
use steering::ChoiceReason;
use telemetry::metrics::SteeringMetrics;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use upstream::registration::HeartbeatTracker;
use wire::catalog::policy::discovery::DiscoveredReplicas;
use wire::catalog::{Catalog, Model};
use wire::prompt::PrefixNote;
use wire::regions::{EdgeObservations, FailureSample, Fleet, OutcomeCounts, OutcomeSubject};

use billing::OverbillingAudit;
use neighbours::Neighbours;
use plan::CurrentPlan;
use routers::Routers;

pub use in_flight::InFlightGuard;
pub use pick::{PlannedAttempt, SteeringContext};
pub use ticker::{LocalEdge, dns_coordinates, start};
pub use traffic::RequestEnd;

/// Maximum subjects in one report. Refusals can fill only half, because clients can invent names.
const MAX_SUBJECTS: usize = 1_024;
/// Maximum registrations of one model that an edge handles at once.
const MAX_CONCURRENT_PROBES: usize = 8;

/// This edge's view of all regions, and its choice among them.
#[derive(Debug)]
pub struct RegionSteering {
    host: Host,
    home: RegionName,
    rng: Rng,
    routers: ArcSwap<Routers>,
    /// The node's prefix index.
    pub prefixes: SharedPrefixes,
    /// Prompts that other regions will be told of.
    announcements: Lock<Vec<(conversations::Audience, PrefixNote)>>,
    audit: Lock<OverbillingAudit>,
    /// Edges and central nodes to which no link works both ways.
    silent: watch::Sender<Arc<BTreeSet<Name>>>,
    /// The models that have stopped answering at a region or provider.
    pub silences: silence::TargetSilences,
    /// Outcomes of requests and attempts, for the report to central.
    pub outcomes: Lock<OutcomeCounter>,
    pub neighbours: Lock<Neighbours>,
    pub readiness: Lock<edge_core::readiness::Readiness>,
    /// The latest plan from central.
    pub plan: watch::Sender<CurrentPlan>,
    /// The requests for placed models without a usable replica.
    pub cold_starts: cold_starts::ColdStarts,
    /// This edge's latest report to central.
    pub digest: watch::Sender<Arc<EdgeObservations>>,
    /// The replicas that this edge's placement driver runs, if it has one.
    pub fleet: Lock<Option<Fleet>>,
    /// The replicas that this edge found in DNS, and the lookups that fail, for the report to central.
    pub discovered: Lock<(Vec<DiscoveredReplicas>, Vec<wire::regions::ReplicaProblem>)>,
    /// The result of the last probe of the bucket, for the report to central.
    pub bucket: Lock<Option<wire::stored::BucketStatus>>,
    /// Heartbeats of the servers that registered themselves, for the report to central.
    pub registrations: Registrations,
    /// Ended requests, for the report to central.
    pub traffic: traffic::TrafficCounter,
    pub metrics: SteeringMetrics,
}

impl RegionSteering {
    pub fn new(host: &Host, home: RegionName, prefixes: SharedPrefixes, metrics: SteeringMetrics) -> Self {
        let plan = watch::Sender::<CurrentPlan>::default();
        Self {
            host: host.clone(),
            home,
            rng: Rng::new(host),
            routers: ArcSwap::default(),
            prefixes,
            announcements: Lock::default(),
            audit: Lock::default(),
            silent: watch::Sender::default(),
            silences: silence::TargetSilences::new(host),
            outcomes: Lock::default(),
            neighbours: Lock::default(),
            readiness: Lock::default(),
            cold_starts: cold_starts::ColdStarts::new(plan.subscribe()),
            plan,
            digest: watch::Sender::default(),
            fleet: Lock::default(),
            discovered: Lock::default(),
            bucket: Lock::default(),
            registrations: Registrations::default(),
            traffic: traffic::TrafficCounter::default(),
            metrics,
        }
    }

    /// Subscribes to the set of silent nodes.
    pub fn watch_silent_nodes(&self) -> watch::Receiver<Arc<BTreeSet<Name>>> {
        self.silent.subscribe()
    }

    /// Whether more than half of the other regions, and at least two, are silent, and central too: the fault is then likely this edge's own.
    pub fn suspects_itself(&self) -> bool {
        let (silent, others) = (
            self.digest.borrow().silent.len(),
            self.routers.load().notice.ids.regions().count().saturating_sub(1),
        );
        silent >= 2 && silent * 2 > others && !self.plan.borrow().is_current(self.host.now())
    }

    /// Whether an operator has drained or evacuated this region, and another one can take its clients.
    pub fn is_drained(&self) -> bool {
        let excluded = self.excluded_regions();
        let plan = self.plan.borrow();
        let now = self.host.now();
        let regions = || plan.notice.ids.regions();
        regions().any(|(region, site)| *region == self.home && plan.schedule.has_active_order(site, now))
            && regions().any(|(region, _)| !excluded.contains(region))
    }

    /// Regions that DNS should direct clients away from. Central's verdict counts only while central is able to revoke
    /// it.
    pub fn excluded_regions(&self) -> BTreeSet<RegionName> {
        let plan = self.plan.borrow();
        let now = self.host.now();
        let is_out = |site| {
            plan.schedule.has_active_order(site, now)
                || (plan.is_current(now) && plan.schedule.table().down.contains(site))
        };
        plan.notice
            .ids
            .regions()
            .filter(|(_, site)| is_out(*site))
            .map(|(region, _)| region.clone())
            .collect()
    }
}

/// The outcomes since the last report, each with the request that failed last.
#[derive(Debug, Default)]
pub struct OutcomeCounter(BTreeMap<OutcomeSubject, (OutcomeCounts, Option<RequestId>)>);

impl OutcomeCounter {
    /// Counts a `failure` of `request`, or else an answer.
    pub fn count(&mut self, subject: OutcomeSubject, request: RequestId, failure: Option<FailureSample>) {
        let limit = if failure.as_ref().is_some_and(FailureSample::is_refusal) {
            MAX_SUBJECTS / 2
        } else {
            MAX_SUBJECTS
        };
        if self.0.len() >= limit && !self.0.contains_key(&subject) {
            return;
        }
        let (counts, last_failed) = self.0.entry(subject).or_default();
        let Some(sample) = failure else {
            counts.answered = counts.answered.saturating_add(1);
            return;
        };
        if last_failed.replace(request) != Some(request) {
            let count = if sample.is_refusal() { &mut counts.refused } else { &mut counts.failed };
            *count = count.saturating_add(1);
        }
        if counts.sample.as_ref().is_none_or(|earlier| sample.supersedes(earlier)) {
            counts.sample = Some(sample);
        }
    }

    /// Returns and resets the counts. Subjects in use keep their entries, so that counting allocates nothing.
    fn take_report(&mut self) -> Vec<(OutcomeSubject, OutcomeCounts)> {
        self.0.retain(|_subject, (counts, _request)| *counts != OutcomeCounts::default());
        self.0
            .iter_mut()
            .map(|(subject, (counts, _request))| (subject.clone(), std::mem::take(counts)))
            .collect()
    }
}

/// The heartbeats and probes of the servers that register at this edge.
#[derive(Debug, Default)]
pub struct Registrations {
    pub heartbeats: Lock<HeartbeatTracker>,
    /// Has entries only for models with a recent probe.
    probes: Lock<BTreeMap<ModelName, Arc<Semaphore>>>,
}

impl Registrations {
    /// A permit to probe a server of `model`, unless too many probes are in progress.
    pub fn begin_probe(&self, model: &ModelName) -> Option<OwnedSemaphorePermit> {
        let mut probes = self.probes.lock();
        probes.retain(|_model, permits| Arc::strong_count(permits) > 1);
        let permits =
            probes.entry(model.clone()).or_insert_with(|| Arc::new(Semaphore::new(MAX_CONCURRENT_PROBES)));
        Arc::clone(permits).try_acquire_owned().ok()
    }

    /// The IDs of the registrations in `home` whose heartbeats are overdue. A draining edge cannot receive any.
    pub fn missed(
        &self,
        catalog: &Catalog,
        home: &RegionName,
        is_draining: bool,
        now: Mono,
    ) -> BTreeSet<u64> {
        let accepting =
            catalog.models.values().filter_map(|model| Some((model, model.policy.registration.as_ref()?)));
        let registered = accepting.flat_map(|(model, terms)| {
            let timeout = Duration::from_secs(terms.timeout_s.into());
            let local = model.replicas.iter().filter(|replica| replica.region == *home);
            local.filter_map(move |replica| Some((replica.policy.registration.as_ref()?.id, timeout)))
        });
        let mut heartbeats = self.heartbeats.lock();
        if is_draining {
            heartbeats.restart(now);
        }
        heartbeats.missed(registered, now)
    }
}

/// A region or provider that a call did not use for a model.
#[derive(Debug)]
pub struct SkippedSite {
    pub model: ModelName,
    /// A region's name, or `provider`.
    pub place: String,
    pub reason: &'static str,
}

impl SteeringContext {
    /// Notes that a path is dropped. Returns `false`, as a filter of paths must for it.
    pub fn skip(
        &mut self,
        model: &Model,
        (path, home): (&UpstreamPath, &RegionName),
        reason: &'static str,
    ) -> bool {
        if let Some(skipped) = &mut self.skipped {
            let place = match path {
                UpstreamPath::Local => home.to_string(),
                UpstreamPath::Peer(link) => link.region.to_string(),
                UpstreamPath::Central(_) | UpstreamPath::Direct => "provider".to_owned(),
            };
            skipped.push(SkippedSite { model: model.name.clone(), place, reason });
        }
        false
    }
}

impl PlannedAttempt {
    /// The router's reason for the site; `None` if no router chose it.
    pub fn steering_reason(&self) -> Option<Reason> {
        let decision = self.steered.as_deref()?.decision;
        let predicted =
            |why| format!("{why}; first byte predicted in {} ms", decision.first_byte.as_millis());
        let detail = match decision.reason {
            ChoiceReason::Drawn => {
                predicted("the better of two draws from the traffic plan, or by proximity without one")
            }
            ChoiceReason::Challenger => predicted("clearly better now than the planned sites"),
            ChoiceReason::Affinity => predicted("has the conversation's prefix cached"),
            ChoiceReason::Exploration => predicted("has no recent samples"),
            ChoiceReason::Nearest => "the nearest healthy place that serves the model".to_owned(),
        };
        Some(Reason { code: decision.reason.as_str().to_owned(), detail })
    }
}

#[cfg(test)]
mod tests {
    use base::Code;
    use wire::regions::UpstreamFailure;

    use super::*;

    fn count(counter: &mut OutcomeCounter, name: &str, code: Code, upstream: Option<UpstreamFailure>) {
        let sample = FailureSample { code, tenant: None, model: None, upstream };
        counter.count(OutcomeSubject::Requested(name.parse().unwrap()), RequestId::default(), Some(sample));
    }

    #[test]
    fn retries_count_once_and_an_open_breaker_does_not_replace_the_cause() {
        let mut counter = OutcomeCounter::default();
        count(&mut counter, "chat", Code::UpstreamError, Some(UpstreamFailure::default()));
        count(&mut counter, "chat", Code::NoTarget, None);
        let (_subject, counts) = counter.take_report().remove(0);
        assert_eq!((counts.failed, counts.sample.unwrap().code), (1, Code::UpstreamError));
        assert!(counter.take_report().is_empty());
    }

    #[test]
    fn invented_names_leave_room_for_failures() {
        let mut counter = OutcomeCounter::default();
        for number in 0..2 * MAX_SUBJECTS {
            count(&mut counter, &format!("typo-{number}"), Code::ModelNotFound, None);
        }
        count(&mut counter, "chat", Code::NoTarget, None);
        let report = counter.take_report();
        assert_eq!((report.len(), report[0].1.failed), (MAX_SUBJECTS / 2 + 1, 1));
    }
}
