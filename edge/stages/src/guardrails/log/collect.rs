//! Collects the texts of a call for the content log: the request after its guardrails, and the response as it is sent.

mod protocols;

use std::sync::{Arc, LazyLock};

use base::TenantId;
use bytes::Bytes;
use content::{BodyKind, Text, TextCollector};
use dialect::ClientFormat;
use dialect::gemini::ResponseFraming;
use edge_front::ingress::ResponseBody;
use edge_front::ingress::event_stream::is_event_stream;
use edge_front::ingress::observer::BodyObserver;
use edge_front::rejection::HandlerResult;
use edge_front::snapshot::guardrails::CompiledGuardrail;
use guardrails::{Action, Builtin, Detector, RuleSet, RuleSpec};
use telemetry::record::{GuardrailResult, GuardrailStage};
use wire::catalog::Operation;
use wire::edge_query::{ContentEntry, LoggedText};

use super::StoredEntry;
use crate::guardrails::{CallPolicy, response};

/// The most text that an entry keeps of the request, and of the response.
const MAX_TEXT_BYTES: usize = 64 * 1024;

/// Redacts a log that names no guardrail.
static ALL_DETECTORS: LazyLock<Option<RuleSet>> = LazyLock::new(|| {
    let mask = |builtin: Builtin| RuleSpec::new(builtin.as_str(), Detector::Builtin(builtin), Action::Mask);
    RuleSet::compile(&Builtin::ALL.map(mask)).ok()
});

/// The texts of a call in progress.
pub(crate) struct LoggedCall {
    operation: Operation,
    form: ClientFormat,
    input: TextCollector,
    output: TextCollector,
    /// Whether the guardrails refused the request, which is then not masked.
    is_refused: bool,
    /// Whether the response was too large to be buffered.
    lacks_output: bool,
}

/// An entry whose texts are not redacted yet.
pub(super) struct PendingEntry {
    pub(super) tenant: TenantId,
    stored: StoredEntry,
    call: LoggedCall,
    redacting: Vec<Arc<CompiledGuardrail>>,
    uses_all_detectors: bool,
}

impl CallPolicy {
    /// Starts the call's entry, if its tenant has a log in this region.
    pub(crate) async fn log_request(
        &self,
        operation: Operation,
        form: ClientFormat,
        body: &Bytes,
        is_refused: bool,
    ) {
        let Some(settings) = &self.caller.principal().tenant_policy.content_log else { return };
        if !settings.regions.contains(&self.services.node.region) {
            return self.services.node.metrics.guardrails.count_log_entries("out_of_region", 1);
        }
        // The log cannot repeat the masks of an external guard.
        let is_withheld =
            is_refused && self.at(GuardrailStage::Request).any(|one| one.is_external() && one.is_enforced());
        let empty = || TextCollector::new(MAX_TEXT_BYTES);
        let input =
            if is_withheld { empty() } else { self.collect(BodyKind::Request(operation), body).await };
        *self.logged.lock() =
            Some(LoggedCall { operation, form, input, output: empty(), is_refused, lacks_output: false });
    }

    /// Adds the texts of the client's response to the call's entry, those of a stream as they are sent.
    pub async fn log_response(self: Arc<Self>, result: &mut HandlerResult) {
        let Ok(response) = result else { return };
        let call = self.logged.lock().as_ref().map(|call| (call.operation, call.form));
        if matches!(call, Some((Operation::Passthrough, _))) {
            return self.log_passthrough(response.body().as_buffered(), true);
        }
        if matches!(call, Some((Operation::Infer, _))) {
            return self.log_output_tensors(response);
        }
        let Some((operation, form)) = call.filter(|call| response::has_text(call.0)) else { return };
        let is_stream = is_event_stream(response.headers()) || form.framing == ResponseFraming::Array;
        match response.body().as_buffered().cloned() {
            Some(events) if is_stream => self.log_events(&events),
            Some(body) => {
                let output = self.collect(BodyKind::Response(operation), &body).await;
                if let Some(call) = self.logged.lock().as_mut() {
                    call.output = output;
                }
            }
            None if is_stream => {
                let body = std::mem::replace(response.body_mut(), ResponseBody::buffered(Bytes::new()));
                let stall_monitor = self.services.node.stall_monitor.clone();
                *response.body_mut() = body.observed(&stall_monitor, LoggedEvents(self));
            }
            None => self.logged.lock().iter_mut().for_each(|call| call.lacks_output = true),
        }
    }

    /// Queues the call's entry, if it has one.
    pub(crate) fn submit_log_entry(&self) {
        let principal = self.caller.principal();
        let call = self.logged.lock().take();
        let Some((call, settings)) = call.zip(principal.tenant_policy.content_log.as_ref()) else { return };
        let results = self.results.lock();
        let entry = ContentEntry {
            request: self.origin.request.to_string(),
            at: self.services.node.host.wall(),
            node: self.services.node.name.clone(),
            key: principal.key.clone(),
            model: self.origin.model.clone(),
            input: Vec::new(),
            output: Vec::new(),
            truncated: false,
            blocked_by: results
                .iter()
                .find(|one| one.result == GuardrailResult::Blocked)
                .map(|one| one.name.clone()),
        };
        let regions = settings.regions.iter().filter(|region| self.caller.residency().allows(*region));
        let named = settings.redact.iter().filter_map(|name| self.caller.snapshot().guardrails().get(name));
        let own = self.at(GuardrailStage::Request).filter(|one| call.is_refused && !one.is_external());
        self.services.log.submit(PendingEntry {
            tenant: principal.tenant_id.clone(),
            stored: StoredEntry { regions: regions.cloned().collect(), entry },
            redacting: own.chain(named).cloned().collect(),
            uses_all_detectors: settings.redact.is_empty(),
            call,
        });
    }

    async fn collect(&self, kind: BodyKind, body: &Bytes) -> TextCollector {
        let mut texts = TextCollector::new(MAX_TEXT_BYTES);
        let body = body.clone();
        let collecting = self.compute(body.len(), move || {
            texts.add_body(kind, &body);
            texts
        });
        collecting.await.unwrap_or_else(|_interrupted| TextCollector::new(MAX_TEXT_BYTES))
    }

    fn log_events(&self, events: &Bytes) {
        if let Some(call) = self.logged.lock().as_mut() {
            call.output.add_events(call.form, events);
        }
    }
}

/// Adds the events of a response to its call's log entry.
struct LoggedEvents(Arc<CallPolicy>);

impl BodyObserver for LoggedEvents {
    fn on_chunk(&mut self, events: Bytes) -> Bytes {
        self.0.log_events(&events);
        events
    }
}

impl PendingEntry {
    /// The redacted entry as a line of JSON; `None` if it cannot be redacted.
    pub(super) fn into_line(self) -> Option<Vec<u8>> {
        let sets = self.redacting.iter().map(|guardrail| guardrail.redaction().cloned());
        let sets: Vec<_> =
            sets.chain(self.uses_all_detectors.then(|| ALL_DETECTORS.clone())).collect::<Option<_>>()?;
        let input = self.call.input.finish(&sets);
        let output = self.call.output.finish(&sets);
        let mut stored = self.stored;
        let logged = |Text { kind, text }| LoggedText { kind: kind.as_str().to_owned(), text };
        stored.entry.truncated = input.is_truncated || output.is_truncated || self.call.lacks_output;
        stored.entry.input = input.texts.into_iter().map(logged).collect();
        stored.entry.output = output.texts.into_iter().map(logged).collect();
        let mut line = serde_json::to_vec(&stored).ok()?;
        line.push(b'\n');
        Some(line)
    }
}
