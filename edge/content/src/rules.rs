//! Applies rule sets to texts. Each set sees the output of the one before it.

mod chain;
mod filter;
mod nested;
mod reuse;
mod splices;

use bytes::Bytes;
use guardrails::{Action, Findings, RuleSet, ScannedText};
use json::Edits;
use json::index::Value;

use crate::error::{ContentError, Result};
use crate::pdf::DocumentReader;
use crate::text::{BLOCKED_NOTICE, Place, TextEditor, TextKind, TextTraits, starts_as_json};
use crate::walk::{BodyKind, edit_body};
pub use filter::StreamFilter;
pub use reuse::{ScanCache, TextScan};

/// Scans the texts of one request or response, and adds up the findings.
#[derive(Debug)]
pub struct RuleScanner {
    sets: Vec<RuleSet>,
    tally: Tally,
    drops_tokens: bool,
    options: ScanOptions,
    documents: DocumentReader,
    place: Place,
    unread_parts: u64,
}

/// The settings of a scan besides its rules.
#[derive(Clone, Debug, Default)]
pub struct ScanOptions {
    /// Whether a part that is not text ends the scan.
    pub refuses_unread: bool,
    /// The indexes of the sets whose blocks in a conversation's history replace that text by a notice.
    pub replacing_history: Vec<usize>,
}

/// The findings of each rule set. A repeated text counts only for rules that match no other text.
#[derive(Debug)]
struct Tally {
    reported: Vec<Findings>,
    without_repeats: Vec<Findings>,
}

impl RuleScanner {
    /// Creates a scanner that applies `sets` in order.
    pub fn new(sets: Vec<RuleSet>) -> Self {
        let drops_tokens = sets.iter().any(|set| set.has_action(Action::Mask));
        Self {
            tally: Tally::new(sets.len()),
            sets,
            drops_tokens,
            options: ScanOptions::default(),
            documents: DocumentReader::default(),
            place: Place::default(),
            unread_parts: 0,
        }
    }

    /// Replaces the default options.
    #[must_use]
    pub fn with_options(self, options: ScanOptions) -> Self {
        Self { options, ..self }
    }

    /// Replaces the default reader of PDFs.
    pub fn reading(self, documents: DocumentReader) -> Self {
        Self { documents, ..self }
    }

    /// The place in a request at which the scan ended.
    pub const fn place(&self) -> Place {
        self.place
    }

    /// The number of parts that were not read, such as images.
    pub const fn unread_parts(&self) -> u64 {
        self.unread_parts
    }

    /// Returns the masked body, or `None` if it is unchanged. If any rule masks, log probabilities are removed.
    ///
    /// # Errors
    /// [`ContentError`] if the body must not be forwarded.
    pub fn scan_body(&mut self, kind: BodyKind, body: &Bytes) -> Result<Option<Bytes>> {
        edit_body(kind, body, self)
    }

    /// The findings of each set so far.
    pub fn findings(&self) -> &[Findings] {
        &self.tally.reported
    }

    /// The index of the set that blocked the content, and the name of its rule.
    pub fn blocked_by(&self) -> Option<(usize, &str)> {
        self.findings().iter().enumerate().find_map(|(index, findings)| Some((index, findings.blocked_by()?)))
    }
}

impl TextEditor for RuleScanner {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        let mut masked: Option<String> = None;
        let is_json_answer = may_be_json_answer(traits) && starts_as_json(text) == Some(true);
        for (index, set) in self.sets.iter().enumerate() {
            let input = masked.as_deref().unwrap_or(text);
            let mut scanned = match traits {
                _answer if is_json_answer && set.has_action(Action::Mask) => scan_json_answer(set, input),
                TextTraits { is_json: true, has_escapes: true, .. } => nested::scan(set, input),
                TextTraits { is_json: true, .. } => set.scan_json(input),
                TextTraits { has_escapes: true, .. } => set.scan_escaped(input, true),
                _plain => set.scan(input),
            };
            if traits.is_history
                && scanned.findings.blocked_by().is_some()
                && self.options.replacing_history.contains(&index)
            {
                scanned.findings.count_block_as_mask();
                self.tally.record(index, &scanned.findings, traits.is_repeat)?;
                return Ok(Some(if traits.is_json {
                    format!(r#"{{"notice":"{BLOCKED_NOTICE}"}}"#)
                } else {
                    BLOCKED_NOTICE.to_owned()
                }));
            }
            self.tally.record(index, &scanned.findings, traits.is_repeat)?;
            if scanned.findings.has_masked() {
                masked = Some(scanned.text.into_owned());
            }
        }
        let has_unique_keys = traits.is_json && traits.has_escapes;
        let traits = TextTraits { is_json: traits.is_json || is_json_answer, ..traits };
        Ok(masked.map(|masked| if has_unique_keys { masked } else { traits.finish_masked(text, masked) }))
    }

    /// Saves indexing a structured result again, unless there are several sets, a key is masked or a rule blocks.
    fn edit_in_place(&mut self, value: Value<'_>, traits: TextTraits, edits: &mut Edits) -> Result<bool> {
        let ([set], true) = (self.sets.as_slice(), traits.has_escapes) else { return Ok(false) };
        let (findings, has_masked_key) = nested::scan_value(set, value, edits);
        let is_done = !has_masked_key && findings.blocked_by().is_none();
        if is_done {
            self.tally.record(0, &findings, traits.is_repeat)?;
        }
        Ok(is_done)
    }

    fn documents(&self) -> Option<&DocumentReader> {
        Some(&self.documents)
    }

    fn enter(&mut self, place: Place) {
        self.place = place;
    }

    fn unread(&mut self, _image_url: &dyn Fn() -> Option<String>) -> Result<()> {
        self.unread_parts += 1;
        if self.options.refuses_unread { Err(ContentError::Unread) } else { Ok(()) }
    }

    fn drops_tokens(&self) -> bool {
        self.drops_tokens
    }
}

impl Tally {
    fn new(sets: usize) -> Self {
        let none = vec![Findings::default(); sets];
        Self { reported: none.clone(), without_repeats: none }
    }

    /// Adds what the set at `index` found, and fails if that has a block.
    fn record(&mut self, index: usize, found: &Findings, is_repeat: bool) -> Result<()> {
        if !found.is_empty()
            && let Some((reported, without_repeats)) =
                self.reported.get_mut(index).zip(self.without_repeats.get_mut(index))
        {
            if is_repeat {
                reported.merge_repeated(found);
            } else {
                without_repeats.merge(found);
                let earlier = std::mem::replace(reported, without_repeats.clone());
                reported.merge_repeated(&earlier);
            }
        }
        found.blocked_by().map_or(Ok(()), |_rule| Err(ContentError::Blocked))
    }
}

/// Clients ask for JSON by a setting or only in the prompt, so any answer that begins as JSON is masked as JSON.
fn may_be_json_answer(traits: TextTraits) -> bool {
    traits.kind == TextKind::Assistant && !traits.is_json
}

fn scan_json_answer<'a>(set: &RuleSet, text: &'a str) -> ScannedText<'a> {
    let mut scanned = set.scan_json(text);
    if let Some(members) = set.member_rules() {
        let ScannedText { text, findings } = members.scan(&scanned.text);
        if findings.has_masked() {
            scanned.text = text.into_owned().into();
        }
        scanned.findings.merge(&findings);
    }
    scanned
}
