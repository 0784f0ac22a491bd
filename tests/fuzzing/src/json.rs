//! JSON texts for the tests of several readers.

use proptest::prelude::*;
use serde::de::IgnoredAny;
use serde_json::json;

const LINE: &str = "a \"quoted\" café\\path,\r\n\t漢字 😀 \u{1} and: {more} ";

/// Pieces of strings, of which the last seven are invalid.
const STRING_PIECES: [&str; 24] = [
    "a",
    "b",
    "type",
    "a longer run of plain text",
    " ",
    "é",
    "😀",
    "\u{7f}",
    "{:",
    r"\u0061",
    r"\n",
    r"\\",
    r#"\""#,
    r"\/\b\f\r\t",
    r"\u0000",
    r"\u00E9",
    r"\ud83d\uDE00",
    r"\ud83d",
    r"\ude00",
    r"\u+061",
    r"\x",
    "\\",
    "\n",
    "\"",
];

/// JSON texts with whitespace, escapes and repeated names. Some are invalid.
pub fn texts() -> impl Strategy<Value = String> {
    let piece = prop_oneof![60 => 0..17_usize, 1 => 17..24_usize]
        .prop_map(|index| STRING_PIECES.get(index).copied().unwrap_or_default());
    let string = prop::collection::vec(piece, 0..4).prop_map(|pieces| format!("\"{}\"", pieces.concat()));
    let number = r"-?(0|[1-9][0-9]{0,20})(\.[0-9]{1,20})?([eE][+-]?[0-9]{1,2})?";
    let leaf =
        prop_oneof![8 => string.clone(), 8 => number, 4 => "null|true|false", 1 => "[-+01.eEnul]{0,4}"];
    let value = leaf.prop_recursive(4, 24, 6, move |inner| {
        let spaced = ("[ \t\r\n]?", inner, " ?").prop_map(|(before, value, after)| before + &value + &after);
        let member = (string.clone(), spaced.clone()).prop_map(|(name, value)| format!("{name} :{value}"));
        prop_oneof![
            prop::collection::vec(spaced, 0..7).prop_map(|items| format!("[{}]", items.join(","))),
            prop::collection::vec(member, 0..7).prop_map(|members| format!("{{{}}}", members.join(", "))),
        ]
    });
    (value, prop::option::weighted(0.3, (any::<prop::sample::Index>(), r#"[\[\]{},:" ]?"#))).prop_map(
        |(text, damage)| {
            let mut letters: Vec<_> = text.chars().collect();
            if let Some((at, replacement)) = damage.filter(|_damage| !letters.is_empty()) {
                let at = at.index(letters.len());
                letters.splice(at..=at, replacement.chars());
            }
            String::from_iter(letters)
        },
    )
}

/// Requests that consist mostly of long strings.
pub fn long_requests() -> Vec<String> {
    let text = LINE.repeat(14);
    let data = "UklGRiQA".repeat(100);
    let call = json!({"id": "c", "function": {"name": "f", "arguments": json!({"text": text}).to_string()}});
    let parts = json!([
        {"type": "text", "text": text, "cache_control": {"ttl": "1h"}},
        {"type": "image_url", "image_url": {"url": format!("data:image/png;base64,{data}")}},
        {"type": "input_audio", "input_audio": {"data": data}},
        {"type": "file", "file": {"file_data": data}},
    ]);
    let agent = json!({
        "messages": [{"role": "assistant", "tool_calls": [call]}, {"role": "tool", "content": text}],
        "n": 2, "stream": true, "stream_options": {"other": 1},
        "tools": [{"type": "function", "function": {"description": text}}],
        "max_tokens": 900, "reasoning_effort": "high", "model": "m",
    });
    let media = json!({"model": "m", "messages": [{"role": "user", "content": parts}], "stream": true, "max_tokens": 9});
    let gemini = json!({"contents": [{"parts": [{"text": text}]}], "generationConfig": {"topK": 1}});
    let escaped = r"\ud83d\ude00\u00e9\/".repeat(50);
    let escaped =
        format!(r#" {{"messages":[{{"content" : "{escaped}"}}],"model":"m","stream_options":null}}"#);
    vec![agent.to_string(), format!("{media:#}"), gemini.to_string(), escaped]
}

/// The one value in `json` without the whitespace around it, if `serde_json` can skip it.
pub fn valid_text(json: &[u8]) -> Option<&str> {
    let text = str::from_utf8(json).ok()?;
    serde_json::from_str::<IgnoredAny>(text).is_ok().then(|| text.trim_ascii())
}
