//! Tells routing and the list of problems whether a model's complete answer was empty.

use base::Tokens;
use dialect::progress::{event_has_output, response_has_output};
use wire::call::CallTail;
use wire::ledger::Outcome;

use super::{CallState, OpenCall};

/// An answer with more tokens has output, if only hidden reasoning. Some servers count their stop tokens.
const MAX_EMPTY_TOKENS: Tokens = Tokens(3);
/// A longer response is not parsed.
const MAX_EMPTY_BYTES: usize = 16 * 1024;

impl CallState {
    /// Has the answer judged, also for routing if the call `has_choice` among models.
    pub(crate) fn watch_output(&mut self, has_choice: bool) {
        if let Some(open) = &mut self.0 {
            open.current.has_choice = has_choice;
            open.current.is_empty = open.arrival.operation.is_capped().then_some(true);
        }
    }
}

impl OpenCall {
    /// Looks for output in a buffered response or in whole events, until some is found.
    pub(super) fn seek_output(&mut self, bytes: &[u8], tail: Option<&CallTail>) {
        if self.current.is_empty == Some(true) {
            let has_output = tail.is_some_and(counts_output)
                || bytes.len() > MAX_EMPTY_BYTES
                || response_has_output(bytes)
                || bytes.split_inclusive(|byte| *byte == b'\n').any(event_has_output);
            self.current.is_empty = Some(!has_output);
        }
    }

    pub(super) fn report_output(&mut self, tail: &CallTail) {
        if let Some(is_empty) = self.current.is_empty.filter(|_| tail.outcome == Outcome::Complete)
            && let Some((attempt, bound)) = &self.attempts.last
            && bound.capped_output().is_none_or(|cap| cap > MAX_EMPTY_TOKENS)
        {
            let is_empty = is_empty && !counts_output(tail) && self.response.bytes <= MAX_EMPTY_BYTES as u64;
            self.attempts.is_answer_empty = is_empty;
            if self.current.has_choice {
                let tenant = &self.caller.principal().tenant;
                self.services.router.standings.record_answer(
                    &attempt.candidate,
                    tenant,
                    self.arrival.started,
                    is_empty,
                );
            }
        }
    }
}

fn counts_output(tail: &CallTail) -> bool {
    tail.usage.is_some_and(|usage| usage.output > MAX_EMPTY_TOKENS)
}
