//! Cuts debug output to a size limit. The result is always whole JSON in ASCII, and counts what it lacks.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use edge_core::decision::{CandidateReport, Decision};

use super::DebugInfo;

/// One reduction of the output.
#[derive(Clone, Copy)]
enum Cut {
    /// Keeps the models that were tried, and this many each of the best usable and the first excluded ones.
    Candidates(usize),
    /// Removes the terms of the models that were not tried.
    Terms,
    /// Removes the sentences that have a code beside them.
    Sentences,
    /// Keeps this many entries of each other list: the first steps and budgets, and the last choices and hops.
    Lists(usize),
    /// Removes the fallback's decision.
    LastResort,
}

/// The reductions in the order in which they are applied, until the output fits.
const CUTS: [Cut; 16] = [
    Cut::Candidates(128),
    Cut::Candidates(32),
    Cut::Candidates(16),
    Cut::Candidates(8),
    Cut::Candidates(6),
    Cut::Terms,
    Cut::Candidates(4),
    Cut::Lists(6),
    Cut::Candidates(2),
    Cut::Sentences,
    Cut::Lists(3),
    Cut::Candidates(1),
    Cut::Lists(1),
    Cut::Candidates(0),
    Cut::LastResort,
    Cut::Lists(0),
];

/// Counts of removed entries, by kind.
type Omitted = BTreeMap<String, usize>;

impl DebugInfo<'_> {
    /// The output in at most `limit` bytes.
    pub(super) fn into_json(mut self, limit: usize) -> Option<String> {
        let mut cuts = CUTS.into_iter();
        loop {
            let json = ascii(serde_json::to_string(&self).ok()?);
            if json.len() <= limit {
                return Some(json);
            }
            let cut = cuts.next()?;
            if let Cut::Lists(most) = cut {
                keep_last(&mut self.hops, most, "hops", &mut self.omitted);
            }
            apply(cut, &mut self.decision, &mut self.omitted);
        }
    }
}

fn apply(cut: Cut, decision: &mut Decision, omitted: &mut Omitted) {
    if let Some(fallback) = &mut decision.last_resort {
        apply(cut, fallback, omitted);
    }
    let Decision { candidates, choices, steps, budgets, last_resort, .. } = decision;
    let was_tried = |report: &CandidateReport| choices.iter().any(|choice| choice.model == report.model);
    match cut {
        Cut::Candidates(most) => {
            let mut ranks: Vec<_> = candidates.iter().filter_map(|report| report.rank).collect();
            ranks.sort_unstable();
            let first_cut = ranks.get(most).copied();
            let mut unranked = 0;
            candidates.retain(|report| {
                unranked += usize::from(report.rank.is_none());
                let is_kept = was_tried(report)
                    || report.rank.map_or(unranked <= most, |rank| first_cut.is_none_or(|cut| rank < cut));
                if !is_kept {
                    let kind = report.excluded.as_ref().map(|reason| format!("excluded_{}", reason.code));
                    count(omitted, kind.as_deref().unwrap_or("candidates"), 1);
                }
                is_kept
            });
        }
        Cut::Terms => {
            for report in
                candidates.iter_mut().filter(|report| !report.terms.is_empty() && !was_tried(report))
            {
                report.terms.clear();
                count(omitted, "terms", 1);
            }
        }
        Cut::Sentences => {
            let excluded = candidates.iter_mut().filter_map(|report| report.excluded.as_mut());
            for reason in excluded.chain(choices.iter_mut().map(|choice| &mut choice.reason)) {
                reason.detail.clear();
                count(omitted, "details", 1);
            }
        }
        Cut::Lists(most) => {
            count(omitted, "steps", steps.len().saturating_sub(most));
            steps.truncate(most);
            count(omitted, "budgets", budgets.len().saturating_sub(most));
            // A budget that refused has a reason, and matters most.
            budgets.sort_by_key(|report| report.detail.is_none());
            budgets.truncate(most);
            keep_last(choices, most, "choices", omitted);
            if most == 0 {
                count(omitted, "candidates", std::mem::take(candidates).len());
            }
        }
        Cut::LastResort => count(omitted, "last_resort", usize::from(last_resort.take().is_some())),
    }
}

fn keep_last<T>(list: &mut Vec<T>, most: usize, kind: &str, omitted: &mut Omitted) {
    count(omitted, kind, list.drain(..list.len().saturating_sub(most)).len());
}

fn count(omitted: &mut Omitted, kind: &str, removed: usize) {
    if removed > 0 {
        *omitted.entry(kind.to_owned()).or_default() += removed;
    }
}

/// Escapes every character that a header cannot carry. JSON has such characters only inside strings.
fn ascii(json: String) -> String {
    let is_plain = |character: char| (' '..='~').contains(&character);
    if json.chars().all(is_plain) {
        return json;
    }
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if is_plain(character) {
            escaped.push(character);
        } else {
            for unit in character.encode_utf16(&mut [0; 2]) {
                let _infallible = write!(escaped, "\\u{unit:04x}");
            }
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_json_is_ascii_with_the_same_value() {
        let text = "gr\u{fc}n \u{7f} \u{1f31e} \"quoted\"\n";
        let json = ascii(serde_json::to_string(text).unwrap());
        assert!(json.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{json}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}
