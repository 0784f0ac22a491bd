//! A model's declared inputs and outputs. Anything undeclared is not validated.

use serde::{Deserialize, Serialize};

/// The declared inputs and outputs of a model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelSchema {
    /// JSON Schema of the requests sent to the model's server.
    pub request: Option<String>,
    /// JSON Schema of the server's non-streaming responses.
    pub response: Option<String>,
    pub inputs: Vec<TensorSpec>,
    pub outputs: Vec<TensorSpec>,
    /// The only audio format that the model accepts.
    pub wav: Option<WavSpec>,
}

/// The declaration of an input or output tensor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TensorSpec {
    pub name: String,
    pub datatype: Datatype,
    /// The dimensions, including the batch dimension; -1 matches any size.
    pub shape: Vec<i64>,
    /// Whether a call may omit the tensor.
    pub optional: bool,
}

/// The element types of KServe V2, and Triton's `BF16`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::VariantArray, strum::IntoStaticStr,
)]
#[serde(rename_all = "UPPERCASE")]
#[strum(serialize_all = "UPPERCASE", const_into_str)]
pub enum Datatype {
    Bool,
    Uint8,
    Uint16,
    Uint32,
    Uint64,
    Int8,
    Int16,
    Int32,
    Int64,
    Fp16,
    Bf16,
    Fp32,
    Fp64,
    Bytes,
}

impl Datatype {
    /// All data types.
    pub const ALL: [Self; 14] = base::variants();

    /// The name in the protocol.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// The size of one element in bytes; `None` if it is variable.
    pub const fn width(self) -> Option<usize> {
        match self {
            Self::Bool | Self::Uint8 | Self::Int8 => Some(1),
            Self::Uint16 | Self::Int16 | Self::Fp16 | Self::Bf16 => Some(2),
            Self::Uint32 | Self::Int32 | Self::Fp32 => Some(4),
            Self::Uint64 | Self::Int64 | Self::Fp64 => Some(8),
            Self::Bytes => None,
        }
    }
}

/// A format of uncompressed audio.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WavSpec {
    pub sample: SampleFormat,
    /// Sample rate in Hz; `None` accepts any.
    pub rate: Option<u32>,
    /// Channels; `None`: any.
    pub channels: Option<u16>,
}

/// The encoding of an audio sample, little-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SampleFormat {
    /// 8 bits, with silence at 128.
    U8,
    /// 16 bits, signed.
    S16,
    /// 24 bits, signed.
    S24,
    /// 32 bits, signed.
    S32,
    /// Floating point of 32 bits, from -1 to 1.
    F32,
    /// Floating point of 64 bits.
    F64,
}
