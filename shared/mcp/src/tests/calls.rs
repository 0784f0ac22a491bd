//! Forwarded requests and their complete responses, between each pair of revisions.

use super::super::version::{META_CLIENT, META_LOG_LEVEL};
use super::*;

#[test]
fn a_masked_argument_is_masked_in_its_header_too() {
    let call = |region| {
        Post::stateless("tools/call", json!({"name": "new__locate", "arguments": {"region": region}}))
    };
    let fixture = Fixture::new();
    let post = call("eu").header("mcp-param-region", "eu");
    let masked = call("[X]");
    let Ok(Decision::Forward(mut forward)) = fixture.decide(&post) else { panic!("not forwarded") };

    forward.replace_input(&masked.body).unwrap();

    let (request, _exchange) = forward.prepare(stateless(), 0).unwrap();
    let params = &parsed(&request.body)["params"];
    assert_eq!(header(&request, "mcp-param-region"), Some("[X]"));
    assert_eq!((&params["name"], &params["arguments"]["region"]), (&json!("locate"), &json!("[X]")));
}

#[test]
fn only_a_tool_call_is_billable() {
    let fixture = Fixture::new();
    let billable = |post: &Post| match fixture.decide(post).unwrap() {
        Decision::Forward(forward) => {
            (forward.server().to_string(), forward.billable_tool().map(str::to_owned))
        }
        other => panic!("{other:?}"),
    };
    let continued = Post::stateless("tools/call", json!({"name": "new__echo", "requestState": "s"}));

    assert_eq!(billable(&Post::call("old__echo")), ("old".into(), Some("echo".into())));
    assert_eq!(billable(&continued), ("new".into(), Some("echo".into())));
    assert_eq!(
        billable(&Post::stateless("prompts/get", json!({"name": "new__greet"}))),
        ("new".into(), None)
    );
}

#[test]
fn a_call_keeps_its_bytes_and_unknown_members_and_large_arguments_are_not_copied() {
    let arguments = format!(r#"{{ "n": 1.00000000000000000001, "text": "\u0041{}" }}"#, "x".repeat(10_000));
    let text = |name: &str| {
        format!(
            r#"{{"jsonrpc":"2.0","id":1,"x":[],"method":"tools/call","params":{{"name":"{name}","y":2,"arguments":{arguments}}}}}"#
        )
    };
    let fixture = Fixture::new();
    let post = Post { body: text("old__echo").into(), ..fixture.in_session("ping", json!({})) };

    let (request, _exchange) = fixture.forward(&post.clone().header("authorization", "Bearer key"));

    assert_eq!(request.body.to_bytes(), text("echo"));
    assert_eq!((header(&request, "mcp-session-id"), header(&request, "authorization")), (Some("own"), None));
    assert!(post.body.as_ptr_range().contains(&request.body.into_parts()[1].as_ptr()));
}

#[test]
fn a_new_client_calls_an_old_server_under_a_unique_id_and_without_its_envelope() {
    let meta = json!({META_CLIENT: {"name": "c"}, META_LOG_LEVEL: "info", "progressToken": 4});
    let post = Post::stateless("tools/call", json!({"name": "old__echo", "_meta": meta, "task": {}}));

    let (request, exchange) = Fixture::new().forward(&post);
    let cancellation = exchange.cancellation().unwrap();
    let (reply, outcome) = exchange.read_body(200, &answer(&request, &json!({"content": [], "z": 1})));

    assert_eq!(parsed(&request.body)["id"], SHARED_ID);
    assert_eq!(parsed(&request.body)["params"], json!({"name": "echo", "_meta": {"progressToken": 4}}));
    assert_eq!(header(&request, "mcp-protocol-version"), Some("2025-11-25"));
    assert_eq!((header(&request, "mcp-session-id"), header(&request, "mcp-method")), (Some("shared"), None));
    assert_eq!(parsed(&cancellation.body)["params"], json!({"requestId": SHARED_ID}));
    let result = json!({"content": [], "z": 1, "resultType": "complete"});
    assert_eq!(
        (shown(&reply), outcome),
        ((200, json!({"jsonrpc": "2.0", "id": 1, "result": result})), Outcome::Completed)
    );
}

#[test]
fn an_old_client_calls_a_new_server_with_an_envelope_and_headers() {
    let fixture = Fixture::new();
    let arguments = json!({"region": "Zürich", "page": {"size": 20}});
    let post = fixture.in_session("tools/call", json!({"name": "new__locate", "arguments": arguments}));

    let (request, exchange) = fixture.forward(&post);
    let result = json!({"resultType": "complete", "content": [], "isError": true});
    let (reply, outcome) = exchange.read_body(200, &answer(&request, &result));

    let meta = &parsed(&request.body)["params"]["_meta"];
    assert_eq!((&meta[META_VERSION], &meta[META_CAPABILITIES]), (&json!("2026-07-28"), &json!({})));
    let names = ["mcp-protocol-version", "mcp-method", "mcp-name", "mcp-param-region", "mcp-param-size"];
    let values = ["2026-07-28", "tools/call", "locate", "=?base64?WsO8cmljaA==?=", "20"];
    assert_eq!(names.map(|name| header(&request, name)), values.map(Some));
    assert_eq!(header(&request, "mcp-session-id"), None);
    assert_eq!(parsed(&reply.body)["result"], json!({"content": [], "isError": true}));
    assert_eq!(outcome, Outcome::ToolFailed);
}

#[test]
fn a_new_server_gets_a_new_clients_capabilities_except_tasks_that_cannot_be_signed() {
    let declared = json!({"elicitation": {}, "extensions": {"io.modelcontextprotocol/tasks": {}, "a/b": {}}});
    let post =
        Post::stateless("tools/call", json!({"name": "new__echo", "_meta": {META_CAPABILITIES: declared}}));

    let (request, _exchange) = Fixture { keys: SessionKeys::default(), ..Fixture::new() }.forward(&post);

    let sent = &parsed(&request.body)["params"]["_meta"][META_CAPABILITIES];
    assert_eq!(*sent, json!({"elicitation": {}, "extensions": {"a/b": {}}}));
}

#[test]
fn argument_headers_must_agree_with_the_body() {
    let fixture = Fixture::new();
    let call = |arguments: Value| {
        Post::stateless("tools/call", json!({"name": "old__locate", "arguments": arguments}))
    };
    let region = call(json!({"region": "eu"}));
    let size = call(json!({"page": {"size": 2.0}}));

    assert!(fixture.decide(&region.clone().header("mcp-param-region", "eu")).is_ok());
    assert!(fixture.decide(&size.header("mcp-param-size", "2")).is_ok());
    // With its feature `raw_value`, serde_json refuses to skip an object with this key.
    let reserved = call(json!({"region": "eu", "other": {"$serde_json::private::RawValue": "1"}}));
    assert!(fixture.decide(&reserved.clone().header("mcp-param-region", "eu")).is_ok());
    assert_eq!(fixture.error(&reserved), (400, -32020));
    assert_eq!(fixture.error(&region), (400, -32020));
    assert_eq!(fixture.error(&region.header("mcp-param-region", "us")), (400, -32020));
    assert_eq!(fixture.error(&call(json!({"region": null})).header("mcp-param-region", "eu")), (400, -32020));
    assert_eq!(fixture.error(&call(json!({"region": "x".repeat(5000)}))), (200, -32602));
    assert_eq!(fixture.error(&call(json!([]))), (200, -32602));
}

#[test]
fn uris_lose_their_prefix_in_requests_and_gain_it_in_results() {
    let fixture = Fixture::new();
    let blocks = |uri: &str| {
        json!([
            {"type": "text", "text": "a://1", "_meta": {"uri": "a://1"}},
            {"type": "resource_link", "uri": uri},
            {"type": "resource", "resource": {"uri": uri, "text": "t"}},
        ])
    };
    let messages = |uri: &str| json!([{"role": "user", "content": blocks(uri)[2]}]);
    let read = Post::stateless("resources/read", json!({"uri": "old+git+ssh://1"}));
    let prompt = Post::stateless("prompts/get", json!({"name": "old__greet"}));
    let complete = Post::stateless(
        "completion/complete",
        json!({"ref": {"type": "ref/resource", "uri": "old+a://{x}"}}),
    );

    assert_eq!(parsed(&fixture.forward(&read).0.body)["params"]["uri"], "git+ssh://1");
    assert_eq!(parsed(&fixture.forward(&complete).0.body)["params"]["ref"]["uri"], "a://{x}");
    assert_eq!(
        relayed(&fixture, &read, &json!({"contents": [{"uri": "a://1"}], "cacheScope": "public"})).0["result"],
        json!({"contents": [{"uri": "old+a://1"}], "resultType": "complete", "ttlMs": 0, "cacheScope": "private"})
    );
    let (called, _outcome) =
        relayed(&fixture, &Post::call("old__echo"), &json!({"content": blocks("a://1")}));
    assert_eq!(called["result"]["content"], blocks("old+a://1"));
    let (got, _outcome) = relayed(&fixture, &prompt, &json!({"messages": messages("a://1")}));
    assert_eq!(got["result"]["messages"], messages("old+a://1"));
    let (bare, _outcome) =
        relayed(&Fixture::single("old"), &Post::call("echo"), &json!({"content": blocks("a://1")}));
    assert_eq!(bare["result"]["content"], blocks("a://1"));
}

#[test]
fn an_old_client_gets_structured_content_that_is_no_object_as_text() {
    let fixture = Fixture::new();
    let post = fixture.in_session("tools/call", json!({"name": "new__echo"}));
    let text = json!([{"type": "text", "text": "[1]"}]);
    for content in [json!([]), text.clone()] {
        let (body, _outcome) =
            relayed(&fixture, &post, &json!({"content": content, "structuredContent": [1]}));
        assert_eq!(body["result"], json!({"content": text}));
    }
}

#[test]
fn a_request_for_input_passes_only_between_stateless_peers() {
    let fixture = Fixture::new();
    let asking = json!({"resultType": "input_required", "requestState": "s"});
    let continued = Post::stateless("tools/call", json!({"name": "old__echo", "requestState": "s"}));

    let (new, new_outcome) = relayed(&fixture, &Post::call("new__echo"), &asking);
    let (old, old_outcome) =
        relayed(&fixture, &fixture.in_session("tools/call", json!({"name": "new__echo"})), &asking);
    let Ok(Decision::Forward(forward)) = fixture.decide(&continued) else { panic!() };

    assert_eq!((&new["result"], new_outcome), (&asking, Outcome::InputRequired));
    assert_eq!((&old["error"]["code"], old_outcome), (&json!(-32603), Outcome::InputRequired));
    assert_eq!(forward.prepare(session("s"), 1).unwrap_err().code(), -32602);
}

#[test]
fn a_servers_error_gets_the_code_and_status_of_the_clients_revision() {
    let fixture = Fixture::new();
    let old_client = fixture.in_session("tools/call", json!({"name": "new__echo"}));
    let cases = [
        (Post::call("old__echo"), (200, -32002), (200, -32602), Outcome::Error(-32002)),
        (Post::call("old__echo"), (200, -32601), (404, -32601), Outcome::Error(-32601)),
        (Post::call("old__echo"), (200, -32042), (200, -32603), Outcome::Error(-32042)),
        (Post::call("new__echo"), (400, -32021), (400, -32021), Outcome::Error(-32021)),
        (Post::call("new__echo"), (400, -32020), (200, -32603), Outcome::Refused(400)),
        (old_client, (404, -32601), (200, -32601), Outcome::Error(-32601)),
    ];
    for (post, (status, code), (client_status, client_code), expected) in cases {
        let (request, exchange) = fixture.forward(&post);
        let error = json!({"jsonrpc": "2.0", "id": parsed(&request.body)["id"], "error": {"code": code, "message": "m"}});

        let (reply, outcome) = exchange.read_body(status, &error.to_string().into());

        let body = parsed(&reply.body);
        assert_eq!(
            (reply.status, &body["error"]["code"], &body["id"]),
            (client_status, &json!(client_code), &json!(1))
        );
        assert_eq!(outcome, expected);
    }
}

#[test]
fn a_servers_http_failure_is_not_passed_on_and_says_whether_the_call_may_have_run() {
    let body = Bytes::from(r#"{"jsonrpc":"2.0","id":1,"error":{"code":1,"message":"bad token s3cret"}}"#);
    for (status, may_have_run) in
        [(307, false), (401, false), (429, false), (202, true), (408, true), (502, true)]
    {
        let (reply, outcome) = Fixture::new().forward(&Post::call("new__echo")).1.read_body(status, &body);

        assert_eq!((reply.status, outcome.may_have_run()), (200, may_have_run), "{status}");
        assert_eq!(
            parsed(&reply.body)["error"]["message"],
            format!("The MCP server new answered with HTTP status {status}.")
        );
    }
}

#[test]
fn the_result_of_another_request_is_not_passed_on() {
    let (_request, exchange) = Fixture::new().forward(&Post::call("old__echo"));

    let (reply, outcome) = exchange.read_body(200, &r#"{"jsonrpc":"2.0","id":1,"result":{}}"#.into());

    assert_eq!((&parsed(&reply.body)["error"]["code"], outcome), (&json!(-32603), Outcome::Unknown));
}

#[test]
fn a_server_without_completions_is_not_asked_for_them() {
    let mut fixture = Fixture::new();
    fixture.catalog("new").connected.as_mut().unwrap().capabilities.completions = false;
    let post =
        Post::stateless("completion/complete", json!({"ref": {"type": "ref/prompt", "name": "new__greet"}}));

    assert_eq!(fixture.reply(&post).1["result"]["completion"], json!({"values": []}));
}

/// The client's response and the outcome if the server answers with `result`.
fn relayed(fixture: &Fixture, post: &Post, result: &Value) -> (Value, Outcome) {
    let (request, exchange) = fixture.forward(post);
    let (reply, outcome) = exchange.read_body(200, &answer(&request, result));
    (parsed(&reply.body), outcome)
}
