//! Reuses the scans of the texts that a conversation repeats. A known string is neither decoded nor scanned.
//!
//! A [`TextScan`] has no masked value, only its position, from which a later request gets its placeholders. A scan that
//! refuses its request is not kept.

use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::{fmt, iter, mem};

use guardrails::{Findings, RuleSet};
use json::escape::unescape_all;
use json::index::Value;
use json::{Edits, IndexedJson};

use super::splices::{Splices, escaped};
use super::{RuleScanner, Tally};
use crate::error::Result;
use crate::pdf::DocumentReader;
use crate::text::{BLOCKED_NOTICE, Place, TextEditor, TextTraits};
use crate::walk::{BodyKind, edit_indexed};

/// A shorter text is scanned about as fast as it is looked up.
const MIN_REUSED_BYTES: usize = 256;
/// A placeholder takes about as long to derive as this many bytes take to scan.
const BYTES_PER_PLACEHOLDER: usize = 128;
/// The deepest nesting of JSON strings in which a masked value is searched.
const MAX_ESCAPE_LEVELS: usize = 2;
/// The number of times that the search for a text's masked values may read it.
const MAX_SEARCH_PASSES: usize = 64;

/// The earlier scans of one tenant's texts, under the same rule sets and options.
pub trait ScanCache {
    /// The scan of exactly these bytes in this `context`, which stands for the text's role and encoding.
    fn get(&mut self, context: &[u8], text: &[u8]) -> Option<Arc<TextScan>>;

    /// Keeps a new scan.
    fn insert(&mut self, context: &[u8], text: &[u8], scan: Arc<TextScan>);

    /// Announces work that takes about as long as a scan of `bytes`.
    ///
    /// # Errors
    /// Any error, to end the scan before that work.
    fn spend(&mut self, _bytes: usize) -> Result<()> {
        Ok(())
    }
}

/// The effects of all rule sets on one text. `Debug` shows only the findings.
pub struct TextScan {
    /// The findings of each set. Empty if no rule matched.
    findings: Vec<Findings>,
    /// `None` if nothing was masked.
    splices: Option<Splices>,
    values: Vec<MaskedValue>,
    /// Whether a notice replaced the text, which would be refused outside a conversation's history.
    needs_history: bool,
}

/// A placeholder that a rule set was given.
struct Assignment {
    set: usize,
    label: String,
    placeholder: String,
}

/// The position of a reversibly masked value in its text.
struct MaskedValue {
    assignment: Assignment,
    range: Range<usize>,
    escape_levels: usize,
}

/// Passes short texts to `scanner`, and adds the cached or new scans of long ones to its findings.
struct ReusingScanner<'a> {
    scanner: &'a mut RuleScanner,
    cache: &'a mut dyn ScanCache,
    /// Scans one new text at a time, and reports its placeholders with their values to `assigned`.
    single: RuleScanner,
    assigned: Receiver<(Assignment, String)>,
}

impl RuleScanner {
    /// Returns the changes of [`Self::scan_body`], and scans only the texts that `cache` lacks.
    ///
    /// # Errors
    /// [`crate::ContentError`] if the body must not be forwarded.
    pub fn scan_indexed(
        &mut self,
        kind: BodyKind,
        json: &IndexedJson,
        cache: Option<&mut dyn ScanCache>,
    ) -> Result<Edits> {
        let Some(cache) = cache else { return edit_indexed(kind, json, self) };
        let (sender, assigned) = mpsc::channel();
        let sets = self.sets.iter().enumerate().map(|(index, set)| reporting(set, index, sender.clone()));
        let single = Self::new(sets.collect()).with_options(self.options.clone());
        edit_indexed(kind, json, &mut ReusingScanner { scanner: self, cache, single, assigned })
    }
}

impl TextScan {
    /// The approximate size in memory.
    pub fn memory_bytes(&self) -> usize {
        let findings = self.findings.iter().flat_map(Findings::iter).map(|finding| 4 * size_of_val(finding));
        let values = self.values.iter().map(|value| {
            size_of_val(value) + value.assignment.label.len() + value.assignment.placeholder.len()
        });
        size_of::<Self>()
            + findings.chain(values).chain(self.splices.iter().map(Splices::memory_bytes)).sum::<usize>()
    }
}

impl fmt::Debug for TextScan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TextScan").field("findings", &self.findings).finish_non_exhaustive()
    }
}

impl ReusingScanner<'_> {
    /// Records and returns the scan of `written`, which is a text or else the contents of a JSON `string`.
    fn scan(
        &mut self,
        written: &str,
        string: Option<Value<'_>>,
        traits: TextTraits,
    ) -> Result<Arc<TextScan>> {
        let TextTraits { kind, is_json, has_escapes, is_repeat, is_history } = traits;
        let context = [kind as u8, is_json.into(), has_escapes.into(), string.is_some().into()];
        let known = self.cache.get(&context, written.as_bytes());
        self.cache.spend(known.as_ref().map_or(0, |known| known.values.len() * BYTES_PER_PLACEHOLDER))?;
        if let Some(known) = known
            && (is_history || !known.needs_history)
            && (base::mutant!(ReusedScanLacksValues)
                || known.values.iter().all(|value| self.assign(value, written)))
        {
            return self.record(&known.findings, is_repeat).map(|()| known);
        }

        self.cache.spend(written.len())?;
        let (text, traits) = match string.map(Value::text) {
            Some(text) => {
                let traits = traits.of_string(&text);
                (text, traits)
            }
            None => (written.into(), traits),
        };
        let edited = self.single.edit(&text, TextTraits { is_repeat: false, ..traits });
        let findings = mem::replace(&mut self.single.tally, Tally::new(self.single.sets.len())).reported;
        self.record(&findings, is_repeat)?;
        let edited = edited?;

        let splices = edited.as_ref().map(|edited| Splices::between(&text, edited));
        let values = locate(self.assigned.try_iter().collect(), written);
        let is_complete = values.is_some();
        let scan = Arc::new(TextScan {
            findings: if findings.iter().all(Findings::is_empty) { Vec::new() } else { findings },
            splices: splices
                .map(|splices| if string.is_some() { splices.in_string(written) } else { splices }),
            values: values.unwrap_or_default(),
            needs_history: is_history && edited.is_some_and(|edited| edited.contains(BLOCKED_NOTICE)),
        });
        if is_complete {
            self.cache.insert(&context, written.as_bytes(), Arc::clone(&scan));
        }
        Ok(scan)
    }

    fn record(&mut self, findings: &[Findings], is_repeat: bool) -> Result<()> {
        findings
            .iter()
            .enumerate()
            .try_for_each(|(set, found)| self.scanner.tally.record(set, found, is_repeat))
    }

    /// Adds a value to this request's placeholders. Returns false if it now has another one, as after a key's rotation.
    fn assign(&self, value: &MaskedValue, written: &str) -> bool {
        let Assignment { set, label, placeholder } = &value.assignment;
        let spelled = written.get(value.range.clone()).unwrap_or_default().to_owned();
        let text = (0..value.escape_levels).fold(spelled, |text, _level| unescape_all(&text));
        let source = self.scanner.sets.get(*set).and_then(RuleSet::placeholders);
        source.is_some_and(|source| source(label, &text) == *placeholder)
    }
}

impl TextEditor for ReusingScanner<'_> {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        if text.len() < MIN_REUSED_BYTES {
            self.cache.spend(text.len())?;
            return self.scanner.edit(text, traits);
        }
        let scan = self.scan(text, None, traits)?;
        let mut edits = Edits::default();
        let Some(splices) = &scan.splices else { return Ok(None) };
        splices.add_to(&mut edits, 0);
        Ok(edits.apply_to_text(text).or_else(|| Some(text.to_owned())))
    }

    fn edit_string(
        &mut self,
        string: Value<'_>,
        traits: TextTraits,
        edits: &mut Edits,
    ) -> Result<Option<bool>> {
        let written = string.between_quotes();
        if written.len() < MIN_REUSED_BYTES {
            return Ok(None);
        }
        let scan = self.scan(written, Some(string), traits)?;
        if let Some(splices) = &scan.splices {
            splices.add_to(edits, string.span().start + 1);
        }
        Ok(Some(scan.splices.is_some()))
    }

    fn edit_in_place(&mut self, value: Value<'_>, traits: TextTraits, edits: &mut Edits) -> Result<bool> {
        if value.raw().len() < MIN_REUSED_BYTES {
            self.cache.spend(value.raw().len())?;
            return self.scanner.edit_in_place(value, traits, edits);
        }
        if let Some(splices) = &self.scan(value.raw(), None, traits)?.splices {
            splices.add_to(edits, value.span().start);
        }
        Ok(true)
    }

    fn documents(&self) -> Option<&DocumentReader> {
        self.scanner.documents()
    }

    fn enter(&mut self, place: Place) {
        self.scanner.enter(place);
    }

    fn unread(&mut self, image_url: &dyn Fn() -> Option<String>) -> Result<()> {
        self.scanner.unread(image_url)
    }

    fn drops_tokens(&self) -> bool {
        self.scanner.drops_tokens
    }
}

/// A copy of the set at `index` that sends each of its placeholders with its value.
fn reporting(set: &RuleSet, index: usize, sender: Sender<(Assignment, String)>) -> RuleSet {
    let Some(source) = set.placeholders().cloned() else { return set.clone() };
    set.clone().reversible(Arc::new(move |label: &str, value: &str| {
        let placeholder = source(label, value);
        let assignment = Assignment { set: index, label: label.to_owned(), placeholder: placeholder.clone() };
        drop(sender.send((assignment, value.to_owned())));
        placeholder
    }))
}

/// Finds each value in `written`, most often after the one before it. `None` if one is not found within the limits.
fn locate(assigned: Vec<(Assignment, String)>, written: &str) -> Option<Vec<MaskedValue>> {
    let mut previous_end = 0;
    let mut allowance = written.len().saturating_mul(MAX_SEARCH_PASSES);
    let mut find = |spelling: &str| {
        let start = [previous_end, 0].into_iter().find_map(|from: usize| {
            let rest = written.as_bytes().get(from..).filter(|_rest| allowance > 0)?;
            let found = memchr::memmem::find(rest, spelling.as_bytes());
            allowance = allowance.saturating_sub(found.unwrap_or(rest.len()));
            Some(from + found?)
        })?;
        previous_end = start + spelling.len();
        Some(start..previous_end)
    };
    let values = assigned.into_iter().map(|(assignment, value)| {
        let spellings = iter::successors(Some(value), |spelling| Some(escaped(spelling)));
        let (escape_levels, range) =
            iter::zip(0..=MAX_ESCAPE_LEVELS, spellings).find_map(|(levels, spelling)| {
                Some((
                    levels,
                    find(&spelling).or_else(|| find(&ascii_only(&spelling).filter(|_ascii| levels > 0)?))?,
                ))
            })?;
        Some(MaskedValue { assignment, range, escape_levels })
    });
    values.collect()
}

/// `written` with an escape for each character beyond ASCII, as Python writes JSON. `None` if it has no such character.
fn ascii_only(written: &str) -> Option<String> {
    let spell = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _other => format!("\\u{unit:04x}"),
    };
    (!written.is_ascii()).then(|| written.encode_utf16().map(spell).collect())
}
