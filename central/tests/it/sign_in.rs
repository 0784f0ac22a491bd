//! Bearer tokens at the admin API of a running node: those of an issuer, and the API's own.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use central::api::{AuditPage, ChangeResponse};
use central::listener_certificate::CertificateFiles;
use futures_util::future::join_all;
use http::{Method, Request};
use http_body_util::Full;
use jwt::testing::TestSigner;
use mesh::{pki, tls};
use runtime::Host;
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use test_kit::{Connection, TestResponse};
use tokio_rustls::TlsConnector;

use crate::files;
use crate::world::TestMesh;

const ISSUER: &str = "https://login.test";
const TOKENS: &str = "/v1/admin-tokens";

fn roots(authority: &str) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add(pki::first_certificate(authority).unwrap()).unwrap();
    roots
}

/// Sends a request without a certificate; `None` if TLS refuses. A null `body` makes it a `GET`.
async fn send(world: &TestMesh, token: &str, path: &str, body: Value) -> Option<(u16, Value)> {
    let config = tls::anonymous_config(&world.host, roots(world.authority()), &[]).unwrap();
    send_with(world, (config, tls::SERVER_NAME), token, path, body).await
}

async fn send_with(
    world: &TestMesh,
    (config, name): (ClientConfig, &'static str),
    token: &str,
    path: &str,
    body: Value,
) -> Option<(u16, Value)> {
    let connector = TlsConnector::from(Arc::new(config));
    let stream = connector.connect(name.try_into().unwrap(), world.dial_admin().await).await.ok()?;
    let mut connection = Connection::http1(&world.host, Box::new(stream)).await.ok()?;
    let (method, body) =
        if body.is_null() { (Method::GET, String::new()) } else { (Method::POST, body.to_string()) };
    let request = Request::builder().method(method).uri(path).header("host", "admin");
    let request =
        request.header("authorization", format!("Bearer {token}")).body(Full::new(Bytes::from(body)));
    let response = TestResponse::read(connection.send(request.unwrap()).await.ok()?).await.unwrap();
    assert_eq!(response.headers.contains_key("www-authenticate"), response.status == 401);
    Some((response.status.as_u16(), response.json()))
}

async fn get(world: &TestMesh, token: &str, path: &str) -> (u16, Value) {
    send(world, token, path, Value::Null).await.unwrap()
}

async fn post(world: &TestMesh, token: &str, path: &str, body: Value) -> (u16, Value) {
    send(world, token, path, body).await.unwrap()
}

async fn as_operator(world: &TestMesh, path: &str, body: Value) -> Value {
    world.admin_request(Method::POST, path, body).await.unwrap()
}

/// The claims of a valid access token, with `changes`.
fn claims(changes: &Value) -> Value {
    let mut claims =
        json!({"iss": ISSUER, "aud": "admin", "sub": "ann", "groups": ["acme"], "exp": u32::MAX});
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    claims
}

fn access_token(changes: &Value) -> String {
    TestSigner::new(1).sign(&claims(changes))
}

/// Makes the group `acme` of an issuer hold `role` in the tenant `acme`.
async fn configure(world: &TestMesh, role: &str) {
    let config = json!({
        "tenants": [{"name": "acme"}, {"name": "globex"}],
        "issuers": [{
            "name": "corp", "url": ISSUER, "algorithms": ["EdDSA"], "audiences": ["edge"],
            "jwks": jwt::write_key_set(&[TestSigner::new(1).public_key()]),
            "sign_in": {"client_id": "cli", "audience": "admin"},
        }],
        "role_bindings": [
            {"name": "acme", "role": role, "tenant": "acme", "issuer": "corp", "groups": ["acme"]},
            {"name": "deploy", "role": "admin", "tokens": ["deploy"]},
        ],
    });
    world
        .admin_request::<ChangeResponse>(Method::POST, "/v1/apply", files(&config.to_string()))
        .await
        .unwrap();
}

#[tokio::test]
async fn only_a_newer_access_token_without_the_group_ends_its_users_admin_tokens() {
    let world = TestMesh::configured(&|_config| ()).await;
    configure(&world, "admin").await;
    let request = json!({"name": "ci", "role": "admin", "tenant": "acme"});
    let (_status, created) = post(&world, &access_token(&json!({"iat": 2_000})), TOKENS, request).await;
    let secret = created["secret"].as_str().unwrap();

    for (issued, status) in [(1_000, 200), (3_000, 401)] {
        get(&world, &access_token(&json!({"iat": issued, "groups": []})), "/v1/me").await;
        assert_eq!(get(&world, secret, "/v1/me").await.0, status, "{issued}");
    }
    world.stop().await;
}

#[tokio::test]
async fn an_issuer_opens_the_listener_to_its_access_tokens_and_every_other_token_gets_one_response() {
    let world = TestMesh::configured(&|_config| ()).await;
    let good = access_token(&json!({}));
    assert_eq!(send(&world, &good, "/v1/sign-in", Value::Null).await, None, "TLS demands a certificate");
    configure(&world, "admin").await;

    let (status, me) = get(&world, &good, "/v1/me").await;
    assert_eq!(
        (status, &me["name"], &me["roles"]),
        (200, &json!("user:corp:ann"), &json!([{"role": "admin", "tenant": "acme"}]))
    );
    assert_eq!(get(&world, &good, "/v1/status").await.0, 403);
    assert_eq!(get(&world, "", "/v1/sign-in").await.1["issuers"][0]["client_id"], "cli");
    assert_eq!(get(&world, &access_token(&json!({"groups": []})), "/v1/catalog").await.0, 403);

    let with_algorithm =
        |name: &str| TestSigner::new(1).sign_with_header(&json!({"alg": name}), &claims(&json!({})));
    let bad = [
        String::new(),
        access_token(&json!({"exp": 1})),
        access_token(&json!({"aud": "cli"})),
        access_token(&json!({"aud": ["admin", "cli"]})),
        access_token(&json!({"aud": "edge"})),
        access_token(&json!({"aud": ["admin", "edge"]})),
        access_token(&json!({"iss": "https://other.test"})),
        access_token(&json!({"padding": "x".repeat(jwt::MAX_TOKEN_BYTES)})),
        access_token(&json!({"padding": "x".repeat(200_000)})),
        "x".repeat(200_000),
        format!("{}.", with_algorithm("none").rsplit_once('.').unwrap().0),
        with_algorithm("HS256"),
        TestSigner::new(2).sign(&claims(&json!({}))),
    ];
    let refusal = json!({"code": "unauthenticated", "message": "the bearer token is missing or not valid"});
    for (at, (status, body)) in
        join_all(bad.iter().map(|token| get(&world, token, "/v1/nowhere"))).await.iter().enumerate()
    {
        assert_eq!(
            (*status, &body["code"], &body["message"]),
            (401, &refusal["code"], &refusal["message"]),
            "token {at}"
        );
    }
    world.stop().await;
}

#[tokio::test]
async fn a_token_never_has_more_than_its_creator() {
    let world = TestMesh::configured(&|_config| ()).await;
    configure(&world, "admin").await;
    let ann = access_token(&json!({}));
    for (request, status) in [
        (json!({"name": "ci", "role": "viewer"}), 403),
        (json!({"name": "ci", "role": "admin", "tenant": "globex"}), 404),
        (json!({"name": "ci", "role": "viewer", "tenant": "acme"}), 422),
        (json!({"name": "ci", "role": "member", "tenant": "acme", "expires_in_s": 0}), 400),
        (json!({"name": "deploy"}), 422),
    ] {
        assert_eq!(post(&world, &ann, TOKENS, request.clone()).await.0, status, "{request}");
    }
    let created =
        post(&world, &ann, TOKENS, json!({"name": "deploy", "role": "admin", "tenant": "acme"})).await.1;
    let token = created["secret"].as_str().unwrap();
    assert_eq!(get(&world, token, "/v1/me").await.1["roles"], json!([{"role": "admin", "tenant": "acme"}]));
    assert_eq!(
        post(&world, token, TOKENS, json!({"name": "more", "role": "member", "tenant": "acme"})).await.0,
        403
    );

    as_operator(&world, TOKENS, json!({"name": "other", "role": "admin", "tenant": "globex"})).await;
    assert_eq!(post(&world, &ann, "/v1/admin-tokens/other/revoke", json!({})).await.0, 404);
    let listed = get(&world, &ann, TOKENS).await.1;
    assert_eq!(
        (&listed["items"][0]["created_by"], &listed["items"][1]),
        (&json!("user:corp:ann"), &Value::Null)
    );

    configure(&world, "member").await;
    assert_eq!(get(&world, token, "/v1/catalog").await.0, 401);
    configure(&world, "admin").await;
    assert_eq!(get(&world, token, "/v1/catalog").await.0, 401, "the role's return revives no token");
    world.stop().await;
}

#[tokio::test]
async fn a_token_outlasts_a_restart_shows_its_last_use_and_ends_with_its_revocation() {
    let world = TestMesh::configured(&|_config| ()).await;
    let created = as_operator(&world, TOKENS, json!({"name": "ci", "role": "viewer"})).await;
    let token = created["secret"].as_str().unwrap();
    let world = world.restart().await;
    // The restarted node has replayed its log once it answers a linearizable read.
    let listed: Value = world.admin_request(Method::GET, TOKENS, Value::Null).await.unwrap();
    assert_eq!(listed["items"], json!([created["token"]]));
    let used = async {
        while get(&world, token, TOKENS).await.1["items"][0]["last_used"].is_null() {
            world.host.sleep(Duration::from_millis(10)).await;
        }
    };
    world.host.timeout(Duration::from_secs(20), Box::pin(used)).await.unwrap();
    assert_eq!(post(&world, token, "/v1/admin-tokens/ci/revoke", json!({})).await.0, 403);
    as_operator(&world, "/v1/admin-tokens/ci/revoke", json!({})).await;
    assert_eq!(get(&world, token, "/v1/me").await.0, 401);

    let page: AuditPage =
        world.admin_request(Method::GET, "/v1/audit?action=admin_token", Value::Null).await.unwrap();
    let records: Vec<_> =
        page.items.iter().map(|record| (record.action.as_str(), record.target.as_str())).collect();
    assert_eq!(records, [("admin_token.revoke", "ci"), ("admin_token.create", "ci")]);
    world.stop().await;
}

#[tokio::test]
async fn a_token_ends_with_its_tenant_at_every_level_that_has_tokens() {
    let world = TestMesh::upgraded_from_level_4().await;
    drop(world.edge("new", 1, None).await);
    let add_tenant = async || as_operator(&world, "/v1/apply", files("tenants: [{name: acme}]")).await;
    add_tenant().await;
    for level in 4..=wire::LEVEL {
        as_operator(&world, "/v1/level", json!({"to": level})).await;
        // Without any valid token, the listener would refuse the connection.
        as_operator(&world, TOKENS, json!({"name": format!("other-{level}"), "role": "viewer"})).await;
        let created =
            as_operator(&world, TOKENS, json!({"name": "ci", "role": "admin", "tenant": "acme"})).await;
        let status = async || get(&world, created["secret"].as_str().unwrap(), "/v1/keys").await.0;
        assert_eq!(status().await, 200);

        as_operator(&world, "/v1/delete", json!({"kind": "tenant", "names": ["acme"]})).await;
        assert_eq!(status().await, 401, "level {level}");
        add_tenant().await;
        assert_eq!(status().await, 401, "level {level}");
    }
    world.stop().await;
}

#[tokio::test]
async fn a_listener_certificate_serves_other_names_and_idle_strangers_keep_nobody_out() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let day = Duration::from_secs(86_400);
    let authority = pki::create_listener_authority(&host, &"test".parse().unwrap(), day).unwrap();
    let issued = pki::issue_listener(&host, &authority, &["admin.test".to_owned()], day).unwrap();
    let paths = CertificateFiles { certificate: dir.path().join("tls.pem"), key: dir.path().join("tls.key") };
    for (path, text) in [(&paths.certificate, issued.certificate), (&paths.key, issued.key)] {
        runtime::write_atomic(host.disk().as_ref(), path, text.into()).await.unwrap();
    }
    let world = TestMesh::configured(&|config| config.admin_tls = Some(paths.clone())).await;
    let mut idle = Vec::new();
    for _connection in 0..260 {
        idle.push(world.dial_admin().await);
    }
    let created = as_operator(&world, TOKENS, json!({"name": "ci", "role": "viewer"})).await;
    let ordinary = ClientConfig::builder_with_provider(runtime::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots(&authority.certificate))
        .with_no_client_auth();
    let token = created["secret"].as_str().unwrap();
    let me = send_with(&world, (ordinary, "admin.test"), token, "/v1/me", Value::Null).await.unwrap().1;
    assert_eq!(me["name"], "token:ci");
    drop(idle);
    world.stop().await;
}

#[tokio::test]
#[ignore = "waits a second for the batch of events"]
async fn sign_ins_and_the_reasons_of_refusals_are_recorded() {
    let world = TestMesh::configured(&|_config| ()).await;
    configure(&world, "admin").await;
    for changes in [json!({}), json!({}), json!({"exp": 1})] {
        get(&world, &access_token(&changes), "/v1/me").await;
    }
    let recorded = async {
        loop {
            let page: AuditPage =
                world.admin_request(Method::GET, "/v1/audit?category=sign_in", Value::Null).await.unwrap();
            if page.items.len() >= 2 {
                return page.items;
            }
            world.host.sleep(Duration::from_millis(100)).await;
        }
    };
    let items = world.host.timeout(Duration::from_secs(20), Box::pin(recorded)).await.unwrap();
    let mut seen: Vec<_> =
        items.iter().map(|one| (one.actor.name.as_str(), one.note.as_str(), one.count)).collect();
    seen.sort_unstable();
    assert_eq!(seen, [("user:corp:ann", "", 1), ("user:corp:ann", "the token has expired", 1)]);
    world.stop().await;
}
