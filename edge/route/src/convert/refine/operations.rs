//! The tighter bounds of operations other than chat, from the units in which providers bill them.

use std::borrow::Cow;

use base::Tokens;
use dialect::openai::{AudioInput, CountedInput};
use wire::catalog::{Dialect, Model, Operation};

use super::implied_tokenizer;
use crate::context::NodeContext;
use crate::convert::{Attachment, ParsedCall, media};

/// `gpt-image-1` counts an input image as at most eight tiles, and 6,240 tokens more at high fidelity.
const EDITED_IMAGE_TOKENS: Tokens = Tokens(8_192);
/// The output beside an image: up to three partial images, and the model's text.
const IMAGE_EXTRA_TOKENS: u64 = 1_500;
/// Groq bills a shorter recording as this long.
const MIN_BILLED_SECONDS: u64 = 10;

impl ParsedCall {
    /// The bound on the input at `model`; `None` if nothing more is known of it.
    pub(super) async fn operation_input(
        &mut self,
        node: &NodeContext,
        model: &Model,
        may_tokenize: bool,
    ) -> Option<Tokens> {
        let mut facts = (model.dialect == Dialect::Openai).then_some(self.scanned.facts)?;
        if let Some(Attachment::Files(files)) = self.attachment.as_deref_mut()
            && let Some(file) = &mut files.audio
        {
            if !file.is_mp3 {
                file.measure(&node.host).await.ok()?;
            }
            facts.audio = file.recording.max_mp3_ms().map_or(facts.audio, AudioInput::lasting);
        }
        let mut bounds = media::token_bounds(&facts, model);
        let mut counted = self.input_tokens.counted(model);
        match self.operation {
            // Only a stream of events reports tokens.
            Operation::Speech if !self.stream() => return Some(Tokens(facts.characters? as u64)),
            // A provider that bills seconds does not count the text.
            Operation::Transcriptions | Operation::Translations
                if model.replicas.is_empty() && model.audio?.tokens_per_s == Some(1) =>
            {
                let seconds = facts.audio.max_duration_ms(None)? / 1_000;
                return Some(Tokens((seconds + 1).max(MIN_BILLED_SECONDS)));
            }
            Operation::ImageEdits if model.upstream_name().starts_with("gpt-image-1") => {
                bounds.image = model.image_tokens.or(Some(EDITED_IMAGE_TOKENS));
            }
            Operation::Embeddings | Operation::Completions if may_tokenize && self.foreign.is_none() => {
                let tokenizer = implied_tokenizer(node, model)?;
                counted = match self.count_ids() {
                    Some(ids) => ids,
                    None => self.count_by(node, tokenizer, None).await?,
                };
            }
            _other => {}
        }
        facts.token_bound(counted, bounds).ok()
    }

    /// Counts an input that consists of token ids.
    fn count_ids(&self) -> Option<CountedInput> {
        let ids = self.json.get("input").or_else(|| self.json.get("prompt"))?.bytes();
        memchr::memchr(b'"', ids).is_none().then(|| CountedInput {
            bytes: ids.len(),
            tokens: Tokens(memchr::memchr2_iter(b',', b'[', ids).count() as u64),
            expansion: Tokens(0),
        })
    }

    /// The bound on the output for one image under a short budget, at the models whose counts OpenAI publishes.
    pub fn image_output(&self, model: &Model) -> Option<Tokens> {
        self.refinement().filter(|_short| self.operation.generates_images() && model.mapping.is_none())?;
        let most_pixels = match model.upstream_name().strip_prefix("gpt-image-")?.split('-').next()? {
            "1" | "1.5" => 1_536 * 1_024,
            "2" => 3_840 * 2_160,
            _unknown => return None,
        };
        let cells: u64 = match &*self.setting("quality")? {
            "low" => 16 * 16,
            "medium" => 48 * 48,
            "high" | "auto" => 96 * 96,
            _unknown => return None,
        };
        let pixels: u32 = match self.setting("size")?.split_once('x') {
            Some((width, height)) => u32::checked_mul(width.parse().ok()?, height.parse().ok()?)?,
            None => most_pixels,
        };
        // This is the count of a square image at `gpt-image-2`. With the extra tokens, it covers the earlier models.
        Some(Tokens(cells * (2_000_000 + u64::from(pixels)) / 4_000_000 + IMAGE_EXTRA_TOKENS))
    }

    /// A setting of an image; `None` if it is repeated. In a form, the key of a repeated field starts with its name.
    fn setting(&self, name: &str) -> Option<Cow<'_, str>> {
        let mut given = self.json.root()?.members().filter(|(key, _value)| key.starts_with(name));
        let value = given.next().filter(|(key, _value)| key == name).and_then(|(_key, value)| value.string());
        given.next().is_none().then(|| value.unwrap_or(Cow::Borrowed("auto")))
    }
}
