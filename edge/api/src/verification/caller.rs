//! Makes verification's calls through the pipeline, within the spending cap, and records what each one cost.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Blame, Code, ModelName, Mono, NanoUsd, RequestId};
use bytes::{Bytes, BytesMut};
use edge_core::bound::CostBound;
use edge_front::identity;
use edge_front::ingress::{CallKind, CallTarget, ClientLocation, ConnectionInfo, RequestBody, ResponseBody};
use edge_front::rejection::{HandlerResult, Rejection};
use edge_front::snapshot::SnapshotStore;
use edge_front::snapshot::isolated::ISOLATED_KEY;
use edge_pipeline::services::Edge;
use edge_route::arrival::RequestHead;
use edge_route::arrival::origin::CallOrigin;
use edge_route::arrival::tap::{CallTap, TapObservations};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use prometheus_client::metrics::gauge::Gauge;
use serde_json::Value;
use wire::catalog::{Model, Operation};
use wire::ledger::Receipt;

use super::billing::BilledCall;
use super::failure::CallProblem;
use super::requests;

/// A longer response fails its check.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// The shortest and the longest wait before a call is repeated.
const RETRY_WAIT: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(15));
/// Calls per request while a rate limit refuses them. After any other transient error there are two.
const MAX_LIMITED_TRIES: u32 = 4;

/// The money and the time that a verification has used.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spending {
    pub(super) cap: NanoUsd,
    pub(super) spent: NanoUsd,
    pub(super) calls: u32,
    pub(super) deadline: Mono,
}

impl Spending {
    pub(super) const fn left(&self) -> NanoUsd {
        NanoUsd(self.cap.0.saturating_sub(self.spent.0))
    }
}

/// A complete, successful response.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    pub(super) receipt: Receipt,
    pub(super) bound: CostBound,
    /// The replica or provider that responded.
    pub(super) upstream: String,
}

/// Calls one operation of one model.
#[derive(Debug)]
pub(super) struct ModelCaller<'a> {
    pub(super) edge: &'a Arc<Edge>,
    pub(super) store: SnapshotStore,
    /// The model as it is served.
    pub(super) model: &'a Model,
    /// The name to request, which differs from that of a wildcard model.
    pub(super) name: &'a ModelName,
    pub(super) operation: Operation,
    pub(super) spending: Spending,
    /// The calls that succeeded.
    pub(super) billed: Vec<BilledCall>,
    /// The upstreams and keys that rejected a credential.
    pub(super) rejected: BTreeSet<String>,
}

impl<'a> ModelCaller<'a> {
    pub(super) const fn new(
        edge: &'a Arc<Edge>,
        store: SnapshotStore,
        (model, name): (&'a Model, &'a ModelName),
        operation: Operation,
        spending: Spending,
    ) -> Self {
        Self { edge, store, model, name, operation, spending, billed: Vec::new(), rejected: BTreeSet::new() }
    }

    /// Sends the operation's usual request with `fields` set, and repeats it after a transient error.
    pub(super) async fn send(&mut self, fields: &Value) -> Result<Answer, CallProblem> {
        let mut tries = 0;
        loop {
            tries += 1;
            let problem = match self.send_once(fields, self.spending.left()).await {
                Ok(answer) => return Ok(answer),
                Err(problem) => problem,
            };
            let may_repeat = match problem.code {
                code if code.status() == 429 => tries < MAX_LIMITED_TRIES,
                code => tries < 2 && !matches!(code.blame(), Blame::Caller | Blame::Operator),
            };
            if !may_repeat {
                return Err(problem);
            }
            self.edge
                .host
                .sleep(problem.retry_after.unwrap_or_default().clamp(RETRY_WAIT.0, RETRY_WAIT.1))
                .await;
        }
    }

    /// Makes one call, unless it may cost more than `allowance`.
    pub(super) async fn send_once(
        &mut self,
        fields: &Value,
        allowance: NanoUsd,
    ) -> Result<Answer, CallProblem> {
        let edge = self.edge;
        let request = RequestId::new(edge.host.wall(), edge.node.rng.next_u128());
        let unsent =
            |rejection: Rejection| CallProblem::new(request, &rejection, &TapObservations::default());
        if edge.host.now() >= self.spending.deadline {
            return Err(unsent(Rejection::new(
                Code::DeadlineExceeded,
                "the verification has used up its time",
            )));
        }
        let caller = identity::identify(Ok(ISOLATED_KEY), &self.store, edge.host.now(), || edge.host.wall());
        let tap = Arc::new(CallTap::new(caller.map_err(|error| unsent(error.into()))?, allowance));
        let response = Box::pin(self.call(request, fields, &tap)).await;
        let is_started = response.is_ok();
        let received = match response {
            Ok(response) => read(response).await,
            Err(rejection) => Err(rejection),
        };
        let observed = tap.take();
        self.account(&observed, is_started);
        let problem = |rejection: Rejection| CallProblem::new(request, &rejection, &observed);
        let (headers, body) = received.map_err(problem)?;
        let (Some(receipt), Some(bound)) = (observed.receipt.clone(), observed.bound) else {
            return Err(problem(Rejection::new(Code::Internal, "the call was not settled")));
        };
        // A stream reports its error in an event, after a successful status.
        if let Some(code) = receipt.code {
            return Err(problem(Rejection::new(code, "the stream ended with an error")));
        }
        let upstream = observed.attempts.last().map(|attempt| attempt.upstream.clone()).unwrap_or_default();
        let answer = Answer { headers, body, receipt, bound, upstream };
        self.billed.push(BilledCall::of(&answer));
        Ok(answer)
    }

    async fn call(&self, request: RequestId, fields: &Value, tap: &Arc<CallTap>) -> HandlerResult {
        let (media_type, body) = requests::encode(self, fields);
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(media_type))]);
        let target = match self.operation {
            Operation::Chat => CallTarget::default(),
            Operation::Embeddings => CallTarget { verb: CallKind::Embed, ..CallTarget::default() },
            Operation::Infer if requests::is_mapped(self) => {
                CallTarget { verb: CallKind::MappedInfer, ..CallTarget::default() }
            }
            Operation::Infer => CallTarget {
                verb: CallKind::Other(Operation::Infer),
                model: self.name.to_string(),
                ..CallTarget::default()
            },
            other => CallTarget { verb: CallKind::Other(other), ..CallTarget::default() },
        };
        let connection = Arc::new(ConnectionInfo {
            http: "verify",
            is_tls: false,
            alt_svc: None,
            metrics: edge_front::config::MetricsAccess::Off,
            connections: Gauge::default(),
            location: ClientLocation::Stored,
            share: None,
            peer: None,
        });
        let head = RequestHead { request, key: Ok(ISOLATED_KEY), target, connection, headers };
        let arrival = self.edge.arrive(head, CallOrigin::Verification(Arc::clone(tap)))?;
        edge_pipeline::call_boxed(self.edge, arrival, RequestBody::Buffered(Some(body))).await
    }

    /// Adds a call's cost to the spending. A response that was abandoned before its settlement counts with its hold.
    fn account(&mut self, observed: &TapObservations, is_started: bool) {
        let held = observed.bound.and_then(|bound| bound.cost).filter(|_| is_started);
        let cost = observed.receipt.as_ref().map(|receipt| receipt.cost).or(held).unwrap_or_default();
        self.spending.spent = self.spending.spent.saturating_add(cost).saturating_add(observed.overhead);
        self.spending.calls += u32::from(is_started || observed.receipt.is_some());
        for attempt in observed.attempts.iter().filter(|attempt| attempt.code == Some(Code::UpstreamAuth)) {
            let key = attempt.provider_key.as_ref().map(|key| format!(" (key {key})")).unwrap_or_default();
            self.rejected.insert(format!("{}{key}", attempt.upstream));
        }
    }
}

async fn read(response: Response<ResponseBody>) -> Result<(HeaderMap, Bytes), Rejection> {
    let (head, mut body) = response.into_parts();
    let mut received = BytesMut::new();
    let cut = |_aborted| Rejection::new(Code::UpstreamCut, "the response ended early");
    while let Some(chunk) = body.next_chunk().await.map_err(cut)? {
        if received.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(Rejection::new(
                Code::UpstreamInvalid,
                format!("the response exceeds {MAX_RESPONSE_BYTES} bytes"),
            ));
        }
        received.extend_from_slice(&chunk);
    }
    Ok((head.headers, received.freeze()))
}
