//! Parses a call in the client's dialect and converts it for each target.
//!
//! A same-dialect call is not rebuilt: the client's bytes are forwarded with the model name, output cap and usage
//! option patched in. Unknown fields pass untouched, unpriced ones are dropped, and the response needs no conversion.
//! For another dialect, the patched bytes are parsed into the canonical call and serialized again; a field that the
//! target cannot express is rejected by name, or dropped and reported.

mod apis;
mod content;
pub mod continuation;
mod defaults;
mod description;
mod engine;
mod flex;
mod foreign;
mod history;
pub mod large;
pub mod losses;
pub mod mapped;
pub mod mcp;
mod media;
pub mod parameters;
pub mod probe;
mod recording;
pub mod refine;
pub mod repair;
pub mod response;
pub mod rule;
mod search;
mod size;
mod tensors;
pub mod timeouts;
pub(crate) mod variants;
mod write;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::{Code, Tokens};
use bytes::Bytes;
use dialect::canon::{ConversionError, LossReport};
use dialect::gemini::{EmbedMethod, ResponseFraming};
use dialect::openai::responses::EchoedSettings;
use dialect::openai::{self, BadRequestError, ScannedRequest};
use dialect::wav::BadAudioError;
use dialect::{ClientApi, ClientFormat, PricedFields};
use edge_core::bound::CostBound;
use edge_core::plan::{ResolvedRoute, RouteTable, TargetAttempt, UpstreamPath};
use edge_front::identity::Caller;
use edge_front::ingress::{CallKind, CallTarget};
use edge_front::rejection::Rejection;
use edge_front::tokenize::InputTokens;
use egress::Payload;
use http::HeaderMap;
use json::IndexedJson;
use runtime::Elapsed;
use telemetry::trace::TraceContext;
use wire::call::{CallHead, ServeAt};
use wire::catalog::policy::inference::BatchTerms;
use wire::catalog::{CallFeature, Dialect, Model, Operation};

use crate::arrival::Arrival;
use crate::upload::MultipartForm;
use continuation::Continuation;
use foreign::ForeignCall;
use media::UploadedFiles;
pub use probe::probe;
use repair::HistoryRepair;
use response::ResponseTranslator;
use tensors::TensorRequest;
use write::SerializedCall;

/// The request body is invalid, or cannot be converted for a model.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("the body is malformed")]
    Body(#[source] BadRequestError),
    /// The body is invalid in its own API, or cannot be expressed in another.
    #[error("the body is not a valid request")]
    Invalid(#[from] ConversionError),
    #[error("the recording cannot be used")]
    Audio(#[from] BadAudioError),
}

/// A call whose body has been parsed.
#[derive(Debug)]
pub struct ParsedCall {
    operation: Operation,
    form: ClientFormat,
    /// Single or batch embedding, in APIs that distinguish them.
    batch: EmbedMethod,
    /// Set if the client's API is not OpenAI's.
    foreign: Option<Arc<ForeignCall>>,
    /// Files or tensors; `json` holds the other fields.
    attachment: Option<Box<Attachment>>,
    /// The configured model name, if the client asked for a dated variant that is not configured.
    undated: Option<String>,
    json: IndexedJson,
    /// The share of the memory budget that the index of a large body takes.
    pub index_memory: Option<Arc<egress::BodyBuffer>>,
    /// The random part of the placeholders for long texts in a conversion. A short call has none.
    nonce: Option<u64>,
    scanned: ScannedRequest,
    input_tokens: InputTokens,
    refinement: Option<Box<refine::Refinement>>,
    /// The contexts that the servers of its models list.
    server_contexts: Vec<(base::ModelName, Tokens)>,
    /// Whether the request asks Anthropic for a longer context than the model's usual one.
    has_long_context: bool,
    /// The models whose replicas were seen to have the client's API.
    detected_apis: Vec<base::ModelName>,
    flex_providers: Vec<base::Name>,
    /// Set if one model can be sent `previous_response_id` instead of the history.
    continuation: Option<Box<Continuation>>,
    /// Features that the call uses but that are disabled.
    disabled_features: BTreeSet<CallFeature>,
    content: OnceLock<dialect::view::ContentKinds>,
    /// Whether providers' tools that the caller may not use were removed.
    has_lost_tools: bool,
    /// Whether the models of the call's route belong to several signature families.
    has_several_issuers: bool,
    rule_outcome: Option<Box<rule::RuleOutcome>>,
    variants: Vec<variants::CallVariant>,
    description: description::PromptDescription,
}

/// The uploaded files or tensors that accompany a call.
#[derive(Debug)]
enum Attachment {
    Files(UploadedFiles),
    Tensors(Arc<TensorRequest>),
    Infer(mapped::InferInput),
}

/// How a call uses a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeatureUse {
    /// The call can be made without the feature.
    Optional,
    /// Removing the feature would change the call's meaning.
    Required,
}

impl From<ParseError> for Rejection {
    fn from(error: ParseError) -> Self {
        match error {
            ParseError::Audio(bad) => Self::new(Code::InvalidAudio, bad.to_string()),
            ParseError::Invalid(unfit) => unfit.into(),
            ParseError::Body(bad) => {
                let rejection = Self::new(Code::InvalidRequest, bad.message);
                match bad.param {
                    Some(param) => rejection.with_param(param),
                    None => rejection,
                }
            }
        }
    }
}

/// Parses a call from a buffered body. The gateway's own calls have no `owner`.
///
/// # Errors
/// [`ParseError`] with the cause and a hint.
pub(crate) fn read_buffered(
    target: &CallTarget,
    headers: &HeaderMap,
    body: Bytes,
    owner: Option<&wire::stored::ObjectOwner>,
) -> Result<ParsedCall, ParseError> {
    if target.verb.operation() != Operation::Infer {
        return read(target, body);
    }
    let (tensors, fields) = TensorRequest::read(target, headers, body, owner)?;
    Ok(ParsedCall {
        attachment: Some(Box::new(Attachment::Tensors(Arc::new(tensors)))),
        ..read(target, fields)?
    })
}

/// Parses a call from a multipart form.
pub async fn read_multipart(target: &CallTarget, form: MultipartForm) -> Result<ParsedCall, Rejection> {
    let files = UploadedFiles::read(target.verb.operation(), form).await?;
    let mut call = read(target, files.fields().to_string().into())?;
    files.add_to_facts(&mut call.scanned.facts);
    Ok(ParsedCall { attachment: Some(Box::new(Attachment::Files(files))), ..call })
}

/// Parses a JSON call.
pub fn read(target: &CallTarget, body: Bytes) -> Result<ParsedCall, ParseError> {
    read_indexed(target, body.into())
}

/// As [`read`], for a body that may have its index already.
pub(crate) fn read_indexed(target: &CallTarget, json: IndexedJson) -> Result<ParsedCall, ParseError> {
    let operation = target.verb.operation();
    let (foreign, scanned) = match target.form.api {
        ClientApi::Openai => (None, openai::scan_call(operation, &json).map_err(ParseError::Body)?),
        ClientApi::Anthropic | ClientApi::Gemini | ClientApi::Responses => {
            let (foreign, scanned) = ForeignCall::scan(target, &json)?;
            (Some(Arc::new(foreign)), scanned)
        }
    };
    Ok(ParsedCall { foreign, ..ParsedCall::of_scanned(target, json, scanned) })
}

impl ParsedCall {
    fn of_scanned(target: &CallTarget, json: IndexedJson, scanned: ScannedRequest) -> Self {
        Self {
            operation: target.verb.operation(),
            form: ClientFormat { include_usage: scanned.include_usage, ..target.form },
            batch: if target.verb == CallKind::EmbedBatch { EmbedMethod::Batch } else { EmbedMethod::Single },
            attachment: None,
            undated: None,
            foreign: None,
            scanned,
            json,
            index_memory: None,
            nonce: None,
            input_tokens: InputTokens::default(),
            refinement: None,
            server_contexts: Vec::new(),
            has_long_context: false,
            detected_apis: Vec::new(),
            flex_providers: Vec::new(),
            continuation: None,
            disabled_features: BTreeSet::new(),
            content: OnceLock::new(),
            has_lost_tools: false,
            has_several_issuers: false,
            rule_outcome: None,
            variants: Vec::new(),
            description: description::PromptDescription::default(),
        }
    }

    /// The requested model name.
    pub fn model(&self) -> &str {
        self.undated.as_ref().unwrap_or(&self.scanned.model)
    }

    /// Resolves the model name. A call that cannot be converted is rejected unless some model speaks its API.
    /// `with_canaries` adds the models that rollouts may put into a route.
    pub fn resolve(
        &mut self,
        routes: &RouteTable,
        with_canaries: fn(&ResolvedRoute, &RouteTable) -> Option<ResolvedRoute>,
    ) -> Result<(), ConversionError> {
        self.undated = Some(routes.resolve(&self.scanned.model))
            .filter(|name| *name != self.scanned.model)
            .map(str::to_owned);
        let named = routes.find(self.model());
        self.has_several_issuers = self
            .all_rule_targets()
            .or(named)
            .is_some_and(|all| self.mixes_issuers(with_canaries(all, routes).as_ref().unwrap_or(all)));
        self.update_variants();
        let Some(foreign) = &self.foreign else { return Ok(()) };
        if self.has_own_api(named) { Ok(()) } else { foreign.conversion_error().map_or(Ok(()), Err) }
    }

    /// Whether a model of the rule's route, or else of the `named` one, speaks the call's API.
    fn has_own_api(&self, named: Option<&Arc<ResolvedRoute>>) -> bool {
        let mut models = self.rule_route().or(named).into_iter().flat_map(|route| route.candidates());
        models.any(|candidate| self.shares_api_with(&self.other_api(candidate).unwrap_or(candidate).model))
    }

    /// Whether a model's responses are already in the client's API.
    fn shares_api_with(&self, model: &Model) -> bool {
        match (self.form.api, model.dialect) {
            (ClientApi::Anthropic, Dialect::Anthropic) | (ClientApi::Gemini, Dialect::Gemini) => {
                self.operation == Operation::Chat
            }
            (api, Dialect::Responses) => api == ClientApi::Responses,
            (_, Dialect::Anthropic | Dialect::Gemini) => false,
            // An adapter always returns vectors as numbers, whatever encoding was requested.
            (api, dialect) => {
                api == ClientApi::Openai
                    && (dialect == Dialect::Openai || self.operation != Operation::Embeddings)
            }
        }
    }

    /// Whether the call is a compaction of the Responses API.
    fn is_compaction(&self) -> bool {
        self.foreign.as_deref().is_some_and(ForeignCall::is_compaction)
    }

    /// Whether an output cap can be sent with the call.
    pub(crate) fn accepts_cap(&self) -> bool {
        self.operation.is_capped() && !self.is_compaction()
    }

    /// The fields that affect the request's price.
    fn priced(&self) -> &PricedFields {
        self.foreign.as_deref().map_or(&self.scanned.priced, ForeignCall::priced)
    }

    /// Whether a model can be sent the client's own bytes.
    fn can_pass_through(&self, model: &Model) -> bool {
        match &self.foreign {
            Some(foreign) => self.shares_api_with(model) && foreign.is_scanned(),
            None => model.dialect == Dialect::Openai,
        }
    }

    /// Whether a model is sent the client's own bytes under this bound.
    fn passes_through(&self, target: BoundedModel<'_>) -> bool {
        self.can_pass_through(target.model)
            && !self.foreign.as_deref().is_some_and(|foreign| {
                foreign.needs_rewrite(target, &self.disabled_features)
                    || self.has_unreadable_images(target.model)
            })
    }

    /// Whether the response is forwarded as it arrives.
    pub fn streams_response(&self) -> bool {
        self.stream() || self.operation == Operation::Speech
    }

    /// The client's own limit of output tokens, per choice.
    pub const fn client_cap(&self) -> Option<Tokens> {
        self.scanned.cap
    }

    pub const fn operation(&self) -> Operation {
        self.operation
    }

    /// Whether an event stream was asked for.
    pub const fn stream(&self) -> bool {
        self.scanned.stream
    }

    /// Request fields that the response to a converted call repeats.
    pub(crate) fn echo(&self) -> EchoedSettings {
        let repeated = self.foreign.as_deref().filter(|_foreign| self.form.api == ClientApi::Responses);
        repeated.and_then(ForeignCall::parsed_chat).map(EchoedSettings::from_call).unwrap_or_default()
    }

    /// The response format that the client expects.
    pub const fn form(&self) -> ClientFormat {
        self.form
    }

    /// Whether texts are embedded one by one or as a list.
    pub const fn batch(&self) -> EmbedMethod {
        self.batch
    }

    /// Length of the body as received, in bytes.
    #[expect(clippy::len_without_is_empty, reason = "a parsed body is never empty")]
    pub fn len(&self) -> usize {
        match self.attachment.as_deref() {
            Some(Attachment::Files(files)) => files.len(),
            Some(Attachment::Tensors(tensors)) => tensors.len(),
            Some(Attachment::Infer(input)) => input.len,
            None => self.json.body().len(),
        }
    }
}

/// A model that a call is written for, and the call's cost bound there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BoundedModel<'a> {
    pub(crate) model: &'a Model,
    pub(crate) bound: &'a CostBound,
}

/// A call converted for one target.
#[derive(Debug)]
pub struct OutboundCall {
    pub head: CallHead,
    pub body: Payload,
    /// Fields that the target's API cannot carry.
    pub losses: LossReport,
    /// Set if the target's API differs from the client's.
    pub translation: Option<ResponseTranslator>,
}

/// The reason why a call cannot be sent to a target.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutboundError {
    #[error("the request deadline has passed")]
    DeadlineExceeded,
    /// The target's API cannot express the call.
    #[error("the request cannot be expressed in the target's API")]
    Unsupported(#[source] ParseError),
}

/// Per-attempt inputs of the conversion.
#[derive(Clone, Copy, Debug)]
pub struct AttemptParams {
    /// Starts at 1.
    pub number: u16,
    pub trace: TraceContext,
    /// Time already used of the call's total timeout.
    pub elapsed: Duration,
    /// How long the call may queue for a slot at the target.
    pub queue_timeout: Duration,
    /// Changes to the history, after the target has rejected it.
    pub repair: HistoryRepair,
}

impl From<Elapsed> for OutboundError {
    fn from(Elapsed: Elapsed) -> Self {
        Self::DeadlineExceeded
    }
}

/// Converts a call for one target, unless its body is already `written`.
///
/// # Errors
/// [`OutboundError`] if the deadline has passed or the target cannot express the call.
pub fn outbound(
    arrival: &Arrival,
    caller: &Caller,
    call: &ParsedCall,
    target: (&TargetAttempt, &CostBound),
    params: AttemptParams,
    written: Option<large::WrittenCall>,
) -> Result<OutboundCall, OutboundError> {
    let (attempt, bound) = target;
    let AttemptParams { number, trace, elapsed, queue_timeout, repair } = params;
    let prompt = call.prompt_chain_among([&*attempt.candidate].into_iter(), arrival, caller);
    let model = &attempt.candidate.model;
    let call = call.variant_at(model).unwrap_or(call);
    let configured = timeouts::of_model(model, arrival);
    let timeouts = timeouts::for_attempt(configured, call.operation, call.stream(), elapsed)
        .ok_or(OutboundError::DeadlineExceeded)?;
    let target = egress::target_of(model.dialect);
    let write = || call.serialize_repaired(BoundedModel { model, bound }, repair);
    let SerializedCall { body, mut losses, names, is_json_by_instruction, encoding, content_headers, .. } =
        written.map_or_else(write, |written| *written.0).map_err(OutboundError::Unsupported)?;
    if call.has_lost_tools {
        losses.drop("tools", "the tenant's `provider_tools` do not allow web access");
    }
    let mut headers = egress::call::headers::for_upstream(&arrival.headers);
    headers.retain(|(name, _value)| {
        name != dialect::kserve::rest::JSON_LENGTH_HEADER
            && (name != "content-type" || call.attachment.is_none())
    });
    headers.extend(content_headers.into_iter().map(|(name, value)| (name.to_owned(), value.into_bytes())));
    // A converted Responses request offers its tools as functions, so their calls must be converted back.
    let is_own = call.shares_api_with(model)
        && !is_json_by_instruction
        && !call.has_adapted_signatures(model)
        && call.form.framing == ResponseFraming::Sse
        && (call.form.api != ClientApi::Responses || call.passes_through(BoundedModel { model, bound }));
    let stops =
        call.stops_to_enforce(&losses, !is_own).map_err(|why| OutboundError::Unsupported(why.into()))?;
    let is_verbatim = is_own && stops.is_empty();
    // Gemini's events are copied even if their framing changes.
    let copies_events = is_verbatim || (call.form.api == ClientApi::Gemini && call.shares_api_with(model));
    let in_place = (is_own || copies_events).then(|| call.passthrough_tagger(model)).flatten();
    let translation = (!is_verbatim || !names.is_empty() || in_place.is_some()).then(|| {
        ResponseTranslator::of(target, arrival, call, encoding)
            .with_stops(stops)
            .removing_fences(is_json_by_instruction)
            .with_tagger((!is_own || in_place.is_some()).then(|| call.tagger(model)))
            .with_passthrough_tagger(in_place.filter(|_tagger| copies_events))
            .restoring(names, is_verbatim)
    });
    let principal = caller.principal();
    if let generation @ 1.. = principal.tenant_id.generation {
        headers.push((egress::call::engine::TENANT_GENERATION.into(), generation.to_string().into()));
    }
    let batching = model.policy.inference.batching;
    let line = arrival.origin.batch();
    let head = CallHead {
        request: arrival.request,
        attempt: number,
        tenant: principal.tenant.clone(),
        key: principal.key.clone(),
        model: attempt.candidate.pool_name().clone(),
        operation: call.operation,
        serve_at: match attempt.path {
            UpstreamPath::Local | UpstreamPath::Peer(_) => ServeAt::Replicas,
            UpstreamPath::Central(_) | UpstreamPath::Direct => ServeAt::Provider,
        },
        stream: call.scanned.stream,
        hide_usage: call.scanned.stream && !call.scanned.include_usage,
        timeouts,
        queue_timeout_ms: u32::try_from(queue_timeout.as_millis()).unwrap_or(u32::MAX),
        headers,
        traceparent: Some(trace.to_string()),
        tokens: bound.likely_tokens(),
        priority: principal.priority.max(arrival.attribution.priority),
        weight: principal.weight,
        dialect: model.dialect,
        residency: caller.residency().clone(),
        input: bound.likely,
        session: prompt.key(),
        prompt,
        native_responses: (model.dialect == Dialect::Responses),
        is_compaction: call.is_compaction(),
        batch_line: line.map(|line| call.note_tier(line, BoundedModel { model, bound })),
        wildcard_match: attempt.candidate.name_in_pool().map(str::to_owned),
        retries: Default::default(),
        batch: batching.map(|limits| BatchTerms { limits, held_input: bound.input }),
        replica_tags: call.replica_tags().clone(),
        keys: Default::default(),
        shortened: Default::default(),
        may_retain: arrival.allows_retention(caller, body.size()),
        credential: caller.credential_at(&attempt.candidate),
        purpose: engine::purpose(arrival.target.verb),
    };
    let outbound = OutboundCall { head, body, losses, translation };
    call.map_response(arrival, model, outbound).map_err(OutboundError::Unsupported)
}

#[cfg(test)]
mod tests {
    use edge_core::bound::CallSize;
    use edge_core::plan::RouteTable;
    use edge_front::tokenize::{CallInput, TokenCounter};
    use proptest::prelude::*;
    use runtime::Host;
    use test_kit::fixtures;
    use tokens::{ContentDigest, FileTokenizer, Tokenizer};
    use wire::catalog::{AudioBounds, Catalog};

    use super::size::{TOKENS_PER_MESSAGE, TOKENS_PER_REPLY};
    use super::*;

    #[tokio::test]
    async fn what_is_counted_lowers_the_bound_and_what_is_estimated_does_not() {
        let text = "the pilot walked down to the pier and counted the boats ".repeat(20);
        let sizes = sizes(&format!(r#"[{{"role":"user","content":"{text}"}}]"#)).await;
        let [counted, unknown] = &sizes;
        let tokens = Tokenizer::O200kBase.count(&text).unwrap();
        assert!(unknown.input.unwrap().0 > text.len() as u64);
        assert!(counted.input.unwrap().0 < text.len() as u64 / 2);
        assert!(counted.input.unwrap() > tokens);
        assert_eq!(counted.likely, tokens.saturating_add(Tokens(TOKENS_PER_MESSAGE + TOKENS_PER_REPLY)));
        let error = unknown.likely.0.abs_diff(counted.likely.0) * 1_000;
        assert!(error <= counted.likely.0 * tokens::estimate::ERROR_PER_MILLE, "{sizes:?}");
    }

    #[test]
    fn earlier_thoughts_are_held_where_the_model_is_given_them() {
        let thought = serde_json::json!({"type": "thinking", "thinking": "t".repeat(9_000), "signature": "s".repeat(500)});
        let turns =
            format!(r#"{{"role":"assistant","content":[{thought}]}},{{"role":"user","content":"hi"}}"#);
        let target = CallTarget {
            form: ClientFormat { api: ClientApi::Anthropic, ..ClientFormat::default() },
            ..CallTarget::default()
        };
        let call =
            read(&target, format!(r#"{{"model":"m","max_tokens":1,"messages":[{turns}]}}"#).into()).unwrap();
        let held = |dialect| {
            call.size(&Model { dialect, ..fixtures::model("m", "http://127.0.0.1:1") }).input.unwrap().0
        };
        for dialect in [Dialect::Anthropic, Dialect::Gemini, Dialect::Bedrock] {
            assert_eq!(held(dialect), held(Dialect::Openai) + 9_500);
        }
    }

    fn messages_call(turns: &serde_json::Value) -> ParsedCall {
        let form = ClientFormat { api: ClientApi::Anthropic, ..ClientFormat::default() };
        let body = serde_json::json!({"model": "m", "max_tokens": 1, "messages": turns});
        read(&CallTarget { form, ..CallTarget::default() }, body.to_string().into()).unwrap()
    }

    #[test]
    fn reasoning_that_a_chat_server_gets_back_is_held() {
        let thought = serde_json::json!({"type": "thinking", "thinking": "t".repeat(9_000), "signature": ""});
        let call = messages_call(&serde_json::json!([{"role": "assistant", "content": [thought]}]));
        let mut model = fixtures::model("m", "http://127.0.0.1:1");
        let without = call.size(&model).input.unwrap().0;
        let mut profile = wire::catalog::UpstreamProfile::default();
        profile.traits.set("earlier_reasoning", "required").unwrap();
        model.profile = Arc::new(profile);
        assert_eq!(call.size(&model).input, Some(Tokens(without + 9_000)));
    }

    #[test]
    fn provider_specific_history_is_bounded_only_where_it_becomes_text() {
        let found = serde_json::json!({"type": "tool_reference", "tool_name": "lookup"});
        let call = messages_call(&serde_json::json!([{"role": "user", "content": [found]}]));
        let unbounded =
            |dialect| call.size(&Model { dialect, ..fixtures::model("m", "http://127.0.0.1:1") }).unbounded;
        assert_eq!((unbounded(Dialect::Anthropic), unbounded(Dialect::Gemini)), (Some("content part"), None));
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
        let size = async |audio: Option<AudioBounds>, file_tokens: Option<u64>, part: &str| {
            let plain = fixtures::model("m", "http://127.0.0.1:1");
            let model = Model { audio, file_tokens: file_tokens.map(Tokens), ..plain };
            let messages = format!(r#"[{{"role":"user","content":[{part}]}}]"#);
            counted(&TokenCounter::default(), &model, &messages).await.size(&model)
        };
        let audio = AudioBounds { tokens_per_s: Some(10), least_kbps: Some(8), most_tokens: None };
        let most = |most| Some(AudioBounds { most_tokens: Some(Tokens(most)), ..audio });
        let minute = sound(&"A".repeat(80_000));
        let text = size(None, None, "").await.input.unwrap().0;
        let held = async |audio, part| size(audio, None, part).await.input.map(|tokens| tokens.0 - text);
        assert_eq!(held(Some(audio), &minute).await, Some(610));
        assert_eq!(held(most(500), &minute).await, Some(500), "the smaller of both");
        assert_eq!(
            held(Some(AudioBounds { least_kbps: None, ..audio }), &minute).await,
            None,
            "its rate is not known"
        );
        assert_eq!(held(Some(audio), &[minute.clone(), minute.clone()].join(",")).await, Some(1_221));
        let file = r#"{"type":"file","file":{"file_id":"f"}}"#;
        let known = size(None, Some(9_000), file).await;
        let unknown = size(None, None, file).await;
        assert_eq!(known.input.map(|tokens| tokens.0 - text), Some(9_000));
        assert_eq!((known.likely_is_complete, unknown.input, unknown.unbounded), (false, None, Some("file")));
    }

    proptest! {
        /// For any message, a strict budget holds at least its tokens and at most one token per byte.
        #[test]
        fn a_counted_bound_lies_between_the_tokens_and_the_bytes(said in ".{0,300}", role in "system|user|tool") {
            let content = serde_json::Value::from(said.as_str());
            let messages = format!(r#"[{{"role":"{role}","content":{content}}}]"#);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let [counted, unknown] = runtime.block_on(sizes(&messages)).map(|size| size.input.unwrap());
            prop_assert!(Tokenizer::O200kBase.count(&said).unwrap() <= counted && counted <= unknown);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// The same for a tokenizer file, which may produce more tokens than the text has bytes.
        #[test]
        fn a_bound_by_a_file_is_never_below_the_tokens(said in "[a-c 1ü\u{1d160}\u{fb2c}]{0,300}", role in "user|tool") {
            let plain = serde_json::Value::from(said.as_str()).to_string();
            let escaped: String = said.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
            let tiny = FileTokenizer::read(fixtures::TINY_TOKENIZER.as_bytes(), ContentDigest::default()).unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            for content in [plain, format!("\"{escaped}\"")] {
                let messages = format!(r#"[{{"role":"{role}","content":{content}}}]"#);
                let held = runtime.block_on(size_by_file(&messages)).input.unwrap();
                prop_assert!(tiny.count(&said).unwrap() <= held, "{held:?}");
            }
        }
    }

    /// A call's sizes at a model with a known tokenizer and image bound, and at one with neither.
    async fn sizes(messages: &str) -> [CallSize; 2] {
        let unknown = fixtures::model("m", "http://127.0.0.1:1");
        let known = Model {
            tokenizer: Some("o200k_base".to_owned()),
            image_tokens: Some(Tokens(1_000)),
            ..unknown.clone()
        };
        let call = counted(&TokenCounter::default(), &known, messages).await;
        [&known, &unknown].map(|model| call.size(model))
    }

    /// A call's size at a model whose tokenizer is a file.
    async fn size_by_file(messages: &str) -> CallSize {
        let token_counter = TokenCounter::default();
        let dir = tempfile::tempdir().unwrap();
        let json = Bytes::from_static(fixtures::TINY_TOKENIZER.as_bytes());
        let file = dir.path().join("tiny.json");
        runtime::write_atomic(Host::real().disk().as_ref(), &file, json).await.unwrap();
        let plain = fixtures::model("m", "http://127.0.0.1:1");
        let model = Model { tokenizer: Some("tiny".to_owned()), ..plain };
        token_counter.read_files(&Host::real(), dir.path(), &catalog(&model)).await;
        counted(&token_counter, &model, messages).await.size(&model)
    }

    async fn counted(token_counter: &TokenCounter, model: &Model, messages: &str) -> ParsedCall {
        let routes = RouteTable::compile(&catalog(model), &"here".parse().unwrap());
        let body = format!(r#"{{"model":"m","messages":{messages}}}"#);
        let mut call = read(&CallTarget::default(), body.into()).unwrap();
        let input =
            CallInput { tokenizers: token_counter.tokenizers(routes.find("m").unwrap()), ..call.input() };
        call.input_tokens = token_counter.count_input(&Host::real(), input).await.0;
        call
    }

    fn catalog(model: &Model) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.models.insert(model.name.clone(), model.clone());
        catalog
    }
}
