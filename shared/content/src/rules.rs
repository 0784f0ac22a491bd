//! Applies rule sets to texts. Each set sees the output of the one before it.

mod chain;
mod filter;

use bytes::Bytes;
use guardrails::{Action, Findings, RuleSet};

use crate::error::{ContentError, Result};
use crate::text::{TextEditor, TextTraits};
use crate::walk::{BodyKind, edit_body};
pub use filter::StreamFilter;

/// Scans the texts of one request or response, and adds up the findings.
#[derive(Debug)]
pub struct RuleScanner {
    sets: Vec<RuleSet>,
    findings: Vec<Findings>,
    drops_tokens: bool,
}

impl RuleScanner {
    /// Creates a scanner that applies `sets` in order.
    #[must_use]
    pub fn new(sets: Vec<RuleSet>) -> Self {
        let drops_tokens = sets.iter().any(|set| set.has_action(Action::Mask));
        Self { findings: vec![Findings::default(); sets.len()], sets, drops_tokens }
    }

    /// Returns the masked body, or `None` if it is unchanged. If any rule masks, log probabilities are removed.
    ///
    /// # Errors
    /// [`ContentError`] if the body must not be forwarded.
    pub fn scan_body(&mut self, kind: BodyKind, body: &Bytes) -> Result<Option<Bytes>> {
        edit_body(kind, body, self)
    }

    /// The findings of each set so far.
    #[must_use]
    pub fn findings(&self) -> &[Findings] {
        &self.findings
    }

    /// The index of the set that blocked the content, and the name of its rule.
    #[must_use]
    pub fn blocked_by(&self) -> Option<(usize, &str)> {
        self.findings.iter().enumerate().find_map(|(index, findings)| Some((index, findings.blocked_by()?)))
    }
}

impl TextEditor for RuleScanner {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        let mut masked: Option<String> = None;
        for (set, total) in self.sets.iter().zip(&mut self.findings) {
            let input = masked.as_deref().unwrap_or(text);
            let scanned = if traits.is_json { set.scan_json(input) } else { set.scan(input) };
            record(total, &scanned.findings, traits.is_repeat)?;
            if scanned.findings.has_masked() {
                masked = Some(scanned.text.into_owned());
            }
        }
        Ok(masked)
    }

    fn drops_tokens(&self) -> bool {
        self.drops_tokens
    }
}

/// Adds `found` to `total`, and fails if it has a block.
fn record(total: &mut Findings, found: &Findings, is_repeat: bool) -> Result<()> {
    if is_repeat {
        total.merge_repeated(found);
    } else {
        total.merge(found);
    }
    found.blocked_by().map_or(Ok(()), |_rule| Err(ContentError::Blocked))
}
