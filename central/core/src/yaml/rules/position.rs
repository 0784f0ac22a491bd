//! Finds the line and column of a byte of a YAML string, whichever way the string is quoted, folded or indented.

use settings::SourcePosition;

/// Characters that quoting may put between two of the string's own, as in `\"` or `''`.
const MAX_SKIPPED: usize = 4;

/// The position of byte `offset` of `value`, which is written at `start` in `source`. It is `start` itself if the text
/// there does not spell the value, as with an alias.
///
/// YAML changes only white space and quotes, so the value's other characters appear in the source in their order.
pub(super) fn within(source: &str, start: SourcePosition, value: &str, offset: usize) -> SourcePosition {
    let lines = source.trim_start_matches('\u{feff}').lines().zip(1_u32..);
    let letters = lines.skip_while(|(_text, line)| *line < start.line).flat_map(|(text, line)| {
        text.chars().zip(1_u32..).map(move |(letter, column)| (letter, SourcePosition { line, column }))
    });
    let letters = letters.skip_while(|(_letter, at)| at.line == start.line && at.column < start.column);
    let mut letters = letters.filter(|(letter, _at)| !letter.is_whitespace()).peekable();
    // The header of a block takes the rest of its line.
    if letters.peek().is_some_and(|(first, _at)| matches!(first, '|' | '>') && !value.starts_with(*first)) {
        while letters.next_if(|(_letter, at)| at.line == start.line).is_some() {}
    }
    let mut end = start;
    for (own_offset, own) in value.char_indices().filter(|(_offset, own)| !own.is_whitespace()) {
        let Some((_letter, at)) = letters.by_ref().take(MAX_SKIPPED).find(|(letter, _at)| *letter == own)
        else {
            return start;
        };
        if own_offset >= offset {
            return at;
        }
        end = SourcePosition { column: at.column.saturating_add(1), ..at };
    }
    end
}

/// Whether `source` may have a `!` that stands alone. YAML reads it as a tag without effect, and drops it.
pub(super) fn may_have_bare_tag(source: &str) -> bool {
    source.split(" !").skip(1).any(|rest| rest.starts_with(char::is_whitespace))
}

/// Whether such a `!` precedes the value at `start` on its line.
pub(super) fn follows_bare_tag(source: &str, start: SourcePosition) -> bool {
    let line = source.lines().nth((start.line as usize).saturating_sub(1)).unwrap_or_default();
    let before: String = line.chars().take((start.column as usize).saturating_sub(1)).collect();
    before.trim_end().ends_with(" !")
}
