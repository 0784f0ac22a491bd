//! What a model accepts, as data.
//!
//! A trait comes from the first of these that sets it: the model, its provider, their presets, the service, the model
//! family. [`ModelTraits::for_dialect`] adds the defaults of an API for converted requests. An unset trait means that
//! nothing is known, so requests are not changed for it.

mod families;
mod values;

use std::sync::Arc;

use base::Since;
use serde::{Deserialize, Serialize};

pub use families::{family_names, service_names};
use values::TraitValue;
pub use values::{
    CharacterSet, EarlierReasoning, Effort, FlagSet, ImageType, Keyword, OutputFormat, ReasoningControl,
    SamplingField, SchemaForm, SchemaRule, SystemMessages, Thousandths, ToolsNeedResponses, TraitKind,
};

macro_rules! model_traits {
    ($($(#[$doc:meta])+ $name:ident: $kind:ty,)+ @level_3 $($(#[$doc_3:meta])+ $name_3:ident: $kind_3:ty,)+) => {
        /// What a model accepts. `None` is unknown.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        pub struct ModelTraits {
            $($(#[$doc])+ pub $name: Option<$kind>,)+
            $($(#[$doc_3])+ #[serde(default, with = "Since::<3>")] pub $name_3: Option<$kind_3>,)+
        }

        impl ModelTraits {
            /// The name and kind of every trait.
            pub const FIELDS: &[(&str, TraitKind)] =
                &[$((stringify!($name), <$kind>::KIND),)+ $((stringify!($name_3), <$kind_3>::KIND),)+];

            /// Merges with `below`; these settings take precedence.
            pub fn merged_over(&self, below: &Self) -> Self {
                Self {
                    $($name: self.$name.as_ref().or(below.$name.as_ref()).cloned(),)+
                    $($name_3: self.$name_3.or(below.$name_3),)+
                }
            }

            /// Sets a trait from text. The items of a list are separated by commas.
            ///
            /// # Errors
            /// A message that says which values are valid.
            pub fn set(&mut self, name: &str, text: &str) -> Result<(), String> {
                match name {
                    $(stringify!($name) => self.$name = Some(TraitValue::parse(text)?),)+
                    $(stringify!($name_3) => self.$name_3 = Some(TraitValue::parse(text)?),)+
                    _other => return Err("is not a trait".to_owned()),
                }
                Ok(())
            }

            /// The traits that are set, each with its value as [`Self::set`] reads it.
            pub fn entries(&self) -> impl Iterator<Item = (&'static str, TraitKind, String)> + use<> {
                [$(self.$name.as_ref().map(|value| (stringify!($name), <$kind>::KIND, value.text()))),+]
                    .into_iter()
                    .chain([$(self.$name_3.map(|value| (stringify!($name_3), <$kind_3>::KIND, value.text()))),+])
                    .flatten()
            }
        }
    };
}

// The order is a stored format.
model_traits! {
    /// The model family, if the model's name does not show it.
    family: Arc<str>,
    /// The hosted service, if the provider's host name does not show it.
    service: Arc<str>,
    /// Whether the model accepts images.
    vision: bool,
    /// Whether the model accepts tools.
    tools: bool,
    /// The accepted sampling fields.
    sampling: FlagSet<SamplingField>,
    /// The sampling fields that are accepted while the model reasons.
    sampling_while_reasoning: FlagSet<SamplingField>,
    /// Whether `temperature` and `top_p` exclude each other.
    temperature_excludes_top_p: bool,
    /// The highest `temperature`.
    max_temperature: Thousandths,
    /// The lowest `top_p`.
    min_top_p: Thousandths,
    /// The highest `top_p`.
    max_top_p: Thousandths,
    /// The highest frequency and presence penalty. If it is set, the lowest is 0.
    max_penalty: Thousandths,
    /// The highest `top_k`.
    max_top_k: u32,
    /// The most stop sequences.
    max_stop_sequences: u32,
    /// The lowest output cap, in tokens.
    min_output_cap: u32,
    /// The accepted ways to control reasoning; empty if the model does not reason.
    reasoning: FlagSet<ReasoningControl>,
    /// The accepted effort levels.
    efforts: FlagSet<Effort>,
    /// Whether the model reasons when the request does not mention reasoning.
    reasons_by_default: bool,
    /// The smallest reasoning budget, in tokens.
    min_reasoning_budget: u32,
    /// The largest reasoning budget, in tokens.
    max_reasoning_budget: u32,
    /// Whether reasoning from earlier turns is sent back.
    earlier_reasoning: EarlierReasoning,
    /// The family that issues and verifies the model's reasoning signatures.
    signature_family: Arc<str>,
    /// Whether a tool call in the history is rejected without a signature.
    signed_tool_calls: bool,
    /// When requests with tools must use the Responses API.
    tools_need_responses: ToolsNeedResponses,
    /// Whether a request may force a tool call.
    forced_tool_choice: bool,
    /// Whether a tool may be marked `strict`.
    strict_tools: bool,
    /// Whether a history with tool calls is rejected unless the request offers tools.
    tool_history_needs_tools: bool,
    /// The longest tool name, in bytes.
    max_tool_name_length: u32,
    /// The characters of a tool name.
    tool_name_characters: CharacterSet,
    /// The shortest tool call id, in bytes.
    min_tool_id_length: u32,
    /// The longest tool call id, in bytes.
    max_tool_id_length: u32,
    /// The characters of a tool call id.
    tool_id_characters: CharacterSet,
    /// The longest end user id, in bytes; 0 if the field is rejected.
    max_user_id_length: u32,
    /// Where system messages are accepted.
    system_messages: SystemMessages,
    /// Whether user and assistant messages must alternate.
    alternating_roles: bool,
    /// Whether the conversation must begin with a user message.
    user_first: bool,
    /// Whether a user message may directly follow a tool result.
    user_after_tool_result: bool,
    /// Whether the conversation may end with an assistant message for the model to continue.
    prefill: bool,
    /// The accepted image formats.
    image_types: FlagSet<ImageType>,
    /// Whether media given by URL must state its media type.
    media_url_needs_type: bool,
    /// The accepted form of schemas.
    schema: SchemaForm,
    /// The most cache marks in a request; 0 if the model takes none.
    cache_marks: u32,
    /// Whether cache marks are added to requests that have none.
    auto_cache: bool,
    /// Whether the model takes `prompt_cache_key`.
    cache_key: bool,
    /// Whether cache marks are sent as OpenAI's `prompt_cache_breakpoint`.
    cache_breakpoints: bool,
    /// Whether the id of a tool call carries the model's signed reasoning to chat completions clients.
    reasoning_in_tool_ids: bool,
    /// Whether the model can stream its response.
    streaming: bool,
    @level_3
    /// The restrictions on the schemas of tools and of the output.
    schema_rules: FlagSet<SchemaRule>,
    /// The accepted ways to ask for JSON.
    output_formats: FlagSet<OutputFormat>,
    /// Whether the model has its API's web search.
    web_search: bool,
    /// Whether a model of the Responses API is asked for a summary of its reasoning.
    reasoning_summary: bool,
    /// Whether a model of the Responses API gets the `phase` of its earlier messages.
    message_phases: bool,
}

impl ModelTraits {
    /// Whether the model may accept images.
    pub fn accepts_images(&self) -> bool {
        self.vision != Some(false)
    }

    /// Whether the model may accept tools.
    pub fn accepts_tools(&self) -> bool {
        self.tools != Some(false)
    }

    /// Whether the model may have reasoning settings.
    pub fn may_reason(&self) -> bool {
        self.reasoning.is_none_or(|accepted| accepted.items().next().is_some())
    }

    /// Whether the model may accept a way to control reasoning.
    pub fn accepts_reasoning(&self, control: ReasoningControl) -> bool {
        self.reasoning.is_none_or(|accepted| accepted.contains(control))
    }
}
