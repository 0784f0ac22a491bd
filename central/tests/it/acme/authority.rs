//! A minimal ACME CA on loopback that offers renewal information. It verifies no signature and no challenge.

use std::sync::Arc;
use std::time::Duration;

use base::base64;
use bytes::Bytes;
use http::{Request, Response};
use mesh::pki::{self, IssuedCertificate};
use rcgen::{CertificateSigningRequestParams, Issuer, KeyPair, SerialNumber};
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::{Body, Handler, HttpOptions, TestServer, body, listen};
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
    _server: TestServer,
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
        let listener = listen(host).await;
        let shared = Arc::new(Shared {
            host: host.clone(),
            root: format!("http://{}", listener.local_addr().unwrap()),
            signer: pki::create_listener_authority(host, &"ca".parse().unwrap(), Duration::from_secs(3_600))
                .unwrap(),
            requests: Lock::default(),
            chain: Lock::default(),
        });
        let ca = Arc::clone(&shared);
        let handler = Handler::immediate(move |request| handle(&ca, &request));
        Self { shared, _server: TestServer::on(host, listener, HttpOptions::default(), handler) }
    }

    pub(super) fn directory(&self) -> String {
        format!("{}/directory", self.shared.root)
    }

    pub(super) fn requests(&self) -> Requests {
        self.shared.requests.lock().clone()
    }
}

fn handle(ca: &Shared, request: &Request<Bytes>) -> Response<Body> {
    let url = |path: &str| format!("{}/{path}", ca.root);
    let payload = serde_json::from_slice(request.body())
        .ok()
        .and_then(|signed: Value| serde_json::from_slice::<Value>(&decode(signed.get("payload")?)).ok());
    let mut requests = ca.requests.lock();
    let challenge = json!({"type": "dns-01", "url": url("challenge"), "token": "t0ken", "status": "pending"});
    let answer = match request.uri().path() {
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
                let head = Response::builder().status(429).header("retry-after", "7200");
                return head.body(body::full(problem.to_string())).unwrap();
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
        "/certificate" => return Response::new(body::full(ca.chain.lock().clone().unwrap())),
        other => {
            requests.renewal_queries.push(other.strip_prefix("/ari/").unwrap().to_owned());
            json!({"suggestedWindow": {"start": "2001-01-01T00:00:00Z", "end": "2001-01-02T00:00:00Z"}})
        }
    };
    let head = Response::builder().header("replay-nonce", "n0nce").header("location", url("order"));
    head.body(body::full(answer.to_string())).unwrap()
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
    base64::decode_url(field.as_str().unwrap().as_bytes()).unwrap()
}
