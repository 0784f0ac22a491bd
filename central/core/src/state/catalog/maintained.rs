//! Publishes cache purges and tool approvals, each as an epoch.

use wire::catalog::Catalog;

use super::ChangeAuthor;
use crate::cache_purge::CachePurge;
use crate::state::{ApplyTime, ReplicatedState};
use crate::tool_approvals::ApprovalChange;
use crate::{CommandRejection, CommandReply, StateEffect};

impl ReplicatedState {
    pub(in crate::state) fn purge_cache(
        &mut self,
        now: ApplyTime,
        purge: &CachePurge,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let author =
            ChangeAuthor { by: purge.by.clone(), note: format!("purge the cache of {}", purge.scope) };
        self.publish_edit(now, |next| purge.scope.apply(next), author, effects)
    }

    pub(in crate::state) fn change_approvals(
        &mut self,
        now: ApplyTime,
        change: &ApprovalChange,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let author = ChangeAuthor { by: change.by.clone(), note: change.note() };
        self.publish_edit(now, |next| change.apply(next), author, effects)
    }

    fn publish_edit(
        &mut self,
        now: ApplyTime,
        edit: impl FnOnce(&mut Catalog) -> Result<(), String>,
        author: ChangeAuthor,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if self.catalog_stamp == now.stamp {
            return self.shared_entry_conflict();
        }
        let mut next = Catalog::clone(&self.catalog);
        match edit(&mut next) {
            Ok(()) => self.publish(now, self.candidate(next), author, effects),
            Err(why) => CommandReply::Refused(CommandRejection::Invalid(vec![why])),
        }
    }
}
