//! Sealed session ids, and the messages that need a session.

use base::base64;

use super::*;

#[test]
fn a_session_keeps_the_upstream_that_opened_it() {
    let named = || "a-1".parse().unwrap();
    for owner in
        [SessionOwner::Replica(named()), SessionOwner::Provider(Some(named())), SessionOwner::Provider(None)]
    {
        let opened = ServerConnection { owner: Some(owner), ..session("own") };
        let mut sessions = session::ClientSession::new(NOW);
        assert!(sessions.add(&name("old"), &opened));

        assert_eq!(sessions.connection(&name("old")).unwrap().close().unwrap().owner, opened.owner);
    }
}

#[test]
fn a_session_is_valid_on_any_node_for_its_key_and_endpoint_until_it_expires() {
    let ping = Fixture::new().in_session("ping", json!({}));
    let last = WallMs::from_millis(NOW.plus(LIFETIME).as_millis() - 1);
    let cases = [
        (Fixture { now: last, ..Fixture::new() }, 200),
        (Fixture { keys: SessionKeys::new(&[8; 32], Some(&[7; 32])), ..Fixture::new() }, 200),
        (Fixture { keys: SessionKeys::new(&[8; 32], None), ..Fixture::new() }, 404),
        (Fixture { now: NOW.plus(LIFETIME), ..Fixture::new() }, 404),
        (Fixture { caller: KeyHash([2; 32]), ..Fixture::new() }, 404),
        (Fixture::single("old"), 404),
    ];
    for (index, (node, status)) in cases.into_iter().enumerate() {
        assert_eq!(node.reply(&ping).0, status, "case {index}");
    }
    assert_eq!(Fixture::new().error(&ping.without("mcp-session-id")), (400, -32600));
}

#[test]
fn a_session_id_with_any_byte_changed_is_unknown() {
    let fixture = Fixture::new();
    let ping = fixture.in_session("ping", json!({}));
    let sealed = base64::decode_url(fixture.open_session().as_str()).unwrap();
    for position in 0..sealed.len() {
        let mut changed = sealed.clone();
        changed[position] ^= 1;
        assert_eq!(
            fixture.reply(&ping.clone().header("mcp-session-id", &base64::encode_url(changed))).0,
            404
        );
    }
}

#[test]
fn session_ids_and_arguments_appear_in_no_debug_output() {
    let fixture = Fixture::new();
    let (_closing, reply) = fixture.initialize("s3cret");
    let id = reply.session_id.clone().unwrap();
    let post =
        fixture.in_session("tools/call", json!({"name": "old__locate", "arguments": {"region": "s3cret"}}));
    let post = post.header("mcp-session-id", id.as_str());
    let headers = post.read_headers().unwrap();

    let message = ClientMessage::read(&headers, &post.body);
    let decision = fixture.decide(&post);
    let forwarded = fixture.forward(&post);
    let listening = fixture.gateway().get(&headers);
    let output =
        format!("{:?}", (reply, &headers, message, decision, &forwarded, listening, fixture.gateway()));

    assert_eq!(header(&forwarded.0, "mcp-session-id"), Some("s3cret"));
    assert!(!output.contains("s3cret") && !output.contains(id.as_str()), "{output}");
    assert!(!String::from_utf8_lossy(&base64::decode_url(id.as_str()).unwrap()).contains("s3cret"));
}

#[test]
fn a_servers_session_that_does_not_fit_is_closed_and_the_server_stays_usable() {
    let mut fixture = Fixture::new();
    let second = fixture.catalog("old").clone();
    fixture.servers.insert(name("old2"), second);

    let (closing, reply) = fixture.initialize(&"x".repeat(3000));
    let id = reply.session_id.unwrap();
    let used = |tool: &str| {
        let post =
            fixture.in_session("tools/call", json!({"name": tool})).header("mcp-session-id", id.as_str());
        header(&fixture.forward(&post).0, "mcp-session-id").unwrap().len()
    };

    assert_eq!(targets(&closing), [("old2", HttpMethod::Delete)]);
    assert_eq!((used("old__echo"), used("old2__echo")), (3000, "shared".len()));
}

#[test]
fn the_end_of_a_servers_session_ends_the_session_of_the_client_that_owns_it() {
    let fixture = Fixture::new();
    let own = fixture.in_session("tools/call", json!({"name": "old__echo"}));
    let shared = Post::call("old__echo");
    let error =
        |text: &str| json!({"jsonrpc": "2.0", "error": {"code": -32000, "message": text}}).to_string().into();
    let ending = |post: &Post, status, body: Bytes| {
        let (reply, outcome) = fixture.forward(post).1.read_body(status, &body);
        (reply.status, outcome)
    };

    assert_eq!(ending(&own, 404, Bytes::new()), (404, Outcome::SessionExpired));
    assert_eq!(ending(&own, 400, error("Session unknown")), (404, Outcome::SessionExpired));
    assert_eq!(ending(&own, 400, error("Something else")), (200, Outcome::Refused(400)));
    assert_eq!(ending(&shared, 400, "No valid session ID provided".into()), (200, Outcome::SessionExpired));
    assert_eq!(ending(&shared, 404, Bytes::new()), (200, Outcome::SessionExpired));
}

#[test]
fn a_cancellation_and_a_log_level_reach_the_sessions_servers() {
    let fixture = Fixture::new();
    let notification = |method: &str| {
        fixture.message_in_session(
            &json!({"jsonrpc": "2.0", "method": method, "params": {"requestId": 5, "reason": "r"}}),
        )
    };

    let (cancelled, accepted) = fixture.notified(&notification("notifications/cancelled"));
    let (leveled, answered) =
        fixture.notified(&fixture.in_session("logging/setLevel", json!({"level": "error"})));

    assert_eq!((targets(&cancelled), accepted.status), (vec![("old", HttpMethod::Post)], 202));
    assert_eq!(parsed(&cancelled[0].1.body)["params"], json!({"requestId": 5}));
    assert_eq!(parsed(&leveled[0].1.body)["params"], json!({"level": "error"}));
    assert_eq!(parsed(&answered.body)["result"], json!({}));
    assert_eq!(fixture.error(&fixture.in_session("logging/setLevel", json!({"level": "x"}))), (200, -32602));
    // Without an id, a call would be neither checked nor billed.
    assert_eq!(fixture.reply(&notification("tools/call")), (202, Value::Null));
}

#[test]
fn get_and_delete_need_a_session() {
    let fixture = Fixture::new();
    let old = fixture.in_session("ping", json!({}));
    let new = Post::call("x");
    let old = old.read_headers().unwrap();
    let new = new.read_headers().unwrap();

    let Ok(Decision::Notify(closing, _reply)) = fixture.gateway().delete(&old) else { panic!() };

    assert_eq!(targets(&closing), [("old", HttpMethod::Delete)]);
    assert_eq!(fixture.gateway().get(&new).unwrap_err().reply().status, 405);
    assert_eq!(fixture.gateway().delete(&new).unwrap_err().reply().status, 405);
}

#[test]
fn a_subscription_needs_a_session_with_its_server() {
    let fixture = Fixture::new();
    let subscribe = |uri: &str| fixture.in_session("resources/subscribe", json!({"uri": uri}));

    assert_eq!(
        parsed(&fixture.initialize("own").1.body)["result"]["capabilities"]["resources"]["subscribe"],
        true
    );
    assert_eq!(parsed(&fixture.forward(&subscribe("old+a://1")).0.body)["params"]["uri"], "a://1");
    assert_eq!(fixture.error(&subscribe("new+a://1")), (200, -32601));
}

fn targets(requests: &[(ServerName, UpstreamRequest)]) -> Vec<(&str, HttpMethod)> {
    requests.iter().map(|(server, request)| (server.as_str(), request.method)).collect()
}
