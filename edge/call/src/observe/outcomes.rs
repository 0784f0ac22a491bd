//! Counts how each request and its attempts at providers ended, for central's list of problems.

use base::{Blame, Code};
use edge_core::plan::TargetAttempt;
use upstream::TripReason;
use wire::regions::{FailureSample, OutcomeSubject, UpstreamFailure};

use crate::observe::CallReporter;
use crate::observe::attempts::target_node;
use crate::observe::summary::{CallEnd, CallSummary};

/// Counts a request, unless it is a replay, a shadow copy or a probe.
pub(super) fn record(reporter: &CallReporter, summary: &CallSummary<'_>) {
    let Some(requested) = &summary.details.requested_model else { return };
    if matches!(summary.end, CallEnd::Replayed) || summary.arrival.is_internal() {
        return;
    }
    // A batch looks for the upstream's limit, and repeats the lines that find it.
    if summary.arrival.origin.batch().zip(summary.code()).is_some_and(|(line, code)| line.defers_on(code)) {
        return;
    }
    let mut counter = reporter.regions.outcomes.lock();
    let mut count = |subject, failure| counter.count(subject, summary.arrival.request, failure);
    let mut last = None;
    let mut is_clients_account = false;
    if let Some(settled) = summary.settled() {
        let mut hops = settled.attempts.hops.iter().enumerate();
        for (target, times) in settled.attempts.finished() {
            let provider = target.candidate.model.provider.as_ref().filter(|_| target.path.is_provider());
            is_clients_account = target.candidate.client_provider.is_some();
            let mut failure = None;
            for (index, hop) in hops.by_ref().take(times.hops) {
                failure = hop.result.err().map(|code| hop_failure(summary, target, index, code));
                let is_of_key =
                    |sample: &FailureSample| sample.upstream.as_ref().is_some_and(|one| one.is_of_key);
                if let Some((provider, key)) = provider.zip(hop.key.as_ref())
                    && failure.as_ref().is_none_or(is_of_key)
                {
                    count(
                        OutcomeSubject::Key { provider: provider.clone(), key: key.clone() },
                        failure.clone(),
                    );
                }
            }
            // The client is blamed for a wildcard's missing name, but central knows whether that has worked before.
            if let Some(missing) = failure.as_mut().filter(|sample| sample.code == Code::ModelNotFound) {
                missing.code = Code::UpstreamError;
            }
            if let Some(provider) = provider.cloned()
                && failure.as_ref().map_or_else(|| times.code.is_none(), |sample| is_of_upstream(sample.code))
            {
                let model = target.candidate.served_name().clone();
                let empty =
                    (settled.attempts.is_answer_empty && times.code.is_none()).then(|| empty_answer(summary));
                count(OutcomeSubject::Hosted { provider, model }, failure.clone().or(empty));
            }
            if failure.as_ref().zip(last.as_ref()).is_none_or(|(new, old)| new.supersedes(old)) {
                last = failure;
            }
        }
    }
    let failure = match summary.code() {
        None => None,
        // A client's own account may lack a model that other accounts have.
        Some(code) if code.blame() == Blame::Caller && is_clients_account => return,
        Some(code) if is_reported(code) => {
            Some(FailureSample { code, ..last.unwrap_or_else(|| sample(summary, code)) })
        }
        Some(_of_client) => return,
    };
    count(OutcomeSubject::Requested(requested.clone()), failure);
}

fn sample(summary: &CallSummary<'_>, code: Code) -> FailureSample {
    let tenant = summary.caller.map(|caller| caller.principal().tenant.clone());
    FailureSample { code, tenant, model: None, upstream: None }
}

#[cold]
fn empty_answer(summary: &CallSummary<'_>) -> FailureSample {
    let upstream = UpstreamFailure {
        status: Some(200),
        message: TripReason::Empty.as_str().to_owned(),
        is_of_key: false,
    };
    FailureSample { upstream: Some(upstream), ..sample(summary, Code::UpstreamInvalid) }
}

#[cold]
fn hop_failure(summary: &CallSummary<'_>, target: &TargetAttempt, index: usize, code: Code) -> FailureSample {
    let upstream = summary.settled().and_then(|settled| {
        let hop = settled.attempts.hops.get(index)?;
        let note = settled.attempts.notes.iter().find(|(at, _note)| *at == index).map(|(_at, note)| note);
        let lacks_credit = note.is_some_and(|note| note.is_account_limit);
        let is_of_key = code == Code::UpstreamAuth || lacks_credit;
        let said = note.map(|note| note.message.replace(char::is_control, " ")).unwrap_or_default();
        (note.is_some() || hop.upstream != *target_node(&target.path, &hop.node)).then(|| UpstreamFailure {
            status: note.and_then(|note| note.status),
            message: if lacks_credit { format!("{}: {said}", TripReason::NoCredit.as_str()) } else { said },
            is_of_key: is_of_key && hop.key.is_some(),
        })
    });
    FailureSample { model: Some(target.candidate.served_name().clone()), upstream, ..sample(summary, code) }
}

fn is_of_upstream(code: Code) -> bool {
    code.blame() == Blame::Upstream || code == Code::UpstreamAuth
}

/// Whether an error is a fault, or a refusal that a mistake in the configuration can cause.
fn is_reported(code: Code) -> bool {
    match code {
        Code::InvalidRequest
        | Code::ModelNotFound
        | Code::ResidencyDenied
        | Code::RuleDenied
        | Code::UnboundedCost
        | Code::Unsupported => true,
        Code::Draining => false,
        _ => is_of_upstream(code) || (code.status() >= 500 && code.blame() != Blame::Caller),
    }
}
