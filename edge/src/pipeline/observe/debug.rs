//! Debug output for keys with debug permission: a call's hops, attempts and timings, as JSON in a response header. An
//! event stream also ends with a comment that has the final values. Failed calls get the same output.

use base::Mono;
use bytes::Bytes;
use dialect::ClientApi;
use edge_core::decision::Decision;
use http::HeaderValue;
use serde::Serialize;
use telemetry::record::AttemptRecord;
use wire::call::CallTail;

use crate::identity::Caller;
use crate::pipeline::arrival::Arrival;
use crate::pipeline::observe;
use crate::pipeline::services::Edge;
use crate::pipeline::settle::{CallState, CallTimes};

/// The JSON value of the debug response header.
#[derive(Serialize)]
struct DebugInfo<'a> {
    node: &'a str,
    region: &'a str,
    model: Option<&'a str>,
    served_by: Option<String>,
    attempts: u16,
    identified_us: Option<u64>,
    admitted_us: Option<u64>,
    head_us: Option<u64>,
    hops: Vec<AttemptRecord>,
    #[serde(flatten)]
    decision: Decision,
}

/// The header's value, if it was requested and the call is not settled.
pub(crate) fn header(edge: &Edge, state: &CallState, tail: Option<&CallTail>) -> Option<HeaderValue> {
    HeaderValue::try_from(call_json(edge, state, tail)?).ok()
}

/// The stream comment, if it was requested and the call is not settled. The JSON has no line breaks. Gemini streams
/// have no comments.
pub(crate) fn comment(edge: &Edge, state: &CallState, tail: Option<&CallTail>) -> Option<Bytes> {
    state.view().filter(|open| open.arrival.target.form.api != ClientApi::Gemini)?;
    let info = call_json(edge, state, tail)?;
    Some([b": portolan ", info.as_slice(), b"\n\n"].concat().into())
}

/// The header's value for a call that was not admitted, if it was requested.
pub(crate) fn rejection_header(
    edge: &Edge,
    arrival: &Arrival,
    caller: &Caller,
    times: &CallTimes,
) -> Option<HeaderValue> {
    is_requested(edge, arrival, caller).then_some(())?;
    HeaderValue::try_from(serde_json::to_vec(&DebugInfo::new(edge, arrival, times)).ok()?).ok()
}

/// Whether the key has debug permission and the client requested the output.
pub(crate) fn is_requested(edge: &Edge, arrival: &Arrival, caller: &Caller) -> bool {
    edge.debug && arrival.debug && caller.principal().debug
}

fn call_json(edge: &Edge, state: &CallState, tail: Option<&CallTail>) -> Option<Vec<u8>> {
    let open = state.view().filter(|open| is_requested(edge, &open.arrival, &open.caller))?;
    let local_hop = tail.and_then(|tail| open.local_hop(tail, edge.host.now()));
    let hops = open.hops.iter().chain(tail.into_iter().flat_map(|tail| &tail.hops)).chain(&local_hop);
    let attempt = open.attempt.as_ref().map(|(attempt, _)| attempt);
    let info = DebugInfo {
        model: attempt.map(|attempt| attempt.candidate.model.name.as_str()),
        served_by: attempt.map(|attempt| observe::served_by(&attempt.path)),
        attempts: open.attempts,
        hops: open.hop_reports(hops).into_iter().map(AttemptRecord::without_message).collect(),
        ..DebugInfo::new(edge, &open.arrival, &open.times)
    };
    serde_json::to_vec(&info).ok()
}

impl<'a> DebugInfo<'a> {
    /// The information available before the first attempt.
    fn new(edge: &'a Edge, arrival: &Arrival, times: &CallTimes) -> Self {
        let since = |at: Option<Mono>| {
            at.map(|at| u64::try_from(at.since(arrival.started).as_micros()).unwrap_or(u64::MAX))
        };
        Self {
            node: edge.node.as_str(),
            region: edge.region.as_str(),
            model: None,
            served_by: None,
            attempts: 0,
            identified_us: since(times.identified),
            admitted_us: since(times.admitted),
            head_us: since(times.head),
            hops: Vec::new(),
            decision: arrival.route_trace.decision().unwrap_or_default(),
        }
    }
}
