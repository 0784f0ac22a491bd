//! The scanners and editors of upstreams' responses, and the conversion of recordings, on mutated input.

use base::Usage;
use bytes::Bytes;
use dialect::batch::{self, BatchItem};
use dialect::framing::characters::CharacterJoiner;
use dialect::prefill::{CarriedUsage, StreamShape, StreamSplicer};
use dialect::progress::EventProgress;
use dialect::wav::{self, Recording};
use dialect::{ClientApi, estimated, vectors};
use serde::de::IgnoredAny;
use wire::catalog::policy::PrefillStyle;
use wire::catalog::schema::{SampleFormat, WavSpec};
use wire::catalog::{Dialect, Operation};

const CHUNK: &str = "data: {\"id\":\"c\",\"choices\":[{\"index\":0,\"delta\":{\"content\":\"K\u{f6}ln \\ud83d\\ude00\"}}]}\n\n";
const DELTA: &str = "event: content_block_delta\ndata: {\"type\":\"content_block_delta\",\"index\":0,\
                     \"delta\":{\"type\":\"text_delta\",\"text\":\"hi \"}}\n\n";
const VECTORS: &str =
    r#"{"data":[{"index":1,"embedding":[1,2]},{"index":0,"embedding":[3,4]}],"usage":{"prompt_tokens":2}}"#;

fn is_json(text: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(text).is_ok()
}

#[test]
fn a_mutated_event_is_passed_on_only_as_whole_characters() {
    fuzzing::check(&[CHUNK], |event| {
        let mut joiner = CharacterJoiner::default();
        for _twice in 0..2 {
            let Ok(joined) = joiner.join(event) else { return };
            assert!(str::from_utf8(joined.as_deref().unwrap_or(event)).is_ok());
        }
    });
}

#[test]
fn a_mutated_event_without_data_is_no_progress() {
    fuzzing::check(&[CHUNK, DELTA, ": ping\n\n"], |event| {
        let progress = EventProgress::of(event);
        assert!(progress == EventProgress::Ping || event.windows(4).any(|word| word == b"data"));
    });
}

#[test]
fn a_mutated_first_segment_passes_unchanged_and_its_text_is_bounded() {
    for (shape, style, sample) in [
        (StreamShape::Chat, PrefillStyle::LlamaCpp, CHUNK),
        (StreamShape::Messages, PrefillStyle::Anthropic, DELTA),
    ] {
        fuzzing::check(&[sample], |input| {
            let mut splicer = StreamSplicer::new(shape, style, 16);
            let events = Bytes::copy_from_slice(input);
            assert_eq!(splicer.pass(events.clone()), events);
            assert!(splicer.text_bytes() <= 16);
            splicer.begin_segment(CarriedUsage::default());
            assert!(splicer.pass(events).len() <= 4 * input.len() + 1_024);
        });
    }
}

#[test]
fn usage_is_added_to_a_mutated_response_only_as_json() {
    fuzzing::check(&[VECTORS, "{ }", CHUNK, DELTA], |body| {
        for api in ClientApi::ALL {
            assert!(
                estimated::response_with_usage(api, body, &Usage::default())
                    .is_none_or(|text| is_json(&text))
            );
            let events = estimated::events_with_usage(api, body, body, &Usage::default());
            assert!(events.is_none_or(|events| events.len() <= 4 * body.len() + 1_024));
        }
    });
}

#[test]
fn mutated_vectors_are_refused_or_only_reordered() {
    fuzzing::check(&[VECTORS], |input| {
        let Ok(sorted) = vectors::check_vectors(&Bytes::copy_from_slice(input), None) else { return };
        assert_eq!((sorted.len(), is_json(&sorted)), (input.len(), is_json(input)));
        assert_eq!(vectors::check_vectors(&sorted, None).unwrap(), sorted);
    });
}

#[test]
fn a_mutated_request_or_response_of_a_batch_gives_json_or_nothing() {
    const REQUEST: &str = r#"{"model":"m","input":["a"],"dimensions":2}"#;
    let item = |body: &[u8]| {
        BatchItem::read(Operation::Embeddings, Dialect::Openai, &Bytes::copy_from_slice(body), None)
    };
    fuzzing::check(&[REQUEST], |request| {
        let joined = item(request).and_then(|item| batch::join(&[&item, &item]));
        assert!(joined.is_none_or(|body| is_json(&body.pieces.concat())));
    });
    let one = item(REQUEST.as_bytes()).unwrap();
    fuzzing::check(&[VECTORS], |response| {
        let body = Bytes::copy_from_slice(response);
        let Some(parts) = batch::split(&[&one, &one], (&body, None), &[None, None]) else { return };
        assert!(parts.len() == 2 && parts.iter().all(|part| is_json(&part.pieces.concat())));
    });
}

#[test]
fn a_mutated_recording_is_refused_or_resampled_to_its_planned_length() {
    let sample = b"RIFF\x40\0\0\0WAVEfmt \x10\0\0\0\x01\0\x02\0\x40\x1f\0\0\0\x7d\0\0\x04\0\x10\0\
                   data\x10\0\0\0sixteen samples.LIST\x04\0\0\0INFO";
    let wanted = WavSpec { sample: SampleFormat::S16, rate: Some(16_000), channels: Some(1) };
    let part = |file: &[u8], range: std::ops::Range<u64>| {
        file[usize::try_from(range.start).unwrap()..usize::try_from(range.end).unwrap()].to_vec()
    };
    fuzzing::check(&[sample], |file| {
        let len = file.len() as u64;
        let trailer = part(file, wav::trailer_range(file, len));
        let recording = Recording::from_wav(file, len, (&trailer, trailer.len() as u64));
        let Ok(plan) = recording.plan(wanted, None) else { return assert_ne!(file, sample) };
        let mut transcoder = plan.start();
        transcoder.push(&part(file, plan.source_range()));
        assert_eq!(transcoder.pull().len() as u64, plan.data_len());
    });
}
