//! Simulates an edge by driving a [`PoolRouter`] or a baseline. All policies use the retry rules of real edges.

use std::time::Duration;

use base::{Code, Mono, NanoUsd, Rates, Tokens};
use edge_core::retry::{FailedAttempt, RetryBudget, RetryDecision, RetryState};
use steering::{
    CachedInput, PlanState, PoolRouter, RouterOptions, SiteAttempt, SiteDecision, SiteProfile, SiteStatus,
    SteeringRequest,
};
use upstream::{AffinityId, BreakerOutcome, PrefixIndex};
use wire::regions::{ClassId, SiteSet};

use super::{AttemptReply, PlanetEvent, PlanetWorld};
use crate::baselines::{BaselineBalancer, Destination, RegionReport};
use crate::fault::{CENTRAL, PlanetFault, STRUCK};
use crate::policy::Policy;
use crate::setup::{GROUP, Planet, site};
use crate::workload::chain;

/// Four bytes a token at two cents a GB, AWS's usual price between regions.
const EGRESS: NanoUsd = NanoUsd(80_000);

/// What the provider asks for a million tokens.
const PRICE: NanoUsd = NanoUsd(1_000_000_000);

pub(super) struct PlanetEdge<'a> {
    pub(super) router: PoolRouter,
    pub(super) schedule: PlanState,
    balancer: BaselineBalancer<'a>,
    retries: RetryBudget,
    prefixes: PrefixIndex,
}

/// An attempt of a call, or a probe.
pub(super) struct InFlightAttempt {
    pub(super) edge: usize,
    pub(super) place: Destination,
    pub(super) request: Option<usize>,
    pub(super) began: Mono,
    attempt: Option<SiteAttempt>,
    is_streaming: bool,
}

/// The attempts made so far for one call.
#[derive(Default)]
pub(super) struct CallProgress {
    tries: RetryState,
    tried: SiteSet,
    flights: Vec<u64>,
}

impl<'a> PlanetEdge<'a> {
    pub(super) fn new(planet: &'a Planet<'a>, edge: usize) -> Self {
        let setup = planet.setup;
        let now = planet.setup.span().start;
        let options = RouterOptions {
            report_period: setup.report_period(),
            slow: setup.workload.slow(),
            ..RouterOptions::default()
        };
        let mut router = PoolRouter::new(options, now);
        router.configure(
            &planet.regions().map(|region| (site(region), profile(planet, edge, region))).collect(),
        );
        Self {
            router,
            schedule: PlanState::default(),
            balancer: BaselineBalancer::new(planet, edge),
            retries: RetryBudget::new(now),
            prefixes: PrefixIndex::default(),
        }
    }
}

pub(super) fn profile(planet: &Planet<'_>, edge: usize, region: usize) -> SiteProfile {
    SiteProfile {
        rtt: planet.rtt(edge, region),
        replicas: planet.replicas[region] as u32,
        speed: planet.speed,
        context: Tokens(131_072),
        rates: planet.is_provider(region).then(|| Rates { input: PRICE, output: PRICE, ..Rates::default() }),
        egress: if edge == region { NanoUsd(0) } else { EGRESS },
    }
}

impl PlanetWorld<'_> {
    pub(super) fn call(&mut self, request: usize) {
        let call = self.describe(request);
        let edge = &mut self.edges[self.requests[request].origin];
        edge.router.arrive(call.class, call.input, call.output);
        edge.retries.deposit();
        self.attempt(request);
    }

    pub(super) fn reply(&mut self, id: u64, reply: AttemptReply) {
        let Some(flight) = self.flights.get_mut(&id) else { return };
        match reply {
            AttemptReply::FirstByte => {
                flight.is_streaming = true;
                if let Some(request) = flight.request.filter(|_| self.policy.is_ours()) {
                    let target = CachedInput::target(site(flight.place.0));
                    let prompt = chain(self.requests[request].traced);
                    self.edges[flight.edge].prefixes.record(AffinityId::default(), target, &prompt, self.now);
                }
                let request = flight.request;
                let is_remote = flight.edge != flight.place.0;
                let after = self.now.since(flight.began);
                self.record(id, BreakerOutcome::Responded(after));
                let Some(request) = request else { return };
                self.figures.answered(request, is_remote, self.now);
                let losers = self.waiting.remove(&request).into_iter().flat_map(|progress| progress.flights);
                losers.filter(|other| *other != id).for_each(|other| self.abandon(other));
            }
            AttemptReply::Done => drop(self.land(id)),
            _ if flight.is_streaming => {
                self.figures.cut += u32::from(flight.request.is_some());
                self.land(id);
            }
            AttemptReply::RateLimited if self.policy.is_ours() => {
                self.edges[flight.edge].router.pace(site(flight.place.0), Duration::from_secs(1), self.now);
                self.retry(id, Code::UpstreamRateLimited);
            }
            AttemptReply::Error | AttemptReply::RateLimited => {
                self.record(id, BreakerOutcome::Failed);
                self.retry(id, Code::UpstreamError);
            }
            AttemptReply::Unreachable => {
                self.record(id, BreakerOutcome::Unreachable);
                self.retry(id, Code::MeshUnreachable);
            }
        }
    }

    pub(super) fn hedge(&mut self, id: u64) {
        let Some(request) = self.waits_alone(id) else { return };
        let call = self.describe(request);
        let edge = &mut self.edges[self.requests[request].origin];
        if let Some(decision) = edge.router.hedge(&call, &edge.schedule, self.now, self.rng.u128(..)) {
            self.figures.hedges += 1;
            self.follow(request, &call, decision);
        }
    }

    /// A call that waited too long moves if it may, and if another site promises an answer in less time than that.
    pub(super) fn lose_patience(&mut self, id: u64) {
        let Some(request) = self.waits_alone(id) else { return };
        let call = self.describe(request);
        let waited = self.now.since(self.flights[&id].began);
        let edge = &self.edges[self.requests[request].origin];
        if let Ok(decision) = edge.router.decide(&call, &edge.schedule, self.now, self.rng.u128(..))
            && decision.first_byte < waited
            && self.may_retry(request, Code::UpstreamTimeout)
        {
            self.record(id, BreakerOutcome::TimedOut);
            self.abandon(id);
            self.follow(request, &call, decision);
        }
    }

    pub(super) fn hear(&mut self, edge: usize, region: usize, report: &RegionReport) {
        if self.policy.is_ours() {
            self.edges[edge].router.apply_load_report(site(region), report.load, self.now, self.rng.u64(..));
        } else {
            self.edges[edge].balancer.hear(region, report, self.now);
        }
    }

    pub(super) fn tick_edge(&mut self, edge: usize, reports: bool) {
        let PlanetEdge { router, schedule, .. } = &mut self.edges[edge];
        let actions = router.tick(schedule, None, self.now, self.rng.u64(..));
        if self.fault != PlanetFault::None && router.status(site(STRUCK)) == Some(SiteStatus::Down) {
            self.figures.detected.entry(edge).or_insert(self.now);
        }
        if let Some(report) =
            reports.then(|| router.report(self.now)).filter(|_| self.fault.has_central(edge))
        {
            let demand = PlanetEvent::Demand(edge, schedule.table().stamp, Box::new(report));
            self.send(edge, CENTRAL, demand);
        }
        for site in actions.probe.iter() {
            self.launch(edge, (site.index(), None), None, None);
        }
        for site in actions.evacuate.iter() {
            self.evacuate(edge, site.index());
        }
    }

    fn describe(&self, index: usize) -> SteeringRequest {
        let request = &self.requests[index];
        let class = ClassId((request.allowed == GROUP).into());
        let input = Tokens(request.traced.input_length.into());
        let prompt = chain(request.traced);
        let matches = self.edges[request.origin].prefixes.lookup(AffinityId::default(), &prompt, self.now);
        SteeringRequest {
            tried: self.waiting.get(&index).map_or(SiteSet::NONE, |progress| progress.tried),
            cached: CachedInput::new(&prompt, &matches, self.planet.regions().map(site).collect(), input),
            priority: request.priority,
            ..SteeringRequest::new(class, request.allowed, input, self.planet.output)
        }
    }

    /// Sends a call where the policy says, if it says anything.
    fn attempt(&mut self, index: usize) -> Option<u64> {
        let call = self.describe(index);
        let request = &self.requests[index];
        let edge = &mut self.edges[request.origin];
        let untried = call.allowed - call.tried;
        let place = match self.policy {
            Policy::Portolan | Policy::Unhedged => {
                let decision = edge.router.decide(&call, &edge.schedule, self.now, self.rng.u128(..)).ok()?;
                return Some(self.follow(index, &call, decision));
            }
            Policy::Oracle => self.foresee(index, untried)?,
            other => edge.balancer.take(other, request, untried, self.now, &mut self.rng)?,
        };
        Some(self.launch(request.origin, place, Some(index), None))
    }

    fn follow(&mut self, request: usize, call: &SteeringRequest, decision: SiteDecision) -> u64 {
        let edge = self.requests[request].origin;
        let router = &mut self.edges[edge].router;
        let attempt = router.begin(decision, self.now);
        let hedge = router.hedge_after(call, &decision);
        let id = self.launch(edge, (decision.site.index(), None), Some(request), Some(attempt));
        self.after(decision.first_byte_timeout(), PlanetEvent::Impatience(id));
        if let Some(delay) = hedge.filter(|_| self.policy == Policy::Portolan) {
            self.after(delay, PlanetEvent::Hedge(id));
        }
        id
    }

    fn launch(
        &mut self,
        edge: usize,
        place: Destination,
        request: Option<usize>,
        attempt: Option<SiteAttempt>,
    ) -> u64 {
        self.next_flight += 1;
        let id = self.next_flight;
        self.flights.insert(
            id,
            Box::new(InFlightAttempt { edge, place, request, began: self.now, attempt, is_streaming: false }),
        );
        if let Some(request) = request {
            let progress = self.waiting.entry(request).or_default();
            progress.tried.insert(site(place.0));
            progress.flights.push(id);
            self.figures.strayed += u32::from(!self.requests[request].allowed.contains(site(place.0)));
        }
        self.after(self.way(edge, place.0), PlanetEvent::Arrival(id));
        id
    }

    fn record(&mut self, id: u64, outcome: BreakerOutcome) {
        let Some(flight) = self.flights.get_mut(&id) else { return };
        let edge = flight.edge;
        let place = flight.place;
        let draw = self.rng.u64(..);
        let PlanetEdge { router, balancer, .. } = &mut self.edges[edge];
        if let Some(attempt) = &mut flight.attempt {
            router.record(attempt, outcome, self.now, draw);
        } else if flight.request.is_none() {
            router.record_probe(site(place.0), outcome, flight.began, self.now, draw);
        } else if balancer.record(place, outcome, self.now) && outcome == BreakerOutcome::Unreachable {
            self.evacuate(edge, place.0);
        }
    }

    fn evacuate(&mut self, edge: usize, region: usize) {
        let waiting = self.waiting.values().flat_map(|progress| progress.flights.iter().copied());
        let stranded: Vec<_> = waiting
            .filter(|id| (self.flights[id].edge, self.flights[id].place.0) == (edge, region))
            .collect();
        for id in stranded {
            self.retry(id, Code::MeshUnreachable);
        }
    }

    fn retry(&mut self, id: u64, code: Code) {
        let request = self.waits_alone(id);
        self.abandon(id);
        if let Some(request) = request
            && !(self.may_retry(request, code) && self.attempt(request).is_some())
        {
            self.waiting.remove(&request);
        }
    }

    fn may_retry(&mut self, request: usize, code: Code) -> bool {
        let failed = FailedAttempt {
            code,
            reached_upstream: code != Code::MeshUnreachable,
            retry_after: None,
            is_single_5xx: false,
        };
        let may = self
            .waiting
            .get_mut(&request)
            .is_some_and(|progress| progress.tries.on_failure(&failed, 0) != RetryDecision::Stop)
            && self.edges[self.requests[request].origin].retries.try_withdraw(self.now);
        self.figures.retries += u32::from(may);
        may
    }

    /// The call that waits for this flight and no other.
    fn waits_alone(&self, id: u64) -> Option<usize> {
        let request = self.flights.get(&id)?.request?;
        (self.waiting.get(&request)?.flights == [id]).then_some(request)
    }

    fn abandon(&mut self, id: u64) {
        if let Some(flight) = self.land(id) {
            self.send(
                flight.edge,
                flight.place.0,
                PlanetEvent::Cancel { region: flight.place.0, flight: id },
            );
        }
    }

    fn land(&mut self, id: u64) -> Option<Box<InFlightAttempt>> {
        let mut flight = self.flights.remove(&id)?;
        match flight.attempt.take() {
            Some(attempt) => self.edges[flight.edge].router.end(attempt, self.now),
            None => self.edges[flight.edge].balancer.end(flight.place),
        }
        if let Some(progress) = flight.request.and_then(|request| self.waiting.get_mut(&request)) {
            progress.flights.retain(|other| *other != id);
        }
        Some(flight)
    }
}
