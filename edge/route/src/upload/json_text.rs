//! Accepts two spellings that clients' tools write and strict parsers reject: a byte-order mark before a JSON body, and
//! whole numbers such as `600.0` or `6e2` in integer fields. Every other byte of the body is preserved.

use bytes::Bytes;
use json::index::{JsonKind, Value};
use json::{Edits, IndexedJson};

pub const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// The integer fields of all client APIs.
const INTEGER_FIELDS: [&str; 24] = [
    "max_tokens",
    "max_completion_tokens",
    "max_output_tokens",
    "maxOutputTokens",
    "max_tokens_per_doc",
    "max_tool_calls",
    "budget_tokens",
    "thinking_budget",
    "thinkingBudget",
    "n",
    "best_of",
    "candidate_count",
    "candidateCount",
    "seed",
    "top_k",
    "topK",
    "top_n",
    "logprobs",
    "top_logprobs",
    "dimensions",
    "output_dimensionality",
    "outputDimensionality",
    "output_compression",
    "partial_images",
];

/// The fields that hold further settings. Messages, tools and schemas are the client's data, and are never entered.
const SETTINGS_FIELDS: [&str; 7] = [
    "generationConfig",
    "generation_config",
    "thinkingConfig",
    "thinking_config",
    "thinking",
    "reasoning",
    "requests",
];

/// Maximum nesting of settings, as in `generationConfig.thinkingConfig`.
const MAX_DEPTH: usize = 2;

/// Maximum length of a number before and after it is rewritten, in bytes.
const MAX_NUMBER_BYTES: usize = 40;

pub fn without_mark(body: Bytes) -> Bytes {
    if body.starts_with(BYTE_ORDER_MARK) { body.slice(BYTE_ORDER_MARK.len()..) } else { body }
}

/// A copy of the body with whole numbers written as integers; `None` if it needs no change or is not a JSON object.
pub fn with_integers(json: &IndexedJson) -> Option<Bytes> {
    json.check_shape(json::shape::ShapeCheck::Size).ok()?;
    let mut edits = Edits::default();
    find_edits(json.root()?, 0, &mut edits);
    edits.apply(json.body())
}

fn find_edits(object: Value<'_>, depth: usize, edits: &mut Edits) {
    for (name, value) in object.members() {
        if value.kind() == JsonKind::Number {
            if value.raw().contains(['.', 'e', 'E'])
                && INTEGER_FIELDS.contains(&&*name)
                && let Some(digits) = integer(value.raw())
            {
                edits.replace(value.span(), &digits);
            }
        } else if depth < MAX_DEPTH && SETTINGS_FIELDS.contains(&&*name) {
            value.elements().chain([value]).for_each(|settings| find_edits(settings, depth + 1, edits));
        }
    }
}

fn integer(number: &str) -> Option<String> {
    let digits = (number.len() <= MAX_NUMBER_BYTES).then(|| settings::decimal::normalize(number))??;
    (digits != number && digits.len() <= MAX_NUMBER_BYTES && !digits.contains('.')).then_some(digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers_become_integers_in_settings_and_nowhere_else() {
        for (written, expected) in [
            (
                r#"{"n": 2.0, "top_p": 1.0, "max_tokens" : 6e2}"#,
                r#"{"n": 2, "top_p": 1.0, "max_tokens" : 600}"#,
            ),
            (r#"{"tools":[{"n":1.0}],"seed":-7.00}"#, r#"{"tools":[{"n":1.0}],"seed":-7}"#),
            (r#"{"thinking":{"budget_tokens":1.024E+3}}"#, r#"{"thinking":{"budget_tokens":1024}}"#),
            (
                r#"{"generationConfig":{"maxOutputTokens":9.0,"thinkingConfig":{"thinkingBudget":0.0}}}"#,
                r#"{"generationConfig":{"maxOutputTokens":9,"thinkingConfig":{"thinkingBudget":0}}}"#,
            ),
            (
                r#"{"requests":[{"outputDimensionality":8.0}]}"#,
                r#"{"requests":[{"outputDimensionality":8}]}"#,
            ),
        ] {
            assert_eq!(with_integers(&written.into()).unwrap(), expected);
        }
        for unchanged in [
            r#"{"max_tokens":600,"temperature":1.0}"#,
            r#"{"max_tokens":600.5}"#,
            r#"{"max_tokens":600.00000000000000000001}"#,
            r#"{"max_tokens":1e300}"#,
            r#"{"metadata":{"n":1.0},"input":"\"n\": 1.0"}"#,
            r#"{"max_tokens":600.0"#,
        ] {
            assert_eq!(with_integers(&unchanged.into()), None, "{unchanged}");
        }
    }

    #[test]
    fn a_long_body_keeps_its_text_when_a_number_is_rewritten() {
        let body = |cap: &str| format!(r#"{{"input":"{}","max_tokens":{cap}}}"#, "x".repeat(9_000));
        let rewritten = |cap: &str| with_integers(&body(cap).into());
        assert_eq!((rewritten("6e2"), rewritten("600")), (Some(body("600").into()), None));
    }

    #[test]
    fn a_mutated_body_is_left_alone_or_rewritten_once_as_json() {
        let samples = [
            r#"{"n": 2.0, "top_p": 1.0, "max_tokens" : 6e2, "input": "\"n\": 1.0"}"#,
            r#"{"seed":-7.00,"requests":[{"outputDimensionality":8.0}],"thinking":{"budget_tokens":1.024E+3}}"#,
        ];
        fuzzing::check(&samples, |body| {
            let Some(rewritten) = with_integers(&body.to_vec().into()) else { return };
            fuzzing::json::valid_text(&rewritten).unwrap();
            assert!(
                rewritten.len() <= body.len() + MAX_NUMBER_BYTES * memchr::memchr_iter(b':', body).count()
            );
            assert_eq!(with_integers(&rewritten.into()), None);
        });
    }
}
