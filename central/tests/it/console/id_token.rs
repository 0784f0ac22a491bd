//! Sign-in by the ID token, with a client secret, at an imitation of an issuer whose access tokens are opaque.

use jwt::testing::TestSigner;
use runtime::Host;
use serde_json::{Value, json};
use test_kit::{Handler, HttpOptions, TestServer, body, listen, response};

use super::oidc::query;
use super::{Reply, apply, get, send, start};
use crate::world::TestMesh;

/// `cli:sesame`.
const BASIC: &str = "Basic Y2xpOnNlc2FtZQ==";

fn user_info(user: &str) -> Value {
    match user {
        "ann" => {
            json!({"sub": user, "email": "Ann@example.com", "email_verified": true, "hd": "example.com"})
        }
        "unverified" => json!({"sub": user, "email": "ann@example.com", "hd": "example.com"}),
        "outside" => json!({"sub": user, "email": "ann@example.com", "email_verified": true}),
        _overage => json!({"sub": user, "_claim_names": {"groups": "src1"}}),
    }
}

/// Starts an issuer whose codes are `USER.NONCE`. It announces secrets in forms, but this client must send a header.
pub(super) async fn start_issuer(host: &Host) -> (String, TestServer) {
    let listener = listen(host).await;
    let url = format!("http://{}", listener.local_addr().unwrap());
    let discovery = json!({
        "issuer": url, "jwks_uri": url, "authorization_endpoint": url, "token_endpoint": format!("{url}/token"),
        "userinfo_endpoint": format!("{url}/user"), "scopes_supported": ["openid", "email"],
        "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"],
    });
    let handler = Handler::immediate(move |request| {
        let authorization =
            request.headers().get("authorization").map_or("", |value| value.to_str().unwrap());
        let (status, json) = match request.uri().path() {
            "/token" if authorization != BASIC => (401, json!({"error": "invalid_client"})),
            "/token" => {
                let form = query(&format!("/?{}", str::from_utf8(request.body()).unwrap()));
                let (user, nonce) = form["code"].split_once('.').unwrap();
                let claims = json!({"iss": discovery["issuer"], "aud": "cli", "sub": user, "nonce": nonce, "exp": u32::MAX});
                (200, json!({"access_token": user, "id_token": TestSigner::new(1).sign(&claims)}))
            }
            "/user" => (200, user_info(authorization.trim_start_matches("Bearer "))),
            _other => (200, discovery.clone()),
        };
        response(status, "application/json", body::full(json.to_string()))
    });
    (url, TestServer::on(host, listener, HttpOptions::default(), handler))
}

pub(super) async fn configure(world: &TestMesh, url: &str, sign_in: Value, denied: &str) {
    let claims = json!({"email": ["ann@example.com"], "hd": "example.com"});
    let config = json!({
        "issuers": [{
            "name": "corp", "url": url, "algorithms": ["EdDSA"], "deny": {"subjects": [denied]},
            "jwks": jwt::write_key_set(&[TestSigner::new(1).public_key()]), "sign_in": sign_in,
        }],
        "role_bindings": [{"name": "staff", "role": "admin", "issuer": "corp", "claims": claims}],
    });
    apply(world, &config.to_string()).await;
}

pub(super) async fn as_bearer(world: &TestMesh, line: &str, token: &str, body: Value) -> Reply {
    send(world, line, &[("authorization", format!("Bearer {token}").as_str())], &body).await
}

/// Signs in as `portolan auth login` does. `NONCE` is replaced in the query of the issuer's redirect.
pub(super) async fn log_in(world: &TestMesh, redirect: &str) -> Value {
    let started =
        as_bearer(world, "POST /v1/sign-in/start", "none", json!({"issuer": "corp", "port": 1})).await.json();
    let asked = query(started["url"].as_str().unwrap());
    assert_eq!((asked["scope"].as_str(), asked.get("code_challenge")), ("openid email", None));
    let grant = redirect.replace("NONCE", &asked["nonce"]);
    let request = json!({"issuer": "corp", "port": 1, "verifier": started["verifier"], "grant": grant});
    as_bearer(world, "POST /v1/sign-in/finish", "none", request).await.json()
}

#[tokio::test]
async fn a_verified_email_address_gives_a_role_until_it_is_denied_and_each_refusal_names_its_cause() {
    let world = start(&|_console| ()).await;
    let (url, _issuer) = start_issuer(&world.host).await;
    configure(&world, &url, json!({"client_id": "cli", "client_secret": "wrong"}), "bob").await;
    assert!(log_in(&world, "code=ann.NONCE").await.to_string().contains("`sign_in.client_secret`"));
    configure(&world, &url, json!({"client_id": "cli", "client_secret": "sesame"}), "bob").await;
    configure(&world, &url, json!({"client_id": "cli"}), "eve").await;
    for (redirect, expected) in [
        ("code=ann.other", "`nonce`"),
        ("error=invalid_scope", "`sign_in.scopes`"),
        ("code=unverified.NONCE", "`email_verified`"),
        ("code=outside.NONCE", "ann@example.com (user:corp:outside) has no role"),
        ("code=busy.NONCE", "group overage"),
    ] {
        let refusal = log_in(&world, redirect).await.to_string();
        assert!(refusal.contains(expected), "{redirect}: {refusal}");
    }

    let session = log_in(&world, "code=ann.NONCE").await;
    let token = session["token"].as_str().unwrap();
    let catalog = as_bearer(&world, "GET /v1/catalog", token, Value::Null).await.json().to_string();
    assert!(catalog.contains("confidential") && !catalog.contains("sesame"), "{catalog}");
    assert_eq!(
        as_bearer(&world, "DELETE /v1/sign-in/session", token, Value::Null).await.json()["ended"],
        true
    );
    assert_eq!(as_bearer(&world, "GET /v1/me", token, Value::Null).await.status, 401);

    let started = get(&world, "/v1/console/oidc/start", "").await;
    let asked = query(started.header("location"));
    let callback = format!("/v1/console/oidc/callback?state={}&code=ann.{}", asked["state"], asked["nonce"]);
    let cookie = get(&world, &callback, &started.cookie()).await.cookie();
    assert_eq!(get(&world, "/v1/me", &cookie).await.json()["display_name"], "Ann@example.com");
    configure(&world, &url, json!({"client_id": "cli"}), "ann@example.com").await;
    assert_eq!(get(&world, "/v1/me", &cookie).await.status, 401);
    world.stop().await;
}
