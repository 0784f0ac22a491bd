//! The start of a stream before its first token: a chunk with only the role, and the failures that can follow it.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::Response;
use http::header::{CONTENT_TYPE, HeaderValue};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::Frame;
use serde_json::json;
use simulation_hooks::Random;

use super::capacity::GenerationSlot;
use super::entry::RequestLogEntry;
use super::reply::ChatReply;
use super::{Body, FOR_EVER, ResponsePlan, reset, streamed};
use crate::history::ServedEnd;
use crate::scenario::ServerBehaviour;

/// The preamble chosen for one stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct Preamble {
    /// From the role chunk to whatever follows it.
    lasts: Duration,
    /// Whether the role chunk reports the input tokens. Only that of a failing stream does.
    reports_usage: bool,
    failure: Option<FalseStart>,
}

/// What follows a preamble in place of the first token.
#[derive(Clone, Copy, Debug)]
enum FalseStart {
    /// An error event with this status.
    Error(u16),
    Reset,
    Silence,
}

impl Preamble {
    pub(super) fn draw(does: &ServerBehaviour, random: &mut Random) -> Option<Self> {
        let lasts = does.preamble?.draw(random);
        let failure = does.false_start.draw(random).then(|| match random.below(4) {
            0 => FalseStart::Error(429),
            1 => FalseStart::Error(503),
            2 => FalseStart::Reset,
            _ => FalseStart::Silence,
        });
        Some(Self { lasts, reports_usage: failure.is_some() && random.below(2) == 0, failure })
    }

    /// Sends the role chunk, and then the failure or the response.
    pub(super) fn respond(
        self,
        mut slot: GenerationSlot,
        reply: ChatReply,
        plan: ResponsePlan,
        entry: RequestLogEntry,
    ) -> Response<Body> {
        let usage = self.reports_usage.then(|| (reply.input(), 0));
        entry.told(usage);
        let first = Ok(Frame::data(Bytes::from(reply.role(usage))));
        let rest = async move {
            slot.work(self.lasts).await;
            let (end, last) = match self.failure {
                None => return BodyStream::new(streamed(slot, reply, plan, entry).into_body()).left_stream(),
                Some(FalseStart::Error(status)) => {
                    let event =
                        format!("data: {}\n\n", json!({"error": {"message": "not now", "code": status}}));
                    (ServedEnd::Status(status), Ok(Frame::data(Bytes::from(event))))
                }
                Some(FalseStart::Reset) => (ServedEnd::Reset, Err(reset())),
                Some(FalseStart::Silence) => {
                    slot.work(FOR_EVER).await;
                    (ServedEnd::Reset, Err(reset()))
                }
            };
            // A provider bills the usage that it has reported.
            entry.end(if usage.is_some() { ServedEnd::Empty } else { end });
            stream::iter([last]).right_stream()
        };
        let events = stream::iter([first]).chain(stream::once(rest).flatten());
        let mut response = Response::new(StreamBody::new(events).boxed_unsync());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        response
    }
}
