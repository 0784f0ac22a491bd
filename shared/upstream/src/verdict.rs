//! Whose fault an upstream's answer is: what the caller is told, what it says about the instance, whether another may
//! do better.

use std::time::Duration;

use base::{Code, Elsewhere};

use crate::HealthSignal;

/// What a failed attempt means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureVerdict {
    /// What the caller is told.
    pub code: Code,
    /// What it says about the instance.
    pub health: HealthSignal,
    /// Whether another instance may do better.
    pub elsewhere: Elsewhere,
}

/// A failure that no status tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpstreamFault {
    /// No connection: refused, unreachable, unknown name, TLS refused, or none in time.
    Connect,
    /// The connection closed before any answer.
    Closed,
    /// No first byte in time.
    FirstByte,
    /// Silence between two pieces in time.
    Idle,
    /// Broken off after the first byte.
    Cut,
    /// Not HTTP, not this API's shape, a redirect, or more than the bounds allow.
    Malformed,
    /// A success without an answer.
    Empty,
    /// The call's own deadline passed.
    Deadline,
    /// The server gave this call up after its first byte, and said so: its input may be the cause.
    Aborted,
}

/// The meaning of an HTTP status, and of what the error body says beyond it. `None`: a success. A success whose body
/// holds an error is judged by `meaning`, or as 500. `wait` is the upstream's `Retry-After`.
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
        // A refusal may quote the caller's words.
        (Some(code @ Code::ModelGpuOom), 400..500) => neutral(code),
        (Some(code @ Code::ModelGpuOom), _) => verdict(code, HealthSignal::Broken),
        (_, 429) => verdict(Code::UpstreamRateLimited, HealthSignal::RateLimited(wait)),
        // An account without credit, whatever the status: others behind the same key fare no better.
        (Some(code @ (Code::UpstreamAuth | Code::UpstreamRateLimited)), _) => refused(code),
        // A key that another model may be had with, and a model that another key may have.
        (Some(Code::ModelNotFound), _) => verdict(Code::UpstreamError, HealthSignal::ModelMissing),
        (Some(Code::Forbidden), _) | (_, 403) => verdict(Code::UpstreamAuth, HealthSignal::ModelForbidden),
        (Some(Code::ModelOverloaded), _) | (_, 503 | 529) => {
            verdict(Code::ModelOverloaded, wait.map_or(HealthSignal::Failed, HealthSignal::Overloaded))
        }
        (_, 401 | 402 | 407) => refused(Code::UpstreamAuth),
        // The path, the method and the model's name are ours, so that these do not blame the caller.
        (_, 404 | 405 | 410 | 411 | 414 | 431 | 499) => neutral(Code::UpstreamError),
        (_, 408 | 504 | 524) => fails(Code::UpstreamTimeout),
        // Bedrock's word for a model that failed.
        (_, 424) => fails(Code::UpstreamError),
        (_, 413) => neutral(Code::BodyTooLarge),
        (_, 415) => neutral(Code::UnsupportedMediaType),
        (_, 400..500) => neutral(Code::InvalidRequest),
        (_, 100..200 | 300..400) => fails(Code::UpstreamInvalid),
        (_, _) => fails(Code::UpstreamError),
    })
}

/// The meaning of a failure without a status.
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

    /// Case B098: a caller's mistake says nothing about the instance, an account's failure does.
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
