//! The bytes and error texts that release 0.2 gives for messages and their mutations.

use fuzzing::frozen::FrozenOutputs;

use super::*;

#[test]
fn messages_have_their_frozen_outputs() {
    let fixture = Fixture::new();
    let mut outputs = FrozenOutputs::default();
    let call =
        json!({"name": "new__locate", "arguments": {"text": "a", "region": "eu", "page": {"size": 1}}});
    let call = fixture.in_session("tools/call", call);
    let (_request, exchange) = fixture.forward(&call);
    let completion = json!({"ref": {"type": "ref/prompt", "name": "old__greet"}});
    for (name, sample) in [
        ("call", call),
        ("completion", fixture.in_session("completion/complete", completion)),
        ("read", Post::stateless("resources/read", json!({"uri": "old+a://1"}))),
    ] {
        outputs.record(name, str::from_utf8(&sample.body).unwrap(), |body| {
            let post = Post { body: Bytes::copy_from_slice(body), headers: sample.headers.clone() };
            match fixture.decide(&post) {
                Ok(Decision::Forward(_)) => text(&fixture.forward(&post).0.body),
                Ok(_other) => "not forwarded".to_owned(),
                Err(error) => text(&error.reply().body),
            }
        });
    }
    let result = r#"{"jsonrpc":"2.0","id":1,"result":{"content":[{"type":"resource","resource":{"uri":"a:1"}},
        {"type":"text","text":"a"}],"structuredContent":[1.50]}}"#;
    let error = r#"{"jsonrpc":"2.0","id":1,"result":null,"error":{"code":-32002,"message":"m"}}"#;
    for (name, sample) in [("result", result), ("error", error)] {
        outputs.record(name, sample, |body| {
            text(&exchange.clone().read_body(200, &Bytes::copy_from_slice(body)).0.body)
        });
    }
    outputs.assert_matches(include_str!("../../tests/golden/messages.txt"));
}

/// The body without the version of the gateway.
fn text(body: &Body) -> String {
    String::from_utf8_lossy(&body.to_bytes()).replace(env!("CARGO_PKG_VERSION"), "")
}
