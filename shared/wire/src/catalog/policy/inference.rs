//! Settings of models that are not chat: the mapping of requests to tensors, and batching.

use base::Tokens;
use serde::{Deserialize, Serialize};

/// A model's tensor mapping, batching and audio limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InferencePolicy {
    /// `None` if clients must send tensors.
    pub tensors: Option<TensorMapping>,
    /// `None` if every request is sent alone.
    pub batching: Option<Batching>,
    /// The longest recording that is decoded for the model; `None` is [`Self::DEFAULT_MAX_AUDIO_MS`].
    pub max_audio_ms: Option<u32>,
}

impl InferencePolicy {
    /// One hour.
    pub const DEFAULT_MAX_AUDIO_MS: u32 = 3_600_000;
}

/// The mapping of a request's bytes and parameters to the tensors that the model's schema declares, and back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TensorMapping {
    pub inputs: Vec<InputBinding>,
    /// Empty returns every output under its own name.
    pub outputs: Vec<OutputBinding>,
}

/// The source of one input tensor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputBinding {
    /// A name in `schema.inputs`.
    pub tensor: String,
    pub source: InputSource,
}

/// The part of a request that fills an input tensor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InputSource {
    /// The request's bytes; a WAV file if the model declares `schema.wav`.
    Bytes,
    /// The recording's samples in the format of `schema.wav`, without a header.
    Samples,
    /// The recording's samples per channel.
    SampleCount,
    /// The recording's sample rate in Hz.
    SampleRate,
    /// A parameter of the request.
    Parameter {
        /// The parameter's name.
        name: String,
        /// JSON that stands in for a missing parameter.
        default: Option<String>,
    },
    /// A fixed value, as JSON.
    Constant(String),
}

impl InputSource {
    /// Whether this is the request's content.
    pub const fn is_content(&self) -> bool {
        matches!(self, Self::Bytes | Self::Samples)
    }
}

/// The source of one field of the response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputBinding {
    pub field: String,
    /// A name in `schema.outputs`.
    pub tensor: String,
    pub format: OutputFormat,
}

/// The JSON form of an output tensor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutputFormat {
    /// Lists that are nested as the tensor's shape.
    #[default]
    Nested,
    /// One flat list.
    List,
    /// The only element.
    Scalar,
    /// The only element, parsed as JSON.
    Json,
    /// The only `BYTES` element, or all of a numeric tensor's little-endian data, in base64.
    Base64,
    /// A flat list of milliseconds, converted to seconds.
    Milliseconds,
}

/// The limits of a batch of requests that share one upstream call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batching {
    /// Maximum requests, from 2 to [`Self::MAX_REQUESTS`].
    pub max_requests: u32,
    /// Maximum texts, or rows of a tensor, over all requests.
    pub max_inputs: u32,
    /// The longest that a request waits for others, up to [`Self::MAX_WAIT_MS`].
    pub max_wait_ms: u32,
}

impl Batching {
    /// The default and the upper limit of `max_requests`.
    pub const MAX_REQUESTS: u32 = 32;
    /// The default and the upper limit of `max_wait_ms`.
    pub const MAX_WAIT_MS: u32 = 50;
}

impl Default for Batching {
    fn default() -> Self {
        Self { max_requests: Self::MAX_REQUESTS, max_inputs: 32, max_wait_ms: Self::MAX_WAIT_MS }
    }
}

/// The terms on which the serving node may add a call to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchTerms {
    pub limits: Batching,
    /// The input tokens that the call's hold covers; `None` if they are unbounded.
    pub held_input: Option<Tokens>,
}
