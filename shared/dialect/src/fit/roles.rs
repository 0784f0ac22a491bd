//! Fits the order of roles. A turn keeps its place, so that the start of a conversation does not change as it grows.

use std::mem;

use wire::catalog::Dialect;
use wire::catalog::traits::SystemMessages;

use super::FitTarget;
use super::names::conversation_path;
use crate::canon::{ApiFeature, ChatCall, ChatRole, ChatTurn, ContentPart, ConversionError, LossReport};

// Added messages are short, because the hold has to cover them: each follows a message whose JSON syntax is held as one
// token per byte.
const OPENING: &str = "(start)";
pub(super) const CONTINUATION: &str = "Continue.";
pub(super) const ACKNOWLEDGEMENT: &str = "OK.";

pub(super) const SYSTEM_AS_USER: &str = "a system message is sent in its place as text of the user";
const OPENING_ADDED: &str = "a user message is added at the start: the model requires one";
pub(super) const CONTINUATION_ADDED: &str =
    "a user message is added at the end: the model does not continue an assistant message";
pub(super) const ACKNOWLEDGEMENT_ADDED: &str =
    "an assistant message is added between a tool result and a user message: the model requires one";

pub(super) fn fit(
    call: &mut ChatCall,
    target: FitTarget<'_>,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let traits = target.traits;
    let mut report = |note| losses.drop(losses.field_path(ApiFeature::Prefill), note);
    let allowed = match (traits.system_messages, target.dialect) {
        // The writers of these APIs have one place for system messages.
        (Some(SystemMessages::Anywhere), Dialect::Anthropic | Dialect::Gemini | Dialect::Bedrock) => {
            SystemMessages::First
        }
        (allowed, _dialect) => allowed.unwrap_or(SystemMessages::Anywhere),
    };
    if system_as_user(call, allowed) {
        report(SYSTEM_AS_USER);
    }
    let turns = &mut call.turns;
    if traits.alternating_roles == Some(true) {
        turns.retain(|turn| !turn.parts.iter().all(is_blank));
        turns.dedup_by(|next, turn| {
            let is_same = next.role == turn.role;
            if is_same {
                turn.parts.append(&mut next.parts);
            }
            is_same
        });
    }
    let first = turns.iter().position(|turn| turn.role != ChatRole::System);
    if traits.user_first == Some(true)
        && let Some(first) = first.filter(|first| turns.get(*first).is_some_and(is_assistant))
    {
        turns.insert(first, text_turn(ChatRole::User, OPENING));
        report(OPENING_ADDED);
    }
    if traits.user_after_tool_result == Some(false) && separate_results(turns) {
        report(ACKNOWLEDGEMENT_ADDED);
    }
    if traits.prefill == Some(false) && turns.last().is_some_and(is_assistant) {
        turns.push(text_turn(ChatRole::User, CONTINUATION));
        report(CONTINUATION_ADDED);
    }
    if traits.user_first == Some(true) && first.is_none() {
        let why = "has no user message with content, which this model requires; add one";
        return Err(ConversionError::new(conversation_path(losses), why));
    }
    Ok(())
}

fn text_turn(role: ChatRole, text: &str) -> ChatTurn {
    ChatTurn { role, name: None, parts: vec![ContentPart::text(text)] }
}

fn is_assistant(turn: &ChatTurn) -> bool {
    turn.role == ChatRole::Assistant
}

fn is_blank(part: &ContentPart) -> bool {
    matches!(part, ContentPart::Text { text, .. } if text.trim().is_empty())
}

const fn is_result(part: &ContentPart) -> bool {
    matches!(part, ContentPart::ToolResult(_))
}

/// Turns the system messages that are not `allowed` into user messages. Returns whether there were any.
fn system_as_user(call: &mut ChatCall, allowed: SystemMessages) -> bool {
    if allowed == SystemMessages::Anywhere {
        return false;
    }
    let leading = call.turns.iter().take_while(|turn| turn.role == ChatRole::System).count();
    call.system.extend(call.turns.drain(..leading).flat_map(|turn| turn.parts));
    if allowed == SystemMessages::Never && !call.system.is_empty() {
        let parts = mem::take(&mut call.system);
        call.turns.insert(0, ChatTurn { role: ChatRole::System, name: None, parts });
    }
    let mut is_changed = false;
    for index in (0..call.turns.len()).rev() {
        let Some([turn, later @ ..]) = call.turns.get_mut(index..) else { continue };
        if turn.role != ChatRole::System {
            continue;
        }
        (turn.role, is_changed) = (ChatRole::User, true);
        // Results must directly follow their calls.
        if let Some(next) = later.first_mut().filter(|next| next.parts.first().is_some_and(is_result)) {
            let results = next.parts.iter().take_while(|part| is_result(part)).count();
            turn.parts.splice(..0, next.parts.drain(..results));
        }
    }
    if is_changed {
        call.turns.retain(|turn| !turn.parts.is_empty());
    }
    is_changed
}

/// Adds an assistant message between each tool result and the user message after it. Returns whether it added any.
fn separate_results(turns: &mut Vec<ChatTurn>) -> bool {
    if !turns.iter().flat_map(|turn| &turn.parts).any(is_result) {
        return false;
    }
    let mut is_after_result = false;
    let mut is_changed = false;
    for mut turn in mem::take(turns) {
        if turn.role == ChatRole::User && turn.parts.iter().any(is_result) {
            let (mut results, rest): (Vec<_>, Vec<_>) = turn.parts.into_iter().partition(is_result);
            // Chat completions carry the media of a result in a user message.
            turn.parts = results.iter_mut().flat_map(take_media).chain(rest).collect();
            turns.push(ChatTurn { role: ChatRole::User, name: None, parts: results });
            is_after_result = true;
        }
        if turn.parts.is_empty() {
            continue;
        }
        if mem::take(&mut is_after_result) && !is_assistant(&turn) {
            turns.push(text_turn(ChatRole::Assistant, ACKNOWLEDGEMENT));
            is_changed = true;
        }
        turns.push(turn);
    }
    is_changed
}

fn take_media(part: &mut ContentPart) -> Vec<ContentPart> {
    let ContentPart::ToolResult(result) = part else { return Vec::new() };
    result.parts.extract_if(.., |part| part.as_text().is_none()).collect()
}
