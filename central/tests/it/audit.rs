//! Tests the audit log through the admin API of one node.

use std::time::Duration;

use central::api::{AuditPage, ChangeResponse};
use central_core::audit::{AuditCheckpoint, AuditResult, AuditVerifier};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::world::TestMesh;
use crate::{FILE, files};

async fn page(world: &TestMesh, query: &str) -> AuditPage {
    world.admin_request(Method::GET, &format!("/v1/audit?{query}"), Value::Null).await.unwrap()
}

#[tokio::test]
async fn a_change_is_listed_with_its_operator_and_the_export_verifies_after_a_restart() {
    let world = TestMesh::configured(&|_config| ()).await;
    world.admin_request::<ChangeResponse>(Method::POST, "/v1/apply", files(FILE)).await.unwrap();
    let first = page(&world, "action=config&limit=1").await;
    let second = page(&world, &format!("action=config&cursor={}", first.next.unwrap())).await;
    let ([of_tenant], [of_mesh], None) = (&first.items[..], &second.items[..], second.next) else { panic!() };
    assert_eq!(
        (of_tenant.tenant.as_deref(), of_tenant.changes.len(), of_tenant.entry),
        (Some("acme"), 4, of_mesh.entry)
    );
    assert_eq!((of_mesh.request.as_str(), of_mesh.note.as_str()), ("POST /v1/apply", "a test"));
    assert_eq!(
        (of_mesh.actor.method.as_str(), of_mesh.actor.address.as_deref()),
        ("certificate", Some("127.0.0.1"))
    );
    let objects: Vec<_> = of_mesh.changes.iter().map(|change| change.object.as_str()).collect();
    assert_eq!(objects, ["provider p", "model m", "credential of provider p"]);
    assert_eq!(page(&world, "object=key%20k").await.items, first.items);

    let kept: AuditCheckpoint =
        world.admin_request(Method::GET, "/v1/audit/checkpoint", Value::Null).await.unwrap();
    assert!(kept.signature.is_some());
    let world = world.restart().await;
    let (status, export) = world.exchange(Method::GET, "/v1/audit/export", Value::Null).await;
    let export = str::from_utf8(&export).unwrap();
    assert!(status == StatusCode::OK && !export.contains("sk-"), "{export}");
    let mut verifier = AuditVerifier::new(Some(kept.clone()), None).unwrap();
    export.lines().try_for_each(|line| verifier.push(line)).unwrap();
    assert_eq!(verifier.finish().unwrap().kept, Some(kept.size));
    world.stop().await;
}

#[tokio::test]
#[ignore = "waits a second for the batch of events"]
async fn a_refused_request_is_recorded_with_its_reason() {
    let world = TestMesh::configured(&|_config| ()).await;
    world.rejected_request(Method::POST, "/v1/rollback", json!({ "to": 7 })).await;
    let recorded = async {
        loop {
            if let Some(record) = page(&world, "category=refusal").await.items.pop() {
                return record;
            }
            world.host.sleep(Duration::from_millis(100)).await;
        }
    };
    let record = world.host.timeout(Duration::from_secs(20), recorded).await.unwrap();
    assert_eq!((record.request.as_str(), record.result), ("POST /v1/rollback", AuditResult::Refused));
    assert!(record.note.starts_with("404 epoch 7"), "{}", record.note);
    world.stop().await;
}
