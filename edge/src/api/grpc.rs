//! KServe V2 over gRPC, on the listeners' HTTP/2. tonic frames messages and writes trailers; messages stay encoded, so that fields
//! which are not known here reach a server of the same protocol.

mod codec;
mod streaming;

use base::Code;
use bytes::Bytes;
use dialect::kserve::proto::{Envelope, Flag};
use dialect::kserve::{Side, grpc, rest};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use http::{HeaderMap, Method, Request, Response, Version};
use tonic::metadata::MetadataMap;
use tonic::server::{Grpc, StreamingService};
use tonic::{Status, Streaming};

use super::{Door, kserve};
use crate::api::info;
use crate::ingress::{Answer, Asks, BodyError, Upload, Verb};
use crate::pipeline::Handled;
use crate::rejection::Rejection;

type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// Serves one call. On the wire, a unary method is a stream of one message each way.
struct Service(Option<Door>);

pub(super) async fn enter(door: Door, body: Upload) -> Handled {
    door.only(&Method::POST)?;
    if door.head.version != Version::HTTP_2 {
        return Err(Rejection::new(
            Code::InvalidRequest,
            "gRPC is served over HTTP/2 only. The same models have REST paths below /v2.",
        ));
    }
    let (codec, body) = codec::open(&door.bodies(), body);
    let (limit, request) = (door.edge.guard.body_bytes, Request::from_parts(door.head.clone(), body));
    Ok(Grpc::new(codec)
        .max_decoding_message_size(limit)
        .streaming(Service(Some(door)), request)
        .await
        .map(Answer::grpc))
}

impl StreamingService<Bytes> for Service {
    type Response = Bytes;
    type ResponseStream = Messages;
    type Future = BoxFuture<'static, Result<tonic::Response<Messages>, Status>>;

    fn call(&mut self, request: tonic::Request<Streaming<Bytes>>) -> Self::Future {
        let door = self.0.take();
        async {
            serve(door.ok_or_else(|| Status::internal("the call was served"))?, request.into_inner()).await
        }
        .boxed()
    }
}

async fn serve(door: Door, mut requests: Streaming<Bytes>) -> Result<tonic::Response<Messages>, Status> {
    let (method, refused) =
        (door.head.uri.path().strip_prefix(grpc::SERVICE).unwrap_or_default(), |rejection| {
            door.counted(rejection).grpc()
        });
    let (headers, message) = match method {
        "ServerLive" => page(&Flag { value: true }),
        "ServerReady" => page(&Flag { value: info::ready(&door.edge).status().is_success() }),
        "ServerMetadata" => page(&kserve::server(&door).map_err(refused)?),
        "ModelStreamInfer" => {
            door.caller().map_err(refused)?;
            return Ok(streaming::serve(door.of_many(), requests).into());
        }
        "ModelReady" | "ModelMetadata" | "ModelInfer" => {
            door.caller().map_err(refused)?;
            let within = door.edge.guard.body_time;
            let request = door
                .edge
                .host
                .timeout(within, requests.message())
                .await
                .map_err(|_late| refused(BodyError::Slow(within).into()))??;
            unary(&door, method, request.unwrap_or_default()).await.map_err(refused)?
        }
        _other => {
            return Err(Status::unimplemented(
                "Served are health, metadata, ModelInfer and ModelStreamInfer.",
            ));
        }
    };
    Ok(tonic::Response::from_parts(
        MetadataMap::from_headers(headers),
        stream::iter([Ok(message)]).boxed(),
        http::Extensions::new(),
    ))
}

async fn unary(door: &Door, method: &str, request: Bytes) -> Result<(HeaderMap, Bytes), Rejection> {
    if method == "ModelInfer" {
        return whole(
            door,
            door.call(door.request, Asks { verb: Verb::Grpc, ..Asks::default() }, request).await?,
        )
        .await;
    }
    let metadata = kserve::metadata(door, &grpc::decode::<Envelope>(&request)?.name());
    Ok(if method == "ModelReady" { page(&Flag { value: metadata.is_ok() }) } else { page(&metadata?) })
}

/// A server's whole answer as a `ModelInferResponse`, and the headers that go with it.
async fn whole(door: &Door, answered: Response<Answer>) -> Result<(HeaderMap, Bytes), Rejection> {
    let (mut head, answer) = answered.into_parts();
    let mut body = answer.gathered(door.edge.dispatcher.answers()).await?;
    if !kserve::is_bare(&head.headers) {
        body = grpc::write(Side::Response, &kserve::response(&head.headers, &body)?).concat().into();
    }
    head.headers.remove(rest::JSON_LENGTH);
    Ok((head.headers, body))
}

fn page(message: &impl prost::Message) -> (HeaderMap, Bytes) {
    (HeaderMap::new(), message.encode_to_vec().into())
}
