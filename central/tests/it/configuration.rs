//! Large configurations, and the secrets in a configuration.

use base::Epoch;
use central::api;
use http::{Method, StatusCode};
use serde_json::json;
use wire::catalog::{Catalog, Change};
use wire::control::ToEdge;

use crate::files;
use crate::world::{EdgeSession, TestMesh};

// On one thread of a busy machine, the change could delay the keep-alives past the connection's idle timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_large_change_is_one_epoch_reaches_edges_in_parts_and_can_be_applied_as_printed() {
    let world = TestMesh::start().await;
    let mut attached = world.edge("e1", 1, None).await;
    assert_eq!(receive(&world, "e1", &mut attached).await.0.epoch, Epoch(0));
    // Long names make a few objects span more than one log entry.
    let tenants: Vec<_> = (0..6_000).map(|n| json!({ "name": format!("t{n:060}") })).collect();
    let applied = apply(&world, &json!({ "tenants": tenants }).to_string()).await.unwrap();
    assert_eq!(applied.epoch, Epoch(1));
    let (by_delta, parts) = receive(&world, "e1", &mut attached).await;
    assert!(parts > 1 && by_delta.tenants.len() == 6_000, "{parts} parts");
    drop(attached);

    let world = world.restart().await;
    let (by_snapshot, parts) = receive(&world, "e2", &mut world.edge("e2", 1, None).await).await;
    assert!(parts > 1 && by_snapshot == by_delta, "{parts} parts");
    let printed: api::CatalogResponse =
        world.admin_request(Method::GET, "/v1/catalog", json!(null)).await.unwrap();
    assert!(!apply(&world, &printed.catalog.to_string()).await.unwrap().changed);
    world.stop().await;
}

#[tokio::test]
async fn a_sealed_credential_reaches_no_other_origin() {
    let world = TestMesh::start().await;
    let provider = |url: &str, more: &str| format!("providers: [{{name: p, base_url: '{url}'{more}}}]");
    let (first, second) = ("http://127.0.0.1:9", "http://127.0.0.1:19");
    let needs_credential = async |text: &str| {
        let refusal = apply(&world, text).await.unwrap_err();
        assert!(refusal.contains("credential"), "{refusal}");
    };
    let roll_back = async |to: u64| {
        world.admin_request::<api::ChangeResponse>(Method::POST, "/v1/rollback", json!({ "to": to })).await
    };

    apply(&world, &provider(first, ", credential: one")).await.unwrap();
    needs_credential(&provider(second, "")).await;
    needs_credential(&provider("https://127.0.0.1:9", "")).await;
    needs_credential(&provider(second, ", keys: [{name: default}]")).await;
    assert_eq!(apply(&world, &provider(&format!("{first}/path"), "")).await.unwrap().epoch, Epoch(2));

    assert_eq!(roll_back(0).await.unwrap().epoch, Epoch(3));
    needs_credential(&provider(second, "")).await;
    assert_eq!(roll_back(1).await.unwrap().epoch, Epoch(4));

    apply(&world, &provider(second, ", credential: two")).await.unwrap();
    assert!(roll_back(1).await.unwrap_err().contains("another origin"));
    apply(&world, &provider(first, ", credential: one, region: eu")).await.unwrap();
    assert!(roll_back(1).await.unwrap().changed);
    world.stop().await;
}

#[tokio::test]
async fn applying_a_credential_again_seals_it_under_the_newest_key() {
    const PROVIDER: &str = "providers: [{name: p, base_url: 'http://127.0.0.1:9', credential: one}]";
    let world = TestMesh::start().await;
    assert!(apply(&world, PROVIDER).await.unwrap().changed);
    let newest = central::seal::new_key_file(&world.host, 2);
    let world = world.restart_with_seal_keys(|old| format!("{newest}{old}")).await;
    assert!(apply(&world, PROVIDER).await.unwrap().changed, "it is sealed again");
    let world = world.restart_with_seal_keys(|_both| newest).await;
    assert!(!apply(&world, PROVIDER).await.unwrap().changed, "it opens without the old key");
    world.stop().await;
}

#[tokio::test]
async fn a_replaced_credential_is_listed_as_an_epoch() {
    let world = TestMesh::configured(&|_node| ()).await;
    let provider =
        |secret: &str| format!("providers: [{{name: p, base_url: 'http://p', credential: {secret}}}]");
    apply(&world, &provider("one")).await.unwrap();
    assert_eq!(apply(&world, &provider("two")).await.unwrap().epoch, Epoch(2));
    assert!(!apply(&world, &provider("two")).await.unwrap().changed);
    let rows: Vec<api::EpochRow> = world.admin_request(Method::GET, "/v1/epochs", json!(null)).await.unwrap();
    assert_eq!((rows.len(), rows[0].changes), (2, 0));
    assert!(rows[0].note.ends_with("replace the credential of provider p"), "{rows:?}");
    world.stop().await;
}

#[tokio::test]
async fn a_mistyped_secret_is_not_repeated() {
    const SECRET: &str = "sk-only-for-this-test";
    let world = TestMesh::start().await;
    for text in [
        format!("providers: [{{name: p, base_url: 'http://p', credential {SECRET}}}]"),
        format!("providers: [{{name: p, base_url: 'http://p', dialect: {SECRET}}}]"),
        format!("models: [{{name: m, provider: {SECRET}}}]"),
        format!("{SECRET}: 1\n{SECRET}: 2"),
    ] {
        let refusal = apply(&world, &text).await.unwrap_err();
        assert!(refusal.contains("***") && !refusal.contains(SECRET), "{refusal}");
    }
    let (status, problem) =
        world.rejected_request(Method::POST, &format!("/v1/keys/{SECRET}/revoke"), json!(null)).await;
    assert_eq!((status, problem.message.as_str()), (StatusCode::NOT_FOUND, "no key ***"));
    world.stop().await;
}

#[tokio::test]
async fn files_may_be_larger_than_other_requests_and_a_refusal_names_the_limits() {
    let (world, large) = (TestMesh::start().await, json!("x".repeat(17 << 20)));
    let (status, _problem) = world.rejected_request(Method::POST, "/v1/plan", large.clone()).await;
    assert_eq!(status, StatusCode::BAD_REQUEST, "it is read, and is no list of files");
    let (status, problem) = world.rejected_request(Method::POST, "/v1/rollback", large).await;
    assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
    assert!(problem.message.contains("256 MiB") && problem.message.contains("split"), "{}", problem.message);
    world.stop().await;
}

async fn apply(world: &TestMesh, text: &str) -> Result<api::ChangeResponse, String> {
    world.admin_request(Method::POST, "/v1/apply", files(text)).await
}

/// The next snapshot or delta, applied to an empty configuration, and the number of parts before it.
async fn receive(world: &TestMesh, name: &str, edge: &mut EdgeSession) -> (Catalog, usize) {
    let (mut catalog, mut parts) = (Catalog::default(), 0);
    loop {
        let (changes, epoch) = match edge.next().await {
            ToEdge::Part(part) => (part.0.changes, None),
            ToEdge::Delta { changes, epoch, .. } => (changes, Some(epoch)),
            ToEdge::Snapshot { objects, epoch, .. } => {
                (objects.into_iter().map(Change::Put).collect(), Some(epoch))
            }
            // On a busy machine, applying outlasts the node's confirmation of its quorum. An edge then attaches again.
            ToEdge::Unavailable { .. } => {
                (*edge, catalog, parts) = (world.edge(name, 1, None).await, Catalog::default(), 0);
                continue;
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
