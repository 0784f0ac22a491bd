//! Calls in an API other than OpenAI's. Each is measured from its own JSON for token counting, cost bounds and routing.
//! Targets of the client's API receive the client's bytes, patched, even if no other API can express them. The canonical
//! call is parsed only when another target needs it.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use bytes::Bytes;
use dialect::canon::{self, ApiFeature, ConversionError, EmbeddingsCall, LossReport, ReasoningConfig};
use dialect::gemini::{self, EmbedMethod};
use dialect::measure::MeasuredRequest;
use dialect::openai::{ScannedRequest, UsedFeatures};
use dialect::{ElidedTexts, PassthroughRequest, PricedFields, UrlParams};
use edge_front::ingress::{CallKind, CallTarget};
use json::shape::ShapeCheck;
use json::{Edits, IndexedJson};
use wire::catalog::{CallFeature, Dialect, Model};

use super::write::{SerializedCall, write_call, write_embed};
use super::{BoundedModel, engine};

/// A request in Anthropic's, Gemini's or the Responses API.
#[derive(Debug)]
pub(super) struct ForeignCall {
    target: CallTarget,
    /// The client's bytes. Their share of the memory budget also covers the canonical request, which is about as large.
    json: IndexedJson,
    /// See [`ElidedTexts::take`].
    pub(super) nonce: Option<u64>,
    pub(super) measured: MeasuredRequest,
    passthrough: Option<Box<PassthroughRequest>>,
    /// The fields that affect the request's price.
    priced: PricedFields,
    canonical: OnceLock<Result<ParsedRequest, ConversionError>>,
}

/// The result of parsing a body.
#[derive(Debug)]
struct ParsedRequest {
    request: CanonicalRequest,
    /// The fields that the canonical form lacks.
    losses: LossReport,
    /// The long texts, if `request` has placeholders for them.
    texts: Option<ElidedTexts>,
}

/// A client's chat or embeddings request in the canonical form, independent of its API.
#[derive(Debug)]
enum CanonicalRequest {
    Chat(Box<canon::ChatCall>),
    Embed(EmbeddingsCall),
}

impl ForeignCall {
    /// Scans a call, and also returns the fields that routing, limits and billing need.
    ///
    /// # Errors
    /// [`ConversionError`] names the invalid field in the client's terms.
    pub(super) fn scan(
        target: &CallTarget,
        json: &IndexedJson,
    ) -> Result<(Self, ScannedRequest), ConversionError> {
        json.check_shape(ShapeCheck::UniqueKeys)?;
        let is_compaction = target.verb == CallKind::Compact;
        let passthrough = (is_compaction || matches!(target.verb, CallKind::Chat | CallKind::ChatStream))
            .then(|| PassthroughRequest::scan(target.form.api, url_params(target), json))
            .flatten()
            .map(Box::new);
        if let Some(refusal) = passthrough.as_ref().and_then(|passthrough| passthrough.refusal()) {
            return Err(refusal.clone());
        }
        if is_compaction && passthrough.as_ref().is_some_and(|passthrough| passthrough.is_stream()) {
            return Err(ConversionError::new("stream", "is not accepted by a compaction; remove it"));
        }
        let (mut scanned, priced, canonical) = match &passthrough {
            Some(passthrough) => (passthrough.settings(), passthrough.priced().clone(), OnceLock::new()),
            None => {
                let parsed = CanonicalRequest::read(target, json.body())?;
                let (scanned, priced) = parsed.request.settings(&parsed.losses);
                (scanned, priced, OnceLock::from(Ok(parsed)))
            }
        };
        let measured = MeasuredRequest::of(target.form.api, json);
        scanned.facts = measured.size;
        scanned.uses = UsedFeatures { choices: scanned.choices > 1, ..measured.uses() };
        let target = target.clone();
        let json = json.clone();
        Ok((Self { target, json, nonce: None, measured, passthrough, priced, canonical }, scanned))
    }

    /// A compaction is only ever passed through.
    pub(super) const fn is_compaction(&self) -> bool {
        matches!(self.target.verb, CallKind::Compact)
    }

    /// The first use parses the body.
    fn canonical(&self) -> Result<&ParsedRequest, ConversionError> {
        if self.is_compaction() {
            return Err(no_compaction());
        }
        let parsed =
            self.canonical.get_or_init(|| self.parse_without_texts().map_or_else(|| self.parse(), Ok));
        parsed.as_ref().map_err(ConversionError::clone)
    }

    fn parse(&self) -> Result<ParsedRequest, ConversionError> {
        CanonicalRequest::read(&self.target, self.json.body())
    }

    fn parse_without_texts(&self) -> Option<ParsedRequest> {
        let (texts, short) = ElidedTexts::take(&self.json, self.nonce?)?;
        Some(ParsedRequest { texts: Some(texts), ..CanonicalRequest::read(&self.target, &short).ok()? })
    }

    /// The reason why the call cannot be converted for any model, if there is one. This parses the body.
    pub(super) fn conversion_error(&self) -> Option<ConversionError> {
        self.canonical().err()
    }

    /// Whether the request has provider-specific content, whose tokens at that provider its length does not bound.
    pub(super) const fn has_opaque_content(&self) -> bool {
        self.measured.is_opaque
    }

    /// The fields that affect the request's price.
    pub(super) const fn priced(&self) -> &PricedFields {
        &self.priced
    }

    /// Whether the request's model and output cap can be patched in place.
    pub(super) const fn is_scanned(&self) -> bool {
        self.passthrough.is_some()
    }

    /// Whether the request must be converted even for a `model` of the same API.
    pub(super) fn needs_rewrite(
        &self,
        BoundedModel { model, bound }: BoundedModel<'_>,
        off: &BTreeSet<CallFeature>,
    ) -> bool {
        let cap = bound.wire_cap.map(|cap| cap.0);
        !off.is_empty()
            || (model.dialect == Dialect::Anthropic
                && budget_reaches_cap(self.measured.thinking, cap)
                && self.chat().is_some())
    }

    /// Whether the canonical call has all of the request, and only tools that are plain functions.
    pub(super) fn is_fully_parsed(&self) -> bool {
        self.canonical().is_ok_and(|parsed| parsed.losses.is_empty())
            && self.chat().is_some_and(|call| call.client_tools.is_empty() && call.search.is_none())
    }

    /// Adds the edits that patch the client's bytes, or the `edited` ones, for a target of the same API.
    ///
    /// # Errors
    /// [`ConversionError`] if the model and the cap cannot be located.
    pub(super) fn add_patch(
        &self,
        edited: Option<&IndexedJson>,
        BoundedModel { model, bound }: BoundedModel<'_>,
        edits: &mut Edits,
    ) -> Result<(), ConversionError> {
        let scanned_again =
            edited.map(|json| PassthroughRequest::scan(self.target.form.api, UrlParams::default(), json));
        let passthrough = scanned_again.as_ref().map_or(self.passthrough.as_deref(), Option::as_ref);
        let passthrough = passthrough
            .ok_or_else(|| ConversionError::new("", "the body has no single model and output cap"))?;
        let body = edited.unwrap_or(&self.json).body();
        let cap = bound.wire_cap.map(|cap| cap.0);
        passthrough.add_patch(body, model.upstream_name(), cap, edits);
        Ok(())
    }

    /// The request without what the gateway wrote into its history for other models.
    pub(super) fn clean(&self, json: IndexedJson, losses: &mut LossReport) -> IndexedJson {
        match &self.passthrough {
            Some(passthrough) => passthrough.clean(json, losses),
            None => json,
        }
    }

    /// The conversation, if this is a chat request that can be converted. This parses the body. Long texts may be
    /// placeholders.
    pub(super) fn chat(&self) -> Option<&canon::ChatCall> {
        match &self.canonical().ok()?.request {
            CanonicalRequest::Chat(call) => Some(call),
            CanonicalRequest::Embed(_) => None,
        }
    }

    /// The conversation, if the body has been parsed already.
    pub(super) fn parsed_chat(&self) -> Option<&canon::ChatCall> {
        self.canonical.get().and_then(|_parsed| self.chat())
    }

    /// The number of dimensions that an embeddings request asks for.
    pub(super) fn dimensions(&self) -> Option<u64> {
        match &self.canonical().ok()?.request {
            CanonicalRequest::Embed(embed) => embed.dimensions,
            CanonicalRequest::Chat(_) => None,
        }
    }

    /// Upper bound on the bytes that `model` receives beyond the measured size. Signatures count, because they contain
    /// encrypted reasoning.
    pub(super) fn extra_bytes(&self, model: &Model, is_passthrough: bool) -> u64 {
        let gets_reasoning = matches!(
            model.dialect,
            Dialect::Anthropic | Dialect::Gemini | Dialect::Bedrock | Dialect::Responses
        ) || super::history::target(self.target.form.api, model).takes_reasoning();
        let reasoning = if gets_reasoning { self.measured.reasoning_bytes } else { 0 };
        let own: usize = engine::own_fields(&self.json, model).iter().map(|(_name, value)| value.len()).sum();
        (reasoning + own + if is_passthrough { self.measured.picture_bytes } else { 0 }) as u64
    }

    /// Converts the call for one target.
    ///
    /// # Errors
    /// [`ConversionError`] names, in the client's terms, the field that the target cannot express.
    pub(super) fn serialize(
        &self,
        to: BoundedModel<'_>,
        off: &BTreeSet<CallFeature>,
    ) -> Result<SerializedCall, ConversionError> {
        let parsed = self.canonical()?;
        let written = self.write(parsed, to, off);
        let Some(texts) = &parsed.texts else { return written };
        match written.ok().and_then(|written| written.with_texts(texts)) {
            Some(written) => Ok(written),
            None => self.write(&self.parse()?, to, off),
        }
    }

    fn write(
        &self,
        ParsedRequest { request, losses, .. }: &ParsedRequest,
        BoundedModel { model, bound }: BoundedModel<'_>,
        off: &BTreeSet<CallFeature>,
    ) -> Result<SerializedCall, ConversionError> {
        let mut losses = losses.clone();
        let name = model.upstream_name().to_owned();
        match request {
            CanonicalRequest::Chat(call) => {
                let mut call = canon::ChatCall { model: name, ..(**call).clone() };
                remove_features(&mut call, off, model.dialect);
                if let Some(cap) = bound.wire_cap {
                    call.max_tokens = Some(call.max_tokens.map_or(cap.0, |most| most.min(cap.0)));
                }
                let mut own = engine::own_fields(&self.json, model);
                if off.contains(&CallFeature::Reasoning) {
                    own.retain(|(name, _value)| !engine::REASONING_FIELDS.contains(name));
                }
                write_call(self.target.form.api, BoundedModel { model, bound }, call, &self.priced, losses)
                    .map(|written| written.with_fields(&own))
            }
            CanonicalRequest::Embed(embed) => {
                let embed = EmbeddingsCall { model: name, ..embed.clone() };
                let body = write_embed(model, &embed, &mut losses)?;
                Ok(SerializedCall::new(Bytes::from(body), losses))
            }
        }
    }
}

impl CanonicalRequest {
    fn read(target: &CallTarget, body: &[u8]) -> Result<ParsedRequest, ConversionError> {
        let api = target.form.api;
        let mut report = target.form.api.losses();
        let losses = &mut report;
        let request = match target.verb {
            CallKind::CountTokens => Self::Chat(Box::new(api.read_count(&target.model, body, losses)?)),
            CallKind::Embed => {
                Self::Embed(gemini::read_embeddings_call(&target.model, EmbedMethod::Single, body, losses)?)
            }
            CallKind::EmbedBatch => {
                Self::Embed(gemini::read_embeddings_call(&target.model, EmbedMethod::Batch, body, losses)?)
            }
            _conversation => {
                let mut call = api.read_call(url_params(target), body, losses)?;
                // Only Gemini's reader lets a cap of 0 through, and Gemini reads it as no cap.
                if call.max_tokens.take_if(|cap| *cap == 0).is_some() {
                    losses.drop("generationConfig.maxOutputTokens", "some servers read 0 as no limit");
                }
                Self::Chat(Box::new(call))
            }
        };
        Ok(ParsedRequest { request, losses: report, texts: None })
    }

    /// The settings and priced fields of a request that cannot be passed through.
    fn settings(&self, losses: &LossReport) -> (ScannedRequest, PricedFields) {
        match self {
            Self::Chat(call) => (
                ScannedRequest::of_settings(&call.model, call.stream, call.max_tokens, call.choice_count),
                PricedFields::from_tier(
                    losses.field_path(ApiFeature::ServiceTier),
                    call.service_tier.as_deref(),
                ),
            ),
            Self::Embed(embed) => {
                (ScannedRequest::of_settings(&embed.model, false, None, 1), PricedFields::default())
            }
        }
    }
}

fn no_compaction() -> ConversionError {
    let hint = "cannot compact a conversation, which needs passthrough of the Responses API; ask the model for a \
                summary at /v1/responses, or use a model that offers that API";
    ConversionError::new("model", hint)
}

fn url_params(target: &CallTarget) -> UrlParams<'_> {
    UrlParams { model: &target.model, stream: target.verb == CallKind::ChatStream }
}

/// Whether `cap` does not exceed the reasoning budget, which Anthropic's API rejects.
const fn budget_reaches_cap(thinking: Option<ReasoningConfig>, cap: Option<u64>) -> bool {
    matches!((thinking, cap), (Some(ReasoningConfig::Budget(budget)), Some(cap)) if budget >= cap)
}

/// Removes disabled features.
fn remove_features(call: &mut canon::ChatCall, off: &BTreeSet<CallFeature>, dialect: Dialect) {
    for feature in off {
        match feature {
            CallFeature::Tools => {
                call.tools.clear();
                call.search = None;
                (call.tool_choice, call.parallel_tools) = (None, None);
            }
            CallFeature::Choices => call.choice_count = 1,
            // Without an effort, a model of this API reasons at its default, which may be high.
            CallFeature::Reasoning if dialect == Dialect::Openai => {
                call.thinking = call.thinking.map(|_any| ReasoningConfig::Effort(canon::Effort::Low));
            }
            CallFeature::Reasoning => call.thinking = None,
            // These are always required where they are used.
            CallFeature::Images | CallFeature::Audio => {}
        }
    }
}
