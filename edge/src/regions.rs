//! What this edge knows of regions, and how that steers calls (`docs/regions.md`). The deciding is the package `steering`'s.
//!
//! Calls read the [`Chart`] and ask it for a site (`pick`), then tell how it went (`in_flight`, `billing`). One task (`ticker`) renews the chart from
//! what other edges signal (`neighbours`) and what central pushes (`plan`). Without any of these a call goes to the nearest
//! place that has its model. Residency is not decided here: only paths within it are ever offered.

mod billing;
mod in_flight;
mod neighbours;
mod pick;
mod plan;
pub(crate) mod reachability;
mod routers;
mod ticker;

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use base::{Name, RegionName};
use runtime::{Host, Lock};
use telemetry::metrics::SteeringMetrics;
use tokio::sync::watch;
use wire::regions::{Digest, Fleet};

use crate::rng::Dice;
use billing::Audit;
pub(crate) use in_flight::Flight;
use neighbours::Neighbours;
pub(crate) use pick::{Course, Leg};
use plan::Guidance;
use routers::Chart;
pub(crate) use ticker::{LocalEdge, start};

#[derive(Debug)]
pub(crate) struct Regions {
    host: Host,
    home: RegionName,
    dice: Dice,
    chart: ArcSwap<Chart>,
    audit: Lock<Audit>,
    /// Edges and central nodes to which no link works both ways.
    silent: watch::Sender<Arc<BTreeSet<Name>>>,
    pub(crate) neighbours: Lock<Neighbours>,
    /// Central's last word.
    pub(crate) guidance: watch::Sender<Guidance>,
    /// This edge's last word to central.
    pub(crate) digest: watch::Sender<Arc<Digest>>,
    /// What its driver runs, if it has one.
    pub(crate) fleet: Lock<Option<Fleet>>,
    pub(crate) metrics: SteeringMetrics,
}

impl Regions {
    pub(crate) fn new(host: &Host, home: RegionName, metrics: SteeringMetrics) -> Self {
        Self {
            host: host.clone(),
            home,
            dice: Dice::new(host),
            chart: ArcSwap::default(),
            audit: Lock::default(),
            silent: watch::Sender::default(),
            neighbours: Lock::default(),
            guidance: watch::Sender::default(),
            digest: watch::Sender::default(),
            fleet: Lock::default(),
            metrics,
        }
    }

    /// Tells which nodes are silent.
    pub(crate) fn silences(&self) -> watch::Receiver<Arc<BTreeSet<Name>>> {
        self.silent.subscribe()
    }

    /// Whether more than half of the other regions, and at least two, are silent, and central too: the fault is then likely this edge's own.
    pub(crate) fn suspects_itself(&self) -> bool {
        let (silent, others) = (
            self.digest.borrow().silent.len(),
            self.chart.load().notice.legend.regions().count().saturating_sub(1),
        );
        silent >= 2 && silent * 2 > others && !self.guidance.borrow().is_current(self.host.now())
    }

    /// Regions that callers are to be sent away from. A verdict counts only while central could take it back.
    pub(crate) fn ruled_out(&self) -> BTreeSet<RegionName> {
        let (guidance, now) = (self.guidance.borrow(), self.host.now());
        let is_out = |site| {
            guidance.schedule.is_ordered_away(site, now)
                || (guidance.is_current(now) && guidance.schedule.table().down.contains(site))
        };
        guidance
            .notice
            .legend
            .regions()
            .filter(|(_, site)| is_out(*site))
            .map(|(region, _)| region.clone())
            .collect()
    }
}
