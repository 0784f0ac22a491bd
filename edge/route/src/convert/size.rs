//! Measures a call's input and output at a model, for its cost bound.

use base::Tokens;
use dialect::ClientApi;
use dialect::openai::MediaTokenBounds;
use edge_core::bound::CallSize;
use wire::catalog::{CallFeature, Dialect, Model, Operation};

use super::foreign::ForeignCall;
use super::{ParsedCall, media};

/// Tokens that OpenAI's template adds per message, including its role, and before the reply (OpenAI cookbook, "How to
/// count tokens with tiktoken").
pub(super) const TOKENS_PER_MESSAGE: u64 = 4;
pub(super) const TOKENS_PER_REPLY: u64 = 3;
/// Typical tokens of a screenshot or scaled photo, for models without `image_tokens`.
const LIKELY_IMAGE_TOKENS: Tokens = Tokens(1_500);

impl ParsedCall {
    /// The call's input and output size at a model.
    pub fn size(&self, model: &Model) -> CallSize {
        if let Some(variant) = self.variant_at(model) {
            return variant.size(model);
        }
        if let Some(size) = self.size_as_tensors(model) {
            return size;
        }
        let facts = &self.facts_at(model);
        let images = if self.operation.generates_images() {
            self.scanned.choices
        } else {
            u32::try_from(facts.images).unwrap_or(u32::MAX)
        };
        let framing = match self.operation {
            Operation::Chat => {
                TOKENS_PER_MESSAGE.saturating_mul(facts.messages as u64).saturating_add(TOKENS_PER_REPLY)
            }
            _no_messages => 0,
        };
        let media = media::token_bounds(facts, model);
        let likely_image = model.image_tokens.or(Some(LIKELY_IMAGE_TOKENS)).min(media.image);
        let audio = media::audio_tokens(facts.audio.likely(), model);
        let likely_media = facts
            .media_token_bound(MediaTokenBounds { image: likely_image, audio, ..media })
            .unwrap_or_default();
        let likely =
            self.input_tokens.likely(model).saturating_add(Tokens(framing)).saturating_add(likely_media);
        let likely = facts.characters.map_or(likely, |spoken| Tokens(spoken as u64));
        let priced = self.priced();
        let is_passthrough = self.can_pass_through(model);
        let counted = self.input_tokens.counted(model);
        let mapping = model.mapping.as_ref().filter(|_mapping| model.dialect == Dialect::Mapped);
        // The bytes that the model receives beyond the measured ones.
        let added = mapping
            .map(|mapping| dialect::template_overhead_bytes(mapping, facts.messages))
            .or_else(|| facts.characters.map(|_spoken| counted.bytes as u64))
            .unwrap_or_default()
            .saturating_add(
                self.foreign.as_deref().map_or(0, |foreign| foreign.extra_bytes(model, is_passthrough)),
            );
        let input = facts.token_bound(counted, media).map(|most| most.saturating_add(Tokens(added)));
        let stored = if self.form.api == ClientApi::Responses { "stored input" } else { "thread" };
        let input = if is_passthrough && priced.has_stored_input() { Err(stored) } else { input };
        let is_opaque =
            is_passthrough && self.foreign.as_deref().is_some_and(ForeignCall::has_opaque_content);
        let input = if is_opaque { input.and(Err("content part")) } else { input };
        let refined = self.refinement().and_then(|refinement| refinement.input(model));
        let image_output = self.image_output(model);
        // The input may be billed for each image.
        let passes = image_output.map_or(1, |_each| u64::from(images));
        CallSize {
            budget_cap: None,
            max_tool_uses: self.max_tool_uses(),
            server_context: self.server_context(model),
            input: input.into_iter().chain(refined).min().map(|input| {
                Tokens(input.0.saturating_mul(passes)).saturating_add(self.stored_tokens(model))
            }),
            unbounded: input.err(),
            likely,
            // A model's configured sizes for audio and files are upper bounds, not estimates.
            likely_is_complete: matches!(self.operation, Operation::Chat | Operation::Embeddings)
                && input.is_ok()
                && facts.audio.parts == 0
                && facts.files == 0
                && (facts.images == 0 || model.image_tokens.is_some()),
            cap: priced.cap(self.scanned.cap, model).or(image_output),
            is_compaction: self.is_compaction(),
            extras: self.extras_at(model, is_passthrough),
            choices: if self.disabled_features.contains(&CallFeature::Choices) {
                1
            } else {
                self.scanned.choices
            },
            images,
        }
    }
}
