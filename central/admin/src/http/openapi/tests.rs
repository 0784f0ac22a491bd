//! Checks that the OpenAPI document is complete, and that the committed copy is current.

use super::*;

fn references(value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            found.extend(fields.get("$ref").and_then(Value::as_str).map(str::to_owned));
            fields.values().for_each(|field| references(field, found));
        }
        Value::Array(items) => items.iter().for_each(|item| references(item, found)),
        _scalar => {}
    }
}

#[test]
fn every_route_is_described_in_full() {
    let table = route_table();
    let mut ids = BTreeSet::new();
    for route in table.iter() {
        let id = &route.id;
        assert!(ids.insert(id), "two routes are named {id}");
        assert!(
            id.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'),
            "{id} is not in snake case"
        );
        assert!(route.summary.ends_with('.'), "{id} needs a sentence");
        assert!(route.response.is_some(), "{id} needs `returns`");
        assert_eq!(path_names(&route.path).count(), route.path_params.len(), "the parameters of {id}");
        let is_known = |status: &http::StatusCode| ERRORS.iter().any(|(known, ..)| *known == status.as_u16());
        assert!(route.errors.iter().all(is_known), "{id} has an undescribed error");
    }
    // The router refuses paths that overlap.
    drop(table.into_router());
}

#[test]
fn every_reference_names_exactly_one_schema() {
    let mut components = Components::default();
    let document = build(&route_table(), &mut components);
    assert!(components.conflicts.is_empty(), "rename with `#[schema(as = …)]`: {:?}", components.conflicts);
    let mut found = BTreeSet::new();
    references(&document, &mut found);
    assert!(found.contains("#/components/schemas/ConfigLimits"));
    found.retain(|target| document.pointer(target.trim_start_matches('#')).is_none());
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn an_operation_has_the_types_and_the_permission_of_its_route() {
    let document: Value = serde_json::from_str(openapi()).unwrap();
    let refund = &document["paths"]["/v1/edges/{name}/crashes/{life}/refund"]["post"];
    assert_eq!(refund["x-permission"], "correct_ledger");
    assert_eq!(refund["parameters"][0]["schema"]["$ref"], "#/components/schemas/Name");
    assert_eq!(refund["parameters"][1]["schema"]["maximum"], u32::MAX);
    let schema = |body: &Value| body["content"][JSON]["schema"].clone();
    assert_eq!(schema(&refund["requestBody"])["$ref"], "#/components/schemas/CrashRefundRequest");
    assert_eq!(schema(&refund["responses"]["200"])["$ref"], "#/components/schemas/DecisionResponse");
    assert_eq!(refund["responses"]["504"]["$ref"], "#/components/responses/Unknown");
    let pair = &document["components"]["schemas"]["ModelRow"]["properties"]["replicas"]["items"];
    assert_eq!((pair.get("items"), &pair["minItems"], &pair["maxItems"]), (None, &json!(2), &json!(2)));
    let epochs = schema(&document["paths"]["/v1/epochs"]["get"]["responses"]["200"]);
    assert_eq!(epochs, json!({"type": "array", "items": {"$ref": "#/components/schemas/EpochRow"}}));
}

#[test]
fn every_list_of_a_file_has_routes_whose_schema_is_that_of_the_file() {
    let document: Value = serde_json::from_str(openapi()).unwrap();
    let file: Value = serde_json::from_str(CONFIG_SCHEMA).unwrap();
    for list in file["properties"].as_object().unwrap().keys() {
        let kind = list.trim_end_matches('s');
        let routes = &document["paths"][format!("/v1/catalog/{list}")];
        let resolved = |schema: &Value| {
            let target = schema["$ref"].as_str().unwrap_or_else(|| panic!("{list} has no routes"));
            document.pointer(target.trim_start_matches('#')).unwrap().clone()
        };
        let mut expected = file["$defs"][kind].clone();
        schemas::normalize(&mut expected);
        assert_eq!(resolved(&routes["post"]["requestBody"]["content"][JSON]["schema"]), expected, "{list}");
        let page = resolved(&routes["get"]["responses"]["200"]["content"][JSON]["schema"]);
        assert_eq!(resolved(&page["properties"]["items"]["items"]), expected, "{list}");
    }
}

#[test]
fn generated_document_is_current() {
    generated::check_file("docs/openapi.json", openapi()).unwrap();
}
