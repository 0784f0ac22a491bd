//! Counts the outcomes of requested names, hosted models and provider keys, for the report to central.

use std::collections::BTreeMap;

use base::RequestId;
use wire::regions::{FailureSample, OutcomeCounts, OutcomeSubject};

/// Maximum subjects in one report. Refusals can fill only half, because clients can invent names.
const MAX_SUBJECTS: usize = 1_024;

/// The outcomes since the last report, each with the request that failed last.
#[derive(Debug, Default)]
pub struct OutcomeCounter(BTreeMap<OutcomeSubject, (OutcomeCounts, Option<RequestId>)>);

impl OutcomeCounter {
    /// Counts a `failure` of `request`, or else an answer.
    pub fn count(&mut self, subject: OutcomeSubject, request: RequestId, failure: Option<FailureSample>) {
        let limit = if failure.as_ref().is_some_and(FailureSample::is_refusal) {
            MAX_SUBJECTS / 2
        } else {
            MAX_SUBJECTS
        };
        if self.0.len() >= limit && !self.0.contains_key(&subject) {
            return;
        }
        let (counts, last_failed) = self.0.entry(subject).or_default();
        let Some(sample) = failure else {
            counts.answered = counts.answered.saturating_add(1);
            return;
        };
        if last_failed.replace(request) != Some(request) {
            let count = if sample.is_refusal() { &mut counts.refused } else { &mut counts.failed };
            *count = count.saturating_add(1);
        }
        if counts.sample.as_ref().is_none_or(|earlier| sample.supersedes(earlier)) {
            counts.sample = Some(sample);
        }
    }

    /// Returns and resets the counts. Subjects in use keep their entries, so that counting allocates nothing.
    pub(super) fn take_report(&mut self) -> Vec<(OutcomeSubject, OutcomeCounts)> {
        self.0.retain(|_subject, (counts, _request)| *counts != OutcomeCounts::default());
        self.0
            .iter_mut()
            .map(|(subject, (counts, _request))| (subject.clone(), std::mem::take(counts)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use base::Code;
    use wire::regions::UpstreamFailure;

    use super::*;

    fn count(counter: &mut OutcomeCounter, name: &str, code: Code, upstream: Option<UpstreamFailure>) {
        let sample = FailureSample { code, tenant: None, model: None, upstream };
        counter.count(OutcomeSubject::Requested(name.parse().unwrap()), RequestId::default(), Some(sample));
    }

    #[test]
    fn retries_count_once_and_an_open_breaker_does_not_replace_the_cause() {
        let mut counter = OutcomeCounter::default();
        count(&mut counter, "chat", Code::UpstreamError, Some(UpstreamFailure::default()));
        count(&mut counter, "chat", Code::NoTarget, None);
        let (_subject, counts) = counter.take_report().remove(0);
        assert_eq!((counts.failed, counts.sample.unwrap().code), (1, Code::UpstreamError));
        assert!(counter.take_report().is_empty());
    }

    #[test]
    fn invented_names_leave_room_for_failures() {
        let mut counter = OutcomeCounter::default();
        for number in 0..2 * MAX_SUBJECTS {
            count(&mut counter, &format!("typo-{number}"), Code::ModelNotFound, None);
        }
        count(&mut counter, "chat", Code::NoTarget, None);
        let report = counter.take_report();
        assert_eq!((report.len(), report[0].1.failed), (MAX_SUBJECTS / 2 + 1, 1));
    }
}
