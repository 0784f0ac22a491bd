//! Builds call records, the entries of the access log.

use std::time::Duration;

use base::{Mono, NanoUsd};
use edge_front::identity::Caller;
use edge_route::context::NodeContext;
use edge_route::convert::losses;
use telemetry::record::{CallRecord, CallerRecord, RecordedHops};
use wire::attributes::Attributes;

use crate::observe::CallReporter;
use crate::observe::summary::{CallEnd, CallSummary, SettledCall};

/// Logs a request. Only settled calls are subject to sampling.
pub(super) fn record(reporter: &CallReporter, summary: &CallSummary<'_>) {
    if !reporter.access_log.is_enabled() {
        return;
    }
    let weight = summary.settled().map_or(Some(1.0), |SettledCall { receipt, .. }| {
        reporter.sampling.weight(receipt.request, receipt.outcome, summary.duration(), summary.ended)
    });
    if let Some(weight) = weight {
        let attributes = summary.caller.map(Caller::attributes).unwrap_or_default();
        reporter.access_log.record(&call_record(&reporter.node, summary, &attributes, weight));
    }
}

fn call_record<'a>(
    node: &'a NodeContext,
    summary: &CallSummary<'a>,
    attributes: &'a Attributes,
    weight: f64,
) -> CallRecord<'a> {
    let CallSummary { arrival, details, response, .. } = *summary;
    let settled = summary.settled();
    let (receipt, attempts) = settled.map(|settled| (settled.receipt, settled.attempts)).unzip();
    let permit = settled.map(|settled| settled.permit);
    let times = settled.map(|settled| *settled.times).unwrap_or_default();
    let rollout = receipt.and_then(|receipt| receipt.routing.rollout.as_ref());
    let since = |at: Option<Mono>| at.map(|at| micros(at.since(arrival.started)));
    CallRecord {
        request: arrival.request,
        at: arrival.at,
        node: &node.name,
        region: &node.region,
        trace: base::Hex128(arrival.trace.trace),
        caller: summary.caller.map(Caller::principal).map(|principal| CallerRecord {
            tenant: &principal.tenant,
            app: &principal.app,
            key: &principal.key,
        }),
        country: summary.country(),
        http: arrival.connection.http,
        operation: Some(arrival.operation),
        asked: details.requested_model.as_ref(),
        model: summary.target().map(|target| target.candidate.served_name()),
        stream: details.stream,
        served_by: receipt.and_then(|receipt| receipt.served_by.as_deref()),
        provider: receipt.and_then(|receipt| receipt.provider.as_ref()),
        provider_key: receipt.and_then(|receipt| receipt.provider_key.as_ref()),
        upstream_request_id: attempts.and_then(|attempts| attempts.upstream_request_id.as_deref()),
        scenario: receipt.map_or(&arrival.attribution.scenario, |receipt| &receipt.scenario).as_ref(),
        labels: attributes.label_map(),
        environment: attributes.environment.as_ref(),
        tags: arrival.attribution.tags.to_vec(),
        rule: details.rule.as_ref(),
        guardrails: summary.guardrails(),
        prompts: summary.prompts(),
        rollout: rollout.map(|of| &of.rollout),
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
        features_off: &details.disabled_features,
        lowered_output_cap: permit.and_then(|permit| Some(permit.lowered_cap.as_ref()?.cap.0)),
        lost: attempts.map(|attempts| losses::describe(&attempts.losses)).unwrap_or_default(),
        budget: details.budget.as_ref(),
        limit: details.limit.as_deref(),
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
        estimated: receipt.is_some_and(wire::ledger::Receipt::has_estimated_cost),
        cost: receipt.map_or(NanoUsd(0), |receipt| receipt.cost),
        overhead: attempts.map(|attempts| attempts.overhead.as_slice()).unwrap_or_default(),
        waited_for_credit: times.waited_for_credit,
        replica_wait_us: times.replica_wait(summary.ended).map(micros),
        hops: attempts
            .map(|attempts| RecordedHops { hops: &attempts.hops, notes: &attempts.notes })
            .unwrap_or_default(),
        weight,
    }
}

fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}
