//! Builds a model's health check: its smallest call, converted like a client's.

use base::WallMs;
use edge_core::bound::CostBound;
use egress::HealthProbe;
use serde_json::json;
use wire::catalog::{Model, Operation};

use crate::ingress::{CallKind, CallTarget};

/// Returns `None` if probes are off, or the model takes only input that cannot be generated here: audio, images or
/// tensors.
pub(crate) fn probe(model: &Model) -> Option<HealthProbe> {
    model.operations.iter().filter(|_| model.serving.probe).find_map(|&operation| {
        let (verb, body) = match operation {
            Operation::Chat => (CallKind::Chat, json!({"model": model.name, "messages": [{"role": "user", "content": "Hi"}], "max_tokens": 1})),
            Operation::Embeddings => (CallKind::Embed, json!({"model": model.name, "input": "Hi"})),
            Operation::Completions => (CallKind::Other(operation), json!({"model": model.name, "prompt": "Hi", "max_tokens": 1})),
            Operation::Moderations => (CallKind::Other(operation), json!({"model": model.name, "input": "Hi"})),
            Operation::Rerank => (CallKind::Other(operation), json!({"model": model.name, "query": "Hi", "documents": ["Hi"]})),
            _of_media => return None,
        };
        let call = super::read(&CallTarget { verb, ..CallTarget::default() }, body.to_string().into()).ok()?;
        let bound = CostBound::of(&call.size(model), operation, model, false, WallMs::default());
        let written = call.serialize((model, &bound)).ok().filter(|written| written.content_headers.is_empty())?;
        Some(HealthProbe { operation, body: written.body.as_bytes()?.clone(), timeouts: model.timeouts })
    })
}
