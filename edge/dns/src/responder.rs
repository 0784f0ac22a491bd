//! One query answered from what is in force now, and counted.

use std::sync::Arc;

use prometheus_client::metrics::counter::Counter;
use telemetry::metrics::GeoMetrics;
use zone::{Asker, Outcome, Zone};

use crate::{Board, Places};

/// What all sockets share.
#[derive(Debug)]
pub(crate) struct Responder {
    zone: Zone,
    places: Places,
    board: Arc<Board>,
    outcomes: [Counter; Outcome::WORDS.len()],
    pub(crate) limited: Counter,
}

impl Responder {
    pub(crate) fn new(zone: Zone, places: Places, board: Arc<Board>, metrics: &GeoMetrics) -> Self {
        let outcomes = Outcome::WORDS.map(|outcome| metrics.queries(outcome));
        Self { zone, places, board, outcomes, limited: metrics.limited.clone() }
    }

    /// The answer, written over `out`, if there is to be one.
    pub(crate) fn answer<'o>(&self, query: &[u8], asker: Asker, out: &'o mut Vec<u8>) -> Option<&'o [u8]> {
        let outcome =
            self.zone.answer(query, asker, &self.places.0.load().chart, &self.board.standings.load(), out);
        self.count(outcome);
        (outcome != Outcome::Dropped).then_some(out)
    }

    pub(crate) fn count(&self, outcome: Outcome) {
        if let Some(counter) = self.outcomes.get(outcome as usize) {
            counter.inc();
        }
    }
}
