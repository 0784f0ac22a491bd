//! Reads a request's messages as the system prompt and canonical turns.

use serde_json::Value;

use super::content;
use crate::canon::{
    ArrayItems, ChatCall, ChatRole, ChatTurn, ContentPart, ConversionError, LossReport, ObjectReader,
    ToolCall, ToolResult, fill_tool_result_names,
};
use crate::openai::chat::reasoning;

/// Reads all messages in order. Consecutive tool results become one turn.
pub(super) fn messages(
    items: ArrayItems,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    if items.is_empty() {
        return Err(ConversionError::new("messages", "is empty; send at least one message"));
    }
    for (path, item) in items {
        let mut message = ObjectReader::new(path, item)?;
        match message.require_string("role")?.as_str() {
            "system" | "developer" => system(&mut message, call, losses)?,
            "user" => user(&mut message, call, losses)?,
            "assistant" => assistant(&mut message, call, losses)?,
            "tool" => tool(&mut message, call, losses)?,
            other => return Err(unknown_role(&message, other)),
        }
        message.finish(losses);
    }
    fill_tool_result_names(&mut call.turns);
    Ok(())
}

fn unknown_role(message: &ObjectReader, role: &str) -> ConversionError {
    let hint = "send system, developer, user, assistant or tool";
    ConversionError::new(message.path("role"), format!("is \"{}\"; {hint}", role.escape_debug()))
}

fn system(
    message: &mut ObjectReader,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let parts = content::texts(message, losses)?;
    let name = message.string("name")?;
    if call.turns.is_empty() && name.is_none() {
        call.system.extend(parts);
    } else {
        push_turn(call, ChatRole::System, name, parts);
    }
    Ok(())
}

fn user(
    message: &mut ObjectReader,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let parts = content::read_parts(message, losses)?;
    let name = message.string("name")?;
    push_turn(call, ChatRole::User, name, parts);
    Ok(())
}

fn assistant(
    message: &mut ObjectReader,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    if message.has("audio") {
        return Err(ConversionError::new(
            message.path("audio"),
            "is an earlier audio response; send its transcript as content",
        ));
    }
    if message.has("function_call") {
        return Err(ConversionError::new(
            message.path("function_call"),
            "is the former name of `tool_calls`; send `tool_calls`",
        ));
    }
    let mut parts = reasoning::read_reasoning(message)?;
    parts.extend(content::texts(message, losses)?);
    let refusal = message.string("refusal")?.filter(|text| !text.is_empty());
    parts.extend(refusal.map(|text| ContentPart::Refusal { text }));
    for (path, item) in message.items("tool_calls")? {
        parts.push(ContentPart::ToolCall(tool_call(ObjectReader::new(path, item)?, losses)?));
    }
    let name = message.string("name")?;
    push_turn(call, ChatRole::Assistant, name, parts);
    Ok(())
}

fn tool_call(mut item: ObjectReader, losses: &mut LossReport) -> Result<ToolCall, ConversionError> {
    require_function_type(&mut item)?;
    let id = item.require_string("id")?;
    let mut function =
        item.object("function")?.ok_or_else(|| ConversionError::new(item.path("function"), "is missing"))?;
    let name = function.require_string("name")?;
    let place = function.path("arguments");
    let arguments = function.string("arguments")?.unwrap_or_default();
    let signature = reasoning::take_signature(&mut item);
    function.finish(losses);
    item.finish(losses);
    Ok(ToolCall { id, name, arguments: validate_arguments(&place, arguments)?, signature, cache: false })
}

/// Rejects tool types other than `function`, which other APIs do not have.
pub(crate) fn require_function_type(item: &mut ObjectReader) -> Result<(), ConversionError> {
    match item.string("type")?.as_deref() {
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

/// Checks that the arguments are a JSON object. Blank arguments become `{}`.
pub(crate) fn validate_arguments(place: &str, arguments: String) -> Result<String, ConversionError> {
    if arguments.trim().is_empty() {
        return Ok("{}".to_owned());
    }
    match serde_json::from_str(&arguments) {
        Ok(Value::Object(_)) => Ok(arguments),
        Ok(_other) => Err(ConversionError::new(place, "must be a JSON object")),
        Err(error) => Err(ConversionError::new(place, format!("is not valid JSON: {error}"))),
    }
}

fn tool(
    message: &mut ObjectReader,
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
