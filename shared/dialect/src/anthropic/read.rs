//! A caller's request as a canonical call.

mod block;
mod options;
mod turn;

use serde_json::Value;

use crate::canon::{ChatCall, ConversionError, LossReport, ObjectReader};
use crate::openai::scan;

/// Fields that make another call of it, which no other API could serve.
const PROVIDER_ONLY_FIELDS: [(&str, &str); 3] = [
    ("mcp_servers", "are connected to by their own provider only; leave it out or ask that provider's model"),
    ("container", "runs at its own provider only; leave it out or ask that provider's model"),
    (
        "inference_geo",
        "names a place that only its own provider knows; leave it out or ask that provider's model",
    ),
];

/// Reads a request for an answer.
///
/// # Errors
/// [`ConversionError`] names the field that is not of this API, or that no other API could carry.
pub fn read_call(body: &[u8], losses: &mut LossReport) -> Result<ChatCall, ConversionError> {
    let mut body = parse_body(body)?;
    let max_tokens = body.count("max_tokens")?;
    let max_tokens = max_tokens.ok_or_else(|| ConversionError::new("max_tokens", "is missing"))?;
    if max_tokens == 0 {
        return Err(ConversionError::new(
            "max_tokens",
            "asks for no answer, which only its own provider serves; ask for 1 or more",
        ));
    }
    let stream = body.flag("stream")?.unwrap_or(false);
    let call = ChatCall { max_tokens: Some(max_tokens), stream, ..ChatCall::default() };
    read(body, call, losses)
}

/// Reads a request to count a call's tokens: the call without what its count does not depend on.
///
/// # Errors
/// [`ConversionError`], as [`read_call`].
pub fn read_count(body: &[u8], losses: &mut LossReport) -> Result<ChatCall, ConversionError> {
    read(parse_body(body)?, ChatCall::default(), losses)
}

fn parse_body(body: &[u8]) -> Result<ObjectReader, ConversionError> {
    let _model = scan::object(body, &["model"])
        .map_err(|bad| ConversionError::new(bad.param.unwrap_or_default(), bad.message))?;
    let body: Value = serde_json::from_slice(body)
        .map_err(|error| ConversionError::new("", format!("the body is not valid JSON: {error}")))?;
    ObjectReader::new("", body)
}

fn read(
    mut body: ObjectReader,
    mut call: ChatCall,
    losses: &mut LossReport,
) -> Result<ChatCall, ConversionError> {
    for (name, hint) in PROVIDER_ONLY_FIELDS {
        if body.has(name) {
            return Err(ConversionError::new(name, hint));
        }
    }
    call.model = body.require_string("model")?;
    if let Some(system) = body.take("system") {
        call.system = block::texts(&body.path("system"), system, losses)?;
    }
    call.turns = turn::turns(body.items("messages")?, losses)?;
    if options::mark(&mut body, losses)? {
        turn::mark_last_cached(&mut call.turns);
    }
    options::tools(&mut body, &mut call, losses)?;
    options::sampling(&mut body, &mut call)?;
    options::output(&mut body, &mut call, losses)?;
    options::read_metadata(&mut body, &mut call, losses)?;
    body.finish(losses);
    Ok(call)
}
