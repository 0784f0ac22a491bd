//! Tests of framings, media and tensors, with fuzz harnesses that replay `corpus.txt` and then mutate it.

#![expect(clippy::unwrap_used, reason = "a helper's failure is the test's failure")]
#![expect(clippy::indexing_slicing, reason = "a missing field should fail the test")]

use bytes::Bytes;
use dialect::framing::multipart::{self, MultipartItem, MultipartParser, PartHeader};
use dialect::framing::prefixed::{self, LengthPrefix};
use dialect::framing::{lines, msgpack};
use dialect::kserve::{InferDirection, InferMessage, grpc, rest};
use dialect::openai::realtime::RealtimeSession;
use dialect::openai::{RequestPatch, results, scan_call};
use dialect::{ClientApi, PassthroughRequest, UpstreamApi, UpstreamStreamMeter, UrlParams, wav};
use json::framing::{array, sse};
use serde_json::{Value, json};
use wire::catalog::Operation;
use wire::catalog::schema::{Datatype, SampleFormat, WavSpec};

const SAMPLES: [SampleFormat; 6] = [
    SampleFormat::U8,
    SampleFormat::S16,
    SampleFormat::S24,
    SampleFormat::S32,
    SampleFormat::F32,
    SampleFormat::F64,
];

#[test]
fn a_form_is_the_same_split_at_every_byte_and_written_anew() {
    let file =
        PartHeader { name: "f".into(), filename: Some("x___y".into()), media_type: Some("a/b".into()) };
    assert_eq!(parts(&sample("--B"), "B", 1).unwrap()[1], (file, b"\r\n--\r\n-B".to_vec()));
    fuzz(|input| {
        let whole = parts(input, "B", usize::MAX);
        assert_eq!(parts(input, "B", 1), whole);
        let written =
            whole.iter().flatten().enumerate().flat_map(|(at, (head, data))| {
                [head.write("other", at == 0).to_vec(), data.clone()].concat()
            });
        let written: Vec<_> = written.chain(multipart::closing_boundary("other")).collect();
        let contents = |parts: Option<Vec<(PartHeader, Vec<u8>)>>| {
            parts.into_iter().flatten().map(|(head, data)| (head.name, data)).collect::<Vec<_>>()
        };
        assert_eq!(contents(parts(&written, "other", 7)), contents(whole));
    });
}

#[test]
fn frames_are_the_same_split_at_every_byte() {
    let frames = |input: &Bytes, step| {
        let mut splitters = [LengthPrefix::Length, LengthPrefix::Grpc, LengthPrefix::Zmtp]
            .map(|prefix| (prefixed::PrefixedSplitter::new(prefix, 99), Vec::new()));
        let mut by_line = lines::LineSplitter::new(9_999);
        let mut by_element = array::JsonArraySplitter::new(9_999);
        let mut texts = [vec![], vec![]];
        for read in input.chunks(step) {
            by_line.push(read, |line| texts[0].push(line.to_vec())).unwrap();
            for (splitter, frames) in &mut splitters {
                splitter.push(read);
                frames.extend(std::iter::from_fn(|| splitter.pop().ok()?));
            }
        }
        let is_array = input
            .chunks(step)
            .all(|read| by_element.push(read, |element| texts[1].push(element.to_vec())).is_ok());
        (splitters.map(|(_splitter, frames)| frames), texts, is_array)
    };
    assert_eq!(frames(&sample("\x01\0\x02"), 1).0[2][1].payload, "ab");
    fuzz(|input| assert_eq!(frames(input, 1), frames(input, usize::MAX)));
}

#[test]
fn what_is_unpacked_can_be_packed() {
    assert_eq!(msgpack::from_json(br#"{"a":[1,true]}"#).unwrap(), b"\x81\xa1a\x92\x01\xc3"[..]);
    assert_eq!(msgpack::to_json(&vec![0x91; 100_000]), None);
    fuzz(|input| assert!(msgpack::to_json(input).is_none_or(|json| msgpack::from_json(&json).is_some())));
}

#[test]
fn a_converted_recording_is_what_was_wanted_and_widening_loses_nothing() {
    let stereo = sample("RIFF,");
    for wider in &SAMPLES[2..] {
        assert_eq!(converted(&converted(&stereo, *wider, 2).unwrap(), SampleFormat::S16, 2).unwrap(), stereo);
    }
    assert_eq!(converted(&stereo, SampleFormat::U8, 1).unwrap()[44..], [128, 192]);
    let wanted = Some(WavSpec { sample: SampleFormat::S16, rate: None, channels: None });
    assert_eq!(
        wav::convert_inline_audio(&sample("{\"data"), 1, wanted).unwrap(),
        r#"{"data":"UklGRigAAABXQVZFZm10IBAAAAABAAEAQB8AAIA+AAACABAAZGF0YQQAAAAAgABA"}"#
    );
    fuzz(|input| {
        drop(wav::convert_inline_audio(input, 0, wanted));
        for sample in SAMPLES {
            let Some(file) = converted(input, sample, 1).filter(|file| file.len() > 44) else { continue };
            assert_eq!(
                wav::plan_conversion(
                    &file,
                    file.len() as u64,
                    Some(WavSpec { sample, rate: None, channels: Some(1) })
                ),
                Ok(None)
            );
        }
    });
}

#[test]
fn tensors_survive_every_form() {
    assert_eq!(
        grpc::read(InferDirection::Request, &sample("\n\x01m")).unwrap().to_json_by_name().unwrap(),
        r#"{"x":[1,2]}"#
    );
    fuzz(|input| {
        let Some(request) = by_rest(input, None).or_else(|| grpc::read(InferDirection::Request, input).ok())
        else {
            return;
        };
        let by_grpc = grpc::write(InferDirection::Request, &request).concat().into();
        let said = request.to_json_by_name();
        assert_eq!(grpc::read(InferDirection::Request, &by_grpc).unwrap().to_json_by_name(), said);
        for written in [true, false].into_iter().flat_map(|binary| rest::write_request(&request, binary)) {
            assert_eq!(
                by_rest(&written.pieces.concat().into(), written.json_length).unwrap().to_json_by_name(),
                said
            );
        }
    });
}

#[test]
fn every_bit_of_a_number_survives_json_and_none_is_clipped() {
    let tensor = |datatype, last: &str| {
        format!(r#"{{"inputs":[{{"name":"x","shape":[],"datatype":"{datatype}",{last}}}]}}"#)
    };
    for (datatype, word) in [
        ("INT8", "128"),
        ("UINT64", "-1"),
        ("INT32", "1.5"),
        ("FP16", "1e9"),
        ("FP32", "\"1\""),
        ("BOOL", "1"),
    ] {
        assert_eq!(by_rest(&tensor(datatype, &format!("\"data\":[{word}]")).into(), None), None);
    }
    fuzzing::check_values(|bits: &[u8; 8]| {
        for datatype in &Datatype::ALL[1..13] {
            let width = datatype.width().unwrap();
            let json = tensor(datatype.as_str(), &format!(r#""parameters":{{"binary_data_size":{width}}}"#));
            let request =
                by_rest(&[json.as_bytes(), &bits[..width]].concat().into(), Some(json.len())).unwrap();
            if let Ok(written) = rest::write_request(&request, false) {
                assert_eq!(by_rest(&written.pieces[0], None), Some(request));
            }
        }
    });
}

#[test]
fn a_patched_call_has_its_cap_however_it_is_spelt() {
    fuzz(|input| {
        let patch = RequestPatch {
            model: Some("up"),
            include_usage: true,
            cap: Some(base::Tokens(9)),
            ..RequestPatch::default()
        };
        if let Ok(ask) = scan_call(Operation::Completions, &input.clone().into()) {
            assert!(
                scan_call(Operation::Completions, &ask.patch(input, &patch).into()).unwrap().cap.unwrap().0
                    <= 9
            );
        }
        for api in [ClientApi::Anthropic, ClientApi::Gemini] {
            let Some(scanned) = PassthroughRequest::scan(api, UrlParams::default(), &input.clone().into())
            else {
                continue;
            };
            let patched = PassthroughRequest::scan(
                api,
                UrlParams::default(),
                &scanned.patch(input, "up", Some(9)).into(),
            )
            .unwrap();
            assert!(patched.settings().cap.unwrap().0 <= 9);
        }
    });
}

#[test]
fn nothing_that_is_read_reports_senseless_usage() {
    fuzz(|input| {
        let mut meter = UpstreamStreamMeter::typed(Some(u32::MAX));
        let mut session = RealtimeSession::new(1, None);
        sse::split_events(input).iter().for_each(|event| drop(meter.inspect(event)));
        drop((
            session.on_client_event(input.clone()),
            session.next_request(),
            Operation::ALL.map(|operation| scan_call(operation, &input.clone().into())),
        ));
        let whole =
            Operation::ALL.map(|operation| results::check(operation, "", input, Some(50)).ok().flatten());
        let mut all = whole
            .into_iter()
            .chain([meter.usage(), session.on_server_event(input).and_then(|heard| heard.usage)])
            .flatten();
        assert!(all.all(|usage| usage.input.max(usage.output).0 < 1_000_000_000));
    });
}

#[test]
fn only_its_own_refusal_lets_the_next_response_be_asked_for() {
    let mut session = RealtimeSession::new(7, None);
    for _twice in 0..2 {
        assert_eq!(session.on_client_event(sample("{\"type\":\"response.create")), Ok(None));
    }
    let sent: Value = serde_json::from_slice(&session.next_request().unwrap()).unwrap();
    let error = |id: &Value| Bytes::from(json!({"type": "error", "error": {"event_id": id}}).to_string());
    session.on_server_event(&error(&json!("e"))).unwrap();
    assert_eq!(session.next_request(), None);
    assert_eq!(session.on_server_event(&error(&sent["event_id"])).unwrap().event, error(&json!("e")));
    assert!(session.next_request().is_some());
}

#[test]
fn events_that_are_only_skimmed_count_all_the_same() {
    let mut meter = UpstreamStreamMeter::new(UpstreamApi::Gemini, false);
    for (reported, expected) in [(1, 1), (2, 2), (2, 7), (2, 12), (9, 9)] {
        let usage = json!({"promptTokenCount": 3, "candidatesTokenCount": reported});
        meter.inspect(
            format!(
                "data: {}\n\n",
                json!({"candidates": [{"content": {"parts": [{"text": "Köln"}]}}], "usageMetadata": usage})
            )
            .as_bytes(),
        );
        assert_eq!(meter.usage().unwrap().output.0, expected);
    }
}

/// A case is a corpus input with byte runs replaced by others from the same input, or by a random byte.
fn fuzz(harness: impl Fn(&Bytes)) {
    let corpus = corpus();
    corpus.iter().for_each(&harness);
    fuzzing::check_values(|(which, edits): &(u8, [(u8, u8, u8); 2])| {
        let mut input = corpus[usize::from(*which) % corpus.len()].to_vec();
        for (kind, at, with) in edits {
            let run = |at: &u8, len| {
                let at = usize::from(*at) % (input.len() + 1);
                at..input.len().min(at + usize::from(len))
            };
            let (old, new) = if kind % 2 == 0 {
                (run(at, 1), vec![*with])
            } else {
                (run(at, kind / 64), input[run(with, kind / 2 % 8)].to_vec())
            };
            input.splice(old, new);
        }
        harness(&input.into());
    });
}

fn corpus() -> Vec<Bytes> {
    include_str!("../corpus.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| percent_encoding::percent_decode_str(line).collect())
        .collect()
}

fn sample(start: &str) -> Bytes {
    corpus().into_iter().find(|input| input.starts_with(start.as_bytes())).unwrap()
}

fn parts(form: &[u8], boundary: &str, step: usize) -> Option<Vec<(PartHeader, Vec<u8>)>> {
    let mut parser = MultipartParser::new(&format!("Multipart/Form-Data; boundary=\"{boundary}\""))?;
    let mut parts = Vec::<(PartHeader, Vec<u8>)>::new();
    for read in form.chunks(step) {
        parser.push(read);
        while let Some(item) = parser.pop().ok()? {
            match item {
                MultipartItem::PartHeader(head) => parts.push((head, Vec::new())),
                MultipartItem::Data(data) => parts.last_mut()?.1.extend(data),
            }
        }
    }
    parser.is_complete().then_some(parts)
}

fn converted(file: &[u8], sample: SampleFormat, channels: u16) -> Option<Vec<u8>> {
    let conversion = wav::plan_conversion(
        file,
        file.len() as u64,
        Some(WavSpec { sample, rate: None, channels: Some(channels) }),
    )
    .ok()??;
    Some(
        [
            conversion.header(),
            conversion
                .convert(&file[conversion.data.start.try_into().ok()?..conversion.data.end.try_into().ok()?]),
        ]
        .concat(),
    )
}

fn by_rest(body: &Bytes, json_length: Option<usize>) -> Option<InferMessage> {
    rest::read(
        InferDirection::Request,
        body,
        json_length.map(|length| length.to_string()).as_deref().map(str::as_bytes),
        &mut ClientApi::Openai.losses(),
    )
    .ok()
}
