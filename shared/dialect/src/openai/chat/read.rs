//! A caller's request as a canonical call.

pub(crate) mod content;
pub(crate) mod message;
pub(crate) mod options;

use serde_json::Value;

use crate::canon::{ChatCall, ConversionError, LossReport, ObjectReader};
use crate::openai::{BadRequestError, scan};

/// Fields that say how the answer is made and not what it is: a model of another API does without.
const DROPPED_FIELDS: [&str; 7] = [
    "store",
    "prediction",
    "prompt_cache_key",
    "prompt_cache_retention",
    "safety_identifier",
    "verbosity",
    "stream_options",
];

/// Fields that make another call of it.
const REJECTED_FIELDS: [(&str, &str); 4] = [
    (
        "web_search_options",
        "is a tool that only its own provider has; leave it out or ask that provider's model",
    ),
    ("audio", "asks for spoken answers, which this model cannot give; leave it out"),
    ("functions", "is the former name of `tools`; send `tools`"),
    ("function_call", "is the former name of `tool_choice`; send `tool_choice`"),
];

/// Reads a request.
///
/// # Errors
/// [`ConversionError`] names the field that is no chat completion, or that no other API could carry.
pub fn read_call(body: &[u8], losses: &mut LossReport) -> Result<ChatCall, ConversionError> {
    let mut body = ObjectReader::new("", parse_body(body)?)?;
    for (name, hint) in REJECTED_FIELDS {
        if body.has(name) {
            return Err(ConversionError::new(name, hint));
        }
    }
    require_text_output(&mut body)?;
    let mut call = ChatCall { model: body.require_string("model")?, ..ChatCall::default() };
    call.stream = body.flag("stream")?.unwrap_or(false);
    message::messages(body.items("messages")?, &mut call, losses)?;
    options::tools(&mut body, &mut call, losses)?;
    options::limits(&mut body, &mut call)?;
    options::sampling(&mut body, &mut call)?;
    options::output(&mut body, &mut call, losses)?;
    options::read_metadata(&mut body, &mut call)?;
    for name in DROPPED_FIELDS {
        if body.take(name).is_some_and(|value| value != Value::Bool(false)) && name != "stream_options" {
            losses.drop(name, "the answer does not depend on it");
        }
    }
    body.finish(losses);
    Ok(call)
}

pub(crate) fn parse_body(body: &[u8]) -> Result<Value, ConversionError> {
    let checked = scan::object(body, &["model"]).map_err(to_conversion_error)?;
    let _model = checked;
    serde_json::from_slice(body)
        .map_err(|error| ConversionError::new("", format!("the body is not valid JSON: {error}")))
}

fn to_conversion_error(bad: BadRequestError) -> ConversionError {
    ConversionError::new(bad.param.unwrap_or_default(), bad.message)
}

/// Answers in text alone are all that is carried over.
fn require_text_output(body: &mut ObjectReader) -> Result<(), ConversionError> {
    let modalities = body.strings("modalities")?;
    match modalities.iter().any(|modality| modality != "text") {
        true => Err(ConversionError::new(
            "modalities",
            "asks for more than text, which this model cannot give; send [\"text\"]",
        )),
        false => Ok(()),
    }
}
