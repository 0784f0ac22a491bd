//! Carries a conversation across turns and targets: earlier reasoning, cache marks, and history that a target would reject.
//!
//! Nothing is stored. What a model needs back travels through the client, and every change to a turn depends only on that
//! turn and the ones before it, so consecutive requests of a conversation share a prefix.

mod bundle;
mod cache;
pub(crate) mod flatten;
mod patch;
mod pictures;
mod reasoning;
mod rejection;
mod repair;
mod tagger;

use wire::catalog::Dialect;
use wire::catalog::traits::{EarlierReasoning, ModelTraits};

use crate::ClientApi;
use crate::canon::{ChatCall, LossReport};
pub use bundle::edit_bundled_reasoning;
pub use patch::{AccountTag, PassthroughTagger, has_compaction, patch, separate_issuers, without_reasoning};
pub(crate) use pictures::picture_bytes;
pub use reasoning::continues_without_thinking;
pub use rejection::RefusalText;
pub use tagger::ResponseTagger;

/// The signature that Gemini accepts on a tool call of another model (Gemini API, "Thought signatures").
pub(crate) const PLACEHOLDER_SIGNATURE: &str = "skip_thought_signature_validator";

/// The shortest `reasoning_content` that models which require one accept.
const PLACEHOLDER_REASONING: &str = " ";

const OTHER_FAMILY: &str = "only the model family that wrote this reasoning can read it";
const DUPLICATE_ID: &str = "a repeated tool call id gets a suffix";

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
        ClientApi::Anthropic | ClientApi::Responses => pictures::remove_from_text(&mut call.turns, losses),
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
