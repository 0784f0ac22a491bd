//! Simulates a region's serving side by driving [`ReplicaBalancer`] and its servers. It is the same for all policies.

use std::rc::Rc;
use std::time::Duration;

use base::{Mono, Tokens};
use upstream::{AffinityId, BreakerOptions, BreakerOutcome, PrefixIndex, ReplicaBalancer};
use wire::regions::{PoolLoadReport, SiteSet};

use super::edge::profile;
use super::{AttemptReply, PROBE, PlanetEvent, PlanetWorld};
use crate::baselines::{Destination, RegionReport};
use crate::fault::{CENTRAL, PlanetFault, SLOWED};
use crate::inputs::TraceEntry;
use crate::server::{InferenceJob, InferenceServer};
use crate::setup::{Planet, site};
use crate::workload::chain;

/// After this long every policy learns that a call was swallowed which had been acknowledged.
const SILENCE: Duration = Duration::from_secs(2);

pub(super) struct PlanetRegion<'a> {
    replicas: ReplicaBalancer,
    prefixes: PrefixIndex,
    servers: Vec<InferenceServer<'a>>,
    /// What the oracle has on its way here, by time of arrival: when, to which replica, what.
    coming: Vec<(Mono, usize, &'a TraceEntry)>,
}

impl PlanetRegion<'_> {
    pub(super) fn new(planet: &Planet<'_>, region: usize) -> Self {
        let workload = planet.setup.workload;
        let stickiness = Duration::from_millis((workload.objective() / 2).min(5_000).into());
        let mut replicas = ReplicaBalancer::new(Some(planet.speed), stickiness);
        let mut servers = Vec::new();
        for _ in 0..planet.replicas[region] {
            replicas
                .push(BreakerOptions { slow: workload.slow(), latch_after: None }, planet.setup.span().start);
            servers.push(InferenceServer::default());
        }
        Self { replicas, prefixes: PrefixIndex::default(), servers, coming: Vec::new() }
    }

    fn report(&mut self, sequence: u64, in_full: bool, now: Mono) -> RegionReport {
        let mut report = RegionReport {
            load: steering::report(&self.replicas.occupancy(now), sequence),
            ..RegionReport::default()
        };
        if in_full {
            report.replicas = self.replicas.in_flight(now).map(Some).collect();
            for (index, told) in report.replicas.iter_mut().enumerate() {
                told.take_if(|_| {
                    self.replicas.breaker(index).is_some_and(|breaker| breaker.tripped().is_some())
                });
            }
            report.all_queue = self
                .servers
                .iter()
                .zip(&report.replicas)
                .all(|(server, told)| told.is_none() || !server.queue.is_empty());
        }
        report
    }
}

impl<'a> PlanetWorld<'a> {
    /// How long a call takes to a region.
    pub(super) fn way(&self, edge: usize, region: usize) -> Duration {
        self.planet.rtt(edge, region) / 2
            + Duration::from_millis(if self.fault == PlanetFault::InstancesKilled { 200 } else { 0 })
    }

    pub(super) fn admit(&mut self, id: u64) {
        let Some(flight) = self.flights.get(&id) else { return };
        let (region, mut wanted) = flight.place;
        if !self.fault.reaches(flight.edge, region) {
            let timeout = flight.began + profile(self.planet, flight.edge, region).connect_timeout();
            return self.swallow(id, timeout);
        }
        let request = flight.request.map(|request| &self.requests[request]);
        let (call, luck) =
            request.map_or_else(|| (&PROBE, self.rng.u8(..100)), |request| (request.traced, request.luck));
        if luck < self.fault.errors(region) {
            return self.tell(
                id,
                if self.fault == PlanetFault::RateLimited {
                    AttemptReply::RateLimited
                } else {
                    AttemptReply::Error
                },
            );
        }
        // A replica that refuses the connection is followed by another of the region, as in running nodes.
        let mut refused = Vec::new();
        let scope = AffinityId::default();
        let chain = chain(call);
        let matches = self.regions[region].prefixes.lookup(scope, &chain, self.now);
        loop {
            let usable =
                |replica| wanted.is_none_or(|wanted| wanted == replica) && !refused.contains(&replica);
            let input = Tokens(call.input_length.into());
            if let Some(seat) =
                self.regions[region].replicas.acquire(input, &matches, usable, self.now, self.rng.u64(..))
            {
                let replica = seat.replica();
                self.regions[region].prefixes.record(scope, seat.id(), &chain, self.now);
                if self.enqueue(region, InferenceJob { flight: Some(id), call, seat, arrived: self.now }) {
                    return;
                }
                refused.push(replica);
            } else if wanted.take().is_none() {
                return self.tell(id, AttemptReply::Error);
            }
        }
    }

    pub(super) fn wake(&mut self, region: usize, replica: usize) {
        let now = self.now;
        let slowdown = self.fault.slowdown(region, replica);
        let PlanetRegion { replicas, servers, .. } = &mut self.regions[region];
        let server = &mut servers[replica];
        let mut done = None;
        let mut answered = None;
        if server.decoding.front().is_some_and(|(until, _)| *until <= now)
            && let Some((_, job)) = server.decoding.pop_front()
        {
            done = job.flight;
            replicas.end(job.seat, self.now);
        }
        if let Some((_, mut job)) = server.prefilling.take_if(|(until, _)| *until <= now) {
            replicas.record(
                &mut job.seat,
                BreakerOutcome::Responded(now.since(job.arrived)),
                now,
                self.rng.u64(..),
            );
            answered = job.flight.filter(|id| self.flights.contains_key(id));
            match answered {
                Some(_) => {
                    self.agenda
                        .push(server.decode(job, slowdown, now), PlanetEvent::Wake { region, replica });
                }
                None => replicas.end(job.seat, self.now),
            }
        }
        if let Some((until, input, cached)) = server.begin(slowdown, now) {
            self.agenda.push(until, PlanetEvent::Wake { region, replica });
            self.figures.input += u64::from(input);
            self.figures.cached += u64::from(cached);
        }
        done.into_iter().for_each(|id| self.tell(id, AttemptReply::Done));
        answered.into_iter().for_each(|id| self.tell(id, AttemptReply::FirstByte));
    }

    pub(super) fn cancel(&mut self, region: usize, flight: u64) {
        if let Some(job) = self.regions[region].servers.iter_mut().find_map(|server| server.cancel(flight)) {
            let replica = job.seat.replica();
            self.regions[region].replicas.end(job.seat, self.now);
            self.wake(region, replica);
        }
    }

    pub(super) fn report(&mut self, region: usize, sequence: u64) {
        self.after(self.planet.setup.report_period(), PlanetEvent::Report { region, sequence: sequence + 1 });
        let fault = self.fault;
        let is_ours = self.policy.is_ours();
        if fault.is_lost(region)
            || fault == PlanetFault::NoReports
            || (is_ours && self.planet.is_provider(region))
        {
            return;
        }
        let mut report = self.regions[region].report(sequence, !is_ours, self.now);
        if (fault, region) == (PlanetFault::Lying, SLOWED) {
            report.load =
                PoolLoadReport { sequence, replicas: report.load.replicas, ..PoolLoadReport::default() };
            report.replicas.fill(Some((0, Duration::ZERO)));
            report.all_queue = false;
        }
        if is_ours && fault.has_central(region) {
            self.send(region, CENTRAL, PlanetEvent::Load(region, report.load));
        }
        let report = Rc::new(report);
        for edge in self.planet.regions().filter(|edge| !fault.separates(*edge, region)) {
            self.send(edge, region, PlanetEvent::Heard { edge, region, report: Rc::clone(&report) });
        }
    }

    pub(super) fn tick_region(&mut self, region: usize) {
        if !self.fault.is_lost(region) {
            self.regions[region].replicas.tick(self.now, self.rng.u64(..));
            for replica in 0..self.planet.replicas[region] {
                let Some(seat) = self.regions[region].replicas.probe(replica, Tokens(1), self.now) else {
                    continue;
                };
                self.enqueue(region, InferenceJob { flight: None, call: &PROBE, seat, arrived: self.now });
            }
        }
    }

    /// Servers that the fault kills lose their calls and their caches.
    pub(super) fn kill(&mut self) {
        let fault = self.fault;
        for region in self.planet.regions() {
            for replica in (0..self.planet.replicas[region]).filter(|replica| fault.is_dead(region, *replica))
            {
                for job in std::mem::take(&mut self.regions[region].servers[replica]).into_jobs() {
                    self.regions[region].replicas.end(job.seat, self.now);
                    job.flight.into_iter().for_each(|id| self.tell(id, AttemptReply::Error));
                }
            }
        }
    }

    /// The oracle's choice; of equals, the one with the smallest batch.
    pub(super) fn foresee(&mut self, request: usize, untried: SiteSet) -> Option<Destination> {
        let request = &self.requests[request];
        let fault = self.fault;
        let now = self.now;
        let serves = |region| {
            untried.contains(site(region))
                && fault.reaches(request.origin, region)
                && request.luck >= fault.errors(region)
        };
        let replicas =
            |region: usize| (0..self.planet.replicas[region]).map(move |replica| (region, replica));
        let all = self.planet.regions().filter(|region| serves(*region)).flat_map(replicas);
        let (region, replica) = all
            .filter(|(region, replica)| !fault.is_dead(*region, *replica))
            .min_by_key(|&(region, replica)| {
                let PlanetRegion { servers, coming, .. } = &self.regions[region];
                let arrives = now + self.way(request.origin, region);
                let ahead =
                    coming.iter().filter(|(at, to, _)| *to == replica && (now..=arrives).contains(at));
                let calls = ahead.map(|(at, _, call)| (*at, *call)).chain([(arrives, request.traced)]);
                let first_byte = servers[replica].foresee(calls, fault.slowdown(region, replica), now);
                (first_byte + self.planet.rtt(request.origin, region) / 2, servers[replica].decoding.len())
            })?;
        let arrives = now + self.way(request.origin, region);
        let coming = &mut self.regions[region].coming;
        coming.retain(|(at, ..)| *at >= now);
        coming.insert(coming.partition_point(|(at, ..)| *at <= arrives), (arrives, replica, request.traced));
        Some((region, Some(replica)))
    }

    /// Says whether the job's server is alive to take it.
    fn enqueue(&mut self, region: usize, mut job: InferenceJob<'a>) -> bool {
        let PlanetRegion { replicas, servers, .. } = &mut self.regions[region];
        let replica = job.seat.replica();
        if self.fault.is_dead(region, replica) {
            replicas.record(&mut job.seat, BreakerOutcome::Unreachable, self.now, self.rng.u64(..));
            replicas.end(job.seat, self.now);
            return false;
        }
        servers[replica].queue.push_back(job);
        self.wake(region, replica);
        true
    }

    fn tell(&mut self, id: u64, reply: AttemptReply) {
        let Some(flight) = self.flights.get(&id) else { return };
        if self.fault.reaches(flight.edge, flight.place.0) {
            self.send(flight.edge, flight.place.0, PlanetEvent::AttemptReply(id, reply));
        } else {
            self.swallow(id, self.now + SILENCE);
        }
    }

    /// The edge hears nothing of a flight until its `timeout`, unless connections are reset.
    fn swallow(&mut self, id: u64, timeout: Mono) {
        let flight = &self.flights[&id];
        let reset = self.now + self.planet.rtt(flight.edge, flight.place.0) / 2;
        self.agenda.push(
            if self.fault == PlanetFault::Reset { reset } else { timeout.max(reset) },
            PlanetEvent::AttemptReply(id, AttemptReply::Unreachable),
        );
    }
}
