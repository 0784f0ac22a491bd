//! Counts of matches by rule. They hold nothing from the scanned text, so they can be logged.

use std::sync::Arc;

use crate::spec::Action;

/// The matches of one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The rule's name.
    pub rule: Arc<str>,
    /// The rule's action.
    pub action: Action,
    /// The number of matches; at least 1.
    pub count: u64,
}

/// The rules that matched, in the order of their first matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings(Vec<Finding>);

impl Findings {
    /// Whether nothing matched.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// One finding for each rule that matched.
    pub fn iter(&self) -> impl Iterator<Item = &Finding> {
        self.0.iter()
    }

    /// The name of the rule that blocked the text.
    pub fn blocked_by(&self) -> Option<&str> {
        self.iter().find(|finding| finding.action == Action::Block).map(|finding| &*finding.rule)
    }

    /// Whether a value was masked.
    pub fn has_masked(&self) -> bool {
        self.iter().any(|finding| finding.action == Action::Mask)
    }

    /// Counts a block as a mask, because the blocked text was replaced.
    pub fn count_block_as_mask(&mut self) {
        self.0.iter_mut().for_each(|finding| finding.action = finding.action.max(Action::Mask));
    }

    /// Adds the findings of another text.
    pub fn merge(&mut self, other: &Self) {
        other.iter().for_each(|finding| self.add(&finding.rule, finding.action, finding.count));
    }

    /// Adds the findings of a text that repeats earlier ones: only those of rules that have not matched yet.
    pub fn merge_repeated(&mut self, other: &Self) {
        for finding in other.iter() {
            if self.iter().all(|known| known.rule != finding.rule) {
                self.0.push(finding.clone());
            }
        }
    }

    pub(crate) fn add(&mut self, rule: &Arc<str>, action: Action, count: u64) {
        match self.0.iter_mut().find(|finding| finding.action == action && finding.rule == *rule) {
            Some(finding) => finding.count = finding.count.saturating_add(count),
            None => self.0.push(Finding { rule: Arc::clone(rule), action, count }),
        }
    }
}
