//! An attempt as shown in call records and the debug header, with the public error codes instead of the internal wire
//! names.

use base::{Code, Usage};
use serde::{Serialize, Serializer};
use wire::call::{AttemptNote, Hop};

/// One attempt at an upstream, or at a node that reported nothing about its upstreams. Times are microseconds since the
/// attempt started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AttemptRecord {
    /// The node that made the attempt.
    pub node: String,
    /// The replica, provider or node that was called.
    pub upstream: String,
    /// The name of the provider key used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider_key: Option<String>,
    /// The upstream's HTTP status, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The error code, if the attempt failed.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "stable")]
    pub code: Option<Code>,
    /// The upstream's error message, redacted and cut to 300 characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The usage that the upstream reported for a failed attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage: Option<Usage>,
    /// The id that the upstream gave to a failed attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// Time until a connection was available.
    pub connected_us: u32,
    /// Time until the first body byte. Absent if none arrived.
    pub first_byte_us: Option<u32>,
    /// Time until the attempt ended.
    pub total_us: u32,
}

impl AttemptRecord {
    /// Builds the record from a hop and the upstream's error note.
    pub fn new(hop: &Hop, note: Option<&AttemptNote>) -> Self {
        let message = note.map(|note| note.message.as_str()).filter(|message| !message.is_empty());
        Self {
            node: hop.node.to_string(),
            upstream: hop.upstream.to_string(),
            provider_key: hop.key.as_ref().map(ToString::to_string),
            status: hop.result.ok().or_else(|| note?.status),
            code: hop.result.err(),
            message: message.map(str::to_owned),
            usage: note.and_then(|note| note.usage),
            request_id: note.and_then(|note| note.request_id.clone()),
            connected_us: hop.connected_us,
            first_byte_us: hop.first_byte_us,
            total_us: hop.total_us,
        }
    }

    /// The records of `hops`. Each of the `notes` has the index of its hop.
    pub fn list<'a>(hops: impl Iterator<Item = &'a Hop>, notes: &[(usize, AttemptNote)]) -> Vec<Self> {
        let note = |at: usize| notes.iter().find(|(hop, _note)| *hop == at).map(|(_hop, note)| note);
        hops.enumerate().map(|(at, hop)| Self::new(hop, note(at))).collect()
    }

    /// Removes the upstream's message, which is for operators only, for the client's debug header.
    #[must_use]
    pub fn without_message(self) -> Self {
        Self { message: None, ..self }
    }
}

/// Serializes an error code by its public name.
///
/// # Errors
/// The serializer's error.
#[expect(clippy::ref_option, reason = "serde hands fields over by reference")]
pub(super) fn stable<S: Serializer>(code: &Option<Code>, serializer: S) -> Result<S::Ok, S::Error> {
    code.map(Code::as_str).serialize(serializer)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_code_is_spelled_as_callers_get_it() {
        for code in Code::ALL {
            let hop = Hop {
                node: "edge-eu".parse().unwrap(),
                upstream: "tiny-1".parse().unwrap(),
                key: None,
                result: Err(*code),
                connected_us: 1,
                first_byte_us: None,
                total_us: 2,
            };
            let told = serde_json::to_value(AttemptRecord::new(&hop, None)).unwrap();
            assert_eq!((&told["code"], told.get("status")), (&json!(code.as_str()), None));
            let answered =
                serde_json::to_value(AttemptRecord::new(&Hop { result: Ok(200), ..hop }, None)).unwrap();
            assert_eq!((&answered["status"], answered.get("code")), (&json!(200), None));
        }
    }
}
