//! Renames the region of a mesh that has one edge.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::RegionName;

use super::ChangeAuthor;
use crate::catalog::rename::RegionRename;
use crate::state::{ApplyTime, ReplicatedState};
use crate::{CommandRejection, CommandReply, StateEffect};

/// Maximum number of former names. Each is a condition in queries of usage.
const MAX_FORMER_NAMES: usize = 16;

impl ReplicatedState {
    /// The present name for each former name of a region. A former name ends when an edge registers with it.
    pub const fn renamed_regions(&self) -> &BTreeMap<RegionName, RegionName> {
        &self.renamed_regions
    }

    /// Also rewrites the retained epochs, so that no rollback restores the old name.
    pub(in crate::state) fn rename_region(
        &mut self,
        now: ApplyTime,
        (rename, by): &(RegionRename, String),
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let RegionRename { from, to } = rename;
        if from == to || self.renamed_regions().get(from) == Some(to) {
            return CommandReply::Unchanged(self.epoch());
        }
        if self.catalog_stamp == now.stamp {
            return self.shared_entry_conflict();
        }
        let next = self.candidate(rename.applied_to(&self.catalog));
        let mut faults = self.validate(&next.catalog, &[]);
        faults.extend(self.rename_obstacle(rename));
        if !faults.is_empty() {
            return CommandReply::Refused(CommandRejection::Invalid(faults));
        }
        let former = &mut self.renamed_regions;
        former.remove(to);
        former.values_mut().for_each(|name| rename.rewrite_name(name));
        former.insert(from.clone(), to.clone());
        self.registry.edges.values_mut().for_each(|edge| rename.rewrite_name(&mut edge.region));
        self.nodes_changed(now, effects);
        Arc::make_mut(&mut self.regions).rename(rename, now.stamp);
        let author = ChangeAuthor { by: by.clone(), note: format!("rename region {from} to {to}") };
        let published = self.publish(now, next, author, effects);
        self.history.rename_region(rename);
        if matches!(published, CommandReply::Changed(_)) { published } else { CommandReply::Done }
    }

    fn rename_obstacle(&self, RegionRename { from, to }: &RegionRename) -> Option<String> {
        let edges: Vec<_> = self.registry.edges.values().filter(|edge| !edge.left).collect();
        let former = self.renamed_regions();
        if edges.len() > 1 || self.registry.members.len() > 1 {
            Some(format!("only a mesh of one machine can rename its region; add {to}, then remove {from}"))
        } else if edges.iter().any(|edge| edge.region != *from) {
            Some(format!("the mesh's edge is not in region {from}; see `portolan regions list`"))
        } else if former.len() >= MAX_FORMER_NAMES && !former.contains_key(to) {
            Some(format!("a region can have {MAX_FORMER_NAMES} former names; choose one of those"))
        } else {
            None
        }
    }
}
