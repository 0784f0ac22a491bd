//! The configuration of a gateway as an exported file, and the content that a renamed region keeps.

use super::*;

#[test]
fn a_gateway_starts_from_its_export_and_reports_drift_until_that_change_is_undone() {
    let site = Site::new();
    site.write("config.yaml", "tenants: [{name: a, owner: api}, {name: b, owner: api}]");
    let _gateway = site.serve("");
    let json = |line: &str| site.json(&format!("{line} --json --mesh data"));
    let drift = || site.run("config plan -f config.yaml --exit-code --mesh data").status.code();
    site.write("config.yaml", &json("config export").to_string());
    assert_eq!(drift(), Some(0));
    let wrong = json("tenants edit a --requests-per-min 1");
    json("tenants create later --budget 5");
    assert_eq!(drift(), Some(6));
    let undo = format!("config rollback --change {}", wrong["epoch"]);
    assert!(stderr(&site.run(&format!("{undo} --mesh data"))).contains("`limits` of tenant a"));
    let undo = format!("{undo} --restore-access");
    assert_eq!([&json(&undo)["changed"], &json(&undo)["changed"]], [true, false]);
    assert_eq!(drift(), Some(0));
    json("config rollback --object tenant/a");
    assert_eq!(drift(), Some(6));
    assert!(
        stderr(&site.run("config rollback --object tenant/b --mesh data")).contains("no earlier version")
    );
    json("config rollback 1 --restore-access");
    assert_eq!((drift(), site.key_names()), (Some(0), vec!["later".to_owned()]));

    site.write("config.yaml", "tenants: [{name: a, owner: files}, {name: b, owner: files}]");
    json("reload");
    site.write("config.yaml", "tenants: [{name: a}]");
    assert!(json("reload")["text"].as_str().unwrap().contains("- tenant b"));
}

#[test]
fn a_tenant_without_a_key_gets_a_budget_although_a_file_has_one_of_its_name() {
    let site = Site::new();
    site.write(
        "config.yaml",
        "tenants: [{name: a}]\nbudgets: [{name: b, tenant: a, unit: usd, window: day, limit: 1}]",
    );
    let _gateway = site.serve("");
    let done = site.json("tenants create b --budget 5 --no-key --json --mesh data");
    assert!(done["text"].as_str().unwrap().contains("+ budget b-2"), "{done}");
}

#[test]
fn a_conversation_with_a_residency_continues_in_the_renamed_region() {
    let site = Site::new();
    let config = json!({
        "tenants": [{"name": "t", "residency": ["local"]}],
        "keys": [{"name": "k", "tenant": "t", "secret": KEY}],
        "models": [{"name": "m", "replicas": [{"url": site.provider}]}],
    });
    site.write("config.yaml", &config.to_string());
    let respond = |gateway: &Running, previous: &Value| {
        let request = json!({"model": "m", "input": "hi", "previous_response_id": previous});
        let headers = "content-type: application/json\r\n";
        let response = exchange(&gateway.url, "POST /v1/responses", KEY, headers, &request.to_string());
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        Value::from(response.split('"').find(|word| word.starts_with("resp_")).unwrap())
    };
    let gateway = site.serve("");
    let first = respond(&gateway, &Value::Null);
    let records = || fs::read_dir(site.path("data/edge/responses")).into_iter().flatten().flatten();
    until(|| records().any(|file| file.metadata().unwrap().len() > 0));
    drop(gateway);
    respond(&site.serve("--region eu"), &first);
}
