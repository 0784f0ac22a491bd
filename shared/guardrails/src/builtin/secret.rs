//! Detects API keys and tokens by their issuers' prefixes, and private keys in PEM. Entropy alone is not used, since
//! hashes and ids have as much.

use super::Definition;
use crate::limits::MAX_MATCH_BYTES;
use crate::matcher::ends_with_escape;

/// `may_follow` refuses every character that these patterns repeat without bound. No attempt therefore begins inside
/// such a run, and few attempts read the same byte.
const TOKENS: [&str; 27] = [
    // OpenAI, Anthropic, OpenRouter, DeepSeek, LiteLLM and Portolan's API keys.
    r"sk-[\w-]{20,}",
    r"portolan-(?:admin|join|replica)-[0-9a-f]{32,}",
    // Hugging Face, Groq, xAI, Perplexity, NVIDIA and Replicate.
    r"hf_[[:alnum:]]{34,}",
    r"gsk_[[:alnum:]]{48,}",
    r"xai-[[:alnum:]]{48,}",
    r"pplx-[[:alnum:]]{40,}",
    r"nvapi-[\w-]{48,}",
    r"r8_[[:alnum:]]{37,}",
    // AWS.
    r"(?:AKIA|ASIA)[0-9A-Z]{16}\b",
    // Google.
    r"AIza[\w-]{35,}",
    r"ya29\.(?:c\.)?[\w-]{32,}",
    r"GOCSPX-[\w-]{28,}",
    // GitHub, GitLab, npm and PyPI.
    r"gh[oprsu]_[[:alnum:]]{36,}",
    r"github_pat_\w{40,}",
    r"glpat-[\w-]{20,}",
    r"npm_[[:alnum:]]{36,}",
    r"pypi-AgE[\w-]{48,}",
    // Slack.
    r"x(?:ox[abeprs]|app)-\d[[:alnum:]-]{24,}",
    r"hooks\.slack\.com/services/T[0-9A-Z]{8,12}/B[0-9A-Z]{8,12}/[[:alnum:]]{24,}",
    // Stripe, and the signing secrets of Standard Webhooks.
    r"[rs]k_(?:live|test)_[[:alnum:]]{20,}",
    r"whsec_[[:alnum:]][[:alnum:]/+]{23,127}={0,2}",
    // SendGrid, Vault, DigitalOcean, Shopify and age.
    r"SG\.[\w-]{22}\.[\w-]{43,}",
    r"hv[bs]\.[\w-]{24,}",
    r"do[opr]_v1_[0-9a-f]{64}",
    r"shp(?:at|ca|pa|ss)_[[:xdigit:]]{32}",
    r"AGE-SECRET-KEY-1[0-9A-Z]{58}",
    // A signed JWT.
    r"eyJ[\w-]{8,}\.eyJ[\w-]{8,}\.[\w-]{16,}",
];

/// Keys of AWS and Azure that have no prefix: the names that they are assigned to, and their forms.
const NAMED_KEYS: [(&str, &str); 3] = [
    (
        "aws_secret_access_key|AWS_SECRET_ACCESS_KEY|secret_access_key|SECRET_ACCESS_KEY|SecretAccessKey|secretAccessKey",
        "[[:alnum:]/+]{40}",
    ),
    ("aws_session_token|AWS_SESSION_TOKEN|SessionToken|sessionToken", "[[:alnum:]/+]{100,}={0,2}"),
    ("AccountKey|SharedAccessKey", "[[:alnum:]/+]{42,}={1,2}"),
];

/// A password in a URL. Its match begins after the scheme, so any byte may precede [`URL_START`].
const URL_PASSWORD: &str = r"://[\w.~%+-]*:[\w.~%!$&*+=^#-]{4,}@";
pub(super) const URL_START: u8 = b':';

/// A token whose last `TAIL_BYTES` have fewer than `MIN_DISTINCT_BYTES` values is not a secret, but a sample such as `sk-xxxx…`.
/// Random hexadecimal digits fail this test about four times in ten million.
const TAIL_BYTES: usize = 16;
const MIN_DISTINCT_BYTES: u32 = 5;

/// After `sk-`, a key in one case has a run of this many letters and digits, and a hyphenated name does not.
const MIN_RUN_BYTES: usize = 20;

pub(super) const DEFINITION: Definition =
    Definition { pattern, max_bytes: MAX_MATCH_BYTES, may_follow, validate, context_len };

fn pattern() -> String {
    let named = NAMED_KEYS.map(|(names, key)| format!(r#"(?:{names})[ "'\\]{{0,3}}[=:][ "'\\]{{0,3}}{key}"#));
    format!("{}|{}|{URL_PASSWORD}|{}", TOKENS.join("|"), named.join("|"), private_key_pattern())
}

/// A header alone is common in source code and is not a match. The footer is optional, since a key may be cut off.
fn private_key_pattern() -> String {
    let label = "(?:[0-9A-Z]{2,9} )?PRIVATE KEY(?: BLOCK)?-----";
    // Between lines there may be escaped line breaks, quotes, line numbers, or the marks of a diff.
    let separator = r"(?:[^[:alnum:]/+=\-]|\\[nrt]|\n-)+";
    let gap = format!("{separator}(?:[0-9/+]{{1,7}}{separator})*");
    let field_value = r"(?:-?[ -,.-\[\]-~])+(?:[\n\r]|\\[nr])";
    let fields = format!(r"(?:(?:{gap})?(?:Proc-Type|DEK-Info|Version|Comment): {field_value})*");
    let base64 = "[[:alnum:]/+=]";
    let line = format!("{base64}{{16,}}");
    let footer = format!("(?:{gap}{base64}{{1,15}}){{0,2}}(?:{gap})?-----END {label}");
    format!("-----BEGIN {label}{fields}(?:{gap})?{line}(?:{gap}{line})*(?:{footer})?")
}

/// A hyphen or underscore may come before a token only where it begins a word, as in a diff or in Markdown.
fn may_follow(before: &[u8]) -> bool {
    let is_token_byte = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    match before {
        [.., earlier, b'-' | b'_'] => !is_token_byte(earlier),
        [.., last] => !last.is_ascii_alphanumeric() || ends_with_escape(before),
        [] => true,
    }
}

fn context_len(text: &str) -> usize {
    let is_named =
        NAMED_KEYS.iter().flat_map(|(names, _key)| names.split('|')).any(|name| text.starts_with(name));
    let assignment = text.strip_prefix("://").or_else(|| is_named.then_some(text));
    let Some((_name, value)) = assignment.and_then(|both| both.split_once([':', '='])) else { return 0 };
    text.len() - value.trim_start_matches([' ', '"', '\'', '\\']).len()
}

fn validate(text: &str) -> Option<usize> {
    if let Some(login) = text.strip_prefix("://") {
        let (user, password) = login.strip_suffix('@')?.split_once(':')?;
        return (password != user && !is_sample_password(password)).then_some(text.len() - 1);
    }
    let tail = text.bytes().rev().take(TAIL_BYTES).fold(0_u128, |seen, byte| seen | 1 << (byte & 0x7F));
    let is_random = tail.count_ones() >= MIN_DISTINCT_BYTES && !text.strip_prefix("sk-").is_some_and(is_name);
    (is_random || text.starts_with('-')).then_some(text.len())
}

/// Whether `text` is a variable or reads like `my-password`, as in documentation.
fn is_sample_password(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    let is_worded = ["pass", "pwd", "secret", "token", "xxx", "***"].iter().any(|word| lower.contains(word));
    (is_worded || text.starts_with(['$', '%'])) && !text.contains(|c: char| c.is_ascii_digit())
}

/// Whether `text` reads like `your-api-key-goes-here`.
fn is_name(text: &str) -> bool {
    let has_both_cases = text.bytes().any(|byte| byte.is_ascii_lowercase())
        && text.bytes().any(|byte| byte.is_ascii_uppercase());
    !has_both_cases && text.split(['-', '_']).all(|run| run.len() < MIN_RUN_BYTES)
}
