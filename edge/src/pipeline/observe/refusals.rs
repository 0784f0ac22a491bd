//! The calls that this edge refused last, kept in memory for operators who ask why. Only known callers' calls are kept, so
//! that nobody unknown pushes them out.
//!
//! [`refused`] and [`ended`] also emit the record, spans and metrics of a call that was not admitted.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Code, RequestId, Role};
use mesh::{Connection, MeshError, Receiver, Sender};
use runtime::Lock;
use wire::frame::Kind;
use wire::refusal::Refusal;

use crate::identity::Caller;
use crate::pipeline::arrival::Arrival;
use crate::pipeline::observe::{self, Known, debug, spans};
use crate::pipeline::services::Edge;
use crate::pipeline::settle::Times;
use crate::rejection::Rejection;

/// Refusals kept; the oldest goes first. One takes less than a kilobyte, and a few bytes for each budget of the call.
const KEPT: usize = 4_096;

/// The last refusals. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Refusals {
    kept: Arc<Lock<VecDeque<Refusal>>>,
}

impl Refusals {
    /// Keeps the refusal of a known caller's call.
    pub(crate) fn keep(
        &self,
        arrival: &Arrival,
        caller: &Caller,
        known: &Known,
        rejection: &Rejection,
        attached: bool,
    ) {
        if rejection.code() == Code::CallerGone {
            return;
        }
        let principal = caller.principal();
        let refusal = Refusal {
            request: arrival.request,
            at: arrival.at,
            tenant: principal.tenant.clone(),
            app: principal.app.clone(),
            key: principal.key.clone(),
            asked: known.asked.clone(),
            code: rejection.code(),
            told: rejection.message().to_owned(),
            limit: known.limit.clone(),
            budget: known.budget.clone(),
            attached,
            budgets: known.stood.clone(),
        };
        self.push(refusal);
    }

    fn push(&self, refusal: Refusal) {
        let mut kept = self.kept.lock();
        if kept.len() >= KEPT {
            kept.pop_front();
        }
        kept.push_back(refusal);
    }

    fn find(&self, request: RequestId) -> Option<Refusal> {
        self.kept.lock().iter().rev().find(|refusal| refusal.request == request).cloned()
    }

    /// Answers a central node that asks for one refusal.
    pub(crate) async fn answer(
        &self,
        connection: &Connection,
        mut sender: Sender,
        mut receiver: Receiver,
    ) -> Result<(), MeshError> {
        if connection.peer().role != Role::Central {
            tracing::warn!(peer = %connection.peer(), "a node that is not central asked for a refusal");
            return Ok(());
        }
        let request: RequestId = receiver.expect(Kind::RPC_REQUEST).await?;
        sender.send(Kind::RPC_REPLY, &self.find(request)).await?;
        sender.finish()
    }
}

/// A call that was not admitted is recorded, counted and traced, and told of when it may be.
pub(crate) fn refused(
    edge: &Edge,
    arrival: &Arrival,
    caller: Option<&Caller>,
    known: &Known,
    rejection: Rejection,
) -> Rejection {
    ended(edge, arrival, caller, known, (rejection.code(), rejection.status()));
    if let Some(caller) = caller {
        edge.refusals.keep(arrival, caller, known, &rejection, edge.purse.is_attached());
    }
    let times = Times { identified: known.identified, ..Times::default() };
    let told = caller.and_then(|caller| debug::refused(edge, arrival, caller, &times));
    rejection.debugged(told)
}

/// What operators see of a call that was not admitted.
pub(crate) fn ended(
    edge: &Edge,
    arrival: &Arrival,
    caller: Option<&Caller>,
    known: &Known,
    end: (Code, u16),
) {
    observe::refused(edge, arrival, caller, known, end);
    spans::refused(edge, arrival, known, end);
    edge.metrics.refused(arrival.operation, caller, known, observe::outcome(end.0));
}

#[cfg(test)]
mod tests {
    use base::WallMs;

    use super::*;

    fn refusal(request: RequestId) -> Refusal {
        Refusal {
            request,
            at: WallMs::default(),
            tenant: "acme".parse().unwrap(),
            app: "chat".parse().unwrap(),
            key: "k1".parse().unwrap(),
            asked: None,
            code: Code::RateLimited,
            told: String::new(),
            limit: None,
            budget: None,
            attached: true,
            budgets: Vec::new(),
        }
    }

    #[test]
    fn the_last_refusals_are_remembered_and_no_more() {
        let refusals = Refusals::default();
        let request = |at: usize| RequestId(at.try_into().unwrap());
        (0..=KEPT).for_each(|at| refusals.push(refusal(request(at))));
        assert_eq!(refusals.find(request(0)), None);
        assert_eq!(refusals.find(request(1)), Some(refusal(request(1))));
        assert_eq!(refusals.find(request(KEPT)), Some(refusal(request(KEPT))));
        assert_eq!(refusals.kept.lock().len(), KEPT);
    }
}
