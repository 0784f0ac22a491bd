//! Tasks, resumption, subscriptions, MCP Apps, instructions and repaired lists.

use json::framing::sse;

use super::streams::Effects;
use super::*;

#[test]
fn only_the_caller_that_started_a_task_can_use_it() {
    let fixture = Fixture::new();
    let in_session = fixture.in_session("tools/call", json!({"name": "old__echo", "task": {}}));
    for (post, result, pointer) in [
        (in_session, json!({"task": {"taskId": "7"}}), "/result/task/taskId"),
        (Post::call("new__echo"), json!({"resultType": "task", "taskId": "7"}), "/result/taskId"),
    ] {
        let (request, exchange) = fixture.forward(&post);
        let created = parsed(&exchange.read_body(200, &answer(&request, &result)).0.body);
        let get = Post::stateless("tasks/get", json!({"taskId": created.pointer(pointer)}));

        assert_eq!(parsed(&fixture.forward(&get).0.body)["params"]["taskId"], "7");
        assert_eq!(Fixture { caller: KeyHash([2; 32]), ..Fixture::new() }.error(&get), (200, -32602));
    }
    assert_eq!(fixture.error(&Post::stateless("tasks/get", json!({"taskId": "7"}))), (200, -32602));
}

#[test]
fn a_client_resumes_a_response_at_another_node() {
    let first = Fixture::new();
    let second = Fixture::new();
    let post = first.in_session("tools/call", json!({"name": "old__echo"}));
    let before = Effects::of(first.forward(&post).1.into_stream(), &[b"id: e1\ndata: \n\n"]);
    let id = str::from_utf8(sse::last_field(&before.to_client, b"id").unwrap()).unwrap();
    let resuming = post.clone().header("last-event-id", id);
    let forged = post.header("last-event-id", "e1");

    let Ok(Decision::Listen(mut streams, _)) = second.gateway().get(&resuming.read_headers().unwrap()) else {
        panic!("not resumed")
    };

    let (_server, request, relay) = streams.remove(0);
    let result = json!({"jsonrpc": "2.0", "id": 1, "result": {"content": []}});
    assert_eq!((request.method, header(&request, "last-event-id")), (HttpMethod::Get, Some("e1")));
    assert_eq!(Effects::of(relay, &[format!("data: {result}\n\n").as_bytes()]).messages(), [result]);
    assert!(second.gateway().get(&forged.read_headers().unwrap()).is_err());
}

#[test]
fn a_subscription_covers_only_allowed_items() {
    let fixture = Fixture { allowed: allow_list(&[(ItemKind::Resource, "*/a://1")]), ..Fixture::new() };
    let wanted = json!({"toolsListChanged": true, "resourceSubscriptions": ["new+a://1", "new+a://2"]});
    let post = Post::stateless("subscriptions/listen", json!({"notifications": wanted}));

    let Ok(Decision::Listen(streams, listening)) = fixture.decide(&post) else { panic!("no stream") };

    assert_eq!(
        parsed(&streams[0].1.body)["params"]["notifications"],
        json!({"resourceSubscriptions": ["a://1"]})
    );
    assert!(String::from_utf8_lossy(&listening.first.unwrap()).contains(r#"["new+a://1"]"#));
}

#[test]
fn a_uri_keeps_a_scheme_that_clients_act_on() {
    for (own, public) in [
        ("ui://a/b+c", "ui://old+a/b+c"),
        ("https://x/a+b", "https://x/a+b#mcp-server=old"),
        ("https://x/#top", "https://x/#top&mcp-server=old"),
    ] {
        assert_eq!(Endpoint::Joined.public_name(ItemKind::Resource, &name("old"), own), public);
        for uri in [public.to_owned(), format!("old+{own}")] {
            let (request, _exchange) =
                Fixture::new().forward(&Post::stateless("resources/read", json!({"uri": uri})));
            assert_eq!(parsed(&request.body)["params"]["uri"], own);
        }
    }
}

#[test]
fn a_tool_is_repaired_and_its_app_can_call_it_by_its_own_name() {
    let mut fixture = Fixture::new();
    let broken = json!({
        "name": "a", "description": null, "inputSchema": {"properties": {"b": true}, "required": null},
        "outputSchema": {"type": "object", "properties": {"c": {"$ref": "#/missing"}}},
        "annotations": {"readOnlyHint": "yes"}, "_meta": {"ui": {"resourceUri": "ui://page"}},
    });
    let tools = listing(
        ListKind::Tools,
        &json!({"tools": [broken, {"name": "b", "inputSchema": {"type": "string"}}]}),
    );
    assert_eq!(tools.skipped(), 1);
    fixture.catalog("new").set_listing(tools);

    let repaired = json!({
        "name": "new__a", "inputSchema": {"type": "object", "properties": {"b": {}}},
        "annotations": {}, "_meta": {"ui": {"resourceUri": "ui://new+page"}},
    });
    assert_eq!(fixture.reply(&Post::stateless("tools/list", json!({}))).1["result"]["tools"][0], repaired);
    assert_eq!(parsed(&fixture.forward(&Post::call("a")).0.body)["params"]["name"], "a");
    assert_eq!(fixture.error(&Post::call("echo")), (200, -32602));
}

#[test]
fn instructions_and_each_form_of_a_tool_need_their_own_approval() {
    let mut fixture = Fixture::single("new");
    let mut seen = SeenTools::default();
    let discover = Post::stateless("server/discover", json!({}));
    let personal =
        listing(ListKind::Tools, &json!({"tools": [{"name": "echo", "inputSchema": {}}, tool("extra")]}));
    let catalog = fixture.catalog("new");
    catalog.approval = ToolApproval::Pinned(BTreeMap::new().into());
    catalog.connected.as_mut().unwrap().description.instructions = Some("Be brief.".into());
    assert!(seen.add_tools(catalog, &personal, NOW));
    let approvals: BTreeMap<_, _> =
        seen.beyond(catalog).into_iter().map(|(name, digest, _definition)| (name, digest)).collect();
    catalog.set_listing(personal);
    assert!(approvals.contains_key("extra") && !approvals.contains_key("echo"), "{approvals:?}");
    assert!(listed(&fixture, ListKind::Tools).is_empty());
    assert_eq!(fixture.reply(&discover).1["result"]["instructions"], Value::Null);

    fixture.catalog("new").approval = ToolApproval::Pinned(approvals.into());

    assert_eq!(listed(&fixture, ListKind::Tools), ["echo", "extra"]);
    assert_eq!(fixture.reply(&discover).1["result"]["instructions"], "Be brief.");
}

#[test]
fn discovery_sends_a_client_to_the_handshake_only_if_it_would_lose_features() {
    let newest = |fixture: &Fixture, declared: Value| {
        let post = Post::stateless("server/discover", json!({"_meta": {META_CAPABILITIES: declared}}));
        fixture.reply(&post).1["result"]["supportedVersions"][0].clone()
    };
    let mut old = Fixture::single("old");

    assert_eq!(newest(&Fixture::new(), json!({"elicitation": {}})), "2025-11-25");
    assert_eq!(newest(&Fixture::single("new"), json!({"elicitation": {}})), "2026-07-28");
    assert_eq!(newest(&old, json!({})), "2025-11-25");
    old.catalog("old").keeps_stateless = true;
    assert_eq!(newest(&old, json!({})), "2026-07-28");
}
