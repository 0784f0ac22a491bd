//! Walks every route of the OpenAPI document, which is generated from the server's route list, with every role.

use http::Method;
use serde_json::{Value, json};

use super::{Caller, OTHER, start};

/// A name that no object has.
const ABSENT: &str = "nobody";

/// The certificates of the mesh, each with the permissions of its role beyond those of every role.
const ROLES: [(&str, &[&str]); 7] = [
    ("viewer", &["read_mesh"]),
    ("operator", &["read_mesh", "operate"]),
    ("finance", &["read_mesh", "change_config", "correct_ledger"]),
    ("auditor", &["read_mesh", "read_audit"]),
    (
        "admin",
        &[
            "read_mesh",
            "read_audit",
            "change_config",
            "operate",
            "correct_ledger",
            "administer",
            "read_content",
        ],
    ),
    ("acme-member", &[]),
    ("acme-admin", &["change_config", "read_audit", "read_content"]),
];
const OF_EVERY_ROLE: [&str; 3] = ["authenticated", "read_config", "read_usage"];

/// The routes that change nothing although their method is not GET.
const READS_WITH_A_BODY: [&str; 1] = ["/v1/route/explain"];

/// The permission of each route below a path, for reads and for writes. These have no tenant filter, or issue credentials.
const BY_PREFIX: [(&str, &str, &str); 21] = [
    ("/v1/backup", "administer", "administer"),
    ("/v1/captures", "administer", "administer"),
    ("/v1/dns", "read_mesh", "operate"),
    ("/v1/cache", "read_mesh", "operate"),
    ("/v1/guardrails", "read_mesh", "administer"),
    ("/v1/mcp", "read_mesh", "administer"),
    ("/v1/content", "read_content", "administer"),
    ("/v1/tokens", "administer", "administer"),
    ("/v1/replica-tokens", "administer", "administer"),
    ("/v1/level", "administer", "administer"),
    ("/v1/members", "read_mesh", "administer"),
    ("/v1/nodes", "read_mesh", "administer"),
    ("/v1/rollouts", "read_mesh", "operate"),
    ("/v1/regions/{site}/rename", "administer", "administer"),
    ("/v1/regions", "read_mesh", "operate"),
    ("/v1/placement", "read_mesh", "operate"),
    ("/v1/verify", "operate", "operate"),
    ("/v1/edges", "read_mesh", "correct_ledger"),
    ("/v1/problems", "read_usage", "read_usage"),
    ("/v1/live", "read_mesh", "read_mesh"),
    ("/metrics", "read_mesh", "read_mesh"),
];

struct Route {
    method: Method,
    path: String,
    permission: String,
}

impl Route {
    /// Sends the request with `name` for every parameter of the path.
    async fn call(&self, caller: &mut Caller<'_>, name: &str, body: &Value) -> (u16, String) {
        let segments =
            self.path.split('/').map(|segment| if segment.starts_with('{') { name } else { segment });
        let body = if [Method::GET, Method::DELETE].contains(&self.method) { &Value::Null } else { body };
        caller.send(&self.method, &segments.collect::<Vec<_>>().join("/"), body).await
    }
}

fn routes() -> Vec<Route> {
    let document: Value = serde_json::from_str(central::admin::openapi()).unwrap();
    let mut routes = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let permission = operation["x-permission"].as_str().unwrap_or_default().to_owned();
            routes.push(Route {
                method: method.to_uppercase().parse().unwrap(),
                path: path.clone(),
                permission,
            });
        }
    }
    routes
}

#[test]
fn every_route_declares_a_permission_and_none_that_writes_is_open_to_readers() {
    let routes = routes();
    assert!(routes.len() > 50, "the document lists only {} routes", routes.len());
    for Route { method, path, permission } in routes {
        let mut known = ROLES.iter().flat_map(|(_name, more)| *more).chain(&OF_EVERY_ROLE);
        assert!(known.any(|known| *known == permission), "{method} {path} declares no known permission");
        let is_read = method == Method::GET || READS_WITH_A_BODY.contains(&path.as_str());
        assert!(is_read || !permission.starts_with("read_"), "{method} {path} writes with {permission}");
        if let Some((_prefix, read, write)) = BY_PREFIX.into_iter().find(|entry| path.starts_with(entry.0)) {
            assert_eq!(permission, if is_read { read } else { write }, "{method} {path}");
        }
    }
}

#[tokio::test]
async fn every_route_admits_exactly_its_roles_and_hides_the_other_tenant() {
    let world = start().await;
    let routes = routes();
    let before = Caller::new(&world, "admin").get("/v1/catalog").await;
    // No handler accepts a string as its body, so an admitted request changes nothing.
    for (name, more) in ROLES {
        let mut caller = Caller::new(&world, name);
        for route in &routes {
            let (status, body) = route.call(&mut caller, ABSENT, &json!("unusable")).await;
            let is_allowed = OF_EVERY_ROLE.iter().chain(more).any(|held| *held == route.permission);
            let is_refused = status == 403 && body.contains("lacks the permission");
            assert_eq!(is_refused, !is_allowed, "{name}: {} {}: {status} {body}", route.method, route.path);
            assert!(!name.starts_with("acme") || !body.contains(OTHER), "{name}: {}: {body}", route.path);
        }
    }
    for name in ["acme-member", "acme-admin"] {
        let mut caller = Caller::new(&world, name);
        for route in routes.iter().filter(|route| route.path.contains('{')) {
            let (status, body) = route.call(&mut caller, OTHER, &json!({})).await;
            assert!((400..500).contains(&status), "{name}: {} {}: {status} {body}", route.method, route.path);
            let absent = route.call(&mut caller, ABSENT, &json!({})).await;
            assert_eq!(
                (status, body.replace(OTHER, ABSENT)),
                absent,
                "{name}: {} {}",
                route.method,
                route.path
            );
        }
    }
    assert_eq!(Caller::new(&world, "admin").get("/v1/catalog").await, before);
    world.stop().await;
}
