//! Returns earlier reasoning to the family that wrote it, and to no other.

use wire::catalog::Dialect;

use super::{HistoryTarget, OTHER_FAMILY, PLACEHOLDER_REASONING, PLACEHOLDER_SIGNATURE};
use crate::ClientApi;
use crate::canon::signature::{self, ANTHROPIC, GEMINI};
use crate::canon::{ApiFeature, ChatCall, ChatRole, ContentPart, LossReport};

/// Removes the reasoning of other families, and the tags from the target's own.
pub(super) fn keep_own(call: &mut ChatCall, target: HistoryTarget<'_>, losses: &mut LossReport) {
    // The writers drop and report all reasoning for such a target.
    if target.dialect == Dialect::Openai && !target.takes_reasoning() {
        return;
    }
    call.conversation.chat.reasoning = target.dialect == Dialect::Openai;
    for turn in &mut call.turns {
        keep_own_parts(&mut turn.parts, target, losses);
    }
}

/// Does the same for the parts of one turn.
pub(super) fn keep_own_parts(
    parts: &mut Vec<ContentPart>,
    target: HistoryTarget<'_>,
    losses: &mut LossReport,
) {
    let has_unsigned_call = matches!(first_call(parts), Some(None));
    let mut has_own = false;
    let mut has_other = false;
    let mut claim = |value: &mut String, untagged: &str, feature| {
        let is_own = untag_if_own(value, untagged, target);
        has_own |= is_own;
        has_other |= !is_own;
        if !is_own {
            losses.drop(losses.field_path(feature), OTHER_FAMILY);
        }
        is_own
    };
    parts.retain_mut(|part| match part {
        ContentPart::Reasoning { text, signature: given } => {
            let untagged = match target.client {
                ClientApi::Anthropic => ANTHROPIC,
                ClientApi::Gemini => GEMINI,
                // Earlier releases gave these clients untagged signatures. Gemini's have no text, and move to the
                // tool call if there is one.
                ClientApi::Openai | ClientApi::Responses if text.is_empty() && !has_unsigned_call => GEMINI,
                ClientApi::Openai | ClientApi::Responses => ANTHROPIC,
            };
            let is_kept =
                given.as_mut().is_none_or(|given| claim(given, untagged, ApiFeature::ThoughtSignature));
            given.take_if(|given| given.is_empty());
            is_kept
        }
        ContentPart::EncryptedReasoning { data } => claim(data, ANTHROPIC, ApiFeature::SealedThought),
        ContentPart::ToolCall(call) => {
            call.signature.take_if(|given| !claim(given, GEMINI, ApiFeature::ThoughtSignature));
            true
        }
        _other => true,
    });
    // Reasoning without a signature belongs to the family that signed the rest of its turn, if any did.
    let keeps_plain = match target.dialect {
        Dialect::Gemini => has_own || (target.client == ClientApi::Gemini && !has_other),
        Dialect::Openai => target.takes_plain_reasoning() && !has_other,
        _writer_decides => true,
    };
    let before = parts.len();
    parts.retain(|part| keeps_plain || !matches!(part, ContentPart::Reasoning { signature: None, .. }));
    if parts.len() < before {
        losses.drop(losses.field_path(ApiFeature::ThoughtText), OTHER_FAMILY);
    }
    // The Responses API rejects a reasoning item that no other item of the model follows.
    while target.dialect == Dialect::Responses && parts.pop_if(|part| part.is_reasoning()).is_some() {
        losses.drop(losses.field_path(ApiFeature::ThoughtSignature), "no answer follows this reasoning");
    }
}

/// Returns whether the target issued a signature, and removes its tag if so. `untagged` is the issuer of one without a tag.
pub(super) fn untag_if_own(value: &mut String, untagged: &str, target: HistoryTarget<'_>) -> bool {
    let (family, own) = signature::untag(value);
    let is_unnamed = target.traits.family.is_none() && target.traits.signature_family.is_none();
    let is_own = match (family, target.dialect) {
        _any if !target.takes_reasoning() => false,
        (Some(family), _) => family == target.issuer(),
        // Responses in the client's own API pass through untagged, whatever the family.
        (None, Dialect::Anthropic) if target.client == ClientApi::Anthropic => untagged == ANTHROPIC,
        (None, Dialect::Gemini) if target.client == ClientApi::Gemini => untagged == GEMINI,
        (None, Dialect::Openai) if target.client == ClientApi::Openai && untagged != GEMINI => true,
        // The name of an inference profile does not show that its model is Claude.
        (None, Dialect::Bedrock) if is_unnamed => untagged == ANTHROPIC,
        (None, _) => untagged == target.issuer(),
    };
    if is_own {
        value.replace_range(..value.len() - own.len(), "");
    }
    is_own
}

/// Adds what a chat completions target requires on the turns of other models. Gemini's own writer does so itself.
pub(super) fn add_placeholders(call: &mut ChatCall, target: HistoryTarget<'_>) {
    let signs_calls = target.dialect == Dialect::Openai && target.traits.signed_tool_calls == Some(true);
    if !signs_calls && !target.requires_reasoning() {
        return;
    }
    call.conversation.chat.reasoning = true;
    for turn in call.turns.iter_mut().filter(|turn| turn.role == ChatRole::Assistant) {
        let first = first_call(&mut turn.parts);
        let is_in_loop = first.is_some() || !call.tools.is_empty();
        if let Some(signature @ None) = first.filter(|_first| signs_calls) {
            *signature = Some(PLACEHOLDER_SIGNATURE.to_owned());
        }
        let has_text =
            |part: &ContentPart| matches!(part, ContentPart::Reasoning { text, .. } if !text.is_empty());
        if target.requires_reasoning() && is_in_loop && !turn.parts.iter().any(has_text) {
            turn.parts.insert(
                0,
                ContentPart::Reasoning { text: PLACEHOLDER_REASONING.to_owned(), signature: None },
            );
        }
    }
}

/// Returns the signature of a turn's first tool call.
fn first_call(parts: &mut [ContentPart]) -> Option<&mut Option<String>> {
    parts.iter_mut().find_map(|part| {
        if let ContentPart::ToolCall(call) = part { Some(&mut call.signature) } else { None }
    })
}

/// Follows a conversation to tell whether Claude can continue it with a thinking budget.
///
/// Claude requires a tool loop in progress to begin with a thinking block. Its own later steps may have none.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ToolLoop {
    began_with_thinking: Option<bool>,
    lacks_thinking: bool,
}

impl ToolLoop {
    /// Records an assistant message and the id of its first tool call.
    pub(super) fn add_step(&mut self, has_thinking: bool, call_id: Option<&str>) {
        let Some(id) = call_id else { return *self = Self::default() };
        let began = *self.began_with_thinking.get_or_insert(has_thinking);
        // Claude's ids begin so at Anthropic, Bedrock and Vertex.
        self.lacks_thinking = !(has_thinking || (began && id.starts_with("toolu")));
    }

    /// Whether the loop in progress lacks the thinking block that Claude requires.
    pub(super) const fn lacks_thinking(self) -> bool {
        self.lacks_thinking
    }
}

/// Whether a fitted call continues a tool loop that lacks the thinking block which Claude requires with a budget.
pub fn continues_without_thinking(call: &ChatCall) -> bool {
    let mut state = ToolLoop::default();
    for turn in &call.turns {
        if turn.role == ChatRole::Assistant {
            let is_signed = |part: &ContentPart| {
                part.is_reasoning() && !matches!(part, ContentPart::Reasoning { signature: None, .. })
            };
            let id = turn.parts.iter().find_map(|part| match part {
                ContentPart::ToolCall(call) => Some(call.id.as_str()),
                _other => None,
            });
            state.add_step(turn.parts.iter().any(is_signed), id);
        }
    }
    state.lacks_thinking()
}
