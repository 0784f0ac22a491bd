//! Malformed messages, headers, versions, and the requests that the gateway answers itself.

use super::*;

#[test]
fn a_malformed_message_gets_the_protocols_error_with_its_id_if_that_is_readable() {
    let cases = [
        ("", -32700, Value::Null),
        (r#"{"jsonrpc":"2.0","id":1,"method":"ping""#, -32700, Value::Null),
        (r#"{"jsonrpc":"2.0","id":1,"method":"ping"} {}"#, -32700, Value::Null),
        (r#"[{"jsonrpc":"2.0","id":1,"method":"ping"}]"#, -32600, Value::Null),
        (r#""ping""#, -32600, Value::Null),
        (r#"{"id":1,"method":"ping"}"#, -32600, json!(1)),
        (r#"{"jsonrpc":"2.0","id":"a","method":7}"#, -32600, json!("a")),
        (r#"{"jsonrpc":"2.0","id":null,"method":"ping"}"#, -32600, Value::Null),
        (r#"{"jsonrpc":"2.0","id":1.5,"method":"ping"}"#, -32600, Value::Null),
        (r#"{"jsonrpc":"2.0","id":1,"method":"ping","params":[]}"#, -32600, json!(1)),
        (r#"{"jsonrpc":"2.0","id":1,"method":"ping","result":{}}"#, -32600, json!(1)),
        (r#"{"jsonrpc":"2.0","id":1,"error":{"code":"x"}}"#, -32600, json!(1)),
        (r#"{"jsonrpc":"2.0","id":1}"#, -32600, json!(1)),
    ];
    for (body, code, id) in cases {
        let (status, error) = Fixture::new().reply(&Post::raw(body));
        assert_eq!((status, &error["error"]["code"], &error["id"]), (400, &json!(code), &id), "{body}");
    }
    assert_eq!(Fixture::new().error(&Post::raw(&b"\"\xff\""[..])), (400, -32700));
}

#[test]
fn a_member_that_a_server_might_read_differently_is_refused() {
    let fixture = Fixture::new();
    let call = fixture.in_session("tools/call", json!({"name": "old__echo", "arguments": {"a": 1}}));
    let edits = [
        (r#""method""#, r#""method":"ping","method""#),
        (r#""method""#, r#""Method":"ping","method""#),
        (r#""params""#, "\"param\u{17f}\":{},\"params\""),
        (r#""name""#, r#""n\u0061me":"old__drop","name""#),
        (r#""name""#, r#""NAME":"drop","name""#),
        (r#""a""#, r#""a":2,"a""#),
    ];
    assert!(fixture.decide(&call).is_ok());
    for (old, new) in edits {
        let body = str::from_utf8(&call.body).unwrap().replace(old, new).into();
        assert_eq!(fixture.error(&Post { body, ..call.clone() }), (400, -32600), "{new}");
    }
}

#[test]
fn a_body_beyond_a_limit_is_refused() {
    let fixture = Fixture::new();
    let deep = (0..130).fold(json!(1), |inner, _level| json!([inner]));
    let wide: serde_json::Map<_, _> = (0..129).map(|key| (key.to_string(), json!(0))).collect();
    let long_id = json!({"jsonrpc": "2.0", "id": "x".repeat(513), "method": "ping"});

    assert_eq!(fixture.error(&Post::raw(vec![b' '; MAX_MESSAGE_BYTES + 1])), (413, -32600));
    assert_eq!(fixture.error(&Post::stateless("tools/list", json!({"x": deep}))), (400, -32600));
    assert_eq!(fixture.error(&Post::stateless("tools/list", wide.into())), (400, -32600));
    assert_eq!(fixture.error(&fixture.message_in_session(&long_id)), (400, -32600));
    assert_eq!(fixture.error(&Post::call(&"x".repeat(400))), (200, -32602));
}

#[test]
fn a_header_that_differs_from_the_body_is_refused() {
    let fixture = Fixture::new();
    let call = Post::call("new__echo");
    let old_call = fixture.in_session("tools/call", json!({"name": "new__echo"}));
    let mut repeated = call.clone();
    repeated.headers.push(("mcp-name".to_owned(), "new__echo".to_owned()));
    let posts = [
        call.clone().header("mcp-method", "tools/list"),
        call.clone().header("mcp-name", "new__drop"),
        call.clone().header("mcp-name", "=?base64?!?="),
        call.clone().header("mcp-protocol-version", "2025-11-25"),
        call.clone().without("mcp-method"),
        call.clone().without("mcp-name"),
        call.clone().without("mcp-protocol-version"),
        old_call.clone().header("mcp-method", "ping"),
        old_call.header("mcp-name", "new__drop"),
        Post::raw(r#"{"jsonrpc":"2.0","method":"notifications/x"}"#).header("mcp-method", "ping"),
        repeated,
    ];
    for post in posts {
        assert_eq!(fixture.error(&post), (400, -32020), "{:?}", post.headers);
    }
    assert!(fixture.decide(&call.header("mcp-name", "=?base64?bmV3X19lY2hv?=")).is_ok());
}

#[test]
fn an_unsupported_version_is_answered_with_the_supported_ones() {
    let params = json!({"_meta": {META_VERSION: "2030-01-01", META_CAPABILITIES: {}}});
    let post = Post::raw(request("server/discover", params).to_string())
        .header("mcp-protocol-version", "2030-01-01");

    let (status, body) = Fixture::new().reply(&post);

    let supported = ["2026-07-28", "2025-11-25", "2025-06-18", "2025-03-26"];
    assert_eq!((status, &body["id"], &body["error"]["code"]), (400, &json!(1), &json!(-32022)));
    assert_eq!(body["error"]["data"], json!({"supported": supported, "requested": "2030-01-01"}));
}

#[test]
fn a_stateless_request_needs_its_version_and_capabilities_in_the_body() {
    let metas = [
        json!(null),
        json!(3),
        json!({META_VERSION: "2026-07-28"}),
        json!({META_VERSION: 1, META_CAPABILITIES: {}}),
    ];
    for meta in metas {
        let body = request("tools/list", json!({"_meta": meta})).to_string().into();
        let post = Post { body, ..Post::stateless("tools/list", json!({})) };
        assert_eq!(Fixture::new().error(&post), (400, -32602), "{meta}");
    }
}

#[test]
fn initialize_agrees_on_the_requested_version_or_offers_the_newest_with_a_handshake() {
    for (requested, agreed) in
        [("2025-06-18", "2025-06-18"), ("2024-11-05", "2024-11-05"), ("2026-07-28", "2025-11-25")]
    {
        let fixture = Fixture::new();
        let post = Post::initialize(requested, json!({}));
        let Ok(Decision::Initialize(opening)) = fixture.decide(&post) else { panic!() };
        let Ok((_, reply)) = opening.finish(&BTreeMap::new(), LIFETIME, [0; 12]) else { panic!() };
        assert_eq!(parsed(&reply.body)["result"]["protocolVersion"], agreed);
    }
    assert_eq!(Fixture::new().error(&Post::initialize("2025-11-25", json!(null))), (200, -32602));
}

#[test]
fn only_listed_origins_and_the_transports_media_types_are_accepted() {
    let fixture = Fixture::new();
    let post = Post::stateless("server/discover", json!({}));
    let cases = [
        ("origin", "https://APP.example", 200),
        ("origin", "https://app.example.test", 403),
        ("origin", "null", 403),
        ("content-type", "text/plain", 415),
        ("accept", "application/json", 406),
        ("accept", "*/*", 200),
    ];
    for (name, value, status) in cases {
        assert_eq!(fixture.reply(&post.clone().header(name, value)).0, status, "{value}");
    }
}

#[test]
fn each_revision_has_its_own_methods() {
    let fixture = Fixture::new();
    let (_status, discovered) = fixture.reply(&Post::stateless("server/discover", json!({})));

    assert_eq!(discovered["result"]["supportedVersions"][0], "2026-07-28");
    assert_eq!(discovered["result"]["resultType"], "complete");
    assert_eq!(fixture.reply(&fixture.in_session("ping", json!(null))).1["result"], json!({}));
    for method in ["ping", "initialize", "logging/setLevel", "resources/subscribe", "tasks/list"] {
        assert_eq!(fixture.error(&Post::stateless(method, json!({}))), (404, -32601), "{method}");
    }
    for method in ["server/discover", "subscriptions/listen"] {
        assert_eq!(fixture.error(&fixture.in_session(method, json!({}))), (200, -32601), "{method}");
    }
}

#[test]
fn a_stateless_client_may_send_a_notification_but_no_response() {
    let post = |body: &'static str| Post::raw(body).header("mcp-protocol-version", "2026-07-28");

    assert_eq!(
        Fixture::new().reply(&post(r#"{"jsonrpc":"2.0","method":"notifications/x"}"#)),
        (202, Value::Null)
    );
    assert_eq!(Fixture::new().error(&post(r#"{"jsonrpc":"2.0","id":1,"result":{}}"#)), (400, -32600));
}

#[test]
fn a_path_names_the_joined_endpoint_or_one_server() {
    assert_eq!(Endpoint::from_path("/mcp/"), Some(Endpoint::Joined));
    assert_eq!(Endpoint::from_path("/mcp/my-docs2"), Some(Endpoint::Single(name("my-docs2"))));
    for path in ["/mcpx", "/mcp//", "/mcp/a/b", "/mcp/A", "/mcp/a_b", "/mcp/a+b", "/mcp/1a"] {
        assert_eq!(Endpoint::from_path(path), None, "{path}");
    }
}
