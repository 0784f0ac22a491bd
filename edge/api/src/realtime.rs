//! The endpoint of OpenAI's Realtime API: checks the WebSocket handshake and submits the session to the pipeline as one call.

use dialect::canon::ConversionError;
use edge_front::ingress::{self, CallKind, CallTarget};
use edge_front::rejection::HandlerResult;
use edge_pipeline::websocket;
use wire::catalog::Operation;

use crate::EndpointRequest;

pub(super) async fn handle(endpoint: EndpointRequest) -> HandlerResult {
    endpoint.caller()?;
    let headers = websocket::handshake(&endpoint.head)?;
    let model = ingress::parameter(&endpoint.head.uri, "model")
        .or_else(|| ingress::parameter(&endpoint.head.uri, "deployment"))
        .ok_or_else(|| ConversionError::new("model", "is missing; open /v1/realtime?model=NAME"))?;
    let target = CallTarget { verb: CallKind::Other(Operation::Realtime), ..CallTarget::default() };
    let fields = serde_json::json!({"model": model, "stream": true});
    let mut response = endpoint.call(endpoint.request, target, fields.to_string().into()).await?;
    response.headers_mut().extend(headers);
    Ok(response)
}
