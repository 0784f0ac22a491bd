//! Client certificates, IP allow-lists, trusted proxies, floods of bad credentials, and `GET /v1/key` (REQ SEC-1).

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Amount, Unit};
use edge::config::{AddressSource, CorsOrigins};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use runtime::Host;
use serde_json::{Value, json};
use test_kit::fixtures;
use wire::catalog::policy::{CallerPolicy, CertificateTrust, TenantPolicy, certificate_key};
use wire::catalog::{Budget, BudgetScope, Catalog};

use super::caller::{ALL, TestClient, Transport};
use super::server::{Behaviour, MockServer};
use super::stage::{until, with};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"tiny","max_tokens":10,"messages":[{"role":"user","content":"hi"}]}"#;
const NO_SERVER: &str = "http://127.0.0.1:1";

/// A CA of client certificates.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    der: Vec<u8>,
}

#[expect(clippy::disallowed_methods, reason = "the keys of clients are not drawn by a node")]
impl Authority {
    fn new() -> Self {
        Self::valid_until(4000)
    }

    fn valid_until(year: i32) -> Self {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let der = params.self_signed(&key).unwrap().der().to_vec();
        Self { issuer: Issuer::new(params, key), der }
    }

    fn issue(&self, name: &str, serial: u64, last_year: i32) -> (String, String) {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(serial.into());
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }
}

fn policy(catalog: &mut Catalog) -> &mut TenantPolicy {
    Arc::make_mut(&mut catalog.tenants.get_mut("acme").unwrap().policy)
}

/// Adds the key `billing`, which takes the certificates of that name from `authority`.
fn trust(catalog: &mut Catalog, authority: &Authority) {
    policy(catalog).certificates =
        Some(CertificateTrust { authorities: vec![authority.der.clone()], revoked: BTreeSet::new() });
    let mut key = catalog.keys.get("k1").unwrap().clone();
    (key.name, key.hash) = ("billing".parse().unwrap(), certificate_key(fixtures::hash("billing")));
    catalog.keys.insert(key.name.clone(), key);
}

fn allowing(range: &str) -> CallerPolicy {
    CallerPolicy { allowed_ips: vec![range.parse().unwrap()], ..CallerPolicy::default() }
}

/// The name of the client's key, or else the error's message.
async fn who(client: &TestClient, over: Transport) -> String {
    let body = client.over(over, client.get("/v1/key")).await.json();
    body["name"].as_str().or_else(|| body["error"]["message"].as_str()).unwrap().to_owned()
}

async fn key_info(client: &TestClient) -> Value {
    client.over(Transport::Plain1, client.get("/v1/key")).await.json()
}

#[tokio::test]
async fn only_a_current_certificate_of_the_tenants_ca_authenticates_as_its_key() {
    let authority = Authority::new();
    let world = TestEdge::start(NO_SERVER, |config, catalog| {
        config.ingress[1].clients.certificates = true;
        trust(catalog, &authority);
    })
    .await;
    let client = world.caller().with_certificate(authority.issue("billing", 1, 4000));
    for over in [Transport::Secure1, Transport::Secure2, Transport::Secure3] {
        assert_eq!(
            [who(&client, over).await, who(&world.caller(), over).await],
            ["billing", "k1"],
            "{over:?}"
        );
    }
    let over = Transport::Secure2;
    assert_eq!(who(&client.with_key("certificate"), over).await, "billing");
    assert_eq!(who(&client.with_key("sk-test"), over).await, "k1");
    assert!(who(&client.with_key("sk-wrong"), over).await.contains("key is not valid"));
    assert!(who(&world.caller().with_key("billing"), over).await.contains("key is not valid"));
    for (certificate, reason) in [
        (Authority::new().issue("billing", 1, 4000), "certificate is not accepted"),
        (authority.issue("nobody", 2, 4000), "certificate is not accepted"),
        (authority.issue("billing", 3, 2001), "certificate has expired"),
    ] {
        let message = who(&world.caller().with_certificate(certificate), over).await;
        assert!(message.contains(reason), "{message}");
    }
}

#[tokio::test]
async fn a_certificate_ends_with_its_ca() {
    let expired = Authority::valid_until(2001);
    let current = Authority::new();
    let world = TestEdge::start(NO_SERVER, |config, catalog| {
        config.ingress[1].clients.certificates = true;
        trust(catalog, &current);
        policy(catalog).certificates.as_mut().unwrap().authorities.push(expired.der.clone());
    })
    .await;
    let client = |authority: &Authority| world.caller().with_certificate(authority.issue("billing", 1, 4000));

    assert_eq!(who(&client(&current), Transport::Secure2).await, "billing");
    assert!(who(&client(&expired), Transport::Secure2).await.contains("certificate is not accepted"));
}

#[tokio::test]
async fn a_web_page_uses_the_browsers_certificate_only_if_its_origin_is_listed() {
    let authority = Authority::new();
    for (origins, of_app) in
        [(CorsOrigins::Any, 401), (CorsOrigins::Listed(vec!["https://app.example".to_owned()]), 200)]
    {
        let world = TestEdge::start(NO_SERVER, |config, catalog| {
            config.cors = origins.clone();
            config.ingress[1].clients.certificates = true;
            trust(catalog, &authority);
        })
        .await;
        let client = world.caller().with_certificate(authority.issue("billing", 1, 4000));
        let mut connection = client.connect(Transport::Secure2).await;
        for (key, origin, status) in [
            ("", "https://app.example", of_app),
            ("", "https://other.example", 401),
            ("certificate", "https://other.example", 401),
            ("sk-test", "https://other.example", 200),
            ("", "https://localhost", 200),
        ] {
            let request = with(client.with_key(key).get("https://localhost/v1/models"), "origin", origin);
            assert_eq!(connection.send(request).await.unwrap().status(), status, "{key} {origin}");
        }
    }
}

#[tokio::test]
async fn a_revoked_certificate_stops_on_its_open_connection_and_its_successor_works() {
    let authority = Authority::new();
    let world = TestEdge::start(NO_SERVER, |config, catalog| {
        config.ingress[1].clients.certificates = true;
        trust(catalog, &authority);
    })
    .await;
    let client = world.caller().with_certificate(authority.issue("billing", 0x0a1b, 4000));
    let mut connection = client.connect(Transport::Secure2).await;
    let request = || client.get("https://localhost/v1/models");
    assert_eq!(connection.send(request()).await.unwrap().status(), 200);
    let mut catalog = world.edge.snapshots.load().catalog().clone();
    policy(&mut catalog).certificates.as_mut().unwrap().revoked.insert("a1b".to_owned());
    world.install(2, catalog).await;
    assert_eq!(connection.send(request()).await.unwrap().status(), 401);
    let successor = world.caller().with_certificate(authority.issue("billing", 0x0a1c, 4000));
    assert_eq!(who(&successor, Transport::Secure2).await, "billing");
}

#[tokio::test]
async fn each_of_the_three_allow_lists_binds_and_a_forged_header_does_not_help() {
    let world =
        TestEdge::start(NO_SERVER, |_, catalog| policy(catalog).caller = allowing("127.0.0.0/8")).await;
    let client = world.caller();
    let open = world.edge.snapshots.load().catalog().clone();
    for over in ALL {
        assert_eq!(who(&client, over).await, "k1", "{over:?}");
    }
    let elsewhere = Some(Arc::new(allowing("192.0.2.0/24")));
    let [mut by_app, mut by_key, mut by_tenant] = [open.clone(), open.clone(), open];
    by_app.apps.values_mut().for_each(|app| app.policy.clone_from(&elsewhere));
    by_key.keys.values_mut().for_each(|key| key.policy.clone_from(&elsewhere));
    policy(&mut by_tenant).caller = allowing("192.0.2.0/24");
    for (revision, catalog) in (2..).zip([by_app, by_key, by_tenant]) {
        world.install(revision, catalog).await;
        let requests =
            [client.post("/v1/chat/completions", CHAT), client.get("/v1/models"), client.get("/v1/files")];
        for request in requests {
            let forged = with(with(request, "x-forwarded-for", "192.0.2.1"), "forwarded", "for=192.0.2.1");
            assert_eq!(client.over(Transport::Plain1, forged).await.error(), (403, "forbidden".to_owned()));
        }
    }
}

#[tokio::test]
async fn a_trusted_proxy_states_the_address_by_header_or_by_the_proxy_protocol() {
    let world = TestEdge::start(NO_SERVER, |config, catalog| {
        for listener in &mut config.ingress {
            listener.clients.trusted_proxies = vec!["127.0.0.1".parse().unwrap()];
        }
        config.ingress[0].clients.address_source = AddressSource::ProxyProtocol;
        policy(catalog).caller = allowing("192.0.2.0/24");
    })
    .await;
    let client = world.caller();
    for (header, status) in [("192.0.2.1", 200), ("192.0.2.1, 198.51.100.7", 403), ("unknown", 403)] {
        for over in [Transport::Secure2, Transport::Secure3] {
            let request = with(client.get("/v1/models"), "x-forwarded-for", header);
            assert_eq!(client.over(over, request).await.status, status, "{header} over {over:?}");
        }
    }
    for (source, status) in [("192.0.2.1", 200), ("198.51.100.7", 403)] {
        let bytes = format!(
            "PROXY TCP4 {source} 127.0.0.1 5000 80\r\nGET /v1/models HTTP/1.1\r\nhost: a\r\n\
             authorization: Bearer sk-test\r\nx-forwarded-for: 192.0.2.1\r\n\r\n"
        );
        let head = client.first_head(bytes.as_bytes()).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{head}");
    }
}

#[tokio::test]
async fn bad_keys_use_none_of_the_nodes_request_rate() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let world =
        TestEdge::start(&server.url, |config, _| config.node_limits.limits.requests_per_min = Some(1)).await;
    for key in ["sk-wrong", "sk-revoked", ""].repeat(5) {
        assert_eq!(world.caller().with_key(key).chat(CHAT).await.status, 401);
    }
    assert_eq!(world.caller().chat(CHAT).await.status, 200);
    assert_eq!(world.caller().chat(CHAT).await.error(), (503, "overloaded".to_owned()));
}

#[tokio::test]
async fn a_holder_sees_its_own_limits_and_budgets_and_is_told_that_central_is_unreachable() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let own = Budget { limit: Amount(1), ..fixtures::budget("day", Unit::Requests) };
    let scope = BudgetScope::Key("k2".parse().unwrap());
    let foreign = Budget { id: base::BudgetId(2), scope, ..fixtures::budget("foreign", Unit::Requests) };
    let world = TestEdge::start(&server.url, |_, catalog| {
        catalog.budgets.extend([own.clone(), foreign].map(|budget| (budget.name.clone(), budget)));
        catalog.keys.get_mut("k1").unwrap().limits.requests_per_min = Some(2);
    })
    .await;
    let client = world.caller();
    let info = key_info(&client).await;
    assert_eq!((&info["central_reachable"], info["budgets"].as_array().unwrap().len()), (&json!(false), 1));
    let budget = &info["budgets"][0];
    assert_eq!(
        [&budget["name"], &budget["limit"], &budget["spent"]],
        [&json!("day"), &json!(1), &Value::Null]
    );
    assert_eq!(budget["resets_at"].as_u64().unwrap() % 86_400, 0);
    let unused =
        json!([{"scope": "key", "name": "requests_per_min", "limit": 2, "remaining": 2, "reset_ms": 0}]);
    assert_eq!(key_info(&client).await["limits"], unused);

    let _central = world.fund(&own);
    assert_eq!(client.chat(CHAT).await.status, 200);
    assert_eq!(key_info(&client).await["limits"][0]["remaining"], 1);
    let spent = until(async || {
        assert_ne!(client.chat(CHAT).await.status, 200);
        Some(key_info(&client).await["budgets"][0].clone()).filter(|budget| budget["spent"] == 1)
    })
    .await;
    assert!(spent["remaining"] == 0 && spent["age_ms"].is_u64(), "{spent}");
}
