//! Parses a client's request into a canonical call.

mod content;
mod options;
mod tools;

use super::names;
use crate::canon::{ChatCall, ConversionError, LossReport, ObjectReader};

/// Fields that cannot be dropped without changing the meaning of the call.
const REJECTED_FIELDS: [(&str, &str); 1] =
    [("cachedContent", "refers to content cached at another provider; send the contents inline")];

/// Fields that only Google's models honor.
const DROPPED_FIELDS: [(&str, &str); 3] = [
    ("safetySettings", "the model's own settings hold"),
    ("modelArmorConfig", "the model's own settings hold"),
    ("store", "does not affect the response"),
];

/// Parses a request. The model and the streaming mode come from the URL.
///
/// # Errors
/// [`ConversionError`] names the field that is invalid or that no other API can express.
pub fn read_call(
    model: &str,
    stream: bool,
    body: &[u8],
    losses: &mut LossReport,
) -> Result<ChatCall, ConversionError> {
    read_body(model, stream, names::body(body)?, losses)
}

/// Reads the body of a request.
pub(super) fn read_body(
    model: &str,
    stream: bool,
    mut body: ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<ChatCall, ConversionError> {
    for (name, hint) in REJECTED_FIELDS {
        if body.has(name) {
            return Err(ConversionError::new(name, hint));
        }
    }
    let name = model.trim_prefix("models/");
    let mut call = ChatCall { model: name.to_owned(), stream, choice_count: 1, ..ChatCall::default() };
    // The URL names the model; some clients repeat it.
    drop(body.take("model"));
    if let Some(content) = names::object(&mut body, "systemInstruction")? {
        call.system = content::instructions(content, losses)?;
    }
    content::turns(names::objects(&mut body, "contents")?, &mut call, losses)?;
    tools::tools(&mut body, &mut call, losses)?;
    if let Some(config) = names::object(&mut body, "generationConfig")? {
        options::generation(config, &mut call, losses)?;
    }
    if let Some(labels) = body.object("labels")? {
        call.metadata = labels.into_remaining();
    }
    call.service_tier = body.string("serviceTier")?.map(|tier| tier.to_ascii_lowercase());
    for (name, note) in DROPPED_FIELDS {
        if body.take(name).is_some() {
            losses.drop(body.path(name), note);
        }
    }
    body.finish(losses);
    Ok(call)
}
