//! The response stage for an event stream.
//!
//! Events pass the built-in rules, which hold back only a possible match, and then the enforcing external guards, which
//! hold back a window or the whole stream. Guardrails that only observe read a copy, and neither delay nor change events.

use std::sync::Arc;

use base::Code;
use bytes::Bytes;
use content::{ContentError, GateMode, StreamFilter, StreamGate};
use edge_front::rejection::Rejection;
use edge_front::snapshot::guardrails::CompiledGuardrail;
use egress::BodyBuffer;
use telemetry::record::GuardrailStage::Response;
use wire::catalog::guardrail::GuardStreaming;

use super::check::{MAX_INLINE_BYTES, rule_sets, scan_options};
use super::external::Approval;
use super::response::ResponseGuard;
use super::{CallPolicy, results};

/// The most bytes of events that wait for an external guard. An answer of 128,000 tokens takes about 40 MB.
const MAX_HELD_BYTES: usize = 64 << 20;

/// The guardrails of one stream.
#[derive(Debug)]
pub struct StreamGuard {
    policy: Arc<CallPolicy>,
    form: dialect::ClientFormat,
    rules: Option<RuleStage>,
    enforcing: Option<ExternalStage>,
    observing: Option<ExternalStage>,
}

/// The events that may be sent, and the error that must follow them if the stream is refused.
pub type CheckedEvents = (Bytes, Option<Rejection>);

/// The built-in rules of a stream.
#[derive(Debug)]
struct RuleStage {
    guardrails: Vec<Arc<CompiledGuardrail>>,
    /// `None` while it runs on another thread.
    filter: Option<Box<StreamFilter>>,
    /// Whether the findings are recorded, which ends the scan.
    is_recorded: bool,
}

/// The external guards of a stream that have one mode.
#[derive(Debug)]
struct ExternalStage {
    guards: Vec<Arc<CompiledGuardrail>>,
    /// `None` while it runs on another thread.
    gate: Option<Box<StreamGate>>,
    /// The bytes received since the last check, and their share of the tenant's memory.
    held: usize,
    memory: Option<BodyBuffer>,
}

impl StreamGuard {
    pub fn new(guard: &ResponseGuard) -> Self {
        let guardrails = guard.policy.built_in(Response);
        let prompt = guard.hidden_prompt();
        let form = guard.form;
        let rules = (!guardrails.is_empty() || prompt.is_some()).then(|| {
            let filter = prompt.into_iter().fold(
                StreamFilter::new(form, rule_sets(&guardrails, None)).with_options(scan_options(&guardrails)),
                StreamFilter::hiding_prompt,
            );
            RuleStage { guardrails, filter: Some(Box::new(filter)), is_recorded: false }
        });
        let (enforcing, observing): (Vec<_>, _) =
            guard.policy.external(Response).into_iter().partition(|one| one.is_enforced());
        let stage = |mode, guards: Vec<_>| {
            let gate = (!guards.is_empty()).then(|| Box::new(StreamGate::new(form, mode, MAX_HELD_BYTES)))?;
            Some(ExternalStage { guards, gate: Some(gate), held: 0, memory: None })
        };
        let enforcing = stage(common_mode(&enforcing), enforcing);
        let observing = stage(GateMode::Whole, observing);
        Self { policy: Arc::clone(&guard.policy), form, rules, enforcing, observing }
    }

    /// Checks the next `events`. The last ones of a complete stream release all that is held back.
    pub async fn check(&mut self, events: Bytes, is_last: bool) -> CheckedEvents {
        let checked = match &mut self.rules {
            Some(rules) if events.len() > MAX_INLINE_BYTES => {
                Box::pin(rules.scan_large(&self.policy, events, is_last)).await
            }
            Some(rules) => rules.scan(&self.policy, &events, is_last),
            None => (events, None),
        };
        match checked {
            (_unchecked, Some(refusal)) if self.enforcing.is_some() => (Bytes::new(), Some(refusal)),
            (events, None) if self.enforcing.is_some() || self.observing.is_some() => {
                Box::pin(self.submit(events, is_last)).await
            }
            checked => checked,
        }
    }

    /// Checks a stream that has ended. Returns its events, and the code of the error event that ends a refused one.
    pub(super) async fn check_all(mut self, events: Bytes) -> (Bytes, Option<Code>) {
        let (events, refusal) = self.check(events, true).await;
        let Some(refusal) = refusal else { return (events, None) };
        let last = self.fail(&refusal).unwrap_or_else(|| refusal.event(self.form));
        ([events, last].concat().into(), Some(refusal.code()))
    }

    /// The part of the last `events` of a failed stream that can be sent without asking a guard.
    pub fn check_before_failure(&mut self, events: Bytes) -> Bytes {
        match &mut self.rules {
            _any if self.enforcing.is_some() => Bytes::new(),
            Some(rules) => rules.scan(&self.policy, &events, false).0,
            None => events,
        }
    }

    /// Ends the stream, and drops what is held back. Returns the error event, unless no stage writes the events.
    pub fn fail(&mut self, rejection: &Rejection) -> Option<Bytes> {
        self.record_findings();
        let code = rejection.code();
        let message = rejection.message();
        let mut event = Vec::new();
        match &mut self.enforcing {
            Some(stage) => stage.gate.as_mut()?.fail(code, message, &mut event),
            None => self.rules.as_mut()?.filter.as_mut()?.fail(code, message, &mut event),
        }
        Some(event.into())
    }

    async fn submit(&mut self, mut events: Bytes, is_last: bool) -> CheckedEvents {
        if let Some(stage) = &mut self.enforcing {
            match stage.check(&self.policy, &events, is_last).await {
                Ok((released, None)) => events = released,
                Ok(refused) => return refused,
                Err(refusal) => return (Bytes::new(), Some(refusal)),
            }
        }
        if let Some(stage) = &mut self.observing
            && stage.check(&self.policy, &events, is_last).await.is_err()
        {
            self.observing = None;
        }
        (events, None)
    }

    fn record_findings(&mut self) {
        if let Some(rules) = &mut self.rules {
            rules.record(&self.policy, None);
        }
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.record_findings();
    }
}

impl RuleStage {
    fn scan(&mut self, policy: &CallPolicy, events: &Bytes, is_last: bool) -> CheckedEvents {
        let filtered = self.filter.as_mut().map(|filter| run_filter(filter, events, is_last));
        self.conclude(policy, filtered, is_last)
    }

    async fn scan_large(&mut self, policy: &CallPolicy, events: Bytes, is_last: bool) -> CheckedEvents {
        let filtered = compute_with(policy, &mut self.filter, events.len(), move |filter| {
            run_filter(filter, &events, is_last)
        })
        .await;
        self.conclude(policy, filtered.ok(), is_last)
    }

    /// Records the findings if the scan is over. `filtered` is `None` if the filter did not run.
    fn conclude(
        &mut self,
        policy: &CallPolicy,
        filtered: Option<(Bytes, Option<ContentError>)>,
        is_last: bool,
    ) -> CheckedEvents {
        let has_failed = filtered.as_ref().is_none_or(|(_output, error)| error.is_some());
        let (output, error) = filtered.unwrap_or_default();
        let refusal = if has_failed || is_last { self.record(policy, error) } else { None };
        (output, refusal.or_else(|| has_failed.then(results::interrupted)))
    }

    fn record(&mut self, policy: &CallPolicy, error: Option<ContentError>) -> Option<Rejection> {
        if std::mem::replace(&mut self.is_recorded, true) {
            return None;
        }
        policy.record_scan((&self.guardrails, Response), self.filter.as_ref()?.scanner(), error).err()
    }
}

impl ExternalStage {
    /// Takes `events`, asks the guards if a check is due, and returns the events that they release.
    async fn check(
        &mut self,
        policy: &Arc<CallPolicy>,
        events: &Bytes,
        is_last: bool,
    ) -> Result<CheckedEvents, Rejection> {
        let checks = (self.guards.as_slice(), Response);
        let refuse =
            |error| policy.record_content_error(checks, error).err().unwrap_or_else(results::interrupted);
        let gate = self.gate.as_mut().ok_or_else(results::interrupted)?;
        let mut output = Vec::new();
        self.held += events.len();
        let buffer =
            || policy.services.node.body_memory.for_tenant(&policy.caller.principal().tenant).buffer();
        if let Err(full) = self.memory.get_or_insert_with(buffer).reserve(self.held) {
            self.guards.iter().for_each(|guard| policy.record_error((guard, Response), "overloaded"));
            return Err(edge_front::ingress::BodyError::from(full).into());
        }
        gate.push(events, &mut output).map_err(refuse)?;
        if is_last {
            gate.finish().map_err(refuse)?;
        }
        if !gate.is_due() {
            return Ok((output.into(), None));
        }
        let listing = compute_with(policy, &mut self.gate, self.held, |gate| gate.listing()).await?;
        let Approval { changed, holdback_chars } =
            policy.ask_guards(checks, listing, self.held, None).await?;
        let release = move |gate: &mut StreamGate| {
            gate.hold_back(holdback_chars);
            (gate.release(changed.as_ref().map(|(_listed, changed)| changed.as_slice()), &mut output), output)
        };
        let (released, output) = compute_with(policy, &mut self.gate, self.held, release).await?;
        (self.held, self.memory) = (0, None);
        Ok((output.into(), released.err().map(refuse)))
    }
}

fn run_filter(filter: &mut StreamFilter, events: &Bytes, is_last: bool) -> (Bytes, Option<ContentError>) {
    let mut output = Vec::with_capacity(events.len());
    let result = filter
        .push(events, &mut output)
        .and_then(|()| if is_last { filter.finish(&mut output) } else { Ok(()) });
    (output.into(), result.err())
}

/// Runs `work` on `size` bytes of the state in `slot`, which is empty meanwhile.
async fn compute_with<S: Send + 'static, T: Send + 'static>(
    policy: &CallPolicy,
    slot: &mut Option<Box<S>>,
    size: usize,
    work: impl FnOnce(&mut S) -> T + Send + 'static,
) -> Result<T, Rejection> {
    let mut state = slot.take().ok_or_else(results::interrupted)?;
    let (result, state) = policy.compute(size, move || (work(&mut state), state)).await?;
    *slot = Some(state);
    Ok(result)
}

/// The mode that satisfies all `guards`: the whole stream if one needs that, or else the largest window and overlap.
fn common_mode(guards: &[Arc<CompiledGuardrail>]) -> GateMode {
    let mut modes = guards.iter().filter_map(|guard| guard.definition.external()).map(|guard| guard.stream);
    let window = modes.try_fold((0, 0), |largest, mode| match mode {
        GuardStreaming::Whole => None,
        GuardStreaming::Window { chars, overlap } => Some((chars.max(largest.0), overlap.max(largest.1))),
    });
    window.map_or(GateMode::Whole, |(chars, overlap)| GateMode::Window {
        chars: chars as usize,
        overlap_chars: overlap as usize,
    })
}
