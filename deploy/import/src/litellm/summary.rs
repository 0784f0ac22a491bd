//! The report as text: one paragraph per cause, worst first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::report::{ESTIMATED, Grade, LEFT_WITH_ENTRY, NOT_ENFORCED, ReportRow};

/// Maximum number of names under a cause that loses nothing.
const MAX_NAMES: usize = 6;

/// With `all`, exact fields are included, and each field has a line with its place.
pub(super) fn lines(rows: &[ReportRow], all: bool) -> Vec<String> {
    let mut causes: BTreeMap<_, Vec<(&str, &ReportRow)>> = BTreeMap::new();
    for row in rows.iter().filter(|row| all || (row.grade != Grade::Exact && row.note != LEFT_WITH_ENTRY)) {
        let (name, cause) =
            match row.note.strip_prefix("key ").and_then(|rest| rest.split_once(" is left out")) {
                Some((key, reason)) => (key, format!("the key is left out{reason}")),
                None => {
                    let field = row.field.rsplit('.').next().unwrap_or_default();
                    (row.name.as_deref().unwrap_or(field), row.note.clone())
                }
            };
        let is_grave = cause.starts_with(NOT_ENFORCED) || cause.starts_with(ESTIMATED);
        causes.entry((Reverse(row.grade), !is_grave, cause)).or_default().push((name, row));
    }
    let place =
        |row: &ReportRow| row.line.map_or_else(|| row.file.clone(), |line| format!("{}:{line}", row.file));
    let mut lines = Vec::new();
    for ((Reverse(grade), _is_mild, cause), found) in causes {
        lines.push(format!("{}: {}", grade.as_str(), if cause.is_empty() { "converted" } else { &cause }));
        if all {
            lines.extend(found.iter().map(|(name, row)| format!("  {}  {}  {name}", place(row), row.field)));
            continue;
        }
        let names: BTreeSet<&str> = found.iter().map(|(name, _row)| *name).collect();
        let limit = if grade == Grade::Approximate { MAX_NAMES } else { names.len() };
        let mut shown = Vec::from_iter(names.iter().copied().take(limit)).join(", ");
        if names.len() > limit {
            shown = format!("{shown} and {} more", names.len() - limit);
        }
        lines.extend(found.first().map(|(_name, row)| format!("  {shown} ({})", place(row))));
    }
    lines
}
