//! KServe V2 from either protocol to either, and conversations with decoupled models.

use std::io::Write as _;

use bytes::Bytes;
use dialect::ClientApi;
use dialect::framing::prefixed::{LengthPrefix, PrefixedSplitter};
use dialect::kserve::proto::{InferHeader, ModelStreamInferResponse};
use dialect::kserve::{InferDirection, grpc, rest};
use http_body::Frame;
use prost::Message as _;
use serde_json::{Value, json};
use test_kit::TestResponse;

use super::caller::Transport;
use super::stage::{JSON, PRICE, TwoEdgeSetup, UpstreamBody, with};

const INFER: &str = "/v2/models/m/infer";
const BINARY: &[u8] = b"{\"inputs\":[{\"name\":\"x\",\"shape\":[2],\"datatype\":\"INT32\",\"parameters\":{\"binary_data_size\":8}}]}\x01\0\0\0\x02\0\0\0";
const CHAT: &str =
    r#"{"model":"m","max_tokens":5,"stream":true,"messages":[{"role":"user","content":"hi"}]}"#;

#[tokio::test]
async fn binary_tensors_reach_a_server_of_json_and_wrong_lengths_reach_none() {
    let stage =
        TwoEdgeSetup::start("dialect: kserve, upstream_model: 'up:2', price: {input: 0, call: 0.000001}")
            .await;
    let request =
        |body: &'static [u8], length| with(stage.post(INFER, body), rest::JSON_LENGTH_HEADER, length);
    let (told, sent) = stage.exchange(request(BINARY, "92"), JSON, words("a").to_string()).await;
    assert_eq!(
        (told.json(), sent.uri().path(), sent.headers().get(rest::JSON_LENGTH_HEADER)),
        (words("a"), "/v2/models/up/versions/2/infer", None)
    );
    assert_eq!(sent.body(), r#"{"inputs":[{"name":"x","datatype":"INT32","shape":[2],"data":[1,2]}]}"#);
    assert_eq!(stage.receipt(1).await.cost.0, 1_000);
    for bad in [
        stage.post(INFER, BINARY),
        request(BINARY, "91"),
        request(BINARY, "101"),
        request(&BINARY[..99], "92"),
    ] {
        let told = stage.send(bad).await;
        assert!(
            told.status == 400 && told.json()["error"].is_string() && stage.has_no_request().await,
            "{told:?}"
        );
    }
}

#[tokio::test]
async fn a_sequence_belongs_to_its_tenant() {
    let stage = TwoEdgeSetup::start("dialect: triton, price: {input: 0, call: 0.000001}").await;
    let sent_id = async |key: &str, id: Value| {
        let body = json!({"parameters": {"sequence_id": id, "sequence_start": true}, "inputs": []});
        let request = with(stage.post(INFER, body.to_string()), "authorization", &format!("Bearer {key}"));
        let (told, sent) = stage.exchange(request, JSON, words("a").to_string()).await;
        assert_eq!(told.json(), words("a"));
        let sent: Value = serde_json::from_slice(sent.body()).unwrap();
        assert_eq!(sent["parameters"]["sequence_start"], true);
        sent["parameters"]["sequence_id"].clone()
    };

    for (id, next) in [(json!(7), json!(8)), (json!("call-7"), json!("call-8"))] {
        let own = sent_id("sk-test", id.clone()).await;
        assert_eq!(own.is_u64(), id.is_u64());
        assert_eq!(sent_id("sk-test", id.clone()).await, own);
        assert_ne!(sent_id("sk-test", next).await, own);
        assert_ne!(sent_id("sk-other", id).await, own);
        assert_ne!(sent_id("sk-other", own.clone()).await, own);
    }
    // These stand for no sequence.
    for id in [json!(0), json!("")] {
        assert_eq!(sent_id("sk-test", id.clone()).await, id);
    }
}

#[tokio::test]
async fn a_sequence_keeps_its_binary_tensors_and_has_one_id_in_both_protocols() {
    let stage = TwoEdgeSetup::start("dialect: triton, price: {input: 0, call: 0.000001}").await;
    let head = r#"{"parameters":{"sequence_id":7},"#.as_bytes();
    let body = Bytes::from([head, &BINARY[1..]].concat());
    let length = (body.len() - 8).to_string();
    let message = json!({"model_name": "m", "parameters": {"sequence_id": 7}, "inputs": []});
    let framed = LengthPrefix::Grpc.frame(&encoded(InferDirection::Request, &message));
    let over_grpc = stage.post(&format!("{}ModelInfer", grpc::SERVICE_PREFIX), framed);
    let received = async || {
        let (sent, writer) = stage.next_request().await.answer(JSON);
        writer.write(words("a").to_string());
        let length = sent.headers().get(rest::JSON_LENGTH_HEADER).map(http::HeaderValue::as_bytes);
        rest::read(InferDirection::Request, sent.body(), length, &mut ClientApi::Openai.losses()).unwrap()
    };

    let over_rest = with(stage.post(INFER, body), rest::JSON_LENGTH_HEADER, &length);
    let (_told, first) = tokio::join!(stage.send(over_rest), received());
    let over_grpc = with(over_grpc, "content-type", grpc::FRAMED_MEDIA_TYPE);
    let (_told, second) = tokio::join!(stage.open_over(Transport::Plain2, over_grpc), received());

    assert_eq!(first.to_json_by_name().unwrap(), r#"{"x":[1,2]}"#);
    assert_eq!(first.parameters["sequence_id"], second.parameters["sequence_id"]);
    assert_ne!(json!(first.parameters["sequence_id"].choice), 7);
}

#[tokio::test]
async fn declared_tensors_are_told_and_held_to_both_ways() {
    let stage = TwoEdgeSetup::start("dialect: triton, price: {input: 0}, schema: {inputs: [{name: x, datatype: INT32, shape: [-1]}], outputs: [{name: y, datatype: BOOL, shape: []}]}").await;
    assert_eq!(
        stage.send(stage.here.caller().get("/v2/models/m")).await.json()["inputs"],
        json!([{"name": "x", "datatype": "INT32", "shape": [-1]}])
    );
    let refused = stage
        .send(stage.post(INFER, r#"{"inputs":[{"name":"x","shape":[1],"datatype":"FP32","data":[1]}]}"#))
        .await;
    assert_eq!(refused.json()["error"], "`inputs[0]` is FP32 [1], and the model's x is INT32 [-1]");
    let (told, sent) = stage
        .exchange(
            with(stage.post(INFER, BINARY), rest::JSON_LENGTH_HEADER, "92"),
            JSON,
            words("a").to_string(),
        )
        .await;
    assert_eq!((told.status.as_u16(), sent.body().as_ref()), (502, BINARY));

    let mut bomb = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    bomb.write_all(&vec![b' '; 1 << 20]).unwrap();
    assert_eq!(
        stage.send(with(stage.post(INFER, bomb.finish().unwrap()), "content-encoding", "gzip")).await.status,
        413
    );
}

#[tokio::test]
async fn a_response_without_a_grpc_status_is_mapped_as_grpc_specifies() {
    for (http, expected) in [(200, "2"), (400, "13"), (404, "12"), (429, "14"), (500, "2"), (504, "14")] {
        let stage =
            TwoEdgeSetup::with("dialect: kserve-grpc, price: {input: 0}", "grpc", 1, |_config| {}).await;
        let serving = async {
            loop {
                let (_sent, writer) =
                    stage.next_request().await.head(http, &[("content-type", grpc::FRAMED_MEDIA_TYPE)]);
                writer.write(LengthPrefix::Grpc.frame(&encoded(InferDirection::Response, &words("a"))));
                drop(writer.0.send(Ok(Frame::trailers(http::HeaderMap::new()))));
            }
        };
        let told = tokio::select! {
            biased;
            told = call(&stage, "ModelInfer", &["1"]) => told,
            never = serving => never,
        };
        assert_eq!(told.headers["grpc-status"], expected, "{http}");
    }
}

#[tokio::test]
async fn the_trailers_decide_whatever_came_before_them() {
    for (theirs, status, ours) in
        [("0", 200, "0"), ("3", 400, "3"), ("4", 504, "4"), ("8", 429, "8"), ("10", 502, "13")]
    {
        let stage =
            TwoEdgeSetup::with("dialect: kserve-grpc, price: {input: 0}", "grpc", 1, |_config| {}).await;
        let serving = async {
            loop {
                end(
                    stage
                        .next_request()
                        .await
                        .answer(grpc::FRAMED_MEDIA_TYPE)
                        .1
                        .write(LengthPrefix::Grpc.frame(&encoded(InferDirection::Response, &words("a")))),
                    theirs,
                );
            }
        };
        let calling = async {
            (
                stage.send(stage.post(INFER, r#"{"inputs":[]}"#)).await,
                call(&stage, "ModelInfer", &["1"]).await,
            )
        };
        let (by_rest, by_grpc) = tokio::select! {
            biased;
            told = calling => told,
            never = serving => never,
        };
        assert_eq!(
            (by_rest.status.as_u16(), by_grpc.headers["grpc-status"].to_str().unwrap()),
            (status, ours)
        );
        assert_eq!(by_rest.json() == words("a"), status == 200);
    }
}

#[tokio::test]
async fn each_request_of_a_stream_ends_by_itself() {
    let stage = TwoEdgeSetup::with("dialect: triton-grpc, price: {input: 0}", "grpc", 1, |_config| {}).await;
    let serving = async {
        for _request in 0..3 {
            let (sent, writer) = stage.next_request().await.answer(grpc::FRAMED_MEDIA_TYPE);
            let sent: InferHeader = grpc::decode(&sent.body().slice(5..)).unwrap();
            assert!(sent.flag(grpc::EMPTY_FINAL_RESPONSE_PARAM));
            match sent.id() {
                "good" => end(writer.write(response("a")).write(last("")), "0"),
                "cut" => end(writer.write(response("a")), "10"),
                _bad => end(writer.write(last("it is empty\nAt: model.py")), "0"),
            }
        }
    };
    let (told, ()) = tokio::join!(call(&stage, "ModelStreamInfer", &["good", "cut", "bad"]), serving);
    let mut frames = PrefixedSplitter::new(LengthPrefix::Grpc, 1_000);
    frames.push(&told.body);
    let mut errors: Vec<_> = std::iter::from_fn(|| frames.pop().unwrap())
        .map(|frame| ModelStreamInferResponse::decode(frame.payload).unwrap().error)
        .collect();
    errors.sort();
    assert_eq!(
        errors,
        [
            "",
            "",
            "invalid_request: it is empty",
            "upstream_cut: The model's response was cut off; it is incomplete."
        ]
    );
    assert_eq!(told.headers["grpc-status"], "14");
}

#[tokio::test]
async fn a_conversation_ends_with_the_final_response_with_an_error_or_with_its_caller() {
    let stage =
        TwoEdgeSetup::with(&format!("{PRICE}, preset: triton-decoupled"), "grpc", 1 << 40, |_config| {})
            .await;
    let begin = async || {
        let serving = async {
            let (sent, writer) = stage.next_request().await.answer(grpc::FRAMED_MEDIA_TYPE);
            assert!(sent.headers().contains_key("grpc-timeout"));
            writer.write(response("one")).write(response("two"));
            writer
        };
        let (mut told, writer) = tokio::join!(stage.open(stage.post("/v1/chat/completions", CHAT)), serving);
        told.until("two").await;
        (told, writer)
    };
    let (told, writer) = begin().await;
    writer.write(last(""));
    let rest = told.read().await.text();
    assert!(rest.ends_with("data: [DONE]\n\n") && !rest.contains("content"), "{rest}");

    let (told, writer) = begin().await;
    end(&writer, "10");
    assert!(told.read().await.text().starts_with("data: {\"error\""));

    let (told, writer) = begin().await;
    drop(told);
    writer.cancelled().await;
}

/// Calls the gRPC `method` with one request for each of `ids`.
async fn call(stage: &TwoEdgeSetup, method: &str, ids: &[&str]) -> TestResponse {
    let framed = |id| {
        LengthPrefix::Grpc
            .frame(&encoded(InferDirection::Request, &json!({"model_name": "m", "id": id, "inputs": []})))
    };
    let request = stage
        .post(&format!("{}{method}", grpc::SERVICE_PREFIX), ids.iter().flat_map(framed).collect::<Bytes>());
    stage
        .open_over(Transport::Plain2, with(request, "content-type", grpc::FRAMED_MEDIA_TYPE))
        .await
        .read()
        .await
}

fn words(text: &str) -> Value {
    json!({"outputs": [{"name": "text_output", "datatype": "BYTES", "shape": [1], "data": [text]}]})
}

fn encoded(side: InferDirection, message: &Value) -> Bytes {
    grpc::write(
        side,
        &rest::read(side, &message.to_string().into(), None, &mut ClientApi::Openai.losses()).unwrap(),
    )
    .concat()
    .into()
}

fn response(text: &str) -> Bytes {
    LengthPrefix::Grpc.frame(
        &ModelStreamInferResponse {
            error: String::new(),
            response: encoded(InferDirection::Response, &words(text)),
        }
        .encode_to_vec(),
    )
}

fn last(error: &str) -> Bytes {
    LengthPrefix::Grpc.frame(&grpc::final_message("", &[], error.to_owned()))
}

fn end(writer: &UpstreamBody, status: &str) {
    drop(writer.0.send(Ok(Frame::trailers(
        [("grpc-status".parse().unwrap(), status.parse().unwrap())].into_iter().collect(),
    ))));
}
