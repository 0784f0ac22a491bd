//! Allow-lists, on lists and on every request that names an item.

use proptest::prelude::*;

use super::*;
use ItemKind::{Prompt, Resource, Tool};

#[test]
fn a_caller_may_use_what_all_its_lists_allow_and_nothing_without_a_tenants_list() {
    let all = allow_list(&[(Tool, "*/*")]);
    let reads = allow_list(&[(Tool, "git/get_*")]);
    let some = allow_list(&[(Tool, "git/get_a"), (Tool, "git/put")]);
    let none = McpAccess::default();
    let allowed = |tenant, app, key| {
        let access = Access { tenant, app, key };
        ["get_a", "get_ab", "put"].map(|tool| access.allows(Tool, &name("git"), tool))
    };

    assert_eq!(allowed(Some(&all), None, None), [true, true, true]);
    assert_eq!(allowed(Some(&all), Some(&reads), None), [true, true, false]);
    assert_eq!(allowed(Some(&all), Some(&reads), Some(&some)), [true, false, false]);
    assert_eq!(allowed(Some(&all), None, Some(&none)), [false; 3]);
    assert_eq!(allowed(None, Some(&all), Some(&all)), [false; 3]);
    let access = Access { tenant: Some(&reads), ..Access::default() };
    assert!(!access.allows(Prompt, &name("git"), "get_a") && !access.allows(Tool, &name("git2"), "get_a"));
}

#[test]
fn an_invalid_pattern_is_refused() {
    let mut list = AllowList::default();
    for pattern in ["echo", "git/", "/echo", "g*/echo"] {
        assert_eq!(list.allow(Tool, pattern), Err(AllowListError::Form), "{pattern}");
    }
    assert_eq!(list.allow(Resource, "docs/*.md"), Err(AllowListError::Wildcard));
    assert_eq!(list.allow(Resource, "docs/file:///{path}"), Err(AllowListError::Template));
    assert_eq!(list.allow(Tool, &format!("a/{}", "x".repeat(257))), Err(AllowListError::TooLong(256)));
    assert_eq!((0..2000).take_while(|_count| list.allow(Tool, "a/b").is_ok()).count(), 1024);
}

#[test]
fn lists_have_only_what_is_allowed() {
    let fixture = restricted();

    assert_eq!(listed(&fixture, ListKind::Tools), ["old__echo"]);
    assert_eq!(listed(&fixture, ListKind::Prompts), ["old__greet"]);
    assert_eq!(listed(&fixture, ListKind::Resources), ["old+file:///pub/a"]);
    assert_eq!(listed(&fixture, ListKind::ResourceTemplates), ["old+file:///pub/{x}"]);
}

#[test]
fn a_denied_name_gets_the_same_response_as_an_unknown_one() {
    let denying = restricted();
    let mut lacking = Fixture::new();
    lacking.servers.remove("new");
    lacking.catalog("old").set_listing(listing(ListKind::Tools, &json!({"tools": []})));
    lacking.catalog("old").set_listing(listing(ListKind::Prompts, &json!({"prompts": []})));
    let complete = |reference: Value| Post::stateless("completion/complete", json!({"ref": reference}));
    let posts = [
        Post::call("old__drop"),
        Post::call("new__echo"),
        Post::call("old__locate").header("mcp-param-region", "wrong"),
        Post::stateless("prompts/get", json!({"name": "old__secret"})),
        Post::stateless("resources/read", json!({"uri": "new+file:///pub/a"})),
        denying.in_session("resources/subscribe", json!({"uri": "new+file:///pub/a"})),
        complete(json!({"type": "ref/prompt", "name": "old__secret"})),
        complete(json!({"type": "ref/resource", "uri": "new+file:///{x}"})),
    ];
    for post in posts {
        let (status, body) = denying.reply(&post);
        assert!(body["error"]["message"].as_str().unwrap().starts_with("Unknown "), "{body}");
        assert_eq!((status, body), lacking.reply(&post));
    }
}

#[test]
fn a_denied_server_gets_the_same_response_as_an_unknown_one() {
    let denying = Fixture { allowed: restricted().allowed, ..Fixture::single("new") };
    let mut lacking = Fixture::single("new");
    lacking.servers.remove("new");
    for post in [Post::call("echo"), Post::initialize("2025-11-25", json!({}))] {
        assert_eq!(denying.error(&post), (404, -32600));
        assert_eq!(denying.reply(&post), lacking.reply(&post));
    }
}

#[test]
fn a_uri_cannot_leave_its_allowed_prefix() {
    let fixture = restricted();
    let read =
        |path: &str| Post::stateless("resources/read", json!({"uri": format!("old+file:///pub/{path}")}));
    let outside = [
        "..",
        "../etc/b",
        "a/..\\..",
        "%2e%2E/b",
        "..%2fb",
        "%252e%252e/b",
        ".\t./b",
        "%2\te./b",
        ".. ",
        "..;/b",
        "%2525252e",
    ];
    for path in outside {
        assert_eq!(fixture.error(&read(path)), (200, -32602), "{path}");
    }
    for path in ["unlisted", "a..b", "main...dev", "100%", "a%20b/.c"] {
        assert!(fixture.decide(&read(path)).is_ok(), "{path}");
    }
    assert_eq!(
        fixture.error(&fixture.in_session("resources/read", json!({"uri": "old+file:///etc/b"}))),
        (200, -32002)
    );
}

#[test]
fn a_completion_cannot_carry_a_second_unchecked_reference() {
    for extra in ["uri", "Name", "TYPE"] {
        let reference = json!({"type": "ref/prompt", "name": "old__greet", extra: "secret"});
        let post = Post::stateless("completion/complete", json!({"ref": reference}));
        assert_eq!(restricted().error(&post), (200, -32602), "{extra}");
    }
}

#[test]
fn a_session_does_not_keep_a_withdrawn_permission() {
    let call = Fixture::new().in_session("tools/call", json!({"name": "old__drop"}));

    assert!(Fixture::new().decide(&call).is_ok());
    assert_eq!(restricted().error(&call), (200, -32602));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_tool_can_be_called_exactly_if_it_is_listed(
        patterns in prop::collection::vec("(old|new|\\*)/(echo|drop|e\\*|d|lo\\*|\\*)", 0..4),
    ) {
        let patterns: Vec<_> = patterns.iter().map(|pattern| (Tool, pattern.as_str())).collect();
        let fixture = Fixture { allowed: allow_list(&patterns), ..Fixture::new() };
        let all = listed(&Fixture::new(), ListKind::Tools);

        let callable: Vec<_> = all.into_iter().filter(|tool| fixture.decide(&Post::call(tool)).is_ok()).collect();

        prop_assert_eq!(callable, listed(&fixture, ListKind::Tools));
    }
}

fn restricted() -> Fixture {
    let allowed = allow_list(&[(Tool, "old/ec*"), (Prompt, "old/greet"), (Resource, "old/file:///pub/*")]);
    Fixture { allowed, ..Fixture::new() }
}
