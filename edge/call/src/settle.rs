//! Settlement: the stage where a request is billed.
//!
//! A [`CallState`] is created at admission and follows the call through dispatch and response. It is settled exactly
//! once: when the response ends, when the call fails, or on drop if the client disconnects (`disconnect`). All three
//! paths end in `OpenCall::settle`, which:
//!
//! 1. Computes the bill (`bill`) at the price that the hold was computed with.
//! 2. Charges any remaining worst case to the provider's budgets (`risk`, `overhead`).
//! 3. Reports the actual tokens to the rate limiters.
//! 4. Settles the hold, which releases the unused credit and spools the receipt for central.
//! 5. Calls the hooks of the optional stages, and reports the call's summary.
//!
//! The charge is the usage that the upstream reported, or else an estimate (`estimate`); the hold's bound is never
//! billed. A call that fails before its first content costs the client nothing, nor does one that is cancelled before an
//! upstream can have seen it. A realtime session is billed per response (`per_response`), and a crash is covered by the
//! intent log (`intent`). A stream that is continued at another upstream is billed by `segments`.

mod answer_check;
mod attempt;
mod bill;
mod charge;
mod disconnect;
mod empty;
mod estimate;
mod intent;
mod metered;
mod names;
mod output;
mod overhead;
mod per_response;
mod replica_wait;
mod rollout;
mod segments;
mod service;
mod tags;
pub mod wait_group;

use std::sync::Arc;

use base::{Blame, Code, Mono, Name, RequestId, Usage};
use bytes::Bytes;
use dialect::ClientApi;
use dialect::canon::LossReport;
use edge_core::bound::CostBound;
use edge_core::plan::{ModelCandidate, TargetAttempt};
use edge_front::identity::Caller;
use edge_front::limits::LimitRefusal;
use edge_front::snapshot::budgets::PayingBudget;
use edge_link::regions::InFlightGuard;
use edge_route::arrival::Arrival;
use edge_route::arrival::origin::CallOrigin;
use edge_route::convert::ParsedCall;
use edge_route::request::RequestDetails;
use edge_route::routing::strategy::OutstandingCall;
use edge_route::routing::{CallRoute, served_by};
use egress::{CallError, CallProgress};
use http::{HeaderMap, HeaderValue};
use wire::call::{AttemptNote, CallTail};
use wire::ledger::{Outcome, Receipt, ReceiptKind, ReceiptRouting};

use super::observe::debug::DebugInfo;
use crate::admission::{self, AdmissionPermit, thresholds};
use crate::observe::attempts::AttemptHistory;
use crate::observe::summary::{CallEnd, CallSummary, CallTimes, SentResponse, SettledCall};
use attempt::AttemptTimer;
use bill::CallBill;
use charge::CallCharge;
use metered::{BudgetStop, CostMeter};
use output::OutputText;
pub use service::{CallHook, CallHooks, Settlement};

/// The state of an admitted call until its settlement. Dropping it unsettled means that the client disconnected.
#[derive(Debug)]
pub struct CallState(Option<Box<OpenCall>>);

/// The data of a call that is not settled yet.
#[derive(Debug)]
pub struct OpenCall {
    pub(crate) services: Arc<Settlement>,
    hooks: CallHooks,
    pub details: RequestDetails,
    pub arrival: Box<Arrival>,
    pub caller: Caller,
    permit: AdmissionPermit,
    pub times: CallTimes,
    pub attempts: AttemptHistory,
    current: CurrentAttempt,
    pub response: SentResponse,
    billing: BillingState,
    /// Whether the stream may be continued at another upstream, which needs the request's headers again.
    may_continue: bool,
    /// Whether the client's stream ends with usage.
    pub expects_usage: bool,
    /// Set once the call is about to try a model of a rollout.
    rollout: Option<Box<rollout::RolloutProbe>>,
    /// Set once the stream has been interrupted and is being continued.
    segments: Option<Box<segments::ClosedSegments>>,
}

/// The attempt in progress, or the one that serves the response.
#[derive(Debug)]
struct CurrentAttempt {
    /// Timing of the attempt in progress.
    timer: Option<AttemptTimer>,
    /// Counts the winning attempt as in flight at its site.
    in_flight: Option<InFlightGuard>,
    /// Counts the last attempt at its model, for strategies.
    outstanding: Option<OutstandingCall>,
    /// How far the attempt has come, for settlement if the client disconnects now.
    progress: CallProgress,
    /// The tail of the last attempt, if a timeout of the client's own ended it before its response.
    timed_out: Option<Box<CallTail>>,
    /// Whether the response has had no output so far; `None` unless routing or the list of problems needs to know.
    is_empty: Option<bool>,
    /// Whether the call could have used another model.
    has_choice: bool,
}

/// What the bill depends on besides the usage that the upstream reports.
#[derive(Debug, Default)]
struct BillingState {
    /// The part of a realtime session that earlier receipts cover.
    paid: per_response::PaidInstalments,
    /// Whether the request asks for more than a little reasoning.
    asks_reasoning: bool,
    /// The stream's running cost, if a strict budget pays.
    meter: Option<CostMeter>,
    /// The response's text so far, if it is text.
    output: Option<OutputText>,
    /// The time at which the call's progress is next recorded in the intent log.
    progress_due: Mono,
    /// Whether the upstream finished a response that did not reach the client whole.
    upstream_finished: bool,
    /// Set if the stream was ended because it used up a hold.
    budget_stop: Option<BudgetStop>,
    /// Whether the upstream of a passthrough route has answered with an error status.
    is_refused: bool,
    /// The MCP tool that is called.
    tool: Option<String>,
}

impl CallState {
    /// The call's data; `None` once it is settled.
    pub fn view(&self) -> Option<&OpenCall> {
        self.0.as_deref()
    }

    /// Acquires the limiter of `model` before an attempt at it.
    ///
    /// # Errors
    /// [`LimitRefusal`] if the model is at its limit.
    pub(crate) async fn acquire_model_limit(
        &mut self,
        route: &CallRoute,
        model: &ModelCandidate,
    ) -> Result<(), Box<LimitRefusal>> {
        let Some(open) = &mut self.0 else { return Ok(()) };
        open.enter_rollout(route, model);
        let lacking = admission::model_limit_request(&open.caller, route, model)
            .filter(|request| !open.permit.holds_model(request.limiter));
        let Some(request) = lacking else { return Ok(()) };
        Box::pin(open.permit.switch_model(request.cloned(), open.services.now())).await
    }

    /// Records the start of an attempt.
    pub(crate) fn begin_attempt(&mut self, attempt: &TargetAttempt, bound: CostBound, losses: LossReport) {
        if let Some(open) = &mut self.0 {
            open.attempts.archive();
            if open.attempts.last.is_none() || !base::mutant!(FirstModelBilled) {
                open.attempts.last = Some((attempt.clone(), open.attempt_bound(bound)));
            }
            open.attempts.count += 1;
            open.begin_rollout_attempt(&attempt.candidate);
            open.attempts.losses = losses;
            (open.attempts.provider_key, open.attempts.upstream_request_id) = (None, None);
            open.hooks
                .iter()
                .for_each(|hook| hook.on_attempt(&attempt.candidate.model.name, &mut open.attempts.losses));
            open.current.progress = CallProgress::not_started();
            open.current.timer = Some(AttemptTimer::begin(open.services.now(), open.attempts.hops.len()));
        }
    }

    /// Records that the current attempt has a connection to its node.
    pub(crate) fn on_connected(&mut self, now: Mono) {
        if let Some(current_attempt) = self.0.as_mut().and_then(|open| open.current.timer.as_mut()) {
            current_attempt.connected(now);
        }
    }

    /// The slot in which the current attempt records its progress; `None` once the call is settled.
    pub fn progress_mut(&mut self) -> Option<&mut CallProgress> {
        self.0.as_mut().map(|open| &mut open.current.progress)
    }

    /// Stores upstreams' notes on the current attempt, whose hops are added later.
    pub fn add_notes(&mut self, notes: Vec<AttemptNote>) {
        if let Some(open) = &mut self.0 {
            let before = open.attempts.hops.len();
            open.attempts.notes.extend(notes.into_iter().map(|note| (before + usize::from(note.hop), note)));
        }
    }

    /// Replaces the notes that were added last, one for one.
    pub(crate) fn replace_last_notes(&mut self, notes: Vec<AttemptNote>) {
        let Some(open) = &mut self.0 else { return };
        for ((_hop, stored), note) in open.attempts.notes.iter_mut().rev().zip(notes.into_iter().rev()) {
            *stored = note;
        }
    }

    /// Records the provider key that served the current attempt.
    pub fn set_provider_key(&mut self, provider_key: Option<Name>) {
        if let Some(open) = &mut self.0 {
            open.attempts.provider_key = provider_key;
        }
    }

    /// Records the replica that served the current attempt.
    pub(crate) fn set_replica(&mut self, replica: Option<Name>) {
        if let Some(open) = &mut self.0 {
            open.attempts.replica = replica;
        }
    }

    /// Records the upstream's request id from the `headers` of its response.
    pub fn set_upstream_request_id(&mut self, headers: &HeaderMap) {
        if let Some(open) = &mut self.0 {
            let id = headers.get(egress::call::headers::UPSTREAM_REQUEST_ID);
            open.attempts.upstream_request_id = id.and_then(|id| Some(id.to_str().ok()?.to_owned()));
        }
    }

    /// Records that the current attempt failed before its first content, and charges any overhead.
    pub fn on_attempt_failed(&mut self, failed: &CallError) {
        self.add_notes(failed.notes.clone());
        if let Some(open) = &mut self.0 {
            let now = open.services.now();
            let last = failed.notes.last().filter(|note| usize::from(note.hop) + 1 == failed.tail.hops.len());
            open.attempts.upstream_request_id = last.and_then(|note| note.request_id.clone());
            if open.keep_caller_timeout(failed, now) {
                return;
            }
            let overhead = open.overhead_bill(failed, now);
            open.fail_rollout_attempt(failed.failure.code);
            open.finish_attempt(&failed.tail, now);
            open.current.progress = CallProgress::Unknown;
            if let Some(bill) = overhead {
                open.pay_overhead(&bill, Outcome::Failed, Some(failed.failure.code));
            }
            open.end_intent();
            if let Some((attempt, _)) = &open.attempts.last {
                open.services.reporter.metrics.failed(&attempt.path, failed);
            }
        }
    }

    /// Counts an attempt as outstanding at its model until the next one, or until the call settles.
    pub(crate) fn set_outstanding(&mut self, outstanding: Option<OutstandingCall>) {
        if let Some(open) = &mut self.0 {
            open.current.outstanding = outstanding;
        }
    }

    /// Counts the winning attempt as in flight at its site until the call settles.
    pub(crate) fn set_in_flight(&mut self, in_flight: Option<InFlightGuard>) {
        if let Some(open) = &mut self.0 {
            open.current.in_flight = in_flight;
        }
    }

    /// Moves the call to the fallback `route`, with new holds and a fresh timeout. Returns the new budget notices;
    /// `None` if the budgets refuse.
    pub async fn switch_route(
        &mut self,
        call: &mut ParsedCall,
        route: &mut CallRoute,
    ) -> Option<Vec<HeaderValue>> {
        let open = self.0.as_deref_mut()?;
        open.permit.exchange_hold(&open.services.admission, &open.caller, call, route).await.ok()?;
        (open.details.disabled_features, open.times.fallback_started) =
            (thresholds::feature_names(call.disabled_features()), Some(open.services.now()));
        Some(open.permit.notices.clone())
    }

    /// Notes that the client gets the stored response of the request `original`, of which `bytes` count as sent.
    pub fn set_replay_of(&mut self, original: RequestId, bytes: usize) {
        if let Some(open) = &mut self.0 {
            (open.response.replay_of, open.response.bytes) = (Some(original), bytes as u64);
        }
    }

    /// Adds a hook after admission.
    pub fn add_hook(&mut self, hook: Arc<dyn CallHook>) {
        if let Some(open) = &mut self.0 {
            open.hooks.push(hook);
        }
    }

    /// Records the start of the response.
    pub fn on_response_started(&mut self, status: u16, now: Mono) {
        if let Some(open) = &mut self.0 {
            open.response.status = status;
            open.times.head = Some(now);
            // The URI and the headers would pin the connection's read buffer. Only a continuation and a session's rules need them.
            if open.arrival.operation != wire::catalog::Operation::Realtime {
                open.arrival.uri = http::Uri::default();
                open.arrival.headers =
                    if open.may_continue { open.arrival.upstream_headers() } else { HeaderMap::new() };
            }
            open.billing.meter = CostMeter::of(open);
            open.count_output(&[]);
            open.hooks.iter().for_each(|hook| hook.on_response_started(open));
            if let Some((attempt, _)) = &open.attempts.last {
                open.services.reporter.metrics.answered(&attempt.path);
            }
        }
    }

    /// Records a chunk sent to the client.
    pub fn on_chunk_sent(&mut self, len: usize, now: Mono) {
        let Some(open) = &mut self.0 else { return };
        open.response.chunks = open.response.chunks.saturating_add(1);
        open.response.bytes = open.response.bytes.saturating_add(len as u64);
        let times = &mut open.times;
        match times.last_chunk {
            Some(last) => times.longest_gap = times.longest_gap.max(Some(now.since(last))),
            None => times.first_byte = Some(now),
        }
        times.last_chunk = Some(now);
    }

    /// Counts the output in `events`. Returns the reason to stop if the call has exceeded its hold under a strict
    /// budget.
    pub fn on_events(&mut self, events: &Bytes, now: Mono) -> Option<&BudgetStop> {
        let open = self.0.as_deref_mut()?;
        open.count_output(events);
        open.check_events(events);
        open.seek_output(events, None);
        open.record_progress(now);
        let most = open.billing.meter.as_ref().filter(|metered| metered.is_due())?.most_written();
        let likely = open.first_bound().map(|bound| bound.likely).unwrap_or_default();
        let most = open.complete_usage(Usage::of_text(likely, most), now);
        let metered = open.billing.meter.as_mut()?;
        if metered.defer(&most) {
            return None;
        }
        let written = metered.written();
        let usage = open.complete_usage(Usage::of_text(likely, written), now);
        let exceeded = open.billing.meter.as_ref()?.exceeded_budget(&usage)?;
        let payer = open.permit.payers.iter().find(|payer| payer.id() == exceeded)?;
        open.details.budget = Some(payer.budget.name.clone());
        open.billing.budget_stop = Some(BudgetStop { budget: payer.budget.name.clone(), written });
        open.billing.budget_stop.as_ref()
    }

    /// Counts the text of a buffered response in the client's API, if `tail` has no final usage for it.
    pub fn count_buffered(&mut self, body: &[u8], tail: &CallTail) {
        if let Some(open) = &mut self.0 {
            open.check_body(body);
            open.seek_output(body, Some(tail));
        }
        let Some(open) = self.0.as_deref_mut().filter(|open| open.final_usage(tail).is_none()) else {
            return;
        };
        let mut output = open.new_output();
        open.billing.output =
            dialect::estimated::for_each_response_text(body, |text| output.add(text)).then_some(output);
    }

    /// Settles a call whose response ended with `tail`.
    pub fn settle(&mut self, tail: CallTail) -> CallCharge {
        let Some(open) = self.0.take() else { return CallCharge::default() };
        let ended = open.services.now();
        open.settle(tail, ended)
    }

    /// Settles a call that got no response; the client receives `code` with `status`.
    pub fn settle_failure(&mut self, code: Code, status: u16) {
        if let Some(mut open) = self.0.take() {
            open.response.status = status;
            let now = open.services.now();
            let tail = open
                .current
                .timed_out
                .take()
                .map_or_else(|| ended(Outcome::Failed, code, false), |tail| *tail);
            open.settle(tail, now);
        }
    }

    /// The debug header, if the call gets one. `tail` is that of the attempt in progress.
    pub fn debug_header(&self, tail: Option<&CallTail>) -> Option<HeaderValue> {
        debug_info(self.view()?, tail)?.into_header()
    }

    /// The stream comment, if it was requested and the call is not settled. The JSON has no line breaks. Gemini streams
    /// have no comments.
    pub fn debug_comment(&self, tail: Option<&CallTail>) -> Option<Bytes> {
        let open = self.view().filter(|open| open.arrival.target.form.api != ClientApi::Gemini)?;
        debug_info(open, tail)?.into_comment()
    }
}

impl Drop for CallState {
    fn drop(&mut self) {
        if let Some(open) = self.0.take() {
            open.on_disconnect();
        }
    }
}

/// The tail of a response that this edge ends early with `code`.
pub fn mark_cut(tail: CallTail, code: Code) -> CallTail {
    CallTail { outcome: Outcome::Cut, code: Some(code), ..tail }
}

const fn ended(outcome: Outcome, code: Code, reached_upstream: bool) -> CallTail {
    CallTail::without_usage(outcome, Some(code), reached_upstream, Vec::new())
}

impl OpenCall {
    /// Counts the text in whole `events` of the target's stream.
    fn count_output(&mut self, events: &[u8]) {
        let Some((attempt, _)) = &self.attempts.last else { return };
        if !self.details.stream || !self.arrival.operation.is_capped() {
            return;
        }
        let target = egress::target_of(attempt.candidate.model.dialect);
        let mut output = self.billing.output.take().unwrap_or_else(|| self.new_output());
        target.for_each_output_text(events, |text| {
            output.add(text);
            self.billing.meter.iter_mut().for_each(|metered| metered.add(text));
        });
        self.billing.output = Some(output);
    }

    /// Settles now, or in a task if a hook must act first.
    fn settle(self: Box<Self>, tail: CallTail, ended: Mono) -> CallCharge {
        let acting = self.hooks.iter().find_map(|hook| Arc::clone(hook).on_ending(&self, &tail, ended));
        let Some(acting) = acting else { return self.bill(tail, ended) };
        let host = self.services.node.host.clone();
        drop(host.spawn("billing", async move {
            acting.await;
            self.bill(tail, ended);
        }));
        CallCharge::default()
    }

    /// Bills the call, writes its receipt and releases its limits and holds.
    fn bill(mut self: Box<Self>, tail: CallTail, ended: Mono) -> CallCharge {
        let (mut bill, risk) = self.bill_segments(&tail, ended).unwrap_or_else(|| {
            let bill = CallBill::of(&self, &tail, ended);
            let risk = self.remaining_risk(&bill, &tail, ended);
            self.calibrate(&tail, ended);
            (bill, risk)
        });
        self.finish_attempt(&tail, ended);
        if let Some(risk) = risk {
            bill.actual.retain(|(budget, _)| risk.actual.iter().all(|(paid, _)| paid != budget));
            self.pay_overhead(&risk, tail.outcome, tail.code);
        }
        let mut receipt = self.receipt(&bill, tail.outcome, tail.code);
        self.hooks.iter().for_each(|hook| hook.amend_receipt(&mut receipt));
        let Self { permit, attempts: AttemptHistory { overhead, .. }, .. } = &mut *self;
        // Limits count overhead, too: they bound what one tenant's failing calls take from a provider's budgets.
        let used = bill.usage.input.saturating_add(bill.usage.output);
        permit.settle(overhead.iter().fold(used, |sum, attempt| sum.saturating_add(attempt.tokens)));
        let Some(hold) = permit.hold.take() else { return CallCharge::default() };
        let receipt = hold.settle(receipt, &bill.actual);
        // Overhead is otherwise followed by the call's own receipt, so it ends no intent.
        if receipt.kind == ReceiptKind::Overhead {
            self.end_intent();
        }
        self.hooks.iter().for_each(|hook| hook.on_settled(&self, &receipt, ended));
        // A continued stream's usage is not one upstream's report, and its interruption is counted already.
        if !self.arrival.is_internal() && self.segments.is_none() {
            self.report_to_routing(&receipt);
            self.report_output(&tail);
            self.report_to_rollout(&receipt);
        }
        self.report(&receipt, ended);
        CallCharge::of(&self, &bill)
    }

    /// Emits the metrics, records and span that belong to `receipt`.
    fn report(&self, receipt: &Receipt, ended: Mono) {
        let Self { services, arrival, caller, details, permit, attempts, times, response, .. } = self;
        let end = CallEnd::Settled(SettledCall { receipt, permit, attempts, times });
        services.reporter.report(&CallSummary {
            arrival,
            caller: Some(caller),
            details,
            response: *response,
            ended,
            end,
        });
    }

    /// Reports one upstream's response to the overbilling audit and the model scores.
    fn report_to_routing(&self, receipt: &Receipt) {
        let Some(attempt) = &self.attempts.last else { return };
        self.services.router.regions.audit(attempt, receipt);
        if self.arrival.overrides.region().is_some() {
            return;
        }
        if receipt.outcome == Outcome::Cut && receipt.code.is_none_or(|code| code.blame() == Blame::Upstream)
        {
            self.services.router.scores.record_truncation(&attempt.0.candidate, receipt);
        } else if receipt.outcome == Outcome::Complete {
            self.services.router.scores.record_cost(&attempt.0.candidate, &attempt.1, receipt);
        }
    }

    /// Whether the call is a stream that has waited long enough for a keep-alive to have sent its headers.
    pub fn may_have_sent_headers(&self) -> bool {
        let admitted = self.times.admitted.unwrap_or(self.arrival.started);
        self.details.stream && self.services.now() >= admitted + self.services.node.limits.keep_alive
    }

    fn receipt(&self, bill: &CallBill, outcome: Outcome, code: Option<Code>) -> Receipt {
        let principal = self.caller.principal();
        let (model, requested_model) = self.receipt_names();
        let attributes = self.attributes();
        let tags = Some(&self.arrival.attribution.tags).filter(|sent| **sent != attributes.tags);
        Receipt {
            request: self.arrival.request,
            kind: match self.arrival.origin {
                CallOrigin::Shadow(_) => ReceiptKind::Shadow,
                CallOrigin::Probe => ReceiptKind::Overhead,
                _ => ReceiptKind::Call,
            },
            at: self.services.node.host.wall(),
            tenant: principal.tenant.clone(),
            app: principal.app.clone(),
            key: principal.key.clone(),
            scenario: self.scenario(),
            user: self.arrival.attribution.named_user(),
            model,
            operation: Some(self.arrival.operation),
            region: self.services.node.region.clone(),
            served_by: self.attempts.last.as_ref().map(|(attempt, _)| served_by(&attempt.path)),
            provider: self.attempts.provider(),
            provider_key: self.attempts.provider_key.clone(),
            attempts: self.attempts.count,
            usage: bill.usage,
            estimated: bill.estimated,
            price_from: bill.price_from,
            cost: bill.cost,
            outcome,
            code,
            charges: Vec::new(),
            tenant_generation: principal.tenant_id.generation,
            requested_model,
            routing: ReceiptRouting {
                rule: self.details.rule.clone(),
                rollout: self.rollout_arm(),
                tool: self.billing.tool.clone(),
                all_tags: tags.cloned().unwrap_or_default(),
                attributes,
                unpriced: self.is_unpriced(bill),
                prompt_cache_saved: self.price().map_or(0, |price| price.prompt_cache_saving(&bill.usage)),
                ..ReceiptRouting::default()
            },
        }
    }

    pub(crate) fn hold_amounts(&self) -> &[(base::BudgetId, base::Amount)] {
        &self.permit.hold_amounts
    }

    /// The budgets that pay for the last attempt's response.
    pub fn payers(&self) -> impl Iterator<Item = &PayingBudget> {
        let attempt = self.attempts.last.as_ref().map(|(attempt, _)| attempt);
        let pays = if matches!(self.arrival.origin, CallOrigin::Probe) {
            PayingBudget::pays_overhead
        } else {
            PayingBudget::pays
        };
        self.permit.payers.iter().filter(move |payer| attempt.is_none_or(|attempt| pays(payer, attempt)))
    }
}

fn debug_info<'a>(open: &'a OpenCall, tail: Option<&CallTail>) -> Option<DebugInfo<'a>> {
    let OpenCall { services, arrival, caller, details, times, response, attempts, current, .. } = open;
    let info = services.reporter.debug_info(arrival, caller, details)?;
    let tail = tail.or(current.timed_out.as_deref());
    let local_hop = tail.and_then(|tail| open.local_hop(tail, services.now()));
    let open_hops = tail.into_iter().flat_map(|tail| &tail.hops).chain(&local_hop);
    Some(info.with_attempts(arrival, times, response, attempts, open_hops))
}
