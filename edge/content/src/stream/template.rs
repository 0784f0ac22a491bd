//! The form of an added event, which carries text that was held back.

use json::index::Value;

use crate::error::{ContentError, Result};
use crate::limits::MAX_HEADER_VALUE_BYTES;

/// The JSON around the string of a delta: `{`, `head`, `member`, the string, `member_end`, `foot` and `}`.
#[derive(Clone, Default)]
pub(super) struct DeltaTemplate {
    /// The SSE event type, or empty.
    pub(super) name: String,
    pub(super) head: String,
    /// The start of a member of a chat delta. Different members with the same head can share an event.
    pub(super) member: String,
    pub(super) member_end: &'static str,
    pub(super) foot: &'static str,
}

/// Text that needs an event of its own.
pub(super) struct Tail {
    pub(super) template: DeltaTemplate,
    pub(super) text: String,
}

impl DeltaTemplate {
    /// The quoted name of the chat delta's member, or empty.
    pub(super) fn member_name(&self) -> &str {
        self.member.split(':').next().unwrap_or_default()
    }
}

/// Writes those of the named members that `object` has, each with a comma after it.
pub(super) fn copy_members<const N: usize>(object: Value<'_>, names: [&str; N]) -> Result<String> {
    let mut members = String::new();
    for (name, value) in names.into_iter().zip(object.fields(names)?) {
        let Some(value) = value else { continue };
        if value.raw().len() > MAX_HEADER_VALUE_BYTES {
            return Err(ContentError::Uninspectable("an event has an id or a name of more than 4,096 bytes"));
        }
        members.extend(["\"", name, "\":", value.raw(), ","]);
    }
    Ok(members)
}
