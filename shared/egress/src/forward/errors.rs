//! What callers are told of a failure. What an upstream said is shown only where the caller is at fault.

use std::borrow::Cow;

use base::{Blame, Code};
use upstream::UpstreamFault;

/// Words for a failure without a status.
pub(crate) const fn fault_message(fault: UpstreamFault) -> &'static str {
    match fault {
        UpstreamFault::Connect => "the model's server could not be reached",
        UpstreamFault::Closed => "the model's server closed the connection before it answered",
        UpstreamFault::FirstByte => "the model's server did not begin to answer in time",
        UpstreamFault::Idle => "the model's server fell silent in the middle of its answer",
        UpstreamFault::Cut | UpstreamFault::Aborted => "the model's server broke its answer off",
        UpstreamFault::Malformed => "the model's server answered something that is not its protocol",
        UpstreamFault::Empty => "the model's server answered with nothing",
        UpstreamFault::Deadline => "the call's time limit passed",
    }
}

/// Words for a failure that `code` names and of which the upstream `said` something.
pub(crate) fn error_message(code: Code, upstream_message: String) -> Cow<'static, str> {
    match code {
        _caller if code.blame() == Blame::Caller && !upstream_message.is_empty() => upstream_message.into(),
        Code::UpstreamAuth => {
            "the model's server refused this mesh's credentials; an operator must set or renew its `credential`".into()
        }
        Code::UpstreamRateLimited => "the model's server limits our rate; try again later".into(),
        Code::ModelOverloaded => "the model's server is overloaded; try again shortly".into(),
        Code::ModelGpuOom => "the model's server ran out of accelerator memory; try again".into(),
        Code::UpstreamTimeout => "the model's server timed out".into(),
        Code::UpstreamInvalid => fault_message(UpstreamFault::Malformed).into(),
        _other if code.blame() == Blame::Caller => "the model's server refused the call".into(),
        _other => "the model's server answered with an error".into(),
    }
}
