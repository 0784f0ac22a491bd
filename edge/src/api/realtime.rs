//! The endpoint of OpenAI's Realtime API: checks the WebSocket handshake and submits the session to the pipeline as one call.

use dialect::canon::Unfit;
use wire::catalog::Operation;

use crate::api::Door;
use crate::ingress::{self, Asks, Verb};
use crate::pipeline::{Handled, websocket};

pub(super) async fn enter(door: Door) -> Handled {
    door.caller()?;
    let headers = websocket::handshake(&door.head)?;
    let model = ingress::parameter(&door.head.uri, "model")
        .ok_or_else(|| Unfit::new("model", "is missing; open /v1/realtime?model=NAME"))?;
    let (asks, fields) = (
        Asks { verb: Verb::Other(Operation::Realtime), ..Asks::default() },
        serde_json::json!({"model": model, "stream": true}),
    );
    let mut response = door.call(door.request, asks, fields.to_string().into()).await?;
    response.headers_mut().extend(headers);
    Ok(response)
}
