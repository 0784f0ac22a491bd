//! The recent reports of every edge, for the live view. Unlike the planner's observations, they outlast an edge's silence.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name};
use wire::catalog::policy::discovery::DiscoveredReplicas;
use wire::regions::EdgeObservations;
use wire::traffic::TrafficReport;

use super::outcomes::RecentOutcomes;

/// An edge reports each second, and counts as silent after this long.
const SILENCE: Duration = Duration::from_secs(2);
/// Traffic reports kept per edge. They cover the longest window, ten seconds.
const KEPT_REPORTS: usize = 12;

/// The reports of all edges. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct EdgeReports {
    edges: BTreeMap<Name, Arc<RecentReports>>,
    pub outcomes: RecentOutcomes,
}

/// The reports of one edge.
#[derive(Debug)]
pub struct RecentReports {
    /// When `latest` arrived.
    pub at: Mono,
    /// Without its traffic.
    pub latest: EdgeObservations,
    /// With their times of arrival, oldest first.
    pub traffic: VecDeque<(Mono, Arc<TrafficReport>)>,
}

impl EdgeReports {
    /// Stores a report, and takes its traffic and outcomes out of it.
    pub fn record(&mut self, edge: &Name, report: &mut EdgeObservations, now: Mono) {
        if let Some(targets) = &mut report.targets {
            for (subject, counts) in std::mem::take(&mut targets.outcomes) {
                self.outcomes.record(edge, subject, &counts, now);
            }
        }
        let mut traffic = self.edges.get(edge).map(|known| known.traffic.clone()).unwrap_or_default();
        traffic.extend(report.traffic.take().map(|taken| (now, Arc::new(taken))));
        if traffic.len() > KEPT_REPORTS {
            traffic.pop_front();
        }
        self.edges.insert(edge.clone(), Arc::new(RecentReports { at: now, latest: report.clone(), traffic }));
    }

    pub fn get(&self, edge: &Name) -> Option<&RecentReports> {
        self.edges.get(edge).map(Arc::as_ref)
    }

    /// The replicas that the edges that are not silent have found in DNS.
    pub fn discovered(&self, now: Mono) -> impl Iterator<Item = &DiscoveredReplicas> {
        self.edges
            .values()
            .filter(move |reports| reports.is_current(now))
            .flat_map(|reports| reports.latest.discovered.iter())
    }

    /// The number of edges that are not silent.
    pub fn reporting(&self, now: Mono) -> usize {
        self.edges.values().filter(|reports| reports.is_current(now)).count()
    }

    /// Removes the silent edges that no longer belong to the mesh.
    pub fn prune(&mut self, is_running: impl Fn(&Name) -> bool, now: Mono) {
        self.outcomes.prune(now);
        self.edges.retain(|edge, reports| reports.is_current(now) || is_running(edge));
    }
}

impl RecentReports {
    /// Whether the edge is not silent.
    pub fn is_current(&self, now: Mono) -> bool {
        now < self.at + SILENCE
    }
}
