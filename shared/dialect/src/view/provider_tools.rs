//! Finds and removes the tools with which a provider would call other servers.
//!
//! Every API's fields count in every request, in any spelling and however often they appear, because a request can carry
//! another API's fields for a proxy.

use std::borrow::Cow;

use json::IndexedJson;
use json::index::{JsonKind, Value};
use wire::catalog::policy::ProviderTool;

/// No API nests tools deeper.
const MAX_DEPTH: u8 = 12;

/// What a JSON value, or each of its elements, stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// A request, or a part that can have a request's fields.
    Request,
    /// A message or its content, in which Anthropic's API can define a tool.
    Message,
    Tool,
}

/// Passes the kind of each tool in a request or a realtime event to `removes`, and leaves out those for which it is true.
pub(super) fn filter<'a>(
    json: &'a IndexedJson,
    removes: &mut dyn FnMut(ProviderTool) -> bool,
) -> Cow<'a, str> {
    filter_value(json.first_value().unwrap_or(Value::ABSENT), Place::Request, 0, removes)
        .unwrap_or(Cow::Borrowed("{}"))
}

/// Returns `None` if nothing is left of the value.
fn filter_value<'a>(
    whole: Value<'a>,
    place: Place,
    depth: u8,
    removes: &mut dyn FnMut(ProviderTool) -> bool,
) -> Option<Cow<'a, str>> {
    let json = whole.raw();
    let mut edited = None::<String>;
    let mut kept = 0..0;
    let mut is_removed = false;
    // Nothing is copied before the first change. Until then, `kept` is the text of the parts so far.
    let mut add = |key: Option<&str>, old: &str, new: Option<Cow<'_, str>>| {
        if edited.is_none() && matches!(new, Some(Cow::Borrowed(_))) {
            kept = 1..json::span(json.as_bytes(), old).end;
            return;
        }
        let out = edited.get_or_insert_with(|| json.get(kept.clone()).unwrap_or_default().to_owned());
        let Some(new) = new else { return };
        out.push_str(if out.is_empty() { "" } else { "," });
        out.extend(key.into_iter().flat_map(|key| [key, ":"]).chain([&*new]));
    };
    let [open, close] = match whole.kind() {
        JsonKind::Array if depth < MAX_DEPTH => {
            for element in whole.elements() {
                add(None, element.raw(), filter_value(element, place, depth + 1, removes));
            }
            ['[', ']']
        }
        JsonKind::Object if depth < MAX_DEPTH => {
            for (key, value) in whole.pairs() {
                let name = folded(key);
                if place == Place::Tool && matches!(&*name, "TYPE" | "ID") {
                    is_removed |= of_type(&folded(value)).is_some_and(&mut *removes);
                }
                let new =
                    match (of_field(&name).filter(|_tool| is_set(value.raw())), inner_place(place, &name)) {
                        (Some(tool), _) if removes(tool) => None,
                        (_, Some(inner)) => filter_value(value, inner, depth + 1, removes),
                        (_, None) => Some(Cow::Borrowed(value.raw())),
                    };
                add(Some(key.raw()), value.raw(), new);
            }
            ['{', '}']
        }
        _scalar => return Some(Cow::Borrowed(json)),
    };
    match edited {
        _any if is_removed => None,
        None => Some(Cow::Borrowed(json)),
        Some(inner) => (!inner.is_empty()).then(|| format!("{open}{inner}{close}").into()),
    }
}

/// A quoted name in upper case, which also folds the long s as Go's decoder does, and without underscores.
fn folded(quoted: Value<'_>) -> String {
    let name = quoted.string().unwrap_or_default();
    if name.len() <= 64 && name.is_ascii() {
        let mut upper = name.to_ascii_uppercase();
        upper.retain(|letter| letter != '_');
        return upper;
    }
    name.chars().filter(|letter| *letter != '_').take(64).flat_map(char::to_uppercase).collect()
}

fn is_set(value: &str) -> bool {
    let is_empty_list = value.strip_prefix('[').is_some_and(|rest| rest.trim_ascii_start() == "]");
    !is_empty_list && !matches!(value, "null" | "false")
}

fn inner_place(place: Place, name: &str) -> Option<Place> {
    match (place, name) {
        (_, "TOOLS")
        | (Place::Request, "PLUGINS" | "TOOLCHOICE")
        | (Place::Tool, "RETRIEVAL" | "CONTAINER" | "ENVIRONMENT") => Some(Place::Tool),
        (Place::Request, "MESSAGES") | (Place::Message, "CONTENT" | "TOOL") => Some(Place::Message),
        (Place::Message, "DEFINITION") => Some(Place::Tool),
        (Place::Request, "EXTRABODY" | "GOOGLE" | "INPUT" | "SESSION" | "RESPONSE") => Some(Place::Request),
        _other => None,
    }
}

fn of_field(name: &str) -> Option<ProviderTool> {
    match name {
        "MCPSERVERS" | "SERVERURL" | "CONNECTORID" | "EXTERNALAPI" | "DATASOURCES" => Some(ProviderTool::Mcp),
        "WEBSEARCHOPTIONS"
        | "SEARCHPARAMETERS"
        | "ENABLESEARCH"
        | "GOOGLESEARCH"
        | "GOOGLESEARCHRETRIEVAL"
        | "GOOGLEMAPS"
        | "ENTERPRISEWEBSEARCH"
        | "PARALLELAISEARCH"
        | "EXAAISEARCH"
        | "URLCONTEXT"
        | "NETWORKPOLICY" => Some(ProviderTool::Web),
        _other => None,
    }
}

/// Types carry versions and vendors, as in `web_fetch_20250910` and `openrouter:web_search`.
fn of_type(name: &str) -> Option<ProviderTool> {
    let name = name.rsplit(':').next()?;
    let is_web = name == "WEB"
        || ["WEBSEARCH", "WEBFETCH", "XSEARCH", "BROWSERSEARCH"].iter().any(|start| name.starts_with(start));
    if matches!(name, "MCP" | "MCPTOOLSET") {
        Some(ProviderTool::Mcp)
    } else {
        is_web.then_some(ProviderTool::Web)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tool_that_a_message_defines_is_found() {
        let block = r#"{"type":"tool_addition","tool":{"definition":{"type":"web_search_20250305"}}}"#;
        let body = format!(r#"{{"messages":[{{"content":[{block}]}}]}}"#);
        assert!(!filter(&body.into(), &mut |tool| tool == ProviderTool::Web).contains("web_search"));
    }

    const CASES: [(&str, &str); 8] = [
        (
            r#"{"a":1,"tools":[{"type":"function"} , {"type":"web_search"},{"type":"custom"}]}"#,
            r#"{"a":1,"tools":[{"type":"function"},{"type":"custom"}]}"#,
        ),
        (r#"{"mcp_servers":[{"url":"u"}],"tools":[{"type":"mcp_toolset"}],"a":1}"#, r#"{"a":1}"#),
        (
            r#"{"tools":[{"url_context":{},"functionDeclarations":[]},{"mcpServers":[{}]}]}"#,
            r#"{"tools":[{"functionDeclarations":[]}]}"#,
        ),
        (r#"{"tools":[],"Tool\u0073":{"type":"function","type":"m\u0063p"}}"#, r#"{"tools":[]}"#),
        (r#" {"a":1,"extra_body":{"plugins":[{"id":"web"}],"web_search_options":{}}}"#, r#"{"a":1}"#),
        (r#"{"session":{"tools":[{"type":"mcp"}],"a":1}}"#, r#"{"session":{"a":1}}"#),
        (r#"{"input":[{"a":1,"tools":[{"type":"mcp"}]}]}"#, r#"{"input":[{"a":1}]}"#),
        (r#"{"tools":[{"container":{"a":1,"network_policy":{}}}]}"#, r#"{"tools":[{"container":{"a":1}}]}"#),
    ];

    #[test]
    fn tools_are_removed_in_every_api_and_spelling() {
        for (request, expected) in CASES {
            assert_eq!(filter(&request.into(), &mut |_tool| true), expected);
        }
    }

    #[test]
    fn a_clients_own_tools_and_data_stay() {
        let request = r#"{"mcp_servers":[ ],"metadata":{"server_url":"u"},"input":[{"type":"mcp"}],
            "tools":[{"name":"web_search","parameters":{"type":"mcp","server_url":{}}}]}"#;
        assert_eq!(filter(&request.into(), &mut |_tool| true), request);
    }

    #[test]
    fn what_is_left_of_any_request_is_json_without_such_tools() {
        fuzzing::check(&CASES.map(|(request, _expected)| request), |request| {
            let text = String::from_utf8_lossy(request);
            let json = text.to_string().into();
            let left = filter(&json, &mut |_tool| true);
            if text.parse::<serde_json::Value>().is_ok() {
                left.parse::<serde_json::Value>().unwrap();
                assert_eq!(filter(&left.to_string().into(), &mut |_tool| true), left);
            }
        });
    }
}
