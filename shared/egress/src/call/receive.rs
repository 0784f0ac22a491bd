//! An attempt from the head of its answer on, as far as it takes to know whether that is one.

use std::future::poll_fn;
use std::time::Duration;

use base::{Blame, Code, Usage};
use bytes::Bytes;
use dialect::framing::msgpack;
use dialect::kserve::{Side, grpc, rest};
use dialect::openai::chat::Stamp;
use dialect::openai::{BadReply, UpstreamError, results};
use dialect::{Adapter, Api, Meter, Target, Transcoder};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER};
use http::response::Parts;
use upstream::{Fault, Health, of_fault, of_status, retry_after};
use wire::catalog::{Operation, Transport};

use super::{Attempt, Content, MAX_ERROR, Miss, Trial};
use crate::call::events::Events;
use crate::call::opaque::{Broken, Opaque, Reading};
use crate::call::source::Source;
use crate::forward::errors::explain;
use crate::pool::instance::Instance;
use crate::{Upstream, target_of};

const EVENT_STREAM: &str = "text/event-stream";
const JSON: &str = "application/json";
const BINARY: &str = "application/octet-stream";

impl Attempt<'_> {
    /// Reads an answer that came as a success, and labels it as what is handed on.
    pub(super) async fn content(
        &self,
        mut source: Source,
        head: &mut Parts,
        trial: &mut Trial,
    ) -> Result<Content, Miss> {
        if head.headers.get(CONTENT_ENCODING).is_some_and(|value| value != "identity") {
            source.lease.judge(Health::Failed);
            return Err(Miss::fault(Fault::Malformed));
        }
        let (kind, upstream) = (media_type(&head.headers), &source.lease.instance().spec);
        let (transcoder, adapted, is_events) =
            (self.transcoder(upstream, kind), upstream.adapter.is_some(), starts_with(kind, EVENT_STREAM));
        let (operation, stream) = (self.call.operation, self.call.stream);
        let flows = |as_it_came| if adapted { transcoder.is_some() } else { as_it_came };
        let content = match operation {
            Operation::Realtime => Content::Opaque(Box::new(Opaque::new(
                Reading::new(source, None),
                None,
                None,
                head.extensions.remove(),
            ))),
            Operation::Infer if kind == grpc::FRAMED => {
                self.opaque(Reading::new(source, None), Some(Usage::default()), trial).await?
            }
            Operation::Speech if !stream && flows(results::is_sound(kind)) => {
                self.opaque(Reading::new(source, transcoder), None, trial).await?
            }
            _any if stream
                && operation.has_events()
                && flows(is_events)
                && !(adapted && operation == Operation::Speech) =>
            {
                self.events(source, transcoder, trial).await?
            }
            _any => self.whole(Reading::new(source, transcoder), &head.headers, trial).await?,
        };
        let label = match operation {
            Operation::Realtime | Operation::Infer => None,
            _any if stream => (!is_events).then_some(EVENT_STREAM),
            Operation::Speech => adapted.then_some(BINARY),
            _any => (adapted || is_events).then_some(JSON),
        };
        if let Some(label) = label {
            head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(label));
        }
        Ok(content)
    }

    fn transcoder(&self, upstream: &Upstream, kind: &str) -> Option<Box<Transcoder>> {
        let adapter = upstream.adapter.as_ref().filter(|_adapter| upstream.streams(self.call))?;
        let transcoder = self.stamped(upstream, |stamp| {
            Transcoder::new(adapter, starts_with(kind, JSON), stamp, self.shared.options.max_event)
        })?;
        Some(Box::new(if self.call.operation == Operation::Speech {
            transcoder.of_sound()
        } else {
            transcoder
        }))
    }

    /// With the names that an adapted API's answer is given.
    fn stamped<T>(&self, upstream: &Upstream, make: impl FnOnce(&Stamp<'_>) -> T) -> T {
        let (id, created) =
            (format!("chatcmpl-{}", self.call.request), self.shared.host.wall().as_millis() / 1_000);
        make(&Stamp { id: &id, created, model: upstream.model.as_str() })
    }

    async fn events(
        &self,
        source: Source,
        transcoder: Option<Box<Transcoder>>,
        trial: &mut Trial,
    ) -> Result<Content, Miss> {
        let max = self.shared.options.max_event;
        let meter = if self.call.operation.is_capped() {
            Meter::new(self.target(), self.call.hide_usage)
        } else {
            Meter::typed(source.lease.instance().spec.tokens_per_s)
        };
        let mut events = Box::new(Events::new(source, transcoder, meter, max));
        let started = poll_fn(|cx| events.poll_started(cx)).await;
        trial.first_byte = events.first_byte();
        match started {
            Ok(()) => Ok(Content::Events(events)),
            Err(verdict) => {
                let said = events.said().unwrap_or_default().to_owned();
                let miss =
                    Miss { said: said.as_str().into(), ..Miss::new(verdict, explain(verdict.code, said)) };
                Err(miss.with_usage(events.usage()))
            }
        }
    }

    async fn opaque(
        &self,
        mut reading: Reading,
        usage: Option<Usage>,
        trial: &mut Trial,
    ) -> Result<Content, Miss> {
        let first =
            self.read(&mut reading).await.and_then(|first| first.ok_or_else(|| Miss::fault(Fault::Empty)));
        trial.first_byte = reading.source.first_byte();
        let first = first.inspect_err(|miss| reading.source.lease.judge(miss.verdict.health))?;
        Ok(Content::Opaque(Box::new(Opaque::new(reading, Some(first), usage, None))))
    }

    async fn whole(
        &self,
        mut reading: Reading,
        headers: &HeaderMap,
        trial: &mut Trial,
    ) -> Result<Content, Miss> {
        let read = self.read_all(&mut reading, self.shared.options.max_reply).await;
        let Reading { mut source, transcoder, .. } = reading;
        trial.first_byte = source.first_byte();
        let instance = source.lease.instance();
        let adapter = instance.spec.adapter.as_ref().filter(|_adapter| transcoder.is_none());
        let judged = read.and_then(|raw| {
            let body =
                if transcoder.is_some() { Ok(raw.clone()) } else { self.adapted(instance, raw.clone()) };
            body.and_then(|body| self.judge(&instance.spec, headers, body))
                .map_err(|miss| miss.with_usage(self.usage_of_failure(adapter, &raw)))
        });
        let (body, usage) = judged.inspect_err(|miss| {
            source.lease.judge(miss.verdict.health);
            source.lease.settle(miss.usage.as_deref().copied());
        })?;
        source.lease.judge(Health::Good);
        source.lease.settle(usage);
        source.finish();
        Ok(Content::Whole(body, usage))
    }

    /// A whole answer as OpenAI's API gives it, where its own is an adapted one; and checked against its model's schema.
    fn adapted(&self, instance: &Instance, body: Bytes) -> Result<Bytes, Miss> {
        let (upstream, operation) = (&instance.spec, self.call.operation);
        let body = unpacked(upstream, body);
        let told = match &upstream.adapter {
            Some(adapter) => self
                .stamped(upstream, |stamp| adapter.answer(operation, &body, stamp))
                .map_err(|bad| self.bad(bad, &body))?,
            None => body.clone(),
        };
        let validator = instance
            .validators
            .response
            .as_ref()
            .filter(|_validator| matches!(body.trim_ascii_start(), [b'{' | b'[', ..]));
        validator
            .map_or(Ok(()), |validator| validator.check(&body))
            .map_err(|violation| undeclared(format!("at {:?}", violation.place)))?;
        Ok(told)
    }

    /// Whether the body is an answer. One of the other kind than was asked for is made into that kind.
    fn judge(
        &self,
        upstream: &Upstream,
        headers: &HeaderMap,
        mut body: Bytes,
    ) -> Result<(Bytes, Option<Usage>), Miss> {
        let (target, operation, with_usage) = (self.target(), self.call.operation, !self.call.hide_usage);
        if operation == Operation::Chat && target.is_stream(&body) {
            body = target.whole_of_stream(&body).map_err(|bad| self.bad(bad, &body))?;
        }
        let checked = match operation {
            Operation::Chat => target.check_answer(&body),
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
        let usage = checked.map_err(|bad| self.bad(bad, &body))?;
        let told = match operation {
            _any if !self.call.stream => body,
            Operation::Chat => {
                target.stream_of_whole(&body, with_usage).ok_or_else(|| Miss::fault(Fault::Malformed))?
            }
            other => results::stream_of_whole(other, &body, with_usage),
        };
        Ok((told, usage))
    }

    const fn target(&self) -> Target {
        target_of(self.call.dialect)
    }

    fn usage_of_failure(&self, adapter: Option<&Adapter>, body: &[u8]) -> Option<Usage> {
        match adapter {
            Some(adapter) => adapter.usage_of_failure(body),
            None => self.target().usage_of_failure(body),
        }
    }

    /// A success that holds no answer.
    fn bad(&self, bad: BadReply, body: &[u8]) -> Miss {
        let error = match bad {
            BadReply::Malformed => return Miss::fault(Fault::Malformed),
            BadReply::Empty => return Miss::fault(Fault::Empty),
            BadReply::Error(error) => error,
        };
        let wait = self.target().retry_after(body);
        let verdict = of_status(error.status.unwrap_or(500), error.meaning(), wait)
            .unwrap_or_else(|| of_fault(Fault::Malformed));
        let said = error.message.as_str().into();
        let message = explain(verdict.code, error.message);
        Miss { status: Some(200), said, wait_ms: wait.map(wait_ms), ..Miss::new(verdict, message) }
    }

    /// Reads an answer that came as a failure.
    pub(super) async fn refusal(&self, source: Source, status: u16, headers: &HeaderMap) -> Miss {
        let mut reading = Reading::new(source, None);
        let read = self.read_all(&mut reading, MAX_ERROR).await;
        let mut source = reading.source;
        let read = read.map(|body| unpacked(&source.lease.instance().spec, body));
        let (said, target) = (read.as_ref().ok(), self.target());
        let adapter = source.lease.instance().spec.adapter.clone();
        let error = said.and_then(|body| match &adapter {
            Some(adapter) => adapter.upstream_error(body),
            None => target.upstream_error(body),
        });
        let meant = adapter.as_ref().and_then(|_adapter| error.as_ref()?.status).unwrap_or(status);
        let wait = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let wait = wait.and_then(|value| retry_after(value, self.shared.host.wall()));
        let wait = wait.or_else(|| said.and_then(|body| target.retry_after(body)));
        let meaning = error.as_ref().and_then(UpstreamError::meaning);
        let verdict = of_status(meant, meaning, wait).unwrap_or_else(|| of_fault(Fault::Malformed));
        source.lease.judge(verdict.health);
        let usage = said.and_then(|body| self.usage_of_failure(adapter.as_ref(), body));
        source.lease.settle(Some(usage.unwrap_or_default()));
        let theirs = adapter.is_none() && error.is_some() && verdict.code.blame() == Blame::Caller;
        let words = error.map(|error| error.message).unwrap_or_default();
        let said = words.as_str().into();
        let message = explain(verdict.code, words);
        let body = read.ok();
        if body.is_some() {
            source.finish();
        }
        let wait_ms = wait.map(wait_ms);
        let body = body.filter(|_body| theirs).map(Box::new);
        Miss { status: Some(status), said, body, wait_ms, ..Miss::new(verdict, message) }.with_usage(usage)
    }

    async fn read(&self, reading: &mut Reading) -> Result<Option<Bytes>, Miss> {
        poll_fn(|cx| reading.poll(cx)).await.map_err(|broken| match broken {
            Broken::Transport(fault) => Miss::fault(fault),
            Broken::Content(fault) => self.bad(fault.into(), &[]),
        })
    }

    async fn read_all(&self, reading: &mut Reading, max: usize) -> Result<Bytes, Miss> {
        let mut all = self.shared.options.answers.share(&self.call.tenant).gather();
        while let Some(piece) = self.read(reading).await? {
            if all.len().saturating_add(piece.len()) > max {
                return Err(Miss::fault(Fault::Malformed));
            }
            all.push(piece).map_err(Miss::no_room)?;
        }
        Ok(all.finish())
    }
}

/// Tensors are read only where their model declares what they are.
fn check_tensors(upstream: &Upstream, headers: &HeaderMap, body: &Bytes) -> Result<(), Miss> {
    let (declared, is_grpc) = (&upstream.schema.outputs, upstream.dialect.is_grpc());
    if !is_grpc && memchr::memmem::find(body, b"\"outputs\"").is_none() {
        return Err(Miss::fault(Fault::Empty));
    }
    if declared.is_empty() {
        return Ok(());
    }
    let json_length = headers.get(rest::JSON_LENGTH).map(HeaderValue::as_bytes);
    let response = if is_grpc {
        grpc::read(Side::Response, body)
    } else {
        rest::read(Side::Response, body, json_length, &mut Api::Openai.losses())
    };
    response
        .and_then(|response| response.conform(Side::Response, declared))
        .map_err(|unfit| undeclared(unfit.to_string()))
}

/// A caller's input may be the cause, and so the instance stays in.
fn undeclared(place: String) -> Miss {
    Miss {
        said: place.into(),
        ..Miss::of_call(Code::UpstreamInvalid, "the model's answer is not what its schema declares")
    }
}

/// Other transports unpack each message as it comes. What is no MessagePack may be a proxy's JSON.
fn unpacked(upstream: &Upstream, body: Bytes) -> Bytes {
    if upstream.packs() && upstream.origin.transport() == Transport::Http {
        msgpack::to_json(&body).unwrap_or(body)
    } else {
        body
    }
}

fn wait_ms(wait: Duration) -> u32 {
    u32::try_from(wait.as_millis()).unwrap_or(u32::MAX)
}

fn media_type(headers: &HeaderMap) -> &str {
    headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn starts_with(media_type: &str, kind: &str) -> bool {
    media_type.get(..kind.len()).is_some_and(|start| start.eq_ignore_ascii_case(kind))
}
