//! Classifies upstream failures: the error code for the client, the effect on health, and whether to retry elsewhere.

use std::time::Duration;

use base::{Code, Elsewhere};
use wire::catalog::errors::ErrorMeaning;

use crate::HealthSignal;

/// The classification of a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureVerdict {
    /// The error code for the client.
    pub code: Code,
    /// The effect on the health of the instance or key.
    pub health: HealthSignal,
    /// Whether a retry on another instance may succeed.
    pub elsewhere: Elsewhere,
}

/// An upstream failure without an HTTP error status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpstreamFault {
    /// Connecting failed: refused, unreachable, DNS or TLS failure, or timeout.
    Connect,
    /// The connection closed before any response.
    Closed,
    /// The first-byte timeout expired.
    FirstByte,
    /// The idle timeout expired between two chunks.
    Idle,
    /// The response was truncated after its first byte.
    Cut,
    /// The response is not HTTP, does not match the API, is a redirect or exceeds a size limit.
    Malformed,
    /// The response has a success status but no content.
    Empty,
    /// The call's deadline passed.
    Deadline,
    /// The server explicitly aborted the call after its first byte. The input may be the cause.
    Aborted,
}

/// Classifies an HTTP status, refined by the `meaning` of the error body. Returns `None` for success. A success whose
/// body contains an error is classified by `meaning`, or as 500. `wait` is the upstream's `Retry-After`.
pub fn classify_status(
    status: u16,
    meaning: Option<ErrorMeaning>,
    wait: Option<Duration>,
) -> Option<FailureVerdict> {
    let verdict = |code: Code, health| FailureVerdict { code, health, elsewhere: code.elsewhere() };
    let meaning = match (meaning, status) {
        (None, 200..300) => return None,
        // The gateway chooses the path, method and model name, so these are not the client's fault.
        (None, 404 | 405 | 410 | 411 | 414 | 431 | 499) => {
            return Some(verdict(Code::UpstreamError, HealthSignal::Unknown));
        }
        (None, 415) => return Some(verdict(Code::UnsupportedMediaType, HealthSignal::Unknown)),
        (None, 100..200 | 300..400) => return Some(verdict(Code::UpstreamInvalid, HealthSignal::Failed)),
        (None, _) | (Some(ErrorMeaning::Overloaded | ErrorMeaning::Timeout), 429) => {
            meaning_of_status(status)
        }
        (Some(meaning), _) => meaning,
    };
    let health = match meaning {
        ErrorMeaning::InvalidRequest
        | ErrorMeaning::ContextTooLong
        | ErrorMeaning::ContentFiltered
        | ErrorMeaning::BodyTooLarge
        | ErrorMeaning::NotFound => HealthSignal::Unknown,
        ErrorMeaning::Forbidden => HealthSignal::ModelForbidden,
        ErrorMeaning::ModelMissing => HealthSignal::ModelMissing,
        // Under another 4xx status, a rate limit's code may describe this request alone.
        ErrorMeaning::RateLimited if (400..429).contains(&status) && wait.is_none() => {
            HealthSignal::ModelForbidden
        }
        ErrorMeaning::RateLimited => HealthSignal::RateLimited(wait),
        ErrorMeaning::QuotaExhausted => HealthSignal::AccountLimited(wait),
        ErrorMeaning::KeyRejected => HealthSignal::AuthRejected,
        ErrorMeaning::Overloaded => wait.map_or(HealthSignal::Failed, HealthSignal::Overloaded),
        // Under a 4xx status, the request was too large for the memory of a healthy server.
        ErrorMeaning::GpuOom if (400..500).contains(&status) => HealthSignal::Unknown,
        ErrorMeaning::GpuOom | ErrorMeaning::BrokenReplica => HealthSignal::Broken,
        ErrorMeaning::Timeout | ErrorMeaning::Failed => HealthSignal::Failed,
    };
    let verdict = verdict(meaning.code(), health);
    // Another key may be allowed what this one is not.
    Some(if health.is_key_specific() {
        FailureVerdict { elsewhere: Elsewhere::Yes, ..verdict }
    } else {
        verdict
    })
}

const fn meaning_of_status(status: u16) -> ErrorMeaning {
    match status {
        401 | 407 => ErrorMeaning::KeyRejected,
        402 => ErrorMeaning::QuotaExhausted,
        403 => ErrorMeaning::Forbidden,
        408 | 504 | 524 => ErrorMeaning::Timeout,
        413 => ErrorMeaning::BodyTooLarge,
        429 => ErrorMeaning::RateLimited,
        503 | 529 => ErrorMeaning::Overloaded,
        // 424 is Bedrock's status for a model failure.
        400..=423 | 425..=499 => ErrorMeaning::InvalidRequest,
        _ => ErrorMeaning::Failed,
    }
}

/// Classifies a failure without an HTTP status.
pub const fn classify_fault(fault: UpstreamFault) -> FailureVerdict {
    let (code, health) = match fault {
        UpstreamFault::Connect | UpstreamFault::Closed => (Code::UpstreamUnreachable, HealthSignal::Failed),
        UpstreamFault::FirstByte | UpstreamFault::Idle => (Code::UpstreamTimeout, HealthSignal::TimedOut),
        UpstreamFault::Cut => (Code::UpstreamCut, HealthSignal::Failed),
        UpstreamFault::Malformed | UpstreamFault::Empty => (Code::UpstreamInvalid, HealthSignal::Failed),
        UpstreamFault::Aborted => (Code::UpstreamCut, HealthSignal::Unknown),
        UpstreamFault::Deadline => (Code::DeadlineExceeded, HealthSignal::Unknown),
    };
    FailureVerdict { code, health, elsewhere: code.elsewhere() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(status: u16, meaning: Option<ErrorMeaning>) -> (Code, HealthSignal, Elsewhere) {
        let verdict = classify_status(status, meaning, None).unwrap();
        (verdict.code, verdict.health, verdict.elsewhere)
    }

    /// Case B098: a client error does not affect health, but an account failure does.
    #[test]
    fn blame_falls_on_the_party_at_fault() {
        for (status, code) in
            [(400, Code::InvalidRequest), (413, Code::BodyTooLarge), (422, Code::InvalidRequest)]
        {
            assert_eq!(judged(status, None), (code, HealthSignal::Unknown, Elsewhere::No), "{status}");
        }
        let limited = HealthSignal::RateLimited(None);
        assert_eq!(judged(429, None), (Code::UpstreamRateLimited, limited, Elsewhere::Yes));
        assert_eq!(judged(401, None), (Code::UpstreamAuth, HealthSignal::AuthRejected, Elsewhere::Yes));
        let credit = Some(ErrorMeaning::KeyRejected);
        assert_eq!(judged(400, credit), (Code::UpstreamAuth, HealthSignal::AuthRejected, Elsewhere::Yes));
        assert_eq!(judged(429, Some(ErrorMeaning::QuotaExhausted)).1, HealthSignal::AccountLimited(None));
        let large = (Code::BodyTooLarge, HealthSignal::Unknown, Elsewhere::No);
        assert_eq!(judged(429, Some(ErrorMeaning::BodyTooLarge)), large);
        assert_eq!(judged(400, Some(ErrorMeaning::RateLimited)).1, HealthSignal::ModelForbidden);
        assert_eq!(judged(404, None), (Code::UpstreamError, HealthSignal::Unknown, Elsewhere::Yes));
    }

    #[test]
    fn a_model_refused_to_a_key_says_nothing_of_its_other_models() {
        let forbidden = (Code::Forbidden, HealthSignal::ModelForbidden, Elsewhere::Yes);
        assert_eq!((judged(403, None), judged(403, Some(ErrorMeaning::Forbidden))), (forbidden, forbidden));
        let missing = (Code::UpstreamError, HealthSignal::ModelMissing, Elsewhere::Yes);
        let none = Some(ErrorMeaning::ModelMissing);
        assert_eq!((judged(404, none), judged(403, none)), (missing, missing));
        assert_eq!(judged(403, Some(ErrorMeaning::KeyRejected)).1, HealthSignal::AuthRejected);
    }

    /// Cases B088 and B089.
    #[test]
    fn overload_moves_on_and_a_full_context_does_not() {
        for status in [503, 529] {
            assert_eq!(judged(status, None), (Code::ModelOverloaded, HealthSignal::Failed, Elsewhere::Yes));
        }
        for status in [500, 502, 520, 522, 599] {
            assert_eq!(judged(status, None), (Code::UpstreamError, HealthSignal::Failed, Elsewhere::Yes));
        }
        let context = Some(ErrorMeaning::ContextTooLong);
        assert_eq!(judged(500, context), (Code::ContextTooLong, HealthSignal::Unknown, Elsewhere::No));
        assert_eq!(judged(400, Some(ErrorMeaning::GpuOom)).1, HealthSignal::Unknown);
        assert_eq!(
            judged(200, Some(ErrorMeaning::GpuOom)),
            (Code::ModelGpuOom, HealthSignal::Broken, Elsewhere::Yes)
        );
        assert_eq!(classify_status(204, None, None), None);
    }

    #[test]
    fn a_redirect_is_a_failure_and_never_followed() {
        assert_eq!(judged(307, None), (Code::UpstreamInvalid, HealthSignal::Failed, Elsewhere::Yes));
    }

    #[test]
    fn a_wait_the_upstream_asked_for_paces_it() {
        let wait = Duration::from_secs(3);
        assert_eq!(
            classify_status(429, None, Some(wait)).unwrap().health,
            HealthSignal::RateLimited(Some(wait))
        );
        assert_eq!(classify_status(503, None, Some(wait)).unwrap().health, HealthSignal::Overloaded(wait));
    }
}
