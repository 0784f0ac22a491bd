//! An operator who starts a canary rollout, follows it through any central node, and aborts it after its promotion.

use std::time::Duration;

use central::api::RolloutStatus;
use central_core::rollouts::RolloutPhase;
use http::Method;
use runtime::StopToken;

use super::ConfigOperator;
use crate::history::{ObservedRollout, RolloutRead};
use crate::scenario::RolloutPlan;

const READ_INTERVAL: Duration = Duration::from_millis(200);
/// A request to a node that is cut off is given up after this long.
const PATIENCE: Duration = Duration::from_secs(1);
/// The time for which a promoted canary serves before the operator aborts it.
const PROMOTED_FOR: Duration = Duration::from_secs(2);

impl ConfigOperator {
    /// Runs one rollout until `stop`.
    pub fn start_rollout(&self, plan: RolloutPlan, stop: StopToken) {
        let baseline = plan.start.baseline.to_string();
        let canary = plan.start.canary.to_string();
        let index = self.recorder.write(|history| {
            history.rollouts.push(ObservedRollout {
                baseline,
                canary,
                reaches: plan.reaches,
                reads: Vec::new(),
            });
            history.rollouts.len() - 1
        });
        let this = self.clone();
        drop(
            self.operator
                .host()
                .spawn("rollout", async move { this.follow_rollout(&plan, index, &stop).await }),
        );
    }

    async fn follow_rollout(&self, plan: &RolloutPlan, index: usize, stop: &StopToken) {
        let host = self.operator.host();
        let path = format!("/v1/rollouts/{}", plan.start.name);
        let mut is_started = false;
        let mut promoted_at = None;
        let mut is_aborted = false;
        for turn in (0..).take_while(|_| !stop.is_requested()) {
            let abort_path = format!("{path}/abort");
            let is_abort_due = !is_aborted && promoted_at.is_some_and(|at| host.now() >= at + PROMOTED_FOR);
            // A start whose answer was lost shows in the next read.
            let (method, path) = match (is_started, is_abort_due) {
                (false, _) if turn % 2 == 0 => (Method::POST, "/v1/rollouts"),
                (true, true) => (Method::POST, abort_path.as_str()),
                (false, _) | (true, false) => (Method::GET, path.as_str()),
            };
            let node = self.centrals.at(turn);
            let asking = self.operator.ask::<RolloutStatus>(&node, method, path, &plan.start);
            if let Ok(Ok(RolloutStatus { phase, epoch, .. })) = host.timeout(PATIENCE, asking).await {
                (is_started, is_aborted) = (true, phase == RolloutPhase::Aborted);
                promoted_at = promoted_at.or_else(|| (phase == RolloutPhase::Promoted).then(|| host.now()));
                let read = RolloutRead { at: self.recorder.now(), phase, epoch: epoch.0 };
                self.recorder
                    .write(|history| history.rollouts.get_mut(index).map(|rollout| rollout.reads.push(read)));
            }
            host.sleep(READ_INTERVAL).await;
        }
    }
}
