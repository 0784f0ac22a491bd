//! Finds the meaning of an upstream's error from the operator's patterns and the built-in ones.
//!
//! A message may quote the request, so a client can make it contain any words. Words that would take a key or a server
//! from other clients therefore count only if the request does not contain them.

use base::Code;
use wire::catalog::errors::{ErrorMeaning, ErrorPatterns};

use super::UpstreamError;
use super::known::KNOWN;

/// Patterns are matched against this many characters of a message.
const MAX_MATCHED_CHARS: usize = 4_096;

impl UpstreamError {
    /// The code that the built-in patterns give the error, if it is more specific than an HTTP status.
    pub fn error_code(&self) -> Option<Code> {
        self.meaning(self.status.unwrap_or(500), &ErrorPatterns::default(), None).map(ErrorMeaning::code)
    }

    /// The meaning of the error that came with `status`. `request` is the body and the header values that were sent, if
    /// they are still known.
    pub fn meaning(
        &self,
        status: u16,
        patterns: &ErrorPatterns,
        request: Option<&[&[u8]]>,
    ) -> Option<ErrorMeaning> {
        let message = self.message.chars().take(MAX_MATCHED_CHARS).collect::<String>().to_lowercase();
        let is_named = |code: &str| self.code == code || self.kind == code;
        let says = |phrases: &[&str], means| {
            phrases.iter().all(|phrase| message.contains(phrase)) && is_own_wording(phrases, means, request)
        };
        let configured = patterns.0.iter().find(|pattern| {
            let phrases: Vec<_> = pattern.message.iter().map(|phrase| phrase.to_lowercase()).collect();
            pattern.status.is_none_or(|wanted| wanted == status)
                && pattern.code.as_deref().is_none_or(is_named)
                && says(&phrases.iter().map(String::as_str).collect::<Vec<_>>(), pattern.means)
        });
        configured.map(|pattern| pattern.means).or_else(|| {
            let known = KNOWN.iter().find(|known| {
                known.statuses.contains(&status)
                    && (known.codes.is_empty() || known.codes.iter().copied().any(is_named))
                    && (known.messages.is_empty()
                        || known.messages.iter().any(|phrases| says(phrases, known.means)))
            });
            known.map(|known| known.means)
        })
    }
}

/// Whether `phrases` can be trusted to be the upstream's own words rather than a quotation of `request`.
fn is_own_wording(phrases: &[&str], means: ErrorMeaning, request: Option<&[&[u8]]>) -> bool {
    let Some(longest) = phrases.iter().max_by_key(|phrase| phrase.len()) else { return true };
    let is_absent = |parts: &[&[u8]]| {
        let phrase = letters(longest);
        !parts.iter().any(|part| letters(&String::from_utf8_lossy(part)).contains(&phrase))
    };
    match means {
        // These affect only the request itself.
        ErrorMeaning::InvalidRequest
        | ErrorMeaning::ContextTooLong
        | ErrorMeaning::ContentFiltered
        | ErrorMeaning::BodyTooLarge
        | ErrorMeaning::Forbidden
        | ErrorMeaning::NotFound
        | ErrorMeaning::ModelMissing => true,
        ErrorMeaning::RateLimited | ErrorMeaning::QuotaExhausted | ErrorMeaning::KeyRejected => {
            request.is_some_and(is_absent)
        }
        // A probe soon returns a server that was ejected by mistake.
        ErrorMeaning::Overloaded
        | ErrorMeaning::GpuOom
        | ErrorMeaning::BrokenReplica
        | ErrorMeaning::Timeout
        | ErrorMeaning::Failed => request.is_none_or(is_absent),
    }
}

/// The letters and digits of `text` in lower case, with JSON's escapes decoded. A quotation may differ from its source
/// in all else.
fn letters(text: &str) -> String {
    let mut chars = text.chars();
    let mut letters = String::new();
    while let Some(next) = chars.next() {
        let decoded = match next {
            '\\' if chars.next() == Some('u') => {
                let digits = chars.by_ref().take(4).filter_map(|digit| digit.to_digit(16));
                char::from_u32(digits.fold(0, |code, digit| code * 16 + digit))
            }
            plain => Some(plain),
        };
        letters.extend(decoded.filter(|one| one.is_alphanumeric()).into_iter().flat_map(char::to_lowercase));
    }
    letters
}

#[cfg(test)]
mod tests {
    use ErrorMeaning::*;
    use wire::catalog::errors::ErrorPattern;

    use super::*;

    fn error(code: &str, message: &str) -> UpstreamError {
        UpstreamError { message: message.to_owned(), code: code.to_owned(), ..UpstreamError::default() }
    }

    fn built_in(status: u16, code: &str, message: &str, request: &str) -> Option<ErrorMeaning> {
        error(code, message).meaning(status, &ErrorPatterns::default(), Some(&[request.as_bytes()]))
    }

    #[test]
    fn the_request_the_server_and_the_account_are_told_apart() {
        let tgi = "Input validation error: `inputs` tokens + `max_new_tokens` must be <= 2048. Given: 3000";
        for (status, code, message, means) in [
            (413, "rate_limit_exceeded", "Limit 6000, Requested 9000", Some(BodyTooLarge)),
            (429, "rate_limit_exceeded", "Request too large for gpt-4o", Some(BodyTooLarge)),
            (429, "rate_limit_exceeded", "Rate limit reached", Some(RateLimited)),
            (429, "insufficient_quota", "", Some(QuotaExhausted)),
            (429, "", "Too many tokens, please wait", None),
            (429, "1113", "Insufficient balance or no resource package.", Some(QuotaExhausted)),
            (429, "1311", "Your plan does not yet include access to glm-5", Some(Forbidden)),
            (429, "1302", "Rate limit reached for requests", None),
            (400, "1261", "Prompt 超长", Some(ContextTooLong)),
            (400, "1211", "Unknown Model", Some(ModelMissing)),
            (400, "1301", "", Some(ContentFiltered)),
            (500, "1261", "", None),
            (400, "3051", "too large for model with 32768 maximum context length", Some(ContextTooLong)),
            (400, "", "Current length is 9000 while limit is 8192", Some(ContextTooLong)),
            (400, "", "tokens to keep is greater than the context length", Some(ContextTooLong)),
            (401, "", "Missing scopes: api.responses.write.", Some(Forbidden)),
            (401, "PermissionDenied", "The principal `p` lacks the required data action", Some(Forbidden)),
            (402, "402", "Prompt tokens limit exceeded: 36163 > 29652.", Some(Forbidden)),
            (400, "", "You have reached your specified API usage limits.", Some(QuotaExhausted)),
            (400, "FAILED_PRECONDITION", "User location is not supported", Some(KeyRejected)),
            (400, "FAILED_PRECONDITION", "The File x is not in an ACTIVE state", Some(InvalidRequest)),
            (400, "FAILED_PRECONDITION", "Precondition check failed.", Some(Forbidden)),
            (402, "402", "This request requires more credits, or fewer max_tokens.", Some(Forbidden)),
            (403, "403", "x requires moderation. Your input was flagged", Some(ContentFiltered)),
            (403, "", "The security token included in the request is invalid.", Some(KeyRejected)),
            (404, "not_found_error", "File not found: file_1", Some(NotFound)),
            (404, "not_found_error", "model: m", Some(ModelMissing)),
            (422, "", tgi, Some(ContextTooLong)),
            (422, "", "Input validation error: `top_p` must be <= 1.0", None),
            (500, "", "inference server failed to allocate memory", Some(GpuOom)),
            (500, "", "CUDA error: out of memory", Some(GpuOom)),
            (500, "", "cuda error: device-side assert", Some(BrokenReplica)),
        ] {
            assert_eq!(built_in(status, code, message, "{}"), means, "{message}");
        }
    }

    #[test]
    fn a_400_about_the_key_the_account_or_the_model_is_no_invalid_request() {
        for (code, message, means) in [
            ("", "API key not valid. Please pass a valid API key.", KeyRejected),
            ("", "API key expired. Please renew the API key.", KeyRejected),
            ("organization_restricted", "", KeyRejected),
            ("Arrearage", "", QuotaExhausted),
            ("", "Operation not allowed", Forbidden),
            ("", "Access to Anthropic models is not allowed from unsupported countries", Forbidden),
            ("", "Your request exceeds the service quota for your account.", RateLimited),
            ("model_decommissioned", "", ModelMissing),
            ("invalid_model", "Invalid model: m", ModelMissing),
            ("", "The provided model identifier is invalid.", ModelMissing),
            ("", "Model Not Exist", ModelMissing),
            ("", "Your request exceeded model token limit: 262144", ContextTooLong),
        ] {
            assert_eq!(built_in(400, code, message, "{}"), Some(means), "{code} {message}");
        }
    }

    #[test]
    fn words_that_the_request_contains_blame_nobody_else() {
        let quoting = "unknown role: credit balance is too low";
        assert_eq!(built_in(400, "", quoting, "{}"), Some(QuotaExhausted));
        for request in [
            r#"{"role":"Credit balance is too LOW"}"#,
            r#"{"role":"\u0063redit\nbalance is too low"}"#,
            r#"{"stop":["credit balance","is too low"]}"#,
        ] {
            assert_eq!(built_in(400, "", quoting, request), None, "{request}");
        }
        assert_eq!(error("", quoting).meaning(400, &ErrorPatterns::default(), None), None);
        assert_eq!(built_in(500, "", "bad input: CUDA error", "CUDA error"), None);
        assert_eq!(built_in(400, "", "prompt is too long", "prompt is too long"), Some(ContextTooLong));
        assert_eq!(built_in(400, "invalid_api_key", "", "invalid_api_key"), Some(KeyRejected));
    }

    #[test]
    fn an_operators_pattern_comes_first_and_needs_all_its_conditions() {
        let message = vec!["Arena".to_owned(), "full".to_owned()];
        let patterns = ErrorPatterns(vec![
            ErrorPattern { status: Some(500), code: Some("17".to_owned()), message, means: GpuOom },
            ErrorPattern { status: Some(418), code: None, message: Vec::new(), means: KeyRejected },
        ]);
        let means = |status, code, message| error(code, message).meaning(status, &patterns, Some(&[]));
        assert_eq!(means(500, "17", "cuda error: the arena is FULL"), Some(GpuOom));
        assert_eq!(means(500, "18", "cuda error: the arena is full"), Some(BrokenReplica));
        assert_eq!((means(502, "17", "arena full"), means(500, "17", "arena")), (None, None));
        assert_eq!(means(418, "", ""), Some(KeyRejected));
    }
}
