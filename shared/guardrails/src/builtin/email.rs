//! Detects e-mail addresses, and leaves out what only looks like one in source code and logs.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use super::Definition;
use crate::matcher::ends_with_escape;

/// RFC 5321, section 4.5.3.1, in characters here.
const MAX_LOCAL_PART_CHARS: usize = 64;
const MAX_DOMAIN_BYTES: usize = 255;

/// The `@` is at most this far from the start of an address.
pub(crate) const MAX_LOCAL_PART_BYTES: usize = 2 * MAX_LOCAL_PART_CHARS;

/// Digits, combining accents, and the Latin, Greek and Cyrillic letters of at most two bytes. Scripts without spaces are
/// left out, since the sentence before an address would count as part of it.
const LETTERS: &str = r"0-9A-Za-z\u{C0}-\u{D6}\u{D8}-\u{F6}\u{F8}-\u{24F}\u{300}-\u{36F}\u{386}-\u{52F}";

/// Endings of file names and systemd units, as in `icon@2x.png` and `getty@tty1.service`. None is a top-level domain.
const FILE_EXTENSIONS: [&str; 28] = [
    "avif", "conf", "css", "gif", "gz", "html", "ico", "jpeg", "jpg", "js", "json", "jsx", "lock", "log",
    "mjs", "patch", "png", "service", "slice", "socket", "svg", "tgz", "timer", "ts", "txt", "webp", "yaml",
    "yml",
];

/// The top-level domains of more than three letters in the DNS root zone of February 2023, and those of private networks.
static LONG_DOMAINS: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    let private =
        "corp example home internal intra intranet invalid local localdomain localhost mail private test";
    [include_str!("top_level_domains.txt"), private].into_iter().flat_map(str::split_whitespace).collect()
});

/// Members of arrays and tensors that could pass for top-level domains.
const ARRAY_MEMBERS: [&str; 11] =
    ["abs", "cos", "data", "dot", "exp", "inv", "max", "min", "pow", "sin", "sum"];

pub(super) const DEFINITION: Definition = Definition {
    pattern,
    max_bytes: MAX_LOCAL_PART_BYTES + 1 + MAX_DOMAIN_BYTES,
    may_follow,
    validate,
    context_len: |_value| 0,
};

fn pattern() -> String {
    let rest = MAX_LOCAL_PART_CHARS - 1;
    let top_level = r"[A-Za-z]{2,24}|xn--[0-9a-z]{2,24}|[\u{430}-\u{44F}]{2,8}";
    // An apostrophe counts in names such as O'Brien and D'Angelo. After other letters, it more often opens a string.
    let local_part = format!(r"(?:[DOdo]'|[{LETTERS}])(?:[DOdo]'|[{LETTERS}._%+\-]){{0,{rest}}}");
    format!(r"{local_part}@(?:[{LETTERS}][{LETTERS}\-]*\.)+(?:{top_level})")
}

/// The number of bytes at the end of `text` that could belong to a local part.
pub(crate) fn local_part_len(text: &[u8]) -> usize {
    let may_be_local = |byte: &&u8| matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'_' | b'%' | b'+' | b'-' | b'\'' | 0x80..);
    text.iter().rev().take(MAX_LOCAL_PART_BYTES).take_while(may_be_local).count()
}

fn may_follow(before: &[u8]) -> bool {
    !before.last().is_some_and(u8::is_ascii_alphanumeric) || ends_with_escape(before)
}

fn validate(text: &str) -> Option<usize> {
    let (local_part, domain) = text.split_once('@')?;
    let (first, rest) = domain.split_once('.')?;
    let is_ssh_remote = local_part == "git";
    // A package and its version, such as `react@19.0.0-rc.development`.
    let is_version = first.trim_start_matches('v').bytes().all(|byte| byte.is_ascii_digit())
        && rest.starts_with(|c: char| c.is_ascii_digit());
    if is_ssh_remote || is_version || is_matrix_product(local_part, first, rest) {
        return None;
    }
    let (stem, last) = text.rsplit_once('.')?;
    if !FILE_EXTENSIONS.iter().any(|extension| extension.eq_ignore_ascii_case(last)) {
        return Some(text.len());
    }
    // A file may be named after an address, as `ann@example.com.json` is.
    let has_domain = rest.contains('.') && first.starts_with(char::is_alphabetic);
    has_domain.then_some(stem.len())
}

/// Whether `left@object.members` is Python's matrix product, as `x@w.weight` is. A mistyped or private domain must still
/// count, so one label that could end a domain suffices, and so does a local part like `ann.lee`.
fn is_matrix_product(left: &str, object: &str, members: &str) -> bool {
    let may_end_domain = |label: &str| {
        let label = label.to_ascii_lowercase();
        let is_plausible = (2..=3).contains(&label.len())
            || !label.is_ascii()
            || ["com", "org", "net", "edu", "gov", "xn--"].iter().any(|start| label.starts_with(start))
            || LONG_DOMAINS.contains(label.as_str());
        is_plausible && !ARRAY_MEMBERS.contains(&label.as_str())
    };
    let is_full_name = left
        .split_once('.')
        .is_some_and(|(first, last)| first != "self" && first.len() > 1 && last.len() > 1);
    !is_full_name
        && !members
            .split('.')
            .skip(usize::from(object == "self" && members.contains('.')))
            .any(may_end_domain)
}
