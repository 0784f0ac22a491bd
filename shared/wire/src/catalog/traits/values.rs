//! The value types of traits, and their text form.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The longest name of a family or a service, in bytes.
const MAX_NAME_BYTES: usize = 64;

/// How a trait's value is written in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraitKind {
    /// `true` or `false`.
    Flag,
    /// A number.
    Number,
    /// A name or keyword.
    Word,
    /// A list of keywords.
    List,
}

pub(super) trait TraitValue: Sized {
    const KIND: TraitKind;
    fn parse(text: &str) -> Result<Self, String>;
    fn text(&self) -> String;
}

/// An enum whose variants have names in files.
pub trait Keyword: Copy + PartialEq + 'static {
    /// Every variant, in declaration order.
    const ALL: &[Self];
    /// The name in files.
    fn as_str(self) -> &'static str;
    /// The variant's bit in a [`FlagSet`].
    fn bit(self) -> u32;
    /// The variant with this name.
    fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|one| one.as_str() == name)
    }
}

fn parse_keyword<T: Keyword>(text: &str) -> Result<T, String> {
    T::from_name(text).ok_or_else(|| {
        let names: Vec<_> = T::ALL.iter().map(|one| one.as_str()).collect();
        format!("{text:?} is not valid here; expected one of {}", names.join(", "))
    })
}

macro_rules! keywords {
    ($(#[$doc:meta])+ $name:ident { $($(#[$variant_doc:meta])+ $variant:ident = $text:literal,)+ }) => {
        $(#[$doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$variant_doc])+ #[serde(rename = $text)] $variant,)+
        }

        impl Keyword for $name {
            const ALL: &[Self] = &[$(Self::$variant),+];

            fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                }
            }

            fn bit(self) -> u32 {
                1 << (self as u32)
            }
        }

        impl TraitValue for $name {
            const KIND: TraitKind = TraitKind::Word;

            fn parse(text: &str) -> Result<Self, String> {
                parse_keyword(text)
            }

            fn text(&self) -> String {
                self.as_str().to_owned()
            }
        }
    };
}

keywords! {
    /// A sampling field, by its name in OpenAI-compatible APIs.
    SamplingField {
        /// Temperature.
        Temperature = "temperature",
        /// Nucleus sampling.
        TopP = "top_p",
        /// Top-k sampling.
        TopK = "top_k",
        /// Min-p sampling.
        MinP = "min_p",
        /// A seed.
        Seed = "seed",
        /// Frequency penalty.
        FrequencyPenalty = "frequency_penalty",
        /// Presence penalty.
        PresencePenalty = "presence_penalty",
        /// Repetition penalty.
        RepetitionPenalty = "repetition_penalty",
        /// Logit bias.
        LogitBias = "logit_bias",
    }
}

keywords! {
    /// A way to control reasoning.
    ReasoningControl {
        /// Reasoning can be disabled.
        Off = "off",
        /// The model can be told to decide for itself.
        Adaptive = "adaptive",
        /// An effort level.
        Effort = "effort",
        /// A budget in tokens.
        Budget = "budget",
    }
}

keywords! {
    /// A reasoning effort level, lowest first.
    Effort {
        /// Minimal effort.
        Minimal = "minimal",
        /// Low effort.
        Low = "low",
        /// Medium effort.
        Medium = "medium",
        /// High effort.
        High = "high",
        /// Between high and the maximum.
        ExtraHigh = "xhigh",
        /// The highest effort available.
        Max = "max",
    }
}

keywords! {
    /// Whether reasoning from earlier turns is sent back to the model.
    EarlierReasoning {
        /// The model rejects or ignores it.
        Never = "never",
        /// Only reasoning with a signature of the model's own family.
        Signed = "signed",
        /// Its text is sent if the client has it.
        Optional = "optional",
        /// An assistant message with tool calls is rejected without `reasoning_content`.
        Required = "required",
    }
}

keywords! {
    /// When chat completions reject function tools, so that the Responses API must be used.
    ToolsNeedResponses {
        /// Never.
        Never = "never",
        /// When the request sets an effort other than `none`.
        WithEffort = "with_effort",
        /// Unless the request sets the effort `none`.
        UnlessReasoningOff = "unless_reasoning_off",
        /// Always.
        Always = "always",
    }
}

keywords! {
    /// The characters allowed in a name or an id.
    CharacterSet {
        /// Any character.
        Any = "any",
        /// ASCII letters and digits.
        Alphanumeric = "alphanumeric",
        /// ASCII letters, digits, `_` and `-`.
        Word = "word",
        /// A letter or `_`, followed by ASCII letters, digits and `_`.
        Identifier = "identifier",
        /// A letter or `_`, followed by ASCII letters, digits, `_`, `-`, `.` and `:`.
        Dotted = "dotted",
    }
}

keywords! {
    /// Where system messages are accepted.
    SystemMessages {
        /// Anywhere in the conversation.
        Anywhere = "anywhere",
        /// Only before the conversation.
        First = "first",
        /// Nowhere.
        Never = "never",
    }
}

keywords! {
    /// An image format, by its media subtype.
    ImageType {
        /// PNG.
        Png = "png",
        /// JPEG.
        Jpeg = "jpeg",
        /// GIF.
        Gif = "gif",
        /// WebP.
        Webp = "webp",
        /// HEIC.
        Heic = "heic",
        /// HEIF.
        Heif = "heif",
        /// BMP.
        Bmp = "bmp",
        /// TIFF.
        Tiff = "tiff",
        /// AVIF.
        Avif = "avif",
    }
}

keywords! {
    /// The form in which a model accepts schemas.
    SchemaForm {
        /// JSON Schema.
        Json = "json_schema",
        /// The subset of `OpenAPI` schemas that older Gemini models take.
        Subset = "openapi",
    }
}

keywords! {
    /// A restriction on schemas. All but the first two apply only to a schema that the model enforces.
    SchemaRule {
        /// The top level of a tool's schema is an object, without `anyOf`, `oneOf` or `allOf`.
        ObjectTools = "object_tools",
        /// An array in a tool's schema has `items`.
        ArrayItems = "array_items",
        /// An output schema is enforced even if it is not strict.
        AlwaysStrict = "always_strict",
        /// Objects have `additionalProperties: false`, values have a type, and only the basic keywords are used.
        Closed = "closed",
        /// Every property is required.
        AllRequired = "all_required",
        /// The top level of an output schema is an object.
        ObjectOutput = "object_output",
        /// Numbers, strings and arrays have no bounds.
        NoBounds = "no_bounds",
        /// No definition refers to itself.
        NoRecursion = "no_recursion",
        /// A request has at most 20 strict tools, 24 optional properties and 16 unions.
        Small = "small",
    }
}

keywords! {
    /// A way to ask for JSON.
    OutputFormat {
        /// Any JSON object.
        JsonObject = "json_object",
        /// JSON that follows a schema.
        JsonSchema = "json_schema",
        /// The other formats are also accepted in a request with tools.
        WithTools = "with_tools",
    }
}

/// A set of keywords.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct FlagSet<T> {
    bits: u32,
    #[serde(skip)]
    of: PhantomData<T>,
}

impl<T: Keyword> FlagSet<T> {
    /// Whether `item` is in the set.
    pub fn contains(self, item: T) -> bool {
        self.bits & item.bit() != 0
    }

    /// The items, in declaration order.
    pub fn items(self) -> impl DoubleEndedIterator<Item = T> {
        T::ALL.iter().copied().filter(move |item| self.contains(*item))
    }
}

impl<T: Keyword> FromIterator<T> for FlagSet<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self { bits: items.into_iter().fold(0, |bits, item| bits | item.bit()), of: PhantomData }
    }
}

impl<T: Keyword> fmt::Debug for FlagSet<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}]", self.text())
    }
}

impl<T: Keyword> TraitValue for FlagSet<T> {
    const KIND: TraitKind = TraitKind::List;

    fn parse(text: &str) -> Result<Self, String> {
        text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(parse_keyword).collect()
    }

    fn text(&self) -> String {
        self.items().map(T::as_str).collect::<Vec<_>>().join(", ")
    }
}

/// A non-negative decimal number, in thousandths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Thousandths(pub u32);

impl Thousandths {
    /// The number that the value stands for.
    pub fn as_f64(self) -> f64 {
        f64::from(self.0) / 1_000.0
    }
}

impl TraitValue for Thousandths {
    const KIND: TraitKind = TraitKind::Number;

    fn parse(text: &str) -> Result<Self, String> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let digits = (!whole.is_empty() && fraction.len() <= 3).then(|| format!("{whole}{fraction:0<3}"));
        let value = digits.and_then(|digits| digits.parse().ok());
        value
            .map(Self)
            .ok_or_else(|| "must be a number from 0 with at most 3 decimals, such as 0.99".to_owned())
    }

    fn text(&self) -> String {
        self.as_f64().to_string()
    }
}

impl TraitValue for bool {
    const KIND: TraitKind = TraitKind::Flag;

    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(|_other| "must be true or false".to_owned())
    }

    fn text(&self) -> String {
        self.to_string()
    }
}

impl TraitValue for u32 {
    const KIND: TraitKind = TraitKind::Number;

    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(|_other| format!("must be a whole number from 0 to {}", Self::MAX))
    }

    fn text(&self) -> String {
        self.to_string()
    }
}

impl TraitValue for Arc<str> {
    const KIND: TraitKind = TraitKind::Word;

    fn parse(text: &str) -> Result<Self, String> {
        let is_valid = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
        if (1..=MAX_NAME_BYTES).contains(&text.len()) && text.bytes().all(is_valid) {
            Ok(text.into())
        } else {
            Err(format!("must be 1 to {MAX_NAME_BYTES} lower-case letters, digits, dots or hyphens"))
        }
    }

    fn text(&self) -> String {
        self.to_string()
    }
}
