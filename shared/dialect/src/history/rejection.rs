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

/// An upstream's error for a refused request.
#[derive(Debug)]
pub struct RefusalText(String);

impl RefusalText {
    /// Takes the error's message and its body, which has the code and may wrap another provider's error.
    #[must_use]
    pub fn new(message: &str, body: &[u8]) -> Self {
        let start = |text: &[u8]| {
            String::from_utf8_lossy(text.get(..MAX_MATCHED_BYTES).unwrap_or(text)).to_lowercase()
        };
        Self(format!("{}\n{}", start(message.as_bytes()), start(body)))
    }

    /// Whether the upstream cannot verify or find earlier reasoning.
    #[must_use]
    pub fn rejects_reasoning(&self) -> bool {
        self.matches(REASONING)
    }

    /// Whether the account or the model may not give summaries of its reasoning.
    #[must_use]
    pub fn rejects_summary(&self) -> bool {
        self.matches(&[&["reasoning.summary"], &["reasoning summaries"]])
    }

    /// Whether the upstream does not have the response that `previous_response_id` names, or cannot continue it.
    #[must_use]
    pub fn lacks_previous_response(&self) -> bool {
        self.matches(PREVIOUS_RESPONSE)
    }

    /// Whether the upstream finds the output cap `cap` too large, alone or beside the input.
    #[must_use]
    pub fn rejects_cap(&self, cap: u64) -> bool {
        let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| self.0.contains(phrase));
        // Such an error finds the cap too small for another field.
        if has_any(&["min_tokens", "min_new_tokens", "budget"]) {
            return false;
        }
        let quotes_it =
            self.0.split(|letter: char| !letter.is_ascii_digit()).any(|number| number.parse() == Ok(cap));
        (quotes_it && has_any(&["context", "max_model_len"])) || (has_any(&CAP_NAMES) && has_any(&TOO_LARGE))
    }

    fn matches(&self, wordings: Wordings) -> bool {
        wordings.iter().any(|phrases| phrases.iter().all(|phrase| self.0.contains(phrase)))
    }
}
