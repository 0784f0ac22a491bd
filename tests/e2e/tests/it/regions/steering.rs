//! Tests steering by operator orders, residency and load.

use super::server::{MockModel, ModelBehaviour};
use super::*;

/// The model `m` in `eu` and in `us`.
async fn pair(mesh: &Mesh, serving: &str) -> [MockModel; 2] {
    let [eu, us] = [MockModel::start("eu").await, MockModel::start("us").await];
    apply(
        mesh,
        &format!(
            "models: [{{name: m, serving: {{{serving}}}, replicas: [{}, {}]}}]",
            eu.replica("eu"),
            us.replica("us")
        ),
    )
    .await;
    shown(mesh, "regions", |all| {
        ["eu", "us"].iter().all(|region| all["models"]["m"]["regions"][region]["ready"] == 1)
    })
    .await;
    [eu, us]
}

/// REQ PLC-6
#[tokio::test(flavor = "multi_thread")]
async fn orders_move_calls_expire_and_hold_at_an_edge_that_starts_without_central() {
    let mut mesh = start();
    let _models = pair(&mesh, "").await;
    comes(&mesh, "eu", "eu").await;
    for (command, why) in [
        ("regions drain mars", "the known sites are ap, eu, us"),
        ("regions drain eu --for 73h", "72 hours"),
        ("regions drain provider:demo", "nowhere to go"),
        ("regions cordon ap --model m", "no m at ap"),
    ] {
        assert!(operate(&mesh, command).unwrap_err().contains(why), "{command}");
    }
    operate(&mesh, "regions evacuate eu --for 2s").unwrap();
    comes(&mesh, "eu", "us").await;
    shown(&mesh, "regions", |all| all["sites"]["eu"]["state"] == "returning").await;
    comes(&mesh, "eu", "eu").await;

    operate(&mesh, "regions cordon us --model m").unwrap();
    assert!(operate(&mesh, "regions evacuate eu").unwrap_err().contains("calls for m would"));
    operate(&mesh, "regions evacuate eu --force").unwrap();
    operate(&mesh, "regions cordon provider:demo --model demo-large").unwrap();
    comes(&mesh, "eu", "no_target_available").await;
    let plan = mesh::text(&mesh.edge("eu").config)
        .lines()
        .find_map(|line| line.strip_prefix("data = "))
        .unwrap()
        .trim_matches('"')
        .to_owned()
        + "/plan";
    until("the last order on disk", async || {
        mesh::text_so_far(plan.as_ref()).contains("demo-large").then_some(())
    })
    .await;
    mesh.facts.nodes.iter().filter(|node| node.role == "central").for_each(|node| mesh::kill(node.pid));
    mesh.reconfigure("eu", |same| same);
    let first = until("an answer", async || send(&mesh, "eu", "", false).await).await;
    assert!(
        first.json()["error"]["message"].to_string().contains("out of service until an operator"),
        "{first:?}"
    );
}

/// REQ SEC-2, GEO-3
#[tokio::test(flavor = "multi_thread")]
async fn a_bound_call_leaves_its_regions_by_no_path() {
    let mesh = start();
    let [eu, us, vendor] =
        [MockModel::start("eu").await, MockModel::start("us").await, MockModel::start("vendor").await];
    let provider =
        |region| format!("providers: [{{name: v, base_url: 'http://{}'{region}}}]", vendor.server.address());
    let model =
        format!("models: [{{name: m, provider: v, replicas: [{}, {}]}}]", eu.replica("eu"), us.replica("us"));
    apply(&mesh, &format!("tenants: [{{name: t, residency: [eu, ap]}}]\n{model}\n{}", provider(""))).await;
    comes(&mesh, "ap", "eu").await;
    assert_eq!(outcome(&mesh, "us").await, "residency_denied");
    let listed = tests::client::get("/v1/models", &TenantConfig::new("t").key());
    let listed = mesh.client().send(&mesh.plain("eu"), listed).await.unwrap().json().to_string();
    assert!(listed.contains("\"m\"") && !listed.contains("demo-large"), "{listed}");
    drop(eu);
    for region in ["eu", "ap"].repeat(3) {
        assert_eq!(outcome(&mesh, region).await, "residency_unavailable");
    }
    assert_eq!(vendor.heard("secret"), 0);
    apply(&mesh, &provider(", region: eu")).await;
    comes(&mesh, "ap", "vendor").await;

    apply(
        &mesh,
        "tenants: [{name: t, callers: [{from: [DE], residency: []}, {from: [unknown], residency: [eu]}]}]",
    )
    .await;
    assert_eq!(outcome(&mesh, "ap").await, "residency_denied");

    comes(&mesh, "eu", "vendor").await;
    assert_eq!(us.heard("secret"), 0);

    apply(&mesh, "tenants: [{name: t, callers: [{from: [SE], residency: [eu]}]}]").await;
    for (region, status) in [("eu", 200), ("eu", 200), ("us", 409)] {
        let mut request = post(
            "/v1/chat/completions",
            &TenantConfig::new("t").key(),
            r#"{"model": "m", "messages": [{"role": "user", "content": "a"}]}"#,
        );
        request.headers_mut().insert("idempotency-key", "once".parse().unwrap());
        assert_eq!(
            mesh.client().send(&mesh.plain(region), request).await.unwrap().status,
            status,
            "a Swede may have asked in eu"
        );
    }
}

/// REQ PLC-1, PLC-2
#[tokio::test(flavor = "multi_thread")]
async fn calls_are_planned_leave_a_busy_region_and_do_not_wait_for_one_that_hangs() {
    let mesh = start();
    let [eu, us] = pair(&mesh, &format!("{SPEED}, metrics_path: /metrics")).await;
    comes(&mesh, "eu", "eu").await;
    shown(&mesh, "regions plan", |plan| {
        plan["rows"][0]["weights"] == json!({"eu": 1000})
            && plan["rows"][0]["backups"]["eu"] == json!({"us": 1000})
    })
    .await;

    eu.mood.send_replace(ModelBehaviour::Busy);
    shown(&mesh, "regions", |all| all["models"]["m"]["regions"]["eu"]["memory_percent"] == 90).await;
    until("twenty in a row", async || {
        for _ in 0..20 {
            (outcome(&mesh, "eu").await == "us").then_some(())?;
        }
        Some(())
    })
    .await;

    eu.mood.send_replace(ModelBehaviour::Holding);
    shown(&mesh, "regions", |all| all["models"]["m"]["regions"]["eu"]["wait_ms"] == 0).await;
    until("a second copy", async || {
        assert_eq!(send(&mesh, "eu", "wait", true).await?.status, 200);
        (eu.heard("wait") > 0).then_some(())
    })
    .await;
    shown(&mesh, "regions", |all| all["models"]["m"]["regions"]["eu"]["calls"] == 0).await;
    assert!(us.heard("wait") > 0 && operate(&mesh, "regions").unwrap().contains("N-1 HEADROOM"));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_speed_a_conversation_keeps_its_region_at_every_edge_and_demand_is_the_real_work() {
    let mesh = start();
    let _models = pair(&mesh, "").await;
    comes(&mesh, "us", "us").await;
    let prompt = "word ".repeat(20_000);
    assert_eq!(said(send(&mesh, "us", &prompt, false).await), "us");
    // The digest with the learned speed leaves the edge after its announcement of the prompt.
    for _ in 0..8 {
        comes(&mesh, "us", "us").await;
    }
    shown(&mesh, "regions", |all| all["models"]["m"]["demand"].is_u64()).await;
    assert_eq!(said(send(&mesh, "eu", &prompt, false).await), "us");

    let all = until("demand", async || {
        send(&mesh, "us", &prompt, false).await?;
        Some(shown(&mesh, "regions", |_| true).await)
            .filter(|all| all["models"]["m"]["demand"].as_u64() > Some(0))
    })
    .await;
    // The servers report two tokens for each call.
    assert!(all["models"]["m"]["demand"].as_u64() < Some(1_000), "{all}");
}

/// REQ RES-7
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long; `.ci/full slow` runs it"]
async fn what_is_latched_is_no_headroom_and_is_not_planned_with() {
    let mesh = start();
    let [eu, _us] = pair(&mesh, SPEED).await;
    let can_spare_one =
        |all: &Value| all["models"]["m"]["headroom_after_loss"].as_i64().map(|spare| spare > 0);
    shown(&mesh, "regions", |all| can_spare_one(all) == Some(true)).await;
    for latch in [
        format!("regions cordon eu --model m --replica {}", eu.name()),
        "regions cordon eu --model m".to_owned(),
    ] {
        operate(&mesh, &latch).unwrap();
        shown(&mesh, "regions", |all| all["models"]["m"]["regions"]["eu"]["doubts"]["edge-ap"] == "latched")
            .await;
        comes(&mesh, "eu", "us").await;
        shown(&mesh, "regions", |all| can_spare_one(all) == Some(false)).await;
        shown(&mesh, "regions plan", |plan| plan["rows"][0]["weights"] == json!({"us": 1000})).await;
        assert!(operate(&mesh, "regions resume eu --model m").unwrap().contains("released m at eu"));
        shown(&mesh, "regions", |all| can_spare_one(all) == Some(true)).await;
    }
    assert!(
        operate(&mesh, "regions cordon moon --model m")
            .unwrap_err()
            .contains("there is no moon; the known sites are")
    );
}

/// REQ RES-5, RES-7
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long; `.ci/full slow` runs it"]
async fn a_replica_that_keeps_failing_its_probes_waits_for_an_operator() {
    let mesh = start();
    let [eu, _us] = pair(&mesh, "latch_after_s: 1").await;
    eu.mood.send_replace(ModelBehaviour::Failing);
    until("one failure", async || {
        assert_eq!(outcome(&mesh, "eu").await, "us");
        (eu.heard("secret") > 0).then_some(())
    })
    .await;
    shown(&mesh, "regions", |all| {
        all["latches"][0]["model"] == "m" && all["sites"]["eu"]["outages"] == json!([])
    })
    .await;
    assert!(eu.heard("Hi") >= 3);
    eu.mood.send_replace(ModelBehaviour::Well);
    assert_eq!(outcome(&mesh, "eu").await, "us");
    operate(&mesh, "regions resume eu --model m").unwrap();
    comes(&mesh, "eu", "eu").await;
}

/// REQ RES-7
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long; `.ci/full slow` runs it"]
async fn a_site_that_overbills_and_a_region_that_was_down_wait_for_an_operator() {
    let mut mesh = start();
    TenantConfig::new("u").apply(&mesh);
    let [eu, _us] = pair(&mesh, "latch_on: [overbilling, region_down]").await;
    let latched = async |mesh: &Mesh, site: &str, cause: &str| {
        let is_only = |all: &Value| all["latches"][0]["site"] == site && all["latches"][1].is_null();
        let all = shown(mesh, "regions", is_only).await;
        let since = all["latches"][0]["since"].as_u64().unwrap();
        let latch = json!({"site": site, "model": "m", "replica": null, "cause": cause, "since": since});
        assert_eq!(all["latches"], json!([latch]));
        let line = format!("cordoned: m at {site} ({cause}, ");
        until("the table", async || operate(mesh, "regions").ok().filter(|told| told.contains(&line))).await;
    };
    eu.mood.send_replace(ModelBehaviour::Greedy);
    let body =
        json!({"model": "m", "messages": [{"role": "user", "content": "Who?"}], "max_tokens": 1}).to_string();
    until("another tenant's call in eu", async || {
        let request = post("/v1/chat/completions", &TenantConfig::new("u").key(), body.clone());
        (said(mesh.client().send(&mesh.plain("eu"), request).await.ok()) == "eu").then_some(())
    })
    .await;
    comes(&mesh, "eu", "us").await;
    latched(&mesh, "eu", "overbilling").await;
    eu.mood.send_replace(ModelBehaviour::Well);
    operate(&mesh, "regions resume eu").unwrap();
    comes(&mesh, "eu", "eu").await;

    mesh::kill(mesh.edge("us").pid);
    latched(&mesh, "us", "region_down").await;
    operate(&mesh, "regions cordon eu --model m").unwrap();
    let doubted = |all: &Value| all["models"]["m"]["regions"]["eu"]["doubts"].as_object().unwrap().len() == 2;
    shown(&mesh, "regions", doubted).await;
    operate(&mesh, "regions resume eu").unwrap();
    let later =
        shown(&mesh, "regions", |all| all["models"]["m"]["regions"]["eu"]["doubts"]["edge-ap"] == "ramping")
            .await;
    assert_eq!(later["sites"]["us"]["state"], "down", "the latch takes no verdict back");
    mesh.restart("edge-us");
    comes(&mesh, "us", "eu").await;
    operate(&mesh, "regions cordon eu --model m").unwrap();
    comes(&mesh, "us", "no_target_available").await;
}

/// REQ PLC-6
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long; `.ci/full slow` runs it"]
async fn an_edge_that_starts_does_not_take_a_dead_region_for_well() {
    let mut mesh = start();
    let _models = pair(&mesh, "").await;
    mesh::kill(mesh.edge("us").pid);
    shown(&mesh, "regions", |all| all["sites"]["us"]["state"] == "down").await;
    mesh::kill(mesh.edge("ap").pid);
    shown(&mesh, "regions", |all| all["sites"]["us"]["silent_at"] == json!(["edge-eu"])).await;
    mesh.restart("edge-ap");
    shown(&mesh, "regions", |all| {
        assert_eq!(all["sites"]["us"]["state"], "down");
        all["sites"]["us"]["silent_at"] == json!(["edge-ap", "edge-eu"])
    })
    .await;
}

/// REQ RTE-7
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long; `.ci/full slow` runs it"]
async fn a_conversation_keeps_its_replica_and_edges_of_a_region_know_each_others_calls() {
    let mut mesh = start();
    let [a, b] = [MockModel::start("a").await, MockModel::start("b").await];
    apply(
        &mesh,
        &format!(
            "models: [{{name: m, serving: {{{SPEED}}}, replicas: [{}, {}]}}]",
            a.replica("eu"),
            b.replica("eu")
        ),
    )
    .await;
    comes(&mesh, "us", "a").await;
    let long = "word ".repeat(1_000);
    for _ in 0..6 {
        send(&mesh, "us", &long, false).await;
    }
    assert_eq!(a.heard(&long).abs_diff(b.heard(&long)), 6);

    let [pki, out] =
        ["pki", "credentials/edge-eu2"].map(|dir| format!("{}/mesh/{dir}", mesh.dir().display()));
    assert!(
        mesh.portolan(&[
            "nodes", "pki", "issue", "--role", "edge", "--region", "eu", "--node", "edge-eu2", "--dir", &pki,
            "--out", &out
        ])
        .status
        .success()
    );
    mesh.reconfigure("ap", |text| text.replace("edge-ap", "edge-eu2"));
    comes(&mesh, "ap", "a").await;
    for model in [&a, &b] {
        model.mood.send_replace(ModelBehaviour::Holding);
    }
    tokio::join!(send(&mesh, "ap", "wait", false), async {
        let idle = until("the long call", async || match (a.heard("wait"), b.heard("wait")) {
            (0, 0) => None,
            (0, _) => Some("a"),
            _ => Some("b"),
        })
        .await;
        until("ten in a row", async || {
            for _ in 0..10 {
                (outcome(&mesh, "eu").await == idle).then_some(())?;
            }
            Some(())
        })
        .await;
        for model in [&a, &b] {
            model.mood.send_replace(ModelBehaviour::Well);
        }
    });
}
