//! Fits a call to one model and serializes it in that model's API.

use std::sync::Arc;

use base::Tokens;
use bytes::Bytes;
use dialect::canon::{self, ConversionError, EmbeddingsCall, LossReport};
use dialect::fit::{
    FitTarget, PassthroughFit, ReplacedNames, fit_call, fit_passthrough, has_unaccepted_schema,
};
use dialect::history::{AccountTag, separate_issuers};
use dialect::openai::{self, DisabledFeatures, RequestPatch, VectorEncoding};
use dialect::prefill::{Obstacle, Prefill};
use dialect::{
    ApiAdapter, ClientApi, DestinationModel, ElidedTexts, PricedFields, UrlParams, apply_overrides, wav,
};
use edge_core::bound::CostBound;
use edge_core::plan::ModelCandidate;
use egress::Payload;
use json::{Edits, IndexedJson};
use runtime::Host;
use wire::catalog::traits::ReasoningControl;
use wire::catalog::{CallFeature, Dialect, Model, Operation};

use super::repair::HistoryRepair;
use super::{Attachment, BoundedModel, OutboundCall, OutboundError, ParseError, ParsedCall, history};

/// A longer body is sent in pieces around its edits, and not copied.
const MAX_COPIED_BYTES: usize = 64 << 10;

/// A request body in the target's API.
pub(super) struct SerializedCall {
    pub(super) body: Payload,
    /// Client fields that the target does not receive.
    pub(super) losses: LossReport,
    /// Tool names and ids to restore in the response.
    pub(super) names: ReplacedNames,
    /// Whether only an instruction asks the model for JSON, so that it may answer in a code fence.
    pub(super) is_json_by_instruction: bool,
    /// Whether the tags of providers' accounts have been removed.
    pub(super) is_untagged: bool,
    /// The vector encoding that the client requested.
    pub(super) encoding: VectorEncoding,
    /// Headers that describe a non-JSON body.
    pub(super) content_headers: Vec<(&'static str, String)>,
}

impl SerializedCall {
    pub(super) fn new(body: impl Into<Payload>, losses: LossReport) -> Self {
        Self {
            body: body.into(),
            losses,
            names: ReplacedNames::default(),
            is_json_by_instruction: false,
            is_untagged: false,
            encoding: VectorEncoding::default(),
            content_headers: Vec::new(),
        }
    }

    /// The call with `texts` in place of their placeholders; `None` if the conversion has changed any.
    pub(super) fn with_texts(self, texts: &ElidedTexts) -> Option<Self> {
        Some(Self { body: texts.restore(self.body.as_bytes()?)?.into(), ..self })
    }
}

impl ParsedCall {
    pub(super) fn serialize(
        &self,
        BoundedModel { model, bound }: BoundedModel<'_>,
    ) -> Result<SerializedCall, ParseError> {
        let mut written = match self.attachment.as_deref() {
            Some(Attachment::Files(files)) => return files.serialize(model),
            Some(Attachment::Tensors(tensors)) => return Ok(tensors.serialize(model, self.stream())?),
            Some(Attachment::Infer(input)) => return input.serialize(model),
            None => self.serialize_with_defaults(BoundedModel { model, bound })?,
        };
        let recordings = self.scanned.facts.audio.parts;
        if recordings > 0
            && let Some(json) = written.body.as_bytes()
        {
            written.body = wav::convert_inline_audio(json, recordings, model.schema.wav)?.into();
        }
        Ok(written)
    }

    /// A JSON call in the API of `model`, without the fields that have no price there.
    pub(super) fn serialize_json(
        &self,
        target @ BoundedModel { model, bound }: BoundedModel<'_>,
    ) -> Result<SerializedCall, ParseError> {
        let passthrough = self.passes_through(target);
        let to = DestinationModel {
            model,
            price: bound.price(model),
            passthrough,
            max_tool_uses: bound.max_tool_uses,
            is_strict: bound.is_strict,
            adds_flex: self.adds_flex(target),
        };
        let mut losses = self.form.api.losses();
        let filtered = self.priced().filter(self.client_body(), to, &mut losses)?;
        let mut json = filtered.map_or_else(|| self.json.clone(), IndexedJson::new);
        let mut written = match &self.foreign {
            _any if passthrough && self.operation == Operation::Chat => {
                // An edited body is indexed again, so the patch comes last wherever it can.
                let mut unpatched = Some(target);
                if self.patch_affects_fitting(target) {
                    let patched = self.patched(&json, unpatched.take())?;
                    json = super::defaults::add_to_body(patched, self.form.api, model).into();
                }
                if let Some(names) = self.fit_in_place(&mut json, model, &mut losses)? {
                    let body = self.passed_through(&json, unpatched, to, &mut losses)?;
                    return Ok(SerializedCall {
                        names,
                        is_untagged: true,
                        ..SerializedCall::new(body, losses)
                    });
                }
                self.convert_chat(&self.patched(&json, unpatched)?, target, losses)?
            }
            None => match self.converted_around_texts(&json, target, &losses) {
                Some(written) => written,
                None => self.converted(self.patched(&json, Some(target))?, target, losses)?,
            },
            Some(foreign) => foreign.serialize(target, &self.disabled_features)?,
        };
        if let Some(json) = written.body.as_bytes().filter(|_json| self.operation == Operation::Chat)
            && let Some(json) = self.priced().with_tier(json, to, &mut written.losses)
        {
            written.body = json.into();
        }
        Ok(written)
    }

    /// Whether fitting depends on disabled features, on default parameters, or on the cap that limits a reasoning budget.
    fn patch_affects_fitting(&self, BoundedModel { model, bound }: BoundedModel<'_>) -> bool {
        !self.disabled_features.is_empty()
            || !model.policy.default_parameters.is_empty()
            || (self.form.api == ClientApi::Anthropic
                && bound.wire_cap.is_some_and(|cap| Some(cap) < self.scanned.cap)
                && !model.profile.traits.accepts_reasoning(ReasoningControl::Adaptive)
                && self.json.get("thinking").is_some())
    }

    /// A fitted chat request with its tier, with the patch for `target` if one is given, and without accounts' tags.
    fn passed_through(
        &self,
        json: &IndexedJson,
        target: Option<BoundedModel<'_>>,
        to: DestinationModel<'_>,
        losses: &mut LossReport,
    ) -> Result<Payload, ParseError> {
        let body = json.body();
        let mut edits = self.with_patch(self.priced().tier_edits(body, to, losses), json, target)?;
        AccountTag::add_removals(json, &mut edits);
        Ok(if body.len() <= MAX_COPIED_BYTES {
            edits.apply_or_clone(body).into()
        } else {
            Payload::from_buffers(edits.into_pieces(body), dialect::indexed_history(json))
        })
    }

    fn patched(&self, json: &IndexedJson, target: Option<BoundedModel<'_>>) -> Result<Bytes, ParseError> {
        Ok(self.with_patch(Edits::default(), json, target)?.apply_or_clone(json.body()))
    }

    /// Adds the edits that put the model name, output cap and usage option of `target` into `json`, which is the client's
    /// body or an edited copy.
    fn with_patch(
        &self,
        mut edits: Edits,
        json: &IndexedJson,
        target: Option<BoundedModel<'_>>,
    ) -> Result<Edits, ParseError> {
        let Some(target) = target else { return Ok(edits) };
        let edited = Some(json).filter(|json| !json.is_same(&self.json));
        let patch = self.patch_for(target.model, target.bound);
        match (&self.foreign, edited) {
            (Some(foreign), _) => foreign.add_patch(edited, target, &mut edits)?,
            (None, None) => self.scanned.add_patch(json.body(), &patch, &mut edits),
            (None, Some(edited)) => {
                let scanned = openai::scan_call(self.operation, edited).map_err(ParseError::Body)?;
                scanned.add_patch(edited.body(), &patch, &mut edits);
            }
        }
        Ok(edits)
    }

    fn patch_for<'a>(&self, model: &'a Model, bound: &CostBound) -> RequestPatch<'a> {
        let is_off = |feature| self.disabled_features.contains(&feature);
        let off = DisabledFeatures {
            tools: is_off(CallFeature::Tools),
            choices: is_off(CallFeature::Choices),
            reasoning: is_off(CallFeature::Reasoning),
        };
        let include_usage = model.dialect == Dialect::Openai && self.operation.is_capped();
        RequestPatch { model: Some(model.upstream_name()), include_usage, cap: bound.wire_cap, off }
    }

    /// Fits a chat call that is already in the API of `model`. Returns the names to restore in the response, or `None` for
    /// a chat completion that needs a conversion.
    fn fit_in_place(
        &self,
        json: &mut IndexedJson,
        model: &Model,
        losses: &mut LossReport,
    ) -> Result<Option<ReplacedNames>, ConversionError> {
        let target = history::target(self.form.api, model);
        *json = separate_issuers(json, target, self.has_several_issuers, losses);
        // In a chat completion, an id may carry reasoning until its history is patched. In other APIs, the history
        // depends on the fitted reasoning settings.
        if let Some(foreign) = &self.foreign {
            *json = foreign.clean(json.clone(), losses);
        } else {
            *json = dialect::history::patch(json, target, losses);
            if self.has_unreadable_images(model) || has_unaccepted_schema(json, &model.profile.traits) {
                return Ok(None);
            }
        }
        let names = match fit_passthrough(json, fit_target(self.form.api, model), losses)? {
            PassthroughFit::Unchanged => ReplacedNames::default(),
            PassthroughFit::Edited(body, names) => {
                *json = body.into();
                names
            }
            PassthroughFit::NeedsConversion => return Ok(None),
        };
        if self.foreign.is_some() {
            *json = dialect::history::patch(json, target, losses);
        }
        Ok(Some(names))
    }

    /// Converts a chat completion request to the API of `model`.
    fn convert_chat(
        &self,
        body: &[u8],
        to: BoundedModel<'_>,
        mut losses: LossReport,
    ) -> Result<SerializedCall, ConversionError> {
        let call = ClientApi::Openai.read_call(UrlParams::default(), body, &mut losses)?;
        write_call(ClientApi::Openai, to, call, self.priced(), losses)
    }

    /// Converts a long chat completion without decoding its texts. `None` if that fails for any reason.
    fn converted_around_texts(
        &self,
        json: &IndexedJson,
        to: BoundedModel<'_>,
        losses: &LossReport,
    ) -> Option<SerializedCall> {
        let (texts, short) = ElidedTexts::take(json, self.nonce?)?;
        self.convert_chat(&self.patched(&short.into(), Some(to)).ok()?, to, losses.clone())
            .ok()?
            .with_texts(&texts)
    }

    /// Converts an OpenAI call to the API of `model`.
    fn converted(
        &self,
        form: Bytes,
        to @ BoundedModel { model, .. }: BoundedModel<'_>,
        mut losses: LossReport,
    ) -> Result<SerializedCall, ConversionError> {
        let mut encoding = VectorEncoding::default();
        let body = match (self.operation, &model.mapping) {
            (Operation::Realtime, _) => Bytes::new(),
            (Operation::Chat, _) => return self.convert_chat(&form, to, losses),
            _any if model.dialect == Dialect::Openai => form,
            (Operation::Embeddings, _) => {
                let embed;
                (embed, encoding) = openai::read_embeddings_call(&form, &mut losses)?;
                write_embed(model, &embed, &mut losses)?.into()
            }
            (_other, Some(mapping)) => {
                let fields = serde_json::from_slice(&form).map_err(|error| {
                    ConversionError::new("", format!("the body is not valid JSON: {error}"))
                })?;
                dialect::write_fields(mapping, &fields, &mut losses)?.to_string().into()
            }
            (_alike, None) => form,
        };
        Ok(SerializedCall { encoding, ..SerializedCall::new(body, losses) })
    }

    /// Returns `prefill`, the text of an interrupted stream, if it continues the call correctly at a model.
    ///
    /// # Errors
    /// The [`Obstacle`] in the request, also one that the model's `request` settings add.
    pub async fn check_prefill(
        &self,
        host: &Host,
        candidate: &Arc<ModelCandidate>,
        bound: &CostBound,
        prefill: Prefill,
    ) -> Result<Prefill, Obstacle> {
        let call = self.variant_at(&candidate.model).unwrap_or(self);
        let checking = call.convert_with(host, candidate, bound, move |call, target| {
            call.try_prefill(target, &prefill).map(|()| prefill)
        });
        checking.await.ok_or(Obstacle::Request)?
    }

    fn try_prefill(
        &self,
        target @ BoundedModel { model, bound }: BoundedModel<'_>,
        prefill: &Prefill,
    ) -> Result<(), Obstacle> {
        // The provider's own tools and fallbacks run passes that no event shows.
        if bound.extras.input_passes(bound.input) > 1 || bound.extras.web_searches > 0 {
            return Err(Obstacle::ToolCall);
        }
        let written = self.serialize_repaired(target, HistoryRepair::default());
        let body =
            written.ok().and_then(|written| written.body.as_bytes().cloned()).ok_or(Obstacle::Request)?;
        let min_cap =
            Tokens(model.profile.traits.for_dialect(model.dialect).min_output_cap.unwrap_or(0).into());
        prefill.apply(&apply_overrides(&body, &model.request), min_cap)?;
        prefill.apply(&body, min_cap).map(drop)
    }
}

fn fit_target(client: ClientApi, model: &Model) -> FitTarget<'_> {
    FitTarget { client, dialect: model.dialect, traits: &model.profile.traits }
}

/// Fits a chat call to `model` and serializes it in that model's API. Every converted chat call passes through here.
pub(super) fn write_call(
    client: ClientApi,
    BoundedModel { model, bound }: BoundedModel<'_>,
    mut call: canon::ChatCall,
    priced: &PricedFields,
    mut losses: LossReport,
) -> Result<SerializedCall, ConversionError> {
    super::defaults::add_to_call(&mut call, model);
    let one_hour_held = priced.extras(model, false, None).long_cache;
    dialect::history::fit(&mut call, history::target(client, model), one_hour_held, &mut losses);
    if let Some(search) = &mut call.search {
        search.max_uses = bound.extras.web_searches.saturating_add(bound.extras.unlimited_searches);
    }
    let wants_json = call.format != canon::ResponseFormat::Text;
    let names = fit_call(&mut call, fit_target(client, model), &mut losses)?;
    if let Some(search) = call.search.as_ref().filter(|_search| bound.extras.unlimited_searches > 0) {
        losses.drop(search.path.as_str(), "the number of searches cannot be limited at this model");
    }
    let max_output = model.output_cap.map(|most| most.0);
    let body = match ApiAdapter::for_dialect(model.dialect, model.mapping.as_ref()) {
        Some(adapter) => adapter.write_call(&call, &mut losses),
        None => egress::target_of(model.dialect).write_call(&call, max_output, &mut losses),
    }?;
    let is_json_by_instruction = wants_json && call.format == canon::ResponseFormat::Text;
    Ok(SerializedCall { names, is_json_by_instruction, ..SerializedCall::new(Bytes::from(body), losses) })
}

/// Serializes an embeddings call in the API of `model`.
pub(super) fn write_embed(
    model: &Model,
    embed: &EmbeddingsCall,
    losses: &mut LossReport,
) -> Result<Vec<u8>, ConversionError> {
    if model.dialect == Dialect::Gemini && model.profile.traits.service.as_deref() == Some("vertex") {
        return dialect::gemini::write_vertex_embeddings_call(embed, losses);
    }
    match ApiAdapter::for_dialect(model.dialect, model.mapping.as_ref()) {
        Some(adapter) => adapter.write_embeddings_call(embed, losses),
        None => egress::target_of(model.dialect).write_embeddings_call(embed, losses),
    }
}

impl OutboundCall {
    /// Writes `prefill` into the body, which [`ParsedCall::check_prefill`] has accepted.
    pub async fn with_prefill(
        mut self: Box<Self>,
        host: &Host,
        prefill: &Prefill,
    ) -> Result<Box<Self>, OutboundError> {
        let len = usize::try_from(self.body.size()).unwrap_or(usize::MAX);
        let body = self.body.clone();
        let prefill = prefill.clone();
        let writing = host.compute_if_large(len, move || prefill.apply(body.as_bytes()?, Tokens(0)).ok());
        let body = writing.await.ok().flatten();
        let unfit =
            || OutboundError::Unsupported(ConversionError::new("", "takes no prefill".to_owned()).into());
        self.body = body.ok_or_else(unfit)?.into();
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use base::WallMs;
    use edge_front::ingress::CallTarget;
    use serde_json::{Value, json};
    use test_kit::fixtures;
    use wire::catalog::UpstreamProfile;

    use super::super::read;
    use super::*;

    fn models() -> Vec<Model> {
        let traits = [
            ("earlier_reasoning", "never"),
            ("earlier_reasoning", "required"),
            ("system_messages", "never"),
            ("signed_tool_calls", "true"),
        ];
        let plain = fixtures::model("m", "http://127.0.0.1:1");
        let known = traits.map(Some).into_iter().chain([None]).map(|setting| {
            let mut profile = UpstreamProfile::default();
            profile.traits.family = Some("some".into());
            setting.into_iter().for_each(|(name, value)| profile.traits.set(name, value).unwrap());
            Model { profile: Arc::new(profile), ..plain.clone() }
        });
        known.chain([plain.clone()]).collect()
    }

    /// Conversations with long strings. The first needs no repair.
    fn conversations() -> Vec<Value> {
        let text = "a \"line\" of text\n".repeat(400);
        let call = |arguments: String| {
            let function = json!({"name": "f", "arguments": arguments});
            json!({"role": "assistant", "tool_calls": [{"id": "c", "type": "function", "function": function}]})
        };
        let user = json!({"role": "user", "content": text});
        let valid = json!({"text": text}).to_string();
        let result = json!({"role": "tool", "tool_call_id": "c", "content": text});
        let url = format!("data:image/jpeg;base64,iVBORw0KGgo{}", "A".repeat(9_001));
        vec![
            json!([{"role": "system", "content": text}, user, call(valid.clone()), result]),
            json!([user, call(format!("{valid} and more")), result]),
            json!([user, call(valid), user]),
            json!([user, result]),
            json!([user, {"role": "assistant", "content": ""}, user]),
            json!([user, {"role": "assistant", "content": " \n".repeat(400)}, user]),
            json!([user, {"role": "assistant", "content": text, "reasoning_content": text}, user]),
            json!([{"role": "user", "content": [{"type": "image_url", "image_url": {"url": url}}]}]),
        ]
    }

    /// The same in Anthropic's API.
    fn anthropic_conversations() -> Vec<Value> {
        let text = "a \"line\" of text\n".repeat(400);
        let turn = |role: &str, block: Value| json!({"role": role, "content": [block]});
        let user =
            turn("user", json!({"type": "text", "text": text, "cache_control": {"type": "ephemeral"}}));
        let call = turn(
            "assistant",
            json!({"type": "tool_use", "id": "c", "name": "f", "input": {"content": text}}),
        );
        let result = turn("user", json!({"type": "tool_result", "tool_use_id": "c", "content": text}));
        let source = json!({"type": "base64", "media_type": "image/jpeg", "data": format!("iVBORw0KGgo{}", "A".repeat(9_001))});
        vec![
            json!([user, call, result]),
            json!([user, call, user]),
            json!([user, result]),
            json!([user, turn("assistant", json!({"type": "text", "text": " \n".repeat(400)})), user]),
            json!([
                user,
                turn("assistant", json!({"type": "thinking", "thinking": text, "signature": ""})),
                user
            ]),
            json!([
                user,
                turn("assistant", json!({"type": "redacted_thinking", "data": "A".repeat(900)})),
                user
            ]),
            json!([turn("user", json!({"type": "image", "source": source}))]),
        ]
    }

    #[test]
    fn a_call_is_written_the_same_whether_it_is_patched_first_or_last() {
        compare_orders(ClientApi::Openai, Dialect::Openai, conversations());
        compare_orders(ClientApi::Anthropic, Dialect::Anthropic, anthropic_conversations());
    }

    #[test]
    fn a_call_in_the_models_own_api_is_sent_without_being_parsed_or_copied() {
        let text = "a line of text\n".repeat(8_000);
        for (api, dialect, body) in [
            (
                ClientApi::Anthropic,
                Dialect::Anthropic,
                json!({"model": "alias", "max_tokens": 9, "messages": [{"role": "user", "content": text}]}),
            ),
            (ClientApi::Gemini, Dialect::Gemini, json!({"contents": [{"parts": [{"text": text}]}]})),
            (ClientApi::Responses, Dialect::Responses, json!({"model": "alias", "input": text})),
        ] {
            let mut target = CallTarget::default();
            target.form.api = api;
            let call = read(&target, body.to_string().into()).unwrap();
            let fallback = fixtures::model("m", "http://127.0.0.1:1");
            assert!(call.size(&fallback).input.unwrap().0 > 6_000, "{api:?}");
            let model = Model { dialect, ..fallback };
            let bound =
                CostBound::of(&call.size(&model), Operation::Chat, &model, true, WallMs::from_millis(0));
            let written = call
                .serialize_repaired(BoundedModel { model: &model, bound: &bound }, Default::default())
                .unwrap();
            let is_copy = |piece: &&Bytes| !call.client_body().as_ptr_range().contains(&piece.as_ptr());
            let copied: usize = written.body.parts().unwrap().iter().filter(is_copy).map(Bytes::len).sum();
            assert!(copied < 100, "{api:?}: {copied} bytes were copied");
            assert!(written.body.history().unwrap().len() > text.len(), "{api:?}");
            assert!(call.foreign.as_deref().unwrap().parsed_chat().is_none(), "{api:?}");
        }
    }

    fn compare_orders(api: ClientApi, dialect: Dialect, conversations: Vec<Value>) {
        let mut target = CallTarget::default();
        target.form.api = api;
        for (index, messages) in conversations.into_iter().enumerate() {
            let mut body = json!({"messages": messages, "model": "alias", "stream": true});
            if api == ClientApi::Anthropic {
                body["max_tokens"] = 9.into();
            }
            let call = read(&target, body.to_string().into()).unwrap();
            for model in models().into_iter().map(|model| Model { dialect, ..model }) {
                let bound =
                    CostBound::of(&call.size(&model), Operation::Chat, &model, true, WallMs::from_millis(0));
                let to = BoundedModel { model: &model, bound: &bound };
                let written = |call: &ParsedCall| {
                    let written = call.serialize(to).unwrap();
                    (written.body.as_bytes().unwrap().clone(), written.losses.listed().to_vec())
                };
                let patched = read(&target, call.patched(&call.json, Some(to)).unwrap()).unwrap();
                assert!(written(&call) == written(&patched), "{index}: {:?}", model.profile.traits);
            }
        }
    }
}
