//! An operator who mints keys, then keeps, revokes or rotates them or lets them expire, and tries each secret at every
//! edge. The requests list models, so they are neither billed nor forwarded.

use std::time::Duration;

use bytes::Bytes;
use central::api::{ChangeResponse, IssuedKey, KeyPage};
use http::header::{AUTHORIZATION, HOST};
use http::{Method, Request};
use http_body_util::Full;
use runtime::StopToken;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::ConfigOperator;
use crate::deployment::CALLS;
use crate::history::{KeyListing, ObservedSecret, SecretEnd, SecretProbe};
use crate::http::exchange;

/// The time for which a key is used before it is revoked, paused or rotated.
const USED_FOR: Duration = Duration::from_secs(2);
const OVERLAP: Duration = Duration::from_secs(2);
const LIFETIME: Duration = Duration::from_secs(4);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A request to a node that is cut off is given up after this long.
const PATIENCE: Duration = Duration::from_secs(2);
/// Longer than the 2 s for which an edge may hold a JWT with an unknown signing key.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Mints keys of the tenant `free`.
#[derive(Clone, Debug)]
pub struct KeyOperator {
    /// The admin client and the recorder.
    pub operations: ConfigOperator,
    /// The edges at which every secret is tried.
    pub edges: Vec<String>,
    /// Ends all of its work.
    pub stop: StopToken,
}

impl KeyOperator {
    /// Mints a key and lists all keys at each `interval`.
    pub fn start(&self, interval: Duration) {
        let this = self.clone();
        self.operations.spawn("key operator", async move {
            for serial in (0..).take_while(|_serial| !this.stop.is_requested()) {
                let managing = this.clone();
                let listing = this.clone();
                this.operations.spawn("key", async move {
                    let _until_stopped = managing.manage(serial).await;
                });
                this.operations.spawn("key listing", async move { listing.list(serial).await });
                this.operations.operator.host().sleep(interval).await;
            }
        });
    }

    /// Takes one key through the lifecycle that its serial selects.
    async fn manage(&self, serial: usize) -> Option<()> {
        let name = format!("minted-{serial}");
        let recorder = &self.operations.recorder;
        let lifetime = (serial % 4 == 3).then_some(LIFETIME);
        let seconds = lifetime.map(|time| time.as_secs());
        let mint = json!({"name": name, "tenant": "free", "app": "web", "id": name, "expires_in_s": seconds});
        let asked = recorder.now();
        let first = self.observe(self.post(serial, "/v1/keys", &mint).await?);
        if let Some(lifetime) = lifetime {
            let end = SecretEnd { acknowledged: None, at: recorder.now() + lifetime };
            self.update(first, |secret| {
                (secret.valid_until, secret.end) = (Some(asked + lifetime), Some(end));
            });
        }
        if ![1, 2].contains(&(serial % 4)) {
            return Some(());
        }
        self.operations.operator.host().sleep(USED_FOR).await;
        let overlap = if serial % 4 == 2 { OVERLAP } else { Duration::ZERO };
        let valid_until = recorder.now() + overlap;
        self.update(first, |secret| secret.valid_until = Some(valid_until));
        if serial % 8 == 5 {
            let pause = json!({"kind": "key", "names": [name], "fields": ["paused=true"]});
            self.post::<ChangeResponse>(serial, "/v1/set", &pause).await?;
        } else if overlap.is_zero() {
            self.post::<ChangeResponse>(serial, &format!("/v1/keys/{name}/revoke"), &Value::Null).await?;
        } else {
            let rotation = json!({"id": "rotation", "overlap_s": overlap.as_secs()});
            self.observe(self.post(serial, &format!("/v1/keys/{name}/rotate"), &rotation).await?);
        }
        let now = recorder.now();
        self.update(first, |secret| {
            secret.end = Some(SecretEnd { acknowledged: Some(now), at: now + overlap });
        });
        Some(())
    }

    /// Repeats a request at each central node in turn until it is acknowledged; `None` if the run ends first.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        first: usize,
        path: &str,
        body: &Value,
    ) -> Option<T> {
        let ConfigOperator { operator, centrals, .. } = &self.operations;
        for turn in (first..).take_while(|_turn| !self.stop.is_requested()) {
            let node = centrals.at(turn);
            let asking = operator.ask::<T>(&node, Method::POST, path, body);
            if let Ok(Ok(response)) = operator.host().timeout(PATIENCE, asking).await {
                return Some(response);
            }
            operator.host().sleep(RETRY_DELAY).await;
        }
        None
    }

    async fn list(&self, turn: usize) {
        let ConfigOperator { operator, centrals, recorder } = &self.operations;
        let started = recorder.now();
        let node = centrals.at(turn);
        let asking = operator.ask::<KeyPage>(&node, Method::GET, "/v1/keys?owner=api&limit=1000", &());
        if let Ok(Ok(page)) = operator.host().timeout(PATIENCE, asking).await {
            let keys = page.items.into_iter().map(|key| key.name.into()).collect();
            recorder.write(|history| history.key_listings.push(KeyListing { started, keys }));
        }
    }

    /// Records a secret and starts to try it, unless its response was lost. Returns its index in the history.
    fn observe(&self, issued: IssuedKey) -> usize {
        let recorder = &self.operations.recorder;
        let key = issued.name.to_string();
        let now = recorder.now();
        let index = recorder.write(|history| {
            history.secrets.push(ObservedSecret {
                key,
                issued: now,
                valid_until: None,
                end: None,
                probes: Vec::new(),
            });
            history.secrets.len() - 1
        });
        let Some(secret) = issued.secret else { return index };
        for edge in &self.edges {
            let this = self.clone();
            let edge = edge.clone();
            let secret = secret.clone();
            self.operations.spawn("key probes", async move {
                while !this.stop.is_requested() {
                    if let Some(probe) = this.probe(&edge, &secret).await {
                        this.update(index, |observed| observed.probes.push(probe));
                    }
                    this.operations.operator.host().sleep(PROBE_INTERVAL).await;
                }
            });
        }
        index
    }

    pub(super) async fn probe(&self, edge: &str, secret: &str) -> Option<SecretProbe> {
        let host = self.operations.operator.host();
        let recorder = &self.operations.recorder;
        let request = Request::get("/v1/models")
            .header(HOST, edge)
            .header(AUTHORIZATION, format!("Bearer {secret}"))
            .body(Full::new(Bytes::new()))
            .ok()?;
        let stream = host.timeout(PATIENCE, host.connect(edge, CALLS)).await.ok()?.ok()?;
        let sent = recorder.now();
        let status = exchange(host, stream, request, PROBE_TIMEOUT).await.ok()?.status().as_u16();
        Some(SecretProbe { edge: edge.to_owned(), sent, ended: recorder.now(), status })
    }

    fn update(&self, index: usize, change: impl FnOnce(&mut ObservedSecret)) {
        self.operations.recorder.write(|history| history.secrets.get_mut(index).map(change));
    }
}
