//! Credentials from Vault, against an imitation of its login and KV endpoints.

use std::sync::Arc;
use std::time::Duration;

use central::api;
use central::vault::{NodeLogin, VaultAuth, VaultConfig};
use http::{Method, Request, Response, StatusCode};
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::{Body, Handler, TestServer, body, response};
use wire::control::StreamPurpose;
use wire::credentials::CredentialSet;
use wire::frame::FrameKind;

use crate::files;
use crate::world::TestMesh;

#[derive(Default)]
struct FakeVault {
    secret: &'static str,
    is_sealed: bool,
    /// Only the token of the last login is valid.
    logins: usize,
    renewals: usize,
    refuses_all: bool,
    /// The logins that have reached the standby, which lags by one request.
    replicated: usize,
}

#[tokio::test]
async fn a_credential_follows_vault_and_outlasts_an_outage() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let vault = Arc::new(Lock::new(FakeVault { secret: "sk-first", ..FakeVault::default() }));
    let (port, _server) = serve(&host, &vault).await;
    let secret_id_file = dir.path().join("secret-id");
    runtime::write_atomic(host.disk().as_ref(), &secret_id_file, "the-secret-id\n".into()).await.unwrap();
    let config = VaultConfig {
        url: format!("http://127.0.0.1:{port}").parse().unwrap(),
        prefix: "secret/gateway".to_owned(),
        mount: "secret".to_owned(),
        namespace: None,
        authorities: None,
        refresh: Duration::from_millis(20),
        auth: VaultAuth::AppRole { mount: "approle".to_owned(), role_id: "role".to_owned(), secret_id_file },
    };
    let world = TestMesh::configured(&|node| node.vault = Some(config.clone())).await;
    let apply = async |credential: &str| {
        let text =
            format!("providers: [{{name: p, base_url: 'http://p', direct: [eu], credential: {credential}}}]");
        world.admin_request::<api::ChangeResponse>(Method::POST, "/v1/apply", files(&text)).await
    };

    for (credential, why) in [
        ("{vault: secret/gateway-other/p#key}", "is outside secret/gateway/"),
        ("{vault: secret/gateway/absent#key}", "no current version"),
        ("{vault: secret/gateway/p#other}", "is missing in Vault"),
        ("{env: HOME}", "central reads no variables"),
    ] {
        let refusal = apply(credential).await.unwrap_err();
        assert!(refusal.contains(why) && refusal.contains("providers[0].credential"), "{refusal}");
    }
    let reference = "{vault: secret/gateway/p#key}";
    assert!(apply(reference).await.unwrap().changed);
    receive(&world, "sk-first").await;
    until(&host, async || vault.lock().renewals > 0).await;
    assert_eq!(vault.lock().logins, 1, "the token is reused");

    // A new version, and a revoked token.
    *vault.lock() = FakeVault { secret: "sk-second", logins: 7, ..FakeVault::default() };
    receive(&world, "sk-second").await;

    vault.lock().refuses_all = true;
    assert!(!apply(reference).await.unwrap().changed);
    until(&host, async || {
        let live: api::LiveSummary = world.admin_request(Method::GET, "/v1/live", Value::Null).await.unwrap();
        live.attention.iter().any(|item| item.kind == api::AttentionKind::VaultFailing)
    })
    .await;

    vault.lock().is_sealed = true;
    assert!(!apply(reference).await.unwrap().changed);
    assert!(apply("{vault: secret/gateway/new#key}").await.unwrap_err().contains("Vault is unavailable"));
    receive(&world, "sk-second").await;
    assert!(apply("sk-second").await.unwrap().changed, "the same secret no longer follows Vault");
    world.stop().await;
}

#[tokio::test]
async fn a_node_logs_in_to_the_meshs_vault_only_if_its_file_lists_the_server() {
    use crate::integrations::{apply, get};
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let vault = Arc::new(Lock::new(FakeVault { secret: "sk-first", ..FakeVault::default() }));
    let (listed, _server) = serve(&host, &vault).await;
    let (unlisted, _other) = serve(&host, &vault).await;
    let secret_id_file = dir.path().join("secret-id");
    runtime::write_atomic(host.disk().as_ref(), &secret_id_file, "the-secret-id".into()).await.unwrap();
    let login = NodeLogin {
        urls: vec![format!("http://127.0.0.1:{listed}/").parse().unwrap()],
        auth: VaultAuth::AppRole { mount: "approle".to_owned(), role_id: "role".to_owned(), secret_id_file },
    };
    let world = TestMesh::configured(&|node| node.vault_login = Some(login.clone())).await;
    let at = |port: u16| {
        format!(
            "integrations: [{{name: vault, vault: {{url: 'http://127.0.0.1:{port}', prefix: secret, refresh_s: 1}}}}]"
        )
    };
    let provider = "providers: [{name: p, base_url: 'http://p', direct: [eu], credential: {vault: secret/gateway/p#key}}]";

    apply(&world, &at(unlisted)).await.unwrap();
    assert!(apply(&world, provider).await.unwrap_err().contains("[vault_login]"));
    until(&host, async || get(&world, "/v1/live").await.to_string().contains("integration_unusable")).await;
    assert_eq!(vault.lock().logins, 0);

    apply(&world, &at(listed)).await.unwrap();
    apply(&world, provider).await.unwrap();
    vault.lock().secret = "sk-second";
    receive(&world, "sk-second").await;
    assert_eq!(vault.lock().logins, 1);
    world.stop().await;
}

/// Waits until central sends an edge `secret`.
async fn receive(world: &TestMesh, secret: &str) {
    let (_endpoint, connection) = world.connect("edge/eu/e1").await;
    let (_sender, mut receiver) = connection.open(StreamPurpose::Credentials(())).await.unwrap();
    let receiving = async {
        loop {
            let set: CredentialSet = receiver.expect(FrameKind::RPC_REPLY).await.unwrap();
            let mut keys = set.upstreams.values().flat_map(|upstream| upstream.keys.values());
            if keys.any(|key| key.secret.as_deref() == Some(secret)) {
                return;
            }
        }
    };
    world.host.timeout(Duration::from_secs(20), Box::pin(receiving)).await.unwrap();
}

async fn serve(host: &Host, vault: &Arc<Lock<FakeVault>>) -> (u16, TestServer) {
    let vault = Arc::clone(vault);
    let server = TestServer::start(host, Handler::immediate(move |request| respond(&vault, request))).await;
    (server.address().port(), server)
}

fn respond(vault: &Lock<FakeVault>, request: Request<bytes::Bytes>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let mut vault = vault.lock();
    let is_valid =
        head.headers.get("x-vault-token").is_some_and(|token| *token == format!("t{}", vault.logins));
    let (status, body) = match head.uri.path() {
        _any if vault.is_sealed => (StatusCode::SERVICE_UNAVAILABLE, json!({"errors": ["Vault is sealed"]})),
        _any if vault.refuses_all => (StatusCode::FORBIDDEN, json!({"errors": ["permission denied"]})),
        "/v1/auth/approle/login" if body == json!({"role_id": "role", "secret_id": "the-secret-id"}) => {
            vault.logins += 1;
            (
                StatusCode::OK,
                json!({"auth": {"client_token": format!("t{}", vault.logins), "lease_duration": 1, "renewable": true}}),
            )
        }
        _any if !is_valid => (StatusCode::FORBIDDEN, json!({"errors": ["permission denied"]})),
        _any if vault.replicated < vault.logins => {
            vault.replicated = vault.logins;
            (StatusCode::PRECONDITION_FAILED, json!({"errors": ["required index state not present"]}))
        }
        "/v1/auth/token/renew-self" => {
            vault.renewals += 1;
            (StatusCode::OK, json!({"auth": {"lease_duration": 3600, "renewable": true}}))
        }
        "/v1/secret/data/gateway/p" => (StatusCode::OK, json!({"data": {"data": {"key": vault.secret}}})),
        _other => (StatusCode::NOT_FOUND, json!({"errors": []})),
    };
    response(status.as_u16(), "application/json", body::full(body.to_string()))
}

pub(crate) async fn until(host: &Host, holds: impl AsyncFn() -> bool) {
    let polling = async {
        while !holds().await {
            host.sleep(Duration::from_millis(50)).await;
        }
    };
    host.timeout(Duration::from_secs(20), Box::pin(polling)).await.unwrap();
}
