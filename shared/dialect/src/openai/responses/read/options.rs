//! Reads the tools and the generation settings.

use serde_json::Value;

use crate::canon::{
    ChatCall, ConversionError, LossReport, ObjectReader, ResponseFormat, Schema, ToolChoice, ToolDefinition,
};
use crate::openai::chat::read::message::require_function_type;
use crate::openai::chat::read::options::{mode, restrict_tools, thinking};

pub(super) fn tools(
    body: &mut ObjectReader,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    for (path, item) in body.items("tools")? {
        call.tools.push(tool(ObjectReader::new(path, item)?, losses)?);
    }
    match body.take("tool_choice") {
        None => {}
        Some(Value::String(word)) => call.tool_choice = Some(mode("tool_choice", &word)?),
        Some(choice) if choice.get("type").is_some_and(|kind| kind == "allowed_tools") => {
            read_allowed_tools(ObjectReader::new("tool_choice", choice)?, call, losses)?;
        }
        Some(choice) => {
            call.tool_choice = Some(ToolChoice::Named(vec![name("tool_choice", choice, losses)?]));
        }
    }
    call.parallel_tools = body.flag("parallel_tool_calls")?;
    Ok(())
}

fn tool(mut item: ObjectReader, losses: &mut LossReport) -> Result<ToolDefinition, ConversionError> {
    require_function_type(&mut item)?;
    let tool = ToolDefinition {
        name: item.require_string("name")?,
        description: item.string("description")?,
        schema: item.take("parameters"),
        strict: item.flag("strict")?,
        cache: false,
    };
    item.finish(losses);
    Ok(tool)
}

fn read_allowed_tools(
    mut choice: ObjectReader,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    choice.take("type");
    let mode = mode(&choice.path("mode"), &choice.require_string("mode")?)?;
    let names = choice.items("tools")?.into_iter().map(|(path, item)| name(&path, item, losses));
    let names: Vec<_> = names.collect::<Result<_, _>>()?;
    if names.is_empty() {
        return Err(ConversionError::new(
            choice.path("tools"),
            "is empty; name the tools that may be called",
        ));
    }
    restrict_tools(names, mode, call);
    choice.finish(losses);
    Ok(())
}

fn name(path: &str, function: Value, losses: &mut LossReport) -> Result<String, ConversionError> {
    let mut function = ObjectReader::new(path, function)?;
    require_function_type(&mut function)?;
    let name = function.require_string("name")?;
    function.finish(losses);
    Ok(name)
}

pub(super) fn output(
    body: &mut ObjectReader,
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

fn format(format: &mut ObjectReader) -> Result<ResponseFormat, ConversionError> {
    match format.require_string("type")?.as_str() {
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
