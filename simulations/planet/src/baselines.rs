//! Baseline load-balancing policies at one edge. They receive load reports as often and as late as Portolan does,
//! covering every replica. All eject a region after three consecutive failures, which is sooner than their usual health
//! checks would.

use std::ops::Range;
use std::time::Duration;

use base::{Backoff, Mono, Tokens};
use fastrand::Rng;
use upstream::BreakerOutcome;
use wire::regions::{PoolLoadReport, SiteSet};

use crate::policy::Policy;
use crate::server::SLOTS;
use crate::setup::{Planet, site};
use crate::workload::{WorkloadRequest, mix, session};

/// Linkerd's defaults, in seconds: the decay, the first estimate, and what a failure counts.
const DECAY: f64 = 10.0;
const FIRST: f64 = 0.03;
const PENALTY: f64 = 5.0;

/// Between single calls that try an ejected region.
const EJECTED: Backoff = Backoff { first: Duration::from_secs(5), cap: Duration::from_secs(5) };

/// A region, and the replica if the policy also chooses one.
pub(crate) type Destination = (usize, Option<usize>);

/// A region's load report.
#[derive(Clone, Debug, Default)]
pub(crate) struct RegionReport {
    pub(crate) load: PoolLoadReport,
    /// Calls and prefill in flight, by replica; `None` for one that is out.
    pub(crate) replicas: Vec<Option<(u32, Duration)>>,
    pub(crate) all_queue: bool,
}

/// A baseline policy's state at one edge.
#[derive(Debug)]
pub(crate) struct BaselineBalancer<'a> {
    planet: &'a Planet<'a>,
    edge: usize,
    nearest: Vec<usize>,
    regions: Vec<RegionView>,
    replicas: Vec<ReplicaView>,
    turn: usize,
}

/// A baseline's view of one region.
#[derive(Debug, Default)]
struct RegionView {
    members: Range<usize>,
    failures: u32,
    ejected_until: Mono,
    all_queue: bool,
}

/// A baseline's view of one replica.
#[derive(Debug, Default)]
struct ReplicaView {
    region: usize,
    index: usize,
    outstanding: u32,
    ewma: f64,
    sampled: Mono,
    /// By the last report and own calls since.
    is_out: bool,
    calls: u32,
    free: Mono,
}

impl<'a> BaselineBalancer<'a> {
    pub(crate) fn new(planet: &'a Planet<'a>, edge: usize) -> Self {
        let mut nearest: Vec<_> = planet.regions().collect();
        nearest.sort_by_key(|region| (*region != edge, planet.rtt(edge, *region)));
        let mut regions = Vec::new();
        let mut replicas = Vec::new();
        for (region, count) in planet.replicas.iter().enumerate() {
            regions.push(RegionView {
                members: replicas.len()..replicas.len() + count,
                ..RegionView::default()
            });
            replicas.extend((0..*count).map(|index| ReplicaView {
                region,
                index,
                ewma: FIRST,
                ..ReplicaView::default()
            }));
        }
        Self { planet, edge, nearest, regions, replicas, turn: edge }
    }

    pub(crate) fn hear(&mut self, region: usize, report: &RegionReport, now: Mono) {
        self.regions[region].all_queue = report.all_queue;
        for (replica, told) in
            self.replicas[self.regions[region].members.clone()].iter_mut().zip(&report.replicas)
        {
            let (calls, backlog) = told.unwrap_or_default();
            (replica.is_out, replica.calls, replica.free) = (told.is_none(), calls, now + backlog);
        }
    }

    /// Chooses among the `untried` regions, and counts the call there.
    pub(crate) fn take(
        &mut self,
        policy: Policy,
        request: &WorkloadRequest<'_>,
        untried: SiteSet,
        now: Mono,
        rng: &mut Rng,
    ) -> Option<Destination> {
        let is_in = |region: &usize| now >= self.regions[*region].ejected_until;
        let healthy = untried & self.planet.regions().filter(is_in).map(site).collect();
        let open = if healthy.is_empty() || policy == Policy::Nearest { untried } else { healthy };
        self.turn += 1;
        let place = match self.replica(policy, request, open, now, rng) {
            Some(replica) => (replica.region, Some(replica.index)),
            None => (self.region(policy, open, now, rng)?, None),
        };
        let region = &mut self.regions[place.0];
        if region.failures >= 3 {
            region.ejected_until = now + EJECTED.delay(0, rng.u64(..));
        }
        let members = self.replicas[region.members.clone()].iter_mut();
        let replica = members.min_by_key(|replica| {
            (Some(replica.index) != place.1, replica.is_out, replica.free.max(now), replica.calls)
        })?;
        replica.outstanding += u32::from(place.1.is_some());
        replica.calls += 1;
        replica.free = replica.free.max(now)
            + self.planet.speed.prefill(Tokens(request.traced.input_length.into()), Tokens(0));
        Some(place)
    }

    /// Says whether this ejects the region.
    pub(crate) fn record(&mut self, place: Destination, outcome: BreakerOutcome, now: Mono) -> bool {
        let region = &mut self.regions[place.0];
        let (sample, failures) = match outcome {
            BreakerOutcome::Responded(after) => (after.as_secs_f64(), 0),
            BreakerOutcome::Failed | BreakerOutcome::TimedOut | BreakerOutcome::Unreachable => {
                (PENALTY, region.failures + 1)
            }
        };
        (region.failures, region.ejected_until) =
            (failures, if failures >= 3 { now + EJECTED.first } else { now });
        if let Some(index) = place.1 {
            let replica = &mut self.replicas[region.members.start + index];
            let kept = replica.kept(now);
            (replica.ewma, replica.sampled) = (sample.max(replica.ewma * kept + sample * (1.0 - kept)), now);
        }
        failures == 3
    }

    pub(crate) fn end(&mut self, (region, index): Destination) {
        let members = self.replicas[self.regions[region].members.clone()].iter_mut();
        if let Some(replica) = members.max_by_key(|replica| (Some(replica.index) == index, replica.calls)) {
            replica.outstanding = replica.outstanding.saturating_sub(1);
            replica.calls = replica.calls.saturating_sub(1);
        }
    }

    /// For the policies that pick a replica.
    fn replica(
        &self,
        policy: Policy,
        request: &WorkloadRequest<'_>,
        open: SiteSet,
        now: Mono,
        rng: &mut Rng,
    ) -> Option<&ReplicaView> {
        let all =
            || self.replicas.iter().filter(|replica| open.contains(site(replica.region)) && !replica.is_out);
        match policy {
            Policy::RoundRobin => all().nth(self.turn.checked_rem(all().count())?),
            Policy::PlainWaterfall => {
                let region = self.region(policy, open, now, rng)?;
                let members = || all().filter(|replica| replica.region == region);
                members().nth(self.turn.checked_rem(members().count())?)
            }
            Policy::LeastOutstanding => all().min_by_key(|replica| (replica.outstanding, rng.u32(..))),
            Policy::PeakEwma => {
                let cost = |replica: &ReplicaView| {
                    replica.ewma * replica.kept(now) * f64::from(replica.outstanding + 1)
                };
                rng.choose_multiple(all(), 2).into_iter().min_by(|a, b| cost(a).total_cmp(&cost(b)))
            }
            Policy::Prequal => {
                let mut pool = rng.choose_multiple(all(), 16);
                pool.sort_by_key(|replica| replica.calls);
                let hot = pool.get(pool.len() * 84 / 100)?.calls;
                pool.into_iter()
                    .filter(|replica| replica.calls <= hot)
                    .min_by_key(|replica| self.latency(replica, now))
            }
            Policy::Hash => {
                let key = session(request.traced).unwrap_or_else(|| request.at.as_nanos());
                all().max_by_key(|replica| mix(key ^ (replica.region << 8 | replica.index) as u64))
            }
            _ => None,
        }
    }

    fn region(&self, policy: Policy, open: SiteSet, now: Mono, rng: &mut Rng) -> Option<usize> {
        let all = || self.nearest.iter().copied().filter(|region| open.contains(site(*region)));
        let serving = |region: usize| {
            self.replicas[self.regions[region].members.clone()].iter().filter(|replica| !replica.is_out)
        };
        let percent = |region: &usize| {
            let calls: usize = serving(*region).map(|replica| replica.calls as usize).sum();
            (calls * 100).checked_div(serving(*region).count() * SLOTS).unwrap_or(usize::MAX)
        };
        let spill =
            |has_room: &dyn Fn(&usize) -> bool| all().find(has_room).or_else(|| all().min_by_key(percent));
        match policy {
            Policy::Nearest => all().find(|region| *region == self.edge),
            Policy::PlainWaterfall | Policy::Waterfall => spill(&|region| percent(region) < 80),
            Policy::SelectivePush => spill(&|region| !self.regions[*region].all_queue),
            Policy::ArgMin => all()
                .flat_map(serving)
                .min_by_key(|replica| self.latency(replica, now))
                .map(|replica| replica.region),
            Policy::Envoy => {
                let mut left = rng.f64();
                let level = all().find(|region| {
                    left -= 1.4 * serving(*region).count() as f64 / self.planet.replicas[*region] as f64;
                    left < 0.0
                });
                // With too little health in all levels together, Envoy panics and ignores health.
                level.or_else(|| rng.choice(all().collect::<Vec<_>>()))
            }
            _ => all().next(),
        }
    }

    fn latency(&self, replica: &ReplicaView, now: Mono) -> Duration {
        self.planet.rtt(self.edge, replica.region)
            + replica.free.since(now).max(self.planet.speed.slot_wait(replica.calls, 1))
    }
}

impl ReplicaView {
    fn kept(&self, now: Mono) -> f64 {
        (-now.since(self.sampled).as_secs_f64() / DECAY).exp()
    }
}
