//! Tags and labels, from the request to its receipt. Rules see the tags of a body, and upstreams do not.

use std::sync::Arc;

use super::*;

#[tokio::test]
async fn tags_of_every_api_reach_rules_and_receipts_but_no_upstream() {
    let budget = Budget {
        limit: Amount(1_000_000),
        window: Window::Total,
        ..fixtures::budget("all", Unit::OutputTokens)
    };
    let rules = r#"rules: [{name: tagged, when: '"job:7" in request.body.metadata.tags', targets: [good]}]"#;
    let setup = Setup::start(rules, |catalog| {
        catalog.budgets.insert(budget.name.clone(), budget.clone());
        let mut tenant = catalog.tenants.values().next().unwrap().clone();
        Arc::make_mut(&mut tenant.policy).caller.labels.insert("team".to_owned(), "ads".to_owned());
        catalog.tenants.insert(tenant.name.clone(), tenant);
    })
    .await;
    let _central = setup.world.fund(&budget);
    for (path, body) in REQUESTS.into_iter().chain([("/v1/embeddings", r#"{"model":"good","input":"hi"}"#)]) {
        let body =
            body.replacen('{', r#"{"metadata":{"tags":["job:7","a"]},"litellm_metadata":{"tags":["é"]},"#, 1);
        let response =
            setup.post(path, &body, &[("x-portolan-tags", "b, a"), ("x-litellm-tags", "c,")]).await;
        assert_eq!(response.status, 200, "{path}: {}", response.text());
        assert_eq!(setup.last()["model"], "good", "{path}");
        assert!(!setup.last().to_string().contains("metadata"), "{path}: {}", setup.last());
    }
    for receipt in setup.world.receipts(5).await {
        assert_eq!(receipt.routing.attributes.tags.to_vec(), ["a", "b", "c", "job:7", "é"]);
        assert_eq!(receipt.routing.attributes.labels.as_str(), "team=ads");
    }
}

#[tokio::test]
async fn other_metadata_is_forwarded_and_bad_tags_are_named() {
    let setup = Setup::start("rules: []", |_| {}).await;
    let with_metadata =
        |metadata: Value| REQUESTS[0].1.replacen('{', &format!(r#"{{"metadata":{metadata},"#), 1);
    for (sent, forwarded) in [
        (json!({"tags": ["a"], "run": "1"}), json!({"run": "1"})),
        (json!({"tags": "a,b"}), json!({"tags": "a,b"})),
    ] {
        assert_eq!(setup.post(PATH, &with_metadata(sent), &[]).await.status, 200);
        assert_eq!(setup.last()["metadata"], forwarded);
    }
    for tags in [json!([1]), json!({"a": "b"}), json!(["a\nb"]), json!(["x".repeat(129)])] {
        let refused = setup.post(PATH, &with_metadata(json!({"tags": tags})), &[]).await;
        assert!(refused.status == 400 && refused.text().contains("`metadata.tags`"), "{}", refused.text());
    }
    let refused =
        setup.post(PATH, REQUESTS[0].1, &[("x-portolan-tags", "a,b,c,d,e,f,g,h,i,j,k,l,m,n,o,p,q")]).await;
    assert!(refused.status == 400 && refused.text().contains("at most 16 tags"), "{}", refused.text());
}
