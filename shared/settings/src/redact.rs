//! Removes likely secrets from error messages. A typing mistake can put a secret where a name or a number belongs, and
//! messages quote what they found.

const STARS: &str = "***";

/// Prefixes of well-known API keys and tokens.
const PREFIXES: [&str; 14] = [
    "sk-", "sk_", "pk-", "rk-", "gsk_", "xai-", "hf_", "pplx-", "nvapi-", "AIza", "AKIA", "ASIA", "ya29.",
    "eyJ",
];

/// A word with one of [`PREFIXES`] is a secret from this length on.
const MIN_PREFIXED_LEN: usize = 12;

/// A run of letters and digits looks random from this length on. Names have separators long before it.
const MIN_RANDOM_LEN: usize = 20;

/// Replaces every word that looks like a secret with asterisks. Digests after `sha256:` are kept.
pub fn redact(text: &str) -> String {
    redact_words(text, is_word_character)
}

/// Like [`redact`], for text that enters replicated state, where every build must get the same result. Words are ASCII,
/// because Unicode's classes of characters change with the compiler.
pub fn redact_stable(text: &str) -> String {
    redact_words(text, |c| c.is_ascii() && is_word_character(c))
}

fn redact_words(text: &str, is_word_character: fn(char) -> bool) -> String {
    let mut redacted = String::with_capacity(text.len());
    let mut is_digest = false;
    for piece in text.split_inclusive(|c| !is_word_character(c)) {
        let word = piece.trim_end_matches(|c| !is_word_character(c));
        let separator = piece.strip_prefix(word).unwrap_or_default();
        redacted.push_str(if looks_secret(word) && !is_digest { STARS } else { word });
        redacted.push_str(separator);
        is_digest = piece == "sha256:";
    }
    redacted
}

/// Redacts the name of an unknown field. If the colon was forgotten, the name includes the value, so everything after
/// the first word is masked.
pub(crate) fn redact_field(name: &str) -> String {
    let word = name.split(|c| !is_word_character(c) || c == '=').next().unwrap_or_default();
    let is_random = word.len() >= MIN_RANDOM_LEN && word.bytes().any(|byte| byte.is_ascii_digit());
    if is_random || looks_secret(word) {
        STARS.to_owned()
    } else if word.len() < name.len() {
        format!("{word} {STARS}")
    } else {
        word.to_owned()
    }
}

fn is_word_character(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '-' | '_' | '.' | '+' | '/' | '=')
}

fn looks_secret(word: &str) -> bool {
    let is_prefixed =
        |part: &str| part.len() >= MIN_PREFIXED_LEN && PREFIXES.iter().any(|prefix| part.starts_with(prefix));
    let is_random = |run: &str| {
        let digits = run.bytes().filter(u8::is_ascii_digit).count();
        run.len() >= MIN_RANDOM_LEN && (1..run.len()).contains(&digits)
    };
    word.split(['/', '=']).any(is_prefixed) || word.split(|c: char| !c.is_ascii_alphanumeric()).any(is_random)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_starred_and_names_stay() {
        for (text, redacted) in [
            (r#""sk-not-a-real-key" is not a dialect"#, r#""***" is not a dialect"#),
            ("no key 0123456789abcdef0123456789abcdef; add it", "no key ***; add it"),
            ("found key=hf_abcdefghijkl, and é", "found ***, and é"),
            ("id:aaaaaBBBBBccccc12345+e/f=", "id:***"),
        ] {
            assert_eq!(redact(text), redacted);
        }
        for text in [
            r#"no model "meta-llama/Llama-3.3-70B-Instruct-Turbo""#,
            "must be at most 18446744073709551615",
            "tiny@sha256:0123456789abcdef0123456789abcdef",
        ] {
            assert_eq!(redact(text), text);
        }
    }

    #[test]
    fn an_unknown_field_shows_no_value() {
        assert_eq!(redact_field("credential hunter2"), "credential ***");
        assert_eq!(redact_field("secret:hunter2"), "secret ***");
        assert_eq!(redact_field("123e4567-e89b-12d3-a456-426614174000"), "***");
        assert_eq!(redact_field("requests_per_minute_and_more"), "requests_per_minute_and_more");
    }

    /// A new rule must leave [`redact_stable`] as it is, or central nodes of two releases write different audit records.
    #[test]
    fn the_rules_of_stable_redaction_are_fixed() {
        let prefixes = "sk- sk_ pk- rk- gsk_ xai- hf_ pplx- nvapi- AIza AKIA ASIA ya29. eyJ";
        assert_eq!((PREFIXES.join(" ").as_str(), MIN_PREFIXED_LEN, MIN_RANDOM_LEN), (prefixes, 12, 20));
        assert_eq!(redact_stable("ésk-0123456789é a+b/c=d_e.sk-0123456789"), "é***é a+b/c=d_e.sk-0123456789");
    }
}
