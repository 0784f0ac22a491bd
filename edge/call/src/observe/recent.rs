//! Builds the records of recent requests.
//!
//! A success is sampled on arrival, because its routing decision must be recorded while it is made. Failures, slow calls
//! and refusals are sampled when they end, at a higher rate.

use std::time::Duration;

use base::{Amount, Code, Mono, NanoUsd};
use edge_core::plan::TargetAttempt;
use edge_front::identity::Caller;
use edge_route::arrival::Arrival;
use edge_route::arrival::origin::CallOrigin;
use edge_route::context::NodeContext;
use edge_route::convert::losses;
use edge_route::request::CallRequest;
use edge_route::route_trace::RouteTrace;
use edge_route::routing::served_by;
use telemetry::recent::{
    RecentClass, RequestMark, RequestRow, RequestTimeline, TimelineAttempt, TimelineHold, TimelineHop,
};
use telemetry::record::AttemptRecord;

use crate::observe::CallReporter;
use crate::observe::attempts::AttemptTimes;
use crate::observe::summary::{CallEnd, CallSummary, SettledCall};

impl CallReporter {
    /// Decides whether an authenticated call is kept if it succeeds, and whether its routing decision is recorded. A call
    /// with debug output is always kept, and so is one of the playground, which links to its timeline.
    pub fn sample(&self, CallRequest { arrival, caller, details }: &mut CallRequest) {
        if let CallOrigin::DryRun(dry_run) = &arrival.origin {
            details.route_trace = dry_run.trace.clone();
            return;
        }
        let is_watched = arrival.connection.http == "playground" || self.is_debugged(arrival, caller);
        details.recent_weight = match is_watched {
            true => Some(1),
            false => self.recent.sample(RecentClass::Success, arrival.request, arrival.started),
        };
        if details.recent_weight.is_some() {
            details.route_trace = RouteTrace::recording();
        }
    }
}

/// Keeps a request among the recent ones, if it is sampled.
pub(super) fn record(reporter: &CallReporter, summary: &CallSummary<'_>) {
    let Some((class, weight)) = class_and_weight(reporter, summary) else { return };
    if reporter.has_outlived_tenant(summary) {
        return;
    }
    let row = row(&reporter.node, summary, weight);
    let timeline = timeline(summary);
    let residency = summary.caller.map(Caller::residency).cloned().unwrap_or_default();
    reporter.recent.record(class, row, timeline, summary.details.route_trace.to_json(), residency);
}

/// The class of a sampled request, and the number of requests that it stands for.
fn class_and_weight(reporter: &CallReporter, summary: &CallSummary<'_>) -> Option<(RecentClass, u32)> {
    let CallSummary { arrival, details, ended, .. } = *summary;
    if !reporter.recent.is_enabled() || summary.is_instalment() {
        return None;
    }
    let sample = |class, at| Some((class, reporter.recent.sample(class, arrival.request, at)?));
    match summary.end {
        CallEnd::Rejected(_) if summary.caller.is_none() => sample(RecentClass::Anonymous, arrival.started),
        CallEnd::Rejected(_) => sample(RecentClass::Refused, arrival.started),
        CallEnd::Settled(call) if !call.is_faultless() || reporter.sampling.is_slow(summary.duration()) => {
            sample(RecentClass::Trouble, ended)
        }
        CallEnd::Settled(_) if arrival.is_internal() => sample(RecentClass::Success, ended),
        CallEnd::Settled(_) | CallEnd::Replayed => Some((RecentClass::Success, details.recent_weight?)),
    }
}

pub(super) fn row(node: &NodeContext, summary: &CallSummary<'_>, weight: u32) -> RequestRow {
    let CallSummary { arrival, details, .. } = *summary;
    let principal = summary.caller.map(Caller::principal);
    let row = match summary.settled() {
        Some(SettledCall { receipt, attempts, times, .. }) => {
            let row = RequestRow::from_receipt(receipt, arrival.at, node.name.clone());
            RequestRow {
                first_byte_us: times.first_byte.or(times.head).map(|at| offset(arrival, at)),
                attempts: row.attempts.max(u16::try_from(attempts.hops.len()).unwrap_or(u16::MAX)),
                ..row
            }
        }
        None => RequestRow {
            ended: node.host.wall(),
            tenant: principal.map(|principal| principal.tenant.clone()),
            app: principal.map(|principal| principal.app.clone()),
            key: principal.map(|principal| principal.key.clone()),
            user: arrival.attribution.named_user().map(|user| user.to_string()),
            scenario: arrival.attribution.scenario.clone(),
            operation: Some(arrival.operation.as_str().to_owned()),
            rule: details.rule.clone(),
            outcome: summary.outcome(),
            code: summary.code().map(|code| code.as_str().to_owned()),
            cost: Some(NanoUsd(0)),
            ..RequestRow::new(arrival.request, arrival.at, node.name.clone(), node.region.clone())
        },
    };
    let mut row = RequestRow {
        country: summary.country(),
        requested_model: details.requested_model.clone(),
        model: summary.target().map(|target| target.candidate.served_name().clone()),
        status: Some(summary.response.status).filter(|status| *status != 0),
        total_us: Some(micros(summary.duration())),
        weight,
        ..row
    };
    add_marks(&mut row, summary);
    row
}

fn timeline(summary: &CallSummary<'_>) -> RequestTimeline {
    let CallSummary { arrival, details, response, .. } = *summary;
    let since = |at: Option<Mono>| at.map(|at| offset(arrival, at));
    let timeline = RequestTimeline {
        trace: Some(base::Hex128(arrival.trace.trace).to_string()),
        identified_us: since(details.identified),
        routed_us: since(details.routed),
        guardrails: summary.guardrails(),
        prompts: summary.prompts(),
        chunks: response.chunks,
        bytes_in: details.bytes_in,
        bytes_out: response.bytes,
        budget: details.budget.clone(),
        limit: details.limit.clone(),
        replay_of: response.replay_of.map(|request| request.to_string()),
        shadow_of: arrival.shadow_of().map(|request| request.to_string()),
        ..RequestTimeline::default()
    };
    let Some(settled @ SettledCall { receipt, permit, times, .. }) = summary.settled() else {
        return timeline;
    };
    RequestTimeline {
        admitted_us: since(times.admitted),
        waited_for_credit: times.waited_for_credit,
        replica_wait_us: times.replica_wait(summary.ended).map(micros),
        attempts: attempts(arrival, &settled),
        head_us: since(times.head),
        longest_gap_us: times.longest_gap.map(micros),
        lost: losses::describe(&settled.attempts.losses),
        downgrade: permit.downgrade.names().map(str::to_owned).collect(),
        budget_notices: permit
            .notices
            .iter()
            .filter_map(|notice| Some(notice.to_str().ok()?.to_owned()))
            .collect(),
        holds: holds(&settled),
        price_from: receipt.price_from,
        estimated: receipt.has_estimated_cost(),
        ..timeline
    }
}

/// Adds what a receipt does not show, such as the serving node's own retries.
fn add_marks(row: &mut RequestRow, summary: &CallSummary<'_>) {
    let is_refused = matches!(summary.end, CallEnd::Rejected(why) if why.code() != Code::CallerGone);
    let is_fallback = summary.settled().is_some_and(|settled| {
        let mut models = settled.attempts.finished().map(|(target, _times)| target.candidate.served_name());
        let first = models.next();
        models.last().is_some_and(|last| first != Some(last))
    });
    let is_downgraded =
        summary.settled().is_some_and(|settled| settled.permit.downgrade.names().next().is_some());
    for (applies, mark) in [
        (summary.details.stream, RequestMark::Stream),
        (is_refused, RequestMark::Refused),
        (row.attempts > 1, RequestMark::Retry),
        (is_fallback, RequestMark::Fallback),
        (summary.response.replay_of.is_some(), RequestMark::Replay),
        (is_downgraded, RequestMark::Downgrade),
        (summary.response.continuations > 0, RequestMark::Continued),
    ] {
        if applies && !row.marks.contains(&mark) {
            row.marks.push(mark);
        }
    }
}

fn attempts(arrival: &Arrival, settled: &SettledCall<'_>) -> Vec<TimelineAttempt> {
    let mut hops = settled.attempts.records();
    if let Some(last) = hops.last_mut().filter(|last| last.request_id.is_none()) {
        last.request_id.clone_from(&settled.attempts.upstream_request_id);
    }
    let mut hops = hops.into_iter();
    let describe = |(target, times): (&TargetAttempt, AttemptTimes)| {
        attempt(arrival, settled, target, times, hops.by_ref().take(times.hops).collect())
    };
    settled.attempts.finished().map(describe).collect()
}

/// Places an attempt's hops. Nodes report only durations, and the hops run one after the other. So they are taken to
/// end half a round trip before the attempt does, which leaves any queueing at the start.
fn attempt(
    arrival: &Arrival,
    settled: &SettledCall<'_>,
    target: &TargetAttempt,
    times: AttemptTimes,
    hops: Vec<AttemptRecord>,
) -> TimelineAttempt {
    let start_us = offset(arrival, times.started);
    let end_us = offset(arrival, times.ended);
    let busy: u64 = hops.iter().map(|hop| u64::from(hop.total_us)).sum();
    let round_trip = target.path.node().and_then(|link| link.rtt).map_or(0, micros);
    let way_back = round_trip.min(end_us.saturating_sub(start_us).saturating_sub(busy)) / 2;
    let admitted_us = settled.times.admitted.map_or(0, |at| offset(arrival, at));
    let mut next = end_us.saturating_sub(way_back + busy).max(admitted_us);
    // The timer of a hedge starts only when it has won.
    let start_us = start_us.min(next);
    let place = |hop: AttemptRecord| {
        let start = next;
        let end = (next + u64::from(hop.total_us)).min(end_us);
        next = end;
        TimelineHop {
            node: hop.node,
            upstream: Some(hop.upstream),
            provider_key: hop.provider_key,
            status: hop.status,
            code: hop.code.map(|code| code.as_str().to_owned()),
            message: hop.message,
            request_id: hop.request_id,
            start_us: start,
            connected_us: (start + u64::from(hop.connected_us)).min(end),
            first_byte_us: hop.first_byte_us.map(|us| (start + u64::from(us)).min(end)),
            end_us: end,
        }
    };
    TimelineAttempt {
        model: target.candidate.served_name().clone(),
        served_by: served_by(&target.path),
        start_us,
        end_us,
        code: times.code.map(|code| code.as_str().to_owned()),
        hops: hops.into_iter().map(place).collect(),
    }
}

fn holds(settled: &SettledCall<'_>) -> Vec<TimelineHold> {
    let permit = settled.permit;
    let hold = |(account, held): &(base::BudgetId, Amount)| {
        let budget = &permit.payers.iter().find(|payer| payer.id() == *account)?.budget;
        let charges = settled.receipt.charges.iter().filter(|charge| charge.budget == *account);
        let charged = charges
            .fold(Amount(0), |sum, charge| sum.saturating_add(charge.amount).saturating_add(charge.overrun));
        Some(TimelineHold { budget: budget.name.clone(), unit: budget.unit, held: *held, charged })
    };
    permit.hold_amounts.iter().filter_map(hold).collect()
}

/// Microseconds from the call's arrival until `at`.
fn offset(arrival: &Arrival, at: Mono) -> u64 {
    micros(at.since(arrival.started))
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
