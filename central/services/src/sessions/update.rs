//! Sends a configuration, or the changes to it, to one edge.
//!
//! An update only refers to shared data. The session's writer encodes it, in parts of bounded size, so a large one delays
//! no other edge.

use std::sync::Arc;

use base::{Epoch, Stamp};
use mesh::FrameSender;
use wire::catalog::{Catalog, CatalogObject, Change, ObjectId, take_part};
use wire::control::{CatalogPart, ToEdge};
use wire::frame::FrameKind;

/// Size of a part in bytes. An edge ends its session after 800 ms without a message, so a link of 1 Mbit/s must carry one in
/// that time.
const PART_BYTES: usize = 64 * 1024;

/// A configuration update for an edge.
#[derive(Clone, Debug)]
pub(super) enum ConfigUpdate {
    /// The whole configuration.
    Whole(Arc<Catalog>, Stamp),
    /// The changes since the edge's epoch.
    Delta(ConfigDelta),
}

/// The changes between two stamps.
#[derive(Clone, Debug)]
pub(super) struct ConfigDelta {
    pub(super) stamp: Stamp,
    pub(super) from: Epoch,
    pub(super) epoch: Epoch,
    /// The changes, epoch by epoch.
    pub(super) steps: Vec<Arc<Vec<Change>>>,
    /// The objects that changed outside epochs. Their versions in `result` are sent after `steps`.
    pub(super) minted: Vec<Arc<Vec<ObjectId>>>,
    /// The configuration that has the objects of `minted`.
    pub(super) result: Arc<Catalog>,
}

impl ConfigDelta {
    fn changes(&self) -> impl Iterator<Item = Change> + Send {
        let of_epochs = self.steps.iter().flat_map(|step| step.iter());
        let of_epochs = of_epochs.filter(|change| !matches!(change, Change::SetOwner(_))).cloned();
        let current =
            |id: &ObjectId| self.result.object(id).map_or_else(|| Change::Remove(id.clone()), Change::Put);
        of_epochs.chain(self.minted.iter().flat_map(|ids| ids.iter()).map(current))
    }
}

impl ConfigUpdate {
    /// The stamp and epoch that the edge has after this update.
    pub(super) fn version(&self) -> (Stamp, Epoch) {
        match self {
            Self::Whole(catalog, stamp) => (*stamp, catalog.epoch),
            Self::Delta(delta) => (delta.stamp, delta.epoch),
        }
    }

    /// Writes the update to an edge's session.
    ///
    /// # Errors
    /// The reason why the session must end.
    pub(super) async fn send(self, sender: &mut FrameSender) -> Result<(), String> {
        for message in self.messages() {
            sender.send(FrameKind::TO_EDGE, &message).await.map_err(|error| error.to_string())?;
            if matches!(message, ToEdge::Part(_)) {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// The parts, then the message that concludes them.
    fn messages(&self) -> impl Iterator<Item = ToEdge> + Send {
        let mut changes = self.changes().peekable();
        let mut is_concluded = false;
        std::iter::from_fn(move || {
            if is_concluded {
                return None;
            }
            let part = take_part(&mut changes, PART_BYTES);
            is_concluded = changes.peek().is_none();
            Some(if is_concluded {
                self.final_message(part)
            } else {
                ToEdge::Part(CatalogPart { is_snapshot: matches!(self, Self::Whole(..)), changes: part })
            })
        })
    }

    fn changes(&self) -> Box<dyn Iterator<Item = Change> + Send + '_> {
        let is_for_edges = |change: &Change| {
            !matches!(
                change,
                Change::Put(CatalogObject::Integration(_)) | Change::Remove(ObjectId::Integration(_))
            )
        };
        match self {
            Self::Whole(catalog, _stamp) => Box::new(catalog.objects().map(Change::Put).filter(is_for_edges)),
            Self::Delta(delta) => Box::new(delta.changes().filter(is_for_edges)),
        }
    }

    fn final_message(&self, changes: Vec<Change>) -> ToEdge {
        let (stamp, epoch) = self.version();
        let object = |change| match change {
            Change::Put(object) => Some(object),
            Change::Remove(_) | Change::SetOwner(_) => None,
        };
        match self {
            Self::Whole(..) => {
                ToEdge::Snapshot { stamp, epoch, objects: changes.into_iter().filter_map(object).collect() }
            }
            Self::Delta(delta) => ToEdge::Delta { stamp, from: delta.from, epoch, changes },
        }
    }
}
