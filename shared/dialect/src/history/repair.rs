//! Repairs history that targets reject: empty turns, malformed arguments, repeated ids, and tool calls and results that
//! do not pair up.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::json;
use wire::catalog::Dialect;

use super::{DUPLICATE_ID, HistoryTarget, NOT_SENT_BACK, PICTURE_STAND_IN, conversation_path};
use crate::canon::{ChatCall, ChatRole, ChatTurn, ContentPart, LossReport, ToolCall, ToolResult};

/// The result of a tool call that the client did not answer. It has fewer tokens than the call's JSON syntax has bytes, so
/// the call's hold covers it.
pub(super) const NO_RESULT: &str = "No result.";

pub(super) const EMPTY_MESSAGE: &str = "an empty message is left out";
pub(super) const MISSING_RESULT: &str = "a tool call without a result gets an empty one";
pub(super) const ORPHAN_RESULT: &str = "a tool result without its call is sent as text";

/// The text before a tool result without its call. It is shorter than the JSON syntax that it replaces.
pub(super) const ORPHAN_LABEL: &str = "Tool result:";

/// Returns a JSON object to send in place of `arguments`, unless they are one.
pub(super) fn repaired_arguments(
    arguments: &str,
    target: HistoryTarget<'_>,
    losses: &mut LossReport,
) -> Option<String> {
    if is_json_object(arguments) {
        return None;
    }
    if matches!(arguments.trim(), "" | "null") {
        return Some("{}".to_owned());
    }
    let note = "tool arguments that are not a JSON object are sent as `malformed_arguments`";
    losses.drop(conversation_path(target.client), note);
    Some(json!({"malformed_arguments": arguments}).to_string())
}

fn is_json_object(text: &str) -> bool {
    let mut cursor = json::Cursor::new(text.as_bytes());
    cursor.peek() == Some(b'{') && cursor.skip_value().is_some() && cursor.peek().is_none()
}

/// Makes tool call ids unique, and finds the call that each result belongs to.
#[derive(Debug, Default)]
pub(super) struct ToolCallIds {
    used: BTreeSet<String>,
    count: usize,
    /// The new ids of the calls without a result, by the client's id, oldest first.
    open: BTreeMap<String, VecDeque<String>>,
}

impl ToolCallIds {
    /// Records the call that the client names `given`. Returns `wanted`, with a suffix if an earlier call has that id.
    pub(super) fn add_call(&mut self, given: &str, wanted: &str) -> String {
        let mut id = wanted.to_owned();
        while !self.used.insert(id.clone()) {
            self.count += 1;
            id = format!("{wanted}_{}", self.count);
        }
        self.open.entry(given.to_owned()).or_default().push_back(id.clone());
        id
    }

    /// Returns the new id of the call that a result answers, if that call has no result yet.
    pub(super) fn add_result(&mut self, given: &str) -> Option<String> {
        self.open.get_mut(given)?.pop_front()
    }

    /// Ends a step of the tool loop, and returns the new ids of its calls without a result.
    pub(super) fn end_step(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.open).into_values().flatten().collect()
    }
}

/// Rebuilds the turns one by one.
struct Repair<'a> {
    turns: Vec<ChatTurn>,
    ids: ToolCallIds,
    /// The index of the latest assistant turn, if it has tool calls, and the results of those so far.
    step: Option<(usize, Vec<ContentPart>)>,
    target: HistoryTarget<'a>,
    losses: &'a mut LossReport,
}

/// Repairs the conversation. Afterwards each turn with tool calls is followed by one result for each of them.
pub(super) fn repair(call: &mut ChatCall, target: HistoryTarget<'_>, losses: &mut LossReport) {
    let last = call.turns.len().saturating_sub(1);
    let turns = Vec::with_capacity(call.turns.len());
    let mut repair = Repair { turns, ids: ToolCallIds::default(), step: None, target, losses };
    // The writer drops all reasoning for such a target, which may leave nothing of a turn.
    let drops_reasoning = target.dialect == Dialect::Openai && !target.takes_reasoning();
    for (index, turn) in std::mem::take(&mut call.turns).into_iter().enumerate() {
        let is_blank = |part: &ContentPart| {
            (drops_reasoning && part.is_reasoning())
                || matches!(part, ContentPart::Text { text, .. } if text.trim().is_empty())
        };
        match turn.role {
            _any if turn.parts.is_empty() => {}
            _any if index < last && turn.parts.iter().all(is_blank) => {
                repair.report(EMPTY_MESSAGE);
            }
            ChatRole::Assistant => repair.add_answer(turn),
            ChatRole::User | ChatRole::System => repair.add_input(turn),
        }
    }
    repair.end_step();
    call.turns = repair.turns;
}

impl Repair<'_> {
    fn report(&mut self, note: &'static str) {
        self.losses.drop(conversation_path(self.target.client), note);
    }

    fn add_answer(&mut self, mut turn: ChatTurn) {
        // Some clients send parallel calls as one message each.
        let continues =
            self.step.as_ref().is_some_and(|(at, results)| at + 1 == self.turns.len() && results.is_empty());
        if !continues {
            self.end_step();
        }
        let mut has_calls = false;
        for part in &mut turn.parts {
            match part {
                ContentPart::ToolCall(call) => {
                    self.repair_call(call);
                    has_calls = true;
                }
                ContentPart::Media(media) if self.target.dialect != Dialect::Gemini => {
                    *part = ContentPart::Text { text: PICTURE_STAND_IN.to_owned(), cache: media.cache };
                    self.report(NOT_SENT_BACK);
                }
                _other => {}
            }
        }
        match self.turns.last_mut() {
            Some(previous) if continues => previous.parts.extend(turn.parts),
            Some(_) | None => {
                self.step = has_calls.then(|| (self.turns.len(), Vec::new()));
                self.turns.push(turn);
            }
        }
    }

    fn repair_call(&mut self, call: &mut ToolCall) {
        let id = self.ids.add_call(&call.id, &call.id);
        if id != call.id {
            call.id = id;
            self.report(DUPLICATE_ID);
        }
        if let Some(arguments) = repaired_arguments(&call.arguments, self.target, self.losses) {
            call.arguments = arguments;
        }
    }

    fn add_input(&mut self, mut turn: ChatTurn) {
        for part in std::mem::take(&mut turn.parts) {
            let ContentPart::ToolResult(result) = part else {
                turn.parts.push(part);
                continue;
            };
            if let (Some(id), Some((_at, results))) = (self.ids.add_result(&result.id), &mut self.step) {
                results.push(ContentPart::ToolResult(ToolResult { id, ..result }));
            } else {
                turn.parts.push(ContentPart::text(ORPHAN_LABEL));
                turn.parts.extend(result.parts.into_iter().filter(|part| part.as_text() != Some("")));
                let last_mark = turn.parts.last_mut().and_then(ContentPart::cache_mark);
                last_mark.into_iter().for_each(|mark| *mark |= result.cache);
                self.report(ORPHAN_RESULT);
            }
        }
        if !turn.parts.is_empty() {
            self.turns.push(turn);
        }
    }

    /// Puts the results of the latest tool calls directly after them.
    fn end_step(&mut self) {
        let Some((at, mut results)) = self.step.take() else { return };
        let missing = self.ids.end_step();
        if !missing.is_empty() {
            self.report(MISSING_RESULT);
        }
        for part in self.turns.get(at).into_iter().flat_map(|turn| &turn.parts) {
            if let ContentPart::ToolCall(ToolCall { id, name, .. }) = part
                && missing.contains(id)
            {
                let id = id.clone();
                let name = name.clone();
                let parts = vec![ContentPart::text(NO_RESULT)];
                results.push(ContentPart::ToolResult(ToolResult {
                    id,
                    name,
                    parts,
                    failed: None,
                    cache: false,
                }));
            }
        }
        match self.turns.get_mut(at + 1) {
            Some(next) if next.role == ChatRole::User => drop(next.parts.splice(..0, results)),
            Some(_) | None => {
                self.turns.insert(at + 1, ChatTurn { role: ChatRole::User, name: None, parts: results });
            }
        }
    }
}
