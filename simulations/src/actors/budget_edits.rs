//! An operator who keeps editing the window, time zone and scope of the strict tenant's budget, but not its limit.

use std::time::Duration;

use central::api::ChangeResponse;
use http::Method;
use runtime::StopToken;
use serde_json::json;

use super::ConfigOperator;

/// A request to a node that is cut off is given up after this long.
const PATIENCE: Duration = Duration::from_secs(2);

/// Each gives the budget another ID; the last returns to the first ID. No window ends during a run.
const EDITS: [&[&str]; 5] = [
    &["window=month", "time_zone=Europe/Berlin"],
    &["window=month", "time_zone=America/New_York"],
    &["window=week", "app=web"],
    &["window=day", "time_zone=Asia/Tokyo"],
    &["window=total", "time_zone=null", "app=null"],
];

impl ConfigOperator {
    /// Makes one edit after each `pause`, until `stop`.
    pub fn start_editing_budget(&self, pause: Duration, stop: StopToken) {
        let this = self.clone();
        drop(self.operator.host().spawn("budget-edits", async move {
            let host = this.operator.host();
            for (turn, fields) in (0..).zip(EDITS.iter().cycle()).take_while(|_| !stop.is_requested()) {
                let node = this.centrals.at(turn);
                let edit = json!({"kind": "budget", "names": ["all"], "fields": fields});
                let asking = this.operator.ask::<ChangeResponse>(&node, Method::POST, "/v1/set", &edit);
                let outcome = host.timeout(PATIENCE, asking).await;
                tracing::info!(?fields, ?outcome, "edited the budget");
                host.sleep(pause).await;
            }
        }));
    }
}
