//! Tests of the checks that keep a mesh of two releases at a format level that all of its nodes can read.

use central::api;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use wire::control::{ToCentral, ToEdge};

use crate::world::TestMesh;

#[tokio::test]
async fn a_new_mesh_starts_at_the_newest_level_and_refuses_an_older_edge() {
    let world = TestMesh::starting().await;
    let ToEdge::Welcome(welcome) = world.edge("new", 1, None).await.next().await else { panic!() };
    assert_eq!(welcome.level, wire::LEVEL);

    let mut old = world.open("old", 2, None, 4).await;
    let ToEdge::Unavailable { reason } = old.next().await else { panic!() };
    assert!(
        reason.contains(&format!("format level {}", wire::LEVEL)) && reason.contains("upgrade the edge"),
        "{reason}"
    );
    assert!(old.ended().await);
    world.stop().await;
}

#[tokio::test]
async fn the_level_is_not_raised_while_an_older_edge_is_attached_and_then_reaches_the_others() {
    let world = TestMesh::upgraded_from_level_4().await;
    let mut new = world.edge("new", 1, None).await;
    let ToEdge::Welcome(welcome) = new.next().await else { panic!() };
    assert_eq!(welcome.level, 4, "an upgrade alone raises nothing");
    let mut old = world.open("old", 2, None, 4).await;
    assert!(matches!(old.next().await, ToEdge::Welcome(_)));

    let (status, problem) = world.rejected_request(Method::POST, "/v1/level", json!({"to": 5})).await;
    assert_eq!(status, StatusCode::CONFLICT);
    assert!(format!("{problem:?}").contains("old knows only level 4"), "{problem:?}");

    old.write(&ToCentral::Bye).await;
    new.until(|message| matches!(message, ToEdge::Nodes { nodes, .. } if nodes.len() == 3)).await;
    new.until(|message| matches!(message, ToEdge::Nodes { nodes, .. } if nodes.len() == 2)).await;
    drop(old);
    while world
        .admin_request::<api::ChangeResponse>(Method::POST, "/v1/level", json!({"to": 5}))
        .await
        .is_err()
    {
        new.next().await;
    }
    assert_eq!(new.until(|message| matches!(message, ToEdge::Level(_))).await, ToEdge::Level(5));
    let status: api::StatusResponse =
        world.admin_request(Method::GET, "/v1/status", Value::Null).await.unwrap();
    assert_eq!(status.level, 5);
    world.stop().await;
}

#[tokio::test]
async fn a_change_that_needs_a_higher_level_is_refused_until_the_level_is_raised() {
    let world = TestMesh::upgraded_from_level_4().await;
    drop(world.edge("new", 1, None).await);
    let file = "tenants: [{name: acme}]
budgets: [{name: b, mesh: true, unit: usd, window: day, limit: 5}]";

    let (_status, problem) = world.rejected_request(Method::POST, "/v1/apply", crate::files(file)).await;
    assert!(format!("{problem:?}").contains("portolan nodes level 5"), "{problem:?}");

    let raised: api::ChangeResponse =
        world.admin_request(Method::POST, "/v1/level", json!({"to": 5})).await.unwrap();
    let applied: api::ChangeResponse =
        world.admin_request(Method::POST, "/v1/apply", crate::files(file)).await.unwrap();
    assert_eq!((applied.epoch.0, applied.changed), (raised.epoch.0 + 1, true));
    world.stop().await;
}
