//! An epoch's diff, rollbacks on a base, the presets and the nodes' certificates.

use central::api;
use central_core::plan::CatalogDiff;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::world::{TEST_TIMEOUT, TestMesh};
use crate::{FILE, files};

async fn get<T: DeserializeOwned>(world: &TestMesh, path: &str) -> T {
    world.admin_request(Method::GET, path, json!(null)).await.unwrap()
}

async fn change(world: &TestMesh, path: &str, body: serde_json::Value) {
    assert!(world.admin_request::<api::ChangeResponse>(Method::POST, path, body).await.unwrap().changed);
}

fn objects(diff: &CatalogDiff) -> Vec<&str> {
    diff.steps.iter().map(|step| step.object.as_str()).collect()
}

#[tokio::test]
async fn an_epoch_lists_its_changes_and_those_of_a_rollback_which_keeps_revocations() {
    let world = TestMesh::start().await;
    change(&world, "/v1/apply", files(FILE)).await;
    change(&world, "/v1/apply", files(&FILE.replace("limit: 1000", "limit: 5"))).await;
    change(&world, "/v1/apply", files("tenants: [{name: later}]")).await;
    change(&world, "/v1/keys/k/revoke", json!(null)).await;

    let second: api::EpochResponse = get(&world, "/v1/epochs/2").await;
    assert_eq!((second.current.0, objects(&second.changes)), (4, vec!["budget b"]));
    let limit = &second.changes.steps[0].fields[0];
    assert_eq!((limit.before.as_deref(), limit.after.as_deref()), (Some("1000"), Some("5")));
    assert_eq!(objects(&second.undo), ["tenant later", "budget b"]);

    let (status, _problem) = world
        .rejected_request(Method::POST, "/v1/rollback", json!({"to": 1, "base": 3, "restore_access": true}))
        .await;
    assert_eq!(status, StatusCode::CONFLICT);
    change(&world, "/v1/rollback", json!({"to": 1, "base": 4, "restore_access": true})).await;
    assert_eq!(get::<api::EpochResponse>(&world, "/v1/epochs/5").await.changes, second.undo);

    for absent in ["/v1/epochs/0", "/v1/epochs/6"] {
        assert_eq!(world.rejected_request(Method::GET, absent, json!(null)).await.0, StatusCode::NOT_FOUND);
    }
    world.stop().await;
}

#[tokio::test]
async fn a_large_diff_counts_the_objects_that_it_omits() {
    let world = TestMesh::start().await;
    let tenants: Vec<_> = (0..230).map(|n| json!({ "name": format!("t{n}") })).collect();
    change(&world, "/v1/apply", files(&json!({ "tenants": tenants }).to_string())).await;
    let first: api::EpochResponse = get(&world, "/v1/epochs/1").await;
    assert_eq!((first.changes.steps.len(), first.changes.omitted), (200, 30));
    world.stop().await;
}

#[tokio::test]
async fn presets_and_certificates_are_listed() {
    let world = TestMesh::start().await;
    let listed: api::PresetsResponse = get(&world, "/v1/presets").await;
    assert_eq!(listed.presets["anthropic"]["base_url"], "https://api.anthropic.com");
    // A node enters the registry shortly after its start.
    let listed = async {
        loop {
            let certificates: api::NodeCertificatesResponse = get(&world, "/v1/certificates").await;
            if let Some(own) = certificates.nodes.into_iter().find(|row| row.name.as_str() == "c1") {
                return own;
            }
        }
    };
    let own = world.host.timeout(TEST_TIMEOUT, listed).await.unwrap();
    assert!(own.expires.unwrap() > world.host.wall());
    world.stop().await;
}
