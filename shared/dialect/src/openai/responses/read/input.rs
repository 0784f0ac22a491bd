//! The items of `input`, as instructions and turns. Items of the model that follow one another are one turn, and so are results.

use serde_json::{Value, json};

use super::{UNSTORED, content};
use crate::canon::{
    Call, Losses, Members, Part, Role, ToolCall, ToolResult, Turn, Unfit, name_results, numbered,
};
use crate::openai::chat::read::message::arguments_of;
use crate::openai::responses::item::{OF_CALL, SEALED, SIGNED};

const KINDS: &str = "is of an item that only its own provider reads; send message, reasoning, function_call or function_call_output";

/// Reads all items, in order.
pub(super) fn read(input: Value, call: &mut Call, losses: &mut Losses) -> Result<(), Unfit> {
    let items = match input {
        Value::String(text) => vec![json!({"role": "user", "content": text})],
        Value::Array(items) => items,
        _other => return Err(Unfit::new("input", "must be a string or a list of items")),
    };
    let mut reading = Reading { call, losses, signature: None };
    for (path, item) in numbered("input", items) {
        reading.item(Members::of(path, item)?)?;
    }
    reading.drop_signature();
    if call.turns.is_empty() {
        return Err(Unfit::new("input", "says nothing; send at least one message of the user"));
    }
    name_results(&mut call.turns);
    Ok(())
}

struct Reading<'a> {
    call: &'a mut Call,
    losses: &'a mut Losses,
    /// Of the function call that comes next.
    signature: Option<String>,
}

impl Reading<'_> {
    fn item(&mut self, mut item: Members) -> Result<(), Unfit> {
        let kind = item.text("type")?;
        let implied = if item.has("id") && !item.has("role") { "item_reference" } else { "message" };
        let kind = kind.as_deref().unwrap_or(implied);
        if kind != "function_call" {
            self.drop_signature();
        }
        match kind {
            "message" => self.message(&mut item)?,
            "reasoning" => self.reasoning(&mut item)?,
            "function_call" => self.function_call(&mut item)?,
            "function_call_output" => self.result(&mut item)?,
            "item_reference" => return Err(Unfit::new(item.path("id"), UNSTORED)),
            _other => return Err(Unfit::new(item.path("type"), KINDS)),
        }
        // Output that is sent back has these, which say nothing to a model.
        for name in ["id", "status", "parsed_arguments"] {
            item.take(name);
        }
        item.finish(self.losses);
        Ok(())
    }

    fn message(&mut self, item: &mut Members) -> Result<(), Unfit> {
        let role = match item.need_text("role")?.as_str() {
            "system" | "developer" => Role::System,
            "user" => Role::User,
            "assistant" => Role::Assistant,
            _other => {
                return Err(Unfit::new(item.path("role"), "must be system, developer, user or assistant"));
            }
        };
        let parts = content::parts(item, "content", role, self.losses)?;
        self.add(role, parts);
        Ok(())
    }

    fn reasoning(&mut self, item: &mut Members) -> Result<(), Unfit> {
        let text = self.thoughts(item)?;
        let (mut signature, mut sealed) = (None, None);
        if let Some(content) = item.text("encrypted_content")? {
            match content.split_once(':') {
                Some((SIGNED, rest)) => signature = Some(rest.to_owned()),
                Some((SEALED, rest)) => sealed = Some(Part::SealedThought { data: rest.to_owned() }),
                Some((OF_CALL, rest)) => self.signature = Some(rest.to_owned()),
                Some(_) | None => self
                    .losses
                    .drop(item.path("encrypted_content"), "only the service that made it can read it"),
            }
        } else if text.is_empty() {
            self.losses.drop(item.place(), "nothing is stored");
        }
        let thought = (!text.is_empty() || signature.is_some()).then_some(Part::Thought { text, signature });
        self.add(Role::Assistant, thought.into_iter().chain(sealed).collect());
        Ok(())
    }

    fn thoughts(&mut self, item: &mut Members) -> Result<String, Unfit> {
        let mut texts = Vec::new();
        for (path, part) in item.items("summary")?.into_iter().chain(item.items("content")?) {
            let mut part = Members::of(path, part)?;
            part.take("type");
            texts.push(part.need_text("text")?);
            part.finish(self.losses);
        }
        Ok(texts.join("\n\n"))
    }

    fn function_call(&mut self, item: &mut Members) -> Result<(), Unfit> {
        let (id, name) = (call_id(item)?, item.need_text("name")?);
        let arguments = arguments_of(&item.path("arguments"), item.text("arguments")?.unwrap_or_default())?;
        let call = ToolCall { id, name, arguments, signature: self.signature.take(), cache: false };
        self.add(Role::Assistant, vec![Part::ToolCall(call)]);
        Ok(())
    }

    fn result(&mut self, item: &mut Members) -> Result<(), Unfit> {
        let (id, parts) = (call_id(item)?, content::parts(item, "output", Role::User, self.losses)?);
        let result = ToolResult { id, name: String::new(), parts, failed: None, cache: false };
        self.add(Role::User, vec![Part::ToolResult(result)]);
        Ok(())
    }

    fn add(&mut self, role: Role, parts: Vec<Part>) {
        let results = |parts: &[Part]| matches!(parts.last(), Some(Part::ToolResult(_)));
        match self.call.turns.last_mut() {
            _any if parts.is_empty() => {}
            None if role == Role::System => self.call.system.extend(parts),
            Some(last) if role == Role::Assistant && last.role == role => last.parts.extend(parts),
            Some(last) if results(&last.parts) && results(&parts) => last.parts.extend(parts),
            Some(_) | None => self.call.turns.push(Turn { role, name: None, parts }),
        }
    }

    fn drop_signature(&mut self) {
        if self.signature.take().is_some() {
            self.losses
                .drop("input[].encrypted_content", "the function call that it signs does not follow it");
        }
    }
}

fn call_id(item: &mut Members) -> Result<String, Unfit> {
    let id = item.text("call_id")?.filter(|id| !id.is_empty());
    id.ok_or_else(|| Unfit::new(item.path("call_id"), "is missing"))
}
