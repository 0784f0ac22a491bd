//! Collects the texts of tensors, MCP messages and realtime events for the content log.

use std::sync::Arc;

use base::Code;
use bytes::Bytes;
use content::{BodyKind, TextCollector, TextKind};
use dialect::kserve::{InferDirection, grpc, rest};
use dialect::{ClientApi, ClientFormat};
use edge_front::identity::Caller;
use edge_front::ingress::ResponseBody;
use edge_front::rejection::Rejection;
use edge_route::arrival::Arrival;
use edge_route::convert::ParsedCall;
use http::{HeaderValue, Response};
use json::RawObject;
use wire::catalog::Operation;

use super::{LoggedCall, MAX_TEXT_BYTES};
use crate::guardrails::{CallPolicy, Guardrails};

impl CallPolicy {
    /// A policy that only collects texts, and so calls no guard.
    pub fn for_log(
        services: &Arc<Guardrails>,
        arrival: &Arrival,
        caller: &Caller,
        model: &str,
    ) -> Option<Arc<Self>> {
        Self::of(services, arrival, caller, model, || {
            Box::new(|_arrival, _body| Box::pin(async { Err(Rejection::truncated(Code::Unsupported)) }))
        })
    }

    /// Starts the entry of a call whose body is now `body`. A realtime session has one for each turn instead.
    pub(crate) async fn log_call(&self, call: &ParsedCall, body: &Bytes, is_refused: bool) {
        match call.operation() {
            Operation::Realtime if !is_refused => {}
            Operation::Infer if !is_refused => {
                self.edit_entry(Operation::Infer, |entry| match call.tensor_texts() {
                    Some(texts) => texts.for_each(|text| entry.input.add_text(TextKind::User, text)),
                    None => add_strings(&mut entry.input, body, |key| {
                        (!matches!(key, b"model" | b"user")).then_some(TextKind::User)
                    }),
                });
            }
            operation => self.log_request(operation, call.form(), body, is_refused).await,
        }
    }

    /// Adds a message of either side. A client's notification starts no entry, and a refused response is left out.
    pub async fn log_mcp_message(&self, kind: BodyKind, message: &Bytes, is_refused: bool) {
        let has_log = self.caller.principal().tenant_policy.content_log.is_some();
        match kind {
            BodyKind::Request(operation) => {
                if has_log && RawObject::parse(message).is_none_or(|fields| fields.get("id").is_some()) {
                    self.log_request(operation, ClientFormat::default(), message, is_refused).await;
                }
            }
            BodyKind::Response(_) => {
                if let Some(entry) = self.logged.lock().as_mut().filter(|_entry| !is_refused) {
                    entry.output.add_body(kind, message);
                }
            }
        }
    }

    /// Adds the texts of a client's realtime event, or of a server's event that ends a response or a transcription.
    /// Returns whether the event has output.
    pub fn log_session_event(&self, event: &[u8], is_from_client: bool) -> bool {
        let mut has_output = false;
        json::for_each_string(event, |keys, string| {
            let is_output = !is_from_client && keys.len() > 1;
            let kind = match keys.last().map(AsRef::as_ref) {
                Some(b"text" | b"transcript") if is_output => TextKind::Assistant,
                Some(b"text" | b"transcript") => TextKind::User,
                Some(b"instructions") if is_from_client => TextKind::System,
                Some(b"arguments") => TextKind::ToolArguments,
                Some(b"output") => TextKind::ToolResult,
                _other if keys.iter().rev().nth(1).is_some_and(|parent| **parent == *b"variables") => {
                    TextKind::User
                }
                _other => return,
            };
            has_output |= is_output;
            self.edit_entry(Operation::Realtime, |entry| {
                add_string(if is_output { &mut entry.output } else { &mut entry.input }, kind, string);
            });
        });
        has_output
    }

    /// Appends the text of a server's delta event to `streamed`, until that is longer than an entry keeps.
    pub fn add_session_delta(event: &[u8], streamed: &mut String) {
        let Some(fields) = RawObject::parse(event).filter(|_fields| streamed.len() <= MAX_TEXT_BYTES) else {
            return;
        };
        if fields
            .string("type")
            .is_some_and(|kind| kind.contains("text.delta") || kind.contains("transcript.delta"))
        {
            streamed.extend(fields.string("delta"));
        }
    }

    /// Adds the deltas of a response whose last event does not repeat them.
    pub fn log_session_deltas(&self, streamed: &str) {
        self.edit_entry(Operation::Realtime, |entry| entry.output.add_text(TextKind::Assistant, streamed));
    }

    /// Adds the strings of a JSON body on a passthrough route. `None` is a response that is not buffered.
    pub fn log_passthrough(&self, body: Option<&Bytes>, is_response: bool) {
        self.edit_entry(Operation::Passthrough, |entry| match body {
            Some(body) if is_response => {
                add_strings(&mut entry.output, body, |_key| Some(TextKind::Assistant));
            }
            Some(body) => add_strings(&mut entry.input, body, |_key| Some(TextKind::User)),
            None => entry.lacks_output = true,
        });
    }

    pub(super) fn log_output_tensors(&self, response: &Response<ResponseBody>) {
        self.edit_entry(Operation::Infer, |entry| {
            let Some(body) = response.body().as_buffered() else {
                entry.lacks_output = true;
                return;
            };
            let length = response.headers().get(rest::JSON_LENGTH_HEADER).map(HeaderValue::as_bytes);
            let message = if body.trim_ascii_start().starts_with(b"{") {
                rest::read(InferDirection::Response, body, length, &mut ClientApi::Openai.losses())
            } else {
                grpc::read(InferDirection::Response, body)
            };
            match message.ok().filter(|message| !message.tensors.is_empty()) {
                Some(message) => {
                    message.texts().for_each(|text| entry.output.add_text(TextKind::Assistant, text));
                }
                // The response of the generic endpoint has the shape that the model's mapping gives it.
                None => add_strings(&mut entry.output, body, |key| {
                    (key != b"model").then_some(TextKind::Assistant)
                }),
            }
        });
    }

    /// Passes the call's entry to `edit`, if its tenant has a log in this region.
    fn edit_entry(&self, operation: Operation, edit: impl FnOnce(&mut LoggedCall)) {
        let Some(settings) = &self.caller.principal().tenant_policy.content_log else { return };
        if !settings.regions.contains(&self.services.node.region) {
            return self.services.node.metrics.guardrails.count_log_entries("out_of_region", 1);
        }
        edit(self.logged.lock().get_or_insert_with(|| LoggedCall {
            operation,
            form: ClientFormat::default(),
            input: TextCollector::new(MAX_TEXT_BYTES),
            output: TextCollector::new(MAX_TEXT_BYTES),
            is_refused: false,
            lacks_output: false,
        }));
    }
}

/// Adds the strings of `json` for whose key `kind_of` has a kind.
fn add_strings(texts: &mut TextCollector, json: &[u8], kind_of: fn(&[u8]) -> Option<TextKind>) {
    json::for_each_string(json, |keys, string| {
        if let Some(kind) = kind_of(keys.last().map(AsRef::as_ref).unwrap_or_default()) {
            add_string(texts, kind, string);
        }
    });
}

fn add_string(texts: &mut TextCollector, kind: TextKind, quoted: &[u8]) {
    texts.add_text(kind, &String::from_utf8_lossy(&json::string::unquoted(quoted)));
}
