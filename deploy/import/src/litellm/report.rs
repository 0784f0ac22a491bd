//! Grades of the input's fields. The report walks the input itself, so a field that no step graded still appears.
//!
//! Rows hold field names and fixed notes. They never quote a value, except a name that is in the output anyway.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;

use commands::exact_json::{entries, items, text};
use serde::Serialize;
use serde_json::Value;

use super::input::{InputFile, is_unset};

/// The start of the note on a restriction that no longer applies.
pub(super) const NOT_ENFORCED: &str = "NOT ENFORCED";

/// The start of the note on a model whose price no catalogue lists.
pub(super) const ESTIMATED: &str = "ESTIMATED PRICE";

/// The note on the other fields of an entry that is left out.
pub(super) const LEFT_WITH_ENTRY: &str = "its entry is left out";

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::VariantArray, strum::IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub(super) enum Grade {
    Exact,
    Approximate,
    Unsupported,
    Manual,
}

impl Grade {
    pub(super) const ALL: [Self; 4] = base::variants();

    pub(super) const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

#[derive(Debug, Serialize)]
pub(super) struct ReportRow {
    pub(super) file: String,
    pub(super) line: Option<u32>,
    pub(super) field: String,
    /// The name of the deployment or guardrail that the whole row is about.
    pub(super) name: Option<String>,
    pub(super) grade: Grade,
    pub(super) note: String,
    /// The records of an export that share the row.
    pub(super) count: usize,
}

#[derive(Debug, Default)]
struct FieldMark {
    grade: Option<(Grade, Cow<'static, str>)>,
    /// Whether each field or item gets its own row.
    is_open: bool,
}

/// Marks by the address of the value, which stays put while the input is borrowed.
#[derive(Debug, Default)]
pub(super) struct FieldGrades(RefCell<BTreeMap<usize, FieldMark>>);

fn address(value: &Value) -> usize {
    std::ptr::from_ref(value).addr()
}

impl FieldGrades {
    /// Of several grades for one value, the first of the worst counts.
    pub(super) fn set(&self, value: &Value, grade: Grade, note: impl Into<Cow<'static, str>>) {
        let mut marks = self.0.borrow_mut();
        let known = &mut marks.entry(address(value)).or_default().grade;
        if known.as_ref().is_none_or(|(known, _note)| *known < grade) {
            *known = Some((grade, note.into()));
        }
    }

    /// Grades and returns a field, if it has a value.
    pub(super) fn take<'a>(
        &self,
        of: &'a Value,
        name: &str,
        grade: Grade,
        note: &'static str,
    ) -> Option<&'a Value> {
        of.get(name).filter(|value| !is_unset(value)).inspect(|value| self.set(value, grade, note))
    }

    pub(super) fn not_enforced(&self, value: &Value, advice: &str) {
        self.set(value, Grade::Manual, format!("{NOT_ENFORCED}: {advice}"));
    }

    /// Replaces a placeholder in the note on `value`, for a name that is chosen after the value is graded.
    pub(super) fn complete_note(&self, value: &Value, placeholder: &str, name: &str) {
        if let Some((_grade, note)) =
            self.0.borrow_mut().get_mut(&address(value)).and_then(|mark| mark.grade.as_mut())
        {
            *note = note.replacen(placeholder, name, 1).into();
        }
    }

    pub(super) fn open(&self, value: &Value) {
        self.0.borrow_mut().entry(address(value)).or_default().is_open = true;
    }

    pub(super) fn rows(&self, inputs: &[InputFile]) -> Vec<ReportRow> {
        let marks = self.0.borrow();
        let of_file = |file| {
            let mut walk = ReportWalk { marks: &marks, file, rows: Vec::new(), merged: BTreeMap::new() };
            walk.visit(&file.root, "", "", false);
            walk.rows
        };
        inputs.iter().flat_map(of_file).collect()
    }
}

struct ReportWalk<'a> {
    marks: &'a BTreeMap<usize, FieldMark>,
    file: &'a InputFile,
    rows: Vec<ReportRow>,
    /// The row of each path without indexes, grade and note.
    merged: BTreeMap<(String, Grade, &'a str), usize>,
}

impl<'a> ReportWalk<'a> {
    fn visit(&mut self, value: &Value, path: &str, pattern: &str, is_left_out: bool) {
        let mark = self.marks.get(&address(value));
        let grade = mark.and_then(|mark| mark.grade.as_ref());
        let is_open = mark.is_some_and(|mark| mark.is_open) || self.has_marks_below(value);
        match grade {
            Some((grade, note)) => {
                self.row(path, pattern, *grade, note);
                let name = text(value, "model_name").or_else(|| text(value, "guardrail_name"));
                if let Some((row, name)) = self.rows.last_mut().zip(name) {
                    row.name = Some(settings::redact(name));
                }
            }
            None if is_unset(value) => self.row(path, pattern, Grade::Exact, "not set"),
            None if is_open && (value.is_object() || value.is_array()) => {}
            None if is_left_out => self.row(path, pattern, Grade::Unsupported, LEFT_WITH_ENTRY),
            None => self.row(path, pattern, Grade::Unsupported, "no equivalent"),
        }
        if !is_open {
            return;
        }
        let is_left_out = is_left_out || grade.is_some_and(|(_grade, note)| note.contains("left out"));
        let dot = if path.is_empty() { "" } else { "." };
        for (name, field) in entries(Some(value)) {
            self.visit(field, &format!("{path}{dot}{name}"), &format!("{pattern}{dot}{name}"), is_left_out);
        }
        for (at, item) in items(Some(value)).iter().enumerate() {
            self.visit(item, &format!("{path}[{at}]"), &format!("{pattern}[]"), is_left_out);
        }
    }

    fn has_marks_below(&self, value: &Value) -> bool {
        let mut children = entries(Some(value)).map(|(_name, field)| field).chain(items(Some(value)));
        children.any(|child| self.marks.contains_key(&address(child)) || self.has_marks_below(child))
    }

    fn row(&mut self, path: &str, pattern: &str, grade: Grade, note: &'a str) {
        if !self.file.is_config() {
            let at = *self.merged.entry((pattern.to_owned(), grade, note)).or_insert(self.rows.len());
            if let Some(row) = self.rows.get_mut(at) {
                if row.count == 1 {
                    row.field = shown(pattern);
                }
                row.count += 1;
                return;
            }
        }
        let file = self.file.name.clone();
        let line = self.file.line_of(path);
        self.rows.push(ReportRow {
            file,
            line,
            field: shown(path),
            name: None,
            grade,
            note: note.to_owned(),
            count: 1,
        });
    }
}

/// A forgotten colon or space puts a value into the name of its field.
fn shown(path: &str) -> String {
    let name = path.split([' ', ':', '=']).next().unwrap_or_default();
    let steps: Vec<_> = name.split('.').map(settings::redact).collect();
    format!("{}{}", steps.join("."), if name.len() < path.len() { " ***" } else { "" })
}
