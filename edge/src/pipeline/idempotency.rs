//! `Idempotency-Key`: one call and one charge for a key, whichever edges its repeats reach (IETF
//! draft-ietf-httpapi-idempotency-key-header).
//!
//! Decided here, before a call is admitted: whether it is the first with its key, which central commits, and else what the
//! repeat gets: the first answer, or the reason why not. Calls without the header never come here.

mod guard;
mod keys;
mod remote;
mod request;
mod slots;

use std::sync::Arc;
use std::time::Duration;

use base::{KeyHash, RequestId, Role};
use http::{HeaderName, HeaderValue};
use mesh::{Connection, MeshError, Receiver, Sender};
use runtime::{Host, Lock, Stop};
use wire::frame::Kind;
use wire::idempotency::{Claim, Fallback, Holder, Replay, StoredAnswer, Verdict};
use wire::ledger::Outcome;

use crate::pipeline::cache::{Answers, Replayed};
use crate::pipeline::services::Edge;
pub(crate) use guard::Guard;
use keys::Keys;
pub(crate) use remote::Remote;
pub(crate) use request::{HEADER, fingerprint, key};

/// Marks a replay, as in Stripe's API.
pub(crate) const REPLAYED: (HeaderName, HeaderValue) =
    (HeaderName::from_static("idempotent-replayed"), HeaderValue::from_static("true"));

/// How long an answer is kept: longer than the ten minutes after which OpenAI's and Anthropic's clients give a call up and repeat it.
const LIFETIME: Duration = Duration::from_secs(15 * 60);

/// How often expired answers are dropped when nobody asks for any.
const SWEEP_EVERY: Duration = Duration::from_secs(60);

/// What an edge knows of idempotency keys.
#[derive(Debug)]
pub(crate) struct Idempotency {
    host: Host,
    remote: Remote,
    keys: Lock<Keys>,
    answers: Answers<RequestId>,
}

/// What a call with a key may go on to.
#[derive(Debug)]
pub(crate) enum Entry {
    /// It is the first, and has the key.
    First(Arc<Guard>),
    /// It repeats a call whose answer is at hand.
    Repeat(Replayed),
}

/// Why a call with a key is neither made nor replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unclaimed {
    /// The first request is not over.
    #[error("{0} is in progress")]
    InProgress(RequestId),
    /// The first request had another path or body.
    #[error("{0} asked for something else")]
    Mismatch(RequestId),
    /// The first request is over, and its answer cannot be had.
    #[error("{0} used the key")]
    Used(RequestId, Outcome),
    /// Central has no room for the key.
    #[error("there are too many keys")]
    Full,
    /// Central cannot be asked.
    #[error("central cannot be asked")]
    Unavailable,
}

/// Claims a call's key, or finds what its repeat gets. Cancel safe: a claim that is given up is released.
///
/// # Errors
/// [`Unclaimed`]; the call must not be dispatched.
pub(crate) async fn enter(
    edge: &Arc<Edge>,
    claim: Claim,
    api_key: KeyHash,
    fallback: Fallback,
) -> Result<Entry, Unclaimed> {
    let own = &edge.idempotency;
    let known = own.keys.lock().holder(&claim.key, edge.host.now());
    if let Some(first) = known {
        return repeat(edge, &claim, api_key, first).await;
    }
    let mut guard = Guard::new(edge, claim.clone(), api_key);
    let verdict = {
        // Too many claims are no sign that central is away: no tenant falls back for that.
        let _place = own.remote.place(&claim.key.tenant).await.ok_or(Unclaimed::Unavailable)?;
        guard.ask_central().await
    };
    let is_local = match (verdict, fallback) {
        (Some(Verdict::Granted), _) => false,
        (None, Fallback::Local) => true,
        (Some(Verdict::Taken(first)), _) => {
            drop(guard);
            return repeat(edge, &claim, api_key, first).await;
        }
        (Some(Verdict::Full), _) => return Err(Unclaimed::Full),
        (Some(Verdict::Concluded), _) | (None, Fallback::Refuse) => return Err(Unclaimed::Unavailable),
    };
    // Another call may have taken the key here meanwhile, without central.
    let taken = own.keys.lock().take(&claim, &edge.node, edge.host.now());
    if let Err(first) = taken {
        return repeat(edge, &claim, api_key, first).await;
    }
    edge.metrics.edge().idempotency(if is_local { "local" } else { "claimed" });
    guard.is_local = is_local;
    Ok(Entry::First(Arc::new(guard)))
}

async fn repeat(edge: &Edge, claim: &Claim, api_key: KeyHash, first: Holder) -> Result<Entry, Unclaimed> {
    if first.fingerprint != claim.fingerprint {
        return Err(Unclaimed::Mismatch(first.request));
    }
    let (own, replay) = (&edge.idempotency, Replay { request: first.request, api_key });
    let answer = match first.outcome {
        // A caller has its answer before central hears that the call is over.
        None | Some(Outcome::Complete) if first.edge == edge.node => own.stored(replay),
        None | Some(Outcome::Complete) => own.remote.fetch(&first.edge, replay, &own.answers.copying).await,
        Some(_without_whole_answer) => None,
    };
    match (answer, first.outcome) {
        (Some(answer), _) => Ok(Entry::Repeat(Replayed { of: first.request, answer })),
        (None, None) => Err(Unclaimed::InProgress(first.request)),
        (None, Some(outcome)) => Err(Unclaimed::Used(first.request, outcome)),
    }
}

impl Idempotency {
    /// Knows no key yet. Until `stop`, it reports conclusions to central and drops expired answers.
    pub(crate) fn start(host: &Host, remote: Remote, stop: Stop) -> Arc<Self> {
        let (keys, answers) = Default::default();
        let started = Arc::new(Self { host: host.clone(), remote, keys, answers });
        let own = Arc::clone(&started);
        drop(host.spawn("idempotency", async move {
            tokio::select! {
                biased;
                () = stop.wanted() => {}
                () = own.remote.report() => {}
                () = own.sweep() => {}
            }
        }));
        started
    }

    /// Waits, for a few seconds at most, until central knows how every call ended.
    pub(crate) async fn flush(&self) {
        self.remote.flush().await;
    }

    /// Answers another edge that asks for a stored answer.
    pub(crate) async fn answer(
        &self,
        connection: &Connection,
        mut sender: Sender,
        mut receiver: Receiver,
    ) -> Result<(), MeshError> {
        if connection.peer().role != Role::Edge {
            tracing::warn!(peer = %connection.peer(), "a node that is no edge asked for a stored answer");
            return Ok(());
        }
        let replay: Replay = receiver.expect(Kind::RPC_REQUEST).await?;
        // The body follows in data frames, which share its bytes however many ask at once.
        let mut head = self
            .stored(replay)
            .filter(|_| self.remote.snapshots.may_send(&replay.api_key, &connection.peer().region));
        let body = head.as_mut().map(|head| std::mem::take(&mut head.body));
        sender.send(Kind::RPC_REPLY, &head).await?;
        sender.send_data(body.unwrap_or_default()).await?;
        sender.finish()
    }

    fn stored(&self, replay: Replay) -> Option<StoredAnswer> {
        self.answers
            .get((replay.api_key, replay.request), self.host.now())
            .map(|(stored, _age)| stored.answer)
    }

    async fn sweep(&self) {
        loop {
            self.host.sleep(SWEEP_EVERY).await;
            self.answers.sweep(self.host.now());
        }
    }
}
