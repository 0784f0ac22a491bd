//! Listener certificates by ACME (RFC 8555).
//!
//! The leader orders and renews them (`issuer`), and commits each step to the log before it takes the next. Every
//! central node sends the committed challenges and certificates to the edges that subscribe (`delivery`). Private keys
//! are sealed in the log.

mod account;
mod client;
pub mod config;
mod delivery;
mod issuer;
mod keys;
mod order;

use std::time::Duration;

use base::WallMs;
use central_api::CertificateRow;
use central_core::acme::{AcmeState, ManagedCertificate};

pub use delivery::AcmeDelivery;
pub use issuer::CertificateIssuer;

/// A renewal that has not started this long after its time is overdue.
const OVERDUE_AFTER: Duration = Duration::from_secs(600);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);
/// First and longest delay after an error that counts against no rate limit.
const TEMPORARY_BACKOFF: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));
/// First and longest delay after a refusal. No hour has more than five attempts, the number of failed validations
/// that Let's Encrypt allows.
const REFUSAL_BACKOFF: (Duration, Duration) = (Duration::from_secs(120), Duration::from_secs(4 * 3_600));
/// The longest `Retry-After` that is honoured.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(7 * 86_400);

/// The certificates as the status shows them.
pub fn status_rows(state: &AcmeState, now: WallMs) -> Vec<CertificateRow> {
    let rows = state.certificates.iter().map(|(name, certificate)| CertificateRow {
        name: name.clone(),
        domains: certificate.spec.request.domains.iter().cloned().collect(),
        state: describe(certificate, now).to_owned(),
        expires: certificate.issued.as_ref().map(|issued| issued.expires),
        next_order: Some(certificate.due_at()).filter(|due| *due > now),
        failures: certificate.failures,
        error: certificate.error.clone(),
    });
    rows.collect()
}

fn describe(certificate: &ManagedCertificate, now: WallMs) -> &'static str {
    let due = certificate.due_at();
    if certificate.issued.as_ref().is_some_and(|issued| issued.expires <= now) {
        "expired"
    } else if certificate.error.is_some() {
        "failing"
    } else if due > now {
        "valid"
    } else if due != WallMs::default() && now.since(due) > OVERDUE_AFTER {
        "overdue"
    } else {
        "ordering"
    }
}

/// The times that bound a certificate's renewal.
#[derive(Clone, Copy, Debug)]
struct Lifetime {
    begins: WallMs,
    obtained: WallMs,
    expires: WallMs,
}

impl Lifetime {
    /// A uniformly drawn time in the CA's `window`, or else two thirds of the lifetime.
    ///
    /// A tenth of the lifetime is always left for retries. A minimum age keeps a wrong clock, or a window that is always
    /// in the past, from causing a loop of orders.
    fn renewal(self, window: Option<(WallMs, WallMs)>, random: u64) -> WallMs {
        let length = self.expires.since(self.begins);
        let wanted = match window {
            Some((start, end)) => {
                let offset = random.checked_rem(end.as_millis().saturating_sub(start.as_millis()));
                start.plus(Duration::from_millis(offset.unwrap_or_default()))
            }
            None => self.begins.plus(length / 3 * 2),
        };
        let earliest = self.obtained.plus(HOUR.min(self.expires.since(self.obtained) / 3));
        wanted.min(self.begins.plus(length / 10 * 9)).max(earliest)
    }
}

/// The delay after the last of `failures` consecutive failures, and at least the one that the CA `asked` for.
fn retry_delay(failures: u32, is_refusal: bool, asked: Option<Duration>) -> Duration {
    let (first, longest) = if is_refusal { REFUSAL_BACKOFF } else { TEMPORARY_BACKOFF };
    let doubled = first.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1)));
    doubled.min(longest).max(asked.unwrap_or_default().min(MAX_RETRY_AFTER))
}

/// As [`retry_delay`] after a refusal, for a zone that may be delegated at any moment.
///
/// Let's Encrypt allows a burst of five failed validations and then one every 12 minutes, and pauses a name after more
/// than a thousand in a row. So the attempts are frequent for two days only.
fn delegation_delay(failures: u32, asked: Option<Duration>) -> Duration {
    let delay = match failures {
        0 | 1 => MINUTE / 4,
        2 => MINUTE,
        3 => 3 * MINUTE,
        4 => 8 * MINUTE,
        5..200 => 15 * MINUTE,
        200.. => REFUSAL_BACKOFF.1,
    };
    delay.max(asked.unwrap_or_default().min(MAX_RETRY_AFTER))
}

/// The delay until renewal information is requested again (RFC 9773, 4.3).
fn renewal_query_delay(succeeded: bool, asked: Option<Duration>) -> Duration {
    asked.unwrap_or(if succeeded { 6 * HOUR } else { HOUR }).clamp(MINUTE, DAY)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(days: u32) -> WallMs {
        WallMs::default().plus(DAY * days)
    }

    #[test]
    fn renewal_is_in_the_window_or_at_two_thirds_and_neither_at_once_nor_at_the_end() {
        let lifetime = Lifetime { begins: day(10), obtained: day(10), expires: day(100) };
        assert_eq!(lifetime.renewal(None, 7), day(70));
        assert_eq!(lifetime.renewal(Some((day(40), day(42))), 3 * 86_400_000), day(41));
        assert_eq!(lifetime.renewal(Some((day(1), day(2))), 7), day(10).plus(HOUR));
        assert_eq!(lifetime.renewal(Some((day(200), day(201))), 7), day(91));
    }

    #[test]
    fn refusals_stay_within_five_attempts_an_hour_and_the_ca_can_ask_for_more_delay() {
        let five: Duration = (1..=5).map(|failures| retry_delay(failures, true, None)).sum();
        assert_eq!(five, 62 * MINUTE);
        assert_eq!(retry_delay(u32::MAX, true, None), 4 * HOUR);
        assert_eq!([1, 2, 99].map(|failures| retry_delay(failures, false, None).as_secs()), [5, 10, 600]);
        assert_eq!(retry_delay(1, false, Some(DAY)), DAY);
        assert_eq!(retry_delay(1, false, Some(Duration::MAX)), 7 * DAY);
    }

    #[test]
    fn a_zone_that_is_not_delegated_is_retried_often_and_within_the_limit_on_failed_validations() {
        let mut elapsed = Duration::ZERO;
        for failures in 1..1_000_u32 {
            assert!(u64::from(failures) <= 5 + elapsed.as_secs() / 720, "attempt {failures}");
            let delay = delegation_delay(failures, None);
            assert!(delay <= 15 * MINUTE || elapsed > 2 * DAY, "attempt {failures}");
            elapsed += delay;
        }
        assert!(elapsed > 120 * DAY);
        assert_eq!(delegation_delay(1, Some(HOUR)), HOUR);
    }

    #[test]
    fn renewal_information_is_requested_between_once_a_minute_and_once_a_day() {
        let delays =
            [None, Some(Duration::ZERO), Some(9 * DAY)].map(|asked| renewal_query_delay(true, asked));
        assert_eq!(delays, [6 * HOUR, MINUTE, DAY]);
    }
}
