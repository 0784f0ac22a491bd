//! The leader's automatic verifications, and every node's gauges of the results.
//!
//! Due times follow from the replicated results, so a new leader continues the schedule. It repeats only a verification
//! whose result was not recorded.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Backoff, Epoch, ModelName, Mono, WallMs};
use central_api as api;
use central_core::verification::VerificationRecords;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use wire::verification::CheckStatus;

use super::{Verifier, VerifyError};

const TICK: Duration = Duration::from_millis(500);
/// Automatic verifications in progress at once.
const MAX_RUNNING: usize = 4;
/// The wait after no edge took a verification.
const REFUSED_WAIT: Duration = Duration::from_secs(5);
/// The wait after a verification that made calls and has no recorded result. Each one costs money, so the wait doubles
/// with each further one in a row.
const INTERRUPTED_WAIT: Backoff = Backoff { first: Duration::from_secs(30), cap: Duration::from_secs(3_600) };

/// The end of one automatic verification.
#[derive(Clone, Copy, Debug)]
enum RunEnd {
    /// The model is not due, or this node no longer leads.
    Skipped,
    Recorded,
    Refused,
    Interrupted,
}

/// The next wait of each model whose last verification was interrupted.
#[derive(Debug, Default)]
struct RetryWaits(BTreeMap<ModelName, Duration>);

impl RetryWaits {
    /// The time for which `model` must not be verified again.
    fn wait_after(&mut self, model: &ModelName, end: RunEnd) -> Duration {
        match end {
            RunEnd::Skipped => TICK,
            RunEnd::Refused => REFUSED_WAIT,
            RunEnd::Recorded => {
                self.0.remove(model);
                TICK
            }
            RunEnd::Interrupted => {
                let next = self.0.entry(model.clone()).or_insert(INTERRUPTED_WAIT.first);
                let wait = *next;
                *next = INTERRUPTED_WAIT.after(wait);
                wait
            }
        }
    }
}

/// The scheduled models, as of one epoch and one set of results.
#[derive(Debug, Default)]
struct Schedule {
    source: (Epoch, VerificationRecords),
    /// Earliest first.
    due: Vec<(WallMs, ModelName)>,
}

impl Verifier {
    /// Runs until it is dropped.
    pub async fn run_schedule(self) {
        let mut schedule = Schedule::default();
        let mut running = FuturesUnordered::new();
        // Models in progress wait until `Mono::FAR`.
        let mut waiting: BTreeMap<ModelName, Mono> = BTreeMap::new();
        let mut backoff = RetryWaits::default();
        loop {
            tokio::select! {
                biased;
                Some((model, end)) = running.next() => {
                    let wait = backoff.wait_after(&model, end);
                    waiting.insert(model, self.host.now() + wait);
                }
                () = self.host.sleep(TICK) => {}
            }
            self.refresh(&mut schedule);
            let now = self.host.now();
            let wall = self.consensus.wall();
            waiting.retain(|_model, until| *until > now);
            if !self.consensus.is_leader() {
                continue;
            }
            for (_due, model) in schedule.due.iter().take_while(|(due, _model)| *due <= wall) {
                if running.len() < MAX_RUNNING && !waiting.contains_key(model) {
                    waiting.insert(model.clone(), Mono::FAR);
                    running.push(self.verify_due(model.clone()));
                }
            }
        }
    }

    async fn verify_due(&self, model: ModelName) -> (ModelName, RunEnd) {
        // A new leader may not have applied the latest result, and a deposed one cannot record any.
        let is_current = self.consensus.read_index().await.is_ok();
        let due = self
            .consensus
            .read(|state| state.verifications().due(state.catalog().models.get(&model)?, state.catalog()));
        if !is_current || due.is_none_or(|due| due > self.consensus.wall()) {
            return (model, RunEnd::Skipped);
        }
        let request = api::VerifyRequest { model: model.clone(), edge: None, max_cost: None };
        let end = match Box::pin(self.verify(&request)).await {
            Ok(_recorded) => RunEnd::Recorded,
            Err(error) => {
                tracing::warn!(%model, %error, "cannot verify a model");
                if matches!(error, VerifyError::Interrupted(_)) {
                    RunEnd::Interrupted
                } else {
                    RunEnd::Refused
                }
            }
        };
        (model, end)
    }

    /// Computes the due times and the gauges again if the configuration or a result has changed.
    fn refresh(&self, schedule: &mut Schedule) {
        let (catalog, records) =
            self.consensus.read(|state| (state.shared_catalog(), state.verifications().clone()));
        if schedule.source.0 == catalog.epoch && schedule.source.1 == records {
            return;
        }
        schedule.due.clear();
        self.metrics.clear_models();
        for model in catalog.models.values() {
            schedule.due.extend(records.due(model, &catalog).map(|due| (due, model.name.clone())));
            if model.policy.verification.required {
                self.metrics.set_blocked(&model.name, model.policy.verification.blocks_traffic());
            }
            if let Some(record) = records.get(&model.name) {
                self.metrics.set_result(&model.name, record.last.status == CheckStatus::Pass, record.at);
            }
        }
        schedule.due.sort_unstable();
        schedule.source = (catalog.epoch, records);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_while_a_models_verifications_are_interrupted() {
        let mut backoff = RetryWaits::default();
        let mut wait = |model: &str, end| backoff.wait_after(&model.parse().unwrap(), end).as_secs();
        let waits = [RunEnd::Interrupted; 9].map(|end| wait("a", end));
        assert_eq!(waits, [30, 60, 120, 240, 480, 960, 1_920, 3_600, 3_600]);
        assert_eq!(wait("b", RunEnd::Interrupted), 30);
        assert_eq!([RunEnd::Refused, RunEnd::Interrupted].map(|end| wait("a", end)), [5, 3_600]);
        assert_eq!([RunEnd::Recorded, RunEnd::Interrupted].map(|end| wait("a", end)), [0, 30]);
    }
}
