//! Calls whose bytes and parameters a model's `tensors` setting maps to tensors: those of the generic inference
//! endpoint, and transcriptions at a KServe server. Upstream they are ordinary inference requests.

use std::io;
use std::sync::Arc;

use base::Tokens;
use bytes::Bytes;
use dialect::ClientApi;
use dialect::canon::ConversionError;
use dialect::kserve::mapping::{self, MappedInputs, TranscriptRequest};
use dialect::kserve::{InferDirection, grpc, rest};
use dialect::openai::{AudioInput, InputSize, VectorEncoding};
use edge_core::bound::CallSize;
use edge_front::ingress::CallTarget;
use edge_front::rejection::Rejection;
use egress::Payload;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use serde_json::{Map, Value, json};
use wire::catalog::policy::ModelPolicy;
use wire::catalog::policy::inference::InputSource;
use wire::catalog::{Catalog, Model, Operation};

use super::recording::UploadedFile;
use super::response::ResponseTranslator;
use super::write::SerializedCall;
use super::{Attachment, OutboundCall, ParseError, ParsedCall};
use crate::arrival::Arrival;
use crate::context::NodeContext;
use crate::upload::infer::InferUpload;

/// The fields that the gateway reads, whether or not a mapping does too.
const GATEWAY_FIELDS: [&str; 2] = ["model", "user"];

/// A request to the generic inference endpoint.
#[derive(Debug)]
pub(super) struct InferInput {
    fields: Map<String, Value>,
    file: Option<UploadedFile>,
    /// The size of the body's contents in bytes.
    pub(super) len: usize,
}

/// Converts a model's output tensors to the response of a mapped call.
#[derive(Clone, Debug)]
pub(super) struct TensorTranslator {
    policy: Arc<ModelPolicy>,
    is_grpc: bool,
    /// `None` for the generic endpoint.
    transcript: Option<TranscriptRequest>,
    /// The response's [`rest::JSON_LENGTH_HEADER`].
    json_length: Option<HeaderValue>,
}

/// Parses a call to the generic inference endpoint.
pub async fn read_infer(target: &CallTarget, upload: InferUpload) -> Result<ParsedCall, Rejection> {
    let InferUpload { fields, file, size, .. } = upload;
    let hint = "must be given once, in the query (`?model=NAME`), the form or the JSON body";
    let model = fields.get("model").filter(|model| model.is_string());
    let model = model.ok_or_else(|| ConversionError::new("model", hint))?;
    let call = super::read(target, json!({"model": model, "parameters": fields}).to_string().into())?;
    let file = match file {
        Some((stored, range)) => Some(UploadedFile::read(stored, range).await?),
        None => None,
    };
    let input = InferInput { fields, file, len: size.try_into().unwrap_or(usize::MAX) };
    Ok(ParsedCall { attachment: Some(Box::new(Attachment::Infer(input))), ..call })
}

impl InferInput {
    /// A misspelt parameter would silently give a default, so one that the mapping lacks is an error.
    pub(super) fn serialize(&self, model: &Model) -> Result<SerializedCall, ParseError> {
        let Some(mapping) = &model.policy.inference.tensors else {
            let hint = "has no `tensors` mapping; send tensors to /v2/models/NAME/infer";
            return Err(ConversionError::new("model", hint).into());
        };
        let known: Vec<_> = mapping::parameter_names(mapping).collect();
        let mut names = self.fields.keys().map(String::as_str);
        if let Some(unknown) = names.find(|name| !known.contains(name) && !GATEWAY_FIELDS.contains(name)) {
            let hint = format!("is not a parameter of the model, which takes [{}]", known.join(", "));
            return Err(ConversionError::new(unknown.chars().take(64).collect::<String>(), hint).into());
        }
        if self.file.is_some() && !mapping.inputs.iter().any(|input| input.source.is_content()) {
            let hint =
                "is not used by the model, which takes only parameters; send them in the query or as JSON";
            return Err(ConversionError::new("file", hint).into());
        }
        serialize(model, &self.fields, self.file.as_ref())
    }
}

/// Writes the inference request to a model that has `tensors`. The file is read, and converted, as it is sent.
pub(super) fn serialize(
    model: &Model,
    parameters: &Map<String, Value>,
    file: Option<&UploadedFile>,
) -> Result<SerializedCall, ParseError> {
    let mapping = model.policy.inference.tensors.as_ref();
    let mapping = mapping.ok_or_else(|| ConversionError::new("model", "has no `tensors` mapping"))?;
    let takes_samples = mapping.inputs.iter().any(|input| input.source == InputSource::Samples);
    let plan = file.zip(model.schema.wav).map(|(file, wanted)| file.plan(wanted, model)).transpose()?;
    let content = file.map(|file| match &plan {
        Some(plan) if takes_samples => file.samples(plan),
        Some(plan) => file.wav(plan),
        None => file.bytes(),
    });
    let audio = plan.map(|plan| (plan.frames(), plan.rate()));
    let inputs = MappedInputs { parameters, content_len: content.as_ref().map(Payload::size), audio };
    let request = mapping::write_inputs(model, mapping, inputs)?;
    let length = request.start.json_length.map(|length| (rest::JSON_LENGTH_HEADER, length.to_string()));
    let content_headers =
        length.into_iter().chain([("content-type", request.start.media_type().to_owned())]).collect();
    let content = content.filter(|_content| request.takes_content);
    let body = Payload::concat(request.start.pieces.into_iter().map(Payload::from).chain(content));
    Ok(SerializedCall { content_headers, ..SerializedCall::new(body, ClientApi::Openai.losses()) })
}

impl ParsedCall {
    /// Reads the duration of a compressed upload. Also counts the samples of the call's file if any model takes decoded audio,
    /// because rules, substitutes and fallbacks can lead to it.
    pub(crate) async fn measure_audio(&mut self, node: &NodeContext, catalog: &Catalog) -> io::Result<()> {
        let audio = &mut self.scanned.facts.audio;
        if let Some(Attachment::Files(files)) = self.attachment.as_deref()
            && let Some(file) = files.audio.as_ref().filter(|_file| audio.max_duration_ms(None).is_none())
        {
            *audio = audio.with_stated_seconds(Box::pin(file.read_duration(node)).await?);
        }
        let file = match self.attachment.as_deref_mut() {
            Some(Attachment::Files(files)) => files.audio.as_mut(),
            Some(Attachment::Infer(input)) => input.file.as_mut(),
            Some(Attachment::Tensors(_)) | None => None,
        };
        match file.filter(|_file| catalog.models.values().any(|model| model.schema.wav.is_some())) {
            Some(file) => Box::pin(file.measure(&node.host)).await,
            None => Ok(()),
        }
    }

    /// The file that is audio for `model`, if that takes one format.
    fn recording_at(&self, model: &Model) -> Option<&UploadedFile> {
        model.schema.wav?;
        match self.attachment.as_deref()? {
            Attachment::Files(files) => files.audio.as_ref(),
            Attachment::Infer(input) => input.file.as_ref(),
            Attachment::Tensors(_) => None,
        }
    }

    /// The exact size of a call that `model` gets as tensors. Only audio counts as tokens.
    pub(super) fn size_as_tensors(&self, model: &Model) -> Option<CallSize> {
        let is_mapped = self.operation.takes_audio() && model.policy.inference.tensors.is_some();
        (is_mapped || self.operation == Operation::Infer).then(|| {
            let tokens = self.recording_at(model).zip(model.audio).and_then(|(file, audio)| {
                let tokens =
                    file.recording.duration_ms().saturating_mul(audio.tokens_per_s?.into()).div_ceil(1_000);
                Some(audio.most_tokens.map_or(tokens, |most| tokens.min(most.0)))
            });
            let tokens = Tokens(tokens.unwrap_or(0));
            CallSize { input: Some(tokens), likely: tokens, ..CallSize::default() }
        })
    }

    /// The call's measurements at `model`. The duration of MP3 is known if it is decoded for the model.
    pub(super) fn facts_at(&self, model: &Model) -> InputSize {
        match self.recording_at(model).filter(|file| file.is_mp3) {
            Some(file) => {
                InputSize { audio: AudioInput::lasting(file.recording.duration_ms()), ..self.scanned.facts }
            }
            None => self.scanned.facts,
        }
    }

    /// Makes a call to a model with `tensors` an inference request, whose response is translated.
    pub(super) fn map_response(
        &self,
        arrival: &Arrival,
        model: &Model,
        mut outbound: OutboundCall,
    ) -> Result<OutboundCall, ParseError> {
        let Some(mapping) = &model.policy.inference.tensors else { return Ok(outbound) };
        let transcript = match self.attachment.as_deref() {
            Some(Attachment::Files(files)) => {
                let fields = files.parameters();
                let duration_ms = self.recording_at(model).map_or(0, |file| file.recording.duration_ms());
                let request = TranscriptRequest::read(self.operation, &fields, self.stream(), duration_ms)?;
                let read =
                    mapping::parameter_names(mapping).chain(GATEWAY_FIELDS).chain(TranscriptRequest::FIELDS);
                let read: Vec<_> = read.collect();
                let unread = fields.keys().map(String::as_str).filter(|name| !read.contains(name));
                for name in unread.chain(request.lacks_words(mapping).then_some("timestamp_granularities")) {
                    outbound.losses.drop(name, "");
                }
                Some(request)
            }
            Some(Attachment::Infer(_)) => None,
            Some(Attachment::Tensors(_)) if model.schema.wav.is_some() && model.audio.is_some() => {
                let hint = "is billed by the duration of audio, which tensors do not show; send the recording to /v1/infer";
                return Err(ConversionError::new("model", hint).into());
            }
            Some(Attachment::Tensors(_)) | None => return Ok(outbound),
        };
        let policy = Arc::clone(&model.policy);
        let is_grpc = model.dialect.is_grpc();
        let tensors = TensorTranslator { policy, is_grpc, transcript, json_length: None };
        let target = egress::target_of(model.dialect);
        outbound.translation = Some(
            ResponseTranslator::of(target, arrival, self, VectorEncoding::default()).with_tensors(tensors),
        );
        (outbound.head.operation, outbound.head.stream, outbound.head.hide_usage) =
            (Operation::Infer, false, false);
        Ok(outbound)
    }
}

impl TensorTranslator {
    /// Replaces the headers that describe the upstream's body by those of the client's.
    pub(super) fn take_headers(&mut self, headers: &mut HeaderMap) {
        self.json_length = headers.remove(rest::JSON_LENGTH_HEADER);
        let media_type = self.transcript.as_ref().map_or("application/json", TranscriptRequest::media_type);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    }

    /// Returns `None` if the response lacks an output, or one does not have its format.
    pub(super) fn translate(&self, model: &str, body: &Bytes) -> Option<Bytes> {
        let response = if self.is_grpc {
            grpc::read(InferDirection::Response, body)
        } else {
            let json_length = self.json_length.as_ref().map(HeaderValue::as_bytes);
            rest::read(InferDirection::Response, body, json_length, &mut ClientApi::Openai.losses())
        };
        let mapping = self.policy.inference.tensors.as_ref()?;
        let response = response.ok()?;
        match &self.transcript {
            Some(transcript) => transcript.write(mapping, &response),
            None => mapping::write_outputs(model, mapping, &response).map(Bytes::from),
        }
    }
}
