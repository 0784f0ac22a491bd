//! The JSON-RPC 2.0 envelope, as MCP restricts it: one message at a time, with objects as parameters and results.

use std::borrow::Cow;

use super::MAX_MESSAGE_BYTES;
use super::value::{Json, Object};

/// Maximum length of a string id or of a method's name, in bytes.
const MAX_ID_BYTES: usize = 512;

const ENVELOPE_MEMBERS: [&str; 6] = ["jsonrpc", "id", "method", "params", "result", "error"];
const NESTED_MEMBERS: [&str; 2] = ["params", "result"];

/// The id of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MessageId {
    Number(i64),
    Text(Box<str>),
}

impl MessageId {
    pub(super) fn read(value: &Json<'_>) -> Option<Self> {
        match value.as_str() {
            Some(text) => (text.len() <= MAX_ID_BYTES).then(|| Self::Text(text.into())),
            None => value.as_integer().map(Self::Number),
        }
    }

    pub(super) fn to_json(&self) -> Json<'static> {
        match self {
            Self::Number(number) => Json::Integer(*number),
            Self::Text(text) => String::from(&**text).into(),
        }
    }
}

/// The type of a JSON-RPC message. `Error` has no id if its sender could not read the request.
#[derive(Debug)]
pub(super) enum MessageKind<'a> {
    Request { id: MessageId, method: Cow<'a, str> },
    Notification { method: Cow<'a, str> },
    Result { id: MessageId },
    Error { id: Option<MessageId>, code: i64 },
}

/// A message with all its members.
#[derive(Debug)]
pub(super) struct Message<'a> {
    pub(super) kind: MessageKind<'a>,
    pub(super) members: Object<'a>,
}

impl<'a> Message<'a> {
    /// Reads a client's message. The error tells the client what is wrong.
    pub(super) fn from_client(text: &'a str) -> Result<Self, &'static str> {
        let members = Object::parse_nested(text, &NESTED_MEMBERS);
        Self::new(
            members.ok_or(
                "A message, its `params` and its `result` must be objects with at most 128 members.",
            )?,
        )
    }

    /// Reads a server's message, in one pass over its text.
    pub(super) fn from_server(bytes: &'a [u8]) -> Option<Self> {
        (bytes.len() <= MAX_MESSAGE_BYTES).then_some(())?;
        Self::new(Object::parse_nested(str::from_utf8(bytes).ok()?, &NESTED_MEMBERS)?).ok()
    }

    fn new(mut members: Object<'a>) -> Result<Self, &'static str> {
        if members.has_case_variant(&ENVELOPE_MEMBERS) {
            return Err("The members of a message must be named in lower case.");
        }
        if members.text("jsonrpc").as_deref() != Some("2.0") {
            return Err("`jsonrpc` must be \"2.0\".");
        }
        Ok(Self { kind: kind_of(&mut members)?, members })
    }
}

fn kind_of<'a>(members: &mut Object<'a>) -> Result<MessageKind<'a>, &'static str> {
    let id = members.get("id").map(|id| {
        MessageId::read(id).ok_or("`id` must be a 64-bit integer or a string of at most 512 bytes.")
    });
    match (members.has("method"), members.has("result"), members.has("error")) {
        (true, false, false) => {
            let method = members.text("method").filter(|method| method.len() <= MAX_ID_BYTES);
            let method = method.ok_or("`method` must be a string of at most 512 bytes.")?;
            Ok(match id.transpose()? {
                Some(id) => MessageKind::Request { id, method },
                None => MessageKind::Notification { method },
            })
        }
        (false, true, false) => Ok(MessageKind::Result { id: id.ok_or("A result must have an `id`.")?? }),
        (false, false, true) => {
            let id = id.filter(|_id| members.has("id")).transpose()?;
            let code = members.object_mut("error").and_then(|error| error.get("code")?.as_integer());
            Ok(MessageKind::Error {
                id,
                code: code.ok_or("`error` must be an object with an integer `code`.")?,
            })
        }
        _other => Err("A message must have exactly one of `method`, `result` and `error`."),
    }
}

pub(super) fn notification<'a>(method: &'a str, params: Object<'a>) -> Object<'a> {
    let message = envelope().with("method", method);
    if params.is_empty() { message } else { message.with("params", params) }
}

pub(super) fn request<'a>(id: &MessageId, method: &'a str, params: Object<'a>) -> Object<'a> {
    envelope().with("id", id.to_json()).with("method", method).with("params", params)
}

pub(super) fn result<'a>(id: &MessageId, result: Object<'a>) -> Object<'a> {
    envelope().with("id", id.to_json()).with("result", result)
}

pub(super) fn error<'a>(id: Option<&MessageId>, error: Object<'a>) -> Object<'a> {
    envelope().with("id", id.map_or(Json::Raw("null"), MessageId::to_json)).with("error", error)
}

fn envelope<'a>() -> Object<'a> {
    Object::default().with("jsonrpc", "2.0")
}
