//! The usage of a call.

use serde::{Deserialize, Serialize};

use crate::{NanoUsd, Since, Tokens, ToolUses};

/// A call's actual or maximum usage. The kinds of tokens are included in `input` and `output`, never added to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Input tokens of every kind.
    pub input: Tokens,
    /// Of `input`: read from the upstream's cache.
    pub cached_input: Tokens,
    /// Of `input`: written to the upstream's cache.
    pub cache_write: Tokens,
    /// Of `input`: audio.
    pub audio_input: Tokens,
    /// Output tokens of every kind.
    pub output: Tokens,
    /// Of `output`: reasoning.
    pub reasoning: Tokens,
    /// Of `output`: audio.
    pub audio_output: Tokens,
    /// Images in the call.
    pub images: u32,
    /// Duration of the attempt that responded, if the model is priced by time; otherwise 0.
    pub busy_ms: u32,
    /// Of `cache_write`: cached for one hour.
    #[serde(default, with = "Since::<2>")]
    pub cache_write_1h: Tokens,
    /// Of `output`: generated images.
    #[serde(default, with = "Since::<2>")]
    pub image_output: Tokens,
    /// Web searches that the provider ran.
    #[serde(default, with = "Since::<2>")]
    pub web_searches: u32,
    /// The tier that served the call; `None` if neither the request nor the response names one.
    #[serde(default, with = "Since::<2>")]
    pub service_tier: Option<ServiceTier>,
    /// Uses of the provider's other tools.
    #[serde(default, with = "Since::<3>")]
    pub tool_uses: ToolUses,
    /// The cost that the provider reported. A receipt has it only if it was the charge.
    #[serde(default, with = "Since::<3>")]
    pub reported_cost: Option<NanoUsd>,
    /// Of `input`: the other kinds of media.
    #[serde(default, with = "Since::<4>")]
    pub media: MediaInput<u32>,
    /// Whether the provider kept the call within one geography, for a surcharge; `None` if that is not stated.
    #[serde(default, with = "Since::<5>")]
    pub regional: Option<bool>,
}

/// A count or a rate for each of these kinds of input tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaInput<T> {
    /// Images that were not cached.
    pub image_input: T,
    /// Video that was not cached.
    pub video_input: T,
    /// Audio among the cached tokens.
    pub cached_audio: T,
    /// Images among the cached tokens.
    pub cached_image: T,
}

impl<T> MediaInput<T> {
    /// Each value with its name in prices and receipts.
    pub fn named(self) -> [(&'static str, T); 4] {
        [
            ("image_input", self.image_input),
            ("video_input", self.video_input),
            ("cached_audio", self.cached_audio),
            ("cached_image", self.cached_image),
        ]
    }

    /// Converts each value.
    pub fn map<U>(self, convert: impl Fn(T) -> U) -> MediaInput<U> {
        MediaInput {
            image_input: convert(self.image_input),
            video_input: convert(self.video_input),
            cached_audio: convert(self.cached_audio),
            cached_image: convert(self.cached_image),
        }
    }
}

/// One number of a [`Usage`].
#[derive(Clone, Copy, Debug)]
pub struct UsageCounter {
    /// The name of its column in stores and exports.
    pub name: &'static str,
    pub get: fn(&Usage) -> u64,
    /// Saturates.
    pub set: fn(&mut Usage, u64),
}

macro_rules! counters {
    ($usage:ident; $($name:ident: $kind:ty = $place:expr,)+) => {
        &[$(UsageCounter {
            name: stringify!($name),
            get: |$usage| $place.into(),
            set: |$usage, count| $place = count.try_into().unwrap_or(<$kind>::MAX),
        },)+]
    };
}

/// A provider's class of service, which has rates of its own.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum ServiceTier {
    /// The default.
    Standard,
    /// Slower and cheaper.
    Flex,
    /// Priority processing, which OpenAI also calls `fast`.
    Priority,
    /// Anthropic's fast mode.
    Fast,
    /// OpenAI's tier above priority.
    Ultrafast,
}

impl ServiceTier {
    /// Every tier.
    pub const ALL: [Self; 5] = crate::variants();

    /// The name in files and records.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// The inverse of [`Self::as_str`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|tier| tier.as_str() == name)
    }
}

impl Usage {
    /// Every number. A new one needs a row here, and a migration of the usage store and of the export's table.
    pub const COUNTERS: &[UsageCounter] = counters! {
        usage;
        input: u64 = usage.input.0,
        cached_input: u64 = usage.cached_input.0,
        cache_write: u64 = usage.cache_write.0,
        audio_input: u64 = usage.audio_input.0,
        output: u64 = usage.output.0,
        reasoning: u64 = usage.reasoning.0,
        audio_output: u64 = usage.audio_output.0,
        images: u32 = usage.images,
        busy_ms: u32 = usage.busy_ms,
        cache_write_1h: u64 = usage.cache_write_1h.0,
        image_output: u64 = usage.image_output.0,
        web_searches: u32 = usage.web_searches,
        image_input: u32 = usage.media.image_input,
        video_input: u32 = usage.media.video_input,
        cached_audio: u32 = usage.media.cached_audio,
        cached_image: u32 = usage.media.cached_image,
    };

    /// Plain tokens, of no special kind.
    pub const fn of_text(input: Tokens, output: Tokens) -> Self {
        Self {
            input,
            cached_input: Tokens(0),
            cache_write: Tokens(0),
            audio_input: Tokens(0),
            output,
            reasoning: Tokens(0),
            audio_output: Tokens(0),
            images: 0,
            busy_ms: 0,
            cache_write_1h: Tokens(0),
            image_output: Tokens(0),
            web_searches: 0,
            service_tier: None,
            tool_uses: ToolUses::NONE,
            reported_cost: None,
            media: MediaInput { image_input: 0, video_input: 0, cached_audio: 0, cached_image: 0 },
            regional: None,
        }
    }
}
