//! Answers one query from the current zone, GeoIP data and edge health, and counts the outcome.

use std::sync::Arc;

use prometheus_client::metrics::counter::Counter;
use telemetry::metrics::GeoMetrics;
use zone::{QueryOutcome, QuerySource};

use crate::{GeoLocator, HealthBoard, LiveZone};

/// Query handler shared by all sockets.
#[derive(Debug)]
pub(crate) struct DnsResponder {
    zone: LiveZone,
    locator: GeoLocator,
    board: Arc<HealthBoard>,
    outcomes: [Counter; QueryOutcome::LABELS.len()],
    pub(crate) limited: Counter,
}

impl DnsResponder {
    pub(crate) fn new(
        zone: LiveZone,
        locator: GeoLocator,
        board: Arc<HealthBoard>,
        metrics: &GeoMetrics,
    ) -> Self {
        let outcomes = QueryOutcome::LABELS.map(|outcome| metrics.queries(outcome));
        Self { zone, locator, board, outcomes, limited: metrics.limited.clone() }
    }

    /// Writes the response into `out`. Returns `None` if the query is dropped.
    pub(crate) fn answer<'o>(
        &self,
        query: &[u8],
        source: QuerySource,
        out: &'o mut Vec<u8>,
    ) -> Option<&'o [u8]> {
        let outcome = self.zone.current.load().answer(
            query,
            source,
            &self.locator.0.load().proximity,
            &self.board.statuses.load(),
            out,
        );
        self.count(outcome);
        (outcome != QueryOutcome::Dropped).then_some(out)
    }

    pub(crate) fn count(&self, outcome: QueryOutcome) {
        if let Some(counter) = self.outcomes.get(outcome as usize) {
            counter.inc();
        }
    }
}
