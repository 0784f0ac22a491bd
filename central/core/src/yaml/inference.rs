//! Parsing and export of a model's `tensors`, `batching` and `max_audio_s`.

use serde_json::{Map, Value as Json, json};
use settings::{FieldReader, SettingValue, ValueKind, text, whole};
use wire::catalog::policy::inference::{
    Batching, InferencePolicy, InputBinding, InputSource, OutputBinding, OutputFormat, TensorMapping,
};

use super::values::{self, token, variant};

/// The sources that are written as one word.
const NAMED_SOURCES: [(&str, InputSource); 4] = [
    ("bytes", InputSource::Bytes),
    ("samples", InputSource::Samples),
    ("sample_count", InputSource::SampleCount),
    ("sample_rate", InputSource::SampleRate),
];

const SOURCE_HINT: &str = "must be bytes, samples, sample_count, sample_rate, {parameter: NAME}, {parameter: NAME, default: VALUE} or {value: VALUE}";

/// OpenAI's limit on the inputs of one embeddings request.
const MAX_INPUTS: u32 = 2_048;

const MAX_AUDIO_S: u32 = 24 * 3_600;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<InferencePolicy> {
    let (tensors, batching) = (fields.mapping("tensors", tensors), fields.mapping("batching", batching));
    let max_audio_s = fields.optional("max_audio_s", |value| within(value, 1, MAX_AUDIO_S));
    Some(InferencePolicy {
        tensors: tensors?,
        batching: batching?,
        max_audio_ms: max_audio_s?.map(|s| s * 1_000),
    })
}

fn batching(fields: &mut FieldReader<'_, '_>) -> Option<Batching> {
    let default = Batching::default();
    let max_requests =
        fields.or("max_requests", |value| within(value, 2, Batching::MAX_REQUESTS), default.max_requests);
    let max_inputs = fields.or("max_inputs", |value| within(value, 2, MAX_INPUTS), default.max_inputs);
    let max_wait_ms =
        fields.or("max_wait_ms", |value| within(value, 1, Batching::MAX_WAIT_MS), default.max_wait_ms);
    Some(Batching { max_requests: max_requests?, max_inputs: max_inputs?, max_wait_ms: max_wait_ms? })
}

fn tensors(fields: &mut FieldReader<'_, '_>) -> Option<TensorMapping> {
    let (inputs, outputs) =
        (fields.entries("inputs", text, source), fields.entries("outputs", token, output));
    if inputs.as_ref().is_some_and(|inputs| inputs.is_empty()) {
        fields.missing("inputs", "is required; give each input tensor a source, as {IMAGE: bytes}");
        return None;
    }
    Some(TensorMapping {
        inputs: inputs?.into_iter().map(|(tensor, source)| InputBinding { tensor, source }).collect(),
        outputs: outputs?
            .into_iter()
            .map(|(field, (tensor, format))| OutputBinding { field, tensor, format })
            .collect(),
    })
}

fn source(value: &SettingValue) -> Result<InputSource, String> {
    let literal = |value| values::json(value).map(|json| json.to_string());
    match members(value, ["parameter", "default", "value"]) {
        Some([Some(name), default, None]) => {
            let name = token(name).map_err(|why| format!("has a `parameter` that {why}"))?;
            Ok(InputSource::Parameter { name, default: default.map(literal).transpose()? })
        }
        Some([None, None, Some(constant)]) => literal(constant).map(InputSource::Constant),
        Some(_) | None => {
            let given = text(value).unwrap_or_default();
            let known = NAMED_SOURCES.into_iter().find(|(name, _source)| *name == given);
            known.map(|(_name, source)| source).ok_or_else(|| SOURCE_HINT.to_owned())
        }
    }
}

fn output(value: &SettingValue) -> Result<(String, OutputFormat), String> {
    match members(value, ["tensor", "format"]) {
        Some([Some(tensor), format]) => {
            Ok((text(tensor)?, format.map(variant).transpose()?.unwrap_or_default()))
        }
        Some(_) | None => match text(value) {
            Ok(tensor) => Ok((tensor, OutputFormat::default())),
            Err(_no_name) => Err("must be a tensor's name, or {tensor: NAME, format: FORMAT}".to_owned()),
        },
    }
}

/// The values of `names`, if `value` is a mapping without other fields.
fn members<'a, const N: usize>(
    value: &'a SettingValue,
    names: [&str; N],
) -> Option<[Option<&'a SettingValue>; N]> {
    let ValueKind::Map(fields) = &value.kind else { return None };
    let find = |name: &str| fields.iter().find(|(key, _value)| key.name == name).map(|(_key, value)| value);
    fields.iter().all(|(key, _value)| names.contains(&key.name.as_str())).then(|| names.map(find))
}

fn within(value: &SettingValue, low: u32, high: u32) -> Result<u32, String> {
    Some(whole(value)?)
        .filter(|given| (low..=high).contains(given))
        .ok_or_else(|| format!("must be from {low} to {high}"))
}

/// The model's fields; those that are not set are null.
pub(super) fn to_json(policy: &InferencePolicy) -> Json {
    let tensors = policy.tensors.as_ref().map(|mapping| {
        let input = |one: &InputBinding| (one.tensor.clone(), source_json(&one.source));
        let output = |one: &OutputBinding| match one.format {
            OutputFormat::Nested => (one.field.clone(), json!(one.tensor)),
            format => (one.field.clone(), json!({"tensor": one.tensor, "format": format})),
        };
        let outputs: Map<_, _> = mapping.outputs.iter().map(output).collect();
        json!({
            "inputs": mapping.inputs.iter().map(input).collect::<Map<_, _>>(),
            "outputs": (!outputs.is_empty()).then_some(outputs),
        })
    });
    json!({"tensors": tensors, "batching": policy.batching, "max_audio_s": policy.max_audio_ms.map(|ms| ms / 1_000)})
}

fn source_json(source: &InputSource) -> Json {
    match source {
        InputSource::Parameter { name, default } => {
            json!({"parameter": name, "default": default.as_deref().map(values::template_json)})
        }
        InputSource::Constant(json) => json!({"value": values::template_json(json)}),
        named => json!(
            NAMED_SOURCES.into_iter().find(|(_name, source)| source == named).map(|(name, _source)| name)
        ),
    }
}
