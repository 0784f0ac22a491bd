//! Reads a request's messages as the system prompt and canonical turns.

use serde_json::Value;

use super::content;
use crate::canon::{
    ArrayItems, ChatCall, ChatRole, ChatTurn, ContentPart, ConversionError, LossReport, ObjectReader,
    ToolCall, ToolResult, fill_tool_result_names, take_cache_mark,
};
use crate::openai::chat::reasoning;

/// Reads all messages in order. Consecutive tool results become one turn.
pub(super) fn messages(
    items: ArrayItems<'_>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    if items.remaining().is_empty() {
        return Err(ConversionError::new("messages", "is empty; send at least one message"));
    }
    call.turns.reserve(items.len());
    for (path, item) in items {
        let mut message = ObjectReader::new(path, item)?;
        match message.require_text("role")?.as_ref() {
            "system" | "developer" => system(&mut message, call, losses)?,
            "user" => user(&mut message, call, losses)?,
            "assistant" => assistant(&mut message, call, losses)?,
            "tool" => tool(&mut message, call, losses)?,
            other => return Err(unknown_role(&message, other)),
        }
        if take_cache_mark(&mut message, losses)? {
            mark_last_part(call);
        }
        message.finish(losses);
    }
    fill_tool_result_names(&mut call.turns);
    Ok(())
}

/// Sets a cache mark at the end of what was read so far.
pub(super) fn mark_last_part(call: &mut ChatCall) {
    let parts = call.turns.last_mut().map_or(&mut call.system, |turn| &mut turn.parts);
    if let Some(mark) = parts.iter_mut().rev().find_map(ContentPart::cache_mark) {
        *mark = true;
    }
}

fn unknown_role(message: &ObjectReader<'_>, role: &str) -> ConversionError {
    let hint = "send system, developer, user, assistant or tool";
    ConversionError::new(message.path("role"), format!("is \"{}\"; {hint}", role.escape_debug()))
}

fn system(
    message: &mut ObjectReader<'_>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let parts = content::texts(message, false, losses)?;
    let name = message.string("name")?;
    if call.turns.is_empty() && name.is_none() {
        call.system.extend(parts);
    } else {
        push_turn(call, ChatRole::System, name, parts);
    }
    Ok(())
}

fn user(
    message: &mut ObjectReader<'_>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let parts = content::read_parts(message, losses)?;
    let name = message.string("name")?;
    push_turn(call, ChatRole::User, name, parts);
    Ok(())
}

fn assistant(
    message: &mut ObjectReader<'_>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    if message.take("audio").is_some() {
        losses.drop("messages[].audio", "only its own provider has an earlier audio response");
    }
    if message.has("function_call") {
        return Err(ConversionError::new(
            message.path("function_call"),
            "is the former name of `tool_calls`; send `tool_calls`",
        ));
    }
    let mut parts = reasoning::read_reasoning(message)?;
    parts.extend(content::texts(message, true, losses)?);
    let refusal = message.string("refusal")?.filter(|text| !text.is_empty());
    parts.extend(refusal.map(|text| ContentPart::Refusal { text }));
    for (path, item) in message.items("tool_calls")? {
        parts.push(ContentPart::ToolCall(tool_call(ObjectReader::new(path, item)?, losses)?));
    }
    let name = message.string("name")?;
    push_turn(call, ChatRole::Assistant, name, parts);
    Ok(())
}

fn tool_call(mut item: ObjectReader<'_>, losses: &mut LossReport) -> Result<ToolCall, ConversionError> {
    let id = item.require_string("id")?;
    let (name, arguments) = if let Some(mut custom) = item.object("custom")? {
        item.take("type");
        let input = custom.string("input")?.unwrap_or_default();
        (custom.require_string("name")?, serde_json::json!({"input": input}).to_string())
    } else {
        require_function_type(&mut item)?;
        let mut function = item
            .object("function")?
            .ok_or_else(|| ConversionError::new(item.path("function"), "is missing"))?;
        // A model may have written anything here. Fitting the call to its target repairs it.
        let arguments = match function.take("arguments") {
            Some(Value::String(text)) if !text.trim().is_empty() => text,
            Some(Value::String(_)) | None => "{}".to_owned(),
            Some(other) => other.to_string(),
        };
        let name = function.require_string("name")?;
        function.finish(losses);
        (name, arguments)
    };
    let signature = reasoning::take_signature(&mut item);
    let cache = take_cache_mark(&mut item, losses)?;
    item.finish(losses);
    Ok(ToolCall { id, name, arguments, signature, cache })
}

/// Rejects tool types other than `function`, which other APIs do not have.
pub(crate) fn require_function_type(item: &mut ObjectReader<'_>) -> Result<(), ConversionError> {
    match item.text("type")?.as_deref() {
        None | Some("function") => Ok(()),
        Some(other) => {
            let other = other.escape_debug();
            Err(ConversionError::new(
                item.path("type"),
                format!("is \"{other}\", which is provider-specific; send function tools"),
            ))
        }
    }
}

fn tool(
    message: &mut ObjectReader<'_>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let id = message.require_string("tool_call_id")?;
    let parts = content::read_parts(message, losses)?;
    // Some clients repeat the tool's name, which the tool call already has.
    message.take("name");
    let result =
        ContentPart::ToolResult(ToolResult { id, name: String::new(), parts, failed: None, cache: false });
    match call.turns.last_mut() {
        Some(ChatTurn { role: ChatRole::User, parts, .. }) if parts.last().is_some_and(is_result) => {
            parts.push(result);
        }
        Some(_) | None => push_turn(call, ChatRole::User, None, vec![result]),
    }
    Ok(())
}

const fn is_result(part: &ContentPart) -> bool {
    matches!(part, ContentPart::ToolResult(_))
}

/// Adds a turn unless it is empty.
fn push_turn(call: &mut ChatCall, role: ChatRole, name: Option<String>, parts: Vec<ContentPart>) {
    if !parts.is_empty() {
        call.turns.push(ChatTurn { role, name, parts });
    }
}
