//! Parsing and export of a model's `continuation`.

use settings::scalar::{between, either};
use wire::catalog::policy::{PrefillStyle, StreamContinuation};

section! {
    pub(super) fn read(fields) -> StreamContinuation;
    /// The form in which the model's upstreams take the text so far.
    prefill: required(choice!(PrefillStyle, "a kind of prefill", either));
    /// Maximum continuations of one stream.
    attempts: or_shown(
        range!(u8, 1, StreamContinuation::MAX_ATTEMPTS, between, "; to turn it off, leave `continuation` out"),
        StreamContinuation::DEFAULT_ATTEMPTS
    );
    /// A longer answer is not continued.
    max_text_bytes: or_shown(
        range!(u32, 1, StreamContinuation::MAX_TEXT_BYTES, between, " (1 MiB)"),
        StreamContinuation::DEFAULT_TEXT_BYTES
    );
}
