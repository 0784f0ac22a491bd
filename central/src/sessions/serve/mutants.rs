//! Faults that the simulator plants in a control session, to prove that its checks find them.

use central_core::{Command, Effect, Entry, LogMs, State};
use wire::control::ToEdge;

use super::Live;

/// The planted fault: the edge hears what this node thinks that its report will come to.
pub(super) fn grant_early(live: &Live, report: &wire::ledger::Report) {
    let command = Command::Reports(vec![(live.edge.clone(), report.clone())]);
    let at = live.sessions.shared.host.wall();
    let entry = Entry { at, clock: LogMs::default(), command };
    let mut state = live.sessions.shared.consensus.read(State::clone);
    let revision = state.newest_stamp().revision;
    for effect in state.apply(revision, &entry).effects {
        if let Effect::Grants { edge, grants } = effect {
            live.sessions.send(&edge, &ToEdge::Grants(grants));
        }
    }
}
