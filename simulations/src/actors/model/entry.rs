//! Records one request in a model server's log. An entry dropped before completion means that the gateway cancelled the
//! request or the server was killed.

use std::time::Duration;

use crate::history::{HistoryRecorder, ServedEnd, ServedRequest};

use super::reply::ParsedChatRequest;

/// Handle to one request in the log.
#[derive(Debug)]
pub(super) struct RequestLogEntry {
    recorder: HistoryRecorder,
    at: usize,
}

impl RequestLogEntry {
    pub(super) fn new(
        recorder: &HistoryRecorder,
        server: &str,
        (by, credential): (Option<String>, Option<String>),
        ask: &ParsedChatRequest,
        takes_copies: bool,
    ) -> Self {
        let is_of_other_model = |call: &u64| {
            recorder.write(|history| history.call(*call).is_some_and(|call| call.model != ask.model))
        };
        let copied = ask.call.filter(|call| takes_copies && is_of_other_model(call));
        let call = ask.call.filter(|_call| copied.is_none());
        let served = ServedRequest {
            server: server.to_owned(),
            by,
            call,
            credential,
            model: ask.model.clone(),
            asked: recorder.now(),
            first_token: None,
            ended: None,
            end: ServedEnd::Open,
            input: ask.input,
            output: 0,
            told: None,
            late_usage: None,
        };
        let at = recorder.write(|history| {
            let at = history.served.len();
            history.served.push(served);
            history.prefills.extend(ask.resent().map(|resent| (at, resent)));
            history.copies.extend(copied.map(|original| (at, original)));
            if let Some(call) = call {
                history.extras.entry(call).or_default().reached.push(ask.tools);
            }
            at
        });
        Self { recorder: recorder.clone(), at }
    }

    /// A token leaves.
    pub(super) fn token(&self) {
        let now = self.recorder.now();
        self.change(|served| {
            served.first_token.get_or_insert(now);
            served.output += 1;
        });
    }

    /// The usage leaves.
    pub(super) fn told(&self, usage: Option<(u64, u64)>) {
        self.change(|served| served.told = usage);
    }

    /// The usage follows the finish reason after `delay`.
    pub(super) fn delay_usage(&self, delay: Option<Duration>) {
        let now = self.recorder.now();
        self.change(|served| served.late_usage = delay.map(|delay| now + delay));
    }

    pub(super) fn end(&self, end: ServedEnd) {
        let now = self.recorder.now();
        self.change(|served| {
            if served.end == ServedEnd::Open {
                served.end = end;
                served.ended = Some(now);
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut ServedRequest)) {
        self.recorder.write(|history| {
            if let Some(served) = history.served.get_mut(self.at) {
                change(served);
            }
        });
    }
}

impl Drop for RequestLogEntry {
    fn drop(&mut self) {
        self.end(ServedEnd::Left);
    }
}
