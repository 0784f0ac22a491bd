//! Clients that keep realtime sessions open, the model server's side of them, and an operator who adds a budget meanwhile.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use egress::transport::websocket::{self, Message, Role, UpgradedSocket};
use futures_util::{SinkExt as _, StreamExt as _};
use http::header::{
    AUTHORIZATION, CONNECTION, HOST, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use runtime::{Host, StopToken};
use serde_json::json;
use test_kit::{Body, Connection, body};

use super::ConfigOperator;
use super::operator::outcome;
use crate::backend::Backend;
use crate::deployment::{CALLS, MODELS};
use crate::history::{
    HistoryRecorder, SESSION_BUDGET, SESSION_BUDGET_CENTS, SESSION_MODEL, SessionResponse, WriteOutcome,
};
use crate::scenario::Topology;

const KEY: &str = "sk-of-a-speaker-0123456789abcdef0123456789abcdef";
/// This key is added together with the budget, so an edge that accepts it has the budget.
const WITNESS_KEY: &str = "sk-of-a-witness-0123456789abcdef0123456789abcdef";
/// Marks a request that was sent to an edge that had the budget.
const UNDER_BUDGET: &str = "under the budget";
const BUDGET_DELAY: Duration = Duration::from_secs(2);
const TURN_TIME: Duration = Duration::from_millis(150);
const PATIENCE: Duration = Duration::from_secs(10);
const MAX_EVENT_BYTES: usize = 1 << 16;

/// The tenant `voice`, and its model at every server that is not a provider. A response costs one cent.
pub fn session_objects(topology: &Topology, ground: &dyn Backend) -> String {
    let servers = topology.server.iter().filter(|server| !server.provider);
    let replicas: Vec<_> = servers
        .map(|one| json!({"name": one.name, "region": one.region, "url": format!("http://{}:{MODELS}", ground.address(&one.name))}))
        .collect();
    let price = json!({"input": 0, "output": 1_000});
    json!({
        "models": [{"name": SESSION_MODEL, "operations": ["realtime"], "context": 100, "output_cap": 10, "price": price, "replicas": replicas}],
        "tenants": [{"name": "voice"}],
        "apps": [{"tenant": "voice", "name": "web"}],
        "keys": [{"name": "speaker", "tenant": "voice", "app": "web", "secret": KEY}],
    })
    .to_string()
}

impl ConfigOperator {
    /// Gives the tenant a strict budget, once its sessions are open.
    pub fn start_limiting_sessions(&self, stop: StopToken) {
        let limit = format!("0.{SESSION_BUDGET_CENTS:02}");
        let change = json!({
            "budgets": [{"name": SESSION_BUDGET, "tenant": "voice", "unit": "usd", "window": "total", "limit": limit}],
            "keys": [{"name": "witness", "tenant": "voice", "app": "web", "secret": WITNESS_KEY}],
        });
        let this = self.clone();
        self.spawn("session budget", async move {
            for turn in (0..).take_while(|_| !stop.is_requested()) {
                this.operator.host().sleep(BUDGET_DELAY).await;
                let applied = this.operator.apply(&this.centrals.at(turn), &change.to_string()).await;
                if matches!(outcome(applied), WriteOutcome::Acked(_)) {
                    return;
                }
            }
        });
    }
}

/// Accepts a session at a model server.
pub(super) fn accept(
    host: &Host,
    recorder: &HistoryRecorder,
    request: Request<Bytes>,
) -> io::Result<Response<Body>> {
    let key = request.headers().get(SEC_WEBSOCKET_KEY).ok_or(io::ErrorKind::InvalidInput)?;
    let head = Response::builder().status(101).header(CONNECTION, "Upgrade").header(UPGRADE, "websocket");
    let head = head.header(SEC_WEBSOCKET_ACCEPT, websocket::accept_key(key.as_bytes()));
    drop(host.spawn("session", respond(host.clone(), recorder.clone(), request)));
    head.body(body::full("")).map_err(io::Error::other)
}

async fn respond(host: Host, recorder: HistoryRecorder, request: Request<Bytes>) -> Option<()> {
    let mut socket =
        websocket::socket(hyper::upgrade::on(request).await.ok()?, Role::Server, MAX_EVENT_BYTES).await;
    let response = json!({"id": "r", "usage": {"input_tokens": 5, "output_tokens": 10}});
    loop {
        let is_under_budget = next_event(&mut socket, "response.create").await?.contains(UNDER_BUDGET);
        for kind in ["response.created", "response.done"] {
            host.sleep(TURN_TIME / 2).await;
            socket.send(json!({"type": kind, "response": response}).to_string().into()).await.ok()?;
        }
        let served = SessionResponse { at: recorder.now(), is_under_budget };
        recorder.write(|history| history.session_responses.push(served));
    }
}

async fn next_event(socket: &mut UpgradedSocket, kind: &str) -> Option<String> {
    loop {
        if let Message::Text(event) = socket.next().await?.ok()?
            && event.contains(kind)
        {
            return Some(event.to_string());
        }
    }
}

/// A client that asks one edge for response after response, and opens another session when one ends.
#[derive(Debug)]
pub struct SessionClient {
    /// Its machine.
    pub host: Host,
    /// The edge's name.
    pub edge: String,
}

impl SessionClient {
    /// Talks until `stop`.
    pub async fn run(self, stop: StopToken) {
        while !stop.is_requested() {
            self.talk(&stop).await;
            self.host.sleep(TURN_TIME * 4).await;
        }
    }

    async fn talk(&self, stop: &StopToken) -> Option<()> {
        let handshake = Request::get(format!("/v1/realtime?model={SESSION_MODEL}"))
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, "websocket")
            .header(SEC_WEBSOCKET_VERSION, "13")
            .header(SEC_WEBSOCKET_KEY, "dGhlIHNhbXBsZSBub25jZQ==");
        let upgraded = hyper::upgrade::on(self.send(handshake, KEY).await?).await.ok()?;
        let mut socket = websocket::socket(upgraded, Role::Client, MAX_EVENT_BYTES).await;
        let mut has_budget = false;
        while !stop.is_requested() {
            has_budget =
                has_budget || self.send(Request::get("/v1/models"), WITNESS_KEY).await?.status() == 200;
            let event = json!({"type": "response.create", "response": {"instructions": has_budget.then_some(UNDER_BUDGET)}});
            socket.send(event.to_string().into()).await.ok()?;
            self.host.timeout(PATIENCE, next_event(&mut socket, "response.done")).await.ok()??;
            self.host.sleep(TURN_TIME).await;
        }
        Some(())
    }

    async fn send(&self, head: http::request::Builder, key: &str) -> Option<Response<Incoming>> {
        let request = head
            .header(HOST, &self.edge)
            .header(AUTHORIZATION, format!("Bearer {key}"))
            .body(Full::default())
            .ok()?;
        let exchange = async {
            let stream = self.host.connect(&self.edge, CALLS).await.ok()?;
            Connection::http1(&self.host, stream).await.ok()?.send(request).await.ok()
        };
        self.host.timeout(PATIENCE, exchange).await.ok()?
    }
}
