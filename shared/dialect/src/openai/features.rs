//! Detects the features of a call that cost more than a plain response, and edits the body to disable them. Features
//! that cannot be removed without changing the call's meaning (a forced tool call, images, audio) are only reported.

use std::borrow::Cow;
use std::ops::Range;

use json::index::Value;
use serde::Deserialize;

use super::input_size::InputSize;
use super::scan::non_null;

/// The fields read here, in the order that [`detect`] expects.
pub(super) const FIELDS: [&str; 11] = [
    "tools",
    "tool_choice",
    "parallel_tool_calls",
    "functions",
    "function_call",
    "reasoning_effort",
    "thinking",
    "enable_thinking",
    "reasoning",
    "modalities",
    "audio",
];

/// Effort levels up to and including low.
const LOW_EFFORTS: [&str; 3] = ["none", "minimal", "low"];

/// The optional features that a call uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsedFeatures {
    /// Tools, or functions.
    pub tools: bool,
    /// A tool call is forced.
    pub needs_tool: bool,
    /// `web_search_options` of a chat completion.
    pub search: bool,
    /// More than one choice (`n`).
    pub choices: bool,
    /// More reasoning than low effort.
    pub reasoning: bool,
    /// Images.
    pub images: bool,
    /// Audio input or output.
    pub audio: bool,
}

/// The features to remove from a request body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DisabledFeatures {
    /// Tools, functions and the tool choice.
    pub tools: bool,
    /// All choices but one.
    pub choices: bool,
    /// Reasoning beyond low effort.
    pub reasoning: bool,
}

/// Byte ranges of the feature fields in the body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FeatureSpans {
    /// Values of the tool-related fields.
    tools: Vec<Range<usize>>,
    /// The value of `n`.
    choices: Option<Range<usize>>,
    /// Values that request reasoning, each with its replacement.
    reasoning: Vec<(Range<usize>, &'static str)>,
}

/// A replacement of a part of a body.
pub(super) type BodyEdit = (Range<usize>, Cow<'static, str>);

/// A request's `thinking` object, reduced to its type.
#[derive(Deserialize)]
struct ThinkingField<'a> {
    #[serde(borrow, default, rename = "type")]
    kind: Option<Cow<'a, str>>,
}

/// Returns the features that these fields use, and their spans.
pub(super) fn detect(
    fields: [Option<Value<'_>>; FIELDS.len()],
    n: Option<Value<'_>>,
    facts: &InputSize,
) -> (UsedFeatures, FeatureSpans) {
    let [tools, choice, parallel, functions, call, effort, thinking, enable, settings, modalities, audio] =
        fields;
    let has_many = non_null(n).is_some_and(|n| n.raw() != "1");
    let has_tools = non_null(tools).is_some() || non_null(functions).is_some();
    let with_tools = [tools, choice, parallel, functions, call].into_iter().flatten();
    let reasoning = [
        (effort.filter(|effort| is_beyond_low(*effort)), "\"low\""),
        (thinking.filter(|thinking| enables_thinking(*thinking)), "{\"type\":\"disabled\"}"),
        (enable.filter(|enable| enable.raw() == "true"), "false"),
        (settings.filter(|settings| reasons_beyond_low(*settings)), "{\"effort\":\"low\"}"),
    ];
    let reasoning =
        reasoning.into_iter().filter_map(|(value, replacement)| Some((value?.span(), replacement)));
    let spans = FeatureSpans {
        tools: if has_tools { with_tools.map(Value::span).collect() } else { Vec::new() },
        choices: n.filter(|_n| has_many).map(Value::span),
        reasoning: reasoning.collect(),
    };
    let uses = UsedFeatures {
        tools: has_tools,
        needs_tool: has_tools && [choice, call].into_iter().flatten().any(forces_tool_call),
        search: false,
        choices: has_many,
        reasoning: !spans.reasoning.is_empty(),
        images: facts.images > 0,
        audio: facts.audio.parts > 0
            || non_null(audio).is_some()
            || non_null(modalities).is_some_and(includes_audio),
    };
    (uses, spans)
}

impl FeatureSpans {
    /// Returns the edits of `body` that disable the features in `off`.
    pub(super) fn edits(&self, body: &[u8], off: DisabledFeatures) -> Vec<BodyEdit> {
        let mut edits = Vec::new();
        if off.tools {
            edits.extend(field_spans(body, &self.tools).into_iter().map(|member| (member, "".into())));
        }
        if off.choices {
            edits.extend(self.choices.clone().map(|value| (value, "1".into())));
        }
        if off.reasoning {
            edits.extend(
                self.reasoning.iter().map(|(value, replacement)| (value.clone(), (*replacement).into())),
            );
        }
        edits
    }
}

/// Whether the choice is `required` or names a tool.
fn forces_tool_call(choice: Value<'_>) -> bool {
    let named: Option<String> = serde_json::from_str(choice.raw()).ok();
    choice.is_object() || named.is_some_and(|word| word == "required")
}

fn is_beyond_low(effort: Value<'_>) -> bool {
    let word: Option<String> = serde_json::from_str(effort.raw()).ok();
    word.is_some_and(|word| !LOW_EFFORTS.contains(&word.as_str()))
}

fn enables_thinking(thinking: Value<'_>) -> bool {
    let parsed: Option<ThinkingField<'_>> = serde_json::from_str(thinking.raw()).ok();
    thinking.is_object() && parsed.is_none_or(|parsed| parsed.kind.as_deref() != Some("disabled"))
}

/// Whether `OpenRouter`'s `reasoning` object may ask for more than low effort.
fn reasons_beyond_low(settings: Value<'_>) -> bool {
    json::RawObject::parse(settings.bytes()).is_some_and(|fields| {
        fields.get("enabled").is_none_or(|enabled| enabled != b"false")
            && fields.string("effort").is_none_or(|effort| !LOW_EFFORTS.contains(&effort.as_str()))
    })
}

fn includes_audio(modalities: Value<'_>) -> bool {
    let words: Option<Vec<String>> = serde_json::from_str(modalities.raw()).ok();
    words.is_some_and(|words| words.iter().any(|word| word == "audio"))
}

/// Extends each top-level value's span to include its key and one comma, so that removing the spans leaves a valid
/// object. Relies on the body being a valid JSON object.
fn field_spans(body: &[u8], values: &[Range<usize>]) -> Vec<Range<usize>> {
    let mut values: Vec<_> = values.to_vec();
    values.sort_by_key(|value| value.start);
    let mut field_spans: Vec<Range<usize>> = Vec::new();
    for value in values {
        let start = key_start(body, value.start);
        let comma = next_non_space(body, value.end);
        let (end, is_last) = match body.get(comma) {
            Some(b',') => (next_non_space(body, comma + 1), false),
            _closing => (value.end, true),
        };
        match field_spans.last_mut() {
            Some(before) if before.end == start => before.end = end,
            Some(_) | None => field_spans.push(start..end),
        }
        if is_last && let Some(last) = field_spans.last_mut() {
            // The last field has no trailing comma, so the preceding one is removed.
            let before = previous_non_space(body, last.start);
            last.start = if body.get(before) == Some(&b',') { before } else { last.start };
        }
    }
    field_spans
}

/// Returns the offset of the key for the value at `value`. None of the keys of interest contains a quote.
fn key_start(body: &[u8], value: usize) -> usize {
    let colon = previous_non_space(body, value);
    let closing = previous_non_space(body, colon);
    let quote = body.get(..closing).and_then(|before| before.iter().rposition(|byte| *byte == b'"'));
    quote.unwrap_or(value)
}

/// Returns the offset of the last non-whitespace byte before `at`.
fn previous_non_space(body: &[u8], at: usize) -> usize {
    let before = body.get(..at).unwrap_or_default();
    before.iter().rposition(|byte| !byte.is_ascii_whitespace()).unwrap_or(at)
}

/// Returns the offset of the first non-whitespace byte at or after `at`.
fn next_non_space(body: &[u8], at: usize) -> usize {
    let rest = body.get(at..).unwrap_or_default();
    at + rest.iter().position(|byte| !byte.is_ascii_whitespace()).unwrap_or(rest.len())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::openai::{RequestPatch, scan_chat};

    const ALL: DisabledFeatures = DisabledFeatures { tools: true, choices: true, reasoning: true };

    fn body(fields: &str) -> Bytes {
        format!(r#"{{"model":"m","messages":[{{"role":"user","content":"hi"}}]{fields}}}"#).into()
    }

    fn uses(fields: &str) -> UsedFeatures {
        scan_chat(&body(fields).into()).unwrap().uses
    }

    fn without(text: &Bytes, off: DisabledFeatures) -> Bytes {
        scan_chat(&text.clone().into()).unwrap().patch(text, &RequestPatch { off, ..RequestPatch::default() })
    }

    #[test]
    fn what_a_call_uses_is_read() {
        assert_eq!(
            uses(r#","tools":null,"n":1,"reasoning_effort":"low","thinking":{"type":"disabled"}"#),
            UsedFeatures::default()
        );
        let tools = UsedFeatures { tools: true, ..UsedFeatures::default() };
        assert_eq!(uses(r#","tools":[],"tool_choice":"auto""#), tools);
        for choice in [
            r#""tool_choice":"required""#,
            r#""tool_choice":{"type":"function"}"#,
            r#""function_call":{"name":"f"}"#,
        ] {
            assert_eq!(
                uses(&format!(r#","functions":[{{}}],{choice}"#)),
                UsedFeatures { needs_tool: true, ..tools },
                "{choice}"
            );
        }
        for reasoning in
            [r#""reasoning_effort":"xhigh""#, r#""thinking":{"type":"enabled"}"#, r#""enable_thinking":true"#]
        {
            assert!(uses(&format!(",{reasoning}")).reasoning, "{reasoning}");
        }
        for audio in [r#""modalities":["text","audio"]"#, r#""audio":{"voice":"a"}"#] {
            assert_eq!(uses(&format!(",{audio}")), UsedFeatures { audio: true, ..UsedFeatures::default() });
        }
        let parts = r#"{"model":"m","n":3,"messages":[{"role":"user","content":[{"type":"image_url"},{"type":"input_audio"},{"type":"file"}]}]}"#;
        let media = UsedFeatures { images: true, audio: true, choices: true, ..UsedFeatures::default() };
        assert_eq!(scan_chat(&parts.into()).unwrap().uses, media);
    }

    #[test]
    fn what_is_off_is_left_out_and_every_other_byte_stays() {
        for (given, left) in [
            (r#", "tools" : [{"x":"}"}] , "z" : 1.50"#, r#", "z" : 1.50"#),
            (r#", "z":1 , "tools":[]"#, r#", "z":1 "#),
            (r#","tools":[],"tool_choice":"auto""#, ""),
            (r#","tools":[],"z":1,"parallel_tool_calls":true, "to\u006fl_choice":"none" "#, r#","z":1 "#),
            (r#","n":4,"reasoning_effort": "high","x":null"#, r#","n":1,"reasoning_effort": "low","x":null"#),
            (r#","thinking":{"type":"enabled","budget_tokens":9}"#, r#","thinking":{"type":"disabled"}"#),
            (r#","enable_thinking":true,"n":1"#, r#","enable_thinking":false,"n":1"#),
            (r#","tool_choice":"auto""#, r#","tool_choice":"auto""#),
        ] {
            let text = body(given);
            assert_eq!(without(&text, ALL), body(left), "{given}");
            assert_eq!(without(&text, DisabledFeatures::default()), text);
        }
    }

    #[test]
    fn a_feature_in_front_of_all_goes_and_a_cap_takes_its_place() {
        let text = Bytes::from_static(
            br#"{"tools":[1],"tool_choice":"auto","messages":[{"role":"user"}],"model":"m"}"#,
        );
        let ask = scan_chat(&text.clone().into()).unwrap();
        let patch = RequestPatch { off: ALL, cap: Some(base::Tokens(7)), ..RequestPatch::default() };
        assert_eq!(ask.patch(&text, &patch), r#"{"max_tokens":7,"messages":[{"role":"user"}],"model":"m"}"#);
    }

    proptest! {
        /// For any field order, the result is an object with the other values unchanged and no disabled feature.
        #[test]
        fn what_is_left_is_the_rest(order in Just(vec![0, 1, 2, 3, 4, 5, 6, 7]).prop_shuffle(), gap in "[ \n]{0,2}", cap in proptest::option::of(1_u64..9)) {
            let field_spans = [
                r#""model":"m""#, r#""messages":[{"role":"user","content":"\"tools\":1,"}]"#, r#""tools":[{"a":[1,2]}]"#,
                r#""tool_choice":"auto""#, r#""parallel_tool_calls":false"#, r#""n":3"#, r#""reasoning_effort":"high""#, r#""z":[",",1]"#,
            ];
            let text = order.iter().map(|at| field_spans[*at].replacen(':', &format!("{gap}:{gap}"), 1)).collect::<Vec<_>>();
            let text = Bytes::from(format!("{{{gap}{}{gap}}}", text.join(&format!("{gap},{gap}"))));
            let ask = scan_chat(&text.clone().into()).unwrap();
            let left = ask.patch(&text, &RequestPatch { off: ALL, cap: cap.map(base::Tokens), ..RequestPatch::default() });
            prop_assert_eq!(scan_chat(&left.clone().into()).unwrap().uses, UsedFeatures::default());
            let mut before: serde_json::Value = serde_json::from_slice(&text).unwrap();
            let object = before.as_object_mut().unwrap();
            for gone in ["tools", "tool_choice", "parallel_tool_calls"] {
                object.shift_remove(gone);
            }
            object.insert("n".to_owned(), 1.into());
            object.insert("reasoning_effort".to_owned(), "low".into());
            if let Some(cap) = cap {
                object.insert("max_tokens".to_owned(), cap.into());
            }
            prop_assert_eq!(serde_json::from_slice::<serde_json::Value>(&left).unwrap(), before);
        }
    }
}
