//! Exchanges: a request gets its reply, and each way in which it can fail has its error.

use std::time::Duration;

use bytes::Bytes;
use wire::codec::{CodecError, MAX_MESSAGE};
use wire::control::{NodeAddr, StreamPurpose};
use wire::exchange::EDGE_QUERY;
use wire::frame::{FrameHeader, FrameKind};

use super::{DAY, Ends, Mesh};
use crate::{MeshConnection, MeshEndpoint, MeshError, PeerLinks, serve};

#[tokio::test]
async fn a_request_gets_the_reply_of_its_handler() {
    let nodes = Nodes::new().await;
    let serving = async {
        let (sender, receiver) = nodes.accept().await;
        serve(&EDGE_QUERY, sender, receiver, |query| async move { Some(query.to_uppercase()) }).await
    };
    assert_eq!(tokio::join!(nodes.request("ping", DAY), serving), (Ok("PING".to_owned()), Ok(())));
}

#[tokio::test]
async fn a_mesh_below_the_level_of_an_exchange_refuses_it() {
    let nodes = Nodes::new().await;
    let too_new = MeshError::Codec(CodecError::Level { required: 5, allowed: 4 });
    let request = Default::default();
    assert_eq!(nodes.near.send_request(&wire::exchange::ERASURE, &request).await.err(), Some(too_new));
}

#[tokio::test]
async fn a_request_without_a_reply_times_out_and_is_cancelled() {
    let nodes = Nodes::new().await;
    let request = nodes.request("ping", Duration::from_millis(50));
    let (result, (sender, _receiver)) = tokio::join!(request, nodes.accept());
    assert_eq!(result, Err(MeshError::TimedOut));
    sender.stopped().await;
    assert!(nodes.far.is_open(), "only the stream ends");
}

#[tokio::test]
async fn a_handler_without_a_reply_resets_the_stream() {
    let nodes = Nodes::new().await;
    let serving = async {
        let (sender, receiver) = nodes.accept().await;
        serve(&EDGE_QUERY, sender, receiver, |_query| async { None }).await
    };
    assert_eq!(tokio::join!(nodes.request("ping", DAY), serving), (Err(MeshError::Reset), Ok(())));
}

#[tokio::test]
async fn a_reply_of_the_wrong_kind_is_an_error() {
    let nodes = Nodes::new().await;
    let replying = async {
        let (mut sender, receiver) = nodes.accept().await;
        sender.send(FrameKind::RPC_REQUEST, "pong").await.unwrap();
        (sender, receiver)
    };
    let (result, _open) = tokio::join!(nodes.request("ping", DAY), replying);
    let found = Some(FrameKind::RPC_REQUEST);
    assert_eq!(result, Err(MeshError::Unexpected { expected: FrameKind::RPC_REPLY, found }));
}

#[tokio::test]
async fn a_request_of_the_wrong_kind_or_type_does_not_reach_the_handler() {
    let nodes = Nodes::new().await;
    let found = Some(FrameKind::DATA);
    let wrong_kind = nodes.serve_raw(FrameKind::DATA, 1, b"\x00").await;
    assert_eq!(wrong_kind, MeshError::Unexpected { expected: FrameKind::RPC_REQUEST, found });
    let cut_string = nodes.serve_raw(FrameKind::RPC_REQUEST, 2, b"\x09a").await;
    assert!(matches!(cut_string, MeshError::Codec(CodecError::Decode(_))), "{cut_string}");
}

#[tokio::test]
async fn an_oversized_request_is_neither_sent_nor_read() {
    let nodes = Nodes::new().await;
    let unsent = nodes.request(&"x".repeat(MAX_MESSAGE), DAY).await;
    assert!(matches!(unsent, Err(MeshError::Codec(CodecError::Encode(_)))), "{unsent:?}");

    let nodes = Nodes::new().await;
    let unread = nodes.serve_raw(FrameKind::RPC_REQUEST, MAX_MESSAGE + 1, b"").await;
    assert!(matches!(unread, MeshError::TooLong(_)), "{unread}");
}

#[tokio::test]
async fn an_oversized_reply_fails_at_both_ends() {
    let nodes = Nodes::new().await;
    let serving = async {
        let (sender, receiver) = nodes.accept().await;
        serve(&EDGE_QUERY, sender, receiver, |_query| async { Some("x".repeat(MAX_MESSAGE)) }).await
    };
    let (result, served) = tokio::join!(nodes.request("ping", DAY), serving);
    assert_eq!(result, Err(MeshError::Reset));
    assert!(matches!(served, Err(MeshError::Codec(CodecError::Encode(_)))), "{served:?}");
}

/// A central node that is connected to an edge.
struct Nodes {
    links: PeerLinks,
    edge: NodeAddr,
    near: MeshConnection,
    far: MeshConnection,
    _endpoint: MeshEndpoint,
}

impl Nodes {
    async fn new() -> Self {
        let mesh = Mesh::new("demo");
        let links = PeerLinks::new(mesh.endpoint("central/us/c1"));
        let endpoint = mesh.endpoint("edge/eu/e1");
        let identity = endpoint.identity();
        let edge = NodeAddr {
            name: identity.node,
            role: identity.role,
            region: identity.region,
            mesh: endpoint.local_addr().unwrap(),
        };
        let (near, far) = tokio::join!(links.connect(&edge), endpoint.accept());
        Self { links, edge, near: near.unwrap(), far: far.unwrap(), _endpoint: endpoint }
    }

    async fn request(&self, query: &str, timeout: Duration) -> Result<String, MeshError> {
        self.links.request(&self.edge, &EDGE_QUERY, &query.to_owned(), timeout).await
    }

    async fn accept(&self) -> Ends {
        let (opening, sender, receiver) = self.far.accept_stream().await.unwrap();
        assert!(matches!(opening, StreamPurpose::EdgeQuery(())), "{opening:?}");
        (sender, receiver)
    }

    /// The error of serving a frame with this header and payload.
    async fn serve_raw(&self, kind: FrameKind, len: usize, payload: &[u8]) -> MeshError {
        let (mut client, _replies) = self.near.open(EDGE_QUERY.purpose).await.unwrap();
        let frame = [&FrameHeader { kind, len }.bytes()[..], payload].concat();
        client.write_raw(Bytes::from(frame)).await.unwrap();
        let (sender, receiver) = self.accept().await;
        serve(&EDGE_QUERY, sender, receiver, |query| async { Some(query) }).await.unwrap_err()
    }
}
