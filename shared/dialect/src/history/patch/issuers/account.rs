//! Marks signatures and encrypted items with the provider account that issued them.
//!
//! Only that account may be able to read them. The mark travels through the client, so every edge knows the issuer, also
//! after a restart. It is added to the upstream's own response before any translation, and removed from the finished
//! request. It has 16 letters and digits, so a value stays valid in both alphabets of base64.

use std::ops::Range;

use bytes::Bytes;
use json::{Edits, IndexedJson};
use memchr::memmem;

use super::{chat, signature_field};
use crate::history::PLACEHOLDER_SIGNATURE;
use crate::history::bundle::{MARKER, ReasoningBundle};
use crate::history::patch::editor::{JsonEditor, ObjectView, edit_events, edit_response};
use crate::history::patch::gemini::SIGNATURE_FIELDS;
use crate::history::patch::mentions;

/// The start of a tag, which eight hexadecimal digits follow.
const PREFIX: &str = "ptlnAcct";
const TAG_BYTES: usize = 16;

/// Every response with a value to tag contains one of these.
const WORDS: [&str; 3] = ["ignature\"", "encrypted", "\"redacted_thinking\""];

/// The members of a request that can hold a tagged value, in any API.
const MEMBERS: [&str; 6] =
    ["encrypted_content", "signature", "data", "thoughtSignature", "thought_signature", "redactedContent"];

/// Identifies a key of a provider without showing its name. Clients keep tags, so the hash never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccountTag(u32);

impl AccountTag {
    pub fn of(provider: &str, key: &str) -> Self {
        let mut hasher = crc32fast::Hasher::new();
        [provider, "\0", key].iter().for_each(|part| hasher.update(part.as_bytes()));
        Self(hasher.finalize())
    }

    /// The issuer of the last tagged value in a client's request. That account has accepted the earlier ones.
    pub fn latest(request: &[u8]) -> Option<Self> {
        let last = find_tags(request).last();
        let rest = request.get(last.as_ref().map_or(0, |(at, _tag)| at.end)..)?;
        Self::in_last_bundle(rest).or_else(|| last.map(|(_at, tag)| tag))
    }

    fn in_last_bundle(request: &[u8]) -> Option<Self> {
        let text = request.get(memmem::find_iter(request, MARKER).last()?..)?;
        let bundle = ReasoningBundle::read(str::from_utf8(text.get(..memchr::memchr(b'"', text)?)?).ok()?)?;
        let mut values = bundle.reasoning.iter().map(|(_text, value)| value).chain(&bundle.call_signature);
        values.find_map(|value| Self::read(value.as_bytes(), value.find(PREFIX)?))
    }

    fn read(text: &[u8], at: usize) -> Option<Self> {
        let digits = str::from_utf8(text.get(at + PREFIX.len()..at + TAG_BYTES)?).ok()?;
        u32::from_str_radix(digits, 16).ok().map(Self)
    }

    /// An upstream's request with every value as it was issued; `None` if it has no tag.
    pub fn remove_all(request: &Bytes) -> Option<Bytes> {
        let mut edits = Edits::default();
        let mut tags = find_tags(request).peekable();
        tags.peek()?;
        tags.for_each(|(at, _tag)| edits.splice(at, ""));
        Some(edits.apply_or_clone(request))
    }

    /// Adds the edits of [`Self::remove_all`]. It reads only the members that can hold a tag.
    pub fn add_removals(request: &IndexedJson, edits: &mut Edits) {
        let mut finder = None;
        for value in
            MEMBERS.into_iter().flat_map(|name| request.values_of(name)).filter(|value| value.is_string())
        {
            let text = value.between_quotes().as_bytes();
            let start = value.span().start + 1;
            // A signature has no quotes, and text that has some may merely cite a tag.
            let text = text.get(..memchr::memchr(b'"', text).unwrap_or(text.len())).unwrap_or_default();
            let found = finder.get_or_insert_with(|| memmem::Finder::new(PREFIX)).find_iter(text);
            for at in found.filter(|at| Self::read(text, *at).is_some()) {
                edits.splice(start + at..start + at + TAG_BYTES, "");
            }
        }
    }

    /// Tags a non-streaming response of any API.
    pub fn tag_body(self, body: &Bytes) -> Bytes {
        if !mentions(body, &WORDS) {
            return body.clone();
        }
        edit_response(body, |editor, root| self.tag_response(editor, root))
    }

    /// Tags complete events of a stream. A signature that comes in pieces gets a tag in each.
    pub fn tag_events(self, events: &Bytes) -> Bytes {
        if !mentions(events, &WORDS) {
            return events.clone();
        }
        edit_events(events, |editor, event| {
            self.tag_response(editor, event);
            self.tag_response(editor, &event.object("response"));
            for name in ["content_block", "delta", "item"] {
                self.tag_part(editor, &event.object(name));
            }
        })
    }

    fn tag_response(self, editor: &mut JsonEditor<'_>, response: &ObjectView<'_>) {
        let objects = |name| response.items(name).into_iter().map(ObjectView::of);
        objects("content").chain(objects("output")).for_each(|part| self.tag_part(editor, &part));
        for message in
            objects("choices").flat_map(|choice| [choice.object("message"), choice.object("delta")])
        {
            chat::signatures(&message).iter().for_each(|one| self.tag_member(editor, &one.object, one.name));
        }
        let parts = objects("candidates").flat_map(|candidate| candidate.object("content").items("parts"));
        for part in parts.map(ObjectView::of) {
            SIGNATURE_FIELDS.iter().for_each(|name| self.tag_member(editor, &part, name));
        }
    }

    /// Tags an item of the Responses API, or a block or delta of Messages.
    fn tag_part(self, editor: &mut JsonEditor<'_>, part: &ObjectView<'_>) {
        let name = if part.is("type", "signature_delta") { Some("signature") } else { signature_field(part) };
        self.tag_member(editor, part, name.unwrap_or("encrypted_content"));
        if part.is("type", "web_search_tool_result") {
            for result in part.items("content") {
                self.tag_member(editor, &ObjectView::of(result), "encrypted_content");
            }
        }
    }

    fn tag_member(self, editor: &mut JsonEditor<'_>, of: &ObjectView<'_>, name: &str) {
        let value = of.string(name).filter(|value| !value.is_empty() && value != PLACEHOLDER_SIGNATURE);
        if let Some(mut value) = value {
            // The signature that stands for a reasoning item begins with the item's id.
            value.insert_str(value.find(' ').map_or(0, |at| at + 1), &format!("{PREFIX}{:08x}", self.0));
            editor.set(of, name, value);
        }
    }
}

/// Whether a request of the Responses API has an encrypted summary in place of its earlier turns.
pub fn has_compaction(request: &IndexedJson) -> bool {
    let mut items = ObjectView::root_of(request).items("input").into_iter().map(ObjectView::of);
    items.any(|item| item.get("encrypted_content").is_some() && !item.is("type", "reasoning"))
}

/// The tags in the [`MEMBERS`] of a JSON text. Those that a prompt only quotes are skipped.
fn find_tags(json: &[u8]) -> impl Iterator<Item = (Range<usize>, AccountTag)> {
    let mut scanned = 0;
    let mut is_in_member = false;
    memmem::find_iter(json, PREFIX).filter_map(move |at| {
        if let Some(quote) = memchr::memrchr(b'"', json.get(scanned..at)?) {
            let name = last_member_name(json.get(..scanned + quote)?);
            is_in_member = MEMBERS.iter().any(|member| Some(member.as_bytes()) == name);
        }
        scanned = at;
        Some((at..at + TAG_BYTES, AccountTag::read(json, at).filter(|_tag| is_in_member)?))
    })
}

/// The name of the member whose value would follow `json`.
fn last_member_name(json: &[u8]) -> Option<&[u8]> {
    let name = json.trim_ascii_end().strip_suffix(b":")?.trim_ascii_end().strip_suffix(b"\"")?;
    name.rsplit(|byte| *byte == b'"').next()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    const TAG: AccountTag = AccountTag(0x00c0_ffee);
    const TAGGED: &str = "ptlnAcct00c0ffeeQUJD";

    fn assert_round_trip(text: String, tag: fn(AccountTag, &Bytes) -> Bytes) {
        let expected = text.replace("QUJD", TAGGED);
        let original = Bytes::from(text);
        let tagged = tag(TAG, &original);
        assert_eq!(tagged, expected);
        assert_eq!(AccountTag::latest(&tagged), Some(TAG));
        assert_eq!(AccountTag::remove_all(&tagged), Some(original));
    }

    #[test]
    fn every_apis_encrypted_values_are_tagged_and_restored() {
        for body in [
            json!({"output": [{"type": "compaction", "encrypted_content": "QUJD"}]}),
            json!({"content": [{"type": "thinking", "signature": "QUJD"}, {"type": "redacted_thinking", "data": "QUJD"}]}),
            json!({"content": [{"type": "web_search_tool_result", "content": [{"encrypted_content": "QUJD"}]}]}),
            json!({"candidates": [{"content": {"parts": [{"thoughtSignature": "QUJD"}]}}]}),
            json!({"choices": [{"message": {"reasoning_details": [{"signature": "rs_1 QUJD"}]}}]}),
        ] {
            assert_round_trip(format!("{body:#}"), AccountTag::tag_body);
        }
        for event in [
            json!({"item": {"type": "reasoning", "encrypted_content": "QUJD"}}),
            json!({"response": {"output": [{"type": "reasoning", "encrypted_content": "QUJD"}]}}),
            json!({"delta": {"type": "signature_delta", "signature": "QUJD"}}),
            json!({"content_block": {"type": "redacted_thinking", "data": "QUJD"}}),
            json!({"choices": [{"delta": {"tool_calls": [{"extra_content": {"google": {"thought_signature": "QUJD"}}}]}}]}),
        ] {
            assert_round_trip(format!("event: e\r\ndata: {event}\r\n\r\n"), AccountTag::tag_events);
        }
    }

    #[test]
    fn text_and_the_arguments_of_tools_stay_unchanged() {
        let call = json!({"content": [{"type": "tool_use", "input": {"signature": "f(x)", "encrypted_content": "x"}}]});
        assert_eq!(TAG.tag_body(&call.to_string().into()), call.to_string());
        let quoting = json!({"text": TAGGED, "output": json!({"signature": TAGGED}).to_string()}).to_string();
        assert_eq!(AccountTag::latest(quoting.as_bytes()), None);
        assert_eq!(AccountTag::remove_all(&quoting.into()), None);
    }

    #[test]
    fn the_latest_issuer_is_found_inside_a_tool_calls_id() {
        let mut id = "call_1".to_owned();
        ReasoningBundle { reasoning: Vec::new(), call_signature: Some(format!("by:gemini:{TAGGED}")) }
            .append_to_id(&mut id);
        let request = json!([{"signature": "ptlnAcct00000001x"}, {"id": id}]).to_string();
        assert_eq!(AccountTag::latest(request.as_bytes()), Some(TAG));
    }

    #[test]
    fn the_tag_of_an_account_never_changes() {
        assert_eq!(AccountTag::of("openai", "team-a"), AccountTag(0x70c7_9c0d));
    }

    proptest! {
        #[test]
        fn removing_tags_leaves_valid_json(value in r#"(ptlnAcct|cG9ydG9sYW46|c0ff|["\\: é]){0,12}"#) {
            let request = Bytes::from(json!({"signature": value, "text": value}).to_string());
            let edited = AccountTag::remove_all(&request);
            let mut edits = Edits::default();
            AccountTag::add_removals(&request.clone().into(), &mut edits);
            prop_assert_eq!(&edits.apply(&request), &edited);
            prop_assert_eq!(edited.is_some(), AccountTag::latest(&request).is_some());
            let read: serde_json::Value = serde_json::from_slice(&edited.unwrap_or(request)).unwrap();
            prop_assert_eq!(&read["text"], &value);
        }
    }
}
