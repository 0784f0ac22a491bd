//! Roles at the admin API of a running node: a mesh of two tenants, and a certificate for each role.

mod changes;
mod content;
mod evasion;
mod walk;

use bytes::Bytes;
use central::allowed_hosts::AllowedHosts;
use central::api;
use http::{Method, Request};
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use test_kit::Connection;

use crate::files;
use crate::world::TestMesh;

/// Every object of the other tenant has its name, so that one search of a response finds any leak.
const OTHER: &str = "globex";

const MESH: &str = r#"
providers: [{name: p, base_url: 'https://upstream.test', credential: sk-provider}]
models:
  - {name: m, price: {input: 1, output: 2}, output_cap: 100, provider: p}
  - {name: globex, tenants: [globex], price: {input: 1, output: 2}, output_cap: 100, provider: p}
groups: [{name: both, models: [globex, m]}]
routes:
  - name: chat
    targets: [m]
    rules:
      - {name: paid, when: 'caller.tenant == "globex" && "tier" in caller.labels', targets: [m]}
tenants:
  - {name: acme, labels: {plan: free}, environment: production, overrides: [region]}
  - {name: globex}
apps: [{tenant: acme, name: web}, {tenant: globex, name: globex}]
keys:
  - {name: own, tenant: acme, app: web, secret: sk-0123456789abcdef0123456789}
  - {name: globex, tenant: globex, app: globex, secret: sk-9876543210abcdef9876543210}
budgets:
  - {name: acme, tenant: acme, unit: usd, window: month, limit: 100}
  - {name: globex, tenant: globex, unit: usd, window: month, limit: 100}
role_bindings:
  - {name: viewer, role: viewer, certificates: [viewer]}
  - {name: operator, role: operator, certificates: [operator]}
  - {name: finance, role: finance, certificates: [finance]}
  - {name: auditor, role: auditor, certificates: [auditor]}
  - {name: admin, role: admin, certificates: [admin]}
  - {name: acme-member, role: member, tenant: acme, certificates: [acme-member]}
  - {name: acme-admin, role: admin, tenant: acme, certificates: [acme-admin]}
  - {name: globex, role: admin, tenant: globex, certificates: [globex]}
"#;

/// The holder of one operator's certificate. It keeps its connection.
struct Caller<'a> {
    world: &'a TestMesh,
    name: &'static str,
    sender: Option<Connection>,
}

impl<'a> Caller<'a> {
    const fn new(world: &'a TestMesh, name: &'static str) -> Self {
        Self { world, name, sender: None }
    }

    /// Returns the status and the body. A null `body` sends none.
    async fn send(&mut self, method: &Method, path: &str, body: &Value) -> (u16, String) {
        let request = || {
            let body = if body.is_null() { Bytes::new() } else { Bytes::from(body.to_string()) };
            Request::builder().method(method).uri(path).header("host", "admin").body(Full::new(body)).unwrap()
        };
        let mut response = None;
        if let Some(sender) = &mut self.sender
            && sender.ready().await.is_ok()
        {
            response = sender.send(request()).await.ok();
        }
        // The server may close a connection after it refused a request without reading its body.
        if response.is_none() {
            let mut sender = self.world.connect_operator(self.name).await;
            response = Some(sender.send(request()).await.unwrap());
            self.sender = Some(sender);
        }
        let (head, body) = response.unwrap().into_parts();
        // An event stream does not end, and its connection serves no further request.
        if head.headers.get("content-type").is_some_and(|media_type| media_type == "text/event-stream") {
            self.sender = None;
            return (head.status.as_u16(), String::new());
        }
        (
            head.status.as_u16(),
            String::from_utf8_lossy(&body.collect().await.unwrap().to_bytes()).into_owned(),
        )
    }

    async fn post(&mut self, path: &str, body: Value) -> (u16, String) {
        self.send(&Method::POST, path, &body).await
    }

    async fn get(&mut self, path: &str) -> Value {
        let (status, body) = self.send(&Method::GET, path, &Value::Null).await;
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap()
    }
}

/// Starts the mesh of [`MESH`] at epoch 1.
async fn start() -> TestMesh {
    let hosts = AllowedHosts::new(["upstream.test"]).unwrap();
    let world = TestMesh::configured(&|config| config.allowed_hosts = hosts.clone()).await;
    world.admin_request::<api::ChangeResponse>(Method::POST, "/v1/apply", files(MESH)).await.unwrap();
    world
}

#[tokio::test]
async fn a_tenants_member_reads_only_its_own_part_of_the_mesh() {
    let world = start().await;
    let mut member = Caller::new(&world, "acme-member");
    let mut admin = Caller::new(&world, "admin");
    assert_eq!(admin.post("/v1/apply", files("apps: [{tenant: globex, name: more}]")).await.0, 200);

    assert_eq!(member.get("/v1/me").await["roles"], json!([{"role": "member", "tenant": "acme"}]));
    let first = Caller::new(&world, "op").get("/v1/me").await;
    assert_eq!(first["roles"], json!([{"role": "admin", "tenant": null}]));
    assert_eq!(Caller::new(&world, "Viewer").get("/v1/me").await["roles"], json!([]));

    let shown = member.get("/v1/catalog").await;
    let names = |list: &Value, field: &str| -> Value {
        list.as_array().into_iter().flatten().map(|item| item[field].clone()).collect()
    };
    let kinds = ["tenants", "apps", "keys", "budgets", "models", "routes", "providers", "role_bindings"];
    assert_eq!(
        Value::from_iter(kinds.map(|kind| names(&shown["catalog"][kind], "name"))),
        json!([["acme"], ["web"], ["own"], ["acme"], ["m"], ["chat"], [], ["acme-admin", "acme-member"]])
    );
    assert_eq!((&shown["credentials"], shown["catalog"]["models"][0].get("provider")), (&json!([]), None));
    assert_eq!(names(&member.get("/v1/budgets").await["budgets"], "budget"), json!(["acme"]));
    assert_eq!(names(&admin.get("/v1/budgets?cursor=acme").await["budgets"], "tenant"), json!([OTHER]));
    assert_eq!(admin.get("/v1/ledger?unbalanced=true").await, json!({"balanced": true, "rows": []}));
    let epochs = member.get("/v1/epochs").await;
    assert_eq!(
        [names(&epochs, "epoch"), names(&epochs, "changes"), names(&epochs, "note")],
        [json!([1]), json!([6]), json!([""])]
    );

    for path in ["/v1/usage?key=globe", "/v1/receipts?tenant=globe"] {
        assert_eq!(admin.get(path).await["unknown"][0]["suggestion"], OTHER);
        assert_eq!(names(&member.get(path).await["unknown"], "suggestion"), json!([null]));
    }
    assert_eq!(
        member
            .post("/v1/route/explain", json!({"model": "m", "key": OTHER}))
            .await
            .1
            .matches("no key has")
            .count(),
        1
    );

    let (status, applied) =
        Caller::new(&world, "acme-admin").post("/v1/apply", files(&shown["catalog"].to_string())).await;
    assert!(status == 200 && applied.contains("Nothing to change"), "an export applies again: {applied}");
    drop((member, admin));
    world.stop().await;
}
