//! A tenant's paid response stays replayable, whatever other tenants send with idempotency keys.

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use runtime::Host;
use serde_json::json;
use test_kit::{TestResponse, fixtures};
use wire::catalog::{Catalog, CatalogObject, Change};
use wire::idempotency::IdempotencyFallback;

use super::caller::{TestClient, Transport};
use super::server::{Behaviour, COMPLETION, LAST, MockServer, word};
use super::world::TestEdge;

/// The API keys of the other tenants.
const NEIGHBOURS: [&str; 4] = ["sk-first", "sk-second", "sk-third", "sk-fourth"];
const MB: usize = 1_000_000;
const EVENT_TEXT_BYTES: usize = 50_000;

#[tokio::test]
async fn other_tenants_responses_do_not_evict_a_replay() {
    let large = COMPLETION.replace("hello", &"x".repeat(3 * MB)).leak();
    let (server, world) = start(Behaviour::Fail(200, large)).await;
    let own = world.caller();
    let paid = complete(&own, keyed(&own, 0, false)).await;

    for (number, key) in NEIGHBOURS.into_iter().cycle().take(50).enumerate() {
        let neighbour = own.with_key(key);
        complete(&neighbour, keyed(&neighbour, number, false)).await;
    }

    assert!(complete(&own, keyed(&own, 0, false)).await.body == paid.body);
    assert_eq!(server.requests().len(), 51);
    let neighbour = own.with_key(NEIGHBOURS[0]);
    let evicted = neighbour.over(Transport::Plain1, keyed(&neighbour, 0, false)).await;
    assert_eq!(evicted.error(), (409, "idempotency_key_used".to_owned()), "the memory stays bounded");
}

#[tokio::test]
async fn other_tenants_open_streams_do_not_prevent_a_replay() {
    let (server, world) = start(Behaviour::Paused(events(2 * MB), Vec::new())).await;
    let own = world.caller();
    let mut open = Vec::new();
    for (number, key) in NEIGHBOURS.into_iter().cycle().take(36).enumerate() {
        let neighbour = own.with_key(key);
        let mut response = neighbour.open(Transport::Plain1, keyed(&neighbour, number, true)).await;
        read(&mut response, 2 * MB).await;
        open.push(response);
    }

    let whole = [events(3 * MB).concat(), LAST.concat()].concat().leak();
    server.does(Behaviour::Events(vec![&*whole].leak()));
    let paid = complete(&own, keyed(&own, 0, true)).await;

    assert!(complete(&own, keyed(&own, 0, true)).await.body == paid.body);
    // The burst is also probed.
    assert_eq!(server.requests().iter().filter(|request| request["stream"] == true).count(), 37);
}

/// An edge without central, whose tenants all let it decide their keys.
async fn start(behaviour: Behaviour) -> (MockServer, TestEdge) {
    let server = MockServer::start(&Host::real(), behaviour).await;
    let world = TestEdge::start(&server.url, |_config, catalog| {
        catalog.tenants.get_mut("acme").unwrap().idempotency_fallback = IdempotencyFallback::Local;
        for secret in NEIGHBOURS {
            add_tenant(catalog, secret);
        }
    })
    .await;
    (server, world)
}

/// Adds a copy of the first tenant, named like its API key.
fn add_tenant(catalog: &mut Catalog, secret: &str) {
    let mut tenant = catalog.tenants.get("acme").unwrap().clone();
    let mut app = catalog.apps.values().next().unwrap().clone();
    let mut key = catalog.keys.get("k1").unwrap().clone();
    tenant.name = secret.parse().unwrap();
    app.tenant = tenant.name.clone();
    key.tenant = tenant.name.clone();
    key.name = secret.parse().unwrap();
    key.hash = fixtures::hash(secret);
    for object in [CatalogObject::Tenant(tenant), CatalogObject::App(app), CatalogObject::Key(key)] {
        catalog.apply(Change::Put(object));
    }
}

fn keyed(caller: &TestClient, key: usize, stream: bool) -> Request<Full<Bytes>> {
    let body = json!({"model": "tiny", "stream": stream, "messages": [{"role": "user", "content": "hi"}]});
    let mut request = caller.post("/v1/chat/completions", body.to_string());
    request.headers_mut().insert("idempotency-key", key.into());
    request
}

async fn complete(caller: &TestClient, request: Request<Full<Bytes>>) -> TestResponse {
    let response = caller.over(Transport::Plain1, request).await;
    assert_eq!(response.status, 200, "{}", response.text());
    response
}

/// Events with this many bytes of text.
fn events(bytes: usize) -> Vec<String> {
    vec![word(&"word ".repeat(EVENT_TEXT_BYTES / 5)); bytes / EVENT_TEXT_BYTES]
}

/// Reads at least this many bytes of a body.
async fn read(response: &mut Response<Incoming>, mut bytes: usize) {
    while bytes > 0 {
        let frame = response.body_mut().frame().await.unwrap().unwrap();
        bytes = bytes.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
    }
}
