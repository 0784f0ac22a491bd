//! A client that repeats one request with the same idempotency key, concurrently and later, at any edge and regardless
//! of earlier outcomes.

use std::time::Duration;

use futures_util::future::join;
use simulation_hooks::Random;

use super::CallerActor;
use crate::history::CallOutcome;

/// Repeats after the first two requests, at most.
const REPEATS: u64 = 2;
/// The longest time before a repeat, in milliseconds.
const APART_MS: u64 = 600;
/// No repeat begins later than this after the first request, so that a run need not wait for it.
const WITHIN: Duration = Duration::from_secs(5);

/// Parameters shared by all requests with one idempotency key.
#[derive(Clone, Debug)]
pub(super) struct IdempotentRequest {
    pub(super) key: u64,
    pub(super) model: String,
    pub(super) stream: bool,
    /// The most tokens wanted.
    pub(super) most: u64,
}

impl CallerActor {
    /// Sends a request with a new key, races a second one against it, and repeats it until it is replayed.
    pub(super) async fn call_repeatedly(&mut self) {
        let (model, stream) = self.wish();
        let most = self.setup.load.max_tokens.draw(&mut self.random).max(1);
        let repeated = Some(IdempotentRequest { key: self.random.draw(), model, stream, most });
        let randoms = [self.random.draw(), self.random.draw()].map(Random::new);
        let [mut first, mut second] =
            randoms.map(|random| Self { random, repeated: repeated.clone(), ..self.clone() });
        let until = self.host.now() + WITHIN;
        join(first.call(None, None), second.repeat()).await;
        for _again in 0..REPEATS {
            if self.host.now() > until || second.repeat().await == CallOutcome::Replayed {
                return;
            }
        }
    }

    /// Half of all repeats follow at once.
    async fn repeat(&mut self) -> CallOutcome {
        let apart = self.random.below(APART_MS * 2).saturating_sub(APART_MS);
        self.host.sleep(Duration::from_millis(apart)).await;
        let edges = self.setup.dns.edges(&self.plan.region, 0);
        let edge = edges.get(usize::try_from(self.random.below(edges.len() as u64)).unwrap_or(0));
        self.call(edge.map(String::as_str), None).await.outcome
    }
}
