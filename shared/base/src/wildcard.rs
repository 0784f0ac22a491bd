//! Model name patterns such as `openai/*`: a prefix and a final `*`, which stands for at least one character.
//!
//! The matched part is the caller's text and ends up in upstream paths, so its form is restricted.

use crate::ModelName;

/// The last character of a pattern.
pub const WILDCARD: char = '*';

/// Maximum length of a matched part, in bytes.
const MAX_MATCH_BYTES: usize = 127;

impl ModelName {
    /// The text before the `*`; `None` unless the name is a pattern.
    pub fn wildcard_prefix(&self) -> Option<&str> {
        self.as_str().strip_suffix(WILDCARD)
    }

    /// Whether the name is a pattern.
    pub fn is_pattern(&self) -> bool {
        self.wildcard_prefix().is_some()
    }

    /// Whether `name` is this name, or matches this pattern.
    pub fn covers(&self, name: &str) -> bool {
        match self.wildcard_prefix() {
            Some(prefix) => name.len() > prefix.len() && name.starts_with(prefix),
            None => self.as_str() == name,
        }
    }
}

/// Whether `part` may stand for `*` in an upstream's model name: it has the characters of a model name, and each of its
/// segments between slashes begins with a letter, a digit or `@`. That excludes `..`, empty segments, queries and escapes.
pub fn is_safe_match(part: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:@+".contains(&byte);
    let is_segment = |segment: &str| {
        segment.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '@')
            && segment.bytes().all(is_plain)
    };
    part.len() <= MAX_MATCH_BYTES && part.split('/').all(is_segment)
}

/// The upstream name for a matched `part`: `template` with the part in place of its `*`. `None` if that name is unsafe.
pub fn fill(template: &str, part: &str) -> Option<String> {
    let (before, after) = template.split_once(WILDCARD)?;
    // A part that continues a segment, as `-mini` does after `gpt-4o`, may begin with any plain character.
    let continued =
        before.rsplit('/').next().filter(|start| start.bytes().any(|byte| byte.is_ascii_alphanumeric()));
    let is_safe = match continued {
        Some(_start) => !part.is_empty() && is_safe_match(&format!("a{part}")),
        None => is_safe_match(part),
    };
    is_safe.then(|| [before, part, after].concat())
}

/// The name without a final date, such as `-20250101` or `-2025-01-01`; `None` if it has none.
pub fn undated(name: &str) -> Option<&str> {
    ["-20######", "-20##-##-##"].into_iter().find_map(|shape| without_suffix(name, shape))
}

/// The name without a final date, `-latest` or a version such as `-0613`; `None` if it has none.
pub fn unversioned(name: &str) -> Option<&str> {
    undated(name).or_else(|| {
        ["@20######", "-####", "-latest"].into_iter().find_map(|shape| without_suffix(name, shape))
    })
}

/// `name`, and what remains as its tags and versions are removed one by one.
pub fn with_base_names(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |&name| {
        name.rsplit_once(':').map(|(base, _tag)| base).or_else(|| unversioned(name))
    })
}

/// Each `#` of `shape` stands for a digit.
fn without_suffix<'a>(name: &'a str, shape: &str) -> Option<&'a str> {
    let (base, suffix) = name.split_at_checked(name.len().checked_sub(shape.len())?)?;
    let fits = |(byte, wanted): (u8, u8)| if wanted == b'#' { byte.is_ascii_digit() } else { byte == wanted };
    suffix.bytes().zip(shape.bytes()).all(fits).then_some(base)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_final_star_makes_a_pattern() {
        let pattern: ModelName = "openai/*".parse().unwrap();
        assert!(pattern.covers("openai/o3") && !pattern.covers("openai/") && !pattern.covers("openai-o3"));
        assert!("*".parse::<ModelName>().unwrap().covers("a"));
        assert!(["a*b", "**", "*/a"].iter().all(|text| text.parse::<ModelName>().is_err()));
        assert!("a*".parse::<crate::Name>().is_err());
    }

    #[test]
    fn a_matched_part_cannot_leave_its_place_in_a_path() {
        for part in ["gpt-4.1", "meta/llama-3:8b", "@cf/meta/llama", "ft:gpt-4o:acme::1"] {
            assert_eq!(fill("models/*", part), Some(format!("models/{part}")));
        }
        assert_eq!(fill("gpt-4o*", "-mini").as_deref(), Some("gpt-4o-mini"));
        let long = "a".repeat(MAX_MATCH_BYTES + 1);
        for part in ["", "a/../b", "a//b", "a/", "a?b", "a#b", "a%2e", "a b", "a\\b", "a\"", "*", "é", &long]
        {
            assert_eq!((fill("*", part), fill("gpt-*", part)), (None, None), "{part}");
        }
        assert_eq!((fill("*", ".."), fill("a/.*", "."), fill("*", "/a")), (None, None, None));
    }

    #[test]
    fn no_mutated_match_leaves_its_place_in_a_url() {
        fuzzing::check_text(&["meta/llama-3.1:8b@q4", "-mini"], |part| {
            for name in ["*", "org/*", "gpt-4o*"].into_iter().filter_map(|template| fill(template, part)) {
                assert!(name.split('/').all(|segment| !["", ".", ".."].contains(&segment)), "{name}");
                assert!(
                    name.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#%\\".contains(&byte)),
                    "{name}"
                );
            }
        });
    }
}
