//! Reads the tool calls of every client API and of MCP, whole or from the events of a stream.

use std::collections::BTreeMap;

use json::index::{JsonKind, Value, items_of, number_of, text_of};

use crate::text::{Place, truncated};

/// An id may carry encoded reasoning, which guards get as text. It is cut to this length.
const MAX_ID_BYTES: usize = 64;

/// A call of a tool.
#[derive(Clone, Default)]
#[expect(missing_debug_implementations, reason = "it holds a part of a completion")]
pub struct ListedCall {
    /// The message with the call.
    pub place: Place,
    /// Empty if the API has none.
    pub id: String,
    /// The tool's name, or the type of a provider's own tool.
    pub name: String,
    /// JSON, or the input of a tool that takes free text.
    pub arguments: String,
}

/// Assembles the calls of a stream.
#[derive(Default)]
pub(crate) struct StreamedCalls {
    /// Each with whether it has changed since the last check.
    calls: Vec<(ListedCall, bool)>,
    /// The position in `calls` by choice, block or item, and by index.
    open: BTreeMap<(u64, u64), usize>,
    last_index: u64,
    /// The size of all calls so far.
    pub(crate) bytes: usize,
}

impl ListedCall {
    /// The call that `object` is or directly holds.
    pub(super) fn read(object: Value<'_>, place: Place) -> Option<Self> {
        let type_name = text_of(member(object, &["type"]));
        let is_call = type_name.ends_with("tool_use")
            || type_name.ends_with("_call")
            || type_name == "mcp_approval_request";
        let is_mcp = text_of(member(object, &["method"])) == "tools/call";
        let holders: &[&str] =
            if is_mcp { &["params"] } else { &["function", "custom", "function_call", "functionCall"] };
        let call = member(object, holders).or_else(|| is_call.then_some(object))?;
        let name = text_of(member(call, &["name"]));
        let arguments = member(call, &["arguments", "args", "input", "action", "operation", "code"]);
        Some(Self {
            place,
            id: id_of(member(object, &["call_id", "id"]).or_else(|| member(call, &["id"]))),
            name: if name.is_empty() && is_call {
                type_name.trim_end_matches("_call").to_owned()
            } else {
                name.into_owned()
            },
            arguments: match arguments {
                Some(inline) if inline.kind() != JsonKind::String => inline.raw().to_owned(),
                text => text_of(text).into_owned(),
            },
        })
    }
}

/// The id of the call whose result `object` is.
pub(super) fn answered_id(object: Value<'_>) -> Option<String> {
    let of_gemini = || member(member(object, &["functionResponse", "function_response"])?, &["id"]);
    member(object, &["tool_call_id", "tool_use_id", "call_id"]).or_else(of_gemini).map(|id| id_of(Some(id)))
}

impl StreamedCalls {
    pub(crate) fn read(&mut self, event: Value<'_>) {
        let read = |object| ListedCall::read(object, Place::default());
        for choice in items_of(member(event, &["choices", "candidates"])) {
            let Some(delta) = member(choice, &["delta", "message", "content"]) else { continue };
            let group = number_of(member(choice, &["index"]));
            items_of(member(delta, &["parts"]))
                .filter_map(read)
                .for_each(|call| self.begin((group, 0), call));
            for object in items_of(member(delta, &["tool_calls"])).chain([delta]) {
                let Some(piece) = read(object) else { continue };
                // Some servers number only the first delta of a call.
                self.last_index =
                    member(object, &["index"]).map_or(self.last_index, |index| number_of(Some(index)));
                self.extend((group, self.last_index), piece);
            }
        }
        let key = (number_of(member(event, &["index", "output_index"])), 0);
        if let Some(call) = member(event, &["content_block", "item"]).and_then(read) {
            match self.open.get(&key).and_then(|at| self.calls.get_mut(*at)) {
                Some(begun) if begun.0.name == call.name && begun.0.id == call.id => *begun = (call, true),
                _new => self.begin(key, call),
            }
        } else if let Some(delta) = member(event, &["delta"]).filter(|_delta| self.open.contains_key(&key)) {
            let arguments = member(delta, &["partial_json"]).unwrap_or(delta).text().into_owned();
            self.extend(key, ListedCall { arguments, ..ListedCall::default() });
        }
    }

    /// The calls that have begun or grown since [`Self::mark_checked`].
    pub(crate) fn unchecked(&self) -> Vec<ListedCall> {
        self.calls
            .iter()
            .filter(|(_call, is_changed)| *is_changed)
            .map(|(call, _is_changed)| call.clone())
            .collect()
    }

    pub(crate) fn mark_checked(&mut self) {
        self.calls.iter_mut().for_each(|(_call, is_changed)| *is_changed = false);
    }

    fn begin(&mut self, key: (u64, u64), call: ListedCall) {
        self.bytes += size_of::<ListedCall>() + call.name.len() + call.arguments.len();
        self.open.insert(key, self.calls.len());
        self.calls.push((call, true));
    }

    fn extend(&mut self, key: (u64, u64), piece: ListedCall) {
        let open = self.open.get(&key).and_then(|at| self.calls.get_mut(*at));
        let Some((call, is_changed)) =
            open.filter(|(call, _is_changed)| piece.id.is_empty() || piece.id == call.id)
        else {
            return self.begin(key, piece);
        };
        self.bytes += piece.name.len() + piece.arguments.len();
        *is_changed |= !piece.name.is_empty() || !piece.arguments.is_empty();
        if call.name != piece.name {
            call.name.push_str(&piece.name);
        }
        // Anthropic's blocks begin with an empty input.
        if call.arguments == "{}" && !piece.arguments.trim().is_empty() {
            call.arguments.clear();
        }
        call.arguments.push_str(&piece.arguments);
    }
}

/// The value of the first of `names` that `object` has. Of a repeated name, parsers take the last.
fn member<'a>(object: Value<'a>, names: &[&str]) -> Option<Value<'a>> {
    names.iter().find_map(|name| {
        let (_key, value) = object.members().filter(|(key, _value)| key == name).last()?;
        (value.kind() != JsonKind::Null).then_some(value)
    })
}

fn id_of(id: Option<Value<'_>>) -> String {
    truncated(&text_of(id), MAX_ID_BYTES).to_owned()
}
