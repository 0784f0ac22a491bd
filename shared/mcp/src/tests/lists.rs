//! Fetching, merging and approving lists.

use super::*;

#[test]
fn the_joined_endpoint_has_prefixed_names_and_a_single_one_has_bare_names() {
    let joined = ["new__drop", "new__echo", "new__locate", "old__drop", "old__echo", "old__locate"];

    assert_eq!(listed(&Fixture::new(), ListKind::Tools), joined);
    assert_eq!(listed(&Fixture::single("old"), ListKind::Tools), ["drop", "echo", "locate"]);
}

#[test]
fn a_merged_list_is_private_and_expires_with_its_first_part() {
    let mut fixture = Fixture { now: NOW.plus(Duration::from_secs(1)), ..Fixture::new() };
    let page = json!({"prompts": [], "ttlMs": 5000, "cacheScope": "public"});
    fixture.catalog("new").set_listing(listing(ListKind::Prompts, &page));

    let (_status, new) = fixture.reply(&Post::stateless("prompts/list", json!({})));
    let (_status, old) = fixture.reply(&fixture.in_session("prompts/list", json!({})));

    assert_eq!((&new["result"]["ttlMs"], &new["result"]["cacheScope"]), (&json!(4000), &json!("private")));
    assert_eq!(old["result"], json!({"prompts": [{"name": "old__greet"}, {"name": "old__secret"}]}));
}

#[test]
fn a_missing_server_leaves_the_others_entries_and_forbids_caching() {
    let mut fixture = Fixture::new();
    fixture.catalog("new").connected = None;

    assert_eq!(listed(&fixture, ListKind::Prompts), ["old__greet", "old__secret"]);
    assert_eq!(fixture.reply(&Post::stateless("prompts/list", json!({}))).1["result"]["ttlMs"], 0);
    assert_eq!(fixture.error(&Post::call("new__echo")), (200, -32603));
    assert!(fixture.decide(&Post::call("old__echo")).is_ok());
}

#[test]
fn pages_of_servers_are_collected_and_pages_for_clients_cover_each_entry_once() {
    let mut fixture = Fixture::new();
    let fetched = fetch(ListKind::Prompts, |params| {
        let page: usize = params["cursor"].as_str().map_or(0, |cursor| cursor.parse().unwrap());
        let prompts: Vec<_> = (0..400).map(|index| json!({"name": format!("p{page}/{index}")})).collect();
        json!({"prompts": prompts, "nextCursor": (page < 2).then(|| (page + 1).to_string())})
    });
    fixture.catalog("new").set_listing(fetched.clone().unwrap());
    fixture.catalog("old").set_listing(fetched.unwrap());

    let mut cursor = Value::Null;
    let mut names = std::collections::BTreeSet::new();
    let mut sizes = Vec::new();
    while sizes.is_empty() || !cursor.is_null() {
        let (_status, body) = fixture.reply(&Post::stateless("prompts/list", json!({"cursor": cursor})));
        let prompts = body["result"]["prompts"].as_array().unwrap();
        names.extend(prompts.iter().map(|prompt| prompt["name"].to_string()));
        sizes.push(prompts.len());
        cursor = body["result"]["nextCursor"].clone();
    }

    assert_eq!((sizes, names.len()), (vec![1000, 1000, 400], 2400));
    assert_eq!(fixture.error(&Post::stateless("prompts/list", json!({"cursor": "?"}))), (200, -32602));
}

#[test]
fn an_endless_or_oversized_list_fails() {
    let limit = |page: Value| match fetch(ListKind::Prompts, |_params| page.clone()) {
        Err(ServerError::TooLarge { limit, .. }) => limit,
        other => panic!("{other:?}"),
    };

    assert_eq!(limit(json!({"prompts": [], "nextCursor": "same"})), 100);
    assert_eq!(limit(json!({"prompts": vec![0; 6000], "nextCursor": "same"})), 10_000);
    assert_eq!(limit(json!({"prompts": [], "nextCursor": "x".repeat(9000)})), 8192);
}

#[test]
fn a_server_without_the_method_has_an_empty_list_and_other_failures_are_reported() {
    let advance = |status, body: &'static str| {
        let ListStep::Send(fetch, _request) = ListFetch::start(ListKind::Tools, session("s"), 1) else {
            panic!()
        };
        fetch.advance(&response(status, &body.into()), NOW)
    };
    let no_method = advance(200, r#"{"jsonrpc":"2.0","id":"x","error":{"code":-32601}}"#);

    assert!(matches!(no_method, Ok(ListStep::Done(listing)) if listing.entries.is_empty()));
    assert_eq!(advance(200, r#"{"jsonrpc":"2.0","error":{"code":-1}}"#).err(), Some(ServerError::Rpc(-1)));
    assert_eq!(advance(200, "<html>").err(), Some(ServerError::Malformed));
    assert_eq!(advance(404, "").err(), Some(ServerError::SessionExpired));
    assert_eq!(advance(503, "").err(), Some(ServerError::Status(503)));
}

#[test]
fn an_invalid_entry_is_left_out() {
    let annotated = |property: Value| json!({"name": "x", "inputSchema": {"properties": {"a": property}}});
    let tools = json!([
        tool("good"),
        tool("good"),
        tool(""),
        7,
        {"name": "no-schema"},
        {"name": "large", "inputSchema": {}, "description": "x".repeat(300_000)},
        annotated(json!({"type": "number", "x-mcp-header": "A"})),
        annotated(json!({"type": "string", "x-mcp-header": "A\r\nB"})),
    ]);

    let listing = listing(ListKind::Tools, &json!({"tools": tools}));

    assert_eq!((listing.entries.len(), listing.skipped()), (1, 7));
}

#[test]
fn unknown_members_survive_and_an_old_client_gets_only_output_schemas_of_objects() {
    let mut fixture = Fixture::single("new");
    let list = json!({"name": "a", "inputSchema": {"type": "object"}, "outputSchema": {"type": "array"}, "future": [1]});
    let record = json!({"name": "b", "inputSchema": {"type": "object"}, "outputSchema": {"type": "object"}});
    fixture.catalog("new").set_listing(listing(ListKind::Tools, &json!({"tools": [list, record]})));

    let (_status, new) = fixture.reply(&Post::stateless("tools/list", json!({})));
    let (_status, old) = fixture.reply(&fixture.in_session("tools/list", json!({})));

    assert_eq!(new["result"]["tools"], json!([list, record]));
    assert_eq!(
        old["result"]["tools"],
        json!([{"name": "a", "inputSchema": {"type": "object"}, "future": [1]}, record])
    );
}

#[test]
fn a_changed_or_new_tool_is_hidden_and_refused_until_it_is_approved() {
    let mut fixture = Fixture::single("new");
    fixture.catalog("new").approval = ToolApproval::Pinned(BTreeMap::new().into());
    let mut digests = pending(fixture.catalog("new"));
    fixture.catalog("new").approval = ToolApproval::Pinned(digests.clone().into());
    let mut changed = tool("echo");
    changed["description"] = json!("Another text.");
    let tools = json!({"tools": [changed, tool("drop"), tool("added")]});
    fixture.catalog("new").set_listing(listing(ListKind::Tools, &tools));

    assert_eq!(listed(&fixture, ListKind::Tools), ["drop"]);
    assert_eq!(fixture.error(&Post::call("echo")), (200, -32602));
    assert_eq!(fixture.error(&Post::call("added")), (200, -32602));

    digests.extend(pending(fixture.catalog("new")));
    fixture.catalog("new").approval = ToolApproval::Pinned(digests.into());
    assert_eq!(listed(&fixture, ListKind::Tools), ["added", "drop", "echo"]);
    assert!(fixture.decide(&Post::call("echo")).is_ok());
}

#[test]
fn a_digest_ignores_spelling_and_covers_everything_that_a_model_reads() {
    let plain =
        r#"{"name":"a","description":"b c","inputSchema":{"enum":[1,-2,0.5,true,null],"type":"object"}}"#;
    let respelled = r#"{ "inputSchema": {"type": "object", "enum": [1.0, -2, 5e-1, true, null]},
        "description": "\u0062 c", "name": "a", "_meta": {"at": 1}, "icons": [] }"#;
    let digest = ToolDigest::of(plain).unwrap();
    let edits = [
        ("b c", "b  c"),
        ("1,-2", "-2,1"),
        ("1,-2", r#""1",-2"#),
        ("true,null", "[true],null"),
        (r#""type""#, r#""_meta":1,"type""#),
        (r#""name""#, r#""title":"t","name""#),
        (r#""name""#, r#""outputSchema":{},"name""#),
    ];

    assert_eq!(digest.to_string(), "641b9bc6ce2d8f1cfae780f392fa5fdc78283467129ab64ce82eb8a5dba27433");
    assert_eq!(digest.to_string().parse(), Ok(digest));
    assert_eq!("+f".repeat(32).parse::<ToolDigest>(), Err(ParseDigestError));
    assert_eq!(ToolDigest::of(respelled), Some(digest));
    for (old, new) in edits {
        assert_ne!(ToolDigest::of(&plain.replace(old, new)).unwrap(), digest, "{new}");
    }
    assert_eq!(ToolDigest::of(&plain.replace(r#""type""#, r#""type":1,"type""#)), None);
    assert_eq!(ToolDigest::of(&["[".repeat(200), "]".repeat(200)].concat()), None);
}

fn pending(catalog: &ServerCatalog) -> BTreeMap<String, ToolDigest> {
    catalog.pending_tools().map(|(name, digest, _definition)| (name.to_owned(), digest)).collect()
}
