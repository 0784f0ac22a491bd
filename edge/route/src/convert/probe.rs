//! Builds a model's health check: its smallest call, converted like a client's.

mod generated;

use std::time::Duration;

use base::{ModelName, WallMs};
use edge_core::bound::CostBound;
use edge_core::plan::ModelCandidate;
use edge_front::ingress::{CallKind, CallTarget};
use egress::{BasicCheck, HealthProbe};
use futures_util::FutureExt as _;
use serde_json::json;
use wire::catalog::{Dialect, Model, Operation};

use super::write::SerializedCall;
use super::{BoundedModel, ParseError, ParsedCall};
pub use generated::generate;

/// The largest generated request that is sent periodically.
const MAX_SAMPLE_BYTES: usize = 1 << 20;

/// The check for servers that do not get [`probe`]. `None` if probes are off, and for MCP servers, whose lists are polled.
pub fn basic_check(model: &Model) -> Option<BasicCheck> {
    (model.serving.probe && model.dialect != Dialect::Mcp && model.policy.passthrough.is_none()).then(|| {
        let mut operations = model.operations.iter().filter(|_| !model.name.is_pattern());
        // The body is in memory, so nothing is awaited.
        let sample = operations
            .find_map(|operation| generate(model, *operation, &model.schema.inputs).now_or_never()?.ok()?);
        BasicCheck {
            sample: sample.filter(|(probe, _headers)| probe.body.len() <= MAX_SAMPLE_BYTES),
            timeout: Duration::from_millis(model.timeouts.first_byte_ms.into()),
        }
    })
}

/// The one-token inference. `None` if probes are off, or the model takes no text.
pub fn probe(model: &Model) -> Option<HealthProbe> {
    model.operations.iter().filter(|_| model.serving.probe && !model.name.is_pattern()).find_map(
        |&operation| {
            let written = serialize(&text_call(&model.name, operation)?.0, model)
                .ok()
                .filter(|written| written.content_headers.is_empty())?;
            Some(HealthProbe { operation, body: written.body.as_bytes()?.clone(), timeouts: model.timeouts })
        },
    )
}

/// Whether calls of `operation` can ask for a probe of the model. A client's own account must not pay for one.
pub fn is_possible(candidate: &ModelCandidate, operation: Operation) -> bool {
    use Operation::{Chat, Completions, Embeddings, Moderations, Rerank};
    candidate.model.serving.probe
        && candidate.client_provider.is_none()
        && matches!(operation, Chat | Embeddings | Completions | Moderations | Rerank)
}

/// The smallest call of an operation that takes text and returns little.
pub fn text_call(name: &ModelName, operation: Operation) -> Option<(ParsedCall, CallTarget)> {
    let other = CallKind::Other(operation);
    let (verb, body) = match operation {
        Operation::Chat => (
            CallKind::Chat,
            json!({"model": name, "messages": [{"role": "user", "content": "Hi"}], "max_tokens": 1}),
        ),
        Operation::Embeddings => (CallKind::Embed, json!({"model": name, "input": "Hi"})),
        Operation::Completions => (other, json!({"model": name, "prompt": "Hi", "max_tokens": 1})),
        Operation::Moderations => (other, json!({"model": name, "input": "Hi"})),
        Operation::Rerank => (other, json!({"model": name, "query": "Hi", "documents": ["Hi"]})),
        _of_media => return None,
    };
    let target = CallTarget { verb, ..CallTarget::default() };
    Some((super::read(&target, body.to_string().into()).ok()?, target))
}

fn serialize(call: &ParsedCall, model: &Model) -> Result<SerializedCall, ParseError> {
    let bound = CostBound::of(&call.size(model), call.operation, model, false, WallMs::default());
    call.serialize(BoundedModel { model, bound: &bound })
}
