//! Classifies upstream failures: the error code for the client, the effect on health, and whether to retry elsewhere.

use std::time::Duration;

use base::{Code, Elsewhere};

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
#[must_use]
pub fn classify_status(status: u16, meaning: Option<Code>, wait: Option<Duration>) -> Option<FailureVerdict> {
    if (200..300).contains(&status) && meaning.is_none() {
        return None;
    }
    let verdict = |code: Code, health| FailureVerdict { code, health, elsewhere: code.elsewhere() };
    let neutral = |code| verdict(code, HealthSignal::Unknown);
    let fails = |code| verdict(code, HealthSignal::Failed);
    let refused = |code| verdict(code, HealthSignal::AuthRejected);
    Some(match (meaning, status) {
        (Some(code @ (Code::ContextTooLong | Code::ContentFiltered)), _) => neutral(code),
        // A 4xx error may merely quote the client's input.
        (Some(code @ Code::ModelGpuOom), 400..500) => neutral(code),
        (Some(code @ Code::ModelGpuOom), _) => verdict(code, HealthSignal::Broken),
        (_, 429) => verdict(Code::UpstreamRateLimited, HealthSignal::RateLimited(wait)),
        // The account is out of credit, whatever the status. Other calls with this key would fail too.
        (Some(code @ (Code::UpstreamAuth | Code::UpstreamRateLimited)), _) => refused(code),
        // The key may work for other models, and the model may work with other keys.
        (Some(Code::ModelNotFound), _) => verdict(Code::UpstreamError, HealthSignal::ModelMissing),
        (Some(Code::Forbidden), _) | (_, 403) => verdict(Code::UpstreamAuth, HealthSignal::ModelForbidden),
        (Some(Code::ModelOverloaded), _) | (_, 503 | 529) => {
            verdict(Code::ModelOverloaded, wait.map_or(HealthSignal::Failed, HealthSignal::Overloaded))
        }
        (_, 401 | 402 | 407) => refused(Code::UpstreamAuth),
        // The gateway chooses the path, method and model name, so these are not the client's fault.
        (_, 404 | 405 | 410 | 411 | 414 | 431 | 499) => neutral(Code::UpstreamError),
        (_, 408 | 504 | 524) => fails(Code::UpstreamTimeout),
        // Bedrock's status for a model failure.
        (_, 424) => fails(Code::UpstreamError),
        (_, 413) => neutral(Code::BodyTooLarge),
        (_, 415) => neutral(Code::UnsupportedMediaType),
        (_, 400..500) => neutral(Code::InvalidRequest),
        (_, 100..200 | 300..400) => fails(Code::UpstreamInvalid),
        (_, _) => fails(Code::UpstreamError),
    })
}

/// Classifies a failure without an HTTP status.
#[must_use]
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

    fn judged(status: u16, meaning: Option<Code>) -> (Code, HealthSignal, Elsewhere) {
        let verdict = classify_status(status, meaning, None).unwrap();
        (verdict.code, verdict.health, verdict.elsewhere)
    }

    /// Case B098: a client error does not affect health, but an account failure does.
    #[test]
    fn b098_blame_falls_on_the_party_at_fault() {
        for (status, code) in
            [(400, Code::InvalidRequest), (413, Code::BodyTooLarge), (422, Code::InvalidRequest)]
        {
            assert_eq!(judged(status, None), (code, HealthSignal::Unknown, Elsewhere::No), "{status}");
        }
        let limited = HealthSignal::RateLimited(None);
        assert_eq!(judged(429, None), (Code::UpstreamRateLimited, limited, Elsewhere::Yes));
        assert_eq!(judged(401, None), (Code::UpstreamAuth, HealthSignal::AuthRejected, Elsewhere::Yes));
        let credit = Some(Code::UpstreamRateLimited);
        assert_eq!(
            judged(400, credit),
            (Code::UpstreamRateLimited, HealthSignal::AuthRejected, Elsewhere::Yes)
        );
        assert_eq!(judged(404, None), (Code::UpstreamError, HealthSignal::Unknown, Elsewhere::Yes));
    }

    #[test]
    fn a_model_refused_to_a_key_says_nothing_of_its_other_models() {
        let forbidden = (Code::UpstreamAuth, HealthSignal::ModelForbidden, Elsewhere::Yes);
        assert_eq!((judged(403, None), judged(403, Some(Code::Forbidden))), (forbidden, forbidden));
        let missing = (Code::UpstreamError, HealthSignal::ModelMissing, Elsewhere::Yes);
        let none = Some(Code::ModelNotFound);
        assert_eq!((judged(404, none), judged(403, none)), (missing, missing));
        assert_eq!(judged(403, Some(Code::UpstreamAuth)).1, HealthSignal::AuthRejected);
    }

    /// Cases B088 and B089.
    #[test]
    fn b088_b089_overload_moves_on_and_a_full_context_does_not() {
        for status in [503, 529] {
            assert_eq!(judged(status, None), (Code::ModelOverloaded, HealthSignal::Failed, Elsewhere::Yes));
        }
        for status in [500, 502, 520, 522, 599] {
            assert_eq!(judged(status, None), (Code::UpstreamError, HealthSignal::Failed, Elsewhere::Yes));
        }
        let context = Some(Code::ContextTooLong);
        assert_eq!(judged(500, context), (Code::ContextTooLong, HealthSignal::Unknown, Elsewhere::No));
        assert_eq!(judged(400, Some(Code::ModelGpuOom)).1, HealthSignal::Unknown);
        assert_eq!(
            judged(200, Some(Code::ModelGpuOom)),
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
