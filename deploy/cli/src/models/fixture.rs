//! One fixture: a call, or what a server answered, and what must come of it.

use std::collections::BTreeMap;

use base::ModelName;
use bytes::Bytes;
use central_core::yaml::json;
use dialect::canon::{Losses, Unfit};
use dialect::openai::chat::Stamp;
use dialect::openai::{self, BadReply, UpstreamError};
use dialect::{Adapter, Api, Place, Target, Transcoder};
use serde_json::{Value, json};
use settings::{Fields, text, whole, word};
use upstream::{Fault, of_fault, of_status};
use wire::catalog::{Catalog, Operation, Overrides};

/// What may be expected, and where it stands in what came of a fixture.
const RESULTS: [(&str, &str); 12] = [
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

const STAMP: Stamp<'_> = Stamp { id: "fixture", created: 0, model: "fixture" };

pub(super) struct Fixture {
    pub(super) name: String,
    adapter: Adapter,
    operation: Operation,
    upstream_model: String,
    request: Overrides,
    given: Given,
    expect: BTreeMap<String, Value>,
}

enum Given {
    /// A request in OpenAI's API; of a form, its fields.
    Call(Value),
    /// A status and a body.
    Answer(u16, Value),
    Stream(String),
}

impl Fixture {
    pub(super) fn read(fields: &mut Fields<'_, '_>, catalog: &Catalog) -> Option<Self> {
        let (name, model) = (fields.required("name", text), fields.required("model", word::<ModelName>));
        let given = given(fields);
        let expect = fields.entries("expect", result, json)?;
        if expect.is_empty() {
            fields.missing("expect", "is required; say what must come of it, as {text: Hello}");
        }
        let model = catalog.models.get(&model?);
        let Some((model, adapter)) =
            model.and_then(|model| Some((model, Adapter::of(model.dialect, model.mapping.as_ref())?)))
        else {
            fields.at_fault("model", "the files have no such model with `dialect: mapped` and a `mapping`");
            return None;
        };
        let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
        let request = model.request.over(&provider.map(|of| of.request.clone()).unwrap_or_default());
        Some(Self {
            name: name?,
            adapter,
            operation: model.operations.first().copied().unwrap_or(Operation::Chat),
            upstream_model: model.upstream_name().to_owned(),
            request,
            given: given?,
            expect,
        })
    }

    /// Where what came of it is not what was expected, in words.
    pub(super) fn differences(&self) -> Vec<String> {
        let came = match &self.given {
            Given::Call(call) => self.call(call.clone()),
            Given::Answer(status, body) => self.answer(*status, body),
            Given::Stream(stream) => self.stream(stream),
        };
        if came.get("error").is_some() && !self.expect.contains_key("error") {
            return vec![format!("it fails: {came}")];
        }
        let difference = |(name, pointer): (&str, &str)| {
            let (expected, got) = (self.expect.get(name)?, came.pointer(pointer).unwrap_or(&Value::Null));
            (expected != got).then(|| format!("{name}: expected {expected}, got {got}"))
        };
        RESULTS.into_iter().filter_map(difference).collect()
    }

    fn call(&self, mut call: Value) -> Value {
        if let Some(members) = call.as_object_mut() {
            members.insert("model".to_owned(), json!(self.upstream_model));
        }
        let mut losses = Api::Openai.losses();
        match self.written(&call, &mut losses) {
            Ok(body) => {
                let lost: Vec<_> = losses.told().iter().map(|loss| &loss.path).collect();
                json!({"sent": parsed(&dialect::overridden(&body.into(), &self.request)), "lost": lost})
            }
            Err(unfit) => {
                failed(400, &UpstreamError { message: unfit.to_string(), ..UpstreamError::default() })
            }
        }
    }

    fn written(&self, call: &Value, losses: &mut Losses) -> Result<Vec<u8>, Unfit> {
        let body = call.to_string().into_bytes();
        match (self.operation, self.adapter.mapping()) {
            (Operation::Embeddings, _) => {
                self.adapter.write_embeddings_call(&openai::read_embeddings_call(&body, losses)?.0, losses)
            }
            (Operation::Chat, _) | (_, None) => {
                self.adapter.write_call(&Api::Openai.read_call(Place::default(), &body, losses)?, losses)
            }
            (_sound, Some(mapping)) => {
                Ok(dialect::write_fields(mapping, call, losses)?.to_string().into_bytes())
            }
        }
    }

    fn answer(&self, status: u16, body: &Value) -> Value {
        let body = body.as_str().map_or_else(|| body.to_string(), str::to_owned).into_bytes();
        if (200..300).contains(&status) {
            let sound = |sound: Bytes| json!({"audio_bytes": sound.len()});
            match self.operation {
                Operation::Embeddings => self.converted(body, |answer| vectors(&parsed(&answer))),
                Operation::Speech => self.converted(body, sound),
                _text => judged(self.adapter.completion(&body, &STAMP)),
            }
        } else {
            failed(status, &self.adapter.upstream_error(&body).unwrap_or_default())
        }
    }

    fn converted(&self, body: Vec<u8>, results: impl FnOnce(Bytes) -> Value) -> Value {
        self.adapter.answer(self.operation, &body.into(), &STAMP).map_or_else(|bad| judged(Err(bad)), results)
    }

    fn stream(&self, stream: &str) -> Value {
        let Some(mut transcoder) = Transcoder::new(&self.adapter, false, &STAMP, usize::MAX) else {
            return broken(Fault::Malformed, "the mapping has no `stream`");
        };
        let speaks = self.operation == Operation::Speech;
        if speaks {
            transcoder = transcoder.of_sound();
        }
        let chunks =
            Bytes::from([transcoder.push(&stream.to_owned().into()), transcoder.close(true)].concat());
        match transcoder.fault() {
            Some(fault) => judged(Err(fault.clone().into())),
            None if chunks.is_empty() => judged(Err(BadReply::Empty)),
            None if speaks && transcoder.is_whole() => json!({"audio_bytes": chunks.len()}),
            None if Target::Openai.ends(&chunks) => judged(Target::Openai.whole_of_stream(&chunks)),
            None => broken(Fault::Cut, "nothing says that the stream is whole"),
        }
    }
}

fn given(fields: &mut Fields<'_, '_>) -> Option<Given> {
    let [call, answer] = ["call", "answer"].map(|name| fields.optional(name, json));
    let (stream, status) = (fields.optional("stream", text), fields.optional("status", whole));
    match (call?, answer?, stream?, status?) {
        (Some(call), None, None, None) => Some(Given::Call(call)),
        (None, Some(answer), None, status) => Some(Given::Answer(status.unwrap_or(200), answer)),
        (None, None, Some(stream), None) => Some(Given::Stream(stream)),
        _none_or_several => {
            fields.missing("call", "give one of `call`, `stream`, and `answer` with its `status`");
            None
        }
    }
}

fn result(name: &settings::Value) -> Result<String, String> {
    let known = RESULTS.map(|(name, _pointer)| name);
    Some(text(name)?)
        .filter(|name| known.contains(&name.as_str()))
        .ok_or_else(|| format!("no such field; known here are {}", known.join(", ")))
}

fn vectors(answer: &Value) -> Value {
    let all = answer.get("data").and_then(Value::as_array).into_iter().flatten();
    json!({"vectors": all.map(|one| one.get("embedding")).collect::<Vec<_>>(), "usage": answer.get("usage")})
}

fn judged(completion: Result<Bytes, BadReply>) -> Value {
    match completion.and_then(|body| Target::Openai.check_answer(&body).map(|_usage| body)) {
        Ok(body) => parsed(&body),
        Err(BadReply::Error(error)) => failed(500, &error),
        Err(BadReply::Empty) => broken(Fault::Empty, "there is no text where `text` points"),
        Err(BadReply::Malformed) => broken(
            Fault::Malformed,
            "it is no JSON in this framing, or has no text or finish reason where the mapping points",
        ),
    }
}

fn failed(status: u16, error: &UpstreamError) -> Value {
    let verdict = of_status(error.status.unwrap_or(status), error.meaning(), None);
    json!({"error": verdict.map(|verdict| verdict.code.as_str()), "message": error.message})
}

fn broken(fault: Fault, message: &str) -> Value {
    json!({"error": of_fault(fault).code.as_str(), "message": message})
}

fn parsed(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or_default()
}
