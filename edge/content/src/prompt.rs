//! Inserts a system prompt at the start of a chat request's system content.
//!
//! The inserted bytes depend only on the prompt, and the client's blocks keep their cache marks, so a provider's prompt
//! cache covers the prompt too.

use bytes::Bytes;
use dialect::ClientApi;
use json::index::{JsonIndex, JsonKind, Value, items_of, text_of};
use json::{Edits, quoted};

/// Separates the prompt from the client's text in one string.
const SEPARATOR: &str = "\n\n";

/// Claude Code begins its system content with such a line. It changes with every call, and is removed from the prompt
/// only if it comes first.
const BILLING_LINE_START: &str = "x-anthropic-billing-header:";
const MAX_BILLING_LINE_BYTES: usize = 512;

const NO_OBJECT: PromptError = PromptError { field: "body", reason: "must be a JSON object" };

/// A request cannot take a system prompt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the required system prompt cannot be added: `{field}` {reason}")]
pub struct PromptError {
    /// The field of the request.
    pub field: &'static str,
    /// The reason why the field prevents the insertion.
    pub reason: &'static str,
}

struct Insertion<'a> {
    prompt: &'a str,
    edits: Edits,
}

/// Returns the edits that put `prompt` before the system content of a chat or token count request.
///
/// # Errors
/// [`PromptError`] if the system content is malformed, ambiguous or stored at the provider.
pub fn insert_system_prompt(api: ClientApi, root: Value<'_>, prompt: &str) -> Result<Edits, PromptError> {
    if !root.is_object() {
        return Err(NO_OBJECT);
    }
    let mut insertion = Insertion { prompt, edits: Edits::default() };
    match api {
        ClientApi::Openai => insertion.chat(root)?,
        ClientApi::Anthropic => insertion.text_field(root, "system")?,
        ClientApi::Responses => insertion.text_field(root, "instructions")?,
        ClientApi::Gemini => insertion.gemini(root)?,
    }
    Ok(insertion.edits)
}

/// Returns the edits that put `prompt` before each prompt of a request to `/v1/completions`.
///
/// # Errors
/// [`PromptError`] if those are not texts, or if the response would repeat them.
pub fn prefix_completion_prompt(root: Value<'_>, prompt: &str) -> Result<Edits, PromptError> {
    if !root.is_object() {
        return Err(NO_OBJECT);
    }
    if non_null(find(root, &["echo"])?).is_some_and(|echo| echo.raw() != "false") {
        return Err(PromptError { field: "echo", reason: "would reveal it; remove that field" });
    }
    let no_text = PromptError { field: "prompt", reason: "must be text" };
    let own = find(root, &["prompt"])?.ok_or(no_text)?;
    let mut insertion = Insertion { prompt, edits: Edits::default() };
    for text in items_of(Some(own)).chain((own.kind() != JsonKind::Array).then_some(own)) {
        if text.kind() != JsonKind::String {
            return Err(no_text);
        }
        insertion.insert_in_string(text, None);
    }
    Ok(insertion.edits)
}

/// Removes `prompt` from the `instructions` that a response of the Responses API repeats. Instructions that do not begin
/// with it, such as those of an earlier version, become null. Returns `None` if the body has no instructions.
pub fn hide_system_prompt(body: &Bytes, prompt: &str) -> Option<Bytes> {
    let mut edits = Edits::default();
    hide_in_response(JsonIndex::default().parse(body).ok()?, prompt, &mut edits);
    edits.apply(body)
}

pub(crate) fn hide_in_response(response: Value<'_>, prompt: &str, edits: &mut Edits) {
    for (key, value) in response.members() {
        if key == "instructions" && value.kind() != JsonKind::Null {
            match value.text().strip_prefix(prompt).and_then(|rest| rest.strip_prefix(SEPARATOR)) {
                Some(own) => edits.replace_with_string(value.span(), own),
                None => edits.replace(value.span(), "null"),
            }
        }
    }
}

impl Insertion<'_> {
    /// Many chat templates accept only one system message, so the prompt joins the client's.
    fn chat(&mut self, root: Value<'_>) -> Result<(), PromptError> {
        let messages = find(root, &["messages"])?.filter(|messages| messages.kind() == JsonKind::Array);
        let messages = messages.ok_or(PromptError { field: "messages", reason: "must be an array" })?;
        if let Some(first) = messages.children().next()
            && matches!(&*text_of(find(first, &["role"])?), "system" | "developer")
        {
            return self.text_field(first, "content");
        }
        self.prepend(messages, &format!(r#"{{"role":"system","content":{}}}"#, quoted(self.prompt)));
        Ok(())
    }

    /// Inserts into a field that holds a string or, except for `instructions`, text blocks.
    fn text_field(&mut self, object: Value<'_>, field: &'static str) -> Result<(), PromptError> {
        let found = find(object, &[field])?;
        let Some(value) = non_null(found) else {
            self.set(object, field, found, &quoted(self.prompt));
            return Ok(());
        };
        let billing_len = |text: &str| billing_line_len(text).filter(|_len| field == "system");
        if value.kind() == JsonKind::String {
            self.insert_in_string(value, billing_len(&value.text()));
            return Ok(());
        }
        if value.kind() != JsonKind::Array || field == "instructions" {
            return Err(PromptError { field, reason: "must be text" });
        }
        let block = format!(r#"{{"type":"text","text":{}}}"#, quoted(self.prompt));
        if let Some(first) = items_of(found).next()
            && let Some(text) = find(first, &["text"])?
            && let Some(len) = billing_len(&text.text())
        {
            if text.text().trim_end().len() > len {
                self.insert_in_string(text, Some(len));
            } else {
                self.insert(first.span().end, &format!(",{block}"));
            }
        } else {
            self.prepend(value, &block);
        }
        Ok(())
    }

    fn gemini(&mut self, root: Value<'_>) -> Result<(), PromptError> {
        const FIELD: &str = "systemInstruction";
        // A token count may wrap its request.
        if let Some(wrapped) = find(root, &["generateContentRequest", "generate_content_request"])?
            && wrapped.kind() == JsonKind::Object
            && non_null(find(root, &["contents"])?).is_none()
        {
            return self.gemini(wrapped);
        }
        if find(root, &["cachedContent", "cached_content"])?.is_some_and(Value::has_text) {
            let reason = "fixes the system instruction; send the cached contents in the request instead";
            return Err(PromptError { field: "cachedContent", reason });
        }
        let part = format!(r#"{{"text":{}}}"#, quoted(self.prompt));
        let found = find(root, &[FIELD, "system_instruction"])?;
        let Some(instruction) = non_null(found) else {
            self.set(root, FIELD, found, &format!(r#"{{"parts":[{part}]}}"#));
            return Ok(());
        };
        let parts = find(instruction, &["parts"])?;
        match non_null(parts) {
            Some(parts) if parts.kind() == JsonKind::Array => self.prepend(parts, &part),
            Some(one) if one.kind() == JsonKind::Object => {
                self.edits.replace(one.span(), &format!("[{part},{}]", one.raw()));
            }
            None if instruction.kind() == JsonKind::Object => {
                self.set(instruction, "parts", parts, &format!("[{part}]"));
            }
            Some(_) | None => {
                return Err(PromptError { field: FIELD, reason: "must be an object with `parts`" });
            }
        }
        Ok(())
    }

    /// Inserts at the start of a string, or after its first line of `kept_line` bytes.
    fn insert_in_string(&mut self, value: Value<'_>, kept_line: Option<usize>) {
        let prompt = self.prompt;
        let text = value.text();
        if let Some((line, rest)) = kept_line.and_then(|len| text.split_at_checked(len)) {
            self.edits.replace_with_string(value.span(), &format!("{line}\n{prompt}\n{rest}"));
        } else {
            let start = value.span().start;
            let opening = quoted(&format!("{prompt}{SEPARATOR}"));
            self.edits.replace(start..start + 1, opening.strip_suffix('"').unwrap_or_default());
        }
    }

    fn set(&mut self, object: Value<'_>, name: &str, old: Option<Value<'_>>, json: &str) {
        match old {
            Some(old) => self.edits.replace(old.span(), json),
            None => self.prepend(object, &format!(r#""{name}":{json}"#)),
        }
    }

    /// Adds a first element or member.
    fn prepend(&mut self, container: Value<'_>, json: &str) {
        let comma = if container.children().next().is_some() { "," } else { "" };
        self.insert(container.span().start + 1, &format!("{json}{comma}"));
    }

    fn insert(&mut self, at: usize, json: &str) {
        self.edits.replace(at..at, json);
    }
}

/// Finds the member with one of these spellings. A second one, or one in another case, is refused, because a server
/// could read that one and miss the prompt.
fn find<'a>(object: Value<'a>, spellings: &[&'static str]) -> Result<Option<Value<'a>>, PromptError> {
    let mut found = None;
    for (key, value) in object.members() {
        // Upper case also folds the long s, as Go's decoder does.
        let folded = key.to_uppercase();
        if let Some(&field) = spellings.iter().find(|name| name.eq_ignore_ascii_case(&folded))
            && (found.replace(value).is_some() || field != key)
        {
            return Err(PromptError { field, reason: "must appear once, in exactly this spelling" });
        }
    }
    Ok(found)
}

fn non_null(value: Option<Value<'_>>) -> Option<Value<'_>> {
    value.filter(|value| value.kind() != JsonKind::Null)
}

/// The length of the first line of `text`, if it is a billing line that has only `name=value` pairs.
fn billing_line_len(text: &str) -> Option<usize> {
    let pairs = text.strip_prefix(BILLING_LINE_START)?.split('\n').next()?;
    let is_valid =
        pairs.len() <= MAX_BILLING_LINE_BYTES && pairs.split_whitespace().all(|pair| pair.contains('='));
    is_valid.then_some(BILLING_LINE_START.len() + pairs.len())
}
