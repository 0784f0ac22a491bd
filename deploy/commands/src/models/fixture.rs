//! A mapping fixture: a request or an upstream response, and the expected result of converting it.

use std::collections::BTreeMap;

use base::ModelName;
use bytes::Bytes;
use central_core::yaml::json;
use dialect::canon::{ConversionError, LossReport};
use dialect::openai::chat::OpenaiResponseDefaults;
use dialect::openai::{self, BadResponseError, UpstreamError};
use dialect::{ApiAdapter, ClientApi, StreamTranscoder, UpstreamApi, UrlParams};
use serde_json::{Value, json};
use settings::{FieldReader, text, whole, word};
use upstream::{UpstreamFault, classify_fault, classify_status};
use wire::catalog::errors::ErrorPatterns;
use wire::catalog::{Catalog, Operation, RequestOverrides};

/// The names allowed under `expect`, each with its JSON pointer into the result.
const EXPECTATIONS: [(&str, &str); 12] = [
    ("sent", "/sent"),
    ("lost", "/lost"),
    ("text", "/choices/0/message/content"),
    ("thought", "/choices/0/message/reasoning_content"),
    ("finish", "/choices/0/finish_reason"),
    ("input_tokens", "/usage/prompt_tokens"),
    ("cached_tokens", "/usage/prompt_tokens_details/cached_tokens"),
    ("output_tokens", "/usage/completion_tokens"),
    ("vectors", "/vectors"),
    ("audio_bytes", "/audio_bytes"),
    ("error", "/error"),
    ("message", "/message"),
];

const STAMP: OpenaiResponseDefaults<'_> =
    OpenaiResponseDefaults { id: "fixture", created: 0, model: "fixture" };

/// One test case for an API adapter: an input and the values expected from converting it.
pub(super) struct MappingFixture {
    pub(super) name: String,
    adapter: ApiAdapter,
    operation: Operation,
    upstream_model: String,
    request: RequestOverrides,
    errors: ErrorPatterns,
    input: FixtureInput,
    expect: BTreeMap<String, Value>,
}

/// The request, response or stream that a fixture converts.
enum FixtureInput {
    /// An OpenAI request; for a multipart request, its fields.
    Request(Value),
    /// An upstream response: status and body.
    Response(u16, Value),
    Stream(String),
}

impl MappingFixture {
    pub(super) fn read(fields: &mut FieldReader<'_, '_>, catalog: &Catalog) -> Option<Self> {
        let name = fields.required("name", text);
        let model = fields.required("model", word::<ModelName>);
        let given = given(fields);
        let expect = fields.entries("expect", result, json)?;
        if expect.is_empty() {
            fields.missing("expect", "is required; give the expected result, such as {text: Hello}");
        }
        let model = catalog.models.get(&model?);
        let Some((model, adapter)) = model
            .and_then(|model| Some((model, ApiAdapter::for_dialect(model.dialect, model.mapping.as_ref())?)))
        else {
            fields.invalid(
                "model",
                "the files define no model of this name with `dialect: mapped` and a `mapping`",
            );
            return None;
        };
        let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
        let errors = provider.map_or_else(
            || model.profile.errors.clone(),
            |of| model.profile.errors.merged_over(&of.profile.errors),
        );
        let request = model.request.merged_over(&provider.map(|of| of.request.clone()).unwrap_or_default());
        Some(Self {
            name: name?,
            adapter,
            operation: model.operations.first().copied().unwrap_or(Operation::Chat),
            upstream_model: model.upstream_name().to_owned(),
            errors,
            request,
            input: given?,
            expect,
        })
    }

    /// Runs the fixture and describes each mismatch with its expectations.
    pub(super) fn differences(&self) -> Vec<String> {
        let actual = match &self.input {
            FixtureInput::Request(call) => self.convert_request(call.clone()),
            FixtureInput::Response(status, body) => self.convert_response(*status, body),
            FixtureInput::Stream(stream) => self.convert_stream(stream),
        };
        if actual.get("error").is_some() && !self.expect.contains_key("error") {
            return vec![format!("unexpected error: {actual}")];
        }
        let difference = |(name, pointer): (&str, &str)| {
            let expected = self.expect.get(name)?;
            let got = actual.pointer(pointer).unwrap_or(&Value::Null);
            (expected != got).then(|| format!("{name}: expected {expected}, got {got}"))
        };
        EXPECTATIONS.into_iter().filter_map(difference).collect()
    }

    fn convert_request(&self, mut call: Value) -> Value {
        if let Some(fields) = call.as_object_mut() {
            fields.insert("model".to_owned(), json!(self.upstream_model));
        }
        let mut losses = ClientApi::Openai.losses();
        match self.encode_request(&call, &mut losses) {
            Ok(body) => {
                let lost: Vec<_> = losses.listed().iter().map(|loss| &loss.path).collect();
                json!({"sent": parse_json(&dialect::apply_overrides(&body.into(), &self.request)), "lost": lost})
            }
            Err(unfit) => error_result(
                400,
                &UpstreamError { message: unfit.to_string(), ..UpstreamError::default() },
                &ErrorPatterns::default(),
            ),
        }
    }

    fn encode_request(&self, call: &Value, losses: &mut LossReport) -> Result<Vec<u8>, ConversionError> {
        let body = call.to_string().into_bytes();
        match (self.operation, self.adapter.mapping()) {
            (Operation::Embeddings, _) => {
                self.adapter.write_embeddings_call(&openai::read_embeddings_call(&body, losses)?.0, losses)
            }
            (Operation::Chat, _) | (_, None) => self
                .adapter
                .write_call(&ClientApi::Openai.read_call(UrlParams::default(), &body, losses)?, losses),
            (_audio, Some(mapping)) => {
                Ok(dialect::write_fields(mapping, call, losses)?.to_string().into_bytes())
            }
        }
    }

    fn convert_response(&self, status: u16, body: &Value) -> Value {
        let body = body.as_str().map_or_else(|| body.to_string(), str::to_owned).into_bytes();
        if (200..300).contains(&status) {
            let audio = |audio: Bytes| json!({"audio_bytes": audio.len()});
            match self.operation {
                Operation::Embeddings => self.converted(body, |answer| vectors(&parse_json(&answer))),
                Operation::Speech => self.converted(body, audio),
                _text => completion_result(self.adapter.to_chat_completion(&body, &STAMP), &self.errors),
            }
        } else {
            error_result(status, &self.adapter.upstream_error(&body).unwrap_or_default(), &self.errors)
        }
    }

    fn converted(&self, body: Vec<u8>, results: impl FnOnce(Bytes) -> Value) -> Value {
        self.adapter
            .to_openai_response(self.operation, &body.into(), &STAMP)
            .map_or_else(|bad| completion_result(Err(bad), &self.errors), results)
    }

    fn convert_stream(&self, stream: &str) -> Value {
        let Some(mut transcoder) = StreamTranscoder::new(&self.adapter, false, &STAMP, usize::MAX) else {
            return fault_result(UpstreamFault::Malformed, "the mapping has no `stream`");
        };
        let is_speech = self.operation == Operation::Speech;
        if is_speech {
            transcoder = transcoder.into_audio();
        }
        let chunks =
            Bytes::from([transcoder.push(&stream.to_owned().into()), transcoder.close(true)].concat());
        match transcoder.fault() {
            Some(fault) => completion_result(Err(fault.clone().into()), &self.errors),
            None if chunks.is_empty() => completion_result(Err(BadResponseError::Empty), &self.errors),
            None if is_speech && transcoder.is_complete() => json!({"audio_bytes": chunks.len()}),
            None if UpstreamApi::Openai.has_stop_reason(&chunks) => {
                completion_result(UpstreamApi::Openai.stream_to_response(&chunks), &self.errors)
            }
            None => fault_result(UpstreamFault::Cut, "the stream ended without an end marker"),
        }
    }
}

fn given(fields: &mut FieldReader<'_, '_>) -> Option<FixtureInput> {
    let [call, answer] = ["call", "answer"].map(|name| fields.optional(name, json));
    let stream = fields.optional("stream", text);
    let status = fields.optional("status", whole);
    match (call?, answer?, stream?, status?) {
        (Some(call), None, None, None) => Some(FixtureInput::Request(call)),
        (None, Some(answer), None, status) => Some(FixtureInput::Response(status.unwrap_or(200), answer)),
        (None, None, Some(stream), None) => Some(FixtureInput::Stream(stream)),
        _none_or_several => {
            fields.missing(
                "call",
                "give exactly one of `call`, `stream` or `answer` (`status` goes only with `answer`)",
            );
            None
        }
    }
}

fn result(name: &settings::SettingValue) -> Result<String, String> {
    let known = EXPECTATIONS.map(|(name, _pointer)| name);
    Some(text(name)?)
        .filter(|name| known.contains(&name.as_str()))
        .ok_or_else(|| format!("unknown field; expected one of {}", known.join(", ")))
}

fn vectors(answer: &Value) -> Value {
    let all = answer.get("data").and_then(Value::as_array).into_iter().flatten();
    json!({"vectors": all.map(|one| one.get("embedding")).collect::<Vec<_>>(), "usage": answer.get("usage")})
}

fn completion_result(completion: Result<Bytes, BadResponseError>, patterns: &ErrorPatterns) -> Value {
    match completion.and_then(|body| UpstreamApi::Openai.check_response(&body).map(|_usage| body)) {
        Ok(body) => parse_json(&body),
        Err(BadResponseError::Error(error)) => error_result(500, &error, patterns),
        Err(BadResponseError::Empty) => {
            fault_result(UpstreamFault::Empty, "no text was found at the mapping's `text` path")
        }
        Err(BadResponseError::Malformed) => fault_result(
            UpstreamFault::Malformed,
            "the response is not valid JSON in this framing, or has no text or finish reason at the mapped paths",
        ),
    }
}

fn error_result(status: u16, error: &UpstreamError, patterns: &ErrorPatterns) -> Value {
    let status = error.status.unwrap_or(status);
    let verdict = classify_status(status, error.meaning(status, patterns, Some(&[])), None);
    json!({"error": verdict.map(|verdict| verdict.code.as_str()), "message": error.message})
}

fn fault_result(fault: UpstreamFault, message: &str) -> Value {
    json!({"error": classify_fault(fault).code.as_str(), "message": message})
}

fn parse_json(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or_default()
}
