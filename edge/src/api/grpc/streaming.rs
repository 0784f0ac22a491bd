//! `ModelStreamInfer`. Each request is a call of its own, and its failure an `error_message` that leaves its neighbours alone. Where
//! an answer broke off, or requests went unread, the trailers say so too.

use bytes::Bytes;
use dialect::framing::prefixed::{Prefix, Splitter};
use dialect::kserve::Side;
use dialect::kserve::grpc::{self, FINAL, FRAMED, WANTS_FINAL};
use dialect::kserve::proto::{Envelope, StreamResponse};
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::header::CONTENT_TYPE;
use http_body_util::BodyExt as _;
use tokio::sync::{Mutex, mpsc};
use tonic::{Status, Streaming};

use super::{Door, Messages};
use crate::ingress::{Answer, Asks, Broken, End, Outlet, Verb};
use crate::pipeline::convert::response::MAX_WHOLE;
use crate::rejection::Rejection;

/// Requests of one stream that are in progress at once; more are not read.
const AT_ONCE: usize = 32;

struct Shared {
    door: Door,
    out: mpsc::Sender<Bytes>,
    /// Requests of a sequence go one after the other.
    sequence: Mutex<()>,
}

/// It is a flow, and so dropped with all its calls when its caller takes nothing.
pub(super) fn serve(door: Door, requests: Streaming<Bytes>) -> Messages {
    let flow = Answer::flow(&door.edge.flows.clone(), |outlet| run(door, requests, outlet));
    flow.into_data_stream()
        .map_err(|Broken| Status::unavailable("Not every request of this stream was answered in full."))
        .boxed()
}

async fn run(door: Door, mut requests: Streaming<Bytes>, outlet: Outlet) -> End {
    let (out, mut responses) = mpsc::channel(1);
    let shared = Shared { door, out, sequence: Mutex::new(()) };
    let (mut calls, mut reads, mut end) = (FuturesUnordered::new(), true, End::Whole);
    while reads || !calls.is_empty() || !responses.is_empty() {
        tokio::select! {
            biased;
            () = shared.door.edge.draining.wanted(), if reads => (reads, end) = (false, End::Broken),
            request = requests.next(), if reads && calls.len() < AT_ONCE => match request {
                Some(Ok(request)) => calls.push(shared.call(request)),
                Some(Err(status)) => {
                    outlet.send(grpc::last("", &[], status.message().to_owned())).await;
                    (reads, end) = (false, End::Broken);
                }
                None => reads = false,
            },
            Some(response) = responses.recv() => outlet.send(response).await,
            Some(is_cut) = calls.next() => end = if is_cut { End::Broken } else { end },
        }
    }
    end
}

impl Shared {
    /// Says whether its answer broke off.
    async fn call(&self, request: Bytes) -> bool {
        let envelope: Envelope = grpc::decode(&request).unwrap_or_default();
        let _turn = if envelope.parameters.contains_key("sequence_id") {
            Some(self.sequence.lock().await)
        } else {
            None
        };
        let Err(rejection) = self.answer(&envelope, request).await else { return false };
        let rejection = self.door.counted(rejection);
        self.send(grpc::last(
            envelope.id(),
            &[],
            format!("{}: {}", rejection.code().as_str(), rejection.message()),
        ))
        .await;
        rejection.code() == base::Code::UpstreamCut
    }

    async fn answer(&self, envelope: &Envelope, request: Bytes) -> Result<(), Rejection> {
        let answered = self
            .door
            .call(self.door.next_request(), Asks { verb: Verb::GrpcStream, ..Asks::default() }, request)
            .await?;
        if answered.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != FRAMED) {
            let (_headers, only) = super::whole(&self.door, answered).await?;
            self.send(grpc::last(envelope.id(), &only, String::new())).await;
            return Ok(());
        }
        let (mut body, mut frames) = (answered.into_body(), Splitter::new(Prefix::Grpc, MAX_WHOLE));
        while let Some(piece) = body.piece().await? {
            frames.push(&piece);
            while let Some(frame) = frames.pop().map_err(|_too_long| Broken)? {
                if envelope.flag(WANTS_FINAL) || !is_empty_final(&frame.payload) {
                    self.send(frame.payload).await;
                }
            }
        }
        Ok(())
    }

    async fn send(&self, response: Bytes) {
        // Its receiver outlives every call.
        drop(self.out.send(response).await);
    }
}

/// The mesh always asks for one; a caller that did not would take it for a result.
fn is_empty_final(message: &Bytes) -> bool {
    let response = grpc::decode(message)
        .and_then(|StreamResponse { response, .. }| grpc::read(Side::Response, &response));
    response.is_ok_and(|response| response.tensors.is_empty() && response.flag(FINAL))
}
