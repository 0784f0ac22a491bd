//! The canonical call, answer and stream: what the dialects say, in the words of none of them.
//!
//! Each dialect reads its own shape into these types and writes its own shape from them, part by part, so that N dialects
//! cost 2N conversions. Nothing is lost unseen: a reader takes the members of an object one by one, and each one that is
//! left is a [`FieldLoss`]; a writer asks [`FeatureSupport`] for every [`ApiFeature`] that it meets, and gets a declared loss or a refusal.
//! Same-dialect calls never come here: they are scanned and patched.

mod assemble;
mod call;
mod embed;
mod event;
mod event_builder;
mod features;
mod loss;
mod object_reader;
mod part;
mod response;
mod results;
mod to_events;
mod usage;
mod usage_tracker;

pub use assemble::{EventOrderError, ResponseAssembler};
pub use call::{
    ChatCall, ChatRole, ChatTurn, Effort, ReasoningConfig, ResponseFormat, SamplingParams, Schema,
    ToolChoice, ToolDefinition,
};
pub use embed::{EmbedInput, EmbeddingsCall, EmbeddingsResponse};
pub use event::{ChatEvent, PartDelta, PartStart};
pub(crate) use event_builder::EventBuilder;
pub(crate) use features::{media_feature, reasoning_feature};
pub use loss::{ApiFeature, ConversionError, FeatureSupport, FieldLoss, FieldPaths, LossReport};
pub(crate) use object_reader::with_paths;
pub use object_reader::{ArrayItems, ObjectReader};
pub use part::{ContentPart, Media, MediaKind, MediaSource, ToolCall, ToolResult};
pub use response::{ChatChoice, ChatResponse, StopReason};
pub(crate) use results::{MAX_TOOL_NAME_BYTES, fill_tool_result_names};
pub use to_events::response_to_events;
pub use usage::ReportedUsage;
pub(crate) use usage_tracker::UsageTracker;
