//! Faults that the simulator plants in a control session, to prove that its checks find them.

use central_core::{Command, CommandEntry, LogMs, ReplicatedState, StateEffect};
use wire::control::ToEdge;

use super::ActiveSession;

/// Injected bug for mutation tests: sends the edge the grants that this node predicts, before they are committed.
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
