//! The priced fields of each API, read from the members that the request's scan has located.

use std::collections::BTreeMap;

use base::{Extras, ServiceTier, Tokens};
use memchr::memmem;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

use super::{Field, Kind, Place, PricedFields, tier};
use crate::openai::scan::{Fields, given};

/// Members of OpenAI's API and of compatible services: `OpenRouter`, `LiteLLM`, xAI and `DashScope`.
pub(crate) const OPENAI_FIELDS: &[&str; 10] = &[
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
];

/// Members of Anthropic's Messages API, and the `models` of `OpenRouter` there.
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

/// Members of Gemini's API.
pub(crate) const GEMINI_FIELDS: &[&str; 3] = &["serviceTier", "service_tier", "tools"];

/// Members of `extra_body`, beside [`OPENAI_FIELDS`], that a proxy would put in place of those that were bounded.
const BOUNDING: [&str; 10] = [
    "model",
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

/// Parts of the types of hosted tools in chat completions.
const HOSTED: [&str; 4] = ["web_search", "browser_search", "code_interpreter", "openrouter:"];

/// Anthropic's default trigger of a compaction, in input tokens.
const COMPACTION_TRIGGER: u64 = 150_000;

impl PricedFields {
    /// The fields of a request of OpenAI's API.
    pub(crate) fn of_openai(fields: Fields<'_, 10>) -> Self {
        let [service_tier, speed, extra_body, cache, enable_search, search, others @ ..] = fields;
        let [models, fallbacks, preset, plugins] = others;
        let mut all = Self { long_cache: is_hour_mark(cache), ..Self::default() };
        all.service_tier("service_tier", service_tier);
        for (name, policy, value) in [
            ("speed", "speed", speed.filter(|speed| speed.get() != "\"standard\"")),
            ("enable_search", "hosted_tools", enable_search),
            ("search_parameters", "hosted_tools", search),
            ("models", "models", models),
            ("fallbacks", "fallbacks", fallbacks),
            ("preset", "preset", preset),
            ("plugins", "plugins", plugins),
        ] {
            all.member(name, policy, value, Kind::Unpriced);
        }
        for name in members(extra_body).into_keys() {
            if BOUNDING.iter().chain(OPENAI_FIELDS).any(|known| known.eq_ignore_ascii_case(&name)) {
                all.push(Place::ExtraBody(name), "extra_body", Kind::Unpriced);
            }
        }
        all
    }

    /// Adds the fields that only a chat completion has. `long_cache`: a message asks for a one-hour cache.
    pub(crate) fn add_chat(&mut self, tools: Option<&RawValue>, search: Option<&RawValue>, long_cache: bool) {
        if given(search).is_some() {
            self.push(Place::Member("web_search_options"), "web_search", Kind::Search(Some(1)));
        }
        self.long_cache |= long_cache;
        // Most requests have function tools only, which are not parsed.
        let text = tools.map_or("", RawValue::get).as_bytes();
        let has = |word: &&str| memmem::find(text, word.as_bytes()).is_some();
        if text.is_empty() || !HOSTED.iter().chain(&["\"ttl\"", "\\u00"]).any(has) {
            return;
        }
        for (index, tool) in items(tools).into_iter().enumerate() {
            let tool = members(Some(tool));
            self.long_cache |= is_hour_mark(tool.get("cache_control").copied());
            let kind: String = parsed(tool.get("type").copied()).unwrap_or_default();
            if HOSTED.iter().any(|word| kind.contains(word)) {
                self.push(Place::Tool(index), "hosted_tools", Kind::UnpricedTool);
            }
        }
    }

    /// Adds an output cap that is zero; `instead` replaces it.
    pub(crate) fn add_cap(&mut self, name: &'static str, cap: Option<Tokens>, instead: Option<u64>) {
        if cap == Some(Tokens(0)) {
            self.push(Place::Member(name), "max_tokens", Kind::ZeroCap(instead));
        }
    }

    /// The fields of a request that is always converted, which can carry only a service tier.
    #[must_use]
    pub fn of_tier(name: &'static str, word: Option<&str>) -> Self {
        let found = word.map(|word| Field {
            place: Place::Member(name),
            policy: "service_tier",
            kind: tier_kind(word),
        });
        Self { found: found.into_iter().collect(), ..Self::default() }
    }

    /// The fields of a request of Anthropic's API. Its tools are parsed only if they may hold `server_tools`.
    pub(crate) fn of_anthropic(fields: Fields<'_, 10>, server_tools: bool, long_cache: bool) -> Self {
        let [service_tier, speed, tools, context, fallbacks, models, container, mcp, region, thread] = fields;
        let stored_input = given(thread).is_some();
        let mut all =
            Self { long_cache, compaction_from: compaction(context), stored_input, ..Self::default() };
        all.service_tier("service_tier", service_tier);
        match parsed::<String>(speed).as_deref() {
            Some("fast") => all.member("speed", "speed", speed, Kind::Tier(ServiceTier::Fast)),
            Some("standard") => {}
            Some(_) | None => all.member("speed", "speed", speed, Kind::Unpriced),
        }
        let attempts = u32::try_from(items(fallbacks).len()).unwrap_or(u32::MAX);
        all.member("fallbacks", "fallbacks", fallbacks, Kind::Fallbacks(attempts));
        all.member("models", "models", models, Kind::Unpriced);
        all.member("container", "code_execution", container, Kind::Unpriced);
        all.member("mcp_servers", "hosted_tools", mcp, Kind::FreeTool(Extras::MOST_TOOL_ROUNDS));
        all.member(
            "inference_geo",
            "inference_geo",
            region.filter(|geo| geo.get() != "\"global\""),
            Kind::Region,
        );
        for (index, tool) in items(tools.filter(|_| server_tools)).into_iter().enumerate() {
            if let Some((policy, kind)) = anthropic_tool(tool) {
                all.push(Place::Tool(index), policy, kind);
            }
        }
        all
    }

    /// The fields of a request of Gemini's API. Its tools are parsed only if they may hold `server_tools`.
    pub(crate) fn of_gemini(fields: Fields<'_, 3>, server_tools: bool) -> Self {
        let [camel, snake, tools] = fields;
        let mut all = Self::default();
        all.service_tier("serviceTier", camel);
        all.service_tier("service_tier", snake);
        for (index, tool) in items(tools.filter(|_| server_tools)).into_iter().enumerate() {
            for (name, _value) in
                members(Some(tool)).into_iter().filter(|(_name, value)| value.get() != "null")
            {
                if let Some((policy, kind)) = gemini_tool(&name) {
                    all.push(Place::InTool(index, name), policy, kind);
                }
            }
        }
        all
    }

    fn service_tier(&mut self, name: &'static str, value: Option<&RawValue>) {
        let Some(raw) = value else { return };
        let kind = match parsed::<Option<String>>(Some(raw)) {
            Some(word) => word.map_or(Kind::AutoTier, |word| tier_kind(&word)),
            None => Kind::Unpriced,
        };
        self.push(Place::Member(name), "service_tier", kind);
    }

    /// Adds a member, unless it is absent or asks for nothing.
    fn member(&mut self, name: &'static str, policy: &'static str, value: Option<&RawValue>, kind: Kind) {
        if given(value).is_some_and(|value| !matches!(value.get(), "false" | "[]" | "{}")) {
            self.push(Place::Member(name), policy, kind);
        }
    }

    fn push(&mut self, place: Place, policy: &'static str, kind: Kind) {
        self.found.push(Field { place, policy, kind });
    }
}

/// Whether a `cache_control` asks for one hour.
pub(crate) fn is_hour_mark(mark: Option<&RawValue>) -> bool {
    mark.is_some_and(|mark| asks_for_an_hour(mark.get().as_bytes()))
}

/// Whether JSON text may hold the string `"1h"`, however it is escaped.
pub(crate) fn asks_for_an_hour(json: &[u8]) -> bool {
    ["\"1h\"", "\"\\u0031", "\"1\\u0068"]
        .iter()
        .any(|spelling| memmem::find(json, spelling.as_bytes()).is_some())
}

fn tier_kind(word: &str) -> Kind {
    if word == "auto" { Kind::AutoTier } else { tier::of_word(word).map_or(Kind::Unpriced, Kind::Tier) }
}

/// The lowest trigger among the compaction edits of `context_management`.
fn compaction(context: Option<&RawValue>) -> Option<Tokens> {
    let context: Value = parsed(given(context))?;
    let compacts = |edit: &&Value| {
        edit.get("type").and_then(Value::as_str).is_some_and(|kind| kind.starts_with("compact"))
    };
    let trigger = |edit: &Value| match edit.get("trigger") {
        None | Some(Value::Null) => COMPACTION_TRIGGER,
        Some(trigger) => trigger.get("value").and_then(Value::as_u64).unwrap_or(0),
    };
    context.get("edits")?.as_array()?.iter().filter(compacts).map(trigger).min().map(Tokens)
}

/// Tools that the client runs, such as `bash` and `memory`, give `None`.
fn anthropic_tool(tool: &RawValue) -> Option<(&'static str, Kind)> {
    let tool = members(Some(tool));
    let kind: String = parsed(tool.get("type").copied())?;
    let max_uses = parsed::<u32>(tool.get("max_uses").copied()).filter(|most| *most > 0);
    let is = |family: &str| kind.starts_with(family);
    if is("web_search") {
        Some(("web_search", Kind::Search(max_uses)))
    } else if is("web_fetch") || is("tool_search") {
        Some(("hosted_tools", Kind::FreeTool(max_uses.unwrap_or(Extras::MOST_TOOL_ROUNDS))))
    } else {
        let family = ["code_execution", "advisor"].into_iter().find(|family| is(family))?;
        Some((family, Kind::UnpricedTool))
    }
}

/// Tools that cost only tokens, such as `codeExecution` and `urlContext`, give `None`.
fn gemini_tool(name: &str) -> Option<(&'static str, Kind)> {
    match name.replace('_', "").to_ascii_lowercase().as_str() {
        "googlesearch" | "googlesearchretrieval" => Some(("web_search", Kind::UnlimitedSearch)),
        "googlemaps" | "enterprisewebsearch" | "retrieval" | "parallelaisearch" | "exaaisearch" => {
            Some(("hosted_tools", Kind::Unpriced))
        }
        _other => None,
    }
}

/// The entries of a list; any other value is a list of one.
pub(super) fn items(list: Option<&RawValue>) -> Vec<&RawValue> {
    given(list)
        .map(|raw| serde_json::from_str(raw.get()).unwrap_or_else(|_no_list| vec![raw]))
        .unwrap_or_default()
}

/// The members of an object; any other value has none.
pub(super) fn members(object: Option<&RawValue>) -> BTreeMap<String, &RawValue> {
    object.and_then(|raw| serde_json::from_str(raw.get()).ok()).unwrap_or_default()
}

fn parsed<T: DeserializeOwned>(raw: Option<&RawValue>) -> Option<T> {
    serde_json::from_str(raw?.get()).ok()
}
