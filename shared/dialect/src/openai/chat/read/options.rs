//! Reads the request fields other than the messages.

use std::collections::BTreeSet;

use serde_json::Value;

use super::message::require_function_type;
use crate::canon::{
    ChatCall, ConversionError, Effort, LossReport, ObjectReader, ReasoningConfig, ResponseFormat, Schema,
    ToolChoice, ToolDefinition, WebSearch, take_cache_mark,
};

pub(super) fn tools(
    body: &mut ObjectReader<'_>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    for (path, item) in body.items("tools")? {
        call.tools.push(tool(ObjectReader::new(path, item)?, losses)?);
    }
    if let Some(value) = body.take("tool_choice") {
        choice("tool_choice", value, call)?;
    }
    call.search =
        body.object("web_search_options")?.map(|search| WebSearch::read(search, losses)).transpose()?;
    call.parallel_tools = body.flag("parallel_tool_calls")?;
    Ok(())
}

fn tool(mut item: ObjectReader<'_>, losses: &mut LossReport) -> Result<ToolDefinition, ConversionError> {
    require_function_type(&mut item)?;
    let mut function =
        item.object("function")?.ok_or_else(|| ConversionError::new(item.path("function"), "is missing"))?;
    let tool = ToolDefinition {
        name: function.require_string("name")?,
        description: function.string("description")?,
        schema: function.take_json("parameters").map(Into::into),
        strict: function.flag("strict")?,
        cache: take_cache_mark(&mut item, losses)? | take_cache_mark(&mut function, losses)?,
    };
    function.finish(losses);
    item.finish(losses);
    Ok(tool)
}

fn choice(place: &str, value: Value, call: &mut ChatCall) -> Result<(), ConversionError> {
    if let Value::String(text) = &value {
        call.tool_choice = Some(mode(place, text)?);
        return Ok(());
    }
    let mut choice = ObjectReader::new(place, value)?;
    if let Some(mut allowed) = choice.object("allowed_tools")? {
        let mode = mode(place, &allowed.require_string("mode")?)?;
        restrict_tools(names(&mut allowed)?, mode, call);
        return Ok(());
    }
    call.tool_choice = Some(ToolChoice::Named(vec![function_name(&mut choice)?]));
    Ok(())
}

pub(crate) fn mode(place: &str, word: &str) -> Result<ToolChoice, ConversionError> {
    match word {
        "auto" => Ok(ToolChoice::Auto),
        "none" => Ok(ToolChoice::None),
        // `any` is Mistral's name.
        "required" | "any" => Ok(ToolChoice::Any),
        _other => {
            Err(ConversionError::new(place, "must be none, auto, required, a function or allowed_tools"))
        }
    }
}

fn function_name(item: &mut ObjectReader<'_>) -> Result<String, ConversionError> {
    require_function_type(item)?;
    let mut function =
        item.object("function")?.ok_or_else(|| ConversionError::new(item.path("function"), "is missing"))?;
    function.require_string("name")
}

fn names(allowed: &mut ObjectReader<'_>) -> Result<Vec<String>, ConversionError> {
    let read = |(path, item)| function_name(&mut ObjectReader::new(path, item)?);
    let names: Vec<_> = allowed.items("tools")?.map(read).collect::<Result<_, _>>()?;
    if names.is_empty() {
        return Err(ConversionError::new(
            allowed.path("tools"),
            "is empty; name the tools that may be called",
        ));
    }
    Ok(names)
}

/// Restricts the callable tools to `names`. When the model decides, this is equivalent to omitting the other tools.
pub(crate) fn restrict_tools(names: Vec<String>, mode: ToolChoice, call: &mut ChatCall) {
    call.tool_choice = Some(match mode {
        ToolChoice::Any => ToolChoice::Named(names),
        other @ (ToolChoice::Auto | ToolChoice::None | ToolChoice::Named(_)) => {
            let names: BTreeSet<_> = names.iter().collect();
            call.tools.retain(|tool| names.contains(&tool.name));
            other
        }
    });
}

pub(super) fn limits(body: &mut ObjectReader<'_>, call: &mut ChatCall) -> Result<(), ConversionError> {
    let old = body.count("max_tokens")?;
    let new = body.count("max_completion_tokens")?;
    if old.is_some() && new.is_some() && old != new {
        return Err(ConversionError::new(
            "max_tokens",
            "differs from `max_completion_tokens`; send one of the two",
        ));
    }
    call.max_tokens = new.or(old);
    call.choice_count = match body.count("n")? {
        None => 1,
        Some(n) => u32::try_from(n)
            .ok()
            .filter(|n| *n > 0)
            .ok_or_else(|| ConversionError::new("n", "must be 1 or more"))?,
    };
    call.stops = match body.take("stop") {
        None => Vec::new(),
        Some(Value::String(text)) => vec![text],
        Some(Value::Array(items)) => items.into_iter().map(stop).collect::<Result<_, _>>()?,
        Some(_other) => return Err(ConversionError::new("stop", "must be a string or a list of strings")),
    };
    Ok(())
}

fn stop(item: Value) -> Result<String, ConversionError> {
    match item {
        Value::String(text) => Ok(text),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
            Err(ConversionError::new("stop", "must be a string or a list of strings"))
        }
    }
}

pub(super) fn sampling(body: &mut ObjectReader<'_>, call: &mut ChatCall) -> Result<(), ConversionError> {
    let sampling = &mut call.sampling;
    sampling.temperature = body.number("temperature")?;
    sampling.top_p = body.number("top_p")?;
    sampling.top_k = body.number("top_k")?;
    sampling.min_p = body.number("min_p")?;
    sampling.seed = body.number("seed")?;
    sampling.frequency_penalty = body.number("frequency_penalty")?;
    sampling.presence_penalty = body.number("presence_penalty")?;
    sampling.repetition_penalty = body.number("repetition_penalty")?;
    if let Some(bias) = body.object("logit_bias")? {
        sampling.logit_bias = bias.into_remaining();
    }
    Ok(())
}

pub(super) fn output(
    body: &mut ObjectReader<'_>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    call.thinking = super::read_reasoning(body, losses)?;
    if let Some(mut format) = body.object("response_format")? {
        call.format = self::format(&mut format, losses)?;
        format.finish(losses);
    }
    let top = body.count("top_logprobs")?;
    let wanted = body.flag("logprobs")?.unwrap_or(false);
    call.logprobs = match (wanted, top) {
        (false, None | Some(0)) => None,
        (false, Some(_)) => return Err(ConversionError::new("top_logprobs", "needs `logprobs`: true")),
        (true, top) => {
            let top = u8::try_from(top.unwrap_or(0)).ok().filter(|top| *top <= 20);
            Some(top.ok_or_else(|| ConversionError::new("top_logprobs", "must be 0 to 20"))?)
        }
    };
    Ok(())
}

pub(crate) fn thinking(place: &str, word: &str) -> Result<ReasoningConfig, ConversionError> {
    Ok(match word {
        "none" => ReasoningConfig::Off,
        "minimal" => ReasoningConfig::Effort(Effort::Minimal),
        "low" => ReasoningConfig::Effort(Effort::Low),
        "medium" => ReasoningConfig::Effort(Effort::Medium),
        "high" => ReasoningConfig::Effort(Effort::High),
        "xhigh" => ReasoningConfig::Effort(Effort::ExtraHigh),
        "max" => ReasoningConfig::Effort(Effort::Max),
        _other => {
            return Err(ConversionError::new(
                place,
                "must be none, minimal, low, medium, high, xhigh or max",
            ));
        }
    })
}

fn format(format: &mut ObjectReader<'_>, losses: &mut LossReport) -> Result<ResponseFormat, ConversionError> {
    match format.require_text("type")?.as_ref() {
        "text" => Ok(ResponseFormat::Text),
        "json_object" => Ok(ResponseFormat::Json),
        "json_schema" => {
            let mut inner = format
                .object("json_schema")?
                .ok_or_else(|| ConversionError::new(format.path("json_schema"), "is missing"))?;
            let schema = Schema {
                name: inner.require_string("name")?,
                description: inner.string("description")?,
                schema: inner.require("schema")?,
                strict: inner.flag("strict")?,
            };
            inner.finish(losses);
            Ok(ResponseFormat::Schema(schema))
        }
        _other => Err(ConversionError::new(format.path("type"), "must be text, json_object or json_schema")),
    }
}

pub(crate) fn read_metadata(body: &mut ObjectReader<'_>, call: &mut ChatCall) -> Result<(), ConversionError> {
    call.user = body.string("user")?;
    if let Some(metadata) = body.object("metadata")? {
        call.metadata = metadata.into_remaining();
    }
    call.service_tier = body.string("service_tier")?.filter(|tier| tier != "auto");
    Ok(())
}
