//! The facts about callers that servers get.

use wire::catalog::policy::mcp::{McpForwarding, McpTokenUse};

use super::*;

#[tokio::test]
async fn only_a_server_that_asks_learns_the_caller_and_its_refusal_of_one_harms_no_other() {
    let gateway = TestGateway::start(|_catalog| {}).await;
    let client = &gateway.client;
    let headers = [("x-grant".to_owned(), "x-wiki-token".to_owned())].into();
    let forward = McpForwarding { identity: true, headers, ..McpForwarding::default() };
    gateway.reconfigure(|catalog| settings(catalog, "old").forward = Some(forward)).await;
    catalogs::refresh(&gateway, "old").await;
    gateway.old.state.lock().required_header = Some("x-grant");
    catalogs::refresh(&gateway, "old").await;
    assert!(error(&client.call("old__echo").await).contains("401"));
    assert!(client.tools().await.iter().all(|tool| tool.starts_with("new__")));

    for tool in ["old__echo", "new__echo"] {
        let mut request = client.tool_call(tool, "hi");
        for (name, value) in
            [("x-wiki-token", "t"), ("x-portolan-user", "ann"), ("x-portolan-tenant", "other")]
        {
            request.headers_mut().insert(name, value.parse().unwrap());
        }
        assert_eq!(text(&last_message(&client.send(request).await.text())), "hi");
    }

    let names =
        ["x-grant", "x-portolan-tenant", "x-portolan-unverified-user", "x-portolan-user", "authorization"];
    for (server, expected) in [(&gateway.old, ["t", "acme", "ann", "", ""]), (&gateway.new, [""; 5])] {
        let (sent, _message) = server.received("tools/call").remove(0);
        assert_eq!(names.map(|name| sent.get(name).map_or("", |value| value.to_str().unwrap())), expected);
    }
}

#[tokio::test]
async fn an_api_key_is_neither_forwarded_nor_replaced_by_the_gateways_credential() {
    let gateway = TestGateway::start(|_catalog| {}).await;
    for usage in [McpTokenUse::Unchanged, McpTokenUse::Exchange] {
        let forward = McpForwarding { token: Some(usage), ..McpForwarding::default() };
        gateway.reconfigure(|catalog| settings(catalog, "new").forward = Some(forward)).await;

        let refused = gateway.client.call("new__echo").await;
        assert!(error(&refused).contains("send a JWT"), "{refused}");
    }
    assert_eq!(gateway.new.calls(), 0);
}
