//! Writes the prefixes of a conversation for a hash, so that its next request can be recognized.
//!
//! Two prefixes are written alike only if they differ in nothing that a model reads. Clients move their cache marks with each
//! turn, and wrap a text in a list to carry one.

use std::ops::Range;

use json::IndexedJson;
use json::index::Value;

use super::chain::BILLING_LINE;
use crate::ClientApi;

/// Fields that may change from turn to turn. Their bytes belong to every remainder.
const CHANGING_FIELDS: [&str; 9] = [
    "max_tokens",
    "max_completion_tokens",
    "max_output_tokens",
    "metadata",
    "client_metadata",
    "stream",
    "stream_options",
    "temperature",
    "user",
];
/// Values below a turn's parts are written as they are.
const TURN_DEPTH: u8 = 3;

/// The part of a request that a prefix does not cover.
#[derive(Clone, Debug)]
pub struct Remainder {
    /// The position of the later turns.
    pub turns: Range<usize>,
    /// All bytes of the body that are not in the prefix.
    pub bytes: usize,
}

/// Receives a conversation.
pub trait PrefixSink {
    fn write(&mut self, bytes: &[u8]);

    /// Marks the end of a turn in the written prefix.
    fn end_turn(&mut self, remainder: Remainder);
}

/// Writes a chat request's settings, instructions and tools, and then each turn.
pub fn write_prefixes(api: ClientApi, json: &IndexedJson, sink: &mut dyn PrefixSink) {
    let turns_field = match api {
        ClientApi::Openai | ClientApi::Anthropic => "messages",
        ClientApi::Gemini => "contents",
        ClientApi::Responses => "input",
    };
    let Some((body, turns)) = json.root().zip(json.get(turns_field)) else { return };
    let mut bytes = json.body().len();
    for (key, value) in body.pairs() {
        if !key.is(turns_field) && !CHANGING_FIELDS.contains(&key.between_quotes()) {
            sink.write(key.bytes());
            bytes -= value.span().len() - write(value, TURN_DEPTH - 1, sink);
        }
    }
    for turn in turns.elements() {
        bytes -= turn.span().len() - write(turn, TURN_DEPTH, sink);
        sink.end_turn(Remainder { turns: turn.span().end..turns.span().end, bytes });
    }
}

/// Returns the number of bytes that it has left out.
fn write(value: Value<'_>, depth: u8, sink: &mut dyn PrefixSink) -> usize {
    let mut omitted = 0;
    if value.is_string() && value.between_quotes().as_bytes().starts_with(BILLING_LINE) {
        omitted = value.span().len();
    } else if depth == 0 || !(value.is_array() || value.is_object()) {
        sink.write(value.bytes());
    } else if let Some(text) = single_text(value) {
        return value.span().len() - text.span().len() + write(text, 0, sink);
    } else {
        sink.write(b"{");
        omitted += value.elements().map(|item| write(item, depth - 1, sink)).sum::<usize>();
        for (key, member) in value.pairs() {
            if key.is("cache_control") {
                omitted += member.span().len();
            } else {
                sink.write(key.bytes());
                omitted += write(member, depth - 1, sink);
            }
        }
        sink.write(b"}");
    }
    sink.write(b",");
    omitted
}

/// The text of a list that has one part with nothing else.
fn single_text(list: Value<'_>) -> Option<Value<'_>> {
    let mut parts = list.elements();
    let part = parts.next().filter(|_first| parts.next().is_none())?;
    let [kind, text] = part.fields(["type", "text"]).ok()?;
    let is_plain =
        part.pairs().all(|(key, _value)| matches!(key.between_quotes(), "type" | "text" | "cache_control"));
    text.filter(|text| is_plain && text.is_string() && kind.is_some_and(|kind| kind.is("text")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Written(Vec<u8>, Vec<(Vec<u8>, Remainder)>);

    impl PrefixSink for Written {
        fn write(&mut self, bytes: &[u8]) {
            self.0.extend(bytes);
        }

        fn end_turn(&mut self, remainder: Remainder) {
            self.1.push((self.0.clone(), remainder));
        }
    }

    fn prefixes(body: &[u8]) -> Vec<(Vec<u8>, Remainder)> {
        let mut written = Written::default();
        write_prefixes(ClientApi::Anthropic, &body.to_vec().into(), &mut written);
        written.1
    }

    const FIRST: &str = r#"{"max_tokens":1,"system":"s","messages":[{"role":"user","content":[{"type":"text","text":"a","cache_control":{}}]}]}"#;
    const NEXT: &str =
        r#"{"max_tokens":2,"system":"s","messages":[{"role":"user","content":"a"},{"content":"b"}]}"#;

    #[test]
    fn only_a_request_with_the_same_content_continues_a_conversation() {
        let continues = |body: &str| prefixes(body.as_bytes())[0].0 == prefixes(FIRST.as_bytes())[0].0;
        assert!(continues(NEXT));
        for (old, new) in [("\"s\"", "\"t\""), ("\"a\"", "\"c\""), ("user", "tool"), ("system", "ignored")] {
            assert!(!continues(&NEXT.replace(old, new)), "{new}");
        }
    }

    #[test]
    fn a_remainder_covers_the_later_turns_of_any_body() {
        fuzzing::check(&[FIRST, NEXT], |body| {
            assert!(
                prefixes(body)
                    .iter()
                    .all(|(_prefix, rest)| (rest.turns.len()..=body.len()).contains(&rest.bytes))
            );
        });
    }
}
