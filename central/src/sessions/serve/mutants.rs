//! Faults that the simulator plants in a control session, to prove that its checks find them.

use central_core::{Command, CommandEntry, LogMs, ReplicatedState, StateEffect};
use wire::control::ToEdge;

use super::ActiveSession;

/// The planted fault: the edge hears what this node thinks that its report will come to.
pub(super) fn grant_early(session: &ActiveSession, report: &wire::ledger::CreditReport) {
    let command = Command::Reports(vec![(session.edge.clone(), report.clone())]);
    let at = session.sessions.shared.host.wall();
    let entry = CommandEntry { at, clock: LogMs::default(), command };
    let mut state = session.sessions.shared.consensus.read(ReplicatedState::clone);
    let revision = state.newest_stamp().revision;
    for effect in state.apply(revision, &entry).effects {
        if let StateEffect::Grants { edge, grants } = effect {
            session.sessions.send(&edge, &ToEdge::Grants(grants));
        }
    }
}
