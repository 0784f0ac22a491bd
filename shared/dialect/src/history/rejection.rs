//! Recognises the errors with which an upstream refuses state that it did not issue, or no longer has.
//!
//! An error may quote the request, so a client can provoke a match. That only repeats its own call.

/// Only the start of an error is matched.
const MAX_MATCHED_BYTES: usize = 4_096;

/// An error matches if it contains all phrases of one entry.
type Wordings = &'static [&'static [&'static str]];

/// Azure's wording for any id of another resource.
const OTHER_RESOURCE: &[&str] = &["created under a different", "resource"];

const REASONING: Wordings = &[
    // OpenAI and Azure
    &["invalid_encrypted_content"],
    &["encrypted content", "could not be"],
    &["item with id", "not found"],
    &["reasoning", "provided without its required"],
    OTHER_RESOURCE,
    // Claude, at Anthropic, Bedrock and Vertex
    &["invalid", "signature", "thinking"],
    &["invalid", "redacted_thinking"],
    &["thinking", "cannot be modified"],
    // Gemini and Vertex
    &["thought signature"],
    &["thought_signature"],
];

const PREVIOUS_RESPONSE: Wordings = &[
    &["previous_response_not_found"],
    &["response with id", "not found"],
    &["previous response", "zero data retention"],
    // A stored call cannot be given its missing output.
    &["no tool output found for"],
    OTHER_RESOURCE,
];

const CAP_NAMES: [&str; 6] = [
    "max_tokens",
    "max_completion_tokens",
    "max_output_tokens",
    "maxoutputtokens",
    "max_new_tokens",
    "maximum tokens",
];
const TOO_LARGE: [&str; 7] = [
    "too large",
    "exceed",
    "less than or equal",
    "must be <=",
    "cannot be greater",
    "valid range",
    "supported range",
];

/// The words before the limit on input and output together, and before the limit on the output alone.
const CONTEXT_LIMITS: [&str; 4] =
    ["context length", "context window", "max_model_len", "`max_new_tokens` must be <="];
const OUTPUT_LIMITS: [&str; 6] =
    ["at most", "less than or equal", "<=", "model limit of", "(inclusive) to", "[1,"];

/// An upstream's error for a refused request.
#[derive(Debug)]
pub struct RefusalText(String);

impl RefusalText {
    /// Takes the error's message and its body, which has the code and may wrap another provider's error.
    pub fn new(message: &str, body: &[u8]) -> Self {
        let start = |text: &[u8]| {
            String::from_utf8_lossy(text.get(..MAX_MATCHED_BYTES).unwrap_or(text)).to_lowercase()
        };
        Self(format!("{}\n{}", start(message.as_bytes()), start(body)))
    }

    /// Whether the upstream cannot verify or find earlier reasoning.
    pub fn rejects_reasoning(&self) -> bool {
        self.matches(REASONING)
    }

    /// Whether the account or the model may not give summaries of its reasoning.
    pub fn rejects_summary(&self) -> bool {
        self.matches(&[&["reasoning.summary"], &["reasoning summaries"]])
    }

    /// Whether the upstream does not have the response that `previous_response_id` names, or cannot continue it.
    pub fn lacks_previous_response(&self) -> bool {
        self.matches(PREVIOUS_RESPONSE)
    }

    /// Whether an unknown `field` may be the cause: the error names it, or no cause that is recognised here.
    pub fn may_concern(&self, field: &str) -> bool {
        let has_other_cause = self.rejects_reasoning()
            || self.rejects_summary()
            || self.lacks_previous_response()
            || self.context().is_some();
        self.0.contains(field) || !has_other_cause
    }

    /// Whether the upstream finds the output cap `cap` too large, alone or beside the input.
    pub fn rejects_cap(&self, cap: u64) -> bool {
        let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| self.0.contains(phrase));
        // Such an error finds the cap too small for another field.
        if has_any(&["min_tokens", "min_new_tokens", "budget"]) {
            return false;
        }
        let quotes_it = numbers(&self.0).any(|number| number == cap);
        (quotes_it && has_any(&["context", "max_model_len"])) || (has_any(&CAP_NAMES) && has_any(&TOO_LARGE))
    }

    /// The context that the error states.
    pub fn context(&self) -> Option<u64> {
        numbers(self.after(&CONTEXT_LIMITS)?).next()
    }

    /// A cap below the refused `cap` that fits by the error's figures. It leaves a token, because some limits are exclusive.
    pub fn fitting_cap(&self, cap: u64) -> Option<u64> {
        let room = if let Some(context) = self.context() {
            // vLLM stops counting at the first token that does not fit.
            let figures = numbers(self.after(&CONTEXT_LIMITS).filter(|text| !text.contains("at least"))?);
            // The largest other figure is the input, or its sum with the cap.
            let used = figures.filter(|figure| ![cap, context].contains(figure)).max()?;
            context.checked_sub(if used > context { used.checked_sub(cap)? } else { used })?
        } else {
            numbers(self.after(&OUTPUT_LIMITS)?).next()?
        };
        Some(room.saturating_sub(1).max(1)).filter(|lower| *lower < cap)
    }

    /// The rest of the message after one of the `phrases`.
    fn after(&self, phrases: &[&str]) -> Option<&str> {
        phrases.iter().find_map(|phrase| self.0.split_once(phrase))?.1.split(['"', '\n']).next()
    }

    fn matches(&self, wordings: Wordings) -> bool {
        wordings.iter().any(|phrases| phrases.iter().all(|phrase| self.0.contains(phrase)))
    }
}

fn numbers(text: &str) -> impl Iterator<Item = u64> {
    text.split(|letter: char| !letter.is_ascii_digit()).filter_map(|number| number.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_errors_figures_give_the_cap_that_fits() {
        for (message, cap) in [
            (
                "maximum context length is 8192 tokens. However, you requested 10096 tokens (6000 in the messages)",
                Some(2191),
            ),
            (
                "maximum context length is 8192 tokens and your request has 6000 input tokens (4096 > 8192 - 6000)",
                Some(2191),
            ),
            (
                "`max_new_tokens` must be <= 2048. Given: 48 `inputs` tokens and 4096 `max_new_tokens`",
                Some(1999),
            ),
            ("max_tokens is too large: 4096. This model supports at most 2048 completion tokens", Some(2047)),
            ("the supported range is from 1 (inclusive) to 2049 (exclusive)", Some(2048)),
            (
                "maximum context length is 8192 tokens, and your prompt contains at least 4097 input tokens",
                None,
            ),
            ("max_tokens=4096 cannot be greater than max_model_len=2048", None),
        ] {
            let body = format!(r#"{{"message":"{message}","code":400}}"#);
            assert_eq!(RefusalText::new("refused", body.as_bytes()).fitting_cap(4096), cap, "{message}");
        }
    }
}
