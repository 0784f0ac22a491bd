//! Receives central's routing plan. Every central node sends it and the newest wins. It is saved on disk for a start
//! without central.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, WallMs};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError, PeerLinks};
use runtime::StopToken;
use steering::PlanState;
use wire::control::StreamPurpose;
use wire::frame::FrameKind;
use wire::regions::{PlanMetadata, PlanUpdate, TableUpdate, TrafficTable};

use super::RegionSteering;
use crate::control::persist;

const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);
/// Three of central's confirmation intervals.
const CONFIRMATION_TTL: Duration = Duration::from_secs(15);

/// The latest plan from central, and when it was last confirmed.
#[derive(Clone, Debug, Default)]
pub struct CurrentPlan {
    pub(super) schedule: PlanState,
    pub notice: Arc<PlanMetadata>,
    confirmed: Option<Mono>,
}

impl CurrentPlan {
    /// Whether a majority of central has confirmed the plan recently.
    pub fn is_current(&self, now: Mono) -> bool {
        self.confirmed.is_some_and(|at| now < at + CONFIRMATION_TTL)
    }
}

impl RegionSteering {
    /// Sends a central node this edge's digests and receives its plan, whenever the link is connected.
    pub(super) async fn subscribe_to_plan(self: Arc<Self>, central: Name, links: PeerLinks) {
        loop {
            if let Some(link) = links.live(&central)
                && let Err(error) = self.exchange(&link).await
            {
                tracing::debug!(%central, %error, "the plan stream from a central node ended");
            }
            self.host.sleep(RECONNECT_INTERVAL).await;
        }
    }

    async fn exchange(&self, link: &MeshConnection) -> Result<(), MeshError> {
        let (sender, receiver) = link.open(StreamPurpose::Regions).await?;
        tokio::select! {
            biased;
            ended = self.receive_plans(receiver) => ended,
            ended = self.send_digests(sender) => ended,
        }
    }

    async fn send_digests(&self, mut sender: FrameSender) -> Result<(), MeshError> {
        sender.set_priority(1);
        let mut digests = self.digest.subscribe();
        while digests.changed().await.is_ok() {
            let digest = Arc::clone(&digests.borrow_and_update());
            sender.send(FrameKind::RPC_REQUEST, &*digest).await?;
        }
        Ok(())
    }

    async fn receive_plans(&self, mut receiver: FrameReceiver) -> Result<(), MeshError> {
        let mut table = TrafficTable::default();
        let mut notice = Arc::default();
        loop {
            let update: PlanUpdate = receiver.expect(FrameKind::RPC_REPLY).await?;
            notice = update.metadata.map_or(notice, Arc::new);
            match update.update {
                TableUpdate::Full(whole) => table = whole,
                TableUpdate::Delta(delta) => table = table.apply_delta(delta).ok_or(MeshError::Reset)?,
                TableUpdate::Current => {}
            }
            self.install(&table, &notice, Duration::from_millis(update.age_ms), true);
        }
    }

    pub fn install(
        &self,
        table: &TrafficTable,
        notice: &Arc<PlanMetadata>,
        age: Duration,
        is_confirmed: bool,
    ) {
        let now = self.host.now();
        self.plan.send_if_modified(|plan| {
            // The servers' contexts and the models' starts change without a new table.
            let is_new = plan.schedule.install(table.clone(), age, now)
                || (table.stamp == plan.schedule.table().stamp
                    && (notice.contexts != plan.notice.contexts || notice.starts != plan.notice.starts));
            if is_new {
                plan.notice = Arc::clone(notice);
            }
            if is_confirmed {
                plan.schedule.confirm(table.stamp, now);
                plan.confirmed = Some(now);
            }
            is_new
        });
    }

    /// Whether the plan in force lets this edge choose among the model's regions.
    pub fn has_router(&self, model: &str) -> bool {
        self.routers.load().pools.contains_key(model)
    }

    /// Installs the plan on disk, if there is a valid one.
    pub(super) async fn restore(&self, path: &Path) {
        let Ok(bytes) = self.host.disk().read(path).await else { return };
        match persist::parse::<(TrafficTable, Arc<PlanMetadata>, WallMs)>(&bytes) {
            Some((table, notice, created_at)) => {
                self.install(&table, &notice, self.host.system_wall().since(created_at), false);
            }
            None => tracing::warn!(path = %path.display(), "the last plan is damaged; waiting for central"),
        }
    }

    /// Saves each new plan.
    pub(super) fn start_saving(self: &Arc<Self>, path: &Path, stop: &StopToken) {
        let (regions, file, mut updates) = (Arc::clone(self), path.to_owned(), self.plan.subscribe());
        // The writer holds the sender, so the channel stays open.
        let changed = async move || updates.changed().await.unwrap_or_default();
        let save = async move || regions.save(&file).await;
        drop(self.host.spawn("plan-file", runtime::keep_saved(&self.host, path, stop, changed, save)));
    }

    /// Saves the plan with its creation time on this machine's clock.
    async fn save(&self, path: &Path) -> std::io::Result<()> {
        let CurrentPlan { schedule, notice, .. } = self.plan.borrow().clone();
        let age = u64::try_from(schedule.age(self.host.now()).as_millis()).unwrap_or(u64::MAX);
        let created_at = WallMs::from_millis(self.host.system_wall().as_millis().saturating_sub(age));
        persist::store(&self.host, path, &(schedule.table(), notice, created_at)).await
    }
}
