//! Writes a [`CallRecord`] as one line of JSON. A record has about 80 members, and serde would escape each name again for
//! every request. Here names are literals, and only rare values go through serde.

use std::cell::Cell;
use std::collections::BTreeMap;

use base::{
    Code, Hex128, ModelName, Name, NanoUsd, RegionName, RequestId, ServiceTier, TenantName, Tokens, ToolUses,
    Usage, WallMs,
};
use serde::Serialize;
use wire::catalog::Operation;
use wire::ledger::Outcome;
use wire::rollout::Arm;

use super::{AttemptRecord, CallRecord, RecordedHops};

/// Appends fields of `$from` as members, each after a comma.
macro_rules! members {
    ($line:ident, $from:expr; $($field:ident)+) => {
        $(member($line, concat!(",\"", stringify!($field), "\":"), &$from.$field);)+
    };
}

/// Implements [`JsonValue`] for each list of types.
macro_rules! json_values {
    ($($($kind:ty),+ => |$value:ident, $line:ident| $write:expr;)+) => {
        $($(impl JsonValue for $kind {
            fn write(&self, $line: &mut Vec<u8>) {
                let $value = self;
                $write;
            }
        })+)+
    };
}

/// A value that appends itself to a line.
trait JsonValue {
    fn write(&self, line: &mut Vec<u8>);
}

impl CallRecord<'_> {
    /// Gives the record, with its line break, to `read`. Each thread reuses one buffer, which stays in its cache.
    pub(super) fn with_line<T>(&self, read: impl FnOnce(&[u8]) -> T) -> T {
        thread_local! {
            static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
        }
        let mut line = BUFFER.take();
        line.clear();
        self.write_line(&mut line);
        let result = read(&line);
        BUFFER.set(line);
        result
    }

    fn write_line(&self, line: &mut Vec<u8>) {
        member(line, "{\"request\":", &self.request);
        members!(line, self; at node region trace);
        if let Some(caller) = &self.caller {
            members!(line, caller; tenant app key);
        }
        members!(line, self;
            country http operation asked model stream served_by provider provider_key upstream_request_id scenario
            environment labels tags rule guardrails prompts rollout arm user idempotency_key replay_of shadow_of
            continuations not_continued status outcome code downgrade features_off lowered_output_cap lost budget limit
            identified_us admitted_us head_us first_byte_us longest_gap_us total_us chunks bytes_in bytes_out usage
            estimated cost overhead waited_for_credit replica_wait_us hops weight
        );
        line.extend_from_slice(b"}\n");
    }
}

json_values! {
    u8, u16, u32 => |value, line| number(line, u64::from(*value));
    u64 => |value, line| number(line, *value);
    Tokens, NanoUsd => |value, line| number(line, value.0);
    WallMs => |value, line| number(line, value.as_millis());
    Name, TenantName, RegionName, ModelName, Code => |value, line| plain_string(line, value.as_str().as_bytes());
    Hex128 => |value, line| plain_string(line, &value.digits());
    str, String, bool, f64, Operation, Outcome, Arm, ServiceTier, ToolUses, BTreeMap<String, String> =>
        |value, line| serialize(line, value);
}

impl JsonValue for RequestId {
    fn write(&self, line: &mut Vec<u8>) {
        line.extend_from_slice(b"\"req_");
        line.extend_from_slice(&Hex128(self.0).digits());
        line.push(b'"');
    }
}

impl JsonValue for Usage {
    fn write(&self, line: &mut Vec<u8>) {
        member(line, "{\"input\":", &self.input);
        members!(line, self;
            cached_input cache_write audio_input output reasoning audio_output images busy_ms cache_write_1h
            image_output web_searches service_tier tool_uses reported_cost
        );
        member(line, ",\"media\":{\"image_input\":", &self.media.image_input);
        members!(line, self.media; video_input cached_audio cached_image);
        member(line, "},\"regional\":", &self.regional);
        line.push(b'}');
    }
}

impl JsonValue for RecordedHops<'_> {
    fn write(&self, line: &mut Vec<u8>) {
        if let ([hop], []) = (self.hops, self.notes)
            && let Ok(status) = hop.result
        {
            member(line, "[{\"node\":", &hop.node);
            members!(line, hop; upstream);
            if let Some(key) = &hop.key {
                member(line, ",\"provider_key\":", key);
            }
            member(line, ",\"status\":", &status);
            members!(line, hop; connected_us first_byte_us total_us);
            line.extend_from_slice(b"}]");
        } else {
            serialize(line, &AttemptRecord::list(self.hops.iter(), self.notes));
        }
    }
}

impl<T: JsonValue> JsonValue for Option<T> {
    fn write(&self, line: &mut Vec<u8>) {
        match self {
            Some(value) => value.write(line),
            None => line.extend_from_slice(b"null"),
        }
    }
}

impl<T: Serialize> JsonValue for [T] {
    fn write(&self, line: &mut Vec<u8>) {
        if self.is_empty() {
            line.extend_from_slice(b"[]");
        } else {
            serialize(line, self);
        }
    }
}

impl<T: Serialize> JsonValue for Vec<T> {
    fn write(&self, line: &mut Vec<u8>) {
        self.as_slice().write(line);
    }
}

impl<T: JsonValue + ?Sized> JsonValue for &T {
    fn write(&self, line: &mut Vec<u8>) {
        T::write(self, line);
    }
}

/// The members of one type share one copy of this code, which keeps it in the instruction cache.
#[inline(never)]
fn member(line: &mut Vec<u8>, prefix: &str, value: &impl JsonValue) {
    line.extend_from_slice(prefix.as_bytes());
    value.write(line);
}

#[inline(never)]
fn number(line: &mut Vec<u8>, value: u64) {
    match u8::try_from(value) {
        Ok(digit @ 0..=9) => line.push(b'0' + digit),
        _longer => serialize(line, &value),
    }
}

/// Appends a string whose alphabet needs no escapes.
#[inline(never)]
fn plain_string(line: &mut Vec<u8>, text: &[u8]) {
    line.push(b'"');
    line.extend_from_slice(text);
    line.push(b'"');
}

#[inline(never)]
fn serialize<T: Serialize + ?Sized>(line: &mut Vec<u8>, value: &T) {
    // A record has only strings, numbers and lists, so serialization cannot fail.
    drop(serde_json::to_writer(line, value));
}

#[cfg(test)]
mod tests {
    use wire::call::Hop;

    use super::*;

    #[test]
    fn usage_hops_and_text_are_written_as_serde_writes_them() {
        let mut usage = Usage::of_text(Tokens(9), Tokens(10));
        check(&usage, &usage);
        usage.tool_uses.add(base::HostedTool::Other, 2);
        (usage.service_tier, usage.reported_cost) = (Some(ServiceTier::Flex), Some(NanoUsd(u64::MAX)));
        check(&usage, &usage);
        for (key, result) in
            [(None, Ok(200)), (Some(Name::mesh()), Ok(201)), (None, Err(Code::UpstreamError))]
        {
            let node = "edge-eu".parse().unwrap();
            let upstream = "tiny-1".parse().unwrap();
            let hops = [Hop {
                node,
                upstream,
                key,
                result,
                connected_us: 1,
                first_byte_us: Some(20),
                total_us: 300,
            }];
            check(&RecordedHops { hops: &hops, notes: &[] }, &AttemptRecord::list(hops.iter(), &[]));
        }
        let text = "a \"quote\", a \\, a line\nbreak and é";
        check(&text, &text);
        check(&RequestId(7), &RequestId(7).to_string());
        check(&WallMs::from_millis(1_234), &WallMs::from_millis(1_234));
    }

    fn check(value: &impl JsonValue, expected: &impl Serialize) {
        let mut line = Vec::new();
        value.write(&mut line);
        assert_eq!(String::from_utf8(line).unwrap(), serde_json::to_string(expected).unwrap());
    }
}
