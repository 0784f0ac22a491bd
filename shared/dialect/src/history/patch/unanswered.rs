//! Gives each tool call in the history of a passthrough call a result directly after it. A result that came later is moved
//! there, and a missing one is added.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use json::IndexedJson;
use json::index::Value;
use serde_json::json;

use super::editor::{JsonEditor, ObjectView};
use super::orphans::{has_single_call_id, is_stored_item};
use super::{count_members, string_values};
use crate::ClientApi;
use crate::canon::LossReport;
use crate::history::conversation_path;
use crate::history::repair::{MISSING_RESULT, NO_RESULT};

const MOVED_RESULT: &str = "a tool result is moved to directly after its call";

pub(super) fn add_results(body: &IndexedJson, client: ClientApi, losses: &mut LossReport) -> IndexedJson {
    if !may_lack_result(body, client) {
        return body.clone();
    }
    let mut editor = JsonEditor::new(body);
    let root = editor.root();
    let mut report = |note| losses.drop(conversation_path(client), note);
    let messages = match client {
        ClientApi::Openai | ClientApi::Anthropic => root.items("messages"),
        ClientApi::Gemini => root.items("contents"),
        ClientApi::Responses => {
            edit_responses(&mut editor, &root.items("input"), report);
            return editor.finish();
        }
    };
    let mut pairing = Pairing::default();
    for (index, message) in messages.iter().enumerate() {
        pairing.add_message(index, *message, client);
    }
    let mut repairs = Repairs::default();
    for step in pairing.steps {
        repairs.add(step, client, &mut report);
    }
    repairs.apply(&mut editor, &messages, client);
    editor.finish()
}

/// Decides by the keys alone, wherever they stand.
fn may_lack_result(body: &IndexedJson, client: ClientApi) -> bool {
    let ids_exceed = |key| string_values(body, "id").count() > string_values(body, key).count();
    let has_sequence = |key, is_suspect: fn(&[&[u8]]) -> bool| {
        string_values(body, key).collect::<Vec<_>>().windows(2).any(is_suspect)
    };
    match client {
        ClientApi::Openai => {
            body.has_key(&["tool_calls"])
                && (ids_exceed("tool_call_id")
                    || has_sequence("role", |roles| match roles {
                        [b"assistant" | b"tool", b"tool"] => false,
                        [_, b"tool"] | [b"assistant", b"assistant"] => true,
                        _other => false,
                    }))
        }
        ClientApi::Anthropic => {
            string_values(body, "type").any(|kind| kind == b"tool_use")
                && (ids_exceed("tool_use_id")
                    || has_sequence("role", |roles| matches!(roles, [b"user" | b"system", b"user"]))
                    || has_sequence(
                        "type",
                        |types| matches!(types, [kind, b"tool_result"] if !kind.starts_with(b"tool_")),
                    ))
        }
        ClientApi::Gemini => {
            let calls = count_members(body, &["functionCall", "function_call"]);
            calls > 0 && calls > count_members(body, &["functionResponse", "function_response"])
        }
        ClientApi::Responses => has_single_call_id(body),
    }
}

/// The identity of a tool call, which its result repeats.
struct CallKey {
    /// The call's id; in Gemini's API, the function's name.
    key: String,
    /// The optional id of Gemini's API.
    id: Option<String>,
}

impl CallKey {
    fn of_call(call: &ObjectView<'_>, client: ClientApi) -> Option<Self> {
        match client {
            ClientApi::Gemini => Self::of_part(call, ["functionCall", "function_call"]),
            ClientApi::Anthropic if !call.is("type", "tool_use") => None,
            _by_id => Some(Self { key: call.string("id")?, id: None }),
        }
    }

    fn of_result(result: &ObjectView<'_>, client: ClientApi) -> Option<Self> {
        let key = match client {
            ClientApi::Gemini => return Self::of_part(result, ["functionResponse", "function_response"]),
            ClientApi::Anthropic => result.string("tool_use_id")?,
            ClientApi::Openai | ClientApi::Responses => result.string("tool_call_id")?,
        };
        Some(Self { key, id: None })
    }

    fn of_part(part: &ObjectView<'_>, spellings: [&str; 2]) -> Option<Self> {
        spellings
            .into_iter()
            .map(|name| part.object(name))
            .find_map(|function| Some(Self { key: function.string("name")?, id: function.string("id") }))
    }

    /// The JSON of the result for a call that has none.
    fn empty_result(self, client: ClientApi) -> String {
        let result = match (client, self.id) {
            (ClientApi::Gemini, Some(id)) => {
                json!({"functionResponse": {"id": id, "name": self.key, "response": {"output": NO_RESULT}}})
            }
            (ClientApi::Gemini, None) => {
                json!({"functionResponse": {"name": self.key, "response": {"output": NO_RESULT}}})
            }
            (ClientApi::Anthropic, _) => {
                json!({"type": "tool_result", "tool_use_id": self.key, "content": NO_RESULT})
            }
            _chat => json!({"role": "tool", "tool_call_id": self.key, "content": NO_RESULT}),
        };
        result.to_string()
    }
}

/// A turn of the model with tool calls.
#[derive(Default)]
struct Step<'a> {
    /// The index of the turn's last message.
    end: usize,
    calls: Vec<(CallKey, Option<&'a str>)>,
    /// Whether something else stands between the turn and one of its results.
    is_interrupted: bool,
}

/// Finds the result of each call while the messages are read in order.
#[derive(Default)]
struct Pairing<'a> {
    steps: Vec<Step<'a>>,
    /// By key, the latest step with such calls, and the indexes of those that have no result yet.
    open: BTreeMap<String, (usize, VecDeque<usize>)>,
    /// Whether nothing but results has followed the latest step.
    awaits_results: bool,
}

/// The most open calls of one function that are searched for a result's id.
const MAX_SEARCHED_CALLS: usize = 512;

impl<'a> Pairing<'a> {
    fn add_message(&mut self, index: usize, element: Value<'a>, client: ClientApi) {
        let message = ObjectView::of(element);
        if message.is("role", if client == ClientApi::Gemini { "model" } else { "assistant" }) {
            let calls =
                message.items(if client == ClientApi::Openai { "tool_calls" } else { blocks_field(client) });
            let calls = calls.into_iter().filter_map(|call| CallKey::of_call(&ObjectView::of(call), client));
            return self.add_answer(index, calls.collect(), client);
        }
        let blocks =
            if client == ClientApi::Openai { vec![element] } else { message.items(blocks_field(client)) };
        let mut has_results = false;
        for block in blocks {
            match CallKey::of_result(&ObjectView::of(block), client) {
                Some(key) => {
                    self.add_result(&key, block.raw());
                    has_results = true;
                }
                // Gemini accepts other parts among the results.
                None => self.awaits_results &= client == ClientApi::Gemini,
            }
        }
        self.awaits_results &= has_results;
    }

    fn add_answer(&mut self, index: usize, calls: Vec<CallKey>, client: ClientApi) {
        // Consecutive messages of the model are one turn, except in chat completions.
        let continues =
            client != ClientApi::Openai && self.steps.last().is_some_and(|step| step.end + 1 == index);
        self.awaits_results = continues || !calls.is_empty();
        if !continues && !calls.is_empty() {
            self.steps.push(Step::default());
        }
        let number = self.steps.len().saturating_sub(1);
        let Some(step) = self.steps.last_mut().filter(|_step| self.awaits_results) else { return };
        step.end = index;
        for call in calls {
            let open = self.open.entry(call.key.clone()).or_default();
            if open.0 != number {
                *open = (number, VecDeque::new());
            }
            open.1.push_back(step.calls.len());
            step.calls.push((call, None));
        }
    }

    fn add_result(&mut self, key: &CallKey, result: &'a str) {
        let Some((number, open)) = self.open.get_mut(&key.key) else { return };
        let is_in_place = self.awaits_results && *number + 1 == self.steps.len();
        let Some(step) = self.steps.get_mut(*number) else { return };
        let has_id = |at: &usize| step.calls.get(*at).is_some_and(|(call, _result)| call.id == key.id);
        let position = open.iter().take(MAX_SEARCHED_CALLS).position(has_id).unwrap_or(0);
        if let Some((_call, found)) = open.remove(position).and_then(|at| step.calls.get_mut(at)) {
            *found = Some(result);
            step.is_interrupted |= !is_in_place;
        }
    }
}

/// The member of a message that holds its blocks.
const fn blocks_field(client: ClientApi) -> &'static str {
    if matches!(client, ClientApi::Gemini) { "parts" } else { "content" }
}

/// The edits for the steps that are incomplete or interrupted.
#[derive(Default)]
struct Repairs {
    /// The JSON of all results of a step, by the index of the message that they follow.
    results: BTreeMap<usize, String>,
    /// The addresses of the results that leave their place.
    moved: BTreeSet<*const u8>,
}

impl Repairs {
    fn add(&mut self, step: Step<'_>, client: ClientApi, report: &mut impl FnMut(&'static str)) {
        let is_incomplete = step.calls.iter().any(|(_call, result)| result.is_none());
        if !is_incomplete && !step.is_interrupted {
            return;
        }
        report(if is_incomplete { MISSING_RESULT } else { MOVED_RESULT });
        self.moved.extend(step.calls.iter().filter_map(|(_call, result)| Some((*result)?.as_ptr())));
        let written = |(call, result): (CallKey, Option<&str>)| {
            result.map_or_else(|| call.empty_result(client), str::to_owned)
        };
        self.results.insert(step.end, step.calls.into_iter().map(written).collect::<Vec<_>>().join(","));
    }

    fn is_moved(&self, value: Value<'_>) -> bool {
        self.moved.contains(&value.raw().as_ptr())
    }

    fn apply(&self, editor: &mut JsonEditor<'_>, messages: &[Value<'_>], client: ClientApi) {
        if self.results.is_empty() {
            return;
        }
        let field = blocks_field(client);
        let mut rest = messages.iter().enumerate().peekable();
        // The results that the current message takes in front of its own blocks.
        let mut carried = None;
        editor.remove_items(messages, |editor, element| {
            let leading = carried.take();
            let results = rest.next().and_then(|(at, _raw)| self.results.get(&at));
            let next = rest.peek().map(|(_at, next)| *next);
            match results {
                None if client == ClientApi::Openai => return self.is_moved(element),
                None => return self.edit_blocks(editor, &ObjectView::of(element), field, leading),
                Some(results) if client == ClientApi::Openai => {
                    editor.wrap(element.raw(), "", format!(",{results}"));
                }
                Some(results) if next.is_some_and(|next| self.takes_results(*next, client)) => {
                    carried = Some(results.as_str());
                }
                Some(results) => {
                    editor.wrap(element.raw(), "", format!(r#",{{"role":"user","{field}":[{results}]}}"#));
                }
            }
            false
        });
    }

    /// Whether the message after a step can begin with its results. In Gemini's API, they stay apart from the user's text.
    fn takes_results(&self, message: Value<'_>, client: ClientApi) -> bool {
        let message = ObjectView::of(message);
        match client {
            ClientApi::Gemini => message.items("parts").into_iter().any(|part| self.is_moved(part)),
            _messages => {
                message.is("role", "user")
                    && message.get("content").is_some_and(|content| content.starts_with(['"', '[']))
            }
        }
    }

    /// Removes the moved results from a message, and puts the `leading` ones first. Returns whether that leaves it empty.
    fn edit_blocks(
        &self,
        editor: &mut JsonEditor<'_>,
        message: &ObjectView<'_>,
        field: &str,
        leading: Option<&str>,
    ) -> bool {
        let (blocks, Some(content)) = (message.items(field), message.get(field)) else { return false };
        if leading.is_none() && !blocks.iter().any(|block| self.is_moved(*block)) {
            return false;
        }
        let has_words = message.string(field).is_some_and(|text| !text.trim().is_empty());
        let text = has_words.then(|| format!(r#"{{"type":"text","text":{content}}}"#));
        let kept = blocks.into_iter().filter(|block| !self.is_moved(*block)).map(Value::raw);
        let all: Vec<_> = leading.into_iter().chain(text.as_deref()).chain(kept).collect();
        editor.replace(content, format!("[{}]", all.join(",")));
        all.is_empty()
    }
}

/// An output may be anywhere after its call, so only missing ones are added, after the calls of their turn.
fn edit_responses(editor: &mut JsonEditor<'_>, items: &[Value<'_>], mut report: impl FnMut(&'static str)) {
    let mut answered = BTreeSet::new();
    let mut insertions = Vec::new();
    let mut last_call = None;
    for element in items.iter().rev() {
        let item = ObjectView::of(*element);
        // The output of an earlier call may be in an item that only the provider can read.
        if is_stored_item(&item) {
            break;
        }
        let kind = item.string("type").unwrap_or_default();
        let id = item.string("call_id");
        let Some(id) = id.as_ref().filter(|_id| kind.ends_with("_call")) else {
            answered.extend(id);
            last_call = None;
            continue;
        };
        let after = *last_call.get_or_insert_with(|| element.raw());
        // The model continues while an asynchronous call runs.
        let is_async = item.get("async").is_some_and(|flag| flag == "true");
        if !is_async && !answered.contains(id) {
            insertions.extend(empty_output(&kind, id).map(|output| (after, output)));
        }
    }
    for (after, output) in insertions.into_iter().rev() {
        editor.wrap(after, "", format!(",{output}"));
        report(MISSING_RESULT);
    }
}

/// `None` for the calls whose output cannot be text, or is not matched by `call_id`.
fn empty_output(kind: &str, id: &str) -> Option<serde_json::Value> {
    let output_type = format!("{kind}_output");
    Some(match kind {
        "function_call" | "custom_tool_call" => {
            json!({"type": output_type, "call_id": id, "output": NO_RESULT})
        }
        "apply_patch_call" => {
            json!({"type": output_type, "call_id": id, "status": "failed", "output": NO_RESULT})
        }
        "shell_call" => {
            let output =
                json!({"stdout": "", "stderr": NO_RESULT, "outcome": {"type": "exit", "exit_code": 1}});
            json!({"type": output_type, "call_id": id, "output": [output]})
        }
        _other => return None,
    })
}
