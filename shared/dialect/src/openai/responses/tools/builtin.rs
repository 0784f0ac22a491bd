//! The tools that the API defines and the client runs, as functions: their parameters, and the conversion between a
//! call item and function arguments.
//!
//! A model can write invalid arguments. The item is still valid in the API, with empty values, so that the client
//! reports a failed call to the model instead of failing itself.

use serde_json::{Value, json};

use super::ToolKind;
use crate::adapter::values::{items, object, text};
use crate::openai::responses::response::merge_objects;

const PATCH: &str = "Creates, updates or deletes one file. For create_file, `diff` is every line of the file, each \
    preceded by +. For update_file, `diff` is one or more hunks: a line @@, then unchanged lines preceded by a space, \
    removed lines preceded by - and added lines preceded by +. Give three unchanged lines around each change, and no \
    line numbers or file headers.";

const PATCH_OPERATIONS: [&str; 3] = ["create_file", "update_file", "delete_file"];

/// The description and parameters of the function for `tool`.
pub(in crate::openai::responses) fn function(kind: ToolKind, tool: &Value) -> (String, Value) {
    let string = json!({"type": "string"});
    let integer = json!({"type": "integer"});
    let strings = json!({"type": "array", "items": string});
    let schema = |properties: Value, required: &[&str]| json!({"type": "object", "properties": properties, "required": required});
    match kind {
        ToolKind::LocalShell => (
            "Runs a program and returns its output. `command` is the program and its arguments.".to_owned(),
            schema(
                json!({"command": strings, "working_directory": string, "timeout_ms": integer}),
                &["command"],
            ),
        ),
        ToolKind::Shell => (
            format!("Runs shell commands in order and returns the output of each.{}", skills(tool)),
            schema(
                json!({"commands": strings, "timeout_ms": integer, "max_output_length": integer}),
                &["commands"],
            ),
        ),
        ToolKind::ApplyPatch => {
            let operation = json!({"type": "string", "enum": PATCH_OPERATIONS});
            (
                PATCH.to_owned(),
                schema(json!({"type": operation, "path": string, "diff": string}), &["type", "path"]),
            )
        }
        ToolKind::Computer => (
            "Performs mouse and keyboard actions in order, then returns a screenshot.".to_owned(),
            schema(json!({"actions": {"type": "array", "items": action_schema()}}), &["actions"]),
        ),
        ToolKind::ComputerPreview => {
            let [width, height] =
                ["display_width", "display_height"].map(|name| tool.get(name).unwrap_or(&Value::Null));
            let screen = format!("{} screen of {width} by {height} pixels", text(tool, "/environment"));
            (
                format!("Performs one mouse or keyboard action on a {screen}, then returns a screenshot."),
                action_schema(),
            )
        }
        ToolKind::ToolSearch | ToolKind::Function | ToolKind::Custom => (
            tool.get("description").and_then(Value::as_str).unwrap_or("Finds more tools.").to_owned(),
            tool.get("parameters")
                .filter(|given| given.is_object())
                .cloned()
                .unwrap_or_else(|| schema(json!({"query": string}), &["query"])),
        ),
    }
}

/// Lists the skills of a shell's environment, which OpenAI adds to the prompt.
fn skills(tool: &Value) -> String {
    let line = |skill: &Value| {
        let [name, path, description] = ["/name", "/path", "/description"].map(|at| text(skill, at));
        format!("\nSkill {name}, in {path}: {description}")
    };
    items(tool, "/environment/skills").iter().map(line).collect()
}

fn action_schema() -> Value {
    let integer = json!({"type": "integer"});
    let kinds = ["click", "double_click", "drag", "keypress", "move", "screenshot", "scroll", "type", "wait"];
    let point = json!({"type": "object", "properties": {"x": integer, "y": integer}, "required": ["x", "y"]});
    json!({"type": "object", "required": ["type"], "properties": {
        "type": {"type": "string", "enum": kinds},
        "x": integer,
        "y": integer,
        "button": {"type": "string", "enum": ["left", "right", "wheel", "back", "forward"]},
        "scroll_x": integer,
        "scroll_y": integer,
        "path": {"type": "array", "items": point, "description": "For drag."},
        "keys": {"type": "array", "items": {"type": "string"}, "description": "For keypress."},
        "text": {"type": "string", "description": "For type."},
    }})
}

/// The fields of a call item that hold the model's `arguments`.
pub(in crate::openai::responses) fn item_fields(kind: ToolKind, arguments: &str) -> Value {
    let given = arguments.parse().ok().filter(Value::is_object).unwrap_or_else(|| json!({}));
    let count = |name| json!(given.get(name).and_then(Value::as_u64));
    match kind {
        ToolKind::LocalShell => {
            let line = given.get("command").and_then(Value::as_str).map(|line| json!(["sh", "-c", line]));
            json!({"action": object([
                ("type", json!("exec")),
                ("command", line.unwrap_or_else(|| strings(&given, "/command"))),
                ("env", json!({})),
                ("working_directory", json!(given.get("working_directory").and_then(Value::as_str))),
                ("timeout_ms", count("timeout_ms")),
            ])})
        }
        ToolKind::Shell => json!({"action": object([
            ("commands", strings(&given, "/commands")),
            ("timeout_ms", count("timeout_ms")),
            ("max_output_length", count("max_output_length")),
        ])}),
        ToolKind::ApplyPatch => {
            let kind = PATCH_OPERATIONS.into_iter().find(|kind| *kind == text(&given, "/type"));
            let diff = (kind != Some("delete_file")).then(|| text(&given, "/diff"));
            json!({"operation": object([
                ("type", json!(kind.unwrap_or("update_file"))),
                ("path", json!(text(&given, "/path"))),
                ("diff", json!(diff)),
            ])})
        }
        ToolKind::Computer => {
            let actions: Value = items(&given, "/actions").iter().map(action).collect();
            json!({"actions": actions, "pending_safety_checks": []})
        }
        ToolKind::ComputerPreview => json!({"action": action(&given), "pending_safety_checks": []}),
        ToolKind::ToolSearch | ToolKind::Function | ToolKind::Custom => {
            json!({"execution": "client", "arguments": given})
        }
    }
}

/// The strings at `pointer`. A single string is a list of one.
fn strings(value: &Value, pointer: &str) -> Value {
    let single = value.pointer(pointer).into_iter();
    single.chain(items(value, pointer)).filter(|item| item.is_string()).cloned().collect()
}

/// A valid computer action. One that lacks a required value becomes a screenshot, which changes nothing.
fn action(given: &Value) -> Value {
    let (required, defaults): (&[&str], _) = match text(given, "/type") {
        "click" => (&["x", "y"], json!({"button": "left"})),
        "double_click" | "move" => (&["x", "y"], json!({})),
        "scroll" => (&["x", "y"], json!({"scroll_x": 0, "scroll_y": 0})),
        "drag" => (&["path"], json!({})),
        "keypress" => (&["keys"], json!({})),
        "type" => (&["text"], json!({})),
        "wait" => (&[], json!({})),
        _other => return json!({"type": "screenshot"}),
    };
    if required.iter().all(|name| given.get(name).is_some_and(|value| !value.is_null())) {
        merge_objects(defaults, given.clone())
    } else {
        json!({"type": "screenshot"})
    }
}

/// The function arguments that stand for a call item, whose fields `take` removes.
pub(in crate::openai::responses) fn arguments(
    kind: ToolKind,
    mut take: impl FnMut(&str) -> Option<Value>,
) -> String {
    let given = match kind {
        ToolKind::LocalShell | ToolKind::Shell | ToolKind::ComputerPreview => take("action"),
        ToolKind::ApplyPatch => take("operation"),
        ToolKind::Computer => take("actions").map(|actions| json!({"actions": actions})),
        ToolKind::ToolSearch | ToolKind::Function | ToolKind::Custom => take("arguments"),
    };
    let given = given.map(|given| given.as_str().and_then(|json| json.parse().ok()).unwrap_or(given));
    let Some(Value::Object(mut fields)) = given else { return "{}".to_owned() };
    let is_implied = |name: &str, value: &Value| {
        kind == ToolKind::LocalShell
            && (name == "type" || value.as_object().is_some_and(serde_json::Map::is_empty))
    };
    fields.retain(|name, value| !value.is_null() && !is_implied(name, value));
    Value::Object(fields).to_string()
}
