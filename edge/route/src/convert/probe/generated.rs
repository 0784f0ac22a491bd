//! Generates the probe of one operation: text, silence in the model's audio format, or tensors
//! of zeros in the shapes of its schema.

use bytes::Bytes;
use dialect::kserve::rest::JSON_LENGTH_HEADER;
use edge_front::ingress::{CallKind, CallTarget};
use edge_front::rejection::Rejection;
use egress::{GeneratedProbe, HealthProbe};
use futures_util::TryStreamExt as _;
use http::HeaderMap;
use serde_json::json;
use wire::catalog::schema::{TensorSpec, WavSpec};
use wire::catalog::{Model, Operation};

use crate::convert::{self, ParsedCall};
use crate::upload::MultipartForm;

/// Maximum bytes of a probe's tensors.
const MAX_TENSOR_BYTES: usize = 8 << 20;
/// One `BYTES` element: its length, then its text.
const TEXT_ELEMENT: &[u8] = b"\x02\0\0\0Hi";

/// Returns `None` for images, speech and sessions, whose requests need choices that a schema does not state. `inputs` are
/// the tensors of an inference.
///
/// # Errors
/// The reason why no request can be generated.
pub async fn generate(
    model: &Model,
    operation: Operation,
    inputs: &[TensorSpec],
) -> Result<Option<GeneratedProbe>, String> {
    let target = CallTarget { verb: CallKind::Other(operation), ..CallTarget::default() };
    let call = if operation == Operation::Infer {
        tensor_call(&CallTarget { model: model.name.to_string(), ..target }, inputs)?
    } else if operation.takes_audio() {
        let form = MultipartForm::of_recording(model.name.as_str(), silence(model.schema.wav));
        convert::read_multipart(&target, form).await.map_err(describe)?
    } else {
        let Some((call, _target)) = super::text_call(&model.name, operation) else { return Ok(None) };
        call
    };
    let written = super::serialize(&call, model).map_err(describe)?;
    let operation = if model.policy.inference.tensors.is_some() { Operation::Infer } else { operation };
    let chunks: Vec<Bytes> = written.body.chunks().try_collect().await.map_err(|error| error.to_string())?;
    let headers =
        written.content_headers.into_iter().map(|(name, value)| (name.to_owned(), value.into_bytes()));
    Ok(Some((
        HealthProbe { operation, body: chunks.concat().into(), timeouts: model.timeouts },
        headers.collect(),
    )))
}

fn describe(error: impl Into<Rejection>) -> String {
    error.into().message().to_owned()
}

/// A request with every required input. A dimension of any size gets size 1.
fn tensor_call(target: &CallTarget, inputs: &[TensorSpec]) -> Result<ParsedCall, String> {
    if inputs.is_empty() {
        return Err("neither the model nor the announcement has `schema.inputs`".to_owned());
    }
    let mut described = Vec::new();
    let mut data = Vec::new();
    for input in inputs.iter().filter(|input| !input.optional) {
        let shape: Vec<usize> = input.shape.iter().map(|size| usize::try_from(*size).unwrap_or(1)).collect();
        let element = input.datatype.width().map_or_else(|| TEXT_ELEMENT.to_vec(), |width| vec![0; width]);
        let size = shape.iter().try_fold(element.len(), |bytes, size| bytes.checked_mul(*size));
        let size = size
            .filter(|size| *size <= MAX_TENSOR_BYTES - data.len())
            .ok_or_else(|| format!("its inputs take more than {MAX_TENSOR_BYTES} bytes"))?;
        data.extend(element.iter().cycle().take(size));
        described.push(json!({"name": input.name, "datatype": input.datatype, "shape": shape, "parameters": {"binary_data_size": size}}));
    }
    let head = json!({ "inputs": described }).to_string();
    let mut headers = HeaderMap::new();
    headers.insert(JSON_LENGTH_HEADER, head.len().into());
    convert::read_buffered(target, &headers, [head.as_bytes(), &data].concat().into(), None).map_err(describe)
}

/// A WAV file with one second of 16-bit silence, at the model's rate and channels.
fn silence(format: Option<WavSpec>) -> Bytes {
    let rate = format.and_then(|format| format.rate).unwrap_or(16_000);
    let channels = format.and_then(|format| format.channels).unwrap_or(1);
    let frame = channels * 2;
    let length = rate * u32::from(channels) * 2;
    let fields: [&[u8]; 13] = [
        b"RIFF",
        &(36 + length).to_le_bytes(),
        b"WAVEfmt ",
        &16_u32.to_le_bytes(),
        &1_u16.to_le_bytes(),
        &channels.to_le_bytes(),
        &rate.to_le_bytes(),
        &length.to_le_bytes(),
        &frame.to_le_bytes(),
        &16_u16.to_le_bytes(),
        b"data",
        &length.to_le_bytes(),
        &vec![0; length as usize],
    ];
    fields.concat().into()
}

#[cfg(test)]
mod tests {
    use test_kit::fixtures;
    use wire::catalog::Dialect;
    use wire::catalog::schema::Datatype;

    use super::*;

    fn model(dialect: Dialect) -> Model {
        Model { dialect, ..fixtures::catalog().models.get("tiny").unwrap().clone() }
    }

    fn tensor(name: &str, datatype: Datatype, shape: &[i64]) -> TensorSpec {
        TensorSpec { name: name.to_owned(), datatype, shape: shape.to_vec(), optional: false }
    }

    #[tokio::test]
    async fn tensors_follow_the_schema_and_are_bounded() {
        let optional = TensorSpec { optional: true, ..tensor("mask", Datatype::Bool, &[1]) };
        let inputs =
            [tensor("x", Datatype::Int32, &[-1, 3]), tensor("text", Datatype::Bytes, &[2]), optional];
        let model = model(Dialect::Kserve);
        let (probe, _headers) = generate(&model, Operation::Infer, &inputs).await.unwrap().unwrap();
        let body: serde_json::Value = serde_json::from_slice(&probe.body).unwrap();
        let sent: Vec<_> = body["inputs"]
            .as_array()
            .unwrap()
            .iter()
            .map(|one| json!([one["name"], one["shape"], one["data"]]))
            .collect();
        assert_eq!(sent, [json!(["x", [1, 3], [0, 0, 0]]), json!(["text", [2], ["Hi", "Hi"]])]);
        let huge = [tensor("x", Datatype::Fp64, &[i64::MAX, i64::MAX])];
        assert!(generate(&model, Operation::Infer, &huge).await.unwrap_err().contains("more than"));
        assert!(generate(&model, Operation::Infer, &[]).await.unwrap_err().contains("schema.inputs"));
    }

    #[tokio::test]
    async fn a_transcription_gets_a_second_of_silence_and_an_image_model_no_request() {
        let model = model(Dialect::Openai);
        let (probe, headers) = generate(&model, Operation::Transcriptions, &[]).await.unwrap().unwrap();
        assert!(headers[0].1.starts_with(b"multipart/form-data; boundary="));
        assert!(memchr::memmem::find(&probe.body, &silence(None)).is_some());
        assert_eq!(silence(None).len(), 32_044);
        let periodic = Model {
            operations: vec![Operation::Images, Operation::Transcriptions],
            serving: std::sync::Arc::default(),
            ..model.clone()
        };
        assert_eq!(
            super::super::basic_check(&periodic).unwrap().sample.unwrap().0.body.len(),
            probe.body.len()
        );
        assert!(generate(&model, Operation::Images, &[]).await.unwrap().is_none());
    }
}
