//! The timeouts of one attempt.
//!
//! A model that does not set `first_byte_ms` or `idle_ms` is stored with the values of [`Timeouts::default`], as it was
//! by every release. Those values therefore stand for "not set", and what they mean depends on the call.

use std::time::Duration;

use wire::catalog::{Model, Operation, Timeouts};

use crate::arrival::Arrival;

/// The default wait for a stream's first content and between its events. A model may reason in silence for minutes.
const STREAM_SILENCE_MS: u32 = 300_000;

/// The default limit on a background response.
const BACKGROUND_TOTAL_MS: u32 = 3_600_000;

/// A model's timeouts for this request. A provider that runs it in the background may be silent until the end.
pub fn of_model(model: &Model, arrival: &Arrival) -> Timeouts {
    let mut timeouts = model.timeouts;
    if arrival.background.is_some() && timeouts.total_ms == Timeouts::default().total_ms {
        timeouts.total_ms = BACKGROUND_TOTAL_MS;
    }
    if arrival.background_at(model).is_some() {
        (timeouts.first_byte_ms, timeouts.idle_ms) = (timeouts.total_ms, timeouts.total_ms);
    }
    timeouts
}

/// Returns the timeouts for an attempt that starts after `elapsed`; `None` if the call's deadline has passed.
pub(super) fn for_attempt(
    configured: Timeouts,
    operation: Operation,
    stream: bool,
    elapsed: Duration,
) -> Option<Timeouts> {
    let elapsed_ms = u32::try_from(elapsed.as_millis()).unwrap_or(u32::MAX);
    let total_ms = configured.total_ms.checked_sub(elapsed_ms).filter(|remaining| *remaining > 0)?;
    let unset = Timeouts::default();
    let silence = match operation {
        // A realtime session is idle for as long as its client is.
        Operation::Realtime => return Some(Timeouts { total_ms, idle_ms: total_ms, ..configured }),
        // These generate nothing, so a silent minute means that the server hangs.
        Operation::Embeddings | Operation::Rerank | Operation::Moderations | Operation::Extension => {
            return Some(Timeouts { total_ms, ..configured });
        }
        _generating if stream => STREAM_SILENCE_MS,
        // A whole response starts only when all of it is generated.
        _generating => total_ms,
    };
    let or_default = |ms, unset| if ms == unset { silence } else { ms };
    Some(Timeouts {
        first_byte_ms: or_default(configured.first_byte_ms, unset.first_byte_ms),
        idle_ms: or_default(configured.idle_ms, unset.idle_ms),
        total_ms,
        ..configured
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(ms: u64, configured: Timeouts, operation: Operation, stream: bool) -> Option<[u32; 3]> {
        for_attempt(configured, operation, stream, Duration::from_millis(ms))
            .map(|timeouts| [timeouts.first_byte_ms, timeouts.idle_ms, timeouts.total_ms])
    }

    #[test]
    fn the_defaults_let_a_model_think_for_minutes() {
        let unset = Timeouts::default();
        assert_eq!(after(0, unset, Operation::Chat, true), Some([300_000, 300_000, 600_000]));
        assert_eq!(after(0, unset, Operation::Chat, false), Some([600_000; 3]));
        assert_eq!(after(0, unset, Operation::Embeddings, false), Some([60_000, 60_000, 600_000]));
        assert_eq!(after(0, unset, Operation::Realtime, true), Some([60_000, 600_000, 600_000]));
    }

    #[test]
    fn a_configured_timeout_holds_for_every_call() {
        let set = Timeouts { first_byte_ms: 500, idle_ms: 200, total_ms: 1_000, ..Timeouts::default() };
        for stream in [true, false] {
            assert_eq!(after(400, set, Operation::Chat, stream), Some([500, 200, 600]));
            assert_eq!(after(1_000, set, Operation::Chat, stream), None);
        }
    }
}
