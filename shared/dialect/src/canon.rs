//! The canonical call, answer and stream: what the dialects say, in the words of none of them.
//!
//! Each dialect reads its own shape into these types and writes its own shape from them, part by part, so that N dialects
//! cost 2N conversions. Nothing is lost unseen: a reader takes the members of an object one by one, and each one that is
//! left is a [`Loss`]; a writer asks [`Fidelity`] for every [`Facet`] that it meets, and gets a declared loss or a refusal.
//! Same-dialect calls never come here: they are scanned and patched.

mod answer;
mod call;
mod embed;
mod event;
mod facets;
mod gather;
mod loss;
mod members;
mod part;
mod results;
mod sequence;
mod spread;
mod tally;
mod usage;

pub use answer::{Answer, Choice, Stop};
pub use call::{Call, Effort, Format, Role, Sampling, Schema, Thinking, Tool, ToolChoice, Turn};
pub use embed::{Embed, EmbedInput, Embeddings};
pub use event::{Delta, Event, Opening};
pub(crate) use facets::{of_media, of_thinking};
pub use gather::{Gather, OutOfOrder};
pub use loss::{Facet, Fidelity, Fields, Loss, Losses, Unfit};
pub(crate) use members::numbered;
pub use members::{Items, Members};
pub use part::{Media, MediaKind, Part, Source, ToolCall, ToolResult};
pub(crate) use results::{LONGEST_NAME, name_results};
pub(crate) use sequence::Sequence;
pub use spread::spread;
pub(crate) use tally::Tally;
pub use usage::Usage;
