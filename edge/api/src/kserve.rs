//! KServe V2 over REST. The edge serves health and metadata from the models' declarations; only inference goes to a
//! server.

use base::Code;
use bytes::Bytes;
use dialect::ClientApi;
use dialect::kserve::proto::{ModelMetadata, ProtoTensor, ServerMetadata};
use dialect::kserve::{self, InferDirection, InferMessage, grpc, rest};
use edge_front::ingress::{CallKind, CallTarget, PathError, RequestBody, ResponseBody};
use edge_front::rejection::{HandlerResult, Rejection};
use edge_route::destination;
use edge_route::routing::RouteError;
use edge_route::upload::read_body;
use http::header::CONTENT_TYPE;
use http::response::Parts;
use http::{HeaderMap, HeaderValue, Method, Response};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use wire::catalog::{Operation, schema};

use super::EndpointRequest;
use crate::info;

pub(super) async fn handle(endpoint: &EndpointRequest, body: RequestBody) -> HandlerResult {
    let path = percent_decode_str(endpoint.head.uri.path().trim_end_matches('/')).decode_utf8_lossy();
    let model = path.strip_prefix("/v2/models/");
    let named = |name: &str| {
        name.rsplit_once("/versions/")
            .map_or_else(|| name.to_owned(), |(model, version)| kserve::join_name(model, version))
    };
    if let Some(name) = model.and_then(|rest| rest.strip_suffix("/infer")) {
        endpoint.require_method(&Method::POST)?;
        return infer(endpoint, named(name), body).await;
    }
    endpoint.require_method(&Method::GET).map_err(|_other| PathError::NotFound)?;
    let page = match (&*path, model.map(|rest| rest.strip_suffix("/ready").ok_or(rest))) {
        ("/v2/health/live", _) => json!({"live": true}),
        ("/v2/health/ready", _) => {
            let page = info::ready(&endpoint.edge);
            if !page.status().is_success() {
                return Ok(page);
            }
            json!({"ready": true})
        }
        ("/v2", _) => {
            let ServerMetadata { name, version, extensions } = server_metadata(endpoint)?;
            json!({"name": name, "version": version, "extensions": extensions})
        }
        (_, Some(Ok(name))) => json!({"name": metadata(endpoint, &named(name))?.name, "ready": true}),
        (_, Some(Err(name))) => metadata_json(&metadata(endpoint, &named(name))?),
        (_, None) => return Err(PathError::NotFound.into()),
    };
    Ok(info::json(page.to_string().into()))
}

pub(super) fn server_metadata(endpoint: &EndpointRequest) -> Result<ServerMetadata, Rejection> {
    endpoint.caller()?;
    Ok(ServerMetadata {
        name: "portolan".into(),
        version: env!("CARGO_PKG_VERSION").into(),
        extensions: vec!["binary_tensor_data".into()],
    })
}

/// Metadata of the first model of that name that takes tensors.
pub(super) fn metadata(endpoint: &EndpointRequest, name: &str) -> Result<ModelMetadata, Rejection> {
    let caller = endpoint.caller()?;
    let resolved_route = destination::find_name(&caller, name).ok();
    let mut models = resolved_route
        .into_iter()
        .flat_map(|resolved_route| resolved_route.candidates())
        .filter(|candidate| candidate.not_live.is_none())
        .map(|candidate| &candidate.model);
    let schema = &models
        .find(|model| model.operations.contains(&Operation::Infer))
        .ok_or(RouteError::ModelNotFound)?
        .schema;
    let tensor = |one: &schema::TensorSpec| ProtoTensor {
        name: one.name.clone(),
        datatype: one.datatype.as_str().into(),
        shape: one.shape.clone(),
        ..ProtoTensor::default()
    };
    let [inputs, outputs] = [&schema.inputs, &schema.outputs].map(|all| all.iter().map(tensor).collect());
    Ok(ModelMetadata {
        name: name.to_owned(),
        versions: Vec::new(),
        platform: "portolan".into(),
        inputs,
        outputs,
    })
}

/// Whether a response body is a protocol buffer.
pub(super) fn is_protobuf(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind == grpc::UNFRAMED_MEDIA_TYPE)
}

/// Parses a complete response in either encoding.
pub(super) fn parse_response(headers: &HeaderMap, body: &Bytes) -> Result<InferMessage, Rejection> {
    let read = if is_protobuf(headers) {
        grpc::read(InferDirection::Response, body)
    } else {
        read(InferDirection::Response, headers, body)
    };
    read.map_err(|unfit| {
        Rejection::new(Code::UpstreamInvalid, format!("The model's response cannot be converted: {unfit}."))
    })
}

fn read(
    side: InferDirection,
    headers: &HeaderMap,
    body: &Bytes,
) -> Result<InferMessage, dialect::canon::ConversionError> {
    rest::read(
        side,
        body,
        headers.get(rest::JSON_LENGTH_HEADER).map(HeaderValue::as_bytes),
        &mut ClientApi::Openai.losses(),
    )
}

fn metadata_json(model: &ModelMetadata) -> Value {
    let tensor = |one: &ProtoTensor| json!({"name": one.name, "datatype": one.datatype, "shape": one.shape});
    let [inputs, outputs] =
        [&model.inputs, &model.outputs].map(|all| all.iter().map(tensor).collect::<Value>());
    json!({"name": model.name, "platform": model.platform, "inputs": inputs, "outputs": outputs})
}

async fn infer(endpoint: &EndpointRequest, model: String, body: RequestBody) -> HandlerResult {
    let edge = &endpoint.edge;
    let headers = &endpoint.head.headers;
    let caller = endpoint.caller()?;
    let reading = std::pin::pin!(read_body(&edge.node, &caller, headers, body));
    let body = edge.admission.read_under_limits(&caller, ClientApi::Openai, reading).await?;
    let answered = endpoint
        .call(
            endpoint.request,
            CallTarget { verb: CallKind::Other(Operation::Infer), model, ..CallTarget::default() },
            body.clone(),
        )
        .await?;
    if !is_protobuf(answered.headers()) {
        return Ok(answered);
    }
    let (head, answer) = answered.into_parts();
    let answer = answer.read_to_end(edge.dispatcher.response_memory()).await?;
    let headers = headers.clone();
    let converting = edge
        .host
        .compute_if_large(body.len() + answer.len(), move || to_rest(head, &answer, &headers, &body));
    converting.await?
}

/// Converts a gRPC response to the encoding that the request with `headers` and `body` asks for.
fn to_rest(mut head: Parts, answer: &Bytes, headers: &HeaderMap, body: &Bytes) -> HandlerResult {
    let answer = parse_response(&head.headers, answer)?;
    let written = rest::write_response(&answer, &read(InferDirection::Request, headers, body)?)?;
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(written.media_type()));
    if let Some(length) = written.json_length {
        head.headers.insert(rest::JSON_LENGTH_HEADER, length.into());
    }
    Ok(Response::from_parts(head, ResponseBody::buffered(written.pieces.concat().into())))
}
