//! Prepares a translated response so that its reasoning can return to the model family that wrote it.

use std::collections::BTreeMap;

use super::bundle::ReasoningBundle;
use super::{HistoryTarget, picture_to_markdown};
use crate::ClientApi;
use crate::canon::{ChatEvent, ChatResponse, ContentPart, PartDelta, PartStart, signature};

/// The most bytes of text and signatures in the bundle of a tool call id, and in that of a `thoughtSignature`. Longer
/// reasoning is left out of the bundle. The second also limits a single signature.
const MAX_ID_BUNDLE_BYTES: usize = 48 << 10;
const MAX_SIGNATURE_BYTES: usize = 1 << 20;

/// Tags the signatures of one response with their issuer, and bundles them for clients that would lose them.
#[derive(Clone, Debug)]
pub struct ResponseTagger {
    client: ClientApi,
    issuer: String,
    /// Whether reasoning without a signature gets an empty one, so that it names its issuer too.
    tags_plain_reasoning: bool,
    carrier: Option<BundleCarrier>,
    choices: BTreeMap<u32, PendingReasoning>,
}

/// The field that carries a bundle to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BundleCarrier {
    ToolCallId,
    ThoughtSignature,
}

/// The reasoning of one choice since its last tool call.
#[derive(Clone, Debug, Default)]
struct PendingReasoning {
    /// The text and signature of each open reasoning part.
    open: BTreeMap<u32, (String, String)>,
    complete: Vec<(Option<String>, String)>,
    bytes: usize,
}

impl ResponseTagger {
    /// Creates a tagger for one response of `target`.
    pub fn new(target: HistoryTarget<'_>) -> Self {
        let issuer = target.issuer();
        let carrier = match target.client {
            _any if !target.takes_reasoning() => None,
            ClientApi::Openai if target.traits.reasoning_in_tool_ids != Some(false) => {
                Some(BundleCarrier::ToolCallId)
            }
            ClientApi::Gemini if issuer != signature::GEMINI => Some(BundleCarrier::ThoughtSignature),
            _other => None,
        };
        Self {
            client: target.client,
            issuer: issuer.to_owned(),
            tags_plain_reasoning: target.takes_plain_reasoning(),
            carrier,
            choices: BTreeMap::new(),
        }
    }

    /// Tags a non-streaming response.
    pub fn tag_response(&self, response: &mut ChatResponse) {
        for choice in &mut response.choices {
            let mut pending = PendingReasoning::default();
            for part in &mut choice.parts {
                match part {
                    ContentPart::Reasoning { text, signature } => {
                        *signature =
                            self.sign(&mut pending, Some(text), &signature.take().unwrap_or_default());
                    }
                    ContentPart::EncryptedReasoning { data } => {
                        *data = self.sign(&mut pending, None, data).unwrap_or_default();
                    }
                    ContentPart::ToolCall(call) => {
                        self.sign_call(&mut pending, &mut call.id, &mut call.signature);
                    }
                    ContentPart::Media(media) if self.needs_pictures_as_text() => {
                        *part = ContentPart::text(picture_to_markdown(media));
                    }
                    _other => {}
                }
            }
            let last = self.final_bundle(&mut pending);
            choice.parts.extend(
                last.map(|last| ContentPart::Reasoning { text: String::new(), signature: Some(last) }),
            );
        }
    }

    /// Passes the events that stand for `event` to `write`. A signature is held back until its part closes.
    pub fn tag_event(&mut self, mut event: ChatEvent, mut write: impl FnMut(&ChatEvent)) {
        let (ChatEvent::Open { choice, .. }
        | ChatEvent::Delta { choice, .. }
        | ChatEvent::Close { choice, .. }
        | ChatEvent::Stop { choice, .. }) = event
        else {
            return write(&event);
        };
        let mut pending = self.choices.get_mut(&choice).map(std::mem::take).unwrap_or_default();
        if self.tag_part_event(&mut pending, &mut event, &mut write) {
            write(&event);
        }
        self.choices.insert(choice, pending);
    }

    /// Edits an event and writes those that precede it. Returns whether the event itself is to be written.
    fn tag_part_event(
        &self,
        pending: &mut PendingReasoning,
        event: &mut ChatEvent,
        write: &mut impl FnMut(&ChatEvent),
    ) -> bool {
        match event {
            ChatEvent::Open { part, opening: PartStart::Reasoning, .. } => {
                pending.open.insert(*part, Default::default());
            }
            ChatEvent::Open { opening: PartStart::EncryptedReasoning(data), .. } => {
                *data = self.sign(pending, None, data).unwrap_or_default();
            }
            ChatEvent::Open { opening: PartStart::ToolCall { id, signature, .. }, .. } => {
                self.sign_call(pending, id, signature);
            }
            &mut ChatEvent::Open { choice, part, opening: PartStart::Media(ref media) }
                if self.needs_pictures_as_text() =>
            {
                write(&ChatEvent::Open { choice, part, opening: PartStart::Text });
                *event =
                    ChatEvent::Delta { choice, part, delta: PartDelta::Text(picture_to_markdown(media)) };
            }
            ChatEvent::Delta { part, delta, .. } => match (pending.open.get_mut(part), delta) {
                (Some((text, _)), PartDelta::Text(more)) if self.carrier.is_some() => append(text, more),
                (Some((_, signature)), PartDelta::Signature(more)) => {
                    append(signature, more);
                    return false;
                }
                _other => {}
            },
            &mut ChatEvent::Close { choice, part } => {
                if let Some((text, given)) = pending.open.remove(&part)
                    && let Some(signature) = self.sign(pending, Some(&text), &given)
                {
                    write(&ChatEvent::Delta { choice, part, delta: PartDelta::Signature(signature) });
                }
            }
            &mut ChatEvent::Stop { choice, .. } => {
                if let Some(bundle) = self.final_bundle(pending) {
                    let part = u32::MAX;
                    write(&ChatEvent::Open { choice, part, opening: PartStart::Reasoning });
                    write(&ChatEvent::Delta { choice, part, delta: PartDelta::Signature(bundle) });
                    write(&ChatEvent::Close { choice, part });
                }
            }
            _other => {}
        }
        true
    }

    /// Returns the signature that the client receives on a reasoning part, and keeps the part for the next bundle.
    fn sign(&self, pending: &mut PendingReasoning, text: Option<&str>, given: &str) -> Option<String> {
        if (given.is_empty() && !self.tags_plain_reasoning) || given.len() > MAX_SIGNATURE_BYTES {
            return None;
        }
        let native = match self.client {
            ClientApi::Anthropic => self.issuer == signature::ANTHROPIC,
            ClientApi::Gemini => self.issuer == signature::GEMINI,
            ClientApi::Openai | ClientApi::Responses => false,
        };
        let tagged = if native { given.to_owned() } else { signature::tag(&self.issuer, given) };
        if let Some(carrier) = self.carrier {
            pending.bytes = pending.bytes.saturating_add(text.map_or(0, str::len) + tagged.len());
            if pending.bytes <= carrier.max_bytes() {
                pending.complete.push((text.map(str::to_owned), tagged.clone()));
            } else {
                // A model rejects a part of its reasoning, but continues without any.
                pending.complete.clear();
            }
        }
        // Gemini's API has only base64 signatures.
        (native || self.client != ClientApi::Gemini).then_some(tagged)
    }

    /// Gives a tool call the bundle of the reasoning before it. An untagged signature on a call is Gemini's.
    fn sign_call(&self, pending: &mut PendingReasoning, id: &mut String, given: &mut Option<String>) {
        if self.issuer != signature::GEMINI {
            *given = given.as_deref().map(|given| signature::tag(&self.issuer, given));
        }
        let Some(carrier) = self.carrier else { return };
        let room = carrier.max_bytes().saturating_sub(std::mem::take(&mut pending.bytes));
        let bundle = ReasoningBundle {
            reasoning: std::mem::take(&mut pending.complete),
            call_signature: given.clone().filter(|given| given.len() <= room),
        };
        match carrier {
            BundleCarrier::ToolCallId if bundle.is_empty() => {}
            BundleCarrier::ToolCallId => bundle.append_to_id(id),
            BundleCarrier::ThoughtSignature => *given = (!bundle.is_empty()).then(|| bundle.to_signature()),
        }
    }

    /// Returns the bundle of reasoning that no tool call follows.
    fn final_bundle(&self, pending: &mut PendingReasoning) -> Option<String> {
        let bundle =
            ReasoningBundle { reasoning: std::mem::take(&mut pending.complete), call_signature: None };
        (self.carrier == Some(BundleCarrier::ThoughtSignature) && !bundle.is_empty())
            .then(|| bundle.to_signature())
    }

    const fn needs_pictures_as_text(&self) -> bool {
        matches!(self.client, ClientApi::Anthropic | ClientApi::Responses)
    }
}

impl BundleCarrier {
    const fn max_bytes(self) -> usize {
        match self {
            Self::ToolCallId => MAX_ID_BUNDLE_BYTES,
            Self::ThoughtSignature => MAX_SIGNATURE_BYTES,
        }
    }
}

/// Stops growing once the text is too long to be used.
fn append(text: &mut String, more: &str) {
    if text.len() <= MAX_SIGNATURE_BYTES {
        text.push_str(more);
    }
}
