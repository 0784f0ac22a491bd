//! KServe V2 over REST. Health and metadata are the mesh's own, from what models declare; only inference goes to a server.

use std::io::Read;

use base::Code;
use bytes::Bytes;
use dialect::Api;
use dialect::kserve::proto::{ModelMetadata, ServerMetadata, Tensor};
use dialect::kserve::{self, Message, Side, grpc, rest};
use egress::Room;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Response};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use wire::catalog::{Operation, schema};

use super::Door;
use crate::api::info;
use crate::ingress::{Answer, Asks, BodyError, NoCall, Upload, Verb};
use crate::pipeline::Handled;
use crate::pipeline::admission::shares;
use crate::pipeline::routing::NoRoute;
use crate::pipeline::upload::body;
use crate::rejection::Rejection;

pub(super) async fn enter(door: &Door, body: Upload) -> Handled {
    let path = percent_decode_str(door.head.uri.path().trim_end_matches('/')).decode_utf8_lossy();
    let model = path.strip_prefix("/v2/models/");
    let named = |name: &str| {
        name.rsplit_once("/versions/")
            .map_or_else(|| name.to_owned(), |(model, version)| kserve::join_name(model, version))
    };
    if let Some(name) = model.and_then(|rest| rest.strip_suffix("/infer")) {
        door.only(&Method::POST)?;
        return infer(door, named(name), body).await;
    }
    door.only(&Method::GET).map_err(|_other| NoCall::Path)?;
    let page = match (&*path, model.map(|rest| rest.strip_suffix("/ready").ok_or(rest))) {
        ("/v2/health/live", _) => json!({"live": true}),
        ("/v2/health/ready", _) => {
            let page = info::ready(&door.edge);
            if !page.status().is_success() {
                return Ok(page);
            }
            json!({"ready": true})
        }
        ("/v2", _) => {
            let ServerMetadata { name, version, extensions } = server(door)?;
            json!({"name": name, "version": version, "extensions": extensions})
        }
        (_, Some(Ok(name))) => json!({"name": metadata(door, &named(name))?.name, "ready": true}),
        (_, Some(Err(name))) => described(&metadata(door, &named(name))?),
        (_, None) => return Err(NoCall::Path.into()),
    };
    Ok(info::json(page.to_string().into()))
}

pub(super) fn server(door: &Door) -> Result<ServerMetadata, Rejection> {
    door.caller()?;
    Ok(ServerMetadata {
        name: "portolan".into(),
        version: env!("CARGO_PKG_VERSION").into(),
        extensions: vec!["binary_tensor_data".into()],
    })
}

/// Of the first model of that name which takes tensors.
pub(super) fn metadata(door: &Door, name: &str) -> Result<ModelMetadata, Rejection> {
    let caller = door.caller()?;
    let offer = caller.snapshot().offer(name).filter(|_offer| caller.principal().may_ask(name));
    let mut models = offer.into_iter().flat_map(|offer| offer.candidates()).map(|candidate| &candidate.model);
    let schema =
        &models.find(|model| model.operations.contains(&Operation::Infer)).ok_or(NoRoute::Unknown)?.schema;
    let tensor = |one: &schema::Tensor| Tensor {
        name: one.name.clone(),
        datatype: one.datatype.as_str().into(),
        shape: one.shape.clone(),
        ..Tensor::default()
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

/// Whether a server answered with a protocol buffer.
pub(super) fn is_bare(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind == grpc::BARE)
}

/// A server's whole answer, whichever form it has.
pub(super) fn response(headers: &HeaderMap, body: &Bytes) -> Result<Message, Rejection> {
    let read =
        if is_bare(headers) { grpc::read(Side::Response, body) } else { read(Side::Response, headers, body) };
    read.map_err(|unfit| {
        Rejection::new(Code::UpstreamInvalid, format!("The model's answer cannot be converted: {unfit}."))
    })
}

fn read(side: Side, headers: &HeaderMap, body: &Bytes) -> Result<Message, dialect::canon::Unfit> {
    rest::read(
        side,
        body,
        headers.get(rest::JSON_LENGTH).map(HeaderValue::as_bytes),
        &mut Api::Openai.losses(),
    )
}

fn described(model: &ModelMetadata) -> Value {
    let tensor = |one: &Tensor| json!({"name": one.name, "datatype": one.datatype, "shape": one.shape});
    let [inputs, outputs] =
        [&model.inputs, &model.outputs].map(|all| all.iter().map(tensor).collect::<Value>());
    json!({"name": model.name, "platform": model.platform, "inputs": inputs, "outputs": outputs})
}

async fn infer(door: &Door, model: String, body: Upload) -> Handled {
    let (edge, headers, caller) = (&door.edge, &door.head.headers, door.caller()?);
    let reading = std::pin::pin!(body::whole(edge, &caller, headers, body));
    let mut body = shares::read_under_limits(edge, &caller, Api::Openai, reading).await?;
    if let Some(coding) = headers.get(CONTENT_ENCODING).filter(|coding| *coding != "identity").cloned() {
        let (room, limit) = (door.bodies(), edge.guard.body_bytes);
        body = edge
            .host
            .compute(move || inflated(&coding, &body, &room, limit))
            .await
            .map_err(|_gone| BodyError::Truncated)??;
    }
    let answered = door
        .call(
            door.request,
            Asks { verb: Verb::Other(Operation::Infer), model, ..Asks::default() },
            body.clone(),
        )
        .await?;
    if !is_bare(answered.headers()) {
        return Ok(answered);
    }
    let (mut head, answer) = answered.into_parts();
    let answer = response(&head.headers, &answer.gathered(edge.dispatcher.answers()).await?)?;
    let written = rest::write_response(&answer, &read(Side::Request, headers, &body)?)?;
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(written.media_type()));
    if let Some(length) = written.json_length {
        head.headers.insert(rest::JSON_LENGTH, length.into());
    }
    Ok(Response::from_parts(head, Answer::whole(written.pieces.concat().into())))
}

/// The limit is of what comes out.
fn inflated(coding: &HeaderValue, body: &[u8], room: &Room, limit: usize) -> Result<Bytes, Rejection> {
    let mut reader: Box<dyn Read> = match coding.as_bytes() {
        b"gzip" => Box::new(MultiGzDecoder::new(body)),
        b"deflate" => Box::new(ZlibDecoder::new(body)),
        _other => {
            return Err(Rejection::new(
                Code::UnsupportedMediaType,
                "Send the body as it is, or in gzip or deflate.",
            ));
        }
    };
    let mut all = room.gather();
    while all.len() <= limit {
        let mut piece = Vec::new();
        let read = reader.by_ref().take(64 * 1024).read_to_end(&mut piece);
        if read.map_err(|_damaged| {
            Rejection::new(Code::InvalidRequest, "The body is not in its Content-Encoding.")
        })? == 0
        {
            return Ok(all.finish());
        }
        all.push(piece.into()).map_err(BodyError::NoRoom)?;
    }
    Err(BodyError::TooLarge { limit }.into())
}
