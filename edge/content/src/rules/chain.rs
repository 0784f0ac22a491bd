//! Passes one streamed text through every rule set.

use std::mem;

use guardrails::{Action, Findings, JsonStream, RuleSet, TextStream};

use super::{RuleScanner, Tally, may_be_json_answer};
use crate::error::Result;
use crate::text::{DeltaEditor, TextTraits, common_prefix_len, starts_as_json};
use crate::unique_keys::StreamedKeys;

/// The state of one text in each rule set.
pub(crate) struct ScanChain {
    /// Each with the index of its set.
    stages: Vec<(usize, Stage)>,
    /// Whether the text is an answer that is blank so far.
    may_become_json: bool,
    /// `None` unless the text is JSON and a rule masks.
    keys: Option<StreamedKeys>,
    is_repeat: bool,
    is_masked: bool,
    /// The input of the next stage.
    pending: String,
    spare: String,
    /// The end of an interrupted text, which is scanned again with its continuation but not sent again.
    already_sent: String,
}

enum Stage {
    Text(TextStream),
    Json(JsonStream),
    Ended,
}

impl DeltaEditor for RuleScanner {
    type Open = ScanChain;

    fn open(&mut self, traits: TextTraits, flushed: String) -> ScanChain {
        ScanChain {
            stages: self.sets.iter().map(|set| Stage::new(set, traits.is_json)).enumerate().collect(),
            may_become_json: may_be_json_answer(traits) && flushed.is_empty(),
            keys: (traits.is_json && self.sets.iter().any(|set| set.has_action(Action::Mask)))
                .then(StreamedKeys::default),
            is_repeat: traits.is_repeat,
            is_masked: false,
            pending: flushed.clone(),
            spare: String::new(),
            already_sent: flushed,
        }
    }

    fn push(&mut self, text: &mut ScanChain, piece: &str, out: &mut String) -> Result<()> {
        if text.may_become_json
            && let Some(is_json) = starts_as_json(piece)
        {
            text.may_become_json = false;
            if is_json {
                text.advance("", true, &mut self.tally, out)?;
                text.restart_as_json(&self.sets);
            }
        }
        text.advance(piece, false, &mut self.tally, out)
    }

    fn close(&mut self, mut text: ScanChain, out: &mut String) -> Result<bool> {
        text.advance("", true, &mut self.tally, out).map(|()| text.is_masked)
    }

    fn joins_values(&self) -> bool {
        self.drops_tokens
    }

    fn end_of_value_at(&self, text: &str, at: usize, is_complete: bool) -> Option<usize> {
        self.sets.iter().try_fold(at, |end, set| Some(set.end_of_value_at(text, at, is_complete)?.max(end)))
    }
}

impl ScanChain {
    fn restart_as_json(&mut self, sets: &[RuleSet]) {
        self.stages.clear();
        for (index, set) in sets.iter().enumerate() {
            let masks = set.has_action(Action::Mask);
            self.stages.push((index, Stage::new(set, masks)));
            if masks {
                self.stages.extend(set.member_rules().map(|members| (index, Stage::new(&members, false))));
                self.keys.get_or_insert_default();
            }
        }
    }

    /// After a block, the text before the match still passes through the later stages, which keep their tails.
    fn advance(&mut self, piece: &str, is_last: bool, tally: &mut Tally, out: &mut String) -> Result<()> {
        self.pending.push_str(piece);
        let mut result = Ok(());
        for (index, stage) in &mut self.stages {
            self.spare.clear();
            let mut found = stage.push(&self.pending, &mut self.spare);
            if is_last && result.is_ok() {
                found.merge(&stage.finish(&mut self.spare));
            }
            mem::swap(&mut self.pending, &mut self.spare);
            self.is_masked |= found.has_masked();
            let recorded = tally.record(*index, &found, self.is_repeat);
            result = result.and(recorded);
        }
        let repeated = common_prefix_len(&self.already_sent, &self.pending);
        let new = self.pending.get(repeated..).unwrap_or_default();
        self.already_sent.drain(..if new.is_empty() { repeated } else { self.already_sent.len() });
        match &mut self.keys {
            Some(keys) => {
                let numbered = keys.push(piece, new, out);
                result = result.and(numbered);
            }
            None => out.push_str(new),
        }
        self.pending.clear();
        result
    }
}

impl Stage {
    fn new(set: &RuleSet, is_json: bool) -> Self {
        if is_json { Self::Json(JsonStream::new(set)) } else { Self::Text(TextStream::new(set)) }
    }

    /// Returns the new findings, which also show a block.
    fn push(&mut self, piece: &str, out: &mut String) -> Findings {
        match self {
            Self::Text(stream) => {
                let _status = stream.push(piece, out);
                stream.take_findings()
            }
            Self::Json(stream) => {
                let _status = stream.push(piece, out);
                stream.take_findings()
            }
            Self::Ended => Findings::default(),
        }
    }

    fn finish(&mut self, out: &mut String) -> Findings {
        match mem::replace(self, Self::Ended) {
            Self::Text(stream) => stream.finish(out),
            Self::Json(stream) => stream.finish(out),
            Self::Ended => Findings::default(),
        }
    }
}
