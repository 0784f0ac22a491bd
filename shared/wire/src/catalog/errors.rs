//! Rules that classify an upstream's errors.

use base::Code;
use serde::{Deserialize, Serialize};

/// Maximum patterns of one provider or model.
pub const MAX_PATTERNS: usize = 32;
/// Maximum phrases of one pattern.
pub const MAX_PHRASES: usize = 4;
/// Maximum length of a phrase or code in bytes.
pub const MAX_PHRASE_BYTES: usize = 200;

/// An operator's error patterns. The first that matches applies, and all precede the built-in ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorPatterns(pub Vec<ErrorPattern>);

/// Gives a meaning to the errors that meet all of its conditions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorPattern {
    /// The HTTP status.
    pub status: Option<u16>,
    /// The error's code or type.
    pub code: Option<String>,
    /// Phrases that all occur in the message, in any case.
    pub message: Vec<String>,
    /// What such an error means.
    pub means: ErrorMeaning,
}

macro_rules! meanings {
    ($($(#[$doc:meta])* $variant:ident = $text:literal, $code:ident;)*) => {
        /// What an upstream's error says about the request, the model, the key or the account.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum ErrorMeaning { $($(#[$doc])* $variant,)* }

        impl ErrorMeaning {
            /// Every meaning.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The name in the configuration.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }

            /// The code that the client gets.
            pub const fn code(self) -> Code {
                match self { $(Self::$variant => Code::$code,)* }
            }
        }
    };
}

meanings! {
    /// The request is wrong for every target.
    InvalidRequest = "invalid_request", InvalidRequest;
    /// The request exceeds the model's context.
    ContextTooLong = "context_too_long", ContextTooLong;
    /// A content filter blocked the request.
    ContentFiltered = "content_filtered", ContentFiltered;
    /// The request is larger than this upstream or account ever accepts.
    BodyTooLarge = "body_too_large", BodyTooLarge;
    /// A refusal that either the request or the key may have caused.
    Forbidden = "forbidden", Forbidden;
    /// An object that the request names does not exist, or is not visible to the key.
    NotFound = "not_found", NotFound;
    /// The model does not exist, or is not visible to the key.
    ModelMissing = "model_missing", UpstreamError;
    /// The key has reached a rate limit of the model.
    RateLimited = "upstream_rate_limited", UpstreamRateLimited;
    /// The account has no credit or quota left.
    QuotaExhausted = "quota_exhausted", UpstreamAuth;
    /// The key is invalid, or its account may not call.
    KeyRejected = "upstream_auth", UpstreamAuth;
    /// The upstream is busy.
    Overloaded = "model_overloaded", ModelOverloaded;
    /// The server ran out of accelerator memory.
    GpuOom = "model_gpu_oom", ModelGpuOom;
    /// The server cannot serve until it is repaired or restarted.
    BrokenReplica = "broken_replica", UpstreamError;
    /// The upstream gave up waiting for the model.
    Timeout = "upstream_timeout", UpstreamTimeout;
    /// Any other failure of the upstream.
    Failed = "upstream_error", UpstreamError;
}

impl ErrorPatterns {
    /// Merges with `below`; these patterns are tried first.
    pub fn merged_over(&self, below: &Self) -> Self {
        let inherited = below.0.iter().filter(|pattern| !self.0.contains(pattern));
        Self(self.0.iter().chain(inherited).cloned().collect())
    }
}
