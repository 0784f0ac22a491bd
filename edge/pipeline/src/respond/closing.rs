//! Delays the closing events of a stream that has reported no usage until it is settled, so that they can carry the
//! estimate that the client is charged.

use std::mem;

use base::Usage;
use bytes::Bytes;
use dialect::{ClientApi, UpstreamApi, estimated};
use edge_call::settle::CallState;

/// Bytes of delayed events above which they are sent anyway, as when one choice of several finished early.
const MAX_DELAYED: usize = 64 * 1024;

/// The closing events of one stream.
#[derive(Debug, Default)]
pub(super) struct ClosingEvents {
    /// The model's and the client's API, while the client expects usage and the model has reported none.
    awaited: Option<(UpstreamApi, ClientApi)>,
    /// The events sent last.
    earlier: Bytes,
    delayed: Vec<u8>,
}

impl ClosingEvents {
    pub(super) fn of(account: &CallState) -> Self {
        let awaited = account.view().and_then(|open| {
            let (attempt, _bound) = open.attempts.last.as_ref().filter(|_| open.expects_usage)?;
            let target = egress::target_of(attempt.candidate.model.dialect);
            Some((target, open.arrival.target.form.api))
        });
        Self { awaited, ..Self::default() }
    }

    /// Takes the model's `events` and their `translated` form, and returns the bytes to send now.
    pub(super) fn pass(&mut self, events: &[u8], translated: Bytes) -> Bytes {
        let Some((target, api)) = self.awaited else { return translated };
        if estimated::reports_usage(target, events) {
            (self.awaited, self.earlier) = (None, Bytes::new());
            return self.flush(translated);
        }
        if self.delayed.len() > MAX_DELAYED {
            return self.flush(translated);
        }
        if self.delayed.is_empty() && !estimated::has_closing_event(api, &translated) {
            self.earlier = translated.clone();
            return translated;
        }
        self.delayed.extend_from_slice(&translated);
        Bytes::new()
    }

    /// The delayed events followed by `more`.
    pub(super) fn flush(&mut self, more: Bytes) -> Bytes {
        if self.delayed.is_empty() {
            return more;
        }
        self.delayed.extend_from_slice(&more);
        mem::take(&mut self.delayed).into()
    }

    /// The delayed events followed by the stream's `rest`, with the `estimate` if one was charged.
    pub(super) fn finish(&mut self, rest: Bytes, estimate: Option<Usage>) -> Bytes {
        let events = self.flush(rest);
        let patch =
            |((_target, api), usage)| estimated::events_with_usage(api, &self.earlier, &events, &usage);
        self.awaited.zip(estimate).and_then(patch).unwrap_or(events)
    }
}
