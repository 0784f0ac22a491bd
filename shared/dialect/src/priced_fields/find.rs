//! Finds the priced fields of each API among the fields that the request scan has located.

use std::collections::BTreeMap;

use base::{ChargeableExtras, HostedTool, ServiceTier, Tokens};
use json::index::Value;
use memchr::memmem;
use serde::de::DeserializeOwned;

use super::{
    ADAPTER_FIELD, DEFAULT_MAX_USES, FieldLocation, PricedField, PricedFieldKind, PricedFields, parse_tier,
};
use crate::openai::scan::{ScannedFields, non_null};

/// Fields of OpenAI's API and of compatible services: `OpenRouter`, `LiteLLM`, xAI, `DashScope` and `SGLang`.
pub(crate) const OPENAI_FIELDS: &[&str; 11] = &[
    "service_tier",
    "speed",
    "extra_body",
    "cache_control",
    "enable_search",
    "search_parameters",
    "models",
    "fallbacks",
    "preset",
    "plugins",
    ADAPTER_FIELD,
];

/// Fields of Anthropic's Messages API, plus `OpenRouter`'s `models`.
pub(crate) const ANTHROPIC_FIELDS: &[&str; 10] = &[
    "service_tier",
    "speed",
    "tools",
    "context_management",
    "fallbacks",
    "models",
    "container",
    "mcp_servers",
    "inference_geo",
    "thread",
];

/// Fields of Gemini's API.
pub(crate) const GEMINI_FIELDS: &[&str; 3] = &["serviceTier", "service_tier", "tools"];

/// Fields of `extra_body`, besides [`OPENAI_FIELDS`], that a proxy would substitute for the ones used to bound the
/// cost.
const COST_BOUNDING_FIELDS: [&str; 12] = [
    "model",
    "input",
    "max_output_tokens",
    "messages",
    "prompt",
    "max_tokens",
    "max_completion_tokens",
    "n",
    "best_of",
    "stream_options",
    "tools",
    "web_search_options",
];

/// Substrings of the hosted tool types in chat completions.
const HOSTED_TOOL_MARKERS: [&str; 4] = ["web_search", "browser_search", "code_interpreter", "openrouter:"];

/// Anthropic's default trigger of a compaction, in input tokens.
const COMPACTION_TRIGGER: u64 = 150_000;

impl PricedFields {
    /// The fields of a request of OpenAI's API.
    pub(crate) fn from_openai(fields: ScannedFields<'_, 11>) -> Self {
        let [service_tier, speed, extra_body, cache, enable_search, search, others @ ..] = fields;
        let [models, fallbacks, preset, plugins, adapter] = others;
        let mut all = Self { long_cache: is_one_hour_cache_control(cache), ..Self::default() };
        all.service_tier("service_tier", service_tier);
        for (name, policy, value) in [
            ("speed", "speed", speed.filter(|speed| speed.raw() != "\"standard\"")),
            ("models", "models", models),
            ("fallbacks", "fallbacks", fallbacks),
            ("preset", "preset", preset),
            ("plugins", "plugins", plugins),
        ] {
            all.add_field(name, policy, value, PricedFieldKind::Unpriced);
        }
        all.add_field("enable_search", "hosted_tools", enable_search, PricedFieldKind::UnreportedSearch);
        all.add_field(
            "search_parameters",
            "hosted_tools",
            search,
            PricedFieldKind::UnreportedTool(HostedTool::Other),
        );
        all.add_field(ADAPTER_FIELD, "models", adapter, PricedFieldKind::Adapter);
        for name in object_fields(extra_body).into_keys() {
            if COST_BOUNDING_FIELDS.iter().chain(OPENAI_FIELDS).any(|known| known.eq_ignore_ascii_case(&name))
            {
                all.push(FieldLocation::ExtraBody(name), "extra_body", PricedFieldKind::Unpriced);
            }
        }
        all
    }

    /// Adds the fields that only a chat completion has. `long_cache`: a message asks for a one-hour cache.
    pub(crate) fn add_chat(&mut self, tools: Option<Value<'_>>, search: Option<Value<'_>>, long_cache: bool) {
        if non_null(search).is_some() {
            self.push(
                FieldLocation::TopLevel("web_search_options"),
                "web_search",
                PricedFieldKind::Search(Some(1)),
            );
        }
        self.long_cache |= long_cache;
        for (index, tool) in items(tools).enumerate() {
            self.long_cache |= is_one_hour_cache_control(member(Some(tool), "cache_control"));
            let kind = member(Some(tool), "type").and_then(Value::string).unwrap_or_default();
            if kind != "function" && HOSTED_TOOL_MARKERS.iter().any(|word| kind.contains(word)) {
                self.push(FieldLocation::Tool(index), "hosted_tools", chat_tool(&kind));
            }
        }
    }

    /// Adds an output cap that is zero; `instead` replaces it.
    pub(crate) fn add_cap(&mut self, name: &'static str, cap: Option<Tokens>, instead: Option<u64>) {
        if cap == Some(Tokens(0)) {
            self.push(FieldLocation::TopLevel(name), "max_tokens", PricedFieldKind::ZeroCap(instead));
        }
    }

    /// The fields of a request that is always converted, which can carry only a service tier.
    pub fn from_tier(name: &'static str, word: Option<&str>) -> Self {
        let found = word.map(|word| PricedField {
            location: FieldLocation::TopLevel(name),
            policy: "service_tier",
            kind: tier_kind(word),
        });
        Self { found: found.into_iter().collect(), ..Self::default() }
    }

    /// The fields of a request of Anthropic's API.
    pub(crate) fn from_anthropic(
        fields: ScannedFields<'_, 10>,
        messages: Option<Value<'_>>,
        long_cache: bool,
    ) -> Self {
        let [service_tier, speed, tools, context, fallbacks, models, container, mcp, region, thread] = fields;
        let stored_input = non_null(thread).is_some();
        let mut all =
            Self { long_cache, compaction_from: compaction(context), stored_input, ..Self::default() };
        all.service_tier("service_tier", service_tier);
        match parse_raw::<String>(speed).as_deref() {
            Some("fast") => all.add_field("speed", "speed", speed, PricedFieldKind::Tier(ServiceTier::Fast)),
            Some("standard") => {}
            Some(_) | None => all.add_field("speed", "speed", speed, PricedFieldKind::Unpriced),
        }
        let attempts = u32::try_from(items(fallbacks).count()).unwrap_or(u32::MAX);
        all.add_field("fallbacks", "fallbacks", fallbacks, PricedFieldKind::Fallbacks(attempts));
        all.add_field("models", "models", models, PricedFieldKind::Unpriced);
        all.add_field(
            "container",
            "code_execution",
            container,
            PricedFieldKind::Tool(HostedTool::CodeExecution, Some(0)),
        );
        let container_id = member(container, "id").or(container);
        all.container_gb = parse_raw::<String>(container_id).map(|_existing| 0);
        all.add_field(
            "mcp_servers",
            "hosted_tools",
            mcp,
            PricedFieldKind::FreeTool(ChargeableExtras::MAX_TOOL_ROUNDS),
        );
        all.add_field(
            "inference_geo",
            "inference_geo",
            region.filter(|geo| geo.raw() != "\"global\""),
            PricedFieldKind::Region,
        );
        for (index, tool) in items(tools).enumerate() {
            if let Some((policy, kind)) = anthropic_tool(tool, tools) {
                all.push(FieldLocation::Tool(index), policy, kind);
            }
        }
        all.add_message_tools(messages, tools);
        all
    }

    /// Adds the hosted tools that `tool_addition` blocks define.
    fn add_message_tools(&mut self, messages: Option<Value<'_>>, tools: Option<Value<'_>>) {
        let rounds = Some(ChargeableExtras::MAX_TOOL_ROUNDS);
        for (index, message) in items(messages).enumerate() {
            for block in items(member(Some(message), "content")) {
                let definition = member(member(Some(block), "tool"), "definition");
                let Some((policy, mut kind)) = definition.and_then(|tool| anthropic_tool(tool, tools)) else {
                    continue;
                };
                if let PricedFieldKind::Search(max) | PricedFieldKind::Tool(_, max) = &mut kind {
                    *max = max.or(rounds);
                }
                self.push(FieldLocation::Message(index), policy, kind);
            }
        }
    }

    /// The fields of a request of Gemini's API.
    pub(crate) fn from_gemini(fields: ScannedFields<'_, 3>) -> Self {
        let [camel, snake, tools] = fields;
        let mut all = Self::default();
        all.service_tier("serviceTier", camel);
        all.service_tier("service_tier", snake);
        for (index, tool) in items(tools).enumerate() {
            for (name, _value) in
                object_fields(Some(tool)).into_iter().filter(|(_name, value)| value.raw() != "null")
            {
                if let Some((policy, kind)) = gemini_tool(&name) {
                    all.push(FieldLocation::InTool(index, name), policy, kind);
                }
            }
        }
        all
    }

    fn service_tier(&mut self, name: &'static str, value: Option<Value<'_>>) {
        let Some(given) = value else { return };
        let kind = match parse_raw::<Option<String>>(Some(given)) {
            Some(word) => word.map_or(PricedFieldKind::AutoTier, |word| tier_kind(&word)),
            None => PricedFieldKind::Unpriced,
        };
        self.push(FieldLocation::TopLevel(name), "service_tier", kind);
    }

    /// Adds a top-level field, unless it is absent, false or empty.
    fn add_field(
        &mut self,
        name: &'static str,
        policy: &'static str,
        value: Option<Value<'_>>,
        kind: PricedFieldKind,
    ) {
        if non_null(value).is_some_and(|value| !matches!(value.raw(), "false" | "[]" | "{}")) {
            self.push(FieldLocation::TopLevel(name), policy, kind);
        }
    }

    fn push(&mut self, location: FieldLocation, policy: &'static str, kind: PricedFieldKind) {
        self.found.push(PricedField { location, policy, kind });
    }
}

/// Whether a `cache_control` asks for one hour.
pub(crate) fn is_one_hour_cache_control(mark: Option<Value<'_>>) -> bool {
    mark.is_some_and(|mark| may_request_one_hour_cache(mark.bytes()))
}

/// Whether JSON text may hold the string `"1h"`, however it is escaped.
fn may_request_one_hour_cache(json: &[u8]) -> bool {
    ["\"1h\"", "\"\\u0031", "\"1\\u0068"]
        .iter()
        .any(|spelling| memmem::find(json, spelling.as_bytes()).is_some())
}

fn tier_kind(word: &str) -> PricedFieldKind {
    if word == "auto" {
        PricedFieldKind::AutoTier
    } else {
        parse_tier(word).map_or(PricedFieldKind::Unpriced, PricedFieldKind::Tier)
    }
}

/// The lowest trigger among the compaction edits of `context_management`.
fn compaction(context: Option<Value<'_>>) -> Option<Tokens> {
    let context: serde_json::Value = parse_raw(non_null(context))?;
    let compacts = |edit: &&serde_json::Value| {
        edit.get("type").and_then(serde_json::Value::as_str).is_some_and(|kind| kind.starts_with("compact"))
    };
    let trigger = |edit: &serde_json::Value| match edit.get("trigger") {
        None | Some(serde_json::Value::Null) => COMPACTION_TRIGGER,
        Some(trigger) => trigger.get("value").and_then(serde_json::Value::as_u64).unwrap_or(0),
    };
    context.get("edits")?.as_array()?.iter().filter(compacts).map(trigger).min().map(Tokens)
}

/// Among chat services, only `OpenRouter` reports its searches.
fn chat_tool(kind: &str) -> PricedFieldKind {
    match kind {
        "openrouter:web_search" => PricedFieldKind::UnlimitedSearch,
        "openrouter:web_fetch" => PricedFieldKind::UnreportedTool(HostedTool::WebFetch),
        "openrouter:advisor" => PricedFieldKind::UnreportedTool(HostedTool::Advisor),
        "openrouter:image_generation" => PricedFieldKind::UnreportedTool(HostedTool::ImageGeneration),
        "code_interpreter" => PricedFieldKind::UnreportedTool(HostedTool::CodeExecution),
        "web_search" | "browser_search" => PricedFieldKind::UnreportedSearch,
        _other => PricedFieldKind::UnreportedTool(HostedTool::Other),
    }
}

/// Tools that the client runs, such as `bash` and `memory`, give `None`.
fn anthropic_tool(tool: Value<'_>, tools: Option<Value<'_>>) -> Option<(&'static str, PricedFieldKind)> {
    let kind = member(Some(tool), "type").and_then(Value::string)?;
    let max_uses = parse_raw::<u32>(member(Some(tool), "max_uses")).filter(|max| *max > 0);
    let is = |family: &str| kind.starts_with(family);
    let rounds = max_uses.unwrap_or(ChargeableExtras::MAX_TOOL_ROUNDS);
    Some(if is("web_search") {
        ("web_search", PricedFieldKind::Search(max_uses))
    } else if is("web_fetch") {
        ("hosted_tools", PricedFieldKind::UsuallyFreeTool(HostedTool::WebFetch, rounds))
    } else if is("code_execution") {
        ("code_execution", PricedFieldKind::Tool(HostedTool::CodeExecution, Some(rounds)))
    } else if is("advisor") {
        ("advisor", PricedFieldKind::Tool(HostedTool::Advisor, max_uses))
    } else if is("tool_search") {
        ("hosted_tools", PricedFieldKind::tool_search(rounds, tools))
    } else if ["custom", "function", "bash", "text_editor", "memory", "computer", "browser"]
        .into_iter()
        .any(is)
    {
        return None;
    } else {
        ("hosted_tools", PricedFieldKind::FreeTool(1))
    })
}

/// Tools that the client runs give `None`. This API cannot limit a tool's uses.
fn gemini_tool(name: &str) -> Option<(&'static str, PricedFieldKind)> {
    let kind = match name.replace('_', "").to_ascii_lowercase().as_str() {
        "functiondeclarations" | "computeruse" => return None,
        "googlesearch" | "googlesearchretrieval" => {
            return Some(("web_search", PricedFieldKind::UnlimitedSearch));
        }
        "googlemaps" => PricedFieldKind::Tool(HostedTool::Maps, Some(DEFAULT_MAX_USES)),
        "codeexecution" => PricedFieldKind::UsuallyFreeTool(HostedTool::CodeExecution, DEFAULT_MAX_USES),
        "filesearch" => PricedFieldKind::UsuallyFreeTool(HostedTool::FileSearch, DEFAULT_MAX_USES),
        "urlcontext" => PricedFieldKind::UsuallyFreeTool(HostedTool::WebFetch, 1),
        "enterprisewebsearch" | "retrieval" | "parallelaisearch" | "exaaisearch" => {
            PricedFieldKind::UnreportedTool(HostedTool::Other)
        }
        _other => PricedFieldKind::FreeTool(1),
    };
    Some(("hosted_tools", kind))
}

/// The entries of a list; any other value is a list of one.
pub(super) fn items(list: Option<Value<'_>>) -> impl Iterator<Item = Value<'_>> {
    list.unwrap_or(Value::ABSENT).elements().chain(non_null(list).filter(|single| !single.is_array()))
}

/// Returns the fields of an object; any other value has none.
fn object_fields(object: Option<Value<'_>>) -> BTreeMap<String, Value<'_>> {
    let Some(object) = object.filter(|object| !object.has_invalid_key()) else { return BTreeMap::new() };
    object.members().map(|(name, value)| (name.into_owned(), value)).collect()
}

/// One of the [`object_fields`].
fn member<'a>(object: Option<Value<'a>>, name: &str) -> Option<Value<'a>> {
    object.filter(|object| !object.has_invalid_key())?.get(name)
}

fn parse_raw<T: DeserializeOwned>(given: Option<Value<'_>>) -> Option<T> {
    serde_json::from_str(given?.raw()).ok()
}
