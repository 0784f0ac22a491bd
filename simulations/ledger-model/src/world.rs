//! The model's state and transitions: edge and central steps, reordered and duplicated messages, crashes.

use std::collections::{BTreeMap, BTreeSet};

use stateright::{Model, Property};

use super::central::{EdgeIncarnation, ModelLedger};
use super::edge::{ModelAccount, ModelEdge};
use super::transfers::{PendingTransfer, TransferStep};
use super::{EDGES, recovery};

/// A protocol rule that is deliberately violated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokenRule {
    /// Credit that is unreported at a perfectly synchronised deadline returns to the pool.
    ReclaimAtExpiry,
    /// A grant carries an increment instead of the cumulative total.
    GrantsSummed,
    /// A return is reported before it is durable.
    ReturnTooEarly,
    /// Holds are taken beyond the durable ceiling.
    CeilingIgnored,
    /// A grant is sent though its entry may never commit.
    GrantBeforeCommit,
    /// An incarnation's final report is sent before its end is durable.
    FinalReportTooEarly,
    /// An idle edge does not repeat a credit request that got no response.
    SilentWhenIdle,
    /// Any response counts as the response to the last report.
    ResponsesUnnumbered,
    /// A credit request is granted although a later report requested nothing.
    LateRequestsCount,
    /// Credit is requested before the incarnation's start is durable.
    IncarnationNotJournaled,
    /// Credit reaches another edge before the giver's record is durable.
    GivenTooEarly,
    /// Reports do not wait until central knows the incarnation's transfers.
    TransfersOvertaken,
    /// The unspent credit of an incarnation that is declared lost returns to the pool.
    LostCreditFreed,
    /// The unspent credit of an incarnation that is declared lost is billed.
    LostCreditBilled,
}

/// The protocol under test, optionally with a broken rule, and the bounds of the search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProtocolModel {
    pub(crate) broken: Option<BrokenRule>,
    /// The budget, in units.
    pub(crate) limit: u8,
    /// Maximum number of crashes, including those that lose a disk.
    pub(crate) crashes: u8,
    pub(crate) disk_losses: u8,
    /// Maximum units granted to one incarnation.
    pub(crate) granted: u8,
    /// Maximum number of in-flight messages that can still have an effect.
    pub(crate) messages: usize,
    /// Maximum number of distinctly numbered reports per incarnation.
    pub(crate) reports: u8,
    /// Maximum number of transfers between the edges.
    pub(crate) transfers: u8,
    /// Maximum number of incarnations that an operator declares lost, rightly or not.
    pub(crate) declared_lost: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ModelMessage {
    Report { life: EdgeIncarnation, spent: u8, returned: u8, requests_credit: bool, sequence: u8 },
    Grants { life: EdgeIncarnation, granted: u8, acknowledged: u8 },
    FinalReport { life: EdgeIncarnation, spent: u8 },
}

/// One state transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ModelStep {
    /// A process registers and receives its incarnation.
    Attach(usize),
    /// A process resumes the incarnation in its journal.
    Adopt(usize),
    Report {
        edge: usize,
        requests_credit: bool,
    },
    Hold(usize),
    Settle {
        edge: usize,
        incarnation: u8,
        charge: u8,
    },
    Return(usize),
    QueueRecord {
        edge: usize,
        block: u8,
    },
    Write(usize),
    Crash {
        edge: usize,
        kept: usize,
    },
    LoseDisk(usize),
    FinalReport {
        life: EdgeIncarnation,
        spent: u8,
    },
    /// An entry with this message commits and grants `grant` units.
    Commit {
        message: ModelMessage,
        grant: u8,
    },
    /// The response is sent, but the entry is lost.
    RespondUncommitted {
        message: ModelMessage,
        grant: u8,
    },
    Deliver(ModelMessage),
    Expire(usize),
    DeclareLost(EdgeIncarnation),
    Transfer(TransferStep),
}

/// The global state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct ModelState {
    pub(crate) ledger: ModelLedger,
    pub(crate) edges: [ModelEdge; EDGES],
    /// Every sent message that can still have an effect. A message that is never delivered models loss; one that is
    /// delivered twice models duplication.
    pub(crate) sent: BTreeSet<ModelMessage>,
    crashes: u8,
    disk_losses: u8,
    /// The true cost of calls, by paying incarnation. No node knows it.
    costs: BTreeMap<EdgeIncarnation, u8>,
    /// Incarnations whose disk was lost.
    pub(crate) forgotten: BTreeSet<EdgeIncarnation>,
    pub(crate) transfers: u8,
    pub(crate) pending_transfer: Option<PendingTransfer>,
}

impl ModelState {
    /// An incarnation's true cost so far, plus its holds.
    fn cost(&self, life: EdgeIncarnation) -> u8 {
        let state = self.edges[life.edge].incarnations.get(&life.incarnation);
        self.costs.get(&life).copied().unwrap_or(0) + state.map_or(0, |state| state.account.held)
    }

    fn total_cost(&self) -> u8 {
        self.ledger.holders().map(|(life, _holder)| self.cost(life)).sum()
    }

    pub(crate) fn attach(&mut self, at: usize) {
        let edge = &mut self.edges[at];
        edge.welcome(self.ledger.register(at, edge.boot));
    }

    pub(crate) fn settle(&mut self, life: EdgeIncarnation, charge: u8) {
        let Some(state) = self.edges[life.edge].incarnations.get_mut(&life.incarnation) else { return };
        state.account.held -= 1;
        state.account.spent += charge;
        if charge > 0 {
            *self.costs.entry(life).or_default() += charge;
        }
    }

    /// Restarts a process. Its calls in progress cost their full holds.
    fn end_process(&mut self, edge: usize, restart: impl FnOnce(&mut ModelEdge)) {
        self.crashes += 1;
        for (incarnation, state) in &self.edges[edge].incarnations {
            if state.account.held > 0 {
                *self.costs.entry(EdgeIncarnation { edge, incarnation: *incarnation }).or_default() +=
                    state.account.held;
            }
        }
        restart(&mut self.edges[edge]);
    }

    fn lose_disk(&mut self, at: usize) {
        self.disk_losses += 1;
        let lost = self.ledger.holders().filter(|(life, holder)| life.edge == at && !holder.closed);
        self.forgotten.extend(lost.map(|(life, _holder)| life));
        self.end_process(at, ModelEdge::lose_disk);
    }

    /// Drops messages that can no longer have any effect.
    fn drop_obsolete_messages(&mut self, grants_add: bool, late_requests: bool) {
        let ledger = &self.ledger;
        let edges = &self.edges;
        self.sent.retain(|message| match *message {
            ModelMessage::Grants { life, granted, acknowledged } => {
                let edge = &edges[life.edge];
                let news =
                    |account: &ModelAccount| granted > account.granted || acknowledged > account.acknowledged;
                let state = edge.account().is_some_and(|account| edge.open && !news(account));
                edge.attached() == Some(life.incarnation) && (grants_add || !state)
            }
            ModelMessage::FinalReport { life, .. } => !ledger.holder(life).closed,
            ModelMessage::Report { life, spent, returned, sequence, .. } => {
                let holder = ledger.holder(life);
                let newest = late_requests || sequence >= holder.sequence;
                let alive = newest && edges[life.edge].attached() == Some(life.incarnation);
                let news = spent > holder.spent || returned > holder.returned;
                !holder.closed && (ledger.may_spend(life) && alive || news)
            }
        });
    }
}

impl ProtocolModel {
    pub(crate) fn breaks(self, broken: BrokenRule) -> bool {
        self.broken == Some(broken)
    }

    fn usable(self, account: &ModelAccount) -> u8 {
        if self.breaks(BrokenRule::CeilingIgnored) {
            return account.available();
        }
        account.ceiling().saturating_sub(account.used())
    }

    /// Whether an incarnation may report, as far as its transfers are concerned.
    fn may_report(self, ledger: &ModelLedger, life: EdgeIncarnation, account: &ModelAccount) -> bool {
        ledger.holder(life).transfers == account.transfers || self.breaks(BrokenRule::TransfersOvertaken)
    }

    /// The report that the edge would send now, if one is due.
    pub(crate) fn next_report(
        self,
        ledger: &ModelLedger,
        edge: &mut ModelEdge,
        (at, requests_credit): (usize, bool),
    ) -> Option<ModelMessage> {
        let life = EdgeIncarnation { edge: at, incarnation: edge.attached()? };
        let noted = edge.has_journaled(life.incarnation) || self.breaks(BrokenRule::IncarnationNotJournaled);
        let open = edge.open;
        let unanswered = edge.unanswered;
        let account = edge.account_mut().filter(|account| noted && self.may_report(ledger, life, account))?;
        let returned = match self.breaks(BrokenRule::ReturnTooEarly) {
            true => account.returned,
            false => account.returned_durably(),
        };
        if open && account.sequence.is_multiple_of(2) != requests_credit {
            account.sequence += 1;
        }
        let spent = account.spent;
        let sequence = account.sequence;
        let holder = ledger.holder(life);
        let unacknowledged =
            sequence > account.acknowledged || spent > holder.spent || returned > holder.returned;
        let due = requests_credit || (open && unacknowledged) || unanswered;
        edge.unanswered |= requests_credit && !open && !self.breaks(BrokenRule::SilentWhenIdle);
        due.then_some(ModelMessage::Report { life, spent, returned, requests_credit, sequence })
    }

    fn report(self, world: &mut ModelState, at: usize, requests_credit: bool) {
        world.sent.extend(self.next_report(&world.ledger, &mut world.edges[at], (at, requests_credit)));
    }

    /// Applies an entry and returns central's response.
    pub(crate) fn commit(
        self,
        ledger: &mut ModelLedger,
        message: ModelMessage,
        grant: u8,
    ) -> Option<ModelMessage> {
        match message {
            ModelMessage::Report { life, spent, returned, sequence, .. } => {
                ledger.merge(life, (spent, returned, sequence));
                ledger.grant(life, grant);
                let holder = ledger.holder(life);
                let granted = if self.breaks(BrokenRule::GrantsSummed) { grant } else { holder.granted };
                ledger.may_spend(life).then_some(ModelMessage::Grants {
                    life,
                    granted,
                    acknowledged: holder.sequence,
                })
            }
            ModelMessage::FinalReport { life, spent } => {
                ledger.close(life, spent);
                None
            }
            ModelMessage::Grants { .. } => None,
        }
    }

    /// Delivers central's response to its edge.
    pub(crate) fn deliver(self, edges: &mut [ModelEdge; EDGES], message: ModelMessage) {
        let ModelMessage::Grants { life, granted, acknowledged } = message else { return };
        let edge = &mut edges[life.edge];
        if edge.attached() != Some(life.incarnation) {
            return;
        }
        (edge.open, edge.unanswered) = (true, false);
        if let Some(account) = edge.account_mut() {
            account.sequence = account.sequence.max(1);
            let acknowledged =
                if self.breaks(BrokenRule::ResponsesUnnumbered) { account.sequence } else { acknowledged };
            account.acknowledged = account.acknowledged.max(acknowledged);
            let summed = account.granted + granted;
            account.granted =
                if self.breaks(BrokenRule::GrantsSummed) { summed } else { account.granted.max(granted) };
        }
    }

    fn expire(world: &mut ModelState, at: usize) {
        let edge = &mut world.edges[at];
        let Some(incarnation) = edge.attached() else { return };
        if let Some(account) = edge.account_mut() {
            account.returned += account.available();
            world.ledger.reclaim(EdgeIncarnation { edge: at, incarnation });
        }
    }

    fn steps_of(self, world: &ModelState, at: usize, steps: &mut Vec<ModelStep>) {
        let edge = &world.edges[at];
        steps.extend([ModelStep::Attach(at), ModelStep::Adopt(at), ModelStep::Write(at)]);
        steps.extend([false, true].map(|requests_credit| ModelStep::Report { edge: at, requests_credit }));
        if let Some(account) = edge.account() {
            steps.extend([0, 1].map(|block| ModelStep::QueueRecord { edge: at, block }));
            steps.extend((self.usable(account) > 0).then_some(ModelStep::Hold(at)));
            steps.extend((account.available() > 0).then_some(ModelStep::Return(at)));
            // Expire only in the most favourable case: no call in progress and no grant in flight.
            let granted = edge
                .attached()
                .map(|incarnation| world.ledger.holder(EdgeIncarnation { edge: at, incarnation }).granted);
            let still = account.held == 0 && granted == Some(account.granted);
            let expires = self.breaks(BrokenRule::ReclaimAtExpiry) && still;
            steps.extend(expires.then_some(ModelStep::Expire(at)));
        }
        for (incarnation, _known) in
            edge.incarnations.iter().filter(|(_incarnation, state)| state.account.held > 0)
        {
            steps.extend([0, 1].map(|charge| ModelStep::Settle {
                edge: at,
                incarnation: *incarnation,
                charge,
            }));
        }
        for (incarnation, spent) in edge.final_reports(self.breaks(BrokenRule::FinalReportTooEarly)) {
            let life = EdgeIncarnation { edge: at, incarnation };
            let account = &edge.incarnations[&incarnation].account;
            if !world.ledger.holder(life).closed && self.may_report(&world.ledger, life, account) {
                steps.push(ModelStep::FinalReport { life, spent });
            }
        }
        steps.extend(self.transfer_steps(world, at).into_iter().map(ModelStep::Transfer));
        if world.crashes < self.crashes && !edge.incarnations.is_empty() {
            steps.extend((0..=edge.queued_records()).map(|kept| ModelStep::Crash { edge: at, kept }));
            steps.extend((world.disk_losses < self.disk_losses).then_some(ModelStep::LoseDisk(at)));
        }
    }

    fn apply_step(self, world: &mut ModelState, step: ModelStep) {
        match step {
            ModelStep::Attach(at) => world.attach(at),
            ModelStep::Adopt(at) => world.edges[at].adopt(),
            ModelStep::Report { edge, requests_credit } => self.report(world, edge, requests_credit),
            ModelStep::Hold(at) => {
                world.edges[at].account_mut().into_iter().for_each(|account| account.held += 1);
            }
            ModelStep::Settle { edge, incarnation, charge } => {
                world.settle(EdgeIncarnation { edge, incarnation }, charge);
            }
            ModelStep::Return(at) => {
                world.edges[at].account_mut().into_iter().for_each(|account| account.returned += 1);
            }
            ModelStep::QueueRecord { edge, block } => world.edges[edge].queue_record(block),
            ModelStep::Write(at) => world.edges[at].write(),
            ModelStep::Crash { edge, kept } => world.end_process(edge, |edge| edge.crash(kept)),
            ModelStep::LoseDisk(at) => world.lose_disk(at),
            ModelStep::FinalReport { life, spent } => {
                world.sent.insert(ModelMessage::FinalReport { life, spent });
            }
            ModelStep::Commit { message, grant } => {
                let response = self.commit(&mut world.ledger, message, grant);
                world.sent.extend(response);
            }
            ModelStep::RespondUncommitted { message, grant } => {
                let response = self.commit(&mut world.ledger.clone(), message, grant);
                world.sent.extend(response);
            }
            ModelStep::Deliver(message) => self.deliver(&mut world.edges, message),
            ModelStep::Expire(at) => Self::expire(world, at),
            ModelStep::DeclareLost(life) => {
                world.ledger.declare_lost(life);
                if self.breaks(BrokenRule::LostCreditFreed) {
                    world.ledger.reclaim(life);
                }
            }
            ModelStep::Transfer(step) => world.apply_transfer_step(step),
        }
    }
}

impl Model for ProtocolModel {
    type State = ModelState;
    type Action = ModelStep;

    fn init_states(&self) -> Vec<ModelState> {
        vec![ModelState::default()]
    }

    fn actions(&self, world: &ModelState, steps: &mut Vec<ModelStep>) {
        for at in 0..EDGES {
            self.steps_of(world, at, steps);
        }
        if world.ledger.holders().filter(|(_life, holder)| holder.lost).count() < self.declared_lost {
            let open = world.ledger.holders().filter(|(_life, holder)| !holder.closed);
            steps.extend(open.map(|(life, _holder)| ModelStep::DeclareLost(life)));
        }
        for message in world.sent.iter().copied() {
            let max_grant = match message {
                ModelMessage::Grants { .. } => {
                    steps.push(ModelStep::Deliver(message));
                    continue;
                }
                ModelMessage::Report { life, requests_credit: true, sequence, .. }
                    if world.ledger.may_spend(life) =>
                {
                    let late = sequence < world.ledger.holder(life).sequence
                        && !self.breaks(BrokenRule::LateRequestsCount);
                    if late { 0 } else { world.ledger.pool(self.limit) }
                }
                ModelMessage::Report { .. } | ModelMessage::FinalReport { .. } => 0,
            };
            for grant in 0..=max_grant {
                steps.push(ModelStep::Commit { message, grant });
                steps.extend(
                    self.breaks(BrokenRule::GrantBeforeCommit)
                        .then_some(ModelStep::RespondUncommitted { message, grant }),
                );
            }
        }
    }

    fn next_state(&self, last: &ModelState, step: ModelStep) -> Option<ModelState> {
        let mut next = last.clone();
        self.apply_step(&mut next, step);
        next.drop_obsolete_messages(
            self.breaks(BrokenRule::GrantsSummed),
            self.breaks(BrokenRule::LateRequestsCount),
        );
        (next != *last).then_some(next)
    }

    fn within_boundary(&self, world: &ModelState) -> bool {
        world.sent.len() <= self.messages
            && world.ledger.holders().all(|(_life, holder)| holder.granted <= self.granted)
            && world
                .edges
                .iter()
                .all(|edge| edge.account().is_none_or(|account| account.sequence <= self.reports))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_OVERSPENDING, Self::spends_within_the_limit),
            Property::always("no more is granted than the limit", Self::grants_within_the_limit),
            Property::always("an incarnation is charged for all it spends", Self::charges_all),
            Property::always(
                "an edge stays within its grant and its ceiling",
                Self::stays_within_grant_and_ceiling,
            ),
            Property::always(NO_GUESS_BILLED, Self::bills_only_what_was_spent),
            Property::always(NOTHING_STRANDED, Self::strands_nothing),
            Property::sometimes("the whole limit is spent", Self::has_spent_all),
            Property::sometimes("credit that came back is spent elsewhere", Self::has_spent_returns),
        ]
    }
}

pub(crate) const NO_OVERSPENDING: &str = "no more is spent than the limit";
pub(crate) const NOTHING_STRANDED: &str = "once faults stop, all unspent credit is returned";
pub(crate) const NO_GUESS_BILLED: &str = "credit of unknown fate is in no bill";

/// The properties.
impl ProtocolModel {
    fn spends_within_the_limit(&self, world: &ModelState) -> bool {
        world.total_cost() <= self.limit
    }

    fn grants_within_the_limit(&self, world: &ModelState) -> bool {
        world.ledger.total_charged() <= self.limit
    }

    fn charges_all(&self, world: &ModelState) -> bool {
        world.ledger.holders().all(|(life, holder)| {
            holder.spent + holder.returned <= holder.granted
                && world.cost(life) <= holder.charged() + world.unreported_units(life)
        })
    }

    /// An edge knows of no more credit than was granted, uses none beyond its ceiling, and has reported no return that
    /// is not durable.
    fn stays_within_grant_and_ceiling(&self, world: &ModelState) -> bool {
        world.edges.iter().enumerate().all(|(at, edge)| {
            edge.incarnations.iter().all(|(incarnation, state)| {
                let life = EdgeIncarnation { edge: at, incarnation: *incarnation };
                let holder = world.ledger.holder(life);
                let account = &state.account;
                (holder.closed || holder.returned <= account.returned_durably())
                    && account.granted <= holder.granted + world.unreported_units(life)
                    && account.used() <= account.ceiling()
            })
        })
    }

    /// The exception is a crash that keeps its disk, for which the edge reports its durable ceiling as spent.
    fn bills_only_what_was_spent(&self, world: &ModelState) -> bool {
        world.crashes > world.disk_losses
            || world.ledger.holders().all(|(life, holder)| {
                let is_written_off = holder.lost && self.breaks(BrokenRule::LostCreditBilled);
                let billed = if is_written_off { holder.charged() } else { holder.spent };
                billed <= world.costs.get(&life).copied().unwrap_or(0)
            })
    }

    fn strands_nothing(&self, world: &ModelState) -> bool {
        recovery::all_credit_returns(*self, world)
    }

    fn has_spent_all(&self, world: &ModelState) -> bool {
        world.costs.values().sum::<u8>() == self.limit
    }

    fn has_spent_returns(&self, world: &ModelState) -> bool {
        let gave_back =
            |edge| world.ledger.holders().any(|(life, holder)| life.edge == edge && holder.returned > 0);
        let spent_all = |edge| {
            let costs =
                world.costs.iter().filter(|(life, _cost)| life.edge == edge).map(|(_life, cost)| *cost);
            costs.sum::<u8>() == self.limit
        };
        (0..EDGES).any(|edge| gave_back(edge) && (0..EDGES).any(|other| other != edge && spent_all(other)))
    }
}
