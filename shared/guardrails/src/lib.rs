//! Guardrails: finds sensitive values in text, and blocks, masks or counts them. A pure package.
//!
//! [`RuleSet::compile`] turns [`RuleSpec`]s into automata. The set scans a whole text; a [`TextStream`] or a
//! [`JsonStream`] scans one that arrives in pieces, with the same result however the text is split. [`external`] has
//! the messages of guards that run elsewhere.
//!
//! Each rule finds its own leftmost-longest matches, whatever the other rules find. Matches take effect in the order
//! of their starts:
//!
//! - `block` ends the output before the match, and nothing from there on is counted. It comes first among matches with
//!   the same start, and applies inside a masked value too.
//! - `mask` replaces the match. Overlapping matches become one replacement: that of the match that starts first, and
//!   then that of the first rule.
//! - `observe` only counts.
//!
//! Every match has a maximum length, so a scan takes time linear in the text, and a stream needs bounded memory.

mod automaton;
mod buffer;
mod builtin;
mod error;
pub mod external;
mod findings;
mod json;
pub mod limits;
mod matcher;
mod pattern;
mod placeholders;
mod prefilter;
mod scanner;
mod search;
mod set;
mod spec;
mod stream;
mod value_filter;
mod words;

pub use error::{RuleError, SpecError};
pub use findings::{Finding, Findings};
pub use json::JsonStream;
pub use placeholders::{NUMBER_LABEL, PlaceholderSource, Placeholders};
pub use set::{RuleSet, ScannedText};
pub use spec::{Action, Builtin, Detector, RuleSpec};
pub use stream::{StreamStatus, TextStream};
pub use value_filter::ValueFilter;
