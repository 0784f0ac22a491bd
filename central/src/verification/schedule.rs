//! The leader's automatic verifications, and every node's gauges of the results.
//!
//! Due times follow from the replicated results, so a new leader continues the schedule. It repeats only a verification
//! whose result was not recorded.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Epoch, ModelName, Mono, WallMs};
use central_core::verification::VerificationRecords;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use wire::verification::CheckStatus;

use super::{Verifier, VerifyError};
use crate::api;

const TICK: Duration = Duration::from_millis(500);
/// Automatic verifications in progress at once.
const MAX_RUNNING: usize = 4;
/// The wait after no edge took a verification.
const REFUSED_WAIT: Duration = Duration::from_secs(5);
/// The wait after a verification that made calls and has no recorded result.
const INTERRUPTED_WAIT: Duration = Duration::from_secs(30);

/// The scheduled models, as of one epoch and one set of results.
#[derive(Debug, Default)]
struct Schedule {
    source: (Epoch, VerificationRecords),
    /// Earliest first.
    due: Vec<(WallMs, ModelName)>,
}

impl Verifier {
    /// Runs until it is dropped.
    pub(crate) async fn run_schedule(self) {
        let (mut schedule, mut running) = (Schedule::default(), FuturesUnordered::new());
        // Models in progress wait until `Mono::FAR`.
        let mut waiting: BTreeMap<ModelName, Mono> = BTreeMap::new();
        loop {
            tokio::select! {
                biased;
                Some((model, wait)) = running.next() => drop(waiting.insert(model, self.host.now() + wait)),
                () = self.host.sleep(TICK) => {}
            }
            self.refresh(&mut schedule);
            let (now, wall) = (self.host.now(), self.consensus.wall());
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

    /// Returns the model, and the time for which it must not be verified again.
    async fn verify_due(&self, model: ModelName) -> (ModelName, Duration) {
        // A new leader may not have applied the latest result, and a deposed one cannot record any.
        let is_current = self.consensus.read_index().await.is_ok();
        let due = self
            .consensus
            .read(|state| state.verifications().due(state.catalog().models.get(&model)?, state.catalog()));
        if !is_current || due.is_none_or(|due| due > self.consensus.wall()) {
            return (model, TICK);
        }
        let request = api::VerifyRequest { model: model.clone(), edge: None, max_cost: None };
        let wait = match Box::pin(self.verify(&request)).await {
            Ok(_recorded) => TICK,
            Err(error) => {
                tracing::warn!(%model, %error, "cannot verify a model");
                if matches!(error, VerifyError::Interrupted(_)) { INTERRUPTED_WAIT } else { REFUSED_WAIT }
            }
        };
        (model, wait)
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
