//! An OpenID Connect provider, and an operator who adds its issuers to the mesh. Each issuer signs a token, which then
//! expires, is denied, or loses its issuer, its signing key or the provider. Every token is tried at every edge.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use base::Mono;
use central::api::ChangeResponse;
use http::{Response, StatusCode};
use jwt::testing::TestSigner;
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::{Body, Handler, HttpOptions, body, serve_connection};

use super::KeyOperator;
use crate::history::{ObservedSecret, SecretEnd};

const PORT: u16 = 9400;
const AUDIENCE: &str = "gateway";
/// The least values that an issuer may have.
const REFRESH: Duration = Duration::from_secs(10);
const MAX_STALE: Duration = Duration::from_secs(20);

/// The time in which the leader fetches the keys of a new issuer.
const FIRST_FETCH: Duration = Duration::from_secs(2);
/// An edge asks for an issuer's keys at most once in 5 s.
const REQUESTED_FETCH: Duration = Duration::from_secs(6);
/// Keys are dated by their commit, which an election delays.
const COMMIT_DELAY: Duration = Duration::from_secs(10);
/// The time for which a token is served before it is ended.
const USED_FOR: Duration = Duration::from_secs(4);
const LIFETIME_S: u64 = 8;
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A token of the tenant `strict` that outlasts the run. It needs [`callers_issuer`].
pub fn callers_token() -> &'static str {
    static TOKEN: LazyLock<String> = LazyLock::new(|| sign(1, "callers", u32::MAX.into()));
    &TOKEN
}

/// The file with the issuer of [`callers_token`], whose key is inline.
pub fn callers_issuer() -> String {
    let issuer = json!({
        "name": "callers", "url": "callers", "jwks": key_set(1), "algorithms": ["EdDSA"], "audiences": [AUDIENCE],
        "clients": [{"name": "all", "tenant": "strict", "app": "web"}],
    });
    json!({ "issuers": [issuer] }).to_string()
}

/// Runs the provider on the operator's machine, and manages its issuers.
#[derive(Clone, Debug)]
pub struct IssuerOperator {
    keys: KeyOperator,
    /// The address of the operator's machine.
    address: String,
    /// The number of the signing key of each issuer that is up.
    published: Arc<Lock<BTreeMap<String, u8>>>,
}

impl IssuerOperator {
    /// `keys` lends its admin client, its edges and its stop token.
    pub fn new(keys: KeyOperator, address: String) -> Self {
        Self { keys, address, published: Arc::default() }
    }

    /// Starts the provider, and adds an issuer at each `interval`.
    pub fn start(self, interval: Duration) {
        let operations = self.keys.operations.clone();
        operations.spawn("provider", self.clone().serve());
        operations.spawn("issuer operator", async move {
            for serial in (0..).take_while(|_serial| !self.keys.stop.is_requested()) {
                let this = self.clone();
                self.keys.operations.spawn("issuer", async move {
                    let _until_stopped = this.manage(serial).await;
                });
                self.host().sleep(interval).await;
            }
        });
    }

    /// Takes one issuer through the lifecycle that its serial selects.
    async fn manage(&self, serial: usize) -> Option<()> {
        let name = format!("idp-{serial}");
        let asked = self.now();
        self.published.lock().insert(name.clone(), 1);
        self.apply(serial, &name, &[]).await?;
        let issued = self.now() + FIRST_FETCH;
        if serial % 5 == 1 {
            let wall = self.host().wall().as_millis();
            let expires_s = wall / 1_000 + LIFETIME_S;
            let at = self.now() + Duration::from_millis(expires_s * 1_000 - wall);
            let token = self.observe(format!("{name} (expires)"), sign(1, &name, expires_s), issued);
            self.update(token, |token| {
                (token.valid_until, token.end) = (Some(at), Some(SecretEnd { acknowledged: None, at }));
            });
            return Some(());
        }
        let token = self.observe(name.clone(), sign(1, &name, u32::MAX.into()), issued);
        self.wait_until_served(token).await?;
        self.host().sleep(USED_FOR).await;
        let valid_until = if serial.is_multiple_of(5) { asked + MAX_STALE } else { self.now() };
        self.update(token, |token| token.valid_until = Some(valid_until));
        let end = self.end(serial, &name).await?;
        self.update(token, |token| token.end = Some(end));
        Some(())
    }

    /// Ends an issuer's token by an outage, a rotation, the issuer's removal or its deny-list.
    async fn end(&self, serial: usize, name: &str) -> Option<SecretEnd> {
        match serial % 5 {
            0 => {
                self.published.lock().remove(name);
                return Some(SecretEnd { acknowledged: None, at: self.now() + COMMIT_DELAY + MAX_STALE });
            }
            2 => {
                self.published.lock().insert(name.to_owned(), 2);
                let token = sign(2, name, u32::MAX.into());
                let issued = self.now() + REQUESTED_FETCH;
                // The commit that adds the new key withdraws the old one.
                self.wait_until_served(self.observe(format!("{name} (new key)"), token, issued)).await?;
            }
            3 => {
                let removal = json!({"kind": "issuer", "names": [name]});
                self.keys.post::<ChangeResponse>(serial, "/v1/delete", &removal).await?;
            }
            _denied => self.apply(serial, name, &["ann"]).await?,
        }
        let now = self.now();
        Some(SecretEnd { acknowledged: Some(now), at: now })
    }

    async fn apply(&self, serial: usize, name: &str, denied: &[&str]) -> Option<()> {
        let issuer = json!({
            "name": name, "url": name, "jwks_url": format!("http://{}:{PORT}/{name}", self.address),
            "allow_http": true, "algorithms": ["EdDSA"], "audiences": [AUDIENCE],
            "refresh_s": REFRESH.as_secs(), "max_stale_s": MAX_STALE.as_secs(), "deny": {"subjects": denied},
            "clients": [{"name": "all", "tenant": "free", "app": "web", "user_claim": "sub"}],
        });
        let text = json!({ "issuers": [issuer] }).to_string();
        let files: Value = json!({"files": [{"name": "issuer.yaml", "text": text}]});
        self.keys.post::<ChangeResponse>(serial, "/v1/apply", &files).await.map(drop)
    }

    /// Records a token that central can verify from `issued` on, and starts to try it. Returns its index in the history.
    fn observe(&self, key: String, token: String, issued: Mono) -> usize {
        let token: Arc<str> = token.into();
        let index = self.keys.operations.recorder.write(|history| {
            history.tokens.push(ObservedSecret {
                key,
                issued,
                valid_until: None,
                end: None,
                probes: Vec::new(),
            });
            history.tokens.len() - 1
        });
        for edge in &self.keys.edges {
            let this = self.clone();
            let edge = edge.clone();
            let token = Arc::clone(&token);
            self.keys.operations.spawn("token probes", async move {
                while !this.keys.stop.is_requested() {
                    if let Some(probe) = this.keys.probe(&edge, &token).await {
                        this.update(index, |observed| observed.probes.push(probe));
                    }
                    this.host().sleep(PROBE_INTERVAL).await;
                }
            });
        }
        index
    }

    /// Waits until an edge has served a token; `None` if the run ends first.
    async fn wait_until_served(&self, index: usize) -> Option<()> {
        while !self.keys.stop.is_requested() {
            if self.update(index, |token| token.probes.iter().any(|probe| probe.status == 200))? {
                return Some(());
            }
            self.host().sleep(POLL_INTERVAL).await;
        }
        None
    }

    async fn serve(self) {
        let Ok(listener) = self.host().listen(([0, 0, 0, 0], PORT).into()).await else { return };
        while let Ok((stream, _peer)) = listener.accept().await {
            let this = self.clone();
            let handler = Handler::immediate(move |request| this.respond(request.uri().path()));
            let options = HttpOptions { closes: true, omits_date: true, ..HttpOptions::default() };
            let serving = serve_connection(self.host(), stream, options, handler);
            self.keys.operations.spawn("provider connection", async move { drop(serving.await) });
        }
    }

    fn respond(&self, path: &str) -> Response<Body> {
        let key = self.published.lock().get(path.trim_start_matches('/')).copied();
        let mut response = Response::new(body::full(key.map(key_set).unwrap_or_default()));
        if key.is_none() {
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        }
        response
    }

    fn update<T>(&self, index: usize, change: impl FnOnce(&mut ObservedSecret) -> T) -> Option<T> {
        self.keys.operations.recorder.write(|history| history.tokens.get_mut(index).map(change))
    }

    const fn host(&self) -> &Host {
        self.keys.operations.operator.host()
    }

    fn now(&self) -> Mono {
        self.keys.operations.recorder.now()
    }
}

fn key_set(key: u8) -> String {
    jwt::write_key_set(&[TestSigner::new(key).public_key()])
}

fn sign(key: u8, issuer: &str, expires_s: u64) -> String {
    TestSigner::new(key).sign(&json!({"iss": issuer, "aud": AUDIENCE, "sub": "ann", "exp": expires_s}))
}
