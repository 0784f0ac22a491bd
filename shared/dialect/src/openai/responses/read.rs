//! A caller's request as a canonical call.

mod content;
mod input;
mod options;

use crate::canon::{Call, Losses, Members, Part, Unfit};
use crate::openai::chat::read::options::notes;
use crate::openai::chat::read::whole;

const UNSTORED: &str =
    "refers to stored state, and nothing is stored; send the whole conversation in `input`";
const LOGPROBS: &str = "asks for probabilities, which this path does not give; use /v1/chat/completions";

/// Fields without which it were another call.
const REFUSED: [(&str, &str); 4] = [
    ("previous_response_id", UNSTORED),
    ("conversation", UNSTORED),
    ("prompt", "refers to a stored prompt, and nothing is stored; send its text in `instructions`"),
    ("moderation", "asks for checks that only OpenAI's own service makes; leave it out"),
];

/// Reads a request.
///
/// # Errors
/// [`Unfit`] names the field that is not of this API, that needs stored state, or that no target could carry.
pub fn read_call(body: &[u8], losses: &mut Losses) -> Result<Call, Unfit> {
    let mut body = Members::of("", whole(body)?)?;
    state(&mut body, losses)?;
    extras(&mut body, losses)?;
    let mut call = Call { model: body.need_text("model")?, answers: 1, ..Call::default() };
    call.stream = body.flag("stream")?.unwrap_or(false);
    call.system.extend(body.text("instructions")?.filter(|text| !text.trim().is_empty()).map(Part::text));
    input::read(body.need("input")?, &mut call, losses)?;
    options::tools(&mut body, &mut call, losses)?;
    options::output(&mut body, &mut call, losses)?;
    notes(&mut body, &mut call)?;
    body.finish(losses);
    Ok(call)
}

fn state(body: &mut Members, losses: &mut Losses) -> Result<(), Unfit> {
    if let Some((name, mend)) = REFUSED.into_iter().find(|(name, _mend)| body.has(name)) {
        return Err(Unfit::new(name, mend));
    }
    if body.flag("background")? == Some(true) {
        return Err(Unfit::new("background", "needs a stored response, and nothing is stored; use `stream`"));
    }
    if body.flag("store")? == Some(true) {
        losses.drop("store", "nothing is stored");
    }
    Ok(())
}

fn extras(body: &mut Members, losses: &mut Losses) -> Result<(), Unfit> {
    if body.count("top_logprobs")?.is_some_and(|top| top > 0) {
        return Err(Unfit::new("top_logprobs", LOGPROBS));
    }
    for (path, wanted) in body.items("include")? {
        match wanted.as_str() {
            // It is sent whether asked for or not.
            Some("reasoning.encrypted_content") => {}
            Some("message.output_text.logprobs") => return Err(Unfit::new(path, LOGPROBS)),
            Some(_) | None => losses.drop(path, ""),
        }
    }
    if body.text("truncation")?.is_some_and(|how| how != "disabled") {
        losses.drop("truncation", "input that is too long is refused");
    }
    Ok(())
}
