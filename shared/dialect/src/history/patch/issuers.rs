//! Tells apart the signatures of model families that share the client's API.
//!
//! On a route with several families, an untagged signature belongs to the family of the API's vendor. The signatures of
//! every other family are tagged in place, in the form that a translated response gives them. Chat completions have no
//! single vendor, so there every family that signs is tagged.

mod account;
mod chat;
mod gemini;

use bytes::Bytes;
use json::IndexedJson;

use super::chat::TAGGED;
use super::editor::{JsonEditor, ObjectView, edit_events, edit_response};
use super::gemini::{SIGNATURE_FIELDS, has_bundle};
use super::mentions;
use crate::ClientApi;
use crate::canon::signature::{self, ANTHROPIC, GEMINI, OPENAI};
use crate::canon::{ApiFeature, LossReport};
use crate::history::{HistoryTarget, OTHER_FAMILY, PLACEHOLDER_REASONING};
pub use account::{AccountTag, has_compaction};
use wire::catalog::Dialect;
use wire::catalog::traits::EarlierReasoning;

/// The start of an `encrypted_content` that holds a tagged signature.
const SIGNED: &str = "signed:";

impl HistoryTarget<'_> {
    /// Whether the model's signatures need a tag on a route with several families, even if its responses pass through.
    fn needs_tag(&self) -> bool {
        match self.client {
            ClientApi::Anthropic => self.issuer() != ANTHROPIC,
            ClientApi::Responses => self.issuer() != OPENAI,
            ClientApi::Gemini => self.issuer() != GEMINI,
            ClientApi::Openai => self.dialect == Dialect::Openai && self.traits.signature_family.is_some(),
        }
    }
}

/// Tags the signatures of one passthrough response, and preserves its other bytes.
#[derive(Clone, Debug)]
pub struct PassthroughTagger {
    client: ClientApi,
    issuer: String,
    /// Whether the stream's open block has had a piece of its signature.
    is_signing: bool,
}

impl PassthroughTagger {
    /// A tagger for a route with several families. `None` if the target's signatures stay untagged.
    pub fn new(target: HistoryTarget<'_>) -> Option<Self> {
        let issuer = target.needs_tag().then(|| target.issuer().to_owned())?;
        Some(Self { client: target.client, issuer, is_signing: false })
    }

    /// Tags a non-streaming response.
    pub fn tag_body(&self, body: &Bytes) -> Bytes {
        if !self.may_be_signed(body) {
            return body.clone();
        }
        edit_response(body, |editor, root| {
            self.tag_choices(editor, root);
            for part in root.items("content").into_iter().chain(root.items("output")) {
                self.tag_part(editor, &ObjectView::of(part));
            }
        })
    }

    /// Decides without parsing.
    fn may_be_signed(&self, response: &[u8]) -> bool {
        mentions(
            response,
            match self.client {
                ClientApi::Openai => &chat::SIGNATURE_WORDS,
                ClientApi::Gemini => &SIGNATURE_FIELDS,
                ClientApi::Anthropic | ClientApi::Responses => {
                    &["signature", "thinking\"", "encrypted_content"]
                }
            },
        )
    }

    /// Tags a response or a chunk of the APIs in which both have the same form.
    fn tag_choices(&self, editor: &mut JsonEditor<'_>, response: &ObjectView<'_>) {
        if self.client == ClientApi::Gemini {
            return gemini::tag(editor, response, &self.issuer);
        }
        for choice in response.items("choices").into_iter().map(ObjectView::of) {
            for one in
                ["message", "delta"].into_iter().flat_map(|name| chat::signatures(&choice.object(name)))
            {
                self.tag_member(editor, &one.object, one.name, "");
            }
        }
    }

    /// Tags the next complete events of a stream.
    pub fn tag_events(&mut self, events: &Bytes) -> Bytes {
        if !self.may_be_signed(events) {
            return events.clone();
        }
        edit_events(events, |editor, event| {
            self.tag_choices(editor, event);
            self.is_signing &= !event.is("type", "content_block_start");
            let delta = event.object("delta");
            if delta.is("type", "signature_delta") && !self.is_signing {
                self.is_signing = self.tag_member(editor, &delta, "signature", "");
            }
            let parts = [event.value("content_block"), event.value("item")].into_iter().flatten();
            for part in parts.chain(event.object("response").items("output")) {
                self.tag_part(editor, &ObjectView::of(part));
            }
        })
    }

    fn tag_part(&self, editor: &mut JsonEditor<'_>, part: &ObjectView<'_>) {
        if self.client == ClientApi::Responses && part.is("type", "reasoning") {
            self.tag_member(editor, part, "encrypted_content", SIGNED);
        } else if let Some(name) = signature_field(part) {
            self.tag_member(editor, part, name, "");
        }
    }

    /// Returns whether the member holds a signature.
    fn tag_member(&self, editor: &mut JsonEditor<'_>, of: &ObjectView<'_>, name: &str, before: &str) -> bool {
        let Some(value) = of.string(name).filter(|value| !value.is_empty()) else { return false };
        editor.set(of, name, format!("{before}{}", signature::tag(&self.issuer, &value)));
        true
    }
}

/// The member that holds the signature of a Messages block.
fn signature_field(block: &ObjectView<'_>) -> Option<&'static str> {
    let fields = [("thinking", "signature"), ("redacted_thinking", "data")];
    fields.into_iter().find(|(kind, _name)| block.is("type", kind)).map(|(_kind, name)| name)
}

/// Prepares a passthrough request, before its other history edits, so that the target gets only its own signatures.
/// `is_mixed` is whether the route has several families.
pub fn separate_issuers(
    body: &IndexedJson,
    target: HistoryTarget<'_>,
    is_mixed: bool,
    losses: &mut LossReport,
) -> IndexedJson {
    let mut editor = JsonEditor::new(body);
    let is_tagged = is_mixed && target.needs_tag();
    let rejects_reasoning = target.traits.earlier_reasoning == Some(EarlierReasoning::Never);
    let signatures =
        || ["signature", "thought_signature", "data"].into_iter().flat_map(|name| body.values_of(name));
    match target.client {
        ClientApi::Openai
            if signatures().any(|value| value.raw().starts_with(TAGGED))
                || ((is_mixed || rejects_reasoning)
                    && signatures().next().is_some()
                    && mentions(body.body(), &chat::SIGNATURE_WORDS)) =>
        {
            chat::separate(&mut editor, target, is_mixed, losses);
        }
        ClientApi::Gemini
            if (is_tagged && body.has_key(&SIGNATURE_FIELDS))
                || (target.needs_tag() && has_bundle(&editor)) =>
        {
            gemini::separate(&mut editor, target, is_tagged);
        }
        ClientApi::Anthropic if is_tagged && body.has_key(&["signature", "data"]) => {
            edit_messages(&mut editor, target, losses);
        }
        // A client can take tagged reasoning from a mixed route to the model itself.
        ClientApi::Responses if (is_mixed || target.needs_tag()) && body.has_key(&["encrypted_content"]) => {
            edit_responses(&mut editor, target, is_tagged, losses);
        }
        _untagged => {}
    }
    editor.finish()
}

/// Tags Claude's signatures, so that they are removed like those of any other family.
fn edit_messages(editor: &mut JsonEditor<'_>, target: HistoryTarget<'_>, losses: &mut LossReport) {
    let needs_block = target.traits.earlier_reasoning == Some(EarlierReasoning::Required);
    for message in editor.root().items("messages").into_iter().map(ObjectView::of) {
        for block in message.items("content").into_iter().map(ObjectView::of) {
            let Some(name) = signature_field(&block) else { continue };
            let value = block.string(name).unwrap_or_default();
            let (family, _value) = signature::untag(&value);
            if value.is_empty() || family == Some(target.issuer()) {
                continue;
            }
            if needs_block && block.is("type", "thinking") {
                editor.set(&block, "thinking", PLACEHOLDER_REASONING);
                editor.set(&block, name, "");
                losses.drop(losses.field_path(ApiFeature::ThoughtSignature), OTHER_FAMILY);
            } else if family.is_none() {
                editor.set(&block, name, signature::tag(ANTHROPIC, &value));
            }
        }
    }
}

/// Untags the target's reasoning, and removes OpenAI's if the target `is_tagged`. The passthrough scan removes the items
/// that are still tagged afterwards.
fn edit_responses(
    editor: &mut JsonEditor<'_>,
    target: HistoryTarget<'_>,
    is_tagged: bool,
    losses: &mut LossReport,
) {
    let items = editor.root().items("input");
    let mut follows_foreign = false;
    editor.remove_items(&items, |editor, item| {
        let item = ObjectView::of(item);
        if !item.is("type", "reasoning") {
            follows_foreign &= !item.is("role", "user");
            // With its id, a message or a call is accepted only after the reasoning that led to it.
            let is_complete = item.get("role").is_some() || item.get("call_id").is_some();
            if follows_foreign && is_complete && !item.is("type", "computer_call") {
                editor.remove_members(&item, &["id"]);
            }
            return false;
        }
        let content = item.string("encrypted_content").unwrap_or_default();
        let Some((family, value)) = content.strip_prefix(SIGNED).map(signature::untag) else {
            follows_foreign = is_tagged && !content.is_empty();
            if follows_foreign {
                losses.drop(losses.field_path(ApiFeature::ThoughtSignature), OTHER_FAMILY);
            }
            return follows_foreign;
        };
        // The signature of a translated response is empty or includes an item id.
        let has_passed_through = target.needs_tag() && !value.is_empty() && !value.contains(' ');
        follows_foreign = !(has_passed_through && family == Some(target.issuer()));
        if !follows_foreign {
            editor.set(&item, "encrypted_content", value);
        }
        false
    });
}
