//! Guardrails on the messages of clients and of servers.

use http::Method;

use super::sessions::{answer_question, next_message, without_body};
use super::*;
use crate::server::{Behaviour, MockServer};

#[tokio::test]
async fn arguments_and_answers_are_masked_or_blocked_before_a_server_sees_them() {
    let gateway = guarded("request").await;
    let client = gateway.client.in_new_session().await;

    assert_eq!(text(&client.call("new__echo").await), "[W]");
    assert_eq!(text(&answer_question(&client, "hi").await), "[W]");
    let blocked = client.send(client.tool_call("new__echo", "forbidden")).await.json();
    assert_eq!((&blocked["error"]["data"]["code"], gateway.new.calls()), (&json!("guardrail_blocked"), 1));
}

#[tokio::test]
async fn results_and_events_are_masked_and_a_blocked_result_is_charged() {
    let gateway = guarded("response").await;
    let client = gateway.client.in_new_session().await;

    for tool in ["new__echo", "old__echo"] {
        assert_eq!(text(&client.call(tool).await), "[W]");
        let blocked = client.send(client.tool_call(tool, "forbidden")).await;
        assert_eq!(last_message(&blocked.text())["error"]["data"]["code"], "guardrail_blocked");
        assert_eq!(blocked.headers["x-portolan-cost"], "0.0000001");
    }
    let mut events =
        client.http.open(Transport::Plain1, without_body(&client, Method::GET)).await.into_body();
    assert_eq!(next_message(&mut events).await["params"]["data"], "[W]");
}

#[tokio::test]
async fn a_reversibly_masked_value_reaches_only_a_private_server() {
    let gateway = TestGateway::start(|catalog| {
        let yaml = "guardrails: [{name: g, reversible: true, stages: [request], rules: [{name: a, detect: email, action: mask}]}]";
        catalog.guardrails = stage::catalog(yaml).guardrails;
        Arc::make_mut(&mut catalog.tenants.get_mut("acme").unwrap().policy).caller.guardrails = vec!["g".parse().unwrap()];
        // No edge is in this region, so nothing calls the host.
        let replicas = &mut catalog.models.get_mut("old").unwrap().replicas;
        let name = "outside".parse().unwrap();
        let region = "nowhere".parse().unwrap();
        replicas.push(Replica { name, region, url: "http://tools.invalid".to_owned(), ..replicas[0].clone() });
    })
    .await;
    let client = gateway.client.in_new_session().await;

    client.send(client.tool_call("new__echo", "ann@example.com")).await;
    assert!(gateway.new.received("tools/call")[0].1.to_string().contains("ann@example.com"));
    let refused = client.send(client.tool_call("old__echo", "ann@example.com")).await.json();
    assert_eq!((&refused["error"]["data"]["code"], gateway.old.calls()), (&json!("guardrail_blocked"), 0));
    assert_eq!(text(&client.call("old__echo").await), "hi");
}

#[tokio::test]
async fn a_tool_call_keeps_the_tags_that_an_external_guard_has_passed() {
    let guard =
        MockServer::start(&runtime::Host::real(), Behaviour::Fail(200, r#"{"action": "NONE"}"#)).await;
    let gateway = TestGateway::start(|catalog| {
        let external = format!("{{api: litellm, url: '{}', timeout_ms: 30000}}", guard.url);
        let yaml = format!("guardrails: [{{name: g, stages: [request], external: {external}}}]");
        catalog.guardrails = stage::catalog(&yaml).guardrails;
        let tenant = catalog.tenants.get_mut("acme").unwrap();
        Arc::make_mut(&mut tenant.policy).caller.guardrails = vec!["g".parse().unwrap()];
    })
    .await;
    let call = stage::with(gateway.client.tool_call("new__echo", "hi"), "x-portolan-tags", "team:ads");
    let response = gateway.client.send(call).await;
    let id = response.headers["x-request-id"].to_str().unwrap();
    let record =
        until(async || gateway.world.records(1).await.into_iter().find(|one| one["request"] == id)).await;
    assert_eq!((&record["tags"], gateway.new.calls()), (&json!(["team:ads"]), 1));
}

async fn guarded(stage: &str) -> TestGateway {
    let rules = "[{name: a, words: [hi], action: mask, replacement: '[W]'}, {name: b, words: [forbidden], action: block}]";
    TestGateway::start(|catalog| {
        catalog.guardrails =
            stage::catalog(&format!("guardrails: [{{name: g, stages: [{stage}], rules: {rules}}}]"))
                .guardrails;
        Arc::make_mut(&mut catalog.tenants.get_mut("acme").unwrap().policy).caller.guardrails =
            vec!["g".parse().unwrap()];
    })
    .await
}
