//! Tools, and how the answer is made.

use serde_json::Value;

use crate::canon::{Call, Format, Losses, Members, Schema, Tool, ToolChoice, Unfit};
use crate::openai::chat::read::message::function_only;
use crate::openai::chat::read::options::{allow, mode, thinking};

pub(super) fn tools(body: &mut Members, call: &mut Call, losses: &mut Losses) -> Result<(), Unfit> {
    for (path, item) in body.items("tools")? {
        call.tools.push(tool(Members::of(path, item)?, losses)?);
    }
    match body.take("tool_choice") {
        None => {}
        Some(Value::String(word)) => call.tool_choice = Some(mode("tool_choice", &word)?),
        Some(choice) if choice.get("type").is_some_and(|kind| kind == "allowed_tools") => {
            allowed(Members::of("tool_choice", choice)?, call, losses)?;
        }
        Some(choice) => {
            call.tool_choice = Some(ToolChoice::Named(vec![name("tool_choice", choice, losses)?]));
        }
    }
    call.parallel_tools = body.flag("parallel_tool_calls")?;
    Ok(())
}

fn tool(mut item: Members, losses: &mut Losses) -> Result<Tool, Unfit> {
    function_only(&mut item)?;
    let tool = Tool {
        name: item.need_text("name")?,
        description: item.text("description")?,
        schema: item.take("parameters"),
        strict: item.flag("strict")?,
        cache: false,
    };
    item.finish(losses);
    Ok(tool)
}

fn allowed(mut choice: Members, call: &mut Call, losses: &mut Losses) -> Result<(), Unfit> {
    choice.take("type");
    let mode = mode(&choice.path("mode"), &choice.need_text("mode")?)?;
    let names = choice.items("tools")?.into_iter().map(|(path, item)| name(&path, item, losses));
    let names: Vec<_> = names.collect::<Result<_, _>>()?;
    if names.is_empty() {
        return Err(Unfit::new(choice.path("tools"), "is empty; name the tools that may be called"));
    }
    allow(names, mode, call);
    choice.finish(losses);
    Ok(())
}

fn name(path: &str, function: Value, losses: &mut Losses) -> Result<String, Unfit> {
    let mut function = Members::of(path, function)?;
    function_only(&mut function)?;
    let name = function.need_text("name")?;
    function.finish(losses);
    Ok(name)
}

pub(super) fn output(body: &mut Members, call: &mut Call, losses: &mut Losses) -> Result<(), Unfit> {
    call.max_tokens = body.count("max_output_tokens")?;
    if call.max_tokens == Some(0) {
        return Err(Unfit::new("max_output_tokens", "must be 1 or more"));
    }
    call.sampling.temperature = body.number("temperature")?;
    call.sampling.top_p = body.number("top_p")?;
    if let Some(mut reasoning) = body.object("reasoning")? {
        call.thinking =
            reasoning.text("effort")?.map(|word| thinking("reasoning.effort", &word)).transpose()?;
        if reasoning.text("summary")?.is_some_and(|length| length != "auto") {
            losses.drop("reasoning.summary", "thoughts come as the model gives them");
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

fn format(format: &mut Members) -> Result<Format, Unfit> {
    match format.need_text("type")?.as_str() {
        "text" => Ok(Format::Text),
        "json_object" => Ok(Format::Json),
        "json_schema" => Ok(Format::Schema(Schema {
            name: format.need_text("name")?,
            description: format.text("description")?,
            schema: format.need("schema")?,
            strict: format.flag("strict")?,
        })),
        _other => Err(Unfit::new(format.path("type"), "must be text, json_object or json_schema")),
    }
}
