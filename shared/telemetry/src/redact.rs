//! Prepares external messages for operators: one line, truncated, with likely secrets removed. It errs towards removing
//! too much: any word with a long run of letters and digits is redacted.

/// An alphanumeric run of this length counts as a secret. Words and names are shorter; an 80-bit key in base 32 is this
/// long.
const MIN_SECRET_RUN: usize = 16;

const REDACTED: &str = "[redacted]";

/// Redacts `text` and truncates it to `max_chars` characters.
pub fn redact(text: &str, max_chars: usize) -> String {
    let mut out = String::new();
    let mut after_bearer = false;
    // Bound the work. Text beyond this is never shown.
    let start: String = text.chars().take(max_chars.saturating_mul(4)).collect();
    for word in start.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty()) {
        if !out.is_empty() {
            out.push(' ');
        }
        let secret = after_bearer || is_secret(word);
        out.push_str(if secret { REDACTED } else { word });
        after_bearer = word.to_ascii_lowercase().ends_with("bearer");
    }
    match out.char_indices().nth(max_chars) {
        Some((end, _cut)) => format!("{}…", out.get(..end).unwrap_or_default().trim_end()),
        None => out,
    }
}

fn is_secret(word: &str) -> bool {
    let lower = word.to_ascii_lowercase();
    lower.contains("sk-")
        || lower.split(|c: char| !c.is_ascii_alphanumeric()).any(|run| run.len() >= MIN_SECRET_RUN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_pass_and_what_looks_like_a_key_does_not() {
        assert_eq!(redact("kaboom in\n layer 7", 300), "kaboom in layer 7");
        for secret in [
            "sk-abc",
            "Incorrect key 'sk-proj-1234'.",
            "api_key=AIzaSyA1234567890abcdef",
            "Authorization: Bearer short1",
            "key 0123456789abcdef0123456789abcdef is unknown",
        ] {
            let shown = redact(secret, 300);
            assert!(shown.contains(REDACTED), "{shown}");
            for part in ["sk-", "1234", "short1"] {
                assert!(!shown.contains(part), "{shown}");
            }
        }
    }

    #[test]
    fn a_long_text_is_cut_between_characters() {
        let shown = redact(&"ü ".repeat(1_000), 300);
        assert!(shown.ends_with('…') && shown.chars().count() <= 301, "{shown}");
    }
}
