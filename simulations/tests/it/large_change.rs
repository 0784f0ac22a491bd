//! Tests a configuration change that spans several log entries and several messages to an edge.

#![cfg(test)]

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use base::{Epoch, Role};
use mesh::{
    ConnectionPurpose, ExpectedPeer, FrameReceiver, FrameSender, MeshConnection, MeshEndpoint,
    NodeCredentials,
};
use runtime::Host;
use serde_json::json;
use simulations::deployment::{Deployment, MESH, MeshLayout};
use simulations::engine::{EngineOptions, run};
use wire::catalog::{Catalog, Change};
use wire::control::{Hello, StreamPurpose, ToCentral, ToEdge};
use wire::frame::FrameKind;

const CENTRAL: &str = "central-eu";
const TENANTS: usize = 6_000;

#[test]
fn a_large_change_is_one_epoch_reaches_edges_in_parts_and_can_be_applied_as_printed() {
    let run = run(&EngineOptions::seed(1), |world| async move {
        let layout = MeshLayout { centrals: vec!["eu"], ..MeshLayout::default() };
        let mesh = Deployment::new(&world, &layout).await.unwrap();
        let central = mesh.machine(CENTRAL).unwrap().at(MESH);

        let early = mesh.add_edge_identity(&world, "e1").await.unwrap().start();
        let mut session = early.spawn("attach", Session::attach(early.clone(), central)).await.unwrap();
        assert_eq!(session.next_catalog().await.0.epoch, Epoch(0));

        // Long names make a few objects span more than one log entry.
        let tenants: Vec<_> = (0..TENANTS).map(|n| json!({ "name": format!("t{n:060}") })).collect();
        let applied = mesh.apply(CENTRAL, &json!({ "tenants": tenants }).to_string()).await.unwrap();
        assert_eq!(applied.epoch, Epoch(1));
        let (by_delta, parts) = session.next_catalog().await;
        assert!(parts > 1, "{parts} parts");
        assert_eq!(by_delta.tenants.len(), TENANTS);
        drop(session);

        mesh.start(CENTRAL);
        let late = mesh.add_edge_identity(&world, "e2").await.unwrap().start();
        let mut session = late.spawn("attach", Session::attach(late.clone(), central)).await.unwrap();
        let (by_snapshot, parts) = session.next_catalog().await;
        assert!(parts > 1, "{parts} parts");
        assert!(by_snapshot == by_delta, "the snapshot differs from the delta");

        let printed = mesh.operator().catalog(CENTRAL).await.unwrap();
        assert!(!mesh.apply(CENTRAL, &printed.catalog.to_string()).await.unwrap().changed);
    });
    run.unwrap();
}

/// The control session of an edge that only receives.
struct Session {
    receiver: FrameReceiver,
    _sender: FrameSender,
    _connection: MeshConnection,
    _endpoint: MeshEndpoint,
}

impl Session {
    /// Connects, and opens sessions until central welcomes one.
    async fn attach(host: Host, central: SocketAddr) -> Self {
        let credentials = NodeCredentials::load(&host, Path::new("/credentials")).await.unwrap();
        let endpoint = MeshEndpoint::bind(&host, ([0, 0, 0, 0], MESH).into(), credentials).unwrap();
        let expected = ExpectedPeer::role(Role::Central);
        let connection = endpoint.connect(central, &expected, ConnectionPurpose::Calls).await.unwrap();
        let hello = ToCentral::Hello(Hello {
            level: wire::LEVEL,
            build: "test".into(),
            boot: 1,
            resume: None,
            last: None,
            mesh: endpoint.local_addr().unwrap(),
            have: None,
            progress: None,
        });
        for _attempt in 0..100 {
            let (mut sender, mut receiver) = connection.open(StreamPurpose::Control).await.unwrap();
            sender.send(FrameKind::TO_CENTRAL, &hello).await.unwrap();
            if let ToEdge::Welcome(_) = receiver.expect(FrameKind::TO_EDGE).await.unwrap() {
                return Self { receiver, _sender: sender, _connection: connection, _endpoint: endpoint };
            }
            host.sleep(Duration::from_millis(100)).await;
        }
        panic!("central welcomed no session");
    }

    /// The objects of the next snapshot or delta, and the number of parts that preceded it.
    async fn next_catalog(&mut self) -> (Catalog, usize) {
        let mut catalog = Catalog::default();
        let mut parts = 0;
        loop {
            let (changes, epoch) = match self.receiver.expect(FrameKind::TO_EDGE).await.unwrap() {
                ToEdge::Part(part) => (part.changes, None),
                ToEdge::Delta { changes, epoch, .. } => (changes, Some(epoch)),
                ToEdge::Snapshot { objects, epoch, .. } => {
                    (objects.into_iter().map(Change::Put).collect(), Some(epoch))
                }
                _other => continue,
            };
            changes.into_iter().for_each(|change| catalog.apply(change));
            match epoch {
                Some(epoch) => return (Catalog { epoch, ..catalog }, parts),
                None => parts += 1,
            }
        }
    }
}
