//! Commands of canary rollouts. A rollout's record and its form in the catalog change in one step.

use std::sync::Arc;

use base::{Epoch, Name};
use wire::catalog::Catalog;
use wire::catalog::rollout::FULL_SHARE;
use wire::rollout::RolloutReport;

use super::catalog::ChangeAuthor;
use super::{ApplyTime, ReplicatedState};
use crate::rollouts::{
    MAX_ENDED, MAX_LIVE, RolloutChange, RolloutCommand, RolloutPhase, RolloutRecord, RolloutRecords,
    RolloutSpec, catalog, percent,
};
use crate::{CommandRejection, CommandReply, StateEffect};

impl ReplicatedState {
    /// The rollouts that are live or have ended recently.
    pub const fn rollouts(&self) -> &RolloutRecords {
        &self.rollouts
    }

    /// The seeds of the live rollouts that were started or promoted after epoch `to`.
    pub fn rollouts_undone_by_rollback(&self, to: Epoch) -> Vec<u64> {
        let undone = self.rollouts.values().filter(|record| record.phase.is_live() && record.decided > to);
        undone.map(|record| record.spec.seed).collect()
    }

    pub(super) fn change_rollouts(
        &mut self,
        now: ApplyTime,
        command: &RolloutCommand,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let next = match command {
            RolloutCommand::Report { edge, boot, reports } => {
                return self.add_rollout_reports(edge, *boot, reports);
            }
            RolloutCommand::Start { spec, by } => self.started_rollout(now, spec, by),
            RolloutCommand::Change(change) => self.changed_rollout(now, change),
        };
        match next {
            Err(why) => CommandReply::Refused(CommandRejection::InvalidSteering(why)),
            Ok(None) => CommandReply::Unchanged(self.epoch()),
            // An attached edge takes only one change per stamp.
            Ok(Some(_)) if self.catalog_stamp == now.stamp => {
                CommandReply::Refused(CommandRejection::Conflict { base: self.epoch(), now: self.epoch() })
            }
            Ok(Some(record)) => self.publish_rollout(now, record, effects),
        }
    }

    /// The record of a new rollout; `None` if it has begun already.
    fn started_rollout(
        &self,
        now: ApplyTime,
        spec: &RolloutSpec,
        by: &str,
    ) -> Result<Option<RolloutRecord>, String> {
        match self.rollouts.get(&spec.name) {
            Some(known) if known.spec.seed == spec.seed => return Ok(None),
            Some(known) => {
                let name = &spec.name;
                let phase = known.phase.as_str();
                return Err(format!("name: rollout {name} exists and is {phase}; choose another name"));
            }
            None => {}
        }
        if self.rollouts.values().filter(|record| record.phase.is_live()).count() >= MAX_LIVE {
            return Err(format!("{MAX_LIVE} rollouts are running or promoted; finish or abort one first"));
        }
        if let Some(error) = spec.setting_error().or_else(|| catalog::start_error(&self.catalog, spec)) {
            return Err(error);
        }
        let share = spec.steps.first().copied().unwrap_or_default();
        Ok(Some(RolloutRecord {
            spec: spec.clone(),
            phase: RolloutPhase::Running,
            share,
            period: 0,
            started: now.at,
            since: now.at,
            decided: Epoch(self.epoch().0.saturating_add(1)),
            era: self.era,
            by: by.to_owned(),
            note: format!("started at {}", percent(share)),
            counts: std::collections::BTreeMap::new(),
            fault: None,
        }))
    }

    /// The record after a change; `None` if it has been made already.
    fn changed_rollout(
        &self,
        now: ApplyTime,
        change: &RolloutChange,
    ) -> Result<Option<RolloutRecord>, String> {
        let RolloutChange { name, phase, share, .. } = change;
        let record = self.rollouts.get(name).filter(|record| record.spec.seed == change.seed);
        let record = record.ok_or_else(|| format!("there is no rollout {name}"))?;
        if change.is_made_in(record) {
            return Ok(None);
        }
        if !record.phase.is_live() {
            return Err(format!("rollout {name} is {} ({})", record.phase.as_str(), record.note));
        }
        if change.base.is_some_and(|base| base != (record.period, record.phase)) {
            return Err(format!("rollout {name} has changed meanwhile; check its status and try again"));
        }
        if *phase == RolloutPhase::Finished || *share >= FULL_SHARE {
            return Err(
                "the share must be below 100; `portolan routes rollout promote` gives the canary to everyone"
                    .to_owned(),
            );
        }
        let by = change.by.clone();
        let note = change.note.clone();
        let mut next = RolloutRecord { phase: *phase, by, note, ..RolloutRecord::clone(record) };
        if !phase.is_judged() {
            next.since = now.at;
        } else if *share != record.share || !record.phase.is_judged() {
            (next.share, next.period, next.since, next.era) =
                (*share, record.period.saturating_add(1), now.at, self.era);
            next.counts.clear();
        }
        if *phase == RolloutPhase::Promoted {
            next.decided = Epoch(self.epoch().0.saturating_add(1));
        }
        Ok(Some(next))
    }

    fn publish_rollout(
        &mut self,
        now: ApplyTime,
        record: RolloutRecord,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let RolloutSpec { name, baseline, seed, .. } = &record.spec;
        let mut next = Catalog::clone(&self.catalog);
        if record.phase.is_live() || !base::mutant!(AbortNotPublished) {
            catalog::publish(&mut next, baseline, *seed, record.phase.is_live().then(|| record.published()));
        }
        let author = ChangeAuthor { by: record.by.clone(), note: format!("rollout {name}: {}", record.note) };
        self.rollouts.insert(name.clone(), Arc::new(record));
        self.publish(now, self.candidate(next), author, effects)
    }

    fn add_rollout_reports(&mut self, edge: &Name, boot: u64, reports: &[RolloutReport]) -> CommandReply {
        let Some(node) = self.registry.edges.get(edge) else { return CommandReply::Done };
        for report in reports {
            if let Some(record) = self.rollouts.get_mut(&report.rollout) {
                Arc::make_mut(record).add_report((edge.clone(), boot), &node.region, report);
            }
        }
        CommandReply::Done
    }

    /// Ends the rollouts that the newest epoch has dropped, and forgets the oldest that have ended.
    pub(super) fn end_dropped_rollouts(&mut self) {
        let Some(epoch) = self.history.records().next_back() else { return };
        for record in self.rollouts.values_mut().filter(|record| record.phase.is_live()) {
            let RolloutSpec { baseline, seed, .. } = &record.spec;
            let mut published =
                self.catalog.models.get(baseline).into_iter().flat_map(|model| &model.policy.rollouts);
            if published.any(|rollout| rollout.seed == *seed) {
                continue;
            }
            let (phase, note) = if catalog::is_finished(&self.catalog, baseline, &record.published()) {
                (RolloutPhase::Finished, format!("epoch {} no longer uses {baseline}", epoch.epoch))
            } else {
                (RolloutPhase::Aborted, epoch.note.clone())
            };
            let record = Arc::make_mut(record);
            (record.phase, record.note, record.by, record.since) = (phase, note, epoch.by.clone(), epoch.at);
        }
        let ended = self.rollouts.values().filter(|record| !record.phase.is_live());
        let mut ended: Vec<_> = ended.map(|record| (record.since, record.spec.name.clone())).collect();
        ended.sort_unstable();
        for (_since, name) in ended.iter().rev().skip(MAX_ENDED) {
            self.rollouts.remove(name);
        }
    }
}
