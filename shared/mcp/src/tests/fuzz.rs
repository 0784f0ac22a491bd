//! Mutated input for each parser. Whatever comes in, what goes out is valid and within the allow-lists.

use json::framing::sse;
use serde::de::IgnoredAny;

use super::super::value::Object;
use super::streams::Effects;
use super::*;

#[test]
fn no_request_reaches_a_server_under_a_denied_name() {
    let allowed = allow_list(&[
        (ItemKind::Tool, "*/locate"),
        (ItemKind::Prompt, "*/greet"),
        (ItemKind::Resource, "*/a://1"),
    ]);
    let fixture = Fixture { allowed, ..Fixture::new() };
    let posts = [
        fixture.in_session(
            "tools/call",
            json!({"name": "new__locate", "arguments": {"region": "eu", "page": {"size": 1}}}),
        ),
        fixture
            .in_session("completion/complete", json!({"ref": {"type": "ref/prompt", "name": "old__greet"}})),
        fixture.in_session("prompts/list", json!({"cursor": "bmV3L2E"})),
        fixture.message_in_session(&json!({"jsonrpc": "2.0", "id": "old:n:1", "result": {}})),
        Post::initialize("2025-11-25", json!({"roots": {}})),
        Post::stateless("resources/read", json!({"uri": "old+a://1"})),
    ];
    for sample in posts {
        fuzzing::check(&[&sample.body], |body| {
            let post = Post { body: Bytes::copy_from_slice(body), headers: sample.headers.clone() };
            match fixture.decide(&post) {
                Ok(Decision::Forward(_)) => {
                    let (request, _exchange) = fixture.forward(&post);
                    let sent = request.body.to_bytes();
                    let mut params =
                        Object::parse(str::from_utf8(&sent).unwrap()).unwrap().take_object("params").unwrap();
                    let holder = params.take_object("ref").unwrap_or(params);
                    let name = holder.text("name").or_else(|| holder.text("uri")).unwrap();
                    assert!(["locate", "greet", "a://1"].contains(&&*name), "{name}");
                    assert!(request.headers.iter().all(|(_name, value)| is_header_value(value)));
                }
                Ok(_other) => assert!(is_json(body)),
                Err(error) => {
                    assert_eq!(parsed(&error.reply().body)["error"]["code"] == -32700, !is_json(body));
                }
            }
        });
    }
}

#[test]
fn a_changed_header_never_changes_the_call() {
    let fixture = Fixture::new();
    let call = Post::stateless("tools/call", json!({"name": "new__locate", "arguments": {"region": "é"}}));
    let call = call.header("mcp-param-region", "=?base64?w6k=?=").header("origin", "https://app.example");
    let expected = fixture.forward(&call).0;
    for (name, value) in &call.headers {
        fuzzing::check_text(&[value], |value| {
            let post = call.clone().header(name, value);
            match fixture.decide(&post) {
                Ok(_forward) => assert_eq!(fixture.forward(&post).0.headers, expected.headers),
                Err(error) => assert!((400..500).contains(&error.reply().status)),
            }
        });
    }
}

#[test]
fn header_values_survive_their_encoding() {
    fuzzing::check_text(&["plain", " é\n", "=?base64?YQ==?=", "=?base64?="], |text| {
        let encoded = encode_value(text);
        assert!(is_header_value(&encoded));
        assert_eq!(headers::decode_value(encoded.as_bytes()).unwrap(), text.as_bytes());
    });
}

#[test]
fn only_the_issued_session_id_opens() {
    let fixture = Fixture::new();
    let issued = fixture.open_session();
    fuzzing::check(&[issued.as_str()], |id| {
        let opened = fixture.keys.open(id, &fixture.caller, &fixture.endpoint, NOW);
        assert_eq!(opened.is_some(), id == issued.as_str().as_bytes());
    });
}

#[test]
fn any_response_gives_the_client_one_answer_with_its_id() {
    let fixture = Fixture::new();
    let samples = [
        r#"{"jsonrpc":"2.0","id":1,"result":{"content":[{"type":"resource","resource":{"uri":"a:1"}}],"structuredContent":[1]}}"#,
        r#"{"jsonrpc":"2.0","id":1,"error":{"code":-32002,"message":"m"}}"#,
    ];
    let log = r#"data: {"jsonrpc":"2.0","method":"notifications/message","params":{"level":"info"}}"#;
    let is_answer = |message: &[u8]| {
        let message = Object::parse(str::from_utf8(message).unwrap()).unwrap();
        message.get("id").unwrap().as_integer() == Some(1) && message.has("result") != message.has("error")
    };
    for post in [Post::call("new__echo"), fixture.in_session("tools/call", json!({"name": "new__echo"}))] {
        let (_request, exchange) = fixture.forward(&post);
        fuzzing::check(&samples, |body| {
            let (reply, _outcome) = exchange.clone().read_body(200, &Bytes::copy_from_slice(body));
            assert!(is_answer(&reply.body.to_bytes()));
        });
        fuzzing::check(&samples.map(|sample| format!("{log}\n\ndata: {sample}\n\n")), |stream| {
            let effects = Effects::of(exchange.clone().into_stream(), &[stream]);
            let messages = sse::payloads(&effects.to_client.into());
            assert_eq!(effects.outcomes.len(), 1);
            assert!(messages.iter().all(|message| is_json(message)) && is_answer(messages.last().unwrap()));
        });
    }
}

#[test]
fn any_accepted_list_can_be_merged_into_valid_json() {
    let sample = r#"{"jsonrpc":"2.0","id":"00000000000000000000000000000001-0","result":{"ttlMs":5,"tools":[{"name":"a",
        "inputSchema":{"properties":{"b":{"type":"string","x-mcp-header":"B"}}},"outputSchema":{"type":"array"}}]}}"#;
    let empty = Fixture::single("new");
    let post = empty.in_session("tools/list", json!({}));
    fuzzing::check(&[sample], |body| {
        let ListStep::Send(fetch, _request) = ListFetch::start(ListKind::Tools, stateless(), 1) else {
            panic!()
        };
        let Ok(ListStep::Done(listing)) = fetch.advance(&response(200, &Bytes::copy_from_slice(body)), NOW)
        else {
            return assert_ne!(body, sample.as_bytes());
        };
        let mut servers = empty.servers.clone();
        servers.get_mut("new").unwrap().set_listing(listing);
        let headers = post.read_headers().unwrap();
        let message = ClientMessage::read(&headers, &post.body).unwrap();
        let decision = Gateway { servers: &servers, ..empty.gateway() }.post(&headers, message);
        assert!(matches!(decision, Ok(Decision::Reply(reply)) if is_json(&reply.body.to_bytes())));
    });
}

#[test]
fn a_handshake_ends_within_three_requests() {
    let result = r#"{"protocolVersion":"2025-11-25","supportedVersions":["2026-07-28"],"capabilities":{"resources":{}}}"#;
    let sample = format!(r#"{{"jsonrpc":"2.0","id":"portolan-handshake","result":{result}}}"#);
    fuzzing::check(&[format!("data: {sample}\n\n"), sample], |body| {
        let body = Bytes::copy_from_slice(body);
        let mut step = Ok(Handshake::discover());
        let mut requests = 0;
        while let Ok(HandshakeStep::Send(handshake, request)) = step {
            requests += 1;
            assert!(requests <= 3 && is_json(&request.body.to_bytes()));
            step = handshake.advance(&response(200, &body));
        }
    });
}

fn is_json(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
}

fn is_header_value(value: &str) -> bool {
    value.bytes().all(|byte| matches!(byte, b' '..=b'~')) && value.trim() == value
}
