//! Debug output for keys with debug permission: a call's routing decision, hops, attempts and timings, as JSON in a
//! response header. An event stream also ends with a comment that has the final values. Failed calls get the same output.

mod fit;

use std::collections::BTreeMap;

use base::{Mono, Name};
use bytes::Bytes;
use edge_core::decision::Decision;
use edge_front::identity::Caller;
use edge_route::arrival::Arrival;
use edge_route::request::RequestDetails;
use edge_route::routing::served_by;
use http::HeaderValue;
use serde::Serialize;
use telemetry::record::AttemptRecord;
use wire::call::Hop;

use crate::observe::CallReporter;
use crate::observe::attempts::AttemptHistory;
use crate::observe::summary::{CallTimes, SentResponse};

/// The limit of the header. By default nginx accepts 4 KiB for all headers of a response together.
const MAX_HEADER_BYTES: usize = 2_816;

/// The limit of a stream's comment. Go's line scanner accepts 64 KiB by default.
const MAX_COMMENT_BYTES: usize = 48 * 1024;

/// The JSON value of the debug response header.
#[derive(Default, Serialize)]
pub struct DebugInfo<'a> {
    node: &'a str,
    region: &'a str,
    model: Option<&'a str>,
    served_by: Option<String>,
    provider: Option<Name>,
    attempts: u16,
    continuations: u8,
    not_continued: Option<&'static str>,
    identified_us: Option<u64>,
    admitted_us: Option<u64>,
    head_us: Option<u64>,
    hops: Vec<AttemptRecord>,
    #[serde(flatten)]
    decision: Decision,
    /// The number of entries of each kind that were cut to fit the limit.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    omitted: BTreeMap<String, usize>,
}

impl CallReporter {
    /// Whether the request asks for debug output, and both this node and its key allow that.
    pub(super) fn is_debugged(&self, arrival: &Arrival, caller: &Caller) -> bool {
        self.allows_debug && arrival.debug && caller.principal().debug
    }

    /// The debug output of a request up to its admission, if it gets any.
    pub fn debug_info(
        &self,
        arrival: &Arrival,
        caller: &Caller,
        details: &RequestDetails,
    ) -> Option<DebugInfo<'_>> {
        self.is_debugged(arrival, caller).then(|| DebugInfo {
            node: self.node.name.as_str(),
            region: self.node.region.as_str(),
            identified_us: offset(arrival, details.identified),
            decision: details.route_trace.decision().unwrap_or_default(),
            ..DebugInfo::default()
        })
    }
}

impl<'a> DebugInfo<'a> {
    /// Adds what has happened since admission. `open_hops` are those of the attempt in progress.
    pub(crate) fn with_attempts<'h>(
        self,
        arrival: &Arrival,
        times: &CallTimes,
        response: &SentResponse,
        attempts: &'a AttemptHistory,
        open_hops: impl Iterator<Item = &'h Hop>,
    ) -> Self
    where
        'a: 'h,
    {
        let hops = attempts.hop_reports(attempts.hops.iter().chain(open_hops));
        Self {
            model: attempts.target().map(|target| target.candidate.model.name.as_str()),
            served_by: attempts.target().map(|target| served_by(&target.path)),
            provider: attempts.provider(),
            attempts: attempts.count,
            continuations: response.continuations,
            not_continued: response.not_continued,
            admitted_us: offset(arrival, times.admitted),
            head_us: offset(arrival, times.head),
            hops: hops.into_iter().map(AttemptRecord::without_message).collect(),
            ..self
        }
    }

    pub(crate) fn into_header(self) -> Option<HeaderValue> {
        HeaderValue::try_from(self.into_json(MAX_HEADER_BYTES)?.into_bytes()).ok()
    }

    /// The output as a comment of an event stream.
    pub(crate) fn into_comment(self) -> Option<Bytes> {
        Some([b": portolan ", self.into_json(MAX_COMMENT_BYTES)?.as_bytes(), b"\n\n"].concat().into())
    }
}

/// Microseconds since the arrival.
fn offset(arrival: &Arrival, at: Option<Mono>) -> Option<u64> {
    at.map(|at| u64::try_from(at.since(arrival.started).as_micros()).unwrap_or(u64::MAX))
}
