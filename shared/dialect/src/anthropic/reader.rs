//! Reads an upstream's stream as canonical events.
//!
//! Only a stop reason or `message_stop` proves that a response is complete. Unknown event and block types are skipped,
//! as the API's versioning policy requires.

mod block;

use std::collections::BTreeMap;

use json::tree;

use self::block::IncomingBlock;
use super::error::upstream_error;
use super::stop;
use super::usage::UsageReports;
use crate::canon::{ChatEvent, ConversionError, ObjectReader, StopReason};
use crate::openai::StreamReadError;

/// Maximum number of blocks open at once. The API itself opens them one at a time.
const MAX_OPEN_BLOCKS: usize = 128;

/// Reads the events of one upstream stream.
#[derive(Debug, Default)]
pub struct AnthropicStreamReader {
    started: bool,
    stopped: bool,
    ended: bool,
    /// The stop reason of a `message_start` that holds the whole message.
    early_stop: Option<StopReason>,
    usage: UsageReports,
    open: BTreeMap<u64, IncomingBlock>,
    /// Number of parts started.
    parts: u32,
}

impl AnthropicStreamReader {
    /// Reads one event's payload; `kind` is the SSE event type.
    ///
    /// # Errors
    /// [`StreamReadError`] if the event is an error or is malformed. Do not read further after an error.
    pub fn read(
        &mut self,
        kind: Option<&[u8]>,
        data: &[u8],
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), StreamReadError> {
        let data = data.trim_ascii();
        // Some compatible servers end with `[DONE]`, which proves nothing in this API.
        if self.ended || data.is_empty() || data == b"[DONE]" {
            return Ok(());
        }
        let upstream_failure = || StreamReadError::Error(upstream_error(data).unwrap_or_default());
        let payload = match tree::parse(data) {
            Ok(payload) => payload,
            Err(_not_json) if kind == Some(b"error") => return Err(upstream_failure()),
            Err(_not_json) => return Err(StreamReadError::Malformed),
        };
        let mut payload = ObjectReader::new("", payload).map_err(malformed)?;
        let event_type = payload.string("type").map_err(malformed)?;
        let event_type =
            event_type.unwrap_or_else(|| String::from_utf8_lossy(kind.unwrap_or_default()).into_owned());
        if event_type == "error" || payload.has("error") {
            return Err(upstream_failure());
        }
        self.event(&event_type, &mut payload, events).map_err(malformed)
    }

    /// Handles the end of the stream's body.
    ///
    /// # Errors
    /// [`StreamReadError::Truncated`] if the response is incomplete.
    pub fn close(&mut self, events: &mut Vec<ChatEvent>) -> Result<(), StreamReadError> {
        match (self.ended, self.stopped) {
            (true, _) => Ok(()),
            (false, true) => {
                self.end(events);
                Ok(())
            }
            (false, false) => Err(StreamReadError::Truncated),
        }
    }

    /// Whether a stop reason was received.
    pub const fn is_complete(&self) -> bool {
        self.stopped
    }

    fn event(
        &mut self,
        event_type: &str,
        payload: &mut ObjectReader<'_>,
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), ConversionError> {
        match event_type {
            "message_start" => self.start(payload, events),
            "content_block_start" => self.open(payload, events),
            "content_block_delta" => self.delta(payload, events),
            "content_block_stop" => self.close_block(payload, events),
            "message_delta" => self.message(payload, events),
            "message_stop" if self.stopped || self.early_stop.is_some() => {
                if let Some(stop) = self.early_stop.take() {
                    self.stop(stop, events);
                }
                self.end(events);
                Ok(())
            }
            "message_stop" => Err(ConversionError::new("type", "ends a message without a stop reason")),
            "ping" => {
                events.push(ChatEvent::Ping);
                Ok(())
            }
            _newer => Ok(()),
        }
    }

    fn start(
        &mut self,
        payload: &mut ObjectReader<'_>,
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), ConversionError> {
        if std::mem::replace(&mut self.started, true) {
            return Err(ConversionError::new("type", "starts a second message"));
        }
        let mut message =
            payload.object("message")?.ok_or_else(|| ConversionError::new("message", "is missing"))?;
        let id = message.string("id")?;
        let model = message.string("model")?;
        events.push(ChatEvent::Start {
            id: id.unwrap_or_default(),
            model: model.unwrap_or_default(),
            created: None,
        });
        self.read_usage(&mut message, events);
        for (path, content) in message.items("content")? {
            self.begin_block(&mut ObjectReader::new(path, content)?, events)?.close(events);
        }
        self.early_stop = stop_reason(&mut message)?;
        Ok(())
    }

    fn read_usage(&mut self, of: &mut ObjectReader<'_>, events: &mut Vec<ChatEvent>) {
        if let Some(usage) = of.take("usage") {
            self.usage.add(&usage);
            events.extend(self.usage.usage().map(ChatEvent::Usage));
        }
    }

    fn open(
        &mut self,
        payload: &mut ObjectReader<'_>,
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), ConversionError> {
        let index = index(payload)?;
        if !self.started
            || self.stopped
            || self.open.len() >= MAX_OPEN_BLOCKS
            || self.open.contains_key(&index)
        {
            return Err(ConversionError::new("index", "opens a block that cannot be opened"));
        }
        let mut content = payload.object("content_block")?;
        let content = content.as_mut().ok_or_else(|| ConversionError::new("content_block", "is missing"))?;
        let block = self.begin_block(content, events)?;
        self.open.insert(index, block);
        Ok(())
    }

    fn begin_block(
        &mut self,
        content: &mut ObjectReader<'_>,
        events: &mut Vec<ChatEvent>,
    ) -> Result<IncomingBlock, ConversionError> {
        let block = IncomingBlock::open(self.parts, content, events)?;
        if block.has_part() {
            self.parts = self.parts.saturating_add(1);
        }
        Ok(block)
    }

    fn delta(
        &mut self,
        payload: &mut ObjectReader<'_>,
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), ConversionError> {
        let index = index(payload)?;
        let block =
            self.open.get_mut(&index).ok_or_else(|| ConversionError::new("index", "names no open block"))?;
        let mut delta = payload.object("delta")?;
        let delta = delta.as_mut().ok_or_else(|| ConversionError::new("delta", "is missing"))?;
        block.apply_delta(delta, events)
    }

    fn close_block(
        &mut self,
        payload: &mut ObjectReader<'_>,
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), ConversionError> {
        let index = index(payload)?;
        match self.open.remove(&index) {
            Some(block) => {
                block.close(events);
                Ok(())
            }
            // The block was closed with the message, which some servers end first.
            None if self.stopped => Ok(()),
            None => Err(ConversionError::new("index", "names no open block")),
        }
    }

    /// Handles `message_delta`: usage and, finally, the stop reason.
    fn message(
        &mut self,
        payload: &mut ObjectReader<'_>,
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), ConversionError> {
        if !self.started {
            return Err(ConversionError::new("type", "comes before the message starts"));
        }
        self.read_usage(payload, events);
        let Some(mut delta) = payload.object("delta")? else { return Ok(()) };
        if let Some(stop) = stop_reason(&mut delta)? {
            self.stop(stop, events);
        }
        Ok(())
    }

    /// Handles the first stop reason, and closes the blocks that the upstream left open.
    fn stop(&mut self, stop: StopReason, events: &mut Vec<ChatEvent>) {
        if !std::mem::replace(&mut self.stopped, true) {
            for block in std::mem::take(&mut self.open).into_values() {
                block.close(events);
            }
            events.push(ChatEvent::Stop { choice: 0, stop });
        }
    }

    fn end(&mut self, events: &mut Vec<ChatEvent>) {
        self.ended = true;
        events.push(ChatEvent::End);
    }
}

fn stop_reason(of: &mut ObjectReader<'_>) -> Result<Option<StopReason>, ConversionError> {
    let sequence = of.string("stop_sequence")?;
    Ok(of
        .string("stop_reason")?
        .filter(|reason| !reason.is_empty())
        .map(|reason| stop::read(&reason, sequence)))
}

fn index(payload: &mut ObjectReader<'_>) -> Result<u64, ConversionError> {
    payload.count("index")?.ok_or_else(|| ConversionError::new("index", "is missing"))
}

fn malformed(_error: ConversionError) -> StreamReadError {
    StreamReadError::Malformed
}
