//! The form in which records compare objects: that of the files, and the parts that only central sets.

use data_encoding::HEXLOWER;
use serde_json::{Map, Value, json};
use wire::catalog::policy::mcp::McpServer;
use wire::catalog::{CatalogObject, Model};

use crate::yaml::{export_object, instant_json};

pub(super) fn of(object: &CatalogObject) -> Value {
    let state = match object {
        CatalogObject::Model(model) => model_state(model),
        CatalogObject::Provider(provider) => {
            json!({ "outage": provider.policy.status_feed.as_ref().and_then(|feed| feed.outage.as_ref()) })
        }
        CatalogObject::Key(key) => {
            json!({ "overlap_until": key.previous().map(|previous| instant_json(previous.until)) })
        }
        _other => Value::Null,
    };
    let mut form = export_object(object);
    if let Value::Object(fields) = &mut form {
        fields.insert("state".to_owned(), state);
    }
    form
}

fn model_state(model: &Model) -> Value {
    let mut tokens = Map::new();
    let mut replicas = Map::new();
    let mut rollouts = Map::new();
    for token in model.policy.registration.iter().flat_map(|terms| &terms.tokens) {
        let terms = json!({ "regions": token.regions, "networks": token.networks, "domains": token.domains });
        tokens.insert(token.name.to_string(), terms);
    }
    for replica in model.replicas.iter().filter(|replica| replica.is_placed() || replica.is_registered()) {
        let token = replica.policy.registration.as_ref().map(|registration| &registration.token);
        let place = json!({ "region": replica.region, "url": replica.url, "token": token });
        replicas.insert(replica.name.to_string(), place);
    }
    for rollout in &model.policy.rollouts {
        let step =
            json!({ "canary": rollout.canary, "share": rollout.share, "promoted": rollout.is_promoted });
        rollouts.insert(rollout.name.to_string(), step);
    }
    let verified = model.policy.verification.is_verified.then_some(true);
    let approved = model.policy.mcp.as_deref().map(approved_tools);
    json!({ "tokens": tokens, "replicas": replicas, "rollouts": rollouts, "verified": verified, "approved": approved })
}

/// The first 16 digits of each approved digest. A whole one would be redacted, because it looks like a secret.
fn approved_tools(server: &McpServer) -> Value {
    server.approved_digests().map(|(tool, digest)| (tool, HEXLOWER.encode(&digest[..8]))).collect()
}
