//! Fuzzes every framing and reader of this package. A case edits a well-formed sample, because random bytes are almost
//! never JSON.

use super::*;
use crate::{ClientApi, ClientFormat, StreamTranslator, UpstreamStreamMeter, UrlParams};

/// Sample index, split position, and edits as (kind, position, value).
type Case = (u8, u16, [(u8, u16, u16); 3]);

const VALUES: [&str; 10] =
    ["null", "-1", "1e308", "18446744073709551615", "4294967295", "\"\"", "[]", "{}", "[{}]", "true"];

const CHARACTER_HALVES: [&[u8]; 4] = [b"\xC3", b"\xB6", br"\ud83c", br"\udf1e"];

#[test]
fn damaged_calls_are_refused_or_written_as_json() {
    let place = UrlParams { model: "m", stream: true };
    let mut losses = ClientApi::Anthropic.losses();
    let call =
        ClientApi::Anthropic.read_call(place, requests::agent().to_string().as_bytes(), &mut losses).unwrap();
    let bodies = UpstreamApi::ALL.map(|target| target.write_call(&call, None, &mut losses).unwrap());
    let samples: Vec<_> = ClientApi::ALL.into_iter().zip(bodies).collect();
    let adapters = [ApiAdapter::Bedrock, mapped(|_stream| ())];
    fuzzing::check_values(|case: &Case| {
        let (api, body) = damaged(&samples, case);
        drop(openai::scan_chat(&body.clone().into()));
        let Ok(call) = api.read_call(place, &body, &mut api.losses()) else { return };
        let native = UpstreamApi::ALL.map(|target| target.write_call(&call, Some(9), &mut api.losses()));
        let adapted = adapters.iter().map(|adapter| adapter.write_call(&call, &mut api.losses()));
        adapted.chain(native).flatten().for_each(|sent| assert!(parse(&sent).unwrap().is_object()));
    });
}

#[test]
fn damaged_answers_are_refused_or_told_as_json() {
    let whole = answer(&ApiAdapter::Bedrock, &converse());
    let samples = ClientApi::ALL.map(|api| (api, api.write_response(&whole, &stamp())));
    fuzzing::check_values(|case: &Case| {
        let (_api, body) = damaged(&samples, case);
        for target in UpstreamApi::ALL {
            drop((
                target.upstream_error(&body),
                target.check_response(&body),
                target.response_to_stream(&body, true),
            ));
            let told = target
                .read_response(&body)
                .map(|read| ClientApi::ALL.map(|api| api.write_response(&read, &stamp())));
            told.iter().flatten().for_each(|told| assert!(parse(told).unwrap().is_object()));
        }
    });
}

#[test]
fn damaged_streams_are_told_in_whole_events() {
    let translator = |target, api| {
        StreamTranslator::new(target, ClientFormat { api, ..ClientFormat::default() }, &stamp(), 1 << 20)
    };
    let chunks = Bytes::from(transcoded(&ApiAdapter::Bedrock, &[&converse()], true).0);
    let sample =
        |(target, api)| (target, translator(UpstreamApi::Openai, api).push(&chunks).unwrap().to_vec());
    let samples: Vec<_> = UpstreamApi::ALL.into_iter().zip(ClientApi::ALL).map(sample).collect();
    fuzzing::check_values(|case: &Case| {
        let (target, stream) = damaged(&samples, case);
        let stream = Bytes::from(stream);
        let mut meter = UpstreamStreamMeter::new(*target, true);
        json::framing::sse::SseSplitter::new(1 << 20)
            .push(&stream, |event| meter.inspect(event), drop)
            .unwrap();
        drop(target.stream_to_response(&stream));
        for api in ClientApi::ALL {
            let told = translator(*target, api).push(&stream).unwrap_or_else(|untold| untold.partial_output);
            assert!(
                str::from_utf8(&told).unwrap().trim().is_empty() || json::framing::sse::ends_event(&told)
            );
        }
    });
}

#[test]
fn damaged_adapted_streams_do_not_depend_on_their_reads_and_never_end_well_after_a_fault() {
    let samples = streams();
    fuzzing::check_values(|case: &Case| {
        let (adapter, stream) = damaged(&samples, case);
        let (first, rest) = stream.split_at(usize::from(case.1) % (stream.len() + 1));
        let whole = transcoded(adapter, &[&stream], true);
        assert_eq!(transcoded(adapter, &[first, rest], true), whole);
        let pieces: Vec<_> = stream.split_inclusive(|byte| b"\n}".contains(byte)).collect();
        assert_eq!(transcoded(adapter, &pieces, true), whole);
        assert!(whole.1.is_none() || !whole.0.ends_with("[DONE]\n\n"));
    });
}

#[test]
fn damage_under_good_checksums_is_no_answer() {
    let headers =
        [((), b"\x01a\x00\x01b\x09sixteen bytes...\x0b:event-type\x07\0\x11contentBlockDelta".to_vec())];
    let payloads = [((), br#"{"contentBlockIndex":0,"delta":{"reasoningContent":{"text":"hm"}}}"#.to_vec())];
    fuzzing::check_values(|(one, other): &(Case, Case)| {
        let message = aws_message(&damaged(&headers, one).1, &damaged(&payloads, other).1);
        assert!(!transcoded(&ApiAdapter::Bedrock, &[&message], true).0.contains("[DONE]"));
    });
}

fn damaged<'a, T>(samples: &'a [(T, Vec<u8>)], (which, _split, edits): &Case) -> (&'a T, Vec<u8>) {
    let (of, sample) = &samples[usize::from(*which) % samples.len()];
    let mut bytes = sample.clone();
    for (kind, at, with) in edits {
        let [at, other] = [at, with].map(|place| usize::from(*place) % (bytes.len() + 1));
        let after = |from: usize, mark: u8| {
            memchr::memchr(mark, &bytes[from..]).map_or(bytes.len(), |found| from + found + 1)
        };
        let line = |from| after(from, b'\n')..after(after(from, b'\n'), b'\n');
        let (range, new) = match kind % 8 {
            0 => (at..(at + 1).min(bytes.len()), with.to_le_bytes()[..1].to_vec()),
            1 => (at.min(other)..at.max(other), Vec::new()),
            2 => (line(at), bytes[line(other)].to_vec()),
            3..6 => {
                let start = after(at, b':');
                let mut values = serde_json::Deserializer::from_slice(&bytes[start..]).into_iter::<Value>();
                drop(values.next());
                (start..start + values.byte_offset(), VALUES[other % VALUES.len()].into())
            }
            6 => {
                let quote = after(at, b'"').saturating_sub(1);
                (quote..quote, CHARACTER_HALVES[other % CHARACTER_HALVES.len()].into())
            }
            _spared => continue,
        };
        bytes.splice(range, new);
    }
    (of, bytes)
}

fn stamp() -> crate::ResponseDefaults {
    crate::ResponseDefaults {
        id: "c".into(),
        created: 1,
        model: "m".into(),
        echo: openai::responses::EchoedSettings::default(),
    }
}
