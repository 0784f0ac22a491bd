//! Settlement of a request whose client left.
//!
//! It is immediate when nothing more can be learned. Otherwise a task waits a few seconds for the upstream's usage or for the
//! serving node's tail. The request keeps its hold meanwhile, but not its concurrency slots.

use std::mem;
use std::sync::Arc;

use base::{Code, Mono};
use egress::{Left, ReplyBody};
use wire::call::Tail;
use wire::ledger::Outcome;

use super::{Account, Open, ended};

impl Open {
    /// The caller left.
    pub(super) fn leave(mut self: Box<Self>) {
        let now = self.edge.host.now();
        let left = mem::replace(&mut self.left, Left::Untold);
        let untold = || ended(Outcome::CallerGone, Code::CallerGone, self.trying.is_some());
        let (known, waits) = match &left {
            Left::Told(tail) => (tail.clone(), false),
            Left::Untold => (untold(), false),
            Left::Asked(_) => (untold(), true),
            Left::Answering(body) => (body.tail(), !body.is_final()),
        };
        let waits = waits && !base::mutant!(UsageNotAwaited);
        let edge = Arc::clone(&self.edge);
        let Some(place) = waits.then(|| edge.left.enter()).flatten() else {
            self.close(known, now);
            return;
        };
        self.flight = None;
        self.permit.release_slots();
        // If the task is dropped, the account is closed with what is known so far.
        self.left = Left::Told(known.clone());
        let mut account = Account(Some(self));
        drop(edge.host.spawn("left", async move {
            account.await_tail(left, known, now).await;
            drop(place);
        }));
    }
}

impl Account {
    /// Closes the account, as of `left_at`, with the tail that follows. The outcome stays the `known` one: an answer that
    /// finished after its client left did not reach that client.
    async fn await_tail(&mut self, left: Left, known: Tail, left_at: Mono) {
        let (outcome, code) = (known.outcome, known.code);
        let tail = match left {
            Left::Asked(asked) => asked.heard().await.unwrap_or(known),
            Left::Answering(body) => self.drain(*body).await,
            Left::Told(_) | Left::Untold => known,
        };
        if let Some(mut open) = self.0.take() {
            open.finished_after_leaving = tail.outcome == Outcome::Complete;
            open.close(Tail { outcome, code, ..tail }, left_at);
        }
    }

    async fn drain(&mut self, body: ReplyBody) -> Tail {
        body.leave(|events| self.0.iter_mut().for_each(|open| open.count(events))).await
    }
}
