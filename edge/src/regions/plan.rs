//! Central's plan at this edge: heard from every central node, of which the newest counts, and kept on disk for a start without any.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, WallMs};
use mesh::{Connection, Links, MeshError, Receiver, Sender};
use steering::Schedule;
use wire::control::Opening;
use wire::frame::Kind;
use wire::regions::{Bulletin, Notice, Table, Update};

use super::Regions;
use crate::control::persist;

/// Between two looks for a link.
const PAUSE: Duration = Duration::from_millis(250);
/// Three of central's confirmations.
const CURRENT: Duration = Duration::from_secs(15);

#[derive(Clone, Debug, Default)]
pub(crate) struct Guidance {
    pub(super) schedule: Schedule,
    pub(crate) notice: Arc<Notice>,
    confirmed: Option<Mono>,
}

impl Guidance {
    /// Whether a majority of central has lately stood by it.
    pub(crate) fn is_current(&self, now: Mono) -> bool {
        self.confirmed.is_some_and(|at| now < at + CURRENT)
    }
}

impl Regions {
    /// Tells a central node what this edge sees, and hears its plan, whenever a link stands.
    pub(super) async fn consult(self: Arc<Self>, central: Name, links: Links) {
        loop {
            if let Some(link) = links.live(&central)
                && let Err(error) = self.exchange(&link).await
            {
                tracing::debug!(%central, %error, "no plan comes of a central node");
            }
            self.host.sleep(PAUSE).await;
        }
    }

    async fn exchange(&self, link: &Connection) -> Result<(), MeshError> {
        let (sender, receiver) = link.open(Opening::Regions).await?;
        tokio::select! {
            biased;
            ended = self.hear(receiver) => ended,
            ended = self.tell(sender) => ended,
        }
    }

    async fn tell(&self, mut sender: Sender) -> Result<(), MeshError> {
        sender.set_priority(1);
        let mut digests = self.digest.subscribe();
        while digests.changed().await.is_ok() {
            let digest = Arc::clone(&digests.borrow_and_update());
            sender.send(Kind::RPC_REQUEST, &*digest).await?;
        }
        Ok(())
    }

    async fn hear(&self, mut receiver: Receiver) -> Result<(), MeshError> {
        let (mut table, mut notice) = (Table::default(), Arc::default());
        loop {
            let bulletin: Bulletin = receiver.expect(Kind::RPC_REPLY).await?;
            notice = bulletin.notice.map_or(notice, Arc::new);
            match bulletin.update {
                Update::Whole(whole) => table = whole,
                Update::Delta(delta) => table = table.with(delta).ok_or(MeshError::Reset)?,
                Update::Current => {}
            }
            self.install(&table, &notice, Duration::from_millis(bulletin.age_ms), true);
        }
    }

    fn install(&self, table: &Table, notice: &Arc<Notice>, age: Duration, is_confirmed: bool) {
        let now = self.host.now();
        self.guidance.send_if_modified(|guidance| {
            let is_new = guidance.schedule.install(table.clone(), age, now);
            if is_new {
                guidance.notice = Arc::clone(notice);
            }
            if is_confirmed {
                guidance.schedule.confirm(table.stamp, now);
                guidance.confirmed = Some(now);
            }
            is_new
        });
    }

    /// Puts the plan on disk in force, if there is a good one.
    pub(super) async fn restore(&self, path: &Path) {
        let Ok(bytes) = self.host.disk().read(path).await else { return };
        match persist::parse::<(Table, Arc<Notice>, WallMs)>(&bytes) {
            Some((table, notice, made)) => self.install(&table, &notice, self.host.wall().since(made), false),
            None => tracing::warn!(path = %path.display(), "the last plan is damaged; waiting for central"),
        }
    }

    /// Writes each new plan down, with when it was made by this machine's clock.
    pub(super) async fn save(self: Arc<Self>, path: PathBuf) {
        let mut news = self.guidance.subscribe();
        while news.changed().await.is_ok() {
            let Guidance { schedule, notice, .. } = news.borrow_and_update().clone();
            let age = u64::try_from(schedule.age(self.host.now()).as_millis()).unwrap_or(u64::MAX);
            let made = WallMs::from_millis(self.host.wall().as_millis().saturating_sub(age));
            if let Err(error) = persist::store(&self.host, &path, &(schedule.table(), notice, made)).await {
                tracing::warn!(%error, path = %path.display(), "cannot write the plan down");
            }
        }
    }
}
