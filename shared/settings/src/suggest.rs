//! Suggestions for misspelled names.

/// The known name closest to the misspelled `wrong`, if one is close enough.
pub fn nearest<'n>(wrong: &str, known: &[&'n str]) -> Option<&'n str> {
    let max_edits = |name: &str| 2.max(name.len() / 3);
    // The difference in length is a lower bound on the distance, and keeps a long input cheap.
    let possible = known.iter().filter(|name| name.len().abs_diff(wrong.len()) <= max_edits(name));
    let closest = possible.map(|name| (distance(wrong, name), *name)).min();
    let closest = closest.filter(|(edits, name)| *edits <= max_edits(name)).map(|(_edits, name)| name);
    closest.or_else(|| known.iter().copied().find(|name| name.eq_ignore_ascii_case(wrong)))
}

/// The Levenshtein distance, computed one row at a time.
fn distance(a: &str, b: &str) -> usize {
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, left) in a.bytes().enumerate() {
        let mut diagonal = i;
        let mut last = i + 1;
        for (cell, right) in row.iter_mut().skip(1).zip(b.bytes()) {
            let here = (diagonal + usize::from(left != right)).min(last + 1).min(*cell + 1);
            diagonal = *cell;
            *cell = here;
            last = here;
        }
        if let Some(first) = row.first_mut() {
            *first = i + 1;
        }
    }
    row.last().copied().unwrap_or(0)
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
