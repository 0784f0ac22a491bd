//! Records as events of the Open Cybersecurity Schema Framework: Authentication (class 3002) for sign-ins, and API
//! Activity (class 6003) for everything else.

use serde_json::{Value, json};

use super::{AuditCategory, AuditRecord, AuditResult, DiffOperation};

const SCHEMA_VERSION: &str = "1.3.0";
const AUTHENTICATION: u32 = 3_002;
const API_ACTIVITY: u32 = 6_003;
const SERVICE: &str = "portolan-admin";

/// The OCSF event of a record of `mesh`. The diff and the position in the log are under `unmapped`.
pub fn to_ocsf(mesh: &str, record: &AuditRecord) -> Value {
    let (class, activity) = classify(record);
    let (status_id, status) = match record.result {
        AuditResult::Done => (1, "Success"),
        AuditResult::Refused | AuditResult::Failed => (2, "Failure"),
        AuditResult::Started => (99, "Started"),
    };
    let actor = &record.actor;
    let groups: Vec<Value> = actor.roles.iter().map(|role| json!({ "name": role })).collect();
    let name = if actor.name.is_empty() { &actor.method } else { &actor.name };
    let user = match actor.display_name.as_deref() {
        Some(readable) => json!({ "name": name, "full_name": readable, "groups": groups }),
        None => json!({ "name": name, "groups": groups }),
    };
    let source =
        actor.address.as_ref().map_or_else(|| json!({ "name": "central" }), |ip| json!({ "ip": ip }));
    let mut metadata = json!({
        "version": SCHEMA_VERSION,
        "product": { "name": "Portolan", "vendor_name": "Portolan" },
        "uid": format!("{mesh}/{}/{}", record.era, record.seq),
        "log_name": "audit",
    });
    set(&mut metadata, record.tenant.as_ref().map(|tenant| ("tenant_uid", json!(tenant))));
    let mut event = json!({
        "category_uid": class / 1_000,
        "class_uid": class,
        "activity_id": activity,
        "type_uid": class.saturating_mul(100).saturating_add(activity),
        "time": record.time,
        // Low for a failure, otherwise informational.
        "severity_id": if status_id == 2 { 2 } else { 1 },
        "status_id": status_id,
        "status": status,
        "status_detail": record.note,
        "count": record.count,
        "metadata": metadata,
        "src_endpoint": source,
        "unmapped": {
            "seq": record.seq,
            "entry": record.entry,
            "epoch": record.epoch,
            "method": actor.method,
            "request": record.request,
            "changes": record.changes,
        },
    });
    if class == AUTHENTICATION {
        set(&mut event, [("user", user), ("service", json!({ "name": SERVICE }))]);
        return event;
    }
    let names = record.changes.iter().map(|change| &change.object).chain([&record.target]);
    let resources: Vec<Value> =
        names.filter(|name| !name.is_empty()).map(|name| json!({ "name": name })).collect();
    let api = json!({ "operation": record.action, "service": { "name": SERVICE } });
    set(&mut event, [("actor", json!({ "user": user })), ("api", api), ("resources", resources.into())]);
    event
}

/// The class and its `activity_id`: Logon 1; or Unknown 0, Create 1, Read 2, Update 3, Delete 4.
fn classify(record: &AuditRecord) -> (u32, u32) {
    let are_all = |operation: DiffOperation| {
        !record.changes.is_empty() && record.changes.iter().all(|change| change.operation == operation)
    };
    match record.category {
        AuditCategory::SignIn => (AUTHENTICATION, 1),
        AuditCategory::Refusal => (API_ACTIVITY, 0),
        AuditCategory::Read => (API_ACTIVITY, 2),
        AuditCategory::Change if are_all(DiffOperation::Create) => (API_ACTIVITY, 1),
        AuditCategory::Change if are_all(DiffOperation::Delete) => (API_ACTIVITY, 4),
        AuditCategory::Change => (API_ACTIVITY, 3),
    }
}

fn set(object: &mut Value, more: impl IntoIterator<Item = (&'static str, Value)>) {
    if let Value::Object(fields) = object {
        fields.extend(more.into_iter().map(|(name, value)| (name.to_owned(), value)));
    }
}
