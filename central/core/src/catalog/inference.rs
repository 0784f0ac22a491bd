//! Checks a model's `tensors`, `batching` and `max_audio_s` against its dialect, operations and schema.

use tensors::check_mapping;
use wire::catalog::{Model, Operation};

/// Returns the field and the message of each problem.
pub(super) fn problems(model: &Model) -> Vec<(String, String)> {
    let policy = &model.policy.inference;
    let mut problems = Vec::new();
    let mut add = |field: &str, message: &str| problems.push((field.to_owned(), message.to_owned()));
    if policy.max_audio_ms.is_some() && model.schema.wav.is_none() {
        add("max_audio_s", "applies to a model with `schema.wav`; add that, or leave this out");
    }
    if let Some(problem) = policy.batching.and_then(|_limits| batching_problem(model)) {
        add("batching", problem);
    }
    match &policy.tensors {
        Some(mapping) if model.dialect.supports(Operation::Infer) => {
            problems.extend(check_mapping(model, mapping));
        }
        Some(_mapping) => add(
            "tensors",
            "needs `dialect: kserve`, `kserve-grpc`, `triton` or `triton-grpc`; set one of them",
        ),
        None => {}
    }
    problems
}

fn batching_problem(model: &Model) -> Option<&'static str> {
    let schema = &model.schema;
    let has = |operation| model.operations.contains(&operation);
    if has(Operation::Embeddings) {
        let needs = "of embeddings needs `dialect: openai`, `cohere` or `ollama`; leave it out";
        return model.dialect.embeddings_field().is_none().then_some(needs);
    }
    if !has(Operation::Infer) {
        return Some("applies to `embeddings` and `infer`; leave it out");
    }
    // A list of segments has a first dimension of any size too, but it is not that of the batch.
    if model.operations.iter().any(|operation| operation.takes_audio()) {
        return Some("does not apply to a model that transcribes; leave it out");
    }
    let has_rows = [&schema.inputs, &schema.outputs]
        .into_iter()
        .all(|tensors| !tensors.is_empty() && tensors.iter().all(|tensor| tensor.shape.first() == Some(&-1)));
    (!has_rows).then_some("needs `schema.inputs` and `schema.outputs`, each with -1 as its first dimension, which is that of the batch")
}
