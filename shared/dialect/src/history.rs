//! Carries a conversation across turns and targets: earlier reasoning, cache marks, and history that a target would reject.
//!
//! Nothing is stored. What a model needs back travels through the client, and every change to a turn depends only on that
//! turn and the ones before it, so consecutive requests of a conversation share a prefix.

mod bundle;
mod cache;
pub(crate) mod flatten;
mod patch;
mod reasoning;
mod rejection;
mod repair;
mod tagger;

use wire::catalog::Dialect;
use wire::catalog::traits::{EarlierReasoning, ModelTraits};

use crate::ClientApi;
use crate::canon::{ChatCall, ChatRole, ChatTurn, ContentPart, LossReport, Media};

pub use bundle::edit_bundled_reasoning;
pub use patch::{AccountTag, PassthroughTagger, has_compaction, patch, separate_issuers, without_reasoning};
pub use reasoning::continues_without_thinking;
pub use rejection::RefusalText;
pub use tagger::ResponseTagger;

/// The signature that Gemini accepts on a tool call of another model (Gemini API, "Thought signatures").
pub(crate) const PLACEHOLDER_SIGNATURE: &str = "skip_thought_signature_validator";

/// The shortest `reasoning_content` that models which require one accept.
const PLACEHOLDER_REASONING: &str = " ";

const OTHER_FAMILY: &str = "only the model family that wrote this reasoning can read it";
const DUPLICATE_ID: &str = "a repeated tool call id gets a suffix";
const OPENING: &str = "![generated image](";
const INLINE_OPENING: &str = "![generated image](data:";
/// Stands for a generated picture in the history of a model that cannot be sent it.
const PICTURE_STAND_IN: &str = "[generated image]";
const NOT_SENT_BACK: &str = "a picture that a model generated is not sent back";

/// The two ends of a call.
#[derive(Clone, Copy, Debug)]
pub struct HistoryTarget<'a> {
    /// The client's API.
    pub client: ClientApi,
    /// The model's API.
    pub dialect: Dialect,
    /// The model's traits, without the defaults of its API.
    pub traits: &'a ModelTraits,
}

impl<'a> HistoryTarget<'a> {
    /// The name under which the model's signatures are tagged.
    pub fn issuer(&self) -> &'a str {
        let traits = self.traits;
        let named = traits.family.as_deref().or(traits.service.as_deref());
        match (traits.signature_family.as_deref(), self.dialect) {
            (Some(family), _) => family,
            (None, _) if self.takes_plain_reasoning() => named.unwrap_or("other"),
            (None, Dialect::Anthropic) => crate::canon::signature::ANTHROPIC,
            (None, Dialect::Gemini) => crate::canon::signature::GEMINI,
            (None, Dialect::Responses) => crate::canon::signature::OPENAI,
            (None, _) => named.unwrap_or("other"),
        }
    }

    /// Whether the model takes back reasoning that has no signature.
    const fn takes_plain_reasoning(&self) -> bool {
        matches!(self.traits.earlier_reasoning, Some(EarlierReasoning::Optional | EarlierReasoning::Required))
    }

    /// Whether the model takes back reasoning of any kind.
    pub fn takes_reasoning(&self) -> bool {
        let signs = [Dialect::Anthropic, Dialect::Gemini, Dialect::Responses, Dialect::Bedrock];
        self.traits
            .earlier_reasoning
            .map_or_else(|| signs.contains(&self.dialect), |kind| kind != EarlierReasoning::Never)
    }

    /// Whether every assistant message of a tool loop needs `reasoning_content`.
    fn requires_reasoning(&self) -> bool {
        self.dialect == Dialect::Openai && self.traits.earlier_reasoning == Some(EarlierReasoning::Required)
    }
}

/// Prepares the conversation of a converted call for its target. `one_hour_held` is whether the call's hold covers cache
/// writes that last an hour.
pub fn fit(call: &mut ChatCall, target: HistoryTarget<'_>, one_hour_held: bool, losses: &mut LossReport) {
    reasoning::keep_own(call, target, losses);
    repair::repair(call, target, losses);
    reasoning::add_placeholders(call, target);
    cache::fit(call, target, one_hour_held, losses);
}

/// Reads back what a [`ResponseTagger`] put into fields that the client's API has for other purposes.
pub(crate) fn restore(call: &mut ChatCall, client: ClientApi, losses: &mut LossReport) {
    match client {
        ClientApi::Openai | ClientApi::Gemini => call.turns.iter_mut().for_each(bundle::unpack),
        ClientApi::Anthropic | ClientApi::Responses => remove_inline_pictures(&mut call.turns, losses),
    }
}

/// The path of the conversation in the client's request.
const fn conversation_path(client: ClientApi) -> &'static str {
    match client {
        ClientApi::Openai | ClientApi::Anthropic => "messages[]",
        ClientApi::Gemini => "contents[]",
        ClientApi::Responses => "input[]",
    }
}

fn picture_to_markdown(media: &Media) -> String {
    format!("{OPENING}{})", media.to_url("image/png"))
}

/// Removes inline pictures from earlier answers. As text, one would fill the context window.
fn remove_inline_pictures(turns: &mut [ChatTurn], losses: &mut LossReport) {
    let answers = turns.iter_mut().filter(|turn| turn.role == ChatRole::Assistant);
    for part in answers.flat_map(|turn| &mut turn.parts) {
        let ContentPart::Text { text, .. } = part else { continue };
        if !text.contains(INLINE_OPENING) {
            continue;
        }
        let mut pieces = text.split(INLINE_OPENING);
        let mut kept = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            kept.push_str(PICTURE_STAND_IN);
            kept.push_str(piece.split_once(')').map_or("", |(_data, rest)| rest));
        }
        *text = kept;
        losses.drop(losses.field_path(crate::canon::ApiFeature::Prefill), NOT_SENT_BACK);
    }
}

/// A lower bound on the bytes that [`remove_inline_pictures`] removes from a JSON string.
pub(crate) fn picture_bytes(quoted: &[u8]) -> usize {
    let is_data = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+/=;,".contains(byte);
    memchr::memchr_iter(b'!', quoted)
        .filter_map(|at| quoted.get(at..)?.strip_prefix(INLINE_OPENING.as_bytes()))
        .map(|rest| rest.iter().take_while(is_data).count())
        .sum()
}
