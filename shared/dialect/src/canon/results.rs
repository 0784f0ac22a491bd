//! Fills in the tool name of each result, for APIs whose results refer to their call only by id.

use std::collections::BTreeMap;

use super::{ChatTurn, ContentPart};

/// Longest name that is copied to results, several times what providers accept. Without a bound, one long name and many
/// results would use memory quadratic in the body size.
pub(crate) const MAX_TOOL_NAME_BYTES: usize = 512;

/// Gives each result the name of the latest preceding call with its id, in one pass.
pub(crate) fn fill_tool_result_names(turns: &mut [ChatTurn]) {
    let mut names = BTreeMap::new();
    for part in turns.iter_mut().flat_map(|turn| &mut turn.parts) {
        match part {
            ContentPart::ToolCall(call) => {
                names.insert(call.id.as_str(), call.name.as_str());
            }
            ContentPart::ToolResult(result) => {
                let name = names.get(result.id.as_str()).filter(|name| name.len() <= MAX_TOOL_NAME_BYTES);
                result.name = name.copied().unwrap_or_default().to_owned();
            }
            ContentPart::Text { .. }
            | ContentPart::Media(_)
            | ContentPart::Reasoning { .. }
            | ContentPart::EncryptedReasoning { .. }
            | ContentPart::Refusal { .. } => {}
        }
    }
}
