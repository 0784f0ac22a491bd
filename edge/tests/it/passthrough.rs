//! Passthrough routes, as their client and their provider see them. `policies` has them in its tables.

use std::sync::Arc;

use http::Method;
use test_kit::TestResponse;

use crate::stage::{EVENTS, JSON, TwoEdgeSetup, with};

const ROUTE: &str = "tenants: [acme], passthrough: {key: b, paths: [\
    {methods: [POST], path: /v1/videos, price: 0.5}, {methods: [GET], path: '/v1/videos/**', price: 0}]}";
const VIDEOS: &str = "/passthrough/m/v1/videos";

#[tokio::test]
async fn a_listed_request_passes_unchanged_with_one_key_and_pays_the_price_of_its_path() {
    let stage = TwoEdgeSetup::at_provider("openai", ROUTE, 700_000_000).await;
    let create = with(stage.post(VIDEOS, &b"\xff raw"[..]), "content-type", "video/mp4");
    let (told, sent) = stage.exchange(create, JSON, r#"{"id": "v1"}"#).await;
    assert_eq!(told.text(), r#"{"id": "v1"}"#);
    assert_eq!((sent.uri().path(), &sent.body()[..]), ("/v1/videos", &b"\xff raw"[..]));
    assert_eq!(
        [&sent.headers()["content-type"], &sent.headers()["authorization"]],
        ["video/mp4", "Bearer secret-of-b"]
    );
    let receipt = stage.receipt(1).await;
    assert_eq!((receipt.cost.0, receipt.routing.tool.as_deref()), (500_000_000, Some("POST /v1/videos")));

    for (kind, body) in [("video/mp4", "x".repeat(300_000)), (EVENTS, "data: {}\n\ndata: half".to_owned())] {
        let download = stage.here.caller().get(&format!("{VIDEOS}/v1/content?variant=a&key=sk-test"));
        let (told, sent) = stage.exchange(download, kind, body.clone()).await;
        assert_eq!((told.text(), sent.uri().query()), (body, Some("variant=a")));
        assert_eq!(sent.headers()["authorization"], "Bearer secret-of-b");
    }
    assert_eq!(stage.receipt(3).await.cost.0, 0);
    assert_eq!(send(&stage, Method::POST, VIDEOS, "{}").await.status, 402);
}

#[tokio::test]
async fn ranges_and_conditions_pass_and_the_providers_addresses_lead_to_the_route() {
    let stage = TwoEdgeSetup::at_provider("openai", ROUTE, 700_000_000).await;
    let request = with(stage.here.caller().get(&format!("{VIDEOS}/v1")), "range", "bytes=0-1");
    let serving = async {
        let asked = stage.next_request().await;
        let own = format!("http://{}/v1/videos/v2", asked.request.headers()["host"].to_str().unwrap());
        let (sent, body) = asked.head(206, &[("etag", "\"1\""), ("operation-location", own.as_str())]);
        body.write("ab");
        sent
    };
    let (told, sent) = tokio::join!(stage.send(with(request, "x-forwarded-proto", "https")), serving);
    assert_eq!([&sent.headers()["range"], &told.headers["etag"]], ["bytes=0-1", "\"1\""]);
    let address = told.headers["operation-location"].to_str().unwrap();
    assert!(address.starts_with("https://") && address.ends_with(&format!("{VIDEOS}/v2")), "{address}");
}

#[tokio::test]
async fn an_error_costs_nothing_and_nothing_unlisted_or_repeated_reaches_the_provider() {
    let stage = TwoEdgeSetup::at_provider("openai", ROUTE, u64::MAX / 4).await;
    for (status, expected) in [(404, 404), (500, 502)] {
        let refuse = async {
            stage.next_request().await.head(status, &[]).1.write("not for secret-of-b");
        };
        let (told, ()) = tokio::join!(stage.send(stage.post(VIDEOS, "{}")), refuse);
        assert!(
            told.status == expected && !told.text().contains("secret-of-b"),
            "{} {}",
            told.status,
            told.text()
        );
    }
    assert_eq!([stage.receipt(1).await.cost.0, stage.receipt(2).await.cost.0], [0; 2]);
    for (method, rest) in [(Method::GET, ""), (Method::DELETE, "/v1"), (Method::GET, "/%2e%2e/files")] {
        assert_eq!(send(&stage, method, &format!("{VIDEOS}{rest}"), "").await.status, 403, "{rest}");
    }
    assert_eq!(stage.send(stage.here.caller().with_key("sk-other").post(VIDEOS, "{}")).await.status, 404);
    assert_eq!(send(&stage, Method::GET, "/v1/models/m", "").await.status, 404);
    assert!(stage.has_no_request().await);
}

#[test]
fn a_route_belongs_to_one_tenant_unless_it_is_shared() {
    let mut catalog = crate::stage::catalog(&format!(
        "models: [{{name: m, replicas: [{{name: a, region: here, url: 'http://127.0.0.1:1'}}], {}}}]",
        ROUTE.replace("key: b,", "")
    ));
    for (tenants, is_shared, problems) in [("", false, 1), ("acme other", false, 1), ("", true, 0)] {
        let policy = Arc::make_mut(&mut catalog.models.get_mut("m").unwrap().policy);
        policy.audience.0 = tenants.split_whitespace().map(|name| name.parse().unwrap()).collect();
        Arc::make_mut(policy.passthrough.as_mut().unwrap()).is_shared = is_shared;
        assert_eq!(central_core::catalog::check(&catalog).len(), problems, "{tenants:?}");
    }
}

async fn send(stage: &TwoEdgeSetup, method: Method, path: &str, body: &'static str) -> TestResponse {
    let mut request = stage.post(path, body);
    *request.method_mut() = method;
    stage.send(request).await
}
