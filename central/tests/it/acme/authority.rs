//! A minimal ACME CA on loopback that offers renewal information. It verifies no signature and no challenge.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use http::{StatusCode, Uri};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use mesh::pki::{self, IssuedCertificate};
use rcgen::{CertificateSigningRequestParams, Issuer, KeyPair, SerialNumber};
use runtime::{AbortOnDrop, Host, Lock};
use serde_json::{Value, json};
use time::OffsetDateTime;

/// The requests that the CA has received.
#[derive(Clone, Debug, Default)]
pub(super) struct Requests {
    pub(super) accounts: usize,
    /// The payload of each `newOrder`.
    pub(super) orders: Vec<Value>,
    pub(super) validations: usize,
    /// The certificate ID of each query for renewal information.
    pub(super) renewal_queries: Vec<String>,
}

/// Issues one certificate, which it wants renewed at once, and answers later orders with a rate limit.
pub(super) struct TestAuthority {
    shared: Arc<Shared>,
    _server: AbortOnDrop<()>,
}

struct Shared {
    host: Host,
    root: String,
    signer: IssuedCertificate,
    requests: Lock<Requests>,
    chain: Lock<Option<String>>,
}

impl TestAuthority {
    pub(super) async fn start(host: &Host) -> Self {
        let listener = host.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let shared = Arc::new(Shared {
            host: host.clone(),
            root: format!("http://{}", listener.local_addr().unwrap()),
            signer: pki::create_listener_authority(host, &"ca".parse().unwrap(), Duration::from_secs(3_600))
                .unwrap(),
            requests: Lock::default(),
            chain: Lock::default(),
        });
        let (router, spawner) =
            (Router::new().fallback(handle).with_state(Arc::clone(&shared)), host.clone());
        let server = host.spawn("ca", async move {
            while let Ok((stream, _peer)) = listener.accept().await {
                let service = TowerToHyperService::new(router.clone());
                drop(spawner.spawn("ca-connection", async move {
                    drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await);
                }));
            }
        });
        Self { shared, _server: server.abort_on_drop() }
    }

    pub(super) fn directory(&self) -> String {
        format!("{}/directory", self.shared.root)
    }

    pub(super) fn requests(&self) -> Requests {
        self.shared.requests.lock().clone()
    }
}

async fn handle(State(ca): State<Arc<Shared>>, uri: Uri, body: Bytes) -> Response {
    let url = |path: &str| format!("{}/{path}", ca.root);
    let payload = serde_json::from_slice(&body)
        .ok()
        .and_then(|signed: Value| serde_json::from_slice::<Value>(&decode(signed.get("payload")?)).ok());
    let mut requests = ca.requests.lock();
    let challenge = json!({"type": "dns-01", "url": url("challenge"), "token": "t0ken", "status": "pending"});
    let answer = match uri.path() {
        "/directory" => json!({
            "newNonce": url("nonce"), "newAccount": url("account"), "newOrder": url("new"), "renewalInfo": url("ari"),
        }),
        "/nonce" => json!({}),
        "/account" => {
            requests.accounts += 1;
            json!({})
        }
        "/new" => {
            requests.orders.extend(payload);
            if ca.chain.lock().is_some() {
                let problem = json!({"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too\nmany", "status": 429});
                return (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "7200")], problem.to_string())
                    .into_response();
            }
            ca.order(&requests)
        }
        "/order" => ca.order(&requests),
        "/authorization" => json!({
            "identifier": {"type": "dns", "value": "mesh.test"}, "wildcard": true, "status": "pending",
            "challenges": [challenge],
        }),
        "/challenge" => {
            requests.validations += 1;
            challenge
        }
        "/finalize" => {
            *ca.chain.lock() = Some(ca.sign(&decode(payload.unwrap().get("csr").unwrap())));
            ca.order(&requests)
        }
        "/certificate" => return ca.chain.lock().clone().unwrap().into_response(),
        other => {
            requests.renewal_queries.push(other.strip_prefix("/ari/").unwrap().to_owned());
            json!({"suggestedWindow": {"start": "2001-01-01T00:00:00Z", "end": "2001-01-02T00:00:00Z"}})
        }
    };
    ([("replay-nonce", "n0nce".to_owned()), ("location", url("order"))], answer.to_string()).into_response()
}

impl Shared {
    fn order(&self, requests: &Requests) -> Value {
        let url = |path: &str| format!("{}/{path}", self.root);
        let status = match (self.chain.lock().is_some(), requests.validations) {
            (true, _) => "valid",
            (false, 0) => "pending",
            (false, _) => "ready",
        };
        json!({
            "status": status, "authorizations": [url("authorization")], "finalize": url("finalize"),
            "certificate": url("certificate"),
        })
    }

    /// The lifetime of 6 s makes the minimum age before a renewal 2 s. The serial's first bit is set, so its DER form
    /// has a leading zero.
    fn sign(&self, request: &[u8]) -> String {
        let mut request = CertificateSigningRequestParams::from_der(&request.into()).unwrap();
        let now = OffsetDateTime::UNIX_EPOCH + Duration::from_millis(self.host.wall().as_millis());
        (request.params.not_before, request.params.not_after) = (now, now + Duration::from_secs(6));
        request.params.serial_number = Some(SerialNumber::from_slice(&[0x87, 0x65, 0x43, 0x21]));
        request.params.use_authority_key_identifier_extension = true;
        let key = KeyPair::from_pem(&self.signer.key).unwrap();
        request.signed_by(&Issuer::from_ca_cert_pem(&self.signer.certificate, key).unwrap()).unwrap().pem()
    }
}

fn decode(field: &Value) -> Vec<u8> {
    BASE64URL_NOPAD.decode(field.as_str().unwrap().as_bytes()).unwrap()
}
