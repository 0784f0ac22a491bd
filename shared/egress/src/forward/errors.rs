//! Client-facing messages for upstream failures. The upstream's own message is shown only for client errors.

use std::borrow::Cow;

use base::{Blame, Code};
use upstream::{FailureVerdict, HealthSignal, UpstreamFault};

/// The message that tells an account without credit from other failures with `upstream_auth`.
pub const NO_CREDIT: &str = "the gateway's account at the model's provider has no credit or quota left; ask your administrator to add credit there";

/// The message for a failure without an HTTP status.
pub(crate) const fn fault_message(fault: UpstreamFault) -> &'static str {
    match fault {
        UpstreamFault::Connect => "the model's server could not be reached",
        UpstreamFault::Closed => "the model's server closed the connection before responding",
        UpstreamFault::FirstByte => "the model's server did not start responding in time",
        UpstreamFault::Idle => "the model's server timed out in the middle of its response",
        UpstreamFault::Cut | UpstreamFault::Aborted => "the model's server ended its response prematurely",
        UpstreamFault::Malformed => "the model's server sent a malformed response",
        UpstreamFault::Empty => "the model's server sent an empty response",
        UpstreamFault::Deadline => "the request timed out",
    }
}

/// The message for a failure, given the upstream's own message.
pub(crate) fn error_message(
    FailureVerdict { code, health, .. }: FailureVerdict,
    upstream_message: String,
) -> Cow<'static, str> {
    match code {
        _any if matches!(health, HealthSignal::AccountLimited(_)) => NO_CREDIT.into(),
        _caller if code.blame() == Blame::Caller && !upstream_message.is_empty() => upstream_message.into(),
        Code::UpstreamAuth => {
            "the model's server rejected the gateway's credentials; ask your administrator to update its `credential`".into()
        }
        Code::UpstreamRateLimited => "the model's server is rate-limiting the gateway; try again later".into(),
        Code::ModelOverloaded => "the model's server is overloaded; try again shortly".into(),
        Code::ModelGpuOom => "the model's server ran out of accelerator memory; try again".into(),
        Code::UpstreamTimeout => "the model's server timed out".into(),
        Code::UpstreamInvalid => fault_message(UpstreamFault::Malformed).into(),
        _other if code.blame() == Blame::Caller => "the model's server rejected the request".into(),
        _other => "the model's server returned an error".into(),
    }
}
