//! Files that people write, as trees whose every value knows its place, and a reader that reports every fault at once.
//!
//! A fault reads `file:line:column: field: what is wrong and the mend`. Fields that nobody asked for are faults. Numbers
//! keep the digits that were written, so that money is never read through a float. Nothing here opens a file.

pub mod decimal;
mod error;
mod fields;
mod host;
mod redact;
mod toml_file;
mod value;
mod yaml;

pub use error::{SettingError, list as list_faults};
pub use fields::{
    FieldReader, SettingNode, ValueParser, address, collector, dollars, flag, number, path, positive, text,
    whole, word,
};
pub use host::{HostPort, host_port};
pub use redact::redact;
pub use toml_file::toml;
pub use value::{FieldKey, SettingValue, SourcePosition, SyntaxError, ValueKind};
pub use yaml::yaml;
