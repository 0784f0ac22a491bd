//! Parsing and export of a model's `continuation`.

use serde_json::{Value, json};
use settings::{FieldReader, SettingValue, text, whole};
use wire::catalog::policy::prefill::{PrefillStyle, StreamContinuation};

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<StreamContinuation> {
    let prefill = fields.required("prefill", style);
    let attempts = fields.or("attempts", attempts, StreamContinuation::DEFAULT_ATTEMPTS);
    let max_text_bytes = fields.or("max_text_bytes", text_bytes, StreamContinuation::DEFAULT_TEXT_BYTES);
    Some(StreamContinuation { prefill: prefill?, attempts: attempts?, max_text_bytes: max_text_bytes? })
}

fn style(value: &SettingValue) -> Result<PrefillStyle, String> {
    let given = text(value)?;
    let known = PrefillStyle::ALL.into_iter().find(|style| style.as_str() == given);
    known.ok_or_else(|| format!("{given:?} is not a kind of prefill; expected llama.cpp, vllm or anthropic"))
}

fn attempts(value: &SettingValue) -> Result<u8, String> {
    let most = StreamContinuation::MAX_ATTEMPTS;
    let attempts = u8::try_from(whole::<u64>(value)?).ok().filter(|attempts| (1..=most).contains(attempts));
    attempts.ok_or_else(|| format!("must lie between 1 and {most}; to turn it off, leave `continuation` out"))
}

fn text_bytes(value: &SettingValue) -> Result<u32, String> {
    let most = StreamContinuation::MAX_TEXT_BYTES;
    let bytes = u32::try_from(whole::<u64>(value)?).ok().filter(|bytes| (1..=most).contains(bytes));
    bytes.ok_or_else(|| format!("must lie between 1 and {most} (1 MiB)"))
}

pub(super) fn to_json(settings: StreamContinuation) -> Value {
    json!({
        "prefill": settings.prefill.as_str(),
        "attempts": settings.attempts,
        "max_text_bytes": settings.max_text_bytes,
    })
}
