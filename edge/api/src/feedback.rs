//! `POST /v1/feedback`: a client rates a response for learned routing. Only the edge that served the call knows it, so a
//! rating that arrives elsewhere is passed to the other edges within the client's residency.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Role, TenantName};
use dialect::canon::ConversionError;
use edge_front::identity::Caller;
use edge_front::ingress::RequestBody;
use edge_front::rejection::{HandlerResult, Rejection};
use edge_pipeline::services::Edge;
use edge_route::upload::read_body;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::Method;
use mesh::{FrameReceiver, FrameSender, MeshError};
use serde_json::{Value, json};
use wire::control::NodeAddr;
use wire::exchange;
use wire::feedback::{Feedback, MAX_RATING};

use super::{EndpointRequest, files, info};

/// Timeout for another edge's reply.
const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_BODY_BYTES: usize = 16 << 10;

pub(super) async fn handle(endpoint: &EndpointRequest, body: RequestBody) -> HandlerResult {
    endpoint.require_method(&Method::POST)?;
    let edge = &endpoint.edge;
    let (caller, _permits) = files::admit(endpoint).await?;
    let body = read_body(&edge.node, &caller, &endpoint.head.headers, body).await?;
    let feedback = parse(&body, &caller.principal().tenant)?;
    let is_known = edge.router.scores.rate(&feedback) || ask_others(edge, &caller, &feedback).await?;
    if !is_known {
        let why = "No recent request with this id was served by a group that has `learn`. Send the response's \
                   `x-request-id` within an hour, with a key of the same tenant.";
        return Err(Rejection::new(Code::NotFound, why));
    }
    Ok(info::json(
        json!({"object": "feedback", "request_id": feedback.request.to_string()}).to_string().into(),
    ))
}

fn parse(body: &[u8], tenant: &TenantName) -> Result<Feedback, ConversionError> {
    let body = body.trim_prefix("\u{feff}".as_bytes());
    let fields = Some(body).filter(|body| body.len() <= MAX_BODY_BYTES);
    let fields: Value = fields
        .and_then(|body| serde_json::from_slice(body).ok())
        .filter(Value::is_object)
        .ok_or_else(|| {
            ConversionError::new(
                "body",
                "must be a JSON object of at most 16 KiB with `request_id` and `score`",
            )
        })?;
    let request = fields.get("request_id").and_then(|id| id.as_str()?.parse().ok());
    let request = request
        .ok_or_else(|| ConversionError::new("request_id", "must be the `x-request-id` of a response"))?;
    let score =
        fields.get("score").and_then(|score| score.as_f64().or_else(|| score.as_bool().map(f64::from)));
    let score = score.filter(|score| (0.0..=1.0).contains(score));
    let score =
        score.ok_or_else(|| ConversionError::new("score", "must be a number from 0 to 1, or a boolean"))?;
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the score is from 0 to 1")]
    let rating = (score * f64::from(MAX_RATING)).round() as u16;
    Ok(Feedback { tenant: tenant.clone(), request, rating })
}

/// Returns whether another edge knows the call.
async fn ask_others(edge: &Edge, caller: &Caller, feedback: &Feedback) -> Result<bool, Rejection> {
    let nodes = edge.snapshots.nodes();
    let is_asked = |node: &&NodeAddr| {
        node.role == Role::Edge && node.name != edge.node.name && caller.residency().allows(&node.region)
    };
    let mut replies = FuturesUnordered::new();
    let mut is_complete = true;
    for node in nodes.iter().filter(is_asked) {
        replies.push(edge.dispatcher.mesh().request(node, &exchange::FEEDBACK, feedback, TIMEOUT));
    }
    while let Some(reply) = replies.next().await {
        match reply {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(_) => is_complete = false,
        }
    }
    let why = "An edge that may have served the request cannot be reached. Retry shortly.";
    if is_complete { Ok(false) } else { Err(Rejection::new(Code::MeshUnreachable, why)) }
}

/// Serves a rating that another edge passed on.
pub async fn serve(edge: Arc<Edge>, sender: FrameSender, receiver: FrameReceiver) -> Result<(), MeshError> {
    let handle = |feedback| async move { Some(edge.router.scores.rate(&feedback)) };
    mesh::serve(&exchange::FEEDBACK, sender, receiver, handle).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_score_is_a_fraction_or_a_boolean() {
        let rating = |id: &str, score: &str| {
            let body = format!(r#"{{"request_id": "{id}", "score": {score}, "comment": "ignored"}}"#);
            parse(body.as_bytes(), &"acme".parse().unwrap()).ok().map(|feedback| feedback.rating)
        };
        let id = base::RequestId(7).to_string();
        assert_eq!(
            ["0.25", "1", "true", "false"].map(|score| rating(&id, score)),
            [250, 1_000, 1_000, 0].map(Some)
        );
        assert_eq!(["1.01", "-0.1", "\"1\"", "null", "{"].map(|score| rating(&id, score)), [None; 5]);
        assert_eq!(rating("chatcmpl-1", "1"), None);
    }

    #[test]
    fn a_mutated_body_gives_no_rating_above_the_maximum() {
        let sample = format!(r#"{{"request_id":"{}","score":0.25}}"#, base::RequestId(7));
        let tenant: TenantName = "acme".parse().unwrap();
        fuzzing::check(&[sample], |body| {
            assert!(parse(body, &tenant).ok().is_none_or(|feedback| feedback.rating <= MAX_RATING));
        });
    }
}
