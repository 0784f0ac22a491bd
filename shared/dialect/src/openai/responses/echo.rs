//! The request settings that a response repeats.

use bytes::Bytes;
use json::tree::JsonText;
use serde_json::{Value, json};

use super::response::merge_objects;
use super::tools::ClientTools;
use crate::canon::{ChatCall, ToolChoice, ToolDefinition};

/// The settings that a response repeats; empty by default. Stored as JSON text to minimize memory during a stream.
#[derive(Clone, Debug, Default)]
pub struct EchoedSettings {
    json: Bytes,
    pub(super) tools: ClientTools,
}

impl EchoedSettings {
    /// Captures the settings of a call.
    pub fn from_call(call: &ChatCall) -> Self {
        let declared = call.client_tools.declared();
        let functions = call.tools.iter().filter(|_tool| declared.get("tools").is_none());
        let settings = json!({
            "tools": functions.map(tool).collect::<Value>(),
            "tool_choice": choice(call.tool_choice.as_ref()),
            "parallel_tool_calls": call.parallel_tools.unwrap_or(true),
            "max_output_tokens": call.max_tokens,
            "temperature": call.sampling.temperature,
            "top_p": call.sampling.top_p,
            "metadata": call.metadata,
        });
        Self { json: merge_objects(settings, declared).to_string().into(), tools: call.client_tools.clone() }
    }

    pub(super) fn to_json(&self) -> Value {
        serde_json::from_slice(&self.json).unwrap_or_default()
    }
}

fn tool(tool: &ToolDefinition) -> Value {
    let ToolDefinition { name, description, schema, strict, cache: _ } = tool;
    let schema = schema.as_ref().map(JsonText::to_value);
    json!({"type": "function", "name": name, "description": description, "parameters": schema, "strict": strict})
}

fn choice(choice: Option<&ToolChoice>) -> Value {
    let function = |name: &String| json!({"type": "function", "name": name});
    match choice {
        None | Some(ToolChoice::Auto) => "auto".into(),
        Some(ToolChoice::None) => "none".into(),
        Some(ToolChoice::Any) => "required".into(),
        Some(ToolChoice::Named(names)) => match names.as_slice() {
            [name] => function(name),
            names => {
                let tools: Value = names.iter().map(function).collect();
                json!({"type": "allowed_tools", "mode": "required", "tools": tools})
            }
        },
    }
}
