//! Enforces stop sequences on a translated response, for targets that take none.
//!
//! Output after a match is discarded, but the response is read to its end, and its stop reason is sent only then. The
//! client therefore gets, and pays by, the usage that the upstream reports.

use std::collections::BTreeMap;

use crate::canon::{ChatEvent, ChatResponse, ContentPart, PartDelta, PartStart, StopReason};

/// Limits on the stop sequences that the gateway enforces: their number, and the length of each in bytes.
const MAX_SEQUENCES: usize = 64;
const MAX_SEQUENCE_BYTES: usize = 1_024;

/// A call has too many stop sequences to enforce, or one that is too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must have at most {MAX_SEQUENCES} sequences of at most {MAX_SEQUENCE_BYTES} bytes for this model")]
pub struct StopLimitError;

/// The stop sequences of a call. None is empty.
#[derive(Clone, Debug, Default)]
pub struct StopSequences(Vec<String>);

/// Applies stop sequences to the events of one stream.
#[derive(Debug)]
pub(crate) struct StopFilter {
    sequences: StopSequences,
    /// The open parts by choice and part. A text part has the end of its text that may be the start of a sequence.
    open: BTreeMap<(u32, u32), Option<String>>,
    /// The sequence that ended each choice, until the choice's stop reason is sent.
    matched: BTreeMap<u32, String>,
}

impl StopSequences {
    /// Takes the non-empty `sequences`.
    ///
    /// # Errors
    /// [`StopLimitError`] if they exceed the limits.
    pub fn new(mut sequences: Vec<String>) -> Result<Self, StopLimitError> {
        sequences.retain(|sequence| !sequence.is_empty());
        let fits = sequences.len() <= MAX_SEQUENCES
            && sequences.iter().all(|sequence| sequence.len() <= MAX_SEQUENCE_BYTES);
        if fits { Ok(Self(sequences)) } else { Err(StopLimitError) }
    }

    /// Whether there is no sequence.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Ends each choice of a non-streaming response at its first match.
    pub fn apply(&self, response: &mut ChatResponse) {
        for choice in &mut response.choices {
            let found = choice.parts.iter_mut().enumerate().find_map(|(number, part)| {
                let ContentPart::Text { text, .. } = part else { return None };
                let (at, sequence) = self.find(text)?;
                text.truncate(at);
                Some((number + usize::from(at > 0), sequence))
            });
            if let Some((parts, sequence)) = found {
                choice.parts.truncate(parts);
                (choice.stop, choice.logprobs) =
                    (Some(StopReason::Sequence(Some(sequence.to_owned()))), None);
            } else {
                choice.stop = choice.stop.take().map(|stop| self.named(stop));
            }
        }
    }

    /// The match that is complete first, and its offset. It does not depend on how the text is split into events.
    fn find(&self, text: &str) -> Option<(usize, &str)> {
        let matches = self.0.iter().filter_map(|sequence| Some((text.find(sequence)?, sequence.as_str())));
        matches.min_by_key(|(at, sequence)| (at + sequence.len(), *at))
    }

    /// The offset of the longest end of `text` that a sequence starts with.
    fn partial_match(&self, text: &str) -> usize {
        let is_start = |at: &usize| {
            text.get(*at..).is_some_and(|end| self.0.iter().any(|sequence| sequence.starts_with(end)))
        };
        (text.len().saturating_sub(MAX_SEQUENCE_BYTES)..text.len()).find(is_start).unwrap_or(text.len())
    }

    /// Names the sequence of a stop that the upstream did not name, if there is only one.
    fn named(&self, stop: StopReason) -> StopReason {
        match (stop, self.0.as_slice()) {
            (StopReason::Sequence(None), [only]) => StopReason::Sequence(Some(only.clone())),
            (other, _) => other,
        }
    }
}

impl StopFilter {
    pub(crate) const fn new(sequences: StopSequences) -> Self {
        Self { sequences, open: BTreeMap::new(), matched: BTreeMap::new() }
    }

    /// Replaces `events` with those that the client gets.
    pub(crate) fn apply(&mut self, events: &mut Vec<ChatEvent>) {
        for event in std::mem::take(events) {
            self.add(event, events);
        }
    }

    fn add(&mut self, mut event: ChatEvent, out: &mut Vec<ChatEvent>) {
        let passes = match &mut event {
            ChatEvent::Open { choice, .. } | ChatEvent::Logprobs { choice, .. }
                if self.matched.contains_key(choice) =>
            {
                false
            }
            ChatEvent::Open { choice, part, opening } => {
                self.open.insert((*choice, *part), (*opening == PartStart::Text).then(String::new));
                true
            }
            ChatEvent::Delta { choice, part, delta } => self.add_delta((*choice, *part), delta),
            ChatEvent::Close { choice, part } => {
                let choice = *choice;
                let part = *part;
                let Some(held) = self.open.remove(&(choice, part)) else { return };
                let rest = held.filter(|held| !held.is_empty()).map(PartDelta::Text);
                out.extend(rest.map(|delta| ChatEvent::Delta { choice, part, delta }));
                true
            }
            ChatEvent::Stop { choice, stop } => {
                *stop = match self.matched.remove(choice) {
                    Some(sequence) => StopReason::Sequence(Some(sequence)),
                    None => self.sequences.named(stop.clone()),
                };
                true
            }
            ChatEvent::End => {
                let stop = |(choice, sequence)| ChatEvent::Stop {
                    choice,
                    stop: StopReason::Sequence(Some(sequence)),
                };
                out.extend(std::mem::take(&mut self.matched).into_iter().map(stop));
                true
            }
            ChatEvent::Start { .. } | ChatEvent::Logprobs { .. } | ChatEvent::Usage(_) | ChatEvent::Ping => {
                true
            }
        };
        if passes {
            out.push(event);
        }
    }

    /// Reduces `delta` to the text that cannot belong to a sequence, and returns whether anything is left.
    fn add_delta(&mut self, (choice, part): (u32, u32), delta: &mut PartDelta) -> bool {
        let Some(open) = self.open.get_mut(&(choice, part)) else { return false };
        let (Some(held), PartDelta::Text(text)) = (open, delta) else { return true };
        if self.matched.contains_key(&choice) {
            return false;
        }
        text.insert_str(0, held);
        held.clear();
        match self.sequences.find(text) {
            Some((at, sequence)) => {
                self.matched.insert(choice, sequence.to_owned());
                text.truncate(at);
            }
            None => *held = text.split_off(self.sequences.partial_match(text)),
        }
        !text.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::canon::{ReportedUsage, ResponseAssembler};

    fn sequences(all: &[&str]) -> StopSequences {
        StopSequences::new(all.iter().map(|one| (*one).to_owned()).collect()).unwrap()
    }

    /// Reasoning that mentions a sequence, text in `pieces`, a tool call and usage.
    fn events(pieces: &[&str]) -> Vec<ChatEvent> {
        let part = |part, opening, deltas: Vec<PartDelta>| {
            let deltas = deltas.into_iter().map(move |delta| ChatEvent::Delta { choice: 0, part, delta });
            let open = ChatEvent::Open { choice: 0, part, opening };
            [open].into_iter().chain(deltas).chain([ChatEvent::Close { choice: 0, part }])
        };
        let text = |text: &&str| PartDelta::Text((*text).to_owned());
        let call = PartStart::ToolCall { id: "c".to_owned(), name: "f".to_owned(), signature: None };
        part(0, PartStart::Reasoning, vec![text(&"say END")])
            .chain(part(1, PartStart::Text, pieces.iter().map(text).collect()))
            .chain(part(2, call, vec![PartDelta::Arguments("{}".to_owned())]))
            .chain([
                ChatEvent::Stop { choice: 0, stop: StopReason::ToolCalls },
                ChatEvent::Usage(ReportedUsage { input: 3, output: 40, ..ReportedUsage::default() }),
                ChatEvent::End,
            ])
            .collect()
    }

    fn assembled(events: Vec<ChatEvent>) -> ChatResponse {
        let mut assembler = ResponseAssembler::default();
        for event in events {
            assembler.add(event).unwrap();
        }
        assembler.response()
    }

    fn streamed(stops: &[&str], pieces: &[&str]) -> ChatResponse {
        let mut events = events(pieces);
        StopFilter::new(sequences(stops)).apply(&mut events);
        assembled(events)
    }

    #[test]
    fn a_response_ends_at_the_first_match_however_it_is_split() {
        let stops = ["a END b c", "END", "日本"];
        let text = "日 EN a END b c";
        let mut whole = assembled(events(&[text]));
        sequences(&stops).apply(&mut whole);
        let choice = &whole.choices[0];
        assert_eq!(choice.parts[1..], [ContentPart::text("日 EN a ")]);
        assert_eq!(choice.stop, Some(StopReason::Sequence(Some("END".to_owned()))));
        assert_eq!(whole.usage.unwrap().output, 40);
        for (at, _character) in text.char_indices() {
            assert_eq!(streamed(&stops, &<[&str; 2]>::from(text.split_at(at))), whole, "{at}");
        }
        assert_eq!(streamed(&stops, &text.split_inclusive(|_| true).collect::<Vec<_>>()), whole);
    }

    #[test]
    fn the_start_of_a_sequence_is_released_when_its_part_ends() {
        assert_eq!(streamed(&["END", ""], &["a E", "N"]), assembled(events(&["a EN"])));
    }

    #[test]
    fn sequences_are_limited() {
        assert_eq!(StopSequences::new(vec!["a".to_owned(); 65]).unwrap_err(), StopLimitError);
        assert_eq!(StopSequences::new(vec!["a".repeat(1_025)]).unwrap_err(), StopLimitError);
    }
}
