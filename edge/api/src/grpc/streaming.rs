//! `ModelStreamInfer`. Each request is a separate call; its failure is an `error_message` that does not affect the
//! others. If a response was truncated or requests went unread, the trailers report that too.

use bytes::Bytes;
use dialect::framing::prefixed::{LengthPrefix, PrefixedSplitter};
use dialect::kserve::InferDirection;
use dialect::kserve::grpc::{self, EMPTY_FINAL_RESPONSE_PARAM, FINAL_RESPONSE_PARAM, FRAMED_MEDIA_TYPE};
use dialect::kserve::proto::{InferHeader, ModelStreamInferResponse};
use edge_front::ingress::{BodyAbortedError, BodyEnd, BodySender, CallKind, CallTarget, ResponseBody};
use edge_front::rejection::Rejection;
use edge_route::convert::response::MAX_TRANSLATED_BYTES;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::header::CONTENT_TYPE;
use http_body_util::BodyExt as _;
use tokio::sync::{Mutex, mpsc};
use tonic::{Status, Streaming};

use super::{EndpointRequest, MessageStream};

/// Further requests of a stream are not read while this many are in progress.
const MAX_CONCURRENT_CALLS: usize = 32;

/// State that the requests of one `ModelStreamInfer` stream share.
struct InferStream {
    endpoint: EndpointRequest,
    out: mpsc::Sender<Bytes>,
    /// Serializes requests that belong to a sequence.
    sequence: Mutex<()>,
}

/// The work runs inside the response body, so it is dropped with all its calls if the client stops reading.
pub(super) fn serve(endpoint: EndpointRequest, requests: Streaming<Bytes>) -> MessageStream {
    let body = ResponseBody::streaming(&endpoint.edge.node.stall_monitor.clone(), |sender| {
        run(endpoint, requests, sender)
    });
    body.into_data_stream()
        .map_err(|BodyAbortedError| {
            Status::unavailable("Some requests of this stream did not get a complete response.")
        })
        .boxed()
}

async fn run(endpoint: EndpointRequest, mut requests: Streaming<Bytes>, sender: BodySender) -> BodyEnd {
    let (out, mut responses) = mpsc::channel(1);
    let shared = InferStream { endpoint, out, sequence: Mutex::new(()) };
    let mut calls = FuturesUnordered::new();
    let mut reads = true;
    let mut end = BodyEnd::Complete;
    while reads || !calls.is_empty() || !responses.is_empty() {
        tokio::select! {
            biased;
            () = shared.endpoint.edge.node.draining.requested(), if reads => (reads, end) = (false, BodyEnd::Aborted),
            request = requests.next(), if reads && calls.len() < MAX_CONCURRENT_CALLS => match request {
                Some(Ok(request)) => calls.push(shared.call(request)),
                Some(Err(status)) => {
                    sender.send(grpc::final_message("", &[], status.message().to_owned())).await;
                    (reads, end) = (false, BodyEnd::Aborted);
                }
                None => reads = false,
            },
            Some(response) = responses.recv() => sender.send(response).await,
            Some(is_cut) = calls.next() => end = if is_cut { BodyEnd::Aborted } else { end },
        }
    }
    end
}

impl InferStream {
    /// Runs one call. Returns whether its response was truncated.
    async fn call(&self, request: Bytes) -> bool {
        let envelope: InferHeader = grpc::decode(&request).unwrap_or_default();
        let _turn = if envelope.parameters.contains_key("sequence_id") {
            Some(self.sequence.lock().await)
        } else {
            None
        };
        let Err(rejection) = self.forward_responses(&envelope, request).await else { return false };
        let rejection = self.endpoint.count_rejection(rejection);
        self.send(grpc::final_message(
            envelope.id(),
            &[],
            format!("{}: {}", rejection.code().as_str(), rejection.message()),
        ))
        .await;
        rejection.code() == base::Code::UpstreamCut
    }

    async fn forward_responses(&self, envelope: &InferHeader, request: Bytes) -> Result<(), Rejection> {
        let answered = self
            .endpoint
            .call(
                self.endpoint.next_request_id(),
                CallTarget { verb: CallKind::GrpcStream, ..CallTarget::default() },
                request,
            )
            .await?;
        if answered.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != FRAMED_MEDIA_TYPE) {
            let (_headers, only) = super::buffer_response(&self.endpoint, answered).await?;
            self.send(grpc::final_message(envelope.id(), &only, String::new())).await;
            return Ok(());
        }
        let mut body = answered.into_body();
        let mut frames = PrefixedSplitter::new(LengthPrefix::Grpc, MAX_TRANSLATED_BYTES);
        while let Some(chunk) = body.next_chunk().await? {
            frames.push(&chunk);
            while let Some(frame) = frames.pop().map_err(|_too_long| BodyAbortedError)? {
                if envelope.flag(EMPTY_FINAL_RESPONSE_PARAM) || !is_empty_final(&frame.payload) {
                    self.send(frame.payload).await;
                }
            }
        }
        Ok(())
    }

    async fn send(&self, response: Bytes) {
        // The receiver outlives every call.
        drop(self.out.send(response).await);
    }
}

/// The mesh always requests an empty final response; a client that did not would mistake it for a result.
fn is_empty_final(message: &Bytes) -> bool {
    let response = grpc::decode(message).and_then(|ModelStreamInferResponse { response, .. }| {
        grpc::read(InferDirection::Response, &response)
    });
    response.is_ok_and(|response| response.tensors.is_empty() && response.flag(FINAL_RESPONSE_PARAM))
}
