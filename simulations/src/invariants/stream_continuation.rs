//! A stream that several servers wrote reaches its client as one answer, marked and within its cap, and each of its
//! tokens is charged once: the prompt as input, and what the servers wrote as output.

use super::charge_accuracy::bound;
use super::{Violation, summary};
use crate::evidence::{EdgeRecord, Evidence};
use crate::history::{CallDetails, CallOutcome, ObservedCall, ServedEnd};

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let history = &evidence.history;
    let continued = history.calls.iter().filter(|call| history.continuations(call.id).next().is_some());
    let wrong = continued.filter_map(|call| {
        let extra = history.extras.get(&call.id)?;
        let record = evidence.records.iter().find(|record| record.paid.call == Some(call.id));
        let why =
            wrong_answer(evidence, call, extra).or_else(|| wrong_charge(evidence, (call, extra), record?))?;
        let attempts: Vec<_> = history.continuations(call.id).collect();
        Some((call.ended, format!("{why}: {record:?} for {attempts:?} of {call:?} with {extra:?}")))
    });
    summary("continued", wrong)
}

fn wrong_answer(evidence: &Evidence, call: &ObservedCall, extra: &CallDetails) -> Option<&'static str> {
    let mut whole =
        evidence.history.continuations(call.id).filter(|(served, _resent)| served.end == ServedEnd::Complete);
    if extra.tokens_read > extra.max_tokens.unwrap_or(evidence.facts.output_cap) {
        Some("the answer exceeds its cap")
    } else if call.outcome != CallOutcome::Complete {
        None
    } else if !whole.any(|(served, resent)| resent + served.output == extra.tokens_read) {
        Some("text is repeated or missing")
    } else {
        (extra.marks_read == 0).then_some("the continuation is not marked")
    }
}

fn wrong_charge(
    evidence: &Evidence,
    (call, extra): (&ObservedCall, &CallDetails),
    record: &EdgeRecord,
) -> Option<&'static str> {
    let input = record.paid.tokens.saturating_sub(record.paid.output);
    let output = record.paid.output;
    let (most_input, most_output) = bound(evidence, extra, record.paid.took);
    // The prompt and the answer by the report of the server that finished it.
    let mut reported = evidence.history.continuations(call.id).filter_map(|(served, resent)| {
        let (read, written) = served.told.filter(|(_read, written)| resent + written == extra.tokens_read)?;
        Some((read.saturating_sub(resent), resent + written))
    });
    if record.cost != evidence.cost(record.paid.model.as_deref().unwrap_or_default(), (input, output)) {
        Some("the charge is not the price of its tokens")
    } else if let Some(tokens) = reported.next().filter(|_tokens| call.outcome == CallOutcome::Complete) {
        (tokens != (input, output)).then_some("a token is not charged exactly once")
    } else {
        (input == 0 || output == 0 || input > most_input || output > most_output)
            .then_some("an estimate is outside its bounds")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::ServedRequest;
    use crate::invariants::samples::{of_a_tenant, served};

    /// The finding if the second server continued 3 tokens with 2, after a prompt of 5.
    fn finding((tokens_read, marks_read): (u64, u64), (input, output): (u64, u64)) -> String {
        let mut evidence = of_a_tenant();
        evidence.history.served.push(ServedRequest { input: 8, output: 2, told: Some((8, 2)), ..served() });
        evidence.history.prefills.insert(1, 3);
        let extra = evidence.history.extras.get_mut(&0).unwrap();
        (extra.tokens_read, extra.marks_read) = (tokens_read, marks_read);
        evidence.records[0].cost = evidence.cost("m", (input, output));
        (evidence.records[0].paid.tokens, evidence.records[0].paid.output) = (input + output, output);
        judge(&evidence).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn repeated_text_a_missing_mark_and_resent_input_are_found() {
        assert_eq!(finding((5, 1), (5, 5)), "");
        assert!(finding((8, 1), (5, 5)).contains("repeated or missing"));
        assert!(finding((5, 0), (5, 5)).contains("not marked"));
        assert!(finding((5, 1), (8, 5)).contains("exactly once"));
    }
}
