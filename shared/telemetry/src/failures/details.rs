//! The fields that a line of the failure log has only for the request search. They are no part of a [`FailureRecord`],
//! so a look-up does not return them.

use base::{ModelName, Name, NanoUsd, Tokens, WallMs};
use serde::{Deserialize, Serialize};

use super::FailureRecord;
use crate::recent::{RequestMark, RequestRow};

/// The start of a line's details. Quotes within strings are escaped, so no text can imitate it.
const DETAILS: &str = r#","details":"#;

/// One line of the log.
#[derive(Serialize)]
pub(super) struct LoggedLine<'a> {
    #[serde(flatten)]
    pub(super) record: &'a FailureRecord,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) details: Option<RowDetails>,
}

/// The fields of a [`RequestRow`] that a [`FailureRecord`] lacks.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RowDetails {
    /// It must stay the first field, for [`end_of`].
    ended: WallMs,
    user: Option<String>,
    scenario: Option<Name>,
    country: Option<String>,
    operation: Option<String>,
    model: Option<ModelName>,
    served_by: Option<String>,
    provider: Option<Name>,
    rule: Option<Name>,
    marks: Vec<RequestMark>,
    attempts: u16,
    first_byte_us: Option<u64>,
    total_us: Option<u64>,
    /// Input, cached input and output.
    tokens: [u64; 3],
    cost: Option<NanoUsd>,
}

impl RowDetails {
    pub(super) fn of(row: RequestRow) -> Self {
        Self {
            ended: row.ended,
            user: row.user,
            scenario: row.scenario,
            country: row.country,
            operation: row.operation,
            model: row.model,
            served_by: row.served_by,
            provider: row.provider,
            rule: row.rule,
            marks: row.marks,
            attempts: row.attempts,
            first_byte_us: row.first_byte_us,
            total_us: row.total_us,
            tokens: [row.input.0, row.cached_input.0, row.output.0],
            cost: row.cost,
        }
    }

    /// `None` for a line of an earlier release, or of a request that did not reach the pipeline.
    pub(super) fn read(line: &str) -> Option<Self> {
        serde_json::from_str(line.rsplit_once(DETAILS)?.1.strip_suffix('}')?).ok()
    }

    pub(super) fn add_to(self, row: RequestRow) -> RequestRow {
        let [input, cached_input, output] = self.tokens.map(Tokens);
        RequestRow {
            ended: self.ended,
            user: self.user,
            scenario: self.scenario,
            country: self.country,
            operation: self.operation,
            model: self.model,
            served_by: self.served_by,
            provider: self.provider,
            rule: self.rule,
            marks: self.marks,
            attempts: self.attempts,
            first_byte_us: self.first_byte_us,
            total_us: self.total_us,
            input,
            cached_input,
            output,
            cost: self.cost,
            ..row
        }
    }
}

/// The end of a line's request, or else its arrival, without parsing the line.
pub(super) fn end_of(line: &str) -> Option<WallMs> {
    let rest = match line.rsplit_once(DETAILS) {
        Some((_record, details)) => details.strip_prefix(r#"{"ended":"#)?,
        None => line.split_once(r#""at":"#)?.1,
    };
    rest.split_once(',')?.0.parse().ok().map(WallMs::from_millis)
}
