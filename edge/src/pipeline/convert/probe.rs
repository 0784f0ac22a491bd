//! The smallest call of a model, written as a caller's would be (RES-5).

use base::WallMs;
use edge_core::bound::Bound;
use egress::Probe;
use serde_json::json;
use wire::catalog::{Model, Operation};

use crate::ingress::{Asks, Verb};

/// `None` where probes are off, or the model takes only what cannot be made up here: sound, images, tensors.
pub(crate) fn probe(model: &Model) -> Option<Probe> {
    model.operations.iter().filter(|_| model.serving.probe).find_map(|&operation| {
        let (verb, body) = match operation {
            Operation::Chat => (Verb::Answer, json!({"model": model.name, "messages": [{"role": "user", "content": "Hi"}], "max_tokens": 1})),
            Operation::Embeddings => (Verb::Embed, json!({"model": model.name, "input": "Hi"})),
            Operation::Completions => (Verb::Other(operation), json!({"model": model.name, "prompt": "Hi", "max_tokens": 1})),
            Operation::Moderations => (Verb::Other(operation), json!({"model": model.name, "input": "Hi"})),
            Operation::Rerank => (Verb::Other(operation), json!({"model": model.name, "query": "Hi", "documents": ["Hi"]})),
            _of_media => return None,
        };
        let call = super::read(&Asks { verb, ..Asks::default() }, body.to_string().into()).ok()?;
        let bound = Bound::of(&call.size(model), operation, model, false, WallMs::default());
        let written = call.written((model, &bound)).ok().filter(|written| written.labels.is_empty())?;
        Some(Probe { operation, body: written.body.at_hand()?.clone(), timeouts: model.timeouts })
    })
}
