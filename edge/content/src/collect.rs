//! Collects the texts of a request or a response for the content log.

use std::fmt;

use bytes::Bytes;
use dialect::ClientFormat;
use guardrails::RuleSet;

use crate::error::Result;
use crate::rules::RuleScanner;
use crate::stream::{EventRewriter, FrameReader};
use crate::text::{DeltaEditor, Text, TextEditor, TextKind, TextTraits, truncated};
use crate::walk::{BodyKind, edit_body};

/// Each text after the first counts as this much longer, which bounds their number.
const TEXT_OVERHEAD_BYTES: usize = 32;

/// Keeps the texts of bodies or of one stream, up to a limit. Deltas are joined, and tool definitions are left out.
pub struct TextCollector {
    store: TextStore,
    stream: Option<Box<(FrameReader, EventRewriter<TextStore>)>>,
    discarded_output: Vec<u8>,
}

/// The result of a [`TextCollector`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CollectedTexts {
    /// The redacted texts, in the order of their starts.
    pub texts: Vec<Text>,
    /// Whether text is missing: it exceeded the limit, could not be read, or its stream ended early.
    pub is_truncated: bool,
}

struct TextStore {
    entries: Vec<Entry>,
    /// Whether each of the coming texts is left out, the next one last.
    omitted: Vec<bool>,
    free_bytes: usize,
    is_truncated: bool,
}

/// The kind and length of each text of a body.
struct TextSizes(Vec<(TextKind, usize)>);

struct Entry {
    text: String,
    traits: TextTraits,
    is_complete: bool,
}

impl TextCollector {
    /// Creates a collector that keeps at most `max_bytes` of text, counted before redaction.
    pub const fn new(max_bytes: usize) -> Self {
        let store = TextStore {
            entries: Vec::new(),
            omitted: Vec::new(),
            free_bytes: max_bytes,
            is_truncated: false,
        };
        Self { store, stream: None, discarded_output: Vec::new() }
    }

    /// Adds the texts of a whole body. Above the limit, a response keeps its start and a request its newest texts.
    pub fn add_body(&mut self, kind: BodyKind, body: &Bytes) {
        let mut sizes = TextSizes(Vec::new());
        if matches!(kind, BodyKind::Request(_)) && edit_body(kind, body, &mut sizes).is_ok() {
            self.store.omitted = sizes.omit_oldest(self.store.free_bytes);
        }
        let omits_texts = self.store.omitted.contains(&true);
        self.store.is_truncated |= edit_body(kind, body, &mut self.store).is_err() || omits_texts;
    }

    /// Adds one whole text.
    pub fn add_text(&mut self, kind: TextKind, text: &str) {
        let has_escapes = matches!(kind, TextKind::ToolArguments | TextKind::ToolResult);
        self.store.is_truncated |=
            self.store.edit(text, TextTraits { has_escapes, ..TextTraits::plain(kind) }).is_err();
    }

    /// Adds the next bytes of the stream.
    pub fn add_events(&mut self, format: ClientFormat, bytes: &Bytes) {
        if self.store.is_truncated {
            return;
        }
        let (reader, rewriter) = &mut **self
            .stream
            .get_or_insert_with(|| Box::new((FrameReader::new(format), EventRewriter::new(format))));
        let result =
            reader.push(bytes, |frame| rewriter.rewrite(frame, &mut self.store, &mut self.discarded_output));
        self.store.is_truncated |= result.is_err();
        self.discarded_output.clear();
    }

    /// Applies `redact` to the texts. A text ends before a blocked value, and an incomplete one also loses the tail that
    /// could be the start of a value.
    pub fn finish(self, redact: &[RuleSet]) -> CollectedTexts {
        let mut scanner = RuleScanner::new(redact.to_vec());
        let mut collected = CollectedTexts { texts: Vec::new(), is_truncated: self.store.is_truncated };
        for entry in self.store.entries {
            let (text, is_whole) = match entry.traits {
                TextTraits { has_escapes: true, is_json: true, .. } => {
                    entry.redact_nested(redact, &mut scanner)
                }
                TextTraits { has_escapes: true, .. } => entry.redact_escaped(redact),
                _plain => entry.redact(&mut scanner),
            };
            collected.is_truncated |= !is_whole;
            if !text.is_empty() {
                collected.texts.push(Text { kind: entry.traits.kind, text });
            }
        }
        collected
    }
}

impl Entry {
    /// Returns the redacted text, and whether it is whole.
    fn redact(&self, scanner: &mut RuleScanner) -> (String, bool) {
        let mut chain = scanner.open(self.traits, String::new());
        let mut text = String::new();
        let is_whole = scanner.push(&mut chain, &self.text, &mut text).is_ok()
            && self.is_complete
            && scanner.close(chain, &mut text).is_ok();
        (text, is_whole)
    }

    /// Only whole JSON can be split into its strings. A text that is cut off or blocked is scanned both as an escaped text
    /// and as JSON.
    fn redact_nested(&self, sets: &[RuleSet], scanner: &mut RuleScanner) -> (String, bool) {
        if self.is_complete
            && let Ok(masked) = scanner.edit(&self.text, self.traits)
        {
            return (masked.unwrap_or_else(|| self.text.clone()), true);
        }
        let (text, is_complete) = self.redact_escaped(sets);
        Self { text, traits: self.traits, is_complete }.redact(scanner)
    }

    fn redact_escaped(&self, sets: &[RuleSet]) -> (String, bool) {
        sets.iter().fold((self.text.clone(), self.is_complete), |(text, is_whole), set| {
            let scanned = set.scan_escaped(&text, is_whole);
            (scanned.text.into_owned(), is_whole && scanned.findings.blocked_by().is_none())
        })
    }
}

impl fmt::Debug for TextCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TextCollector").field("free_bytes", &self.store.free_bytes).finish_non_exhaustive()
    }
}

impl TextEditor for TextStore {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        let mut entry = self.open(traits, String::new());
        self.push(&mut entry, text, &mut String::new())?;
        self.close(entry, &mut String::new()).map(|_is_changed| None)
    }
}

impl DeltaEditor for TextStore {
    /// The index of the entry, unless the text is left out.
    type Open = Option<usize>;

    fn open(&mut self, traits: TextTraits, _flushed: String) -> Option<usize> {
        if !is_logged(traits) || self.omitted.pop() == Some(true) || self.is_truncated {
            return None;
        }
        if !self.entries.is_empty() {
            self.free_bytes = self.free_bytes.saturating_sub(TEXT_OVERHEAD_BYTES);
        }
        self.entries.push(Entry { text: String::new(), traits, is_complete: false });
        Some(self.entries.len() - 1)
    }

    fn push(&mut self, text: &mut Option<usize>, piece: &str, _out: &mut String) -> Result<()> {
        if let Some(entry) = text.and_then(|index| self.entries.get_mut(index)) {
            let kept = truncated(piece, self.free_bytes);
            entry.text.push_str(kept);
            self.free_bytes -= kept.len();
            if kept.len() < piece.len() {
                self.is_truncated = true;
                *text = None;
            }
        }
        Ok(())
    }

    fn close(&mut self, text: Option<usize>, _out: &mut String) -> Result<bool> {
        if let Some(entry) = text.and_then(|index| self.entries.get_mut(index)) {
            entry.is_complete = true;
        }
        Ok(false)
    }

    fn holds_tails(&self) -> bool {
        false
    }
}

impl TextSizes {
    /// Returns whether each text is left out, the last one first. Clients write system texts and unknown fields before or
    /// after the conversation, so they count as the oldest. The newest text is kept even if it must be cut.
    fn omit_oldest(&self, max_bytes: usize) -> Vec<bool> {
        let mut omitted = vec![false; self.0.len()];
        let mut newest_first: Vec<_> = self.0.iter().rev().zip(&mut omitted).collect();
        newest_first
            .sort_by_key(|((kind, _len), _is_omitted)| matches!(kind, TextKind::System | TextKind::Other));
        let mut total = 0;
        for ((_kind, len), is_omitted) in newest_first {
            *is_omitted = total > 0 && total + len > max_bytes;
            total += len + TEXT_OVERHEAD_BYTES;
        }
        omitted
    }
}

impl TextEditor for TextSizes {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        self.0.extend(is_logged(traits).then_some((traits.kind, text.len())));
        Ok(None)
    }
}

fn is_logged(traits: TextTraits) -> bool {
    !traits.is_repeat && traits.kind != TextKind::ToolDefinition
}
