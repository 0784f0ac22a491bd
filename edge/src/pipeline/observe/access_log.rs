//! Builds call records, the entries of the access log.

use std::time::Duration;

use base::{Mono, NanoUsd};
use telemetry::record::{CallRecord, CallerRecord};

use crate::identity::Caller;
use crate::pipeline::context::NodeContext;
use crate::pipeline::convert::losses;
use crate::pipeline::observe::CallReporter;
use crate::pipeline::observe::attempts::AttemptHistory;
use crate::pipeline::observe::summary::{CallEnd, CallSummary, SettledCall};

/// Logs a request. Only settled calls are subject to sampling.
pub(super) fn record(reporter: &CallReporter, summary: &CallSummary<'_>) {
    if !reporter.access_log.is_enabled() {
        return;
    }
    let weight = summary.settled().map_or(Some(1.0), |SettledCall { receipt, .. }| {
        reporter.sampling.weight(receipt.request, receipt.outcome, summary.duration(), summary.ended)
    });
    if let Some(weight) = weight {
        reporter.access_log.record(call_record(&reporter.node, summary, weight));
    }
}

fn call_record(node: &NodeContext, summary: &CallSummary<'_>, weight: f64) -> CallRecord {
    let (CallSummary { arrival, details, response, .. }, settled) = (*summary, summary.settled());
    let (receipt, attempts) = settled.map(|settled| (settled.receipt, settled.attempts)).unzip();
    let permit = settled.map(|settled| settled.permit);
    let times = settled.map(|settled| *settled.times).unwrap_or_default();
    let rollout = receipt.and_then(|receipt| receipt.routing.rollout.as_ref());
    let since = |at: Option<Mono>| at.map(|at| micros(at.since(arrival.started)));
    let attributes = summary.caller.map(Caller::attributes).unwrap_or_default();
    CallRecord {
        request: arrival.request.to_string(),
        at: arrival.at,
        node: node.name.clone(),
        region: node.region.clone(),
        trace: Some(base::Hex128(arrival.trace.trace).to_string()),
        caller: summary.caller.map(Caller::principal).map(|principal| CallerRecord {
            tenant: principal.tenant.clone(),
            app: principal.app.clone(),
            key: principal.key.clone(),
        }),
        country: summary.country(),
        http: arrival.connection.http,
        operation: Some(arrival.operation),
        asked: details.requested_model.clone(),
        model: summary.target().map(|target| target.candidate.served_name().clone()),
        stream: details.stream,
        served_by: receipt.and_then(|receipt| receipt.served_by.clone()),
        provider: receipt.and_then(|receipt| receipt.provider.clone()),
        provider_key: receipt.and_then(|receipt| receipt.provider_key.clone()),
        upstream_request_id: attempts.and_then(|attempts| attempts.upstream_request_id.clone()),
        scenario: receipt.map_or(&arrival.attribution.scenario, |receipt| &receipt.scenario).clone(),
        labels: attributes.label_map(),
        environment: attributes.environment,
        tags: arrival.attribution.tags.to_vec(),
        rule: details.rule.clone(),
        guardrails: summary.guardrails(),
        prompts: summary.prompts(),
        rollout: rollout.map(|of| of.rollout.clone()),
        arm: rollout.map(|of| of.arm),
        user: arrival.attribution.named_user().map(|user| user.to_string()),
        idempotency_key: arrival.idempotency_key.map(|key| key.to_string()),
        replay_of: response.replay_of.map(|request| request.to_string()),
        shadow_of: arrival.shadow_of().map(|request| request.to_string()),
        continuations: response.continuations,
        not_continued: response.not_continued,
        status: response.status,
        outcome: summary.outcome(),
        code: summary.code(),
        downgrade: permit.iter().flat_map(|permit| permit.downgrade.names()).collect(),
        features_off: details.disabled_features.clone(),
        lowered_output_cap: permit.and_then(|permit| Some(permit.lowered_cap.as_ref()?.cap.0)),
        lost: attempts.map(|attempts| losses::describe(&attempts.losses)).unwrap_or_default(),
        budget: details.budget.clone(),
        limit: details.limit.clone(),
        identified_us: since(details.identified).filter(|_| !matches!(summary.end, CallEnd::Replayed)),
        admitted_us: since(times.admitted),
        head_us: since(times.head),
        first_byte_us: since(times.first_byte),
        longest_gap_us: times.longest_gap.map(micros),
        total_us: micros(summary.duration()),
        chunks: response.chunks,
        bytes_in: details.bytes_in,
        bytes_out: response.bytes,
        usage: receipt.map(|receipt| receipt.usage).unwrap_or_default(),
        estimated: receipt.is_some_and(|receipt| receipt.estimated),
        cost: receipt.map_or(NanoUsd(0), |receipt| receipt.cost),
        overhead: attempts.map(|attempts| attempts.overhead.clone()).unwrap_or_default(),
        waited_for_credit: times.waited_for_credit,
        hops: attempts.map(AttemptHistory::records).unwrap_or_default(),
        weight,
    }
}

fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}
