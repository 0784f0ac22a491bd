//! Sign-in to the console at an imitation of an issuer on loopback.

use std::collections::BTreeMap;

use axum::extract::Query;
use base::base64;
use jwt::testing::TestSigner;
use runtime::Host;
use serde_json::json;
use test_kit::{Handler, HttpOptions, TestServer, body, listen, response};

use super::{Reply, apply, get, start};
use crate::world::TestMesh;

pub(super) fn query(url: &str) -> BTreeMap<String, String> {
    Query::try_from_uri(&url.parse().unwrap()).unwrap().0
}

/// Starts an issuer whose codes are `GROUP.CHALLENGE`. It issues a token only for the challenge's verifier.
async fn start_issuer(host: &Host) -> (String, TestServer) {
    let listener = listen(host).await;
    let url = format!("http://{}", listener.local_addr().unwrap());
    let discovery = json!({
        "issuer": url, "jwks_uri": format!("{url}/keys"),
        "authorization_endpoint": format!("{url}/authorize"), "token_endpoint": format!("{url}/token"),
    });
    let iss = url.clone();
    let token = move |form: &str| {
        let form = query(&format!("/?{form}"));
        let (group, challenge) = form["code"].split_once('.').unwrap();
        let is_proven = base64::encode_url(mesh::join::hash(form["code_verifier"].as_bytes()).0) == challenge;
        let claims = json!({"iss": iss, "aud": "admin", "sub": "ann", "groups": [group], "exp": u32::MAX});
        json!({"access_token": is_proven.then(|| TestSigner::new(1).sign(&claims))})
    };
    let handler = Handler::immediate(move |request| {
        let (status, json) = match (request.method().as_str(), request.uri().path()) {
            ("GET", "/.well-known/openid-configuration") => (200, discovery.clone()),
            ("POST", "/token") => (200, token(str::from_utf8(request.body()).unwrap())),
            _other => (404, json!({})),
        };
        response(status, "application/json", body::full(json.to_string()))
    });
    (url, TestServer::on(host, listener, HttpOptions::default(), handler))
}

async fn configure(world: &TestMesh, url: &str, denied: &str) {
    let config = json!({
        "issuers": [{
            "name": "corp", "url": url, "algorithms": ["EdDSA"], "deny": {"subjects": [denied]},
            "jwks": jwt::write_key_set(&[TestSigner::new(1).public_key()]),
            "sign_in": {"client_id": "cli", "audience": "admin"},
        }],
        "role_bindings": [{"name": "staff", "role": "viewer", "issuer": "corp", "groups": ["staff"]}],
    });
    apply(world, &config.to_string()).await;
}

/// Starts a sign-in, and returns from the issuer with `response`, in which `STATE` and `CHALLENGE` are replaced.
async fn sign_in(world: &TestMesh, response: &str) -> Reply {
    let started = get(world, "/v1/console/oidc/start?next=/spend", "").await;
    let asked = query(started.header("location"));
    assert_eq!(asked["redirect_uri"], "http://localhost:9/v1/console/oidc/callback");
    let response = response.replace("STATE", &asked["state"]).replace("CHALLENGE", &asked["code_challenge"]);
    get(world, &format!("/v1/console/oidc/callback?{response}"), &started.cookie()).await
}

#[tokio::test]
async fn a_user_with_a_role_gets_a_session_until_it_is_denied() {
    let world = start(&|_console| ()).await;
    let (url, _issuer) = start_issuer(&world.host).await;
    configure(&world, &url, "bob").await;
    for (response, expected) in [
        ("state=other&code=staff.CHALLENGE", "another%20browser"),
        ("state=STATE&code=staff.other", "issuer%20failed"),
        ("state=STATE&code=staff.CHALLENGE&iss=other", "issuer%20failed"),
        ("state=STATE&error=access_denied", "issuer%20failed"),
        ("state=STATE&code=guests.CHALLENGE", "has%20no%20role"),
    ] {
        let refused = sign_in(&world, response).await;
        let location = refused.header("location");
        assert!(
            location.starts_with("http://localhost:9/#error=") && location.contains(expected),
            "{location}"
        );
        assert!(!format!("{:?}", refused.headers).contains("portolan-session"), "{response}");
    }
    let accepted = sign_in(&world, "state=STATE&code=staff.CHALLENGE").await;
    assert_eq!(accepted.header("location"), "http://localhost:9/#/spend");
    let me = get(&world, "/v1/me", &accepted.cookie()).await.json();
    assert_eq!((&me["name"], &me["roles"][0]["role"]), (&json!("user:corp:ann"), &json!("viewer")));
    configure(&world, &url, "ann").await;
    assert_eq!(get(&world, "/v1/me", &accepted.cookie()).await.status, 401);
    world.stop().await;
}
