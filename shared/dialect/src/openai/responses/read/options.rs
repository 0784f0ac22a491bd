//! Reads the generation settings.

use crate::canon::{ChatCall, ConversionError, LossReport, ObjectReader, ResponseFormat, Schema};
use crate::openai::chat::read::options::thinking;

pub(super) fn output(
    body: &mut ObjectReader<'_>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    call.max_tokens = body.count("max_output_tokens")?;
    if call.max_tokens == Some(0) {
        return Err(ConversionError::new("max_output_tokens", "must be 1 or more"));
    }
    call.sampling.temperature = body.number("temperature")?;
    call.sampling.top_p = body.number("top_p")?;
    if let Some(mut reasoning) = body.object("reasoning")? {
        call.thinking =
            reasoning.string("effort")?.map(|word| thinking("reasoning.effort", &word)).transpose()?;
        if reasoning.string("summary")?.is_some_and(|length| length != "auto") {
            losses.drop("reasoning.summary", "reasoning is returned as the model produces it");
        }
        reasoning.finish(losses);
    }
    if let Some(mut text) = body.object("text")? {
        if let Some(mut wanted) = text.object("format")? {
            call.format = format(&mut wanted)?;
            wanted.finish(losses);
        }
        text.finish(losses);
    }
    Ok(())
}

fn format(format: &mut ObjectReader<'_>) -> Result<ResponseFormat, ConversionError> {
    match format.require_text("type")?.as_ref() {
        "text" => Ok(ResponseFormat::Text),
        "json_object" => Ok(ResponseFormat::Json),
        "json_schema" => Ok(ResponseFormat::Schema(Schema {
            name: format.require_string("name")?,
            description: format.string("description")?,
            schema: format.require("schema")?,
            strict: format.flag("strict")?,
        })),
        _other => Err(ConversionError::new(format.path("type"), "must be text, json_object or json_schema")),
    }
}
