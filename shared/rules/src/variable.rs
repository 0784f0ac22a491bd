//! The variables that a condition may read, with their types.

use wire::catalog::Operation;

/// The static type of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Null,
    Bool,
    Int,
    Double,
    Text,
    /// A value from the body, whose type is known only at run time.
    Json,
    List(&'static Self),
}

impl Type {
    pub(crate) const fn is_number(self) -> bool {
        matches!(self, Self::Int | Self::Double)
    }

    /// The type for error messages, with its article.
    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool => "a bool",
            Self::Int => "an int",
            Self::Double => "a double",
            Self::Text => "a string",
            Self::Json => "a body field",
            Self::List(_) => "a list",
        }
    }
}

macro_rules! variables {
    ($($variant:ident = $name:literal, $type:expr;)*) => {
        /// A variable that holds one value or a list.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Variable { $(#[doc = concat!("`", $name, "`")] $variant,)* }

        impl Variable {
            /// Every variable.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The name in conditions.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            pub(crate) const fn value_type(self) -> Type {
                match self { $(Self::$variant => $type,)* }
            }
        }
    };
}

variables! {
    Path = "request.path", Type::Text;
    Api = "request.api", Type::Text;
    Operation = "request.operation", Type::Text;
    Model = "request.model", Type::Text;
    Stream = "request.stream", Type::Bool;
    Priority = "request.priority", Type::Text;
    MaxTokens = "request.max_tokens", Type::Int;
    PromptTokens = "prompt.tokens", Type::Int;
    PromptBytes = "prompt.bytes", Type::Int;
    PromptMessages = "prompt.messages", Type::Int;
    Modalities = "prompt.modalities", Type::List(&Type::Text);
    HasTools = "prompt.has_tools", Type::Bool;
    Tenant = "caller.tenant", Type::Text;
    App = "caller.app", Type::Text;
    Key = "caller.key", Type::Text;
    Scenario = "caller.scenario", Type::Text;
    Environment = "caller.environment", Type::Text;
    Country = "caller.country", Type::Text;
    RemainingUsd = "budget.remaining_usd", Type::Double;
    RemainingShare = "budget.remaining_share", Type::Double;
    Hour = "time.hour", Type::Int;
    Minute = "time.minute", Type::Int;
    TimeOfDay = "time.of_day", Type::Text;
    Weekday = "time.weekday", Type::Text;
}

/// The values of `time.weekday`.
pub(crate) const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

impl Variable {
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|variable| variable.name() == name)
    }

    /// Refuses a string that the variable can never hold, since a comparison with it is a mistake.
    pub(crate) fn check_text(self, text: &str) -> Result<(), String> {
        let one_of = |known: &[&str]| (known.contains(&text), format!("one of {}", known.join(", ")));
        let (is_possible, expected) = match self {
            Self::Api => one_of(&["openai", "responses", "anthropic", "gemini"]),
            Self::Operation => one_of(&Operation::ALL.map(Operation::as_str)),
            Self::Priority => one_of(&["interactive", "batch"]),
            Self::Modalities => one_of(&["text", "image", "audio", "file"]),
            Self::Weekday => one_of(&WEEKDAYS),
            Self::Country => (
                text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_uppercase()),
                "two capital letters, such as \"DE\"".to_owned(),
            ),
            Self::TimeOfDay => (is_time_of_day(text), "hours and minutes, such as \"09:30\"".to_owned()),
            _free_form => return Ok(()),
        };
        if is_possible { Ok(()) } else { Err(format!("{} is never {text:?}; use {expected}", self.name())) }
    }
}

/// Accepts `24:00` as the end of a range.
fn is_time_of_day(text: &str) -> bool {
    let has_form = matches!(text.as_bytes(), [b'0'..=b'2', b'0'..=b'9', b':', b'0'..=b'5', b'0'..=b'9']);
    has_form && text <= "24:00"
}

/// A variable whose entries are read by a literal key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::VariantArray)]
pub enum MapVariable {
    /// Request headers, by lower-case name.
    Headers,
    /// Query parameters, decoded.
    Query,
    /// The labels of the key, its app and its tenant.
    Labels,
}

/// The name of the request's JSON body.
pub(crate) const BODY: &str = "request.body";

/// Headers and query parameters that carry credentials. A condition on one would let its result reveal the secret.
const SECRET_HEADERS: [&str; 8] = [
    "x-portolan-api-key",
    "authorization",
    "proxy-authorization",
    "cookie",
    "x-api-key",
    "api-key",
    "x-goog-api-key",
    "sec-websocket-protocol",
];
const SECRET_PARAMETERS: [&str; 4] = ["key", "api-key", "api_key", "access_token"];

impl MapVariable {
    /// Every map.
    pub const ALL: [Self; 3] = base::variants();

    /// The name in conditions.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Headers => "request.headers",
            Self::Query => "request.query",
            Self::Labels => "caller.labels",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|map| map.name() == name)
    }

    /// The key as it is looked up, or the reason why it may not be read.
    pub(crate) fn check_key(self, key: &str) -> Result<String, String> {
        let lower = key.to_ascii_lowercase();
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        let secret = || format!("{key:?} carries credentials, which rules cannot read; use caller.key");
        match self {
            Self::Headers if SECRET_HEADERS.contains(&lower.as_str()) => Err(secret()),
            Self::Query if SECRET_PARAMETERS.contains(&lower.as_str()) => Err(secret()),
            Self::Headers if key.is_empty() || !key.bytes().all(is_token) => {
                Err(format!("{key:?} is not a header name"))
            }
            Self::Headers => Ok(lower),
            Self::Query | Self::Labels => Ok(key.to_owned()),
        }
    }
}

/// The full names of all variables.
pub(crate) fn all_names() -> Vec<&'static str> {
    let scalars = Variable::ALL.iter().map(|variable| variable.name());
    scalars.chain(MapVariable::ALL.map(MapVariable::name)).chain([BODY]).collect()
}

/// Completes an error about an unknown name with the nearest `known` one, or else with all of them.
pub(crate) fn suggestion(wrong: &str, known: &[&str]) -> String {
    settings::nearest(wrong, known)
        .map_or_else(|| format!("use one of {}", known.join(", ")), |near| format!("did you mean {near}?"))
}
