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
mod outcomes;
mod pick;
mod plan;
pub mod reachability;
mod reasons;
mod registrations;
mod reporting;
mod routers;
mod siblings;
pub mod silence;
mod ticker;
mod traffic;

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use base::{Name, RegionName};
use edge_front::rng::Rng;
use egress::SharedPrefixes;
use runtime::{Host, Lock};
use telemetry::metrics::SteeringMetrics;
use tokio::sync::watch;
use wire::catalog::policy::discovery::DiscoveredReplicas;
use wire::prompt::PrefixNote;
use wire::regions::{EdgeObservations, Fleet};

use billing::OverbillingAudit;
pub use in_flight::InFlightGuard;
use neighbours::Neighbours;
pub use pick::{PlannedAttempt, SteeringContext};
use plan::CurrentPlan;
use routers::Routers;
pub use ticker::{LocalEdge, dns_coordinates, start};
pub use traffic::RequestEnd;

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
    /// The same for calls whose only target is a hosted model. It affects no routing.
    pub sole_silences: silence::TargetSilences,
    /// Outcomes of requests and attempts, for the report to central.
    pub outcomes: Lock<outcomes::OutcomeCounter>,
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
    pub registrations: registrations::Registrations,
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
            silences: silence::TargetSilences::new(host, true),
            sole_silences: silence::TargetSilences::new(host, false),
            outcomes: Lock::default(),
            neighbours: Lock::default(),
            readiness: Lock::default(),
            cold_starts: cold_starts::ColdStarts::new(plan.subscribe()),
            plan,
            digest: watch::Sender::default(),
            fleet: Lock::default(),
            discovered: Lock::default(),
            bucket: Lock::default(),
            registrations: registrations::Registrations::default(),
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
