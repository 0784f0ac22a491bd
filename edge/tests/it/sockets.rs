//! Chat and Realtime sessions over a WebSocket, and a model that is behind one.

use egress::transport::websocket::{self, CloseCode, Message, Role, UpgradedSocket};
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};

use super::stage::{EVENTS, PRICE, TwoEdgeSetup, soon, with};

const WORD: &str = "data: {\"choices\":[{\"delta\":{\"content\":\"a\"}}]}\n\n";

/// A response holds 200 nano-dollars.
const LIVE: &str = "operations: [realtime], context: 100, output_cap: 10";

#[tokio::test]
async fn each_call_of_a_socket_has_one_last_message_and_a_drain_waits_for_it() {
    let stage = TwoEdgeSetup::start("price: {input: 0, output: 0}").await;
    let mut caller = connect(&stage, "/v1/chat/completions").await;
    for model in ["nobody", "m", "m", "m"] {
        write(&mut caller, json!({"model": model, "messages": [{"role": "user", "content": "hi"}]})).await;
    }
    assert_eq!(hear(&mut caller).await["error"]["code"], "model_not_found");
    for ending in ["error", "cancelled", "done"] {
        let (_sent, writer) = stage.next_request().await.answer(EVENTS);
        writer.write(WORD);
        assert_eq!(hear(&mut caller).await["choices"][0]["delta"]["content"], "a");
        match ending {
            "error" => writer.break_off(),
            "cancelled" => {
                write(&mut caller, json!({"type": "cancel"})).await;
                writer.cancelled().await;
            }
            _done => {
                stage.here.draining.stop();
                writer.write("data: [DONE]\n\n");
            }
        }
        assert_eq!(hear(&mut caller).await["type"], ending);
    }
    assert_eq!(hear(&mut caller).await["error"]["code"], "draining");
    assert_eq!(hear(&mut caller).await, u16::from(CloseCode::Away));
}

#[tokio::test]
async fn a_session_pays_response_by_response_until_its_budget_holds_no_other() {
    let stage = TwoEdgeSetup::with(&format!("{PRICE}, {LIVE}"), "http", 450, |_config| {}).await;
    let (mut caller, mut server) = tokio::join!(connect(&stage, "/v1/realtime?model=m"), accept(&stage));
    for _eager in 0..5 {
        write(&mut caller, json!({"type": "response.create"})).await;
    }
    for nth in 1..=2 {
        assert_eq!(hear(&mut server).await["type"], "response.create");
        for event in [created(), done(50, 10)] {
            write(&mut server, event.clone()).await;
            assert_eq!(hear(&mut caller).await, event);
        }
        assert_eq!(stage.receipt(nth).await.charges[0].amount.0, 150);
    }
    assert_eq!(hear(&mut caller).await["error"]["code"], "budget_exceeded");
    assert_eq!(hear(&mut server).await, u16::from(CloseCode::Normal), "no third was asked for");
    assert_eq!(stage.receipt(3).await.cost.0, 0);
}

#[tokio::test]
async fn who_hangs_up_on_a_response_pays_what_it_used_or_else_an_estimate() {
    for is_told in [true, false] {
        let stage = TwoEdgeSetup::start(&format!("{PRICE}, {LIVE}")).await;
        let (mut caller, mut server) = tokio::join!(connect(&stage, "/v1/realtime?model=m"), accept(&stage));
        write(&mut server, created()).await;
        hear(&mut caller).await;
        drop(caller);
        assert_eq!(hear(&mut server).await, json!({"type": "response.cancel", "response_id": "r"}));
        if is_told {
            write(&mut server, done(5, 2)).await;
        }
        drop(server);
        let receipt = stage.receipt(1).await;
        if is_told {
            assert_eq!((receipt.cost.0, receipt.estimated), (25, false));
        } else {
            assert_is_estimate(&receipt);
        }
    }
}

#[tokio::test]
async fn a_session_keeps_its_model_and_pays_for_a_transcript_that_it_leaves() {
    let stage = TwoEdgeSetup::start(&format!("{PRICE}, {LIVE}")).await;
    let (mut caller, mut server) = tokio::join!(connect(&stage, "/v1/realtime?model=m"), accept(&stage));
    write(&mut caller, json!({"type": "session.update", "session": {"model": "dear", "x": 1}})).await;
    assert_eq!(hear(&mut server).await["session"], json!({"x": 1}));
    write(&mut server, json!({"type": "conversation.item.input_audio_transcription.delta", "item_id": "i"}))
        .await;
    hear(&mut caller).await;
    drop((caller, server));
    assert_is_estimate(&stage.receipt(1).await);
}

/// Some output is charged, at most the cap of 10 tokens, and not the bound of the input.
fn assert_is_estimate(receipt: &wire::ledger::Receipt) {
    assert!(receipt.estimated && (10..=100).contains(&receipt.cost.0), "{receipt:?}");
}

#[tokio::test]
async fn a_model_behind_a_socket_is_whole_only_where_it_says_so() {
    let mapping = "{call: ['{{prompt}}', '{{max_tokens}}'], stream: {framing: messages, always: true, text: /t, finish: /f}, finish: {eos: stop}}";
    let stage = TwoEdgeSetup::with(
        &format!("{PRICE}, dialect: mapped, request: {{chat_path: /}}, mapping: {mapping}"),
        "ws",
        1 << 40,
        |_config| {},
    )
    .await;
    for (finish, last) in [(Some("eos"), "[DONE]"), (None, "upstream_cut")] {
        let serving = async {
            let mut server = accept(&stage).await;
            assert_eq!(hear(&mut server).await, json!(["user: hi\n", 5]));
            write(&mut server, json!({"t": "a", "f": finish})).await;
            finish.map(|_stays_open| server)
        };
        let request = stage.post(
            "/v1/chat/completions",
            r#"{"model":"m","max_tokens":5,"stream":true,"messages":[{"role":"user","content":"hi"}]}"#,
        );
        let (told, _server) = tokio::join!(stage.send(request), serving);
        assert!(told.text().contains(last), "{told:?}");
    }
}

/// Opens a WebSocket as a browser does, with the sample key of RFC 6455 §1.3.
pub(super) async fn connect(stage: &TwoEdgeSetup, path: &str) -> UpgradedSocket {
    let headers = [
        ("connection", "Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ("sec-websocket-protocol", "openai-insecure-api-key.sk-test, realtime"),
    ];
    let request =
        headers.into_iter().fold(stage.here.caller().with_key("").get(path), |request, (name, value)| {
            with(request, name, value)
        });
    let response = stage.open(request).await.0;
    assert_eq!(
        [&response.headers()["sec-websocket-accept"], &response.headers()["sec-websocket-protocol"]],
        ["s3pPLMBiTxaQ9kYGzzhZRbK+xOo=", "realtime"]
    );
    websocket::socket(hyper::upgrade::on(response).await.unwrap(), Role::Client, 1 << 20).await
}

pub(super) async fn accept(stage: &TwoEdgeSetup) -> UpgradedSocket {
    let asked = stage.next_request().await;
    assert!(!format!("{:?}", asked.request).contains("sk-test"));
    let accept = websocket::accept_key(asked.request.headers()["sec-websocket-key"].as_bytes());
    let (request, _no_body) = asked
        .head(101, &[("connection", "Upgrade"), ("upgrade", "websocket"), ("sec-websocket-accept", &accept)]);
    websocket::socket(hyper::upgrade::on(request).await.unwrap(), Role::Server, 1 << 20).await
}

pub(super) async fn write(socket: &mut UpgradedSocket, event: Value) {
    socket.send(format!("{event:#}").into()).await.unwrap();
}

/// Receives the next event, or the socket's close code.
pub(super) async fn hear(socket: &mut UpgradedSocket) -> Value {
    loop {
        match soon(socket.next()).await.unwrap().unwrap() {
            Message::Text(event) => return event.parse().unwrap(),
            Message::Close(frame) => return u16::from(frame.unwrap().code).into(),
            _ping => {}
        }
    }
}

fn created() -> Value {
    json!({"type": "response.created", "response": {"id": "r"}})
}

fn done(input: u64, output: u64) -> Value {
    json!({"type": "response.done", "response": {"id": "r", "usage": {"input_tokens": input, "output_tokens": output}}})
}
