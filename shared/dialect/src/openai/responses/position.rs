//! Follows a stream that passes through, so that the gateway's error events can continue it.

use bytes::Bytes;
use json::framing::sse::split_events;
use json::{RawObject, quoted};
use memchr::memmem;

use super::background::{EventSummary, data, write};

const NUMBER: &[u8] = b"\"sequence_number\":";

/// The id of a stream's response, and the number of its next event.
#[derive(Debug, Default)]
pub struct StreamPosition {
    has_started: bool,
    id: Option<String>,
    next_number: u64,
}

impl StreamPosition {
    /// Reads whole events. Only the stream's first one is parsed.
    pub fn advance(&mut self, events: &Bytes) {
        if !self.has_started
            && let Some(first) = split_events(events).into_iter().find_map(|event| EventSummary::of(&event))
        {
            self.has_started = true;
            self.id = first.response.and_then(|response| RawObject::parse(&response)?.string("id"));
        }
        if let Some(number) = last_number(events) {
            self.next_number = number.saturating_add(1);
        }
    }

    /// Gives the events of [`super::error_event`] the response's id, and the next numbers unless they have those.
    pub fn continue_with(&self, events: &Bytes) -> Bytes {
        let mut out = Vec::new();
        let mut first_number = None;
        for (offset, event) in (0_u64..).zip(split_events(events)) {
            let own = last_number(&event).filter(|number| *number > 0);
            let first = *first_number.get_or_insert_with(|| own.unwrap_or(self.next_number));
            out.extend(self.rewrite(&event, first.saturating_add(offset)).unwrap_or_else(|| event.to_vec()));
        }
        out.into()
    }

    fn rewrite(&self, event: &[u8], number: u64) -> Option<Vec<u8>> {
        let json = data(event);
        let mut payload = RawObject::parse(&json)?;
        let kind = payload.string("type")?;
        let response = payload.get("response").map(<[u8]>::to_vec);
        if let Some((response, id)) = response.zip(self.id.as_ref()) {
            let mut members = RawObject::parse(&response)?;
            members.set("id", quoted(id));
            payload.set("response", String::from_utf8(members.write().into()).ok()?);
        }
        Some(write(&kind, number, payload))
    }
}

/// Text cannot imitate the member, because quotes are escaped there.
fn last_number(events: &[u8]) -> Option<u64> {
    let value = events.get(memmem::rfind(events, NUMBER)?..)?.strip_prefix(NUMBER)?.trim_ascii_start();
    str::from_utf8(value.split(|byte| !byte.is_ascii_digit()).next()?).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use base::Code;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn error_events_have_the_id_and_the_next_numbers_of_their_stream() {
        let mut position = StreamPosition::default();
        let created = json!({"type": "response.created", "sequence_number": 0, "response": {"id": "resp_1"}});
        let delta = json!({"sequence_number": 7, "text": "\"sequence_number\":99"});
        for event in [": ping\n\n".to_owned(), format!("data: {created}\n\n"), format!("data: {delta}\n\n")] {
            position.advance(&event.into());
        }
        let events = position.continue_with(&super::super::error_event(Code::UpstreamCut, "cut"));
        let events: Vec<Value> = split_events(&events)
            .into_iter()
            .map(|event| serde_json::from_slice(&data(&event)).unwrap())
            .collect();
        assert_eq!(events[0]["sequence_number"], 8);
        assert_eq!(events[1]["sequence_number"], 9);
        assert_eq!(events[1]["response"]["id"], "resp_1");
    }
}
