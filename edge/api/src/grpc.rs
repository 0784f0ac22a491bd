//! KServe V2 over gRPC, on the listeners' HTTP/2. tonic frames messages and writes trailers. Messages stay encoded, so
//! that unknown fields reach a server of the same protocol.

mod codec;
mod streaming;

use base::Code;
use bytes::Bytes;
use dialect::kserve::proto::{HealthResponse, InferHeader};
use dialect::kserve::{InferDirection, grpc, rest};
use edge_front::ingress::{BodyError, CallKind, CallTarget, RequestBody, ResponseBody};
use edge_front::rejection::{HandlerResult, Rejection};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use http::{HeaderMap, Method, Request, Response, Version};
use tonic::metadata::MetadataMap;
use tonic::server::{Grpc, StreamingService};
use tonic::{Status, Streaming};

use super::{EndpointRequest, kserve};
use crate::info;

type MessageStream = BoxStream<'static, Result<Bytes, Status>>;

/// Serves one call. On the wire, a unary method is a stream of one message each way.
struct GrpcService(Option<EndpointRequest>);

pub(super) async fn handle(endpoint: EndpointRequest, body: RequestBody) -> HandlerResult {
    endpoint.require_method(&Method::POST)?;
    if endpoint.head.version != Version::HTTP_2 {
        return Err(Rejection::new(
            Code::InvalidRequest,
            "gRPC is served over HTTP/2 only. The same models have REST paths below /v2.",
        ));
    }
    let (codec, body) = codec::open(&endpoint.body_memory(), body);
    let limit = endpoint.edge.node.limits.body_bytes;
    let request = Request::from_parts(endpoint.head.clone(), body);
    Ok(Grpc::new(codec)
        .max_decoding_message_size(limit)
        .streaming(GrpcService(Some(endpoint)), request)
        .await
        .map(ResponseBody::grpc))
}

impl StreamingService<Bytes> for GrpcService {
    type Response = Bytes;
    type ResponseStream = MessageStream;
    type Future = BoxFuture<'static, Result<tonic::Response<MessageStream>, Status>>;

    fn call(&mut self, request: tonic::Request<Streaming<Bytes>>) -> Self::Future {
        let endpoint = self.0.take();
        async {
            serve(
                endpoint.ok_or_else(|| Status::internal("the request was already served"))?,
                request.into_inner(),
            )
            .await
        }
        .boxed()
    }
}

async fn serve(
    endpoint: EndpointRequest,
    mut requests: Streaming<Bytes>,
) -> Result<tonic::Response<MessageStream>, Status> {
    let method = endpoint.head.uri.path().strip_prefix(grpc::SERVICE_PREFIX).unwrap_or_default();
    let refused = |rejection| endpoint.count_rejection(rejection).into_grpc();
    let (headers, message) = match method {
        "ServerLive" => encode_reply(&HealthResponse { value: true }),
        "ServerReady" => {
            encode_reply(&HealthResponse { value: info::ready(&endpoint.edge).status().is_success() })
        }
        "ServerMetadata" => encode_reply(&kserve::server_metadata(&endpoint).map_err(refused)?),
        "ModelStreamInfer" => {
            endpoint.caller().map_err(refused)?;
            return Ok(streaming::serve(endpoint.without_idempotency_key(), requests).into());
        }
        "ModelReady" | "ModelMetadata" | "ModelInfer" => {
            endpoint.caller().map_err(refused)?;
            let within = endpoint.edge.node.limits.body_timeout;
            let request = endpoint
                .edge
                .host
                .timeout(within, requests.message())
                .await
                .map_err(|_late| refused(BodyError::Timeout(within).into()))??;
            unary(&endpoint, method, request.unwrap_or_default()).await.map_err(refused)?
        }
        _other => {
            return Err(Status::unimplemented(
                "Supported methods are health, metadata, ModelInfer and ModelStreamInfer.",
            ));
        }
    };
    Ok(tonic::Response::from_parts(
        MetadataMap::from_headers(headers),
        stream::iter([Ok(message)]).boxed(),
        http::Extensions::new(),
    ))
}

async fn unary(
    endpoint: &EndpointRequest,
    method: &str,
    request: Bytes,
) -> Result<(HeaderMap, Bytes), Rejection> {
    if method == "ModelInfer" {
        return buffer_response(
            endpoint,
            endpoint
                .call(endpoint.request, CallTarget { verb: CallKind::Grpc, ..CallTarget::default() }, request)
                .await?,
        )
        .await;
    }
    let metadata = kserve::metadata(endpoint, &grpc::decode::<InferHeader>(&request)?.name());
    Ok(if method == "ModelReady" {
        encode_reply(&HealthResponse { value: metadata.is_ok() })
    } else {
        encode_reply(&metadata?)
    })
}

/// Buffers a server's response as a `ModelInferResponse`, with its headers.
async fn buffer_response(
    endpoint: &EndpointRequest,
    answered: Response<ResponseBody>,
) -> Result<(HeaderMap, Bytes), Rejection> {
    let (mut head, answer) = answered.into_parts();
    let mut body = answer.read_to_end(endpoint.edge.dispatcher.response_memory()).await?;
    if !kserve::is_protobuf(&head.headers) {
        let headers = head.headers.clone();
        let converting = endpoint.edge.host.compute_if_large(body.len(), move || {
            kserve::parse_response(&headers, &body)
                .map(|parsed| grpc::write(InferDirection::Response, &parsed).concat())
        });
        body = converting.await??.into();
    }
    head.headers.remove(rest::JSON_LENGTH_HEADER);
    Ok((head.headers, body))
}

fn encode_reply(message: &impl prost::Message) -> (HeaderMap, Bytes) {
    (HeaderMap::new(), message.encode_to_vec().into())
}
