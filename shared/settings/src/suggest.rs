//! Suggestions for misspelled names.

/// The known name closest to the misspelled `wrong`, if one is close enough.
pub fn nearest<'n>(wrong: &str, known: &[&'n str]) -> Option<&'n str> {
    let max_edits = |name: &str| 2.max(name.len() / 3);
    // The difference in length is a lower bound on the distance, and keeps a long input cheap.
    let possible = known.iter().filter(|name| name.len().abs_diff(wrong.len()) <= max_edits(name));
    let closest = possible.map(|name| (strsim::levenshtein(wrong, name), *name)).min();
    let closest = closest.filter(|(edits, name)| *edits <= max_edits(name)).map(|(_edits, name)| name);
    closest.or_else(|| known.iter().copied().find(|name| name.eq_ignore_ascii_case(wrong)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_is_suggested() {
        let known = ["acme", "globex"];
        assert_eq!(nearest("acem", &known), Some("acme"));
        assert_eq!(nearest("GLOBEX", &known), Some("globex"));
        assert_eq!(nearest("initech", &known), None);
    }
}
