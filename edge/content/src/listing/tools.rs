//! Writes the tools that a request offers as chat completions define them, whatever the request's API.

use json::index::{JsonIndex, items_of};
use serde_json::{Map, Value, json};

/// The members that hold the tools of a group.
const GROUPS: [&str; 3] = ["functionDeclarations", "function_declarations", "tools"];
const SCHEMAS: [&str; 4] = ["parameters", "input_schema", "parametersJsonSchema", "parameters_json_schema"];

pub(super) fn definitions(request: &[u8]) -> Vec<Value> {
    let mut index = JsonIndex::default();
    let mut all = Vec::new();
    for (key, list) in index.parse(request).into_iter().flat_map(|root| root.members()) {
        for item in items_of(Some(list)) {
            // An item of the Responses API can add tools.
            let adds_tools = key == "input" && item.field("tools").is_ok_and(|tools| tools.is_some());
            if adds_tools || key == "tools" || key == "functions" {
                add(item.raw().parse().unwrap_or_default(), &mut all);
            }
        }
    }
    all
}

fn add(tool: Value, all: &mut Vec<Value>) {
    let Value::Object(mut tool) = tool else { return };
    if let Some(Value::Array(members)) = GROUPS.iter().find_map(|name| tool.shift_remove(*name)) {
        return members.into_iter().for_each(|member| add(member, all));
    }
    if let Some(name) = tool.shift_remove("name") {
        let schema = SCHEMAS.iter().find_map(|name| tool.shift_remove(*name));
        let fields =
            [("name", Some(name)), ("description", tool.shift_remove("description")), ("parameters", schema)];
        let function: Map<_, _> =
            fields.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
        return all.push(json!({"type": "function", "function": function}));
    }
    // A remote MCP server's credentials are for the provider alone.
    tool.retain(|key, _value| !matches!(key.as_str(), "authorization" | "headers" | "server_url"));
    // Gemini names its own tools by a key.
    let first_key = tool.keys().next().cloned();
    tool.entry("type").or_insert_with(|| first_key.into());
    all.push(tool.into());
}
