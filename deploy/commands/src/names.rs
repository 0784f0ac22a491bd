//! Derives the names of tenants and keys from free-form display names.

use base::Name;
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;

/// Leaves room for a digest, and for the suffix of a key's budget.
const MAX_STEM_CHARS: usize = 40;

/// A valid name for `text`: the text itself if it is one. If letters are lost, a digest keeps different texts apart.
pub fn identifier(text: &str) -> String {
    if text.parse::<Name>().is_ok() {
        return text.to_owned();
    }
    let plain = text.nfkd().filter(|c| !is_combining_mark(*c)).collect::<String>().to_lowercase();
    let words = plain.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut stem = words.collect::<Vec<_>>().join("-");
    if plain.is_ascii() && (1..=MAX_STEM_CHARS).contains(&stem.len()) {
        return stem;
    }
    stem.truncate(MAX_STEM_CHARS);
    let digest: String = sha256_hex(text).chars().take(8).collect();
    format!("{}-{digest}", if stem.is_empty() { "id" } else { stem.as_str() })
}

pub fn sha256_hex(text: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_gets_a_valid_name_that_stays_readable_and_distinct() {
        assert_eq!(
            ["CI_1", "Équipe Zoë", "ann@example.com"].map(identifier),
            ["CI_1", "equipe-zoe", "ann-example-com"]
        );
        let long = "a ".repeat(60);
        let names = ["研究", "销售", "Отдел 1", "Склад 1", "!", long.as_str()].map(identifier);
        assert!(names.iter().all(|name| name.parse::<Name>().is_ok()), "{names:?}");
        assert_eq!(std::collections::BTreeSet::from(names).len(), 6);
    }
}
