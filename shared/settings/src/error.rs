//! An error in a configuration file, with its position.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::escape_controls;

/// An error in a configuration file, with its position.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SettingError {
    /// The file name. Empty if the error concerns something that no file mentions.
    pub file: String,
    /// The line, from 1; 0 without a file.
    pub line: u32,
    /// The column, from 1; 0 without a file.
    pub column: u32,
    /// The path of the field. Empty for the file as a whole.
    pub field: String,
    /// The problem and a hint for fixing it.
    pub what: String,
}

impl SettingError {
    /// Creates an error that concerns no single file.
    pub const fn unplaced(what: String) -> Self {
        Self { file: String::new(), line: 0, column: 0, field: String::new(), what }
    }
}

impl fmt::Display for SettingError {
    /// One line, whatever input the error quotes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.file.is_empty() {
            write!(f, "{}:{}:{}: ", escape_controls(&self.file), self.line, self.column)?;
        }
        if !self.field.is_empty() {
            write!(f, "{}: ", escape_controls(&self.field))?;
        }
        f.write_str(&escape_controls(&self.what))
    }
}

/// Formats errors for display, one per line.
pub fn list(faults: &[SettingError]) -> String {
    faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}
