//! The queries that central and other edges send to an edge over the mesh.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use base::Role;
use mesh::pki::{self, IssuedCertificate};
use mesh::{ConnectionPurpose, ExpectedPeer, FrameReceiver, MeshConnection, MeshEndpoint, NodeCredentials};
use runtime::Host;
use serde::Serialize;
use serde::de::DeserializeOwned;
use telemetry::recent::RecentQuery;
use tokio::sync::Mutex;
use wire::control::StreamPurpose;
use wire::edge_query::EdgeQuery;
use wire::exchange;
use wire::explain::{RouteQuery, RouteReply};
use wire::frame::FrameKind;
use wire::responses::{StoreReply, StoreRequest};
use wire::verification::{VerificationReply, VerificationRequest};

use super::server::{Behaviour, MockServer};
use super::world::TestEdge;

#[tokio::test]
async fn an_edge_resets_each_exchange_that_a_node_of_the_wrong_role_starts() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_config, _catalog| {}).await;
    let for_central = [
        exchange::REFUSAL.purpose,
        exchange::VERIFICATION.purpose,
        exchange::ROUTE_QUERY.purpose,
        exchange::PLAYGROUND.purpose,
        exchange::REQUESTS.purpose,
        exchange::CAPTURE.purpose,
        exchange::EDGE_QUERY.purpose,
    ];
    let for_edges = [
        exchange::REPLAY.purpose,
        exchange::STORED.purpose,
        exchange::RESPONSES.purpose,
        exchange::FEEDBACK.purpose,
        exchange::SIBLING_CACHE.purpose,
    ];
    for (from, purposes) in [("edge/here", &for_central[..]), ("central/here", &for_edges[..])] {
        let connection = Box::pin(world.queries.connection(from)).await;
        for purpose in purposes {
            // A handler would wait for the request, which never comes.
            let (_open, mut receiver) = connection.open(*purpose).await.unwrap();
            let ended = world.host.timeout(Duration::from_secs(30), receiver.recv()).await;
            assert_eq!(ended.ok(), Some(Err(mesh::MeshError::Reset)), "{purpose:?}");
        }
    }
}

/// Queries one edge, as any node of its mesh.
pub(super) struct QueryClient {
    host: Host,
    authority: IssuedCertificate,
    edge: SocketAddr,
    /// The open connections, by `ROLE/REGION` of the querying node.
    connections: Mutex<BTreeMap<String, (MeshEndpoint, MeshConnection)>>,
}

impl QueryClient {
    pub(super) fn new(authority: &IssuedCertificate, edge: SocketAddr) -> Self {
        let host = Host::real();
        host.formats().raise(base::level::NEWEST_LEVEL);
        Self { host, authority: authority.clone(), edge, connections: Mutex::default() }
    }

    pub(super) async fn explain(&self, query: RouteQuery) -> RouteReply {
        reply(&mut self.send("central/here", StreamPurpose::RouteQuery(()), &query).await).await
    }

    pub(super) async fn verify(&self, request: &VerificationRequest) -> VerificationReply {
        reply(&mut self.send("central/here", StreamPurpose::Verification(()), request).await).await
    }

    /// Queries the cache, the content log or the MCP servers as a central node of the region `reader`.
    pub(super) async fn query<T: DeserializeOwned>(&self, reader: &str, query: &EdgeQuery) -> T {
        self.exchange_json(reader, StreamPurpose::EdgeQuery(()), query).await
    }

    /// Queries the recent requests as a central node of the region `reader`.
    pub(super) async fn recent<T: DeserializeOwned>(&self, reader: &str, query: &RecentQuery) -> T {
        self.exchange_json(reader, StreamPurpose::Requests(()), query).await
    }

    /// Queries the response store as another edge.
    pub(super) async fn stored(&self, request: &StoreRequest) -> StoreReply {
        let mut receiver = self.send("edge/here", StreamPurpose::Responses(()), request).await;
        let mut encoded = Vec::new();
        while let Some(frame) = receiver.recv().await.unwrap() {
            encoded.extend(frame.payload);
        }
        wire::codec::decode_state(&encoded).unwrap()
    }

    async fn exchange_json<T: DeserializeOwned>(
        &self,
        reader: &str,
        purpose: StreamPurpose,
        query: &impl Serialize,
    ) -> T {
        let json = serde_json::to_string(query).unwrap();
        let mut receiver = self.send(&format!("central/{reader}"), purpose, &json).await;
        serde_json::from_str(&reply::<String>(&mut receiver).await).unwrap()
    }

    async fn send(&self, from: &str, purpose: StreamPurpose, request: &impl Serialize) -> FrameReceiver {
        let (mut sender, receiver) = Box::pin(self.connection(from)).await.open(purpose).await.unwrap();
        sender.send(FrameKind::RPC_REQUEST, request).await.unwrap();
        sender.finish().unwrap();
        receiver
    }

    async fn connection(&self, from: &str) -> MeshConnection {
        let host = &self.host;
        let mut connections = self.connections.lock().await;
        if let Some((_endpoint, open)) = connections.get(from).filter(|(_endpoint, known)| known.is_open()) {
            return open.clone();
        }
        let identity = format!("portolan://test/{from}/querier").parse().unwrap();
        let issued = pki::issue(host, &self.authority, &identity, Duration::from_secs(3_600)).unwrap();
        let credentials =
            NodeCredentials::from_pem(host, &issued.certificate, &issued.key, &self.authority.certificate);
        let endpoint = MeshEndpoint::bind(host, ([127, 0, 0, 1], 0).into(), credentials.unwrap()).unwrap();
        let expected = ExpectedPeer::role(Role::Edge);
        let connection = endpoint.connect(self.edge, &expected, ConnectionPurpose::Calls).await.unwrap();
        connections.insert(from.to_owned(), (endpoint, connection.clone()));
        connection
    }
}

async fn reply<T: DeserializeOwned>(receiver: &mut FrameReceiver) -> T {
    receiver.expect(FrameKind::RPC_REPLY).await.unwrap()
}
