//! Model servers that register themselves over plain HTTP, and an operator who watches which of them central lists.

use std::time::Duration;

use bytes::Bytes;
use central::api::{CreatedReplicaToken, ReplicaTokenRow};
use http::header::{AUTHORIZATION, HOST};
use http::{Method, Request, StatusCode};
use http_body_util::Full;
use runtime::{Host, StopToken};
use serde_json::json;

use super::CentralMembers;
use crate::deployment::{CALLS, MODELS};
use crate::history::{HistoryRecorder, RegistrationEvent, ReplicaListing};
use crate::http::{ExchangeError, exchange};
use crate::operator::SimOperator;
use crate::scenario::{ServerSpec, Topology};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A registration may wait for each of three central nodes.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(15);
const LISTING_INTERVAL: Duration = Duration::from_millis(500);
const TOKENS_PATH: &str = "/v1/replica-tokens";

/// The part of a model server that keeps it registered. It runs in the server's process, and so dies with it.
#[derive(Clone, Debug)]
pub struct Registrant {
    name: String,
    url: String,
    token: String,
    /// The edges of its region. The first that responds gets every heartbeat, so the others miss them all.
    edges: Vec<String>,
    recorder: HistoryRecorder,
}

impl Registrant {
    /// Issues a token, named after the server, through the central node `node`.
    ///
    /// # Errors
    /// [`ExchangeError`] if central refuses.
    pub async fn issue(
        (operator, node): (&SimOperator, &str),
        topology: &Topology,
        (server, address): (&ServerSpec, String),
        recorder: &HistoryRecorder,
    ) -> Result<Self, ExchangeError> {
        // Simulated machines are found by name, and real processes by address.
        let kind = if address.parse::<std::net::IpAddr>().is_ok() { "networks" } else { "domains" };
        let request = json!({"model": server.serves.first(), "name": server.name, "regions": [server.region], (kind): [address]});
        let created: CreatedReplicaToken = operator.ask(node, Method::POST, TOKENS_PATH, &request).await?;
        let edges = topology.edge_spots().into_iter().filter(|edge| edge.region == server.region);
        Ok(Self {
            name: server.name.clone(),
            url: format!("http://{address}:{MODELS}"),
            token: created.token,
            edges: edges.map(|edge| edge.name).collect(),
            recorder: recorder.clone(),
        })
    }

    /// Registers, sends heartbeats, and registers again whenever an edge does not know the server.
    pub(super) async fn run(self, host: Host) {
        let mut is_registered = false;
        loop {
            let due = host.now() + HEARTBEAT_INTERVAL;
            let status = match is_registered {
                true => self.post(&host, "heartbeat", json!({"name": self.name}), HEARTBEAT_INTERVAL).await,
                false => {
                    self.post(
                        &host,
                        "register",
                        json!({"name": self.name, "url": self.url}),
                        REGISTER_TIMEOUT,
                    )
                    .await
                }
            };
            if let Some(status) = status {
                is_registered = status.is_success();
                let event = RegistrationEvent {
                    server: self.name.clone(),
                    at: self.recorder.now(),
                    status: status.as_u16(),
                };
                self.recorder.write(|history| history.registrations.push(event));
            }
            host.sleep_until(due).await;
        }
    }

    /// The status from the first edge that serves the request.
    async fn post(
        &self,
        host: &Host,
        action: &str,
        body: serde_json::Value,
        timeout: Duration,
    ) -> Option<StatusCode> {
        for edge in &self.edges {
            let request = Request::post(format!("/v1/replicas/{action}"))
                .header(HOST, edge)
                .header(AUTHORIZATION, format!("Bearer {}", self.token))
                .body(Full::new(Bytes::from(body.to_string())))
                .ok()?;
            let Ok(Ok(stream)) = host.timeout(HEARTBEAT_INTERVAL, host.connect(edge, CALLS)).await else {
                continue;
            };
            match exchange(host, stream, request, timeout).await {
                Ok(response) if !response.status().is_server_error() => return Some(response.status()),
                Ok(_) | Err(_) => {}
            }
        }
        None
    }
}

/// Reads the registered servers through each central node in turn until `stop`. The read is linearizable.
pub fn watch_registrations(
    operator: &SimOperator,
    centrals: &CentralMembers,
    recorder: &HistoryRecorder,
    stop: &StopToken,
) {
    let asking = operator.clone();
    let centrals = centrals.clone();
    let recorder = recorder.clone();
    let stop = stop.clone();
    drop(operator.host().spawn("registration watcher", async move {
        for turn in (0..).take_while(|_turn| !stop.is_requested()) {
            let started = recorder.now();
            let node = centrals.at(turn);
            let reading = asking.ask::<Vec<ReplicaTokenRow>>(&node, Method::GET, TOKENS_PATH, &());
            if let Ok(Ok(tokens)) = asking.host().timeout(HEARTBEAT_INTERVAL, reading).await {
                let servers = tokens
                    .into_iter()
                    .filter(|token| token.replicas > 0)
                    .map(|token| token.name.into())
                    .collect();
                let listing = ReplicaListing { started, ended: recorder.now(), servers };
                recorder.write(|history| history.listings.push(listing));
            }
            asking.host().sleep(LISTING_INTERVAL).await;
        }
    }));
}
