//! Validates non-streaming 2xx responses and reads their usage. The bytes themselves pass through unchanged.

use base::Usage;

use super::error::{UpstreamError, upstream_error};
use super::fields::ResponseFields;
use crate::ResponseFindings;
use crate::priced_fields::parse_served_tier;
use crate::usage::UsageCounts;

/// A 2xx response holds no valid result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadResponseError {
    /// The body holds an error.
    Error(UpstreamError),
    /// The body is not JSON, or does not match the operation.
    Malformed,
    /// The result is missing or empty.
    Empty,
}

/// Validates a chat response and reads its usage.
///
/// # Errors
/// [`BadResponseError`] if the body is not a valid response. Empty text with a finish reason is valid.
pub fn check_chat(body: &[u8]) -> Result<Option<Usage>, BadResponseError> {
    examine_chat(body, &mut ResponseFindings::default())
}

/// As [`check_chat`], and sets `findings`.
pub(crate) fn examine_chat(
    body: &[u8],
    findings: &mut ResponseFindings,
) -> Result<Option<Usage>, BadResponseError> {
    let reply = read(body)?;
    if reply.choices.is_some() && reply.has_invalid_choices {
        return Err(BadResponseError::Malformed);
    }
    if reply.is_aborted {
        return Err(aborted());
    }
    if !reply.has_answer {
        return Err(BadResponseError::Empty);
    }
    findings.has_text = reply.has_text;
    let counts = UsageCounts::read(reply.usage.unwrap_or_default());
    let Some(usage) = counts.usage() else { return Ok(None) };
    findings.knows_counters = !counts.has_unknown;
    Ok(Some(with_service_tier(usage.to_billable(), reply.service_tier)))
}

/// Validates an embeddings response and reads its usage.
///
/// # Errors
/// [`BadResponseError`] if the body is not a valid response.
pub fn check_embeddings(body: &[u8]) -> Result<Option<Usage>, BadResponseError> {
    let reply = read(body)?;
    match reply.data {
        Some(data) if has_no_elements(data) => Err(BadResponseError::Empty),
        Some(data) if data.starts_with('[') => Ok(reply.usage.and_then(usage)),
        Some(_other_shape) => Err(BadResponseError::Malformed),
        None => Err(BadResponseError::Empty),
    }
}

fn read(body: &[u8]) -> Result<ResponseFields<'_>, BadResponseError> {
    let reply = ResponseFields::read(body).ok_or(BadResponseError::Malformed)?;
    if reply.is_error() {
        return Err(BadResponseError::Error(upstream_error(body).unwrap_or_default()));
    }
    Ok(reply)
}

/// The failure of a generation that an engine ended because it was paused or stopped.
pub(super) fn aborted() -> BadResponseError {
    let message = "the generation ended with the finish reason `abort`".to_owned();
    BadResponseError::Error(UpstreamError { message, ..UpstreamError::default() })
}

/// Whether the value is `[]`, however spaced.
pub(super) fn has_no_elements(raw: &str) -> bool {
    let inside = raw.strip_circumfix('[', ']');
    inside.is_some_and(|inside| inside.trim_ascii().is_empty())
}

/// Parses a `usage` object.
pub(super) fn usage(raw: &str) -> Option<Usage> {
    UsageCounts::read(raw).usage().map(|usage| usage.to_billable())
}

/// Returns `usage` with the tier named by the response's `service_tier`.
pub(super) fn with_service_tier(usage: Usage, service_tier: Option<&str>) -> Usage {
    let word = service_tier.and_then(|raw| raw.strip_circumfix('"', '"'));
    Usage { service_tier: word.and_then(parse_served_tier).or(usage.service_tier), ..usage }
}

#[cfg(test)]
mod tests {
    use base::Tokens;

    use super::*;

    fn tokens(input: u64, cached: u64, output: u64) -> Usage {
        Usage { cached_input: Tokens(cached), ..Usage::of_text(Tokens(input), Tokens(output)) }
    }

    fn usage_of(usage: &str) -> Option<Usage> {
        let body = format!(r#"{{"choices":[{{"message":{{"content":"hi"}}}}],"usage":{usage}}}"#);
        check_chat(body.as_bytes()).unwrap()
    }

    #[test]
    fn the_findings_spare_no_pass_that_would_find_more() {
        for (content, counter, has_text, knows_counters) in
            [("\"a\"", "0", true, true), ("\"\"", "{\"b\":7}", false, false), ("null", "\"7\"", false, true)]
        {
            let choice = format!(r#"{{"message":{{"content":{content}}},"finish_reason":"stop"}}"#);
            let body = format!(r#"{{"choices":[{choice}],"usage":{{"prompt_tokens":1,"new":{counter}}}}}"#);
            let mut findings = ResponseFindings::default();
            examine_chat(body.as_bytes(), &mut findings).unwrap();
            assert_eq!(findings, ResponseFindings { has_text, knows_counters }, "{body}");
        }
    }

    /// Case B090 and its valid counterpart.
    #[test]
    fn a_success_without_an_answer_is_none() {
        let bad = |body: &str| check_chat(body.as_bytes()).unwrap_err();
        assert_eq!(bad("<html>busy</html>"), BadResponseError::Malformed);
        assert_eq!(bad(r#"{"choices":[{"message":{"content":"h"#), BadResponseError::Malformed);
        assert_eq!(bad("[1]"), BadResponseError::Malformed);
        assert_eq!(bad(r#"{"choices":[]}"#), BadResponseError::Empty);
        assert_eq!(
            bad(r#"{"choices":[{"message":{"content":""},"finish_reason":null}]}"#),
            BadResponseError::Empty
        );
        assert_eq!(bad("{}"), BadResponseError::Empty);
        match bad(r#"{"error":{"message":"no key"}}"#) {
            BadResponseError::Error(error) => assert_eq!(error.message, "no key"),
            other => panic!("{other:?}"),
        }
        assert_eq!(check_embeddings(br#"{"data":[ ]}"#), Err(BadResponseError::Empty));
        for legal in [
            r#"{"error":null,"choices":[{"message":{"content":""},"finish_reason":"stop"}]}"#,
            r#"{"choices":[{"message":{"content":null,"tool_calls":[{"id":"c"}]},"finish_reason":null}]}"#,
        ] {
            assert_eq!(check_chat(legal.as_bytes()), Ok(None), "{legal}");
        }
    }

    #[test]
    fn usage_is_read_with_its_details() {
        let plain = r#"{"prompt_tokens":9,"completion_tokens":4,"total_tokens":13}"#;
        assert_eq!(usage_of(plain), Some(tokens(9, 0, 4)));
        let cached =
            r#"{"prompt_tokens":9,"completion_tokens":4,"prompt_tokens_details":{"cached_tokens":8}}"#;
        assert_eq!(usage_of(cached), Some(tokens(9, 8, 4)));
        let reasoning = r#"{"prompt_tokens":9,"completion_tokens":4,"total_tokens":50}"#;
        assert_eq!(usage_of(reasoning), Some(tokens(9, 0, 41)));
        let embeddings = br#"{"data":[{"embedding":[1]}],"usage":{"prompt_tokens":3,"total_tokens":3}}"#;
        assert_eq!(check_embeddings(embeddings), Ok(Some(tokens(3, 0, 0))));
    }

    #[test]
    fn kinds_of_tokens_are_parts_of_what_is_counted() {
        let all = r#"{"prompt_tokens":100,"completion_tokens":50,"total_tokens":150,
            "prompt_tokens_details":{"cached_tokens":60,"cache_write_tokens":20,"audio_tokens":7,"text_tokens":93},
            "completion_tokens_details":{"reasoning_tokens":30,"audio_tokens":5,"accepted_prediction_tokens":1}}"#;
        let expected = Usage {
            cached_input: Tokens(60),
            cache_write: Tokens(20),
            audio_input: Tokens(7),
            reasoning: Tokens(30),
            audio_output: Tokens(5),
            ..Usage::of_text(Tokens(100), Tokens(50))
        };
        assert_eq!(usage_of(all), Some(expected));
        let beside = r#"{"prompt_tokens":9,"completion_tokens":4,"total_tokens":50,
            "prompt_tokens_details":{"cached_tokens":99,"cache_creation_tokens":2,"audio_tokens":-1},
            "completion_tokens_details":{"reasoning_tokens":37}}"#;
        let expected = Usage {
            cached_input: Tokens(9),
            cache_write: Tokens(2),
            reasoning: Tokens(37),
            ..Usage::of_text(Tokens(9), Tokens(41))
        };
        assert_eq!(usage_of(beside), Some(expected), "no part exceeds its whole; reasoning was beside");
        let nothing = r#"{"prompt_tokens":9,"completion_tokens":4,"prompt_tokens_details":null,
            "completion_tokens_details":7}"#;
        assert_eq!(usage_of(nothing), Some(tokens(9, 0, 4)));
    }

    #[test]
    fn a_senseless_count_is_no_usage() {
        for count in
            ["-50", "1e308", "\"12\"", "1.5", "{}", "2147483647", "4294967295", "18446744073709551615"]
        {
            assert_eq!(
                usage_of(&format!(r#"{{"prompt_tokens":5,"completion_tokens":{count}}}"#)),
                None,
                "{count}"
            );
        }
        assert_eq!(usage_of("null"), None);
        let total = r#"{"prompt_tokens":5,"completion_tokens":1,"total_tokens":18446744073709551615}"#;
        assert_eq!(usage_of(total), Some(tokens(5, 0, 1)), "the counts that make sense hold");
    }
}
