//! Commands about nodes: registration, reports, receipts and departure of edges, and central's membership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::level::FIRST_LEVEL;
use base::{Feature, Name, NodeId};
use wire::control::{NodeAddr, Welcome};
use wire::ledger::{CreditReport, FinalReport, ReceiptBatch};

use super::{ApplyTime, ReplicatedState};
use crate::ledger::{Decision, RegisterOutcome};
use crate::{CommandRejection, CommandReply, Registration, StateEffect};

impl ReplicatedState {
    /// The newest process of an edge wins. The previous one is notified that it must stop.
    pub(super) fn register(
        &mut self,
        now: ApplyTime,
        registration: &Registration,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let edge = &registration.edge;
        let hello = &registration.hello;
        if let Err(why) = self.admit_edge(edge, registration.issued) {
            return CommandReply::Refused(CommandRejection::Identity(why));
        }
        let is_of_later_era = hello.have.is_some_and(|(stamp, _epoch)| stamp.era > self.era);
        if self.needs_report(edge, hello) || (is_of_later_era && self.can_recover()) {
            return CommandReply::Refused(CommandRejection::Unreported(()));
        }
        match self.ledger.register(edge, hello.boot, hello.resume, hello.last) {
            RegisterOutcome::Superseded => {
                effects.push(StateEffect::Superseded { edge: edge.clone(), boot: hello.boot });
                CommandReply::Superseded
            }
            RegisterOutcome::Welcome { incarnation, superseded } => {
                if let Some(boot) = superseded {
                    effects.push(StateEffect::Superseded { edge: edge.clone(), boot });
                }
                if self.supports(Feature::Expiry) {
                    self.ledger.abandon_after(edge, hello.last.max(hello.resume));
                }
                self.renamed_regions.remove(&registration.region);
                let level = hello.level.min(self.level());
                let welcome = Welcome { level, era: self.era, incarnation };
                effects.push(StateEffect::Welcome { edge: edge.clone(), boot: hello.boot, welcome });
                if self.registry.register(now.at, registration, level, incarnation) {
                    self.nodes_changed(now, effects);
                }
                CommandReply::Registered(incarnation)
            }
        }
    }

    pub(super) fn reports(
        &mut self,
        now: ApplyTime,
        reports: &[(Name, CreditReport)],
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let grants = self.ledger.report((now.at, now.clock), reports);
        effects.extend(grants.into_iter().map(|(edge, grants)| StateEffect::Grants { edge, grants }));
        CommandReply::Done
    }

    pub(super) fn transfers(
        &mut self,
        now: ApplyTime,
        (edge, batch): &(Name, wire::transfers::TransferBatch),
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let acknowledgement = self.ledger.transfers(now.clock, edge, batch);
        effects.extend(acknowledgement.map(|grants| StateEffect::Grants { edge: edge.clone(), grants }));
        CommandReply::Done
    }

    pub(super) fn receipts(
        &mut self,
        now: ApplyTime,
        edge: &Name,
        batch: &ReceiptBatch,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let applied = self.ledger.receipts(edge, batch);
        applied.new_receipts.iter().for_each(|receipt| self.usage.add(receipt, &self.catalog));
        if self.level() > FIRST_LEVEL {
            for receipt in applied.new_receipts {
                self.key_records.record_use(receipt, &self.catalog, now.at);
            }
        }
        self.record_crash_receipts(now, edge, batch.incarnation, applied.new_receipts);
        if !applied.new_receipts.is_empty() {
            let fresh = applied.new_receipts.iter().map(|receipt| (edge.clone(), receipt.clone()));
            effects.push(StateEffect::Receipts(Arc::new(fresh.collect())));
        }
        let incarnation = batch.incarnation;
        effects.push(StateEffect::ReceiptsApplied { edge: edge.clone(), incarnation, next: applied.next });
        if let Some(closed) = applied.closed {
            self.on_incarnation_closed(now, edge, closed, effects);
        }
        CommandReply::Done
    }

    pub(super) fn close(
        &mut self,
        now: ApplyTime,
        edge: &Name,
        report: &FinalReport,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if let Some(closed) = self.ledger.close(edge, report) {
            self.on_incarnation_closed(now, edge, closed, effects);
        }
        CommandReply::Done
    }

    pub(super) fn leave(
        &mut self,
        now: ApplyTime,
        edge: &Name,
        boot: u64,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if self.registry.leave(edge, boot) {
            self.nodes_changed(now, effects);
        }
        CommandReply::Done
    }

    pub(super) fn set_members(
        &mut self,
        now: ApplyTime,
        members: &BTreeMap<NodeId, NodeAddr>,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if self.registry.members != *members {
            for (_id, removed) in self.registry.members.iter().filter(|(id, _node)| !members.contains_key(id))
            {
                self.identities.admin_addresses.remove(&removed.name);
                self.identities.hosts.remove(&removed.name);
            }
            self.identities.machines.joining.retain(|id, joining| {
                !members.contains_key(id) && members.values().all(|member| member.name != joining.name)
            });
            self.registry.members.clone_from(members);
            self.nodes_changed(now, effects);
        }
        CommandReply::Done
    }

    pub(super) fn joined(&mut self, members: &BTreeSet<NodeId>) -> CommandReply {
        self.registry.joined.extend(members);
        CommandReply::Done
    }

    /// Applies an operator's decision. A lost edge is unlisted, and its process must register again if it is still
    /// attached.
    pub(super) fn decide(
        &mut self,
        now: ApplyTime,
        decision: &Decision,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let is_new = !self.ledger.decisions().any(|known| known.decision.id == decision.id);
        let decided = if is_new && let Err(why) = self.check_repricing(now, &decision.kind) {
            Err(why)
        } else if self.supports(Feature::DecisionWindows) {
            self.ledger.decide(now.at, decision)
        } else {
            self.ledger.decide_at_level_1(now.at, decision)
        };
        let decided = match decided {
            Ok(decided) => decided,
            Err(why) => return CommandReply::Refused(CommandRejection::InvalidDecision(why)),
        };
        if is_new {
            self.record_decision(now, decision, &decided.rows);
        }
        if let Some(edge) = decision.kind.lost_edge()
            && let Some(boot) = self.ledger.lost_process(edge)
        {
            effects.push(StateEffect::Lost { edge: edge.clone(), boot });
            if self.registry.leave(edge, boot) {
                self.nodes_changed(now, effects);
            }
        }
        CommandReply::Decided(decided)
    }

    pub(super) fn nodes_changed(&mut self, now: ApplyTime, effects: &mut Vec<StateEffect>) {
        self.nodes_stamp = now.stamp;
        effects.push(StateEffect::NodesChanged(now.stamp));
    }
}
