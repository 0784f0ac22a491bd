//! The receiving half of an attempt: reads enough of the response to decide whether it is valid.

mod classify;

use std::future::poll_fn;
use std::time::Duration;

use base::{Blame, Code, Usage};
use bytes::Bytes;
use dialect::framing::characters::CharacterJoiner;
use dialect::framing::msgpack;
use dialect::kserve::{InferDirection, grpc, rest};
use dialect::openai::chat::OpenaiResponseDefaults;
use dialect::openai::{BadResponseError, extension, results};
use dialect::{
    ApiAdapter, ClientApi, ResponseFindings, StreamTranscoder, UnknownCounters, UpstreamApi,
    UpstreamStreamMeter, vectors,
};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER};
use http::response::Parts;
use upstream::{HealthSignal, UpstreamFault, retry_after};
use wire::catalog::{Operation, Transport};

use super::{AttemptProgress, ExchangeError, MAX_ERROR_BODY, ResponseContent, UpstreamAttempt};
use crate::call::events::UpstreamEvents;
use crate::call::opaque::{BodyReadError, BodyReader, OpaqueStream};
use crate::call::source::BodySource;
use crate::forward::errors::error_message;
use crate::pool::instance::UpstreamInstance;
use crate::{Upstream, target_of};
use classify::{has_error_format, unparsed_error};

pub(super) const EVENT_STREAM: &str = "text/event-stream";
const JSON: &str = "application/json";
const BINARY: &str = "application/octet-stream";
const MODEL_MISSING: &str = "the model's server does not have this model or operation; ask your administrator to \
                             compare its `upstream_model` and `operations` with the server's /v1/models";
/// The size of an answer's envelope, with ids, usage and timings.
const MAX_EMPTY_ANSWER: usize = 1_024;

/// A valid, whole response in the call's API.
pub(super) struct CheckedResponse {
    body: Bytes,
    pub(super) usage: Option<Usage>,
    /// False if that is unknown.
    has_text: bool,
}

impl UpstreamAttempt<'_> {
    /// Reads a response with a success status and sets the content type that the client will see.
    pub(super) async fn read_content(
        &self,
        mut source: Box<BodySource>,
        head: &mut Parts,
        progress: &mut AttemptProgress,
    ) -> Result<ResponseContent, ExchangeError> {
        if head.headers.get(CONTENT_ENCODING).is_some_and(|value| value != "identity") {
            source.permit.set_health(HealthSignal::Failed);
            return Err(ExchangeError::from_fault(UpstreamFault::Malformed));
        }
        let kind = media_type(&head.headers);
        let upstream = &source.permit.instance().spec;
        let transcoder = self.transcoder(upstream, kind);
        let adapted = upstream.adapter_for(self.call).is_some();
        let is_events = starts_with(kind, EVENT_STREAM);
        let operation = self.call.operation;
        let stream = self.call.stream;
        let is_streamed = |unadapted| if adapted { transcoder.is_some() } else { unadapted };
        let content = match operation {
            Operation::Realtime => ResponseContent::Opaque(Box::new(OpaqueStream::new(
                BodyReader::new(source, None),
                None,
                None,
                head.extensions.remove(),
            ))),
            Operation::Infer if kind == grpc::FRAMED_MEDIA_TYPE => {
                let reader = BodyReader::new(source, None);
                Box::pin(self.start_opaque(reader, Some(Usage::default()), progress)).await?
            }
            Operation::Speech if !stream && is_streamed(results::may_be_audio(kind)) => {
                self.start_opaque(BodyReader::new(source, transcoder), None, progress).await?
            }
            _any if stream
                && operation.uses_sse()
                && is_streamed(is_events)
                && !(adapted && operation == Operation::Speech) =>
            {
                start_events(self.open_events(*source, transcoder), progress).await?
            }
            _any => self.read_buffered(BodyReader::new(source, transcoder), &head.headers, progress).await?,
        };
        let label = match operation {
            Operation::Realtime | Operation::Infer | Operation::Mcp => None,
            _any if stream => (!is_events).then_some(EVENT_STREAM),
            Operation::Speech => adapted.then_some(BINARY),
            _any => (adapted || is_events).then_some(JSON),
        };
        if let Some(label) = label {
            head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(label));
        }
        Ok(content)
    }

    fn transcoder(&self, upstream: &Upstream, kind: &str) -> Option<Box<StreamTranscoder>> {
        let adapter = upstream.adapter_for(self.call).filter(|_adapter| upstream.streams(self.call))?;
        let transcoder = self.with_stamp(upstream, |stamp| {
            StreamTranscoder::new(adapter, starts_with(kind, JSON), stamp, self.shared.options.max_event)
        })?;
        Some(Box::new(if self.call.operation == Operation::Speech {
            transcoder.into_audio()
        } else {
            transcoder
        }))
    }

    /// Calls `make` with the id, creation time and model name for an adapted response.
    fn with_stamp<T>(&self, upstream: &Upstream, make: impl FnOnce(&OpenaiResponseDefaults<'_>) -> T) -> T {
        let id = format!("chatcmpl-{}", self.call.request);
        let created = self.shared.host.wall().as_millis() / 1_000;
        let matched = upstream.model.wildcard_prefix().zip(self.call.wildcard_match.as_deref());
        let matched = matched.map(|(prefix, part)| [prefix, part].concat());
        let model = matched.as_deref().unwrap_or_else(|| upstream.model.as_str());
        make(&OpenaiResponseDefaults { id: &id, created, model })
    }

    fn open_events(
        &self,
        source: BodySource,
        transcoder: Option<Box<StreamTranscoder>>,
    ) -> Box<UpstreamEvents> {
        let max = self.shared.options.max_event;
        let meter = if self.call.operation.is_capped() {
            UpstreamStreamMeter::new(self.target(), self.call.hide_usage)
        } else {
            UpstreamStreamMeter::typed(source.permit.instance().spec.tokens_per_s)
        };
        Box::new(UpstreamEvents::new(source, transcoder, meter, max))
    }

    async fn start_opaque(
        &self,
        mut reader: BodyReader,
        usage: Option<Usage>,
        progress: &mut AttemptProgress,
    ) -> Result<ResponseContent, ExchangeError> {
        let first = self
            .read(&mut reader)
            .await
            .and_then(|first| first.ok_or_else(|| ExchangeError::from_fault(UpstreamFault::Empty)));
        progress.first_byte = reader.source.first_byte();
        let first = first.inspect_err(|failure| reader.source.permit.set_health(failure.verdict.health))?;
        Ok(ResponseContent::Opaque(Box::new(OpaqueStream::new(reader, Some(first), usage, None))))
    }

    async fn read_buffered(
        &self,
        mut reader: BodyReader,
        headers: &HeaderMap,
        progress: &mut AttemptProgress,
    ) -> Result<ResponseContent, ExchangeError> {
        let read = self.read_all(&mut reader, self.shared.options.max_reply).await;
        let BodyReader { mut source, transcoder, .. } = reader;
        progress.first_byte = source.first_byte();
        let instance = source.permit.instance();
        let is_transcoded = transcoder.is_some();
        let checked = match read {
            Ok(raw) if raw.len() > runtime::MAX_INLINE_BYTES => {
                Box::pin(self.check_large(instance, headers, raw, is_transcoded, progress)).await
            }
            read => {
                let counters = &mut progress.unknown_counters;
                read.and_then(|raw| self.check_response(instance, headers, &raw, is_transcoded, counters))
            }
        };
        let CheckedResponse { body, usage, has_text } = checked.map_err(|mut failure| {
            failure.verdict = source.permit.record_error(failure.verdict);
            source.permit.settle(failure.usage.as_deref().copied());
            failure
        })?;
        source.permit.set_health(HealthSignal::Good);
        if source.permit.watches_output() {
            source.permit.set_output(has_text || self.has_output(&body, usage), usage);
        }
        source.permit.settle(usage);
        source.finish();
        Ok(ResponseContent::Buffered(body, usage))
    }

    /// Validates a whole response, converts it to the call's API, and adds its unknown usage counters to `counters`.
    pub(super) fn check_response(
        &self,
        instance: &UpstreamInstance,
        headers: &HeaderMap,
        raw: &Bytes,
        is_transcoded: bool,
        counters: &mut UnknownCounters,
    ) -> Result<CheckedResponse, ExchangeError> {
        let mut findings = ResponseFindings::default();
        let adapter = instance.spec.adapter_for(self.call).filter(|_adapter| !is_transcoded);
        let body =
            if is_transcoded { Ok(raw.clone()) } else { self.adapt_and_validate(instance, raw.clone()) };
        let (body, usage) = body
            .and_then(|body| self.check_body(&instance.spec, headers, body, &mut findings))
            .map_err(|failure| failure.with_usage(self.usage_of_failure(adapter, raw)))?;
        let are_known = findings.knows_counters && body.as_ptr() == raw.as_ptr();
        // The operator's mapping decides which counters matter.
        if !are_known && !matches!(adapter, Some(ApiAdapter::Mapped(_))) {
            counters.read(raw);
        }
        Ok(CheckedResponse { body: self.check_vectors(body, usage)?, usage, has_text: findings.has_text })
    }

    /// Whether an answer has output. A long one with several tokens is not parsed for that.
    fn has_output(&self, body: &[u8], usage: Option<Usage>) -> bool {
        if body.len() > MAX_EMPTY_ANSWER && usage.is_none_or(|usage| usage.output.0 > 1) {
            return true;
        }
        if self.call.stream {
            body.split_inclusive(|byte| *byte == b'\n').any(dialect::progress::event_has_output)
        } else {
            dialect::progress::response_has_output(body)
        }
    }

    /// Converts a non-streaming response of an adapted API to OpenAI's format, and validates it against the model's
    /// schema.
    fn adapt_and_validate(&self, instance: &UpstreamInstance, body: Bytes) -> Result<Bytes, ExchangeError> {
        let upstream = &instance.spec;
        let operation = self.call.operation;
        let body = decode_msgpack(upstream, body);
        let converted = match upstream.adapter_for(self.call) {
            Some(adapter) => self
                .with_stamp(upstream, |stamp| match adapter.to_openai_response(operation, &body, stamp) {
                    Err(BadResponseError::Malformed) if operation == Operation::Chat => {
                        StreamTranscoder::convert_whole(adapter, &body, stamp)
                    }
                    converted => converted,
                })
                .map_err(|bad| self.bad_response_error(upstream, bad, &body))?,
            None if instance.validators.response.is_none() => return Ok(body),
            None => body.clone(),
        };
        let validator = instance
            .validators
            .response
            .as_ref()
            .filter(|_validator| matches!(body.trim_ascii_start(), [b'{' | b'[', ..]));
        validator
            .map_or(Ok(()), |validator| validator.check(&body))
            .map_err(|violation| schema_mismatch(format!("at {:?}", violation.pointer)))?;
        Ok(converted)
    }

    /// Checks that the body is a valid response. Converts between streaming and non-streaming form if the upstream sent
    /// the wrong one.
    fn check_body(
        &self,
        upstream: &Upstream,
        headers: &HeaderMap,
        mut body: Bytes,
        findings: &mut ResponseFindings,
    ) -> Result<(Bytes, Option<Usage>), ExchangeError> {
        let target = self.target();
        let operation = self.call.operation;
        let with_usage = !self.call.hide_usage;
        if operation == Operation::Chat && target.is_stream(&body) {
            let joined = CharacterJoiner::default().join(&body);
            body = joined
                .map_err(|_broken| ExchangeError::from_fault(UpstreamFault::Malformed))?
                .map_or(body, Bytes::from);
            body = target
                .stream_to_response(&body)
                .map_err(|bad| self.bad_response_error(upstream, bad, &body))?;
        }
        if operation == Operation::Rerank {
            body = results::normalize_ranking(&body).unwrap_or(body);
        }
        if let Some(metadata) = self.binary_metadata(headers).filter(|_metadata| !body.is_empty()) {
            return Ok((body, extension::check(metadata.as_bytes()).unwrap_or_default()));
        }
        let checked = match operation {
            Operation::Extension => extension::check(&body)
                .map(|usage| usage.or_else(|| self.call.only_tokenizes().then(Usage::default))),
            Operation::Chat => target.examine_response(&body, findings),
            Operation::Embeddings => target.check_embeddings(&body),
            Operation::Infer => {
                return check_tensors(upstream, headers, &body).map(|()| (body, Some(Usage::default())));
            }
            other => results::check(
                other,
                if upstream.adapter.is_some() { BINARY } else { media_type(headers) },
                &body,
                upstream.tokens_per_s,
            ),
        };
        let usage = checked.map_err(|bad| self.bad_response_error(upstream, bad, &body))?;
        let converted = match operation {
            _any if !self.call.stream => body,
            Operation::Chat => target
                .response_to_stream(&body, with_usage)
                .ok_or_else(|| ExchangeError::from_fault(UpstreamFault::Malformed))?,
            other => results::response_to_stream(other, &body, with_usage),
        };
        Ok((converted, usage))
    }

    /// The description of a response that consists of binary vectors.
    pub(super) fn binary_metadata<'h>(&self, headers: &'h HeaderMap) -> Option<&'h HeaderValue> {
        let is_binary = matches!(self.call.operation, Operation::Embeddings | Operation::Extension)
            && starts_with(media_type(headers), BINARY);
        is_binary.then(|| headers.get(extension::METADATA_HEADER))?
    }

    /// Checks the width of an embeddings response's vectors, and sorts them. A server that ignores `dimensions` is
    /// healthy for other requests.
    fn check_vectors(&self, body: Bytes, usage: Option<Usage>) -> Result<Bytes, ExchangeError> {
        if self.call.operation != Operation::Embeddings {
            return Ok(body);
        }
        let requested = self.body.as_bytes().and_then(|request| vectors::requested_width(request));
        vectors::check_vectors(&body, requested).map_err(|wrong| {
            ExchangeError::without_health_signal(Code::UpstreamInvalid, wrong.to_string()).with_usage(usage)
        })
    }

    const fn target(&self) -> UpstreamApi {
        target_of(self.call.dialect)
    }

    fn usage_of_failure(&self, adapter: Option<&ApiAdapter>, body: &[u8]) -> Option<Usage> {
        match adapter {
            Some(adapter) => adapter.usage_of_failure(body),
            None => self.target().usage_of_failure(body),
        }
    }

    /// Classifies a response that has a success status but no valid content.
    #[cold]
    fn bad_response_error(&self, upstream: &Upstream, bad: BadResponseError, body: &[u8]) -> ExchangeError {
        let error = match bad {
            BadResponseError::Malformed => return ExchangeError::from_fault(UpstreamFault::Malformed),
            BadResponseError::Empty => return ExchangeError::from_fault(UpstreamFault::Empty),
            BadResponseError::Error(error) => error,
        };
        let wait = self.target().retry_after(body);
        let verdict = self.classify(upstream, error.status.unwrap_or(500), &error, wait);
        let upstream_message = error.message.as_str().into();
        let message = error_message(verdict, error.message);
        ExchangeError {
            status: Some(200),
            upstream_message,
            wait_ms: wait.map(wait_ms),
            ..ExchangeError::new(verdict, message)
        }
    }

    /// Reads and classifies a response with an error status.
    pub(super) async fn read_error_response(
        &self,
        source: Box<BodySource>,
        status: u16,
        headers: &HeaderMap,
    ) -> ExchangeError {
        let mut reader = BodyReader::new(source, None);
        let read = self.read_all(&mut reader, MAX_ERROR_BODY).await;
        let mut source = reader.source;
        let read = read.map(|body| decode_msgpack(&source.permit.instance().spec, body));
        let upstream_message = read.as_ref().ok();
        let target = self.target();
        let adapter = source.permit.instance().spec.adapter_for(self.call).cloned();
        let error = upstream_message.and_then(|body| match &adapter {
            Some(adapter) => adapter.upstream_error(body),
            None => target.upstream_error(body),
        });
        let effective_status = adapter.as_ref().and_then(|_adapter| error.as_ref()?.status).unwrap_or(status);
        let wait = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let wait = wait.and_then(|value| retry_after(value, self.shared.host.wall()));
        let wait = wait.or_else(|| upstream_message.and_then(|body| target.retry_after(body)));
        let matched =
            error.clone().or_else(|| upstream_message.map(|body| unparsed_error(body))).unwrap_or_default();
        let mut verdict = self.classify(&source.permit.instance().spec, effective_status, &matched, wait);
        if effective_status == 429 && upstream_message.is_some_and(|body| classify::limits_only_schemas(body))
        {
            verdict.health = HealthSignal::Unknown;
        }
        let verdict = source.permit.record_error(verdict);
        let usage = upstream_message.and_then(|body| self.usage_of_failure(adapter.as_ref(), body));
        source.permit.settle(Some(usage.unwrap_or_default()));
        let forward_body = adapter.is_none()
            && verdict.code.blame() == Blame::Caller
            && upstream_message.is_some_and(|body| has_error_format(target, body));
        let words = error.map(|error| error.message).unwrap_or_default();
        let upstream_message = words.as_str().into();
        let is_missing = verdict.health == HealthSignal::ModelMissing && verdict.code == Code::UpstreamError;
        let message = if is_missing { MODEL_MISSING.into() } else { error_message(verdict, words) };
        let body = read.ok();
        if body.is_some() {
            source.finish();
        }
        let wait_ms = wait.map(wait_ms);
        let body = body.filter(|_body| forward_body).map(Box::new);
        ExchangeError {
            status: Some(status),
            upstream_message,
            body,
            wait_ms,
            ..ExchangeError::new(verdict, message)
        }
        .with_usage(usage)
    }

    async fn read(&self, reader: &mut BodyReader) -> Result<Option<Bytes>, ExchangeError> {
        poll_fn(|cx| reader.poll(cx)).await.map_err(|broken| match broken {
            BodyReadError::Transport(fault) => ExchangeError::from_fault(fault),
            BodyReadError::Content(fault) => {
                self.bad_response_error(&reader.source.permit.instance().spec, fault.into(), &[])
            }
        })
    }

    pub(super) async fn read_all(&self, reader: &mut BodyReader, max: usize) -> Result<Bytes, ExchangeError> {
        let mut all = self.shared.options.responses.for_tenant(&self.call.tenant).buffer();
        while let Some(piece) = self.read(reader).await? {
            if all.len().saturating_add(piece.len()) > max {
                return Err(ExchangeError::from_fault(UpstreamFault::Malformed));
            }
            all.push(piece).map_err(ExchangeError::out_of_memory)?;
        }
        Ok(all.finish())
    }
}

/// Waits for the first content of a stream.
async fn start_events(
    mut events: Box<UpstreamEvents>,
    progress: &mut AttemptProgress,
) -> Result<ResponseContent, ExchangeError> {
    let started = poll_fn(|cx| {
        let started = events.poll_started(cx);
        progress.first_byte = events.first_byte();
        progress.usage = events.usage().filter(|_| started.is_pending()).map(Box::new);
        started
    })
    .await;
    match started {
        Ok(()) => Ok(ResponseContent::Events(events)),
        Err(verdict) => {
            let upstream_message = events.error_message().unwrap_or_default().to_owned();
            let failure = ExchangeError {
                upstream_message: upstream_message.as_str().into(),
                ..ExchangeError::new(verdict, error_message(verdict, upstream_message))
            };
            Err(failure.with_usage(events.usage()))
        }
    }
}

/// Parses the tensors only if the model declares its outputs.
fn check_tensors(upstream: &Upstream, headers: &HeaderMap, body: &Bytes) -> Result<(), ExchangeError> {
    let declared = &upstream.schema.outputs;
    let is_grpc = upstream.dialect.is_grpc();
    if !is_grpc && memchr::memmem::find(body, b"\"outputs\"").is_none() {
        return Err(ExchangeError::from_fault(UpstreamFault::Empty));
    }
    if declared.is_empty() {
        return Ok(());
    }
    let json_length = headers.get(rest::JSON_LENGTH_HEADER).map(HeaderValue::as_bytes);
    let response = if is_grpc {
        grpc::read(InferDirection::Response, body)
    } else {
        rest::read(InferDirection::Response, body, json_length, &mut ClientApi::Openai.losses())
    };
    response
        .and_then(|response| response.check_against(InferDirection::Response, declared))
        .map_err(|unfit| schema_mismatch(unfit.to_string()))
}

/// The client's input may be the cause, so the instance's health is not affected.
fn schema_mismatch(place: String) -> ExchangeError {
    ExchangeError {
        upstream_message: place.into(),
        ..ExchangeError::without_health_signal(
            Code::UpstreamInvalid,
            "the model's response does not match its schema",
        )
    }
}

/// Decodes an HTTP body; other transports decode each message on arrival. A body that is not `MessagePack` is returned
/// unchanged, as it may be a proxy's JSON.
fn decode_msgpack(upstream: &Upstream, body: Bytes) -> Bytes {
    if upstream.uses_msgpack() && upstream.origin.transport() == Transport::Http {
        msgpack::to_json(&body).unwrap_or(body)
    } else {
        body
    }
}

fn wait_ms(wait: Duration) -> u32 {
    u32::try_from(wait.as_millis()).unwrap_or(u32::MAX)
}

pub(super) fn media_type(headers: &HeaderMap) -> &str {
    headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

pub(super) fn starts_with(media_type: &str, kind: &str) -> bool {
    media_type.get(..kind.len()).is_some_and(|start| start.eq_ignore_ascii_case(kind))
}
