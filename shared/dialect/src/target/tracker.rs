//! Follows a response of the Messages, Gemini or Responses API: its start, its end, its errors and its usage.
//!
//! Providers keep adding events, blocks and fields, so no other part of a response is validated here. Only conversion
//! needs to understand content, and has its own readers.

use std::slice;

use base::{HostedTool, Usage};
use json::tree::{self, Json};
use serde_json::json;

use super::UpstreamApi;
use super::fast_path::TextFastPath;
use crate::adapter::{embedded_error, upstream_failure};
use crate::anthropic::usage::UsageReports;
use crate::canon::{ChatEvent, ReportedUsage, UsageTracker};
use crate::gemini;
use crate::openai::{BadResponseError, StreamReadError};
use crate::priced_fields::parse_served_tier;
use crate::progress::is_filled;
use crate::usage::{ToolTally, UsageCounts};

/// The progress and the usage of one response.
#[derive(Debug, Default)]
pub(super) struct ResponseTracker {
    pub(super) api: UpstreamApi,
    pub(super) is_started: bool,
    /// Whether a stop reason was received for every choice.
    pub(super) is_complete: bool,
    /// Whether the API's last event was received.
    pub(super) is_ended: bool,
    usage: UsageTracker,
    fast_path: TextFastPath,
    tools: ToolTally,
    /// `tools` with the item of the Responses API that is in progress.
    running_tools: Option<ToolTally>,
    anthropic_reports: UsageReports,
    /// Whether a message had its stop reason from the start.
    is_whole_message: bool,
    /// One bit for each of Gemini's candidates that has started, and for each that has finished.
    candidates: u128,
    finished_candidates: u128,
}

impl ResponseTracker {
    pub(super) fn new(api: UpstreamApi) -> Self {
        Self { api, ..Self::default() }
    }

    /// The latest report and the tools that ran. An incomplete response has one more token per byte written since.
    pub(super) fn usage(&self) -> Option<Usage> {
        let reported = self.fast_path.apply_to(self.usage).usage(self.is_complete);
        let mut usage = self.running_tools.unwrap_or(self.tools).complete(reported)?;
        if self.api == UpstreamApi::Anthropic {
            // Tools alone would read as a report of 0 tokens, which this API can also give.
            let reported = reported?;
            // A result may belong to a call that an earlier, paused response has reported.
            if self.is_complete {
                usage.web_searches = reported.web_searches;
                usage.tools.set(HostedTool::WebFetch, reported.tools.get(HostedTool::WebFetch));
            }
            // Code that runs beside Anthropic's web tools is free.
            if usage.web_searches.is_some() || usage.tools.get(HostedTool::WebFetch) > 0 {
                usage.tools.set(HostedTool::CodeExecution, 0);
            }
        }
        Some(usage.to_billable())
    }

    /// Bytes of text after the latest report.
    pub(super) fn unreported_bytes(&self) -> u64 {
        self.fast_path.apply_to(self.usage).unreported(self.is_complete)
    }

    /// Reads a non-streaming response. Its usage is recorded also if it is an error.
    pub(super) fn read_body(&mut self, body: &[u8]) -> Result<(), BadResponseError> {
        let root = tree::parse(body).map_err(|_not_json| BadResponseError::Malformed)?;
        let has_result = match self.api {
            UpstreamApi::Anthropic => {
                self.read_message(&root);
                Ok(self.is_whole_message || !items(&root, "/content").is_empty())
            }
            UpstreamApi::Gemini => Ok(self.read_generation(&root)),
            UpstreamApi::Openai | UpstreamApi::Responses => self.read_response(&root).map(|()| true),
        };
        self.is_complete = true;
        self.check_error(&root, body, has_error(&root))?;
        has_result?.ok_or(BadResponseError::Empty)
    }

    /// Reads the payload of one event; `kind` is its SSE event type.
    pub(super) fn read_event(&mut self, kind: Option<&[u8]>, payload: &[u8]) -> Result<(), StreamReadError> {
        let is_error = kind == Some(b"error");
        if self.is_started && !is_error && self.fast_path.try_count(self.api, self.candidates, payload) {
            return Ok(());
        }
        self.usage = std::mem::take(&mut self.fast_path).apply_to(self.usage);
        let event = tree::parse(payload).unwrap_or_default();
        let name = match event.text("type") {
            "" => kind.and_then(|kind| str::from_utf8(kind).ok()).unwrap_or_default(),
            name => name,
        };
        // The `error` of an event with a type of its own may concern only a tool.
        let is_untyped =
            event.text("type").is_empty() || name.ends_with("error") || name.starts_with("message_");
        self.check_error(&event, payload, is_error || (is_untyped && has_error(&event)))?;
        match self.api {
            UpstreamApi::Anthropic => self.read_message_event(name, &event),
            UpstreamApi::Gemini => {
                self.read_generation(&event);
                Ok(())
            }
            UpstreamApi::Openai | UpstreamApi::Responses => self.read_response_event(name, &event),
        }
    }

    /// Fails if `value`, the parsed `payload`, is an error or not an object.
    fn check_error(&self, value: &Json<'_>, payload: &[u8], is_error: bool) -> Result<(), StreamReadError> {
        if !is_error && value.text("type") != "error" && value.text("object") != "error" {
            return value.is_object().ok_or(StreamReadError::Malformed);
        }
        let error = if self.api == UpstreamApi::Responses {
            embedded_error(&value.to_value()).or_else(|| embedded_error(&json!({"error": value.to_value()})))
        } else {
            self.api.upstream_error(payload)
        };
        Err(StreamReadError::Error(error.unwrap_or_default()))
    }

    fn report(&mut self, usage: Option<ReportedUsage>) {
        if let Some(usage) = usage {
            self.usage.add(&ChatEvent::Usage(usage));
        }
    }

    fn read_message_event(&mut self, name: &str, event: &Json<'_>) -> Result<(), StreamReadError> {
        match (name, self.is_started) {
            ("message_start", false) => {
                self.read_message(event.get("message").ok_or(StreamReadError::Malformed)?);
                self.is_started = true;
            }
            ("content_block_start" | "content_block_delta", true) => {
                event
                    .get("content_block")
                    .or_else(|| event.get("delta"))
                    .into_iter()
                    .for_each(|block| self.read_block(block));
            }
            ("message_delta", true) => {
                self.read_message_usage(event);
                self.is_complete |= event.pointer("/delta/stop_reason").is_some_and(is_filled);
            }
            ("message_stop", true) if self.is_complete || self.is_whole_message => {
                (self.is_complete, self.is_ended) = (true, true);
            }
            // The stream has lost its start or its stop reason, or starts again.
            (
                "message_start"
                | "content_block_start"
                | "content_block_delta"
                | "message_delta"
                | "message_stop",
                _,
            ) => {
                return Err(StreamReadError::Malformed);
            }
            _other => {}
        }
        Ok(())
    }

    fn read_message(&mut self, message: &Json<'_>) {
        items(message, "/content").iter().for_each(|block| self.read_block(block));
        self.read_message_usage(message);
        self.is_whole_message = message.get("stop_reason").is_some_and(is_filled);
    }

    fn read_block(&mut self, block: &Json<'_>) {
        self.tools.add_block(block);
        for name in ["text", "thinking", "partial_json"] {
            self.usage.add_bytes(block.text(name).len() as u64);
        }
    }

    fn read_message_usage(&mut self, of: &Json<'_>) {
        if let Some(usage) = of.get("usage") {
            self.anthropic_reports.add(&usage.to_value());
            self.report(self.anthropic_reports.usage());
        }
    }

    /// Reads a response or an event of Gemini's API, and returns whether it has content or a finish reason.
    fn read_generation(&mut self, response: &Json<'_>) -> bool {
        let candidates = items(response, "/candidates");
        let mut has_content = false;
        self.tools.add_candidates(candidates);
        for (position, candidate) in (0_u64..).zip(candidates) {
            let bit = 1_u128 << candidate.get("index").and_then(Json::as_u64).unwrap_or(position).min(127);
            self.candidates |= bit;
            if has_reason(candidate, ["/finishReason", "/finish_reason"]) {
                self.finished_candidates |= bit;
            }
            for part in items(candidate, "/content/parts") {
                has_content |= is_filled(part);
                let arguments =
                    part.pointer("/functionCall/args").map_or(0, |arguments| arguments.to_text().len());
                self.usage.add_bytes((part.text("text").len() + arguments) as u64);
            }
        }
        if candidates.is_empty()
            && has_reason(response, ["/promptFeedback/blockReason", "/prompt_feedback/block_reason"])
        {
            self.candidates |= 1;
            self.finished_candidates |= 1;
        }
        let usage = response.get("usageMetadata").or_else(|| response.get("usage_metadata"));
        self.report(usage.and_then(|usage| gemini::usage::read(&usage.to_value())));
        self.is_started = self.candidates != 0;
        self.is_complete = self.is_started && self.candidates == self.finished_candidates;
        has_content || self.finished_candidates != 0
    }

    /// The response starts with its first output, not with `response.created`.
    fn read_response_event(&mut self, name: &str, event: &Json<'_>) -> Result<(), StreamReadError> {
        self.is_started |= event.has("item") || event.get("delta").is_some_and(is_filled);
        match (name.trim_start_matches("response."), event.get("item"), event.get("response")) {
            ("output_item.added", Some(item), _) => add_item(self.running_tools.insert(self.tools), item),
            ("output_item.done", Some(item), _) => {
                add_item(&mut self.tools, item);
                self.running_tools = None;
            }
            ("completed" | "incomplete" | "failed", _, response) => {
                self.read_response(response.ok_or(StreamReadError::Malformed)?)?;
                self.is_ended = true;
            }
            // An unknown event that has the final usage may be the last one.
            (_, _, Some(response))
                if response.has("usage")
                    && !matches!(response.text("status"), "" | "queued" | "in_progress")
                    && self.is_started =>
            {
                self.read_response(response)?;
            }
            _other => {}
        }
        Ok(())
    }

    /// Reads a finished response of the Responses API.
    fn read_response(&mut self, response: &Json<'_>) -> Result<(), StreamReadError> {
        let output = items(response, "/output");
        // Some servers do not repeat the streamed items.
        if !output.is_empty() {
            (self.tools, self.running_tools) = (ToolTally::default(), None);
            output.iter().for_each(|item| add_item(&mut self.tools, item));
        }
        let usage = response.get("usage").and_then(|usage| UsageCounts::read(&usage.to_text()).usage());
        let service_tier = parse_served_tier(response.text("service_tier"));
        self.report(usage.map(|usage| ReportedUsage { service_tier, ..usage }));
        self.check_error(response, &[], has_error(response))?;
        match response.text("status") {
            // A compaction has no status.
            "" if response.text("object") != "response.compaction" => Err(StreamReadError::Malformed),
            status @ ("failed" | "cancelled" | "queued" | "in_progress") => {
                Err(upstream_failure(format!("the response is {status}"), None))
            }
            _finished => {
                (self.is_started, self.is_complete) = (true, true);
                Ok(())
            }
        }
    }
}

fn add_item(tools: &mut ToolTally, item: &Json<'_>) {
    tools.add_item(|pointer| item.pointer(pointer).and_then(Json::as_str).unwrap_or_default());
}

/// The list at `pointer`. Google's JSON may give a list of one as its element.
fn items<'a, 'b>(value: &'a Json<'b>, pointer: &str) -> &'a [Json<'b>] {
    value
        .pointer(pointer)
        .map(|list| if list.is_object() { slice::from_ref(list) } else { list.items() })
        .unwrap_or_default()
}

/// Google may wrap an error in a list.
fn has_error(payload: &Json<'_>) -> bool {
    payload.items().first().unwrap_or(payload).get("error").is_some_and(is_filled)
}

/// Whether a protobuf enum, by name or by number, is set under one of its two spellings.
fn has_reason(of: &Json<'_>, pointers: [&str; 2]) -> bool {
    pointers.into_iter().filter_map(|pointer| of.pointer(pointer)).any(|reason| match reason.as_str() {
        Some(name) => !name.is_empty() && !name.ends_with("_UNSPECIFIED"),
        None => reason.as_u64().is_some_and(|number| number > 0),
    })
}
