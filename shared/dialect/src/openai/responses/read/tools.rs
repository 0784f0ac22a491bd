//! Reads a request's tools as functions, and its `tool_choice`.

use std::collections::BTreeMap;
use std::sync::Arc;

use json::tree::Json;
use serde_json::{Value, json};

use crate::adapter::values::{items, object, text};
use crate::canon::{
    ArrayItems, ChatCall, ConversionError, LossReport, ObjectReader, ToolChoice, ToolDefinition, WebSearch,
    take_cache_mark,
};
use crate::openai::chat::read::options::{mode, restrict_tools};
use crate::openai::responses::tools::{ClientTool, ClientTools, ToolKind, ToolTable, builtin, custom};

const HOSTED: &str = "only the provider of a Responses model runs this tool";
const HOSTED_CHOICE: &str = "demands a tool that only the provider of a Responses model runs; let the model choose, or \
                             use a model of that API";

/// Limits on the tools that want the same function name, and on the length of a namespace, which each function repeats.
const MAX_SAME_NAME: usize = 16;
const MAX_NAMESPACE_BYTES: usize = 256;

/// Collects the tools of one request, from `tools` and from the items of `input` that add some.
#[derive(Default)]
pub(super) struct ToolReader {
    functions: Vec<ToolDefinition>,
    by_function: BTreeMap<String, ClientTool>,
    /// The request's `tools`, if some are not plain functions.
    declared: Option<Value>,
    has_hosted: bool,
    search: Option<Box<WebSearch>>,
}

impl ToolReader {
    /// Reads the request's `tools`.
    pub(super) fn new(tools: ArrayItems<'_>, losses: &mut LossReport) -> Result<Self, ConversionError> {
        let is_plain = tools
            .remaining()
            .iter()
            .all(|tool| tool.get("type").is_none_or(|kind| kind.as_str() == Some("function")));
        let declared = (!is_plain).then(|| tools.remaining().iter().cloned().collect());
        let mut reader = Self { declared, ..Self::default() };
        reader.add(tools, losses)?;
        Ok(reader)
    }

    /// Adds tools, and returns their function names. A tool that is known already keeps its first definition.
    pub(super) fn add(
        &mut self,
        tools: ArrayItems<'_>,
        losses: &mut LossReport,
    ) -> Result<Vec<String>, ConversionError> {
        let mut names = Vec::new();
        for (path, tool) in tools {
            if tool.text("type") == "namespace" {
                self.add_namespace(ObjectReader::new(path, tool)?, &mut names, losses)?;
            } else if tool.text("type").starts_with("web_search")
// No other provider can search without access to the live web.
&& !matches!(tool.get("external_web_access"), Some(Json::Bool(false)))
            {
                self.search = Some(WebSearch::read(ObjectReader::new(path, tool)?, losses)?);
            } else {
                names.extend(self.add_tool(ObjectReader::new(path, tool)?, None, losses)?);
            }
        }
        Ok(names)
    }

    fn add_namespace(
        &mut self,
        mut group: ObjectReader<'_>,
        names: &mut Vec<String>,
        losses: &mut LossReport,
    ) -> Result<(), ConversionError> {
        group.take("type");
        let namespace = group.require_string("name")?;
        let first = self.functions.len();
        if namespace.len() > MAX_NAMESPACE_BYTES {
            let hint = format!("is longer than {MAX_NAMESPACE_BYTES} bytes; shorten it");
            return Err(ConversionError::new(group.path("name"), hint));
        }
        for (path, tool) in group.items("tools")? {
            names.extend(self.add_tool(ObjectReader::new(path, tool)?, Some(&namespace), losses)?);
        }
        // The model reads the namespace's description once, before its first function.
        let about = group.string("description")?.filter(|about| !about.is_empty());
        if let Some((about, function)) = about.zip(self.functions.get_mut(first)) {
            let own = function.description.take().unwrap_or_default();
            function.description = Some(format!("About the {namespace} tools: {about}\n\n{own}"));
        }
        group.finish(losses);
        Ok(())
    }

    fn add_tool(
        &mut self,
        mut item: ObjectReader<'_>,
        namespace: Option<&str>,
        losses: &mut LossReport,
    ) -> Result<Option<String>, ConversionError> {
        let path = item.own_path().to_owned();
        let Some(mut tool) = read_identity(&mut item)? else { return Ok(self.drop_hosted(path, losses)) };
        tool.namespace = namespace.map(str::to_owned);
        // Every tool is offered from the start.
        item.take("defer_loading");
        let cache = take_cache_mark(&mut item, losses)?;
        let (description, schema, strict) = match tool.kind {
            ToolKind::Function | ToolKind::Custom => {
                let own = item.string("description")?;
                let read = if tool.kind == ToolKind::Custom {
                    (
                        custom::description(own, item.take("format").as_ref()),
                        Some(custom::schema().into()),
                        None,
                    )
                } else {
                    (own, item.take_json("parameters").map(Into::into), item.flag("strict")?)
                };
                item.finish(losses);
                read
            }
            kind => {
                let fields = Value::Object(item.into_remaining());
                if is_hosted(kind, &fields) {
                    return Ok(self.drop_hosted(path, losses));
                }
                let (description, schema) = builtin::function(kind, &fields);
                (Some(description), Some(schema.into()), None)
            }
        };
        let name = self.find_name(&tool).ok_or_else(|| {
            ConversionError::new(path, format!("has the same name as {MAX_SAME_NAME} other tools; rename it"))
        })?;
        if self.by_function.insert(name.clone(), tool).is_none() {
            self.functions.push(ToolDefinition { name: name.clone(), description, schema, strict, cache });
        }
        Ok(Some(name))
    }

    fn drop_hosted(&mut self, path: String, losses: &mut LossReport) -> Option<String> {
        self.has_hosted = true;
        losses.drop(path, HOSTED);
        None
    }

    /// The function name that a tool has, or else the first that is free.
    fn find_name(&self, tool: &ClientTool) -> Option<String> {
        let preferred = tool.preferred_name();
        let is_usable = |name: &String| self.by_function.get(name).is_none_or(|known| known == tool);
        if is_usable(&preferred) {
            return Some(preferred);
        }
        (2..=MAX_SAME_NAME).map(|number| format!("{preferred}_{number}")).find(is_usable)
    }

    /// The function name of a tool that a call or a choice names, whether or not the request offers it.
    pub(super) fn function_name(&self, tool: ClientTool) -> String {
        if self.by_function.get(&tool.name) == Some(&tool) && tool.namespace.is_none() {
            return tool.name;
        }
        self.find_name(&tool)
            .filter(|name| self.by_function.contains_key(name))
            .unwrap_or_else(|| tool.preferred_name())
    }

    /// Reads the settings that depend on the tools, and moves the tools into `call`.
    pub(super) fn finish(
        mut self,
        body: &mut ObjectReader<'_>,
        call: &mut ChatCall,
        losses: &mut LossReport,
    ) -> Result<(), ConversionError> {
        call.tools = std::mem::take(&mut self.functions);
        call.parallel_tools = body.flag("parallel_tool_calls")?;
        let choice = body.take("tool_choice");
        call.search = self.search.take().and_then(|search| chosen_search(search, choice.as_ref()));
        if let Some(search) = &mut call.search
            && let Some(limit) = body.count("max_tool_calls")?
        {
            search.max_uses = u32::try_from(limit).unwrap_or(u32::MAX);
        }
        match &choice {
            None => {}
            Some(choice) if call.search.is_some() && names_only_search(choice) => call.tools.clear(),
            Some(Value::String(word)) => call.tool_choice = Some(mode("tool_choice", word)?),
            Some(choice) => {
                self.read_choice(ObjectReader::new("tool_choice", choice.clone())?, call, losses)?;
            }
        }
        if self.has_hosted && call.tools.is_empty() && call.search.is_none() {
            if call.tool_choice == Some(ToolChoice::Any) {
                return Err(ConversionError::new("tool_choice", HOSTED_CHOICE));
            }
            (call.tool_choice, call.parallel_tools) = (None, None);
        }
        self.by_function.retain(|name, tool| {
            tool.kind != ToolKind::Function || tool.namespace.is_some() || tool.name != *name
        });
        if self.declared.is_some() || !self.by_function.is_empty() {
            let declared =
                object([("tools", self.declared.into()), ("tool_choice", json!(choice))]).to_string();
            call.client_tools =
                ClientTools(Some(Arc::new(ToolTable { by_function: self.by_function, declared })));
        }
        Ok(())
    }

    fn read_choice(
        &self,
        mut choice: ObjectReader<'_>,
        call: &mut ChatCall,
        losses: &mut LossReport,
    ) -> Result<(), ConversionError> {
        if !choice.has("tools") {
            let name = self
                .chosen(choice, losses)?
                .ok_or_else(|| ConversionError::new("tool_choice.type", HOSTED_CHOICE))?;
            call.tool_choice = Some(ToolChoice::Named(vec![name]));
            return Ok(());
        }
        choice.take("type");
        let mode = mode(&choice.path("mode"), &choice.require_string("mode")?)?;
        let allowed = choice.items("tools")?;
        let mut names = Vec::new();
        if allowed.remaining().is_empty() {
            return Err(ConversionError::new(
                choice.path("tools"),
                "is empty; name the tools that may be called",
            ));
        }
        for (path, tool) in allowed {
            names.extend(self.chosen(ObjectReader::new(path, tool)?, losses)?);
        }
        match (names.is_empty(), mode) {
            (true, ToolChoice::Any) => return Err(ConversionError::new(choice.path("tools"), HOSTED_CHOICE)),
            (true, _optional) => call.tool_choice = Some(ToolChoice::None),
            (false, mode) => restrict_tools(names, mode, call),
        }
        choice.finish(losses);
        Ok(())
    }

    /// The function that a choice names; `None` for a hosted tool.
    fn chosen(
        &self,
        mut choice: ObjectReader<'_>,
        losses: &mut LossReport,
    ) -> Result<Option<String>, ConversionError> {
        let Some(tool) = read_identity(&mut choice)? else { return Ok(None) };
        choice.finish(losses);
        let is_builtin = tool.kind.builtin_name().is_some();
        let name = self.function_name(tool);
        Ok((!is_builtin || self.by_function.contains_key(&name)).then_some(name))
    }
}

/// The search as a `tool_choice` leaves it: forced, optional or not allowed.
fn chosen_search(mut search: Box<WebSearch>, choice: Option<&Value>) -> Option<Box<WebSearch>> {
    let Some(choice) = choice.filter(|choice| choice.is_object()) else { return Some(search) };
    search.is_forced = names_only_search(choice) && text(choice, "/mode") != "auto";
    (is_search(choice) || items(choice, "/tools").iter().any(is_search)).then_some(search)
}

fn names_only_search(choice: &Value) -> bool {
    is_search(choice) || matches!(items(choice, "/tools"), [only] if is_search(only))
}

fn is_search(tool: &Value) -> bool {
    text(tool, "/type").starts_with("web_search")
}

/// Reads the fields that identify a tool; `None` if no client runs its type.
fn read_identity(item: &mut ObjectReader<'_>) -> Result<Option<ClientTool>, ConversionError> {
    let kind = ToolKind::of_tool(item.text("type")?.as_deref().unwrap_or("function"));
    kind.map(|kind| identity(kind, item)).transpose()
}

/// Reads the name and namespace of a tool, a call or a choice.
pub(super) fn identity(kind: ToolKind, item: &mut ObjectReader<'_>) -> Result<ClientTool, ConversionError> {
    let name = kind.builtin_name().map_or_else(|| item.require_string("name"), |name| Ok(name.to_owned()))?;
    Ok(ClientTool { kind, namespace: item.string("namespace")?, name })
}

/// Whether the settings of a tool that either side can run leave it to the provider.
fn is_hosted(kind: ToolKind, tool: &Value) -> bool {
    (kind == ToolKind::Shell && tool.pointer("/environment/type").is_some_and(|place| place != "local"))
        || (kind == ToolKind::ToolSearch && tool.get("execution").is_none_or(|side| side != "client"))
}
