//! A call in its caller's dialect, and the same call as a target is sent it.
//!
//! Same-dialect calls are not rebuilt: the caller's bytes go on, with the model's name, a cap and the wish for usage put
//! in where they differ; everything unknown passes untouched, and fields without a price are dropped. Answers of the same dialect need no conversion at all. A
//! target of another dialect is sent what is written from the canonical call, which is read from the bytes so patched; what
//! it cannot express is refused by the field's name, or dropped and told.

mod foreign;
pub(crate) mod losses;
mod media;
pub(crate) mod probe;
pub(crate) mod response;
mod tensors;
mod write;

use std::collections::BTreeSet;
use std::time::Duration;

use base::Tokens;
use bytes::Bytes;
use dialect::canon::{Losses, Unfit};
use dialect::gemini::Batch;
use dialect::gemini::Framing;
use dialect::openai::responses::Echo;
use dialect::openai::{self, Ask, BadRequest, Facts, Media};
use dialect::wav::BadAudio;
use dialect::{Api, Form, PricedFields};
use edge_core::bound::{Bound, Size};
use edge_core::plan::{Attempt, Offer, Offers, Path};
use egress::Payload;
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue, TRANSFER_ENCODING};
use runtime::Host;
use telemetry::trace::Context;
use wire::call::{CallHead, ServeAt};
use wire::catalog::{Dialect, Feature, Model, Operation, Timeouts};

use crate::identity::Caller;
use crate::ingress::{Asks, Verb};
use crate::pipeline::arrival::Arrival;
use crate::pipeline::upload::Multipart;
use crate::rejection::Rejection;
use crate::tokenize::{Counting, Said};
use foreign::Foreign;
use media::Files;
pub(crate) use probe::probe;
use response::Telling;
use tensors::Tensors;
use write::Written;

/// Tokens that OpenAI's template puts around a message, its role included, and before the answer (OpenAI cookbook, "How to
/// count tokens with tiktoken").
const MESSAGE: u64 = 4;
const REPLY: u64 = 3;
/// Tokens that an image likely has at a model without `image_tokens`: a screenshot or a scaled photo at most providers.
const LIKELY_IMAGE: Tokens = Tokens(1_500);
/// Bytes of a body below which its input is read too fast to wait for a cache.
const CACHED: usize = 2_048;

/// A body that is no call, or none for some model.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unreadable {
    /// It is not JSON by its header.
    #[error("the content type is not JSON")]
    MediaType,
    /// It is compressed.
    #[error("the body has a content encoding")]
    Encoded,
    /// It is not what the operation takes.
    #[error("the body is malformed")]
    Body(#[source] BadRequest),
    /// It is no call of its API, or none that another could carry.
    #[error("the body is no call")]
    Unfit(#[from] Unfit),
    /// It has a recording that cannot be used.
    #[error("the recording cannot be used")]
    Audio(#[from] BadAudio),
}

/// A call whose body was read.
#[derive(Debug)]
pub(crate) struct Call {
    operation: Operation,
    form: Form,
    /// Texts are embedded one by one, or as a list, where its API tells the two apart.
    batch: Batch,
    /// What its caller said, where that was in another API than OpenAI's; `body` is its form in that one.
    foreign: Option<Foreign>,
    /// What it has that is no JSON; `body` has its other fields.
    attached: Option<Box<Attached>>,
    /// The name that is offered, where it asks for a dated one that is not.
    undated: Option<String>,
    body: Bytes,
    ask: Ask,
    said: Said,
    /// Features it uses that are off.
    off: BTreeSet<Feature>,
}

#[derive(Debug)]
enum Attached {
    Files(Files),
    Tensors(Tensors),
}

/// How a call uses a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    /// It can be made without.
    Spare,
    /// Without it, it were another call.
    Needed,
}

/// Whether the body's headers allow to read it; asked before the body is.
///
/// # Errors
/// [`Unreadable`] says why not.
pub(crate) fn readable(headers: &HeaderMap) -> Result<(), Unreadable> {
    uncoded(headers)?;
    if headers.get(CONTENT_TYPE).is_none_or(|value| is_json(value.as_bytes())) {
        Ok(())
    } else {
        Err(Unreadable::MediaType)
    }
}

/// Whether a call is to be read as a form. Edits of images may be JSON too.
pub(crate) fn is_multipart(operation: Operation, headers: &HeaderMap) -> bool {
    operation.hears() || (operation.takes_files() && readable(headers).is_err())
}

/// Whether the body comes as it is.
pub(crate) fn uncoded(headers: &HeaderMap) -> Result<(), Unreadable> {
    let plain = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"identity");
    if headers.get(CONTENT_ENCODING).is_some_and(|value| !plain(value)) {
        return Err(Unreadable::Encoded);
    }
    // The last coding is `chunked`, or the length would be unknown; one before it is not ours to undo.
    if headers.get_all(TRANSFER_ENCODING).iter().any(|value| !is_chunked(value.as_bytes())) {
        return Err(Unreadable::Encoded);
    }
    Ok(())
}

fn is_chunked(value: &[u8]) -> bool {
    value.trim_ascii().eq_ignore_ascii_case(b"chunked")
}

fn is_json(value: &[u8]) -> bool {
    let essence = value.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    essence.eq_ignore_ascii_case(b"application/json")
}

/// Reads a call from its body.
///
/// # Errors
/// [`Unreadable`] says what is wrong and how to mend it.
pub(crate) fn read_whole(asks: &Asks, headers: &HeaderMap, body: Bytes) -> Result<Call, Unreadable> {
    if asks.verb.operation() != Operation::Infer {
        return read(asks, body);
    }
    let (tensors, fields) = Tensors::read(asks, headers, body)?;
    Ok(Call { attached: Some(Box::new(Attached::Tensors(tensors))), ..read(asks, fields)? })
}

/// Reads a call from its form.
pub(crate) async fn read_multipart(asks: &Asks, form: Multipart) -> Result<Call, Rejection> {
    let files = Files::read(asks.verb.operation(), form).await?;
    let mut call = read(asks, files.fields().to_string().into())?;
    files.bound(&mut call.ask.facts);
    Ok(Call { attached: Some(Box::new(Attached::Files(files))), ..call })
}

/// Reads a call that is JSON.
pub(crate) fn read(asks: &Asks, body: Bytes) -> Result<Call, Unreadable> {
    let operation = asks.verb.operation();
    let (foreign, body) = match asks.form.api {
        Api::Openai => (None, body),
        Api::Anthropic | Api::Gemini | Api::Responses => {
            let (foreign, form) = Foreign::read(asks, body).map_err(Unreadable::Unfit)?;
            (Some(foreign), form)
        }
    };
    let ask = openai::scan_call(operation, &body).map_err(Unreadable::Body)?;
    Ok(Call {
        operation,
        form: Form { include_usage: ask.include_usage, ..asks.form },
        batch: if asks.verb == Verb::EmbedBatch { Batch::Many } else { Batch::One },
        attached: None,
        undated: None,
        foreign,
        ask,
        body,
        said: Said::default(),
        off: BTreeSet::new(),
    })
}

impl Call {
    /// The name asked for.
    pub(crate) fn model(&self) -> &str {
        self.undated.as_ref().unwrap_or(&self.ask.model)
    }

    /// Finds its name among `offers`. A call that only its own API can carry is refused unless a model there speaks that.
    pub(crate) fn resolve(&mut self, offers: &Offers) -> Result<(), Unfit> {
        self.undated =
            Some(offers.resolve(&self.ask.model)).filter(|name| *name != self.ask.model).map(str::to_owned);
        let Some(unfit) = self.foreign.as_ref().and_then(Foreign::unfit) else { return Ok(()) };
        let mut models = offers.find(self.model()).into_iter().flat_map(|offer| offer.candidates());
        if models.any(|candidate| self.is_native(&candidate.model)) { Ok(()) } else { Err(unfit.clone()) }
    }

    /// Whether a model's answers are handed on in the caller's own API.
    fn is_native(&self, model: &Model) -> bool {
        match (self.form.api, model.dialect) {
            (Api::Anthropic, Dialect::Anthropic) | (Api::Gemini, Dialect::Gemini) => {
                self.operation == Operation::Chat
            }
            (_, Dialect::Anthropic | Dialect::Gemini) => false,
            // An adapter's vectors are numbers, whatever was asked for.
            (api, dialect) => {
                api == Api::Openai && (dialect == Dialect::Openai || self.operation != Operation::Embeddings)
            }
        }
    }

    /// The fields that affect its price.
    fn priced(&self) -> &PricedFields {
        self.foreign.as_ref().map_or(&self.ask.priced, Foreign::priced)
    }

    /// Whether a model can be sent the caller's own bytes.
    fn may_pass(&self, model: &Model) -> bool {
        match &self.foreign {
            Some(foreign) => self.is_native(model) && foreign.is_scanned(),
            None => model.dialect == Dialect::Openai,
        }
    }

    /// Whether its answer goes to the caller as it comes.
    pub(crate) fn flows(&self) -> bool {
        self.stream() || self.operation == Operation::Speech
    }

    /// What to do.
    pub(crate) const fn operation(&self) -> Operation {
        self.operation
    }

    /// Whether an event stream was asked for.
    pub(crate) const fn stream(&self) -> bool {
        self.ask.stream
    }

    /// A hash of how its conversation began, where that is long enough for a cache to matter.
    pub(crate) fn opening(&self) -> Option<u64> {
        let opening = (self.operation == Operation::Chat && self.body.len() >= CACHED)
            .then(|| openai::chat_opening(&self.body))?;
        Some(opening.iter().fold(0, |hash, text| crc32c::crc32c_append(hash, text.as_bytes())).into())
    }

    /// What its answer repeats of it.
    pub(crate) fn echo(&self) -> Echo {
        let repeated = self.foreign.as_ref().filter(|_foreign| self.form.api == Api::Responses);
        repeated.and_then(Foreign::chat).map(Echo::of).unwrap_or_default()
    }

    /// In which form its caller is told.
    pub(crate) const fn form(&self) -> Form {
        self.form
    }

    /// Whether texts are embedded one by one or as a list.
    pub(crate) const fn batch(&self) -> Batch {
        self.batch
    }

    /// Length of the body in bytes, as it came.
    pub(crate) fn len(&self) -> usize {
        match self.attached.as_deref() {
            Some(Attached::Files(files)) => files.len(),
            Some(Attached::Tensors(tensors)) => tensors.len(),
            None => self.foreign.as_ref().map_or(self.body.len(), Foreign::len),
        }
    }

    /// Counts how much it says to the models that `offer` may come to.
    pub(crate) async fn count(&mut self, counting: &Counting, host: &Host, offer: &Offer) {
        self.said = counting.said(host, self.operation, &self.body, offer).await;
    }

    /// How it uses a feature; `None`: not at all.
    pub(crate) fn uses(&self, feature: Feature) -> Option<Use> {
        // Of a call that could not be read, nothing can be ruled out.
        if self.foreign.as_ref().is_some_and(|foreign| foreign.unfit().is_some()) {
            return Some(Use::Needed);
        }
        let uses = &self.ask.uses;
        match feature {
            Feature::Tools if uses.needs_tool => Some(Use::Needed),
            Feature::Tools if uses.tools => Some(Use::Spare),
            Feature::Choices if uses.choices && self.operation != Operation::Chat => Some(Use::Needed),
            Feature::Choices if uses.choices => Some(Use::Spare),
            Feature::Reasoning if uses.reasoning => Some(Use::Spare),
            Feature::Images if uses.images => Some(Use::Needed),
            Feature::Audio if uses.audio => Some(Use::Needed),
            Feature::Tools | Feature::Choices | Feature::Reasoning | Feature::Images | Feature::Audio => None,
        }
    }

    /// From now on it goes without these.
    pub(crate) fn turn_off(&mut self, features: &BTreeSet<Feature>) {
        self.off.extend(features);
    }

    /// What it goes without.
    pub(crate) const fn off(&self) -> &BTreeSet<Feature> {
        &self.off
    }

    /// How large it is for a model.
    pub(crate) fn size(&self, model: &Model) -> Size {
        let facts = &self.ask.facts;
        if self.operation == Operation::Infer {
            return Size { input: Some(Tokens(0)), ..Size::default() };
        }
        let images = if self.operation.draws() {
            self.ask.choices
        } else {
            u32::try_from(facts.images).unwrap_or(u32::MAX)
        };
        let framing = match self.operation {
            Operation::Chat => MESSAGE.saturating_mul(facts.messages as u64).saturating_add(REPLY),
            _no_messages => 0,
        };
        let media = media(facts, model);
        let likely_image = model.image_tokens.or(Some(LIKELY_IMAGE)).min(media.image);
        let likely_media = facts.media(Media { image: likely_image, ..media }).unwrap_or_default();
        let likely = self.said.likely(model).saturating_add(Tokens(framing)).saturating_add(likely_media);
        let likely = facts.characters.map_or(likely, |spoken| Tokens(spoken as u64));
        // What the model is sent beyond the call's form in OpenAI's API.
        let added = match model.dialect {
            Dialect::Anthropic | Dialect::Gemini | Dialect::Bedrock => {
                self.foreign.as_ref().map(|foreign| foreign.unformed_bytes(self.is_native(model), facts))
            }
            Dialect::Mapped => {
                model.mapping.as_ref().map(|mapping| dialect::added_bytes(mapping, facts.messages))
            }
            _as_in_the_form => None,
        };
        let input = facts.token_bound(self.said.counted(model), media).map(|most| {
            most.saturating_add(Tokens(
                added
                    .or_else(|| facts.characters.map(|_spoken| self.said.counted(model).bytes as u64))
                    .unwrap_or_default(),
            ))
        });
        let (priced, passes) = (self.priced(), self.may_pass(model));
        let input = if passes && priced.has_stored_input() { Err("thread") } else { input };
        Size {
            input: input.ok(),
            unbounded: input.err(),
            likely,
            // What a model says of sound and files is the most that they come to.
            likely_is_whole: matches!(self.operation, Operation::Chat | Operation::Embeddings)
                && input.is_ok()
                && facts.sounds.parts == 0
                && facts.files == 0
                && (facts.images == 0 || model.image_tokens.is_some()),
            cap: priced.cap(self.ask.cap, model),
            extras: priced.extras(model, passes),
            answers: if self.off.contains(&Feature::Choices) { 1 } else { self.ask.choices },
            images,
        }
    }
}

/// What the media of a call come to at most at a model.
fn media(facts: &Facts, model: &Model) -> Media {
    let sounds = model.audio.and_then(|audio| {
        let length = facts.sounds.ms(audio.least_kbps).zip(audio.tokens_per_s);
        let by_length = length.map(|(ms, per_s)| ms.saturating_mul(per_s.into()).div_ceil(1_000));
        let by_part = audio.most_tokens.map(|most| most.0.saturating_mul(facts.sounds.parts as u64));
        by_length.into_iter().chain(by_part).min().map(Tokens)
    });
    Media { image: (facts.images > 0).then(|| model.image_bound()), sounds, file: model.file_tokens }
}

/// A call as one target is sent it.
#[derive(Debug)]
pub(crate) struct Outbound {
    pub(crate) head: CallHead,
    pub(crate) body: Payload,
    /// What the target's API cannot carry of it.
    pub(crate) losses: Losses,
    /// How the answer is told, where the target speaks another API than the caller.
    pub(crate) telling: Option<Telling>,
}

/// Why a target is sent nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unsent {
    /// Nothing is left of the call's time.
    #[error("the call's time is over")]
    TooLate,
    /// The target's API cannot express the call.
    #[error("the call cannot be said in the target's API")]
    Unfit(#[source] Unreadable),
}

/// What an attempt is told beside the call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trying {
    /// From 1.
    pub(crate) number: u16,
    /// Its place in the call's trace.
    pub(crate) trace: Context,
    /// So much is gone of the call's whole time.
    pub(crate) elapsed: Duration,
    /// How long the call may wait for a place there.
    pub(crate) place: Duration,
    /// A hash of the call's tenant and conversation.
    pub(crate) session: Option<u64>,
}

/// The call for one target.
///
/// # Errors
/// [`Unsent`] says why there is none.
pub(crate) fn outbound(
    arrival: &Arrival,
    caller: &Caller,
    call: &Call,
    target: (&Attempt, &Bound),
    trying: Trying,
) -> Result<Outbound, Unsent> {
    let (attempt, bound) = target;
    let Trying { number, trace, elapsed, place, session } = trying;
    let model = &attempt.candidate.model;
    let mut timeouts = left(model.timeouts, elapsed).ok_or(Unsent::TooLate)?;
    if call.operation == Operation::Realtime {
        // A session is silent for as long as its caller is.
        timeouts.idle_ms = timeouts.total_ms;
    }
    let target = egress::target_of(model.dialect);
    let Written { body, losses, encoding, labels } = call.written((model, bound)).map_err(Unsent::Unfit)?;
    let mut headers = egress::call::headers::for_upstream(&arrival.headers);
    headers.retain(|(name, _value)| {
        name != dialect::kserve::rest::JSON_LENGTH && (name != "content-type" || call.attached.is_none())
    });
    headers.extend(labels.into_iter().map(|(name, value)| (name.to_owned(), value.into_bytes())));
    let is_own = call.is_native(model) && call.form.framing == Framing::Sse;
    let telling = (!is_own).then(|| Telling::of(target, arrival, call, encoding));
    let principal = caller.principal();
    let head = CallHead {
        request: arrival.request,
        attempt: number,
        tenant: principal.tenant.clone(),
        key: principal.key.clone(),
        model: model.name.clone(),
        operation: call.operation,
        serve_at: match attempt.path {
            Path::Local | Path::Peer(_) => ServeAt::Replicas,
            Path::Central(_) | Path::Direct => ServeAt::Provider,
        },
        stream: call.ask.stream,
        hide_usage: call.ask.stream && !call.ask.include_usage,
        timeouts,
        place_ms: u32::try_from(place.as_millis()).unwrap_or(u32::MAX),
        headers,
        traceparent: Some(trace.to_string()),
        tokens: bound.likely_tokens(),
        priority: principal.priority.max(arrival.behalf.priority),
        weight: principal.weight,
        dialect: model.dialect,
        residency: caller.residency().clone(),
        input: bound.likely,
        session,
    };
    Ok(Outbound { head, body, losses, telling })
}

fn left(timeouts: Timeouts, elapsed: Duration) -> Option<Timeouts> {
    let gone = u32::try_from(elapsed.as_millis()).unwrap_or(u32::MAX);
    let total_ms = timeouts.total_ms.checked_sub(gone).filter(|left| *left > 0)?;
    Some(Timeouts { total_ms, ..timeouts })
}

#[cfg(test)]
mod tests {
    use edge_core::plan::Offers;
    use proptest::prelude::*;
    use tokens::{Digest, Tokenizer, Vocabulary};
    use wire::catalog::{Audio, Catalog};

    use super::*;
    use crate::tests::fixtures;

    #[test]
    fn only_json_that_is_not_compressed_is_read() {
        let sent = |name, value: &'static str| {
            let headers: HeaderMap = [(name, HeaderValue::from_static(value))].into_iter().collect();
            readable(&headers)
        };
        assert_eq!(sent(CONTENT_TYPE, "application/json; charset=utf-8"), Ok(()));
        assert_eq!(sent(CONTENT_TYPE, "text/plain"), Err(Unreadable::MediaType));
        assert_eq!(sent(CONTENT_TYPE, "application/x-www-form-urlencoded"), Err(Unreadable::MediaType));
        assert_eq!(sent(CONTENT_ENCODING, "gzip"), Err(Unreadable::Encoded));
        assert_eq!(sent(TRANSFER_ENCODING, "gzip, chunked"), Err(Unreadable::Encoded));
        assert_eq!(sent(TRANSFER_ENCODING, "Chunked"), Ok(()));
        assert_eq!(readable(&HeaderMap::new()), Ok(()));
    }

    #[tokio::test]
    async fn what_is_counted_lowers_the_bound_and_what_is_estimated_does_not() {
        let text = "the pilot walked down to the pier and counted the boats ".repeat(20);
        let sizes = sizes(&format!(r#"[{{"role":"user","content":"{text}"}}]"#)).await;
        let [counted, unknown] = &sizes;
        let tokens = Tokenizer::O200kBase.count(&text).unwrap();
        assert!(unknown.input.unwrap().0 > text.len() as u64);
        assert!(counted.input.unwrap().0 < text.len() as u64 / 2);
        assert!(counted.input.unwrap() > tokens);
        assert_eq!(counted.likely, tokens.saturating_add(Tokens(MESSAGE + REPLY)));
        let error = unknown.likely.0.abs_diff(counted.likely.0) * 1_000;
        assert!(error <= counted.likely.0 * tokens::estimate::ERROR_PER_MILLE, "{sizes:?}");
    }

    #[test]
    fn earlier_thoughts_are_held_where_the_model_is_given_them() {
        let thought = serde_json::json!({"type": "thinking", "thinking": "t".repeat(9_000), "signature": "s".repeat(500)});
        let turns =
            format!(r#"{{"role":"assistant","content":[{thought}]}},{{"role":"user","content":"hi"}}"#);
        let asks = Asks { form: Form { api: Api::Anthropic, ..Form::default() }, ..Asks::default() };
        let call =
            read(&asks, format!(r#"{{"model":"m","max_tokens":1,"messages":[{turns}]}}"#).into()).unwrap();
        let held = |dialect| {
            call.size(&Model { dialect, ..fixtures::model("m", "http://127.0.0.1:1") }).input.unwrap().0
        };
        // Its own API is sent the JSON around them too.
        for (dialect, more) in
            [(Dialect::Anthropic, 9_546), (Dialect::Gemini, 9_500), (Dialect::Bedrock, 9_500)]
        {
            assert_eq!(held(dialect), held(Dialect::Openai) + more);
        }
    }

    #[tokio::test]
    async fn images_are_bounded_by_the_model_or_else_by_a_default() {
        let url = format!("data:image/png;base64,{}", "A".repeat(40_000));
        let [known, unknown] = sizes(&format!(
            r#"[{{"role":"user","content":[{{"type":"image_url","image_url":{{"url":"{url}"}}}}]}}]"#
        ))
        .await;
        assert!((16_400..17_400).contains(&unknown.input.unwrap().0), "{unknown:?}");
        assert!((1_500..1_600).contains(&unknown.likely.0), "{unknown:?}");
        assert!((1_000..2_000).contains(&known.input.unwrap().0), "{known:?}");
        assert!((1_000..1_100).contains(&known.likely.0), "{known:?}");
    }

    #[tokio::test]
    async fn sound_is_held_for_its_length_and_a_file_for_what_the_model_says() {
        let sound = |data: &str| format!(r#"{{"type":"input_audio","input_audio":{{"data":"{data}"}}}}"#);
        let size = async |audio: Option<Audio>, file_tokens: Option<u64>, part: &str| {
            let plain = fixtures::model("m", "http://127.0.0.1:1");
            let model = Model { audio, file_tokens: file_tokens.map(Tokens), ..plain };
            let messages = format!(r#"[{{"role":"user","content":[{part}]}}]"#);
            counted(&Counting::new(), &model, &messages).await.size(&model)
        };
        let audio = Audio { tokens_per_s: Some(10), least_kbps: Some(8), most_tokens: None };
        let most = |most| Some(Audio { most_tokens: Some(Tokens(most)), ..audio });
        let (minute, text) = (sound(&"A".repeat(80_000)), size(None, None, "").await.input.unwrap().0);
        let held = async |audio, part| size(audio, None, part).await.input.map(|tokens| tokens.0 - text);
        assert_eq!(held(Some(audio), &minute).await, Some(610));
        assert_eq!(held(most(500), &minute).await, Some(500), "the smaller of both");
        assert_eq!(
            held(Some(Audio { least_kbps: None, ..audio }), &minute).await,
            None,
            "its rate is not known"
        );
        assert_eq!(held(Some(audio), &[minute.clone(), minute.clone()].join(",")).await, Some(1_221));
        let file = r#"{"type":"file","file":{"file_id":"f"}}"#;
        let (known, unknown) = (size(None, Some(9_000), file).await, size(None, None, file).await);
        assert_eq!(known.input.map(|tokens| tokens.0 - text), Some(9_000));
        assert_eq!((known.likely_is_whole, unknown.input, unknown.unbounded), (false, None, Some("file")));
    }

    proptest! {
        /// Whatever a message says, a strict budget holds at least its tokens, and no more than a token for each byte.
        #[test]
        fn a_counted_bound_lies_between_the_tokens_and_the_bytes(said in ".{0,300}", role in "system|user|tool") {
            let content = serde_json::Value::from(said.as_str());
            let messages = format!(r#"[{{"role":"{role}","content":{content}}}]"#);
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let [counted, unknown] = runtime.block_on(sizes(&messages)).map(|size| size.input.unwrap());
            prop_assert!(Tokenizer::O200kBase.count(&said).unwrap() <= counted && counted <= unknown);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// The same of a tokenizer of a file, which may make more tokens of a text than it has bytes.
        #[test]
        fn a_bound_by_a_file_is_never_below_the_tokens(said in "[a-c 1ü\u{1d160}\u{fb2c}]{0,300}", role in "user|tool") {
            let plain = serde_json::Value::from(said.as_str()).to_string();
            let escaped: String = said.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
            let tiny = Vocabulary::read(fixtures::TINY_TOKENIZER.as_bytes(), Digest::default()).unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            for content in [plain, format!("\"{escaped}\"")] {
                let messages = format!(r#"[{{"role":"{role}","content":{content}}}]"#);
                let held = runtime.block_on(size_by_file(&messages)).input.unwrap();
                prop_assert!(tiny.count(&said).unwrap() <= held, "{held:?}");
            }
        }
    }

    /// A call's sizes: at a model of a known tokenizer that bounds its images, and at one of which nothing is known.
    async fn sizes(messages: &str) -> [Size; 2] {
        let unknown = fixtures::model("m", "http://127.0.0.1:1");
        let known = Model {
            tokenizer: Some("o200k_base".to_owned()),
            image_tokens: Some(Tokens(1_000)),
            ..unknown.clone()
        };
        let call = counted(&Counting::new(), &known, messages).await;
        [&known, &unknown].map(|model| call.size(model))
    }

    /// A call's size at a model whose tokenizer is a file.
    async fn size_by_file(messages: &str) -> Size {
        let (counting, dir) = (Counting::new(), tempfile::tempdir().unwrap());
        let json = Bytes::from_static(fixtures::TINY_TOKENIZER.as_bytes());
        let file = dir.path().join("tiny.json");
        runtime::write_atomic(Host::real().disk().as_ref(), &file, json).await.unwrap();
        let plain = fixtures::model("m", "http://127.0.0.1:1");
        let model = Model { tokenizer: Some("tiny".to_owned()), ..plain };
        counting.read_files(&Host::real(), dir.path(), &catalog(&model)).await;
        counted(&counting, &model, messages).await.size(&model)
    }

    async fn counted(counting: &Counting, model: &Model, messages: &str) -> Call {
        let offers = Offers::compile(&catalog(model), &"here".parse().unwrap());
        let body = format!(r#"{{"model":"m","messages":{messages}}}"#);
        let mut call = read(&Asks::default(), body.into()).unwrap();
        call.count(counting, &Host::real(), offers.find("m").unwrap()).await;
        call
    }

    fn catalog(model: &Model) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.models.insert(model.name.clone(), model.clone());
        catalog
    }

    #[test]
    fn the_calls_time_is_what_is_left_of_it() {
        let timeouts = Timeouts { total_ms: 1_000, ..Timeouts::default() };
        let after = |ms| left(timeouts, Duration::from_millis(ms)).map(|left| left.total_ms);
        assert_eq!((after(0), after(400), after(1_000)), (Some(1_000), Some(600), None));
    }
}
