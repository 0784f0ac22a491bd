//! The secrets in a configuration, and the limits of a change.

use base::Epoch;
use central::api;
use http::{Method, StatusCode};
use serde_json::json;

use crate::files;
use crate::world::TestMesh;

#[tokio::test]
async fn a_sealed_credential_reaches_no_other_origin() {
    let world = TestMesh::start().await;
    let provider = |url: &str, more: &str| format!("providers: [{{name: p, base_url: '{url}'{more}}}]");
    let first = "http://127.0.0.1:9";
    let second = "http://127.0.0.1:19";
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
    let world = TestMesh::start().await;
    let large = json!("x".repeat(17 << 20));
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
