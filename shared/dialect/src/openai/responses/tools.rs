//! The tools that a client runs, as functions for a model of another API.
//!
//! Each tool gets one function name. [`ClientTools`] remembers what each name stands for, so that the model's calls
//! return in the client's form.

pub(super) mod builtin;
pub(super) mod custom;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

/// The namespace that OpenAI's models give to functions without one.
const DEFAULT_NAMESPACE: &str = "functions";

/// The type of a tool that the client runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ToolKind {
    Function,
    /// Takes free text instead of JSON.
    Custom,
    LocalShell,
    Shell,
    ApplyPatch,
    ToolSearch,
    /// Takes a list of actions.
    Computer,
    /// Takes one action.
    ComputerPreview,
}

/// A tool as the client knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClientTool {
    pub(super) kind: ToolKind,
    pub(super) namespace: Option<String>,
    pub(super) name: String,
}

/// The client's form of a request's tools. Empty if all are plain functions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientTools(pub(super) Option<Arc<ToolTable>>);

/// The tools of a request by function name, and its `tools` and `tool_choice` as JSON text.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ToolTable {
    pub(super) by_function: BTreeMap<String, ClientTool>,
    pub(super) declared: String,
}

impl ToolKind {
    /// Parses the `type` of a tool.
    pub(super) fn of_tool(kind: &str) -> Option<Self> {
        Some(match kind {
            "function" => Self::Function,
            "custom" => Self::Custom,
            "local_shell" => Self::LocalShell,
            "shell" => Self::Shell,
            "apply_patch" => Self::ApplyPatch,
            "tool_search" => Self::ToolSearch,
            "computer" => Self::Computer,
            "computer_use_preview" | "computer_use" => Self::ComputerPreview,
            _hosted => return None,
        })
    }

    /// Parses the `type` of a call item.
    pub(super) fn of_call(kind: &str) -> Option<Self> {
        match kind.strip_suffix("_call")? {
            "custom_tool" => Some(Self::Custom),
            tool => Self::of_tool(tool),
        }
    }

    /// The `type` of a call item, and the prefix of its id.
    pub(super) const fn call_item(self) -> (&'static str, &'static str) {
        match self {
            Self::Function => ("function_call", "fc"),
            Self::Custom => ("custom_tool_call", "ctc"),
            Self::LocalShell => ("local_shell_call", "lsh"),
            Self::Shell => ("shell_call", "sh"),
            Self::ApplyPatch => ("apply_patch_call", "apc"),
            Self::ToolSearch => ("tool_search_call", "tsc"),
            Self::Computer | Self::ComputerPreview => ("computer_call", "cu"),
        }
    }

    /// The function name of a tool that the API defines; `None` if the client names the tool.
    pub(super) const fn builtin_name(self) -> Option<&'static str> {
        match self {
            Self::Function | Self::Custom => None,
            Self::LocalShell => Some("local_shell"),
            Self::Shell => Some("shell"),
            Self::ApplyPatch => Some("apply_patch"),
            Self::ToolSearch => Some("tool_search"),
            Self::Computer | Self::ComputerPreview => Some("computer"),
        }
    }
}

impl ClientTool {
    /// The function name, unless another tool has it already.
    pub(super) fn preferred_name(&self) -> String {
        match self.namespace.as_deref() {
            None | Some("" | DEFAULT_NAMESPACE) => self.name.clone(),
            Some(namespace) => format!("{}__{}", namespace.trim_end_matches('_'), self.name),
        }
    }
}

impl ClientTools {
    /// Whether all tools are plain functions.
    pub const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The tool that a function name stands for. An unknown name is a plain function.
    pub(super) fn tool(&self, function: &str) -> ClientTool {
        let known = self.0.as_ref().and_then(|table| table.by_function.get(function)).cloned();
        known.unwrap_or_else(|| ClientTool {
            kind: ToolKind::Function,
            namespace: None,
            name: function.to_owned(),
        })
    }

    /// An object with the request's `tools` and `tool_choice`; null if all tools are plain functions.
    pub(super) fn declared(&self) -> Value {
        self.0.as_ref().and_then(|table| table.declared.parse().ok()).unwrap_or_default()
    }
}
