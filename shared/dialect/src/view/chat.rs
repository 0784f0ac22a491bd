//! The parts of a chat completion request.

use json::index::Value;

use super::{MediaType, PartKind, PartVisitor};
use crate::canon::ChatRole;
use crate::openai::scan::{non_null, optional_string, unique_fields};

pub(super) fn visit<'a>(body: Value<'a>, visitor: &mut impl PartVisitor<'a>) {
    let names = ["messages", "tools", "functions", "web_search_options", "prediction"];
    let Some([Some(messages), tools, functions, search, prediction]) = unique_fields(body, names) else {
        return visitor(PartKind::Unknown, Value::ABSENT);
    };
    tools.into_iter().chain(functions).for_each(|list| visitor(PartKind::Tool(0), list));
    if search.is_some() {
        visitor(PartKind::ProviderState, Value::ABSENT);
    }
    if prediction.is_some() {
        visitor(PartKind::Unknown, Value::ABSENT);
    }
    visit_messages(messages, visitor);
}

pub(crate) fn visit_messages<'a>(messages: Value<'a>, visitor: &mut impl PartVisitor<'a>) {
    for message in messages.elements() {
        let fields = unique_fields(message, ["content", "cache_control", "role", "tool_calls"]);
        let Some([content, cache, role, calls]) = fields.or_else(|| irregular_fields(message)) else {
            return visitor(PartKind::Malformed("must hold objects only"), message);
        };
        let author = match role.map(Value::between_quotes) {
            Some("user") => Some(ChatRole::User),
            Some("assistant") => Some(ChatRole::Assistant),
            Some("system" | "developer") => Some(ChatRole::System),
            _tool => None,
        };
        visitor(PartKind::Message(author.unwrap_or(ChatRole::User)), message);
        cache.into_iter().for_each(|mark| visitor(PartKind::CacheMark, mark));
        calls.into_iter().for_each(|calls| visitor(PartKind::Structured, calls));
        let Some(content) = content else { continue };
        if !content.is_array() {
            visitor(PartKind::Text(author), content);
        }
        for one in content.elements().filter(|one| one.is_object()) {
            if part(one, author, visitor).is_none() {
                visitor(PartKind::Malformed("has a `content` that cannot be read"), one);
            }
        }
    }
}

/// A repeated role, or a pair in place of a message, is left for the upstream to judge.
#[cold]
fn irregular_fields(message: Value<'_>) -> Option<[Option<Value<'_>>; 4]> {
    let mut elements = message.elements();
    let [content, cache] = if message.is_array() {
        [elements.next(), elements.next()].map(non_null)
    } else {
        unique_fields(message, ["content", "cache_control"])?
    };
    elements.next().is_none().then_some([content, cache, None, None])
}

fn part<'a>(part: Value<'a>, author: Option<ChatRole>, visitor: &mut impl PartVisitor<'a>) -> Option<()> {
    let [kind, cache, text] = unique_fields(part, ["type", "cache_control", "text"]).or_else(|| {
        unique_fields(part, ["type", "cache_control"]).map(|[kind, cache]| [kind, cache, None])
    })?;
    cache.into_iter().for_each(|mark| visitor(PartKind::CacheMark, mark));
    let member =
        |object, name| unique_fields(object, [name]).and_then(|[value]| value).unwrap_or(Value::ABSENT);
    let media = |kind, outer, inner| PartKind::Media(kind, member(member(part, outer), inner));
    match optional_string(kind)?.as_deref() {
        Some("text" | "refusal") => text.into_iter().for_each(|text| visitor(PartKind::Text(author), text)),
        Some("image_url") => visitor(media(MediaType::Image, "image_url", "url"), part),
        Some("input_audio") => visitor(media(MediaType::Audio, "input_audio", "data"), part),
        Some("file") => visitor(media(MediaType::File, "file", "file_data"), part),
        Some("video_url") => visitor(media(MediaType::Video, "video_url", "url"), part),
        Some("document_url") => visitor(PartKind::Media(MediaType::File, member(part, "document_url")), part),
        Some(_) | None => {
            visitor(PartKind::Unknown, part);
            text.into_iter().for_each(|text| visitor(PartKind::Text(author), text));
        }
    }
    Some(())
}
