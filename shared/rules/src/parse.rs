//! Runs the `cel` crate's parser within limits, and words its errors for operators.

use std::panic::catch_unwind;

use cel::common::ast::{IdedExpr, SourceInfo};
use cel::parser::{ParseError, Parser};

use crate::condition::ConditionError;

const MAX_BYTES: usize = 4_096;

/// Limits nested brackets, and separately chains such as `a.b.c` or `a + b + c`. It bounds the stack of the parser, the
/// checker and the evaluator. Chains of `&&` and `||` become balanced trees and do not count.
const MAX_DEPTH: u16 = 16;

/// Consecutive `!` or `-`. The parser's time grows faster than their number.
const MAX_SIGNS: usize = 64;

pub(crate) fn parse(source: &str) -> Result<(IdedExpr, SourceInfo), ConditionError> {
    if source.len() > MAX_BYTES {
        let message = format!("is longer than {MAX_BYTES} bytes; split it into several rules");
        return Err(ConditionError::new(0, message));
    }
    if source.trim().is_empty() {
        return Err(ConditionError::new(0, "is empty; leave `when` out to match every call"));
    }
    let mut signs = 0;
    for (offset, byte) in source.bytes().enumerate().filter(|(_offset, byte)| !byte.is_ascii_whitespace()) {
        signs = if matches!(byte, b'-' | b'!') { signs + 1 } else { 0 };
        if signs > MAX_SIGNS {
            return Err(ConditionError::new(offset, format!("has more than {MAX_SIGNS} signs in a row")));
        }
    }
    // The parser is generated code that indexes without checks.
    let parsed = catch_unwind(|| {
        let parser = Parser::new().max_recursion_depth(MAX_DEPTH).error_recovery_limit(1);
        parser.parse_with_source_info(source).map_err(|all| {
            let errors = all.errors.iter().map(|error| convert(source, error));
            // An error without a position only follows from another.
            errors
                .min_by_key(|(is_placed, error)| (!is_placed, error.offset))
                .map(|(_is_placed, error)| error)
        })
    });
    parsed.unwrap_or(Err(None)).map_err(|error| error.unwrap_or_else(|| ConditionError::new(0, NOT_CEL)))
}

const NOT_CEL: &str = "is not a CEL expression";

/// The error, and whether it has a position.
fn convert(source: &str, error: &ParseError) -> (bool, ConditionError) {
    let offset = offset_of(source, error.pos);
    let rest = source.get(offset.unwrap_or_default()..).unwrap_or_default();
    let message = if error.msg.contains("Recursion limit") {
        format!("nests deeper than {MAX_DEPTH} levels; use nested rules")
    } else if offset.is_none() {
        NOT_CEL.to_owned()
    } else if error.msg.starts_with("Syntax error") {
        syntax_message(rest)
    } else if error.msg.contains("has() macro") {
        "has() takes a field, as in has(caller.scenario); for a key, write \"x-tier\" in request.headers"
            .to_owned()
    } else if error.msg.starts_with("unsupported syntax") {
        "optional and quoted fields are not supported; use has(), or [\"name\"]".to_owned()
    } else {
        error.msg.chars().take(120).collect()
    };
    (offset.is_some(), ConditionError::new(offset.unwrap_or_default(), message))
}

/// Describes a syntax error at the start of `rest`.
fn syntax_message(rest: &str) -> String {
    let word: String = rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_').take(40).collect();
    let token = if word.is_empty() { rest.chars().take(1).collect() } else { word };
    let hint = match token.as_str() {
        "" => {
            return "syntax error: the expression ends too early; complete it, or close its brackets"
                .to_owned();
        }
        "=" => "; write == to compare",
        "&" | "and" | "AND" => "; write &&",
        "|" | "or" | "OR" => "; write ||",
        "not" => "; write !(x in list)",
        "\"" | "'" => "; check the quotes, and write a pattern with backslashes as r\"\\d+\"",
        _other => "",
    };
    format!("syntax error at `{}`{hint}", settings::escape_controls(&token))
}

/// The byte offset of a line and a column, which count from 1. A column counts characters.
fn offset_of(source: &str, (line, column): (isize, isize)) -> Option<usize> {
    let [line, column] = [line, column].map(|count| usize::try_from(count).ok()?.checked_sub(1));
    let start: usize = source.split_inclusive('\n').take(line?).map(str::len).sum();
    let within = source.get(start..)?.char_indices().nth(column?);
    Some(within.map_or(source.len(), |(offset, _letter)| start + offset))
}
