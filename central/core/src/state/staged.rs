//! Changes of configuration that span several log entries.
//!
//! Parts are collected without any effect, so other entries pass between them. The commit applies all of them as one epoch.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wire::catalog::Change;

use super::{ApplyTime, ReplicatedState};
use crate::{CommandRejection, CommandReply, StagedChange, StateEffect};

/// Maximum number of concurrent uploads. One more evicts the oldest, whose commit is then rejected as a conflict. Every
/// new epoch drops all uploads.
const MAX_UPLOADS: usize = 2;

/// The parts of one change that have arrived, by index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StagedUpload {
    id: u64,
    parts: BTreeMap<u32, Arc<Vec<Change>>>,
}

impl ReplicatedState {
    pub(super) fn stage(
        &mut self,
        now: ApplyTime,
        staged: &StagedChange,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let epoch = self.epoch();
        let conflict = |base| CommandReply::Refused(CommandRejection::Conflict { base, now: epoch });
        match staged {
            StagedChange::Part { base, .. } if *base != epoch => conflict(*base),
            StagedChange::Part { upload, index, changes, .. } => {
                self.add_part(*upload, *index, changes);
                CommandReply::Done
            }
            StagedChange::Commit { upload, parts, change } => {
                let at = self.uploads.iter().position(|known| known.id == *upload);
                match at.map(|at| self.uploads.remove(at)) {
                    Some(upload) if upload.parts.keys().copied().eq(0..*parts) => {
                        let staged = upload.parts.into_values().flat_map(Arc::unwrap_or_clone);
                        self.change_catalog(now, staged, change, effects)
                    }
                    Some(_) | None => conflict(change.base),
                }
            }
        }
    }

    fn add_part(&mut self, id: u64, index: u32, changes: &Arc<Vec<Change>>) {
        if let Some(upload) = self.uploads.iter_mut().find(|known| known.id == id) {
            upload.parts.insert(index, Arc::clone(changes));
            return;
        }
        if self.uploads.len() >= MAX_UPLOADS {
            self.uploads.remove(0);
        }
        self.uploads.push(StagedUpload { id, parts: BTreeMap::from([(index, Arc::clone(changes))]) });
    }
}
