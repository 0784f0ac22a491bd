//! Bytes and parameters that a model maps to tensors, and decoded audio, through a peer region.

use bytes::Bytes;
use dialect::ClientApi;
use dialect::kserve::{InferDirection, InferMessage, rest};
use http::{HeaderValue, Request};
use memchr::memmem::find;
use serde_json::{Value, json};

use super::stage::{EVENTS, JSON, TwoEdgeSetup, with};

/// 1.2 s of stereo at 44.1 kHz.
const MP3: &[u8] = include_bytes!("../../../shared/audio/fixtures/tone-vbr.mp3");
const TRANSCRIBE: &str = "/v1/audio/transcriptions";
const FILE: &str = "file; filename=a.mp3";
const BINARY: &str = "application/octet-stream";

const CLASSIFIER: &str = "dialect: triton, price: {input: 0, call: 0.000001}, \
    schema: {inputs: [{name: IMAGE, datatype: BYTES, shape: [-1, 1]}, {name: K, datatype: INT8, shape: [1]}], \
             outputs: [{name: LABEL, datatype: BYTES, shape: [1]}]}, \
    tensors: {inputs: {IMAGE: bytes, K: {parameter: top_k, default: 1}}, outputs: {label: {tensor: LABEL, format: scalar}}}";

const RECOGNISER: &str = "dialect: triton, operations: [transcriptions, infer], price: {input: 0.001}, audio: {tokens_per_s: 10}, \
    schema: {wav: {sample: s16, rate: 16000, channels: 1}, outputs: [{name: LABEL, datatype: BYTES, shape: [1]}], \
             inputs: [{name: PCM, datatype: INT16, shape: [1, -1]}, {name: LEN, datatype: INT32, shape: [1, 1]}]}, \
    tensors: {inputs: {PCM: samples, LEN: sample_count}, outputs: {text: LABEL}}";

const CAT: &str = r#"{"outputs":[{"name":"LABEL","datatype":"BYTES","shape":[1],"data":["cat"]}]}"#;

/// The inputs of a request, which must fill their shapes.
fn inputs(sent: &Request<Bytes>) -> Value {
    let json_length = sent.headers().get(rest::JSON_LENGTH_HEADER).map(HeaderValue::as_bytes);
    let read = rest::read(InferDirection::Request, sent.body(), json_length, &mut ClientApi::Openai.losses());
    read.as_ref().ok().and_then(InferMessage::to_json_by_name).unwrap().parse().unwrap()
}

#[tokio::test]
async fn json_a_form_and_a_raw_body_give_the_same_tensors_and_bad_input_gives_none() {
    let stage = TwoEdgeSetup::start(CLASSIFIER).await;
    let raw = |query: &str, body: &str| {
        with(stage.post(&format!("/v1/infer?{query}"), body.to_owned()), "content-type", BINARY)
    };
    let large = "x".repeat(1_200_000);
    for (request, image, top_k) in [
        (stage.post("/v1/infer", r#"{"model":"m","data":"cG5n","parameters":{"top_k":3}}"#), "png", 3),
        (stage.form("/v1/infer?top_k=9", &[(FILE, b"png"), ("top_k", b"3"), ("model", b"m")]), "png", 3),
        (raw("model=m&top%5Fk=3&debug=true", "png"), "png", 3),
        (raw("model=m", &large), &large, 1),
    ] {
        let (told, sent) = stage.exchange(request, JSON, CAT).await;
        assert_eq!(
            (told.json(), sent.uri().path()),
            (json!({"model": "m", "outputs": {"label": "cat"}}), "/v2/models/m/infer")
        );
        assert!(
            inputs(&sent) == json!({"K": [top_k], "IMAGE": [image]})
                && sent.body().ends_with(image.as_bytes())
        );
    }
    assert_eq!(stage.receipt(4).await.cost.0, 1_000);
    for (request, words) in [
        (raw("", "png"), "`model` must be given once"),
        (raw("model=m", ""), "`file` is missing"),
        (raw("model=m&topk=3", "png"), "`topk` is not a parameter of the model, which takes [top_k]"),
        (raw("model=m&top_k=300", "png"), "`top_k` does not fit the model's tensor K, which is INT8 [1]"),
        (stage.post("/v1/infer", r#"{"model":"m","data":"?"}"#), "`data` must be a string of padded base64"),
        (stage.post("/v1/infer", r#"{"model":"m","top_k":3}"#), "line 1, column 20"),
    ] {
        let told = stage.send(request).await;
        assert!(
            told.status == 400 && told.text().contains(words) && stage.has_no_request().await,
            "{told:?}"
        );
    }
}

#[tokio::test]
async fn mp3_is_transcribed_from_samples_and_billed_by_its_duration() {
    let stage = TwoEdgeSetup::start(RECOGNISER).await;
    let form = |file: &[u8], (name, value): (&str, &str)| {
        stage.form(TRANSCRIBE, &[(FILE, file), ("model", b"m"), (name, value.as_bytes())])
    };
    let (told, sent) = stage.exchange(form(MP3, ("response_format", "srt")), JSON, CAT).await;
    assert_eq!(told.text(), "1\n00:00:00,000 --> 00:00:01,200\ncat\n\n");
    assert_eq!(told.headers["content-type"], "text/plain; charset=utf-8");
    let sent = inputs(&sent);
    let samples = sent["PCM"].as_array().unwrap();
    assert_eq!((samples.len(), &sent["LEN"]), (19_200, &json!([19_200])));
    let mean = samples.iter().filter_map(Value::as_i64).map(i64::abs).sum::<i64>() / 19_200;
    assert!((5_150..5_280).contains(&mean), "a sine at a quarter of full scale has 5,215: {mean}");
    let receipt = stage.receipt(1).await;
    assert_eq!((receipt.cost.0, receipt.estimated), (12, false));

    let (told, _sent) = stage.exchange(form(MP3, ("stream", "true")), JSON, CAT).await;
    assert!(
        told.headers["content-type"] == EVENTS && told.text().ends_with("done\",\"text\":\"cat\"}\n\n"),
        "{told:?}"
    );
    let tensors = json!({"inputs": [
        {"name": "PCM", "datatype": "INT16", "shape": [1, 1], "data": [0]},
        {"name": "LEN", "datatype": "INT32", "shape": [1, 1], "data": [1]},
    ]});
    for (request, words) in [
        (form(&MP3[..3_000], ("language", "en")), "is truncated MP3"),
        (form(b"OggS", ("language", "en")), "is neither uncompressed WAV nor MP3"),
        (form(MP3, ("response_format", "xml")), "must be json, text, verbose_json, srt or vtt"),
        (stage.post("/v2/models/m/infer", tensors.to_string()), "is billed by the duration of audio"),
    ] {
        let told = stage.send(request).await;
        assert!(
            told.status == 400 && told.text().contains(words) && stage.has_no_request().await,
            "{told:?}"
        );
    }
}

#[tokio::test]
async fn mp3_reaches_a_server_of_forms_as_wav() {
    let model = "operations: [transcriptions], price: {input: 0.001}, audio: {tokens_per_s: 10, least_kbps: 8}, \
        schema: {wav: {sample: s16, rate: 8000, channels: 1}}";
    let stage = TwoEdgeSetup::start(model).await;
    let (told, sent) =
        stage.exchange(stage.form(TRANSCRIBE, &[(FILE, MP3), ("model", b"m")]), "text/plain", "hi").await;
    let header = b"filename=\"audio.wav\"";
    assert!(told.text() == "hi" && find(sent.body(), header).is_some());
    let samples = find(sent.body(), b"data\x00\x4b\0\0").unwrap() + 8;
    assert!(sent.body()[samples + 19_200..].starts_with(b"\r\n--"));
    assert_eq!(stage.receipt(1).await.cost.0, 20, "1.2 s are 2, and the size would allow 7");
}
