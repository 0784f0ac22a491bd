//! Fits a call's cache marks and cache key to its target.

use wire::catalog::Dialect;

use super::HistoryTarget;
use crate::canon::{
    ApiFeature, CacheMarkField, ChatCall, ContentPart, LossReport, ONE_HOUR_NOT_SENT, signature,
};

/// The most marks that OpenAI writes to its cache in one request.
const MAX_BREAKPOINTS: u32 = 4;

impl HistoryTarget<'_> {
    /// The most cache marks that the model takes in one request.
    pub(super) fn max_cache_marks(&self) -> usize {
        let limit = match self.dialect {
            Dialect::Openai | Dialect::Responses if self.traits.cache_breakpoints == Some(true) => {
                Some(MAX_BREAKPOINTS)
            }
            Dialect::Openai => self.traits.cache_marks,
            Dialect::Anthropic | Dialect::Bedrock => self.traits.for_dialect(self.dialect).cache_marks,
            _other => None,
        };
        limit.map_or(0, |limit| limit as usize)
    }

    /// The field of a cache mark, in the APIs whose content parts have one.
    pub(super) fn cache_mark_field(&self) -> CacheMarkField {
        match self.dialect {
            Dialect::Openai | Dialect::Responses if self.traits.cache_breakpoints == Some(true) => {
                CacheMarkField::Breakpoint
            }
            _other => CacheMarkField::CacheControl,
        }
    }

    /// Whether marks are added to requests that have none.
    pub(super) fn adds_cache_marks(&self) -> bool {
        self.traits.auto_cache == Some(true) && self.max_cache_marks() > 0
    }
}

pub(super) fn fit(
    call: &mut ChatCall,
    target: HistoryTarget<'_>,
    one_hour_held: bool,
    losses: &mut LossReport,
) {
    let is_openai = target.dialect == Dialect::Responses || target.issuer() == signature::OPENAI;
    let takes_key = matches!(target.dialect, Dialect::Openai | Dialect::Responses)
        && target.traits.cache_key.unwrap_or(is_openai);
    call.conversation.chat.cache_key = takes_key;
    if takes_key {
        losses.retract("prompt_cache_key");
    } else {
        call.conversation.cache_key = None;
    }
    let limit = target.max_cache_marks();
    // The writers of the other APIs drop and report marks themselves.
    if limit == 0 && !matches!(target.dialect, Dialect::Anthropic | Dialect::Bedrock) {
        return;
    }
    call.turns.iter_mut().for_each(|turn| move_marks_to_written_parts(&mut turn.parts));
    let given = marks(call).count();
    if given == 0 && target.adds_cache_marks() {
        add_marks(call, target.cache_mark_field());
    }
    if limit_marks(call, limit) && given > 0 {
        let note =
            if limit == 0 { "the model takes no cache marks" } else { "the model takes fewer cache marks" };
        losses.drop(losses.field_path(ApiFeature::CacheMark), note);
    }
    if marks(call).next().is_some() && matches!(target.dialect, Dialect::Openai | Dialect::Responses) {
        call.conversation.chat.cache_marks = Some(target.cache_mark_field());
    }
    // A mark has no lifetime of its own here, so the hour is sent only if every mark asks for it.
    let long = losses.listed().iter().filter(|loss| loss.note == ONE_HOUR_NOT_SENT).count();
    if one_hour_held && target.dialect == Dialect::Anthropic && limit > 0 && (1..=long).contains(&given) {
        call.conversation.one_hour_cache = true;
        losses.retract_noted(ONE_HOUR_NOT_SENT);
    }
}

/// Moves a mark inside a tool result to the result, and one on blank text, which is not written, to the part before it.
fn move_marks_to_written_parts(parts: &mut [ContentPart]) {
    let mut moved = false;
    for part in parts.iter_mut().rev() {
        if let ContentPart::ToolResult(result) = part {
            for mark in result.parts.iter_mut().filter_map(ContentPart::cache_mark) {
                result.cache |= std::mem::take(mark);
            }
        }
        match (is_blank(part), part.cache_mark()) {
            (true, Some(mark)) => moved |= std::mem::take(mark),
            (false, Some(mark)) => *mark |= std::mem::take(&mut moved),
            (_, None) => {}
        }
    }
}

fn is_blank(part: &ContentPart) -> bool {
    matches!(part, ContentPart::Text { text, .. } if text.trim().is_empty())
}

/// The marks that are set, in the order of the prompt.
fn marks(call: &mut ChatCall) -> impl Iterator<Item = &mut bool> {
    let parts = call.system.iter_mut().chain(call.turns.iter_mut().flat_map(|turn| &mut turn.parts));
    let tools = call.tools.iter_mut().map(|tool| &mut tool.cache);
    tools.chain(parts.filter_map(ContentPart::cache_mark)).filter(|mark| **mark)
}

/// Marks the end of the tools, of the system prompt and of the conversation.
fn add_marks(call: &mut ChatCall, field: CacheMarkField) {
    if let Some(tool) = call.tools.last_mut().filter(|_tool| field == CacheMarkField::CacheControl) {
        tool.cache = true;
    }
    for parts in std::iter::once(&mut call.system).chain(call.turns.last_mut().map(|turn| &mut turn.parts)) {
        if let Some(mark) =
            parts.iter_mut().rev().filter(|part| !is_blank(part)).find_map(ContentPart::cache_mark)
        {
            *mark = true;
        }
    }
}

/// Keeps the latest marks, and the last one before the conversation, whose prefix other conversations share. Returns
/// whether any was removed.
fn limit_marks(call: &mut ChatCall, limit: usize) -> bool {
    let mut excess = marks(call).count().saturating_sub(limit);
    let is_over = excess > 0;
    let shared = call.tools.iter().filter(|tool| tool.cache).count()
        + call.system.iter().filter(|part| part.is_cached()).count();
    for (number, mark) in (1..).zip(marks(call)) {
        if excess > 0 && (number != shared || limit < 2) {
            *mark = false;
            excess -= 1;
        }
    }
    is_over
}
