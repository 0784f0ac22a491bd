//! Follows a stream's text, and rewrites the events of later segments so that they extend the first one.

use base::{Tokens, Usage};
use bytes::Bytes;
use json::framing::sse::{self, read_event};
use json::tree::{self, Json};
use serde_json::Value;
use wire::catalog::policy::PrefillStyle;

use super::chunks::ChunkIdentity;
use super::messages::ContentBlocks;
use super::{CarriedUsage, Obstacle, Prefill, StreamShape};
use crate::{UpstreamApi, UpstreamStreamMeter};

/// The end marker of OpenAI's streams.
const DONE: &[u8] = b"[DONE]";

/// Joins the segments of one stream. The first segment's bytes pass unchanged.
#[derive(Debug)]
pub struct StreamSplicer {
    shape: StreamShape,
    style: PrefillStyle,
    answer: Answer,
    identity: ChunkIdentity,
    blocks: ContentBlocks,
    /// The usage that the first segment's preamble reported.
    prompt: Option<Usage>,
    /// Set from the second segment on.
    seam: Option<Seam>,
}

/// The answer that the client has received so far.
#[derive(Debug, Default)]
pub(super) struct Answer {
    text: String,
    max_bytes: usize,
    /// Text deltas of the current segment up to the last one with more than whitespace.
    deltas: u64,
    /// Deltas after those, all of whitespace.
    blank_deltas: u64,
    obstacle: Option<Obstacle>,
    is_finished: bool,
}

/// The state of a later segment.
#[derive(Debug)]
pub(super) struct Seam {
    carried: CarriedUsage,
    meter: UpstreamStreamMeter,
    /// The prefill, until the first text shows whether the upstream repeats it.
    echo: Option<String>,
    /// Whitespace that the client has, but that the prefill lacks. It is dropped if the model writes it again.
    trimmed: String,
}

impl StreamSplicer {
    /// A splicer that keeps at most `max_bytes` of text.
    pub fn new(shape: StreamShape, style: PrefillStyle, max_bytes: usize) -> Self {
        Self {
            shape,
            style,
            answer: Answer { max_bytes, ..Answer::default() },
            identity: ChunkIdentity::default(),
            blocks: ContentBlocks::default(),
            prompt: None,
            seam: None,
        }
    }

    /// Takes complete events of the current segment, and returns them as events of the whole stream.
    pub fn pass(&mut self, events: Bytes) -> Bytes {
        let events = if self.seam.is_some() { self.rewrite(&events) } else { events };
        if self.seam.is_some() || self.answer.obstacle.is_none() {
            sse::split_events(&events).iter().for_each(|event| self.observe(event));
        }
        events
    }

    /// The reason why the answer so far cannot be continued.
    pub fn obstacle(&self) -> Option<Obstacle> {
        // Chat templates move or remove reasoning that a server has left in the text.
        let has_reasoning = self.shape == StreamShape::Chat && self.answer.text.contains("<think>");
        (self.answer.obstacle)
            .or_else(|| self.answer.is_finished.then_some(Obstacle::NotText))
            .or_else(|| has_reasoning.then_some(Obstacle::Reasoning))
    }

    /// Whether a later segment has not reached a finish reason or an end marker.
    pub const fn is_unfinished(&self) -> bool {
        self.seam.is_some() && !self.answer.is_finished
    }

    /// The number of the current segment's text deltas that a prefill would hold. Each is at least one token.
    pub const fn deltas(&self) -> u64 {
        self.answer.deltas
    }

    /// The length of the text that a prefill would hold.
    pub fn text_bytes(&self) -> u64 {
        self.answer.text.trim_end().len() as u64
    }

    /// The usage that the first upstream reported before its content.
    pub const fn prompt(&self) -> Option<Usage> {
        self.prompt
    }

    /// The prefill that continues the answer, whose text has used `tokens` of the output cap.
    pub fn prefill(&self, tokens: Tokens) -> Prefill {
        Prefill { shape: self.shape, style: self.style, text: self.answer.text.trim_end().to_owned(), tokens }
    }

    /// Starts the segment of an upstream that was sent [`Self::prefill`].
    pub fn begin_segment(&mut self, carried: CarriedUsage) {
        let text = &self.answer.text;
        let prefill = self.answer.text.trim_end();
        let may_echo = (self.shape, self.style) == (StreamShape::Chat, PrefillStyle::LlamaCpp);
        self.seam = Some(Seam {
            carried,
            meter: self.new_meter(),
            echo: Some(prefill.trim_start()).filter(|echo| may_echo && !echo.is_empty()).map(str::to_owned),
            trimmed: text.get(prefill.len()..).unwrap_or_default().to_owned(),
        });
        self.answer.deltas = 0;
        self.blocks.begin_segment();
    }

    fn new_meter(&self) -> UpstreamStreamMeter {
        let is_messages = self.shape == StreamShape::Messages;
        UpstreamStreamMeter::new(
            if is_messages { UpstreamApi::Anthropic } else { UpstreamApi::Openai },
            false,
        )
    }

    fn observe(&mut self, event: &[u8]) {
        let payload = read_event(event).data.lines().join(&b'\n');
        match tree::parse(&payload) {
            Ok(parsed) if self.shape == StreamShape::Messages => {
                if parsed.text("type") == "message_start" {
                    let mut meter = self.new_meter();
                    meter.inspect(event);
                    self.prompt = meter.usage().filter(|usage| usage.input > Tokens(0));
                }
                self.blocks.observe(&parsed, &mut self.answer);
            }
            Ok(parsed) => self.identity.observe(&parsed, &mut self.answer),
            Err(_comment) if payload.trim_ascii().is_empty() => {}
            Err(_marker) if payload.trim_ascii() == DONE => self.answer.finish(),
            Err(_unreadable) => self.answer.block(Obstacle::NotText),
        }
    }

    /// Comments and event ids are dropped: the first upstream's ids would start again.
    fn rewrite(&mut self, events: &Bytes) -> Bytes {
        let Some(seam) = &mut self.seam else { return events.clone() };
        let mut out = Vec::with_capacity(events.len());
        for event in sse::split_events(events) {
            seam.meter.inspect(&event);
            let payload = read_event(&event).data.lines().join(&b'\n');
            match serde_json::from_slice::<Value>(&payload) {
                Ok(parsed) if self.shape == StreamShape::Messages => {
                    self.blocks.rewrite(parsed, seam, &mut out);
                }
                Ok(parsed) => self.identity.rewrite(parsed, seam, &mut out),
                Err(_comment) if payload.trim_ascii().is_empty() => {}
                Err(_marker) => out.extend_from_slice(&event),
            }
        }
        out.into()
    }
}

impl Answer {
    pub(super) fn add(&mut self, text: &str) {
        if text.is_empty() || self.obstacle.is_some() {
            return;
        }
        if self.text.len().saturating_add(text.len()) > self.max_bytes {
            return self.block(Obstacle::TextTooLong);
        }
        self.text.push_str(text);
        self.blank_deltas += 1;
        if !text.trim().is_empty() {
            self.deltas += std::mem::take(&mut self.blank_deltas);
        }
    }

    /// Records the first obstacle, and frees the text.
    pub(super) fn block(&mut self, obstacle: Obstacle) {
        self.obstacle.get_or_insert(obstacle);
        self.text = String::new();
    }

    pub(super) const fn finish(&mut self) {
        self.is_finished = true;
    }
}

impl Seam {
    /// Removes from a text delta what the client already has.
    ///
    /// Releases of llama.cpp that repeat the prefill send all of it with the first new token. Any other delta of theirs
    /// is one token, so a model that repeats its own words is not mistaken for an echo.
    pub(super) fn remove_repeated(&mut self, delta: &mut String) {
        if delta.is_empty() {
            return;
        }
        let mut rest = delta.as_str();
        if let Some(echo) = self.echo.take()
            && let Some(after) = rest.trim_start().strip_prefix(echo.as_str())
            && (!after.is_empty() || self.carried.usage.output > Tokens(1))
        {
            rest = after;
        }
        let same = rest.chars().zip(self.trimmed.chars()).take_while(|(new, old)| new == old);
        let same: usize = same.map(|(new, _old)| new.len_utf8()).sum();
        let rest = rest.get(same..).unwrap_or_default().to_owned();
        self.trimmed = if rest.is_empty() { self.trimmed.split_off(same) } else { String::new() };
        *delta = rest;
    }

    /// The whole stream's usage by the upstream's latest report.
    pub(super) fn total(&self) -> Option<Usage> {
        Some(self.carried.with_report(self.meter.usage()?))
    }

    /// Whether [`Self::total`] divides its tokens between input and output by an estimate.
    pub(super) const fn is_estimated(&self) -> bool {
        !self.carried.is_prompt_reported
    }
}

/// Whether a member of a delta carries anything.
pub(super) fn is_filled(value: &Json<'_>) -> bool {
    match value.as_str() {
        Some(text) => !text.is_empty(),
        None => !value.items().is_empty() || !value.members().is_empty(),
    }
}
