//! Reads the tools and the tool choice.

use std::collections::BTreeSet;

use json::tree::JsonText;

use crate::canon::{
    ChatCall, ConversionError, LossReport, ObjectReader, ToolChoice, ToolDefinition, WebSearch,
};
use crate::gemini::{names, schema};

/// Reads the tools and the choice among them.
pub(super) fn tools(
    body: &mut ObjectReader<'_>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    for mut tool in names::objects(body, "tools")? {
        for declared in names::objects(&mut tool, "functionDeclarations")? {
            call.tools.push(function(declared, losses)?);
        }
        for name in ["googleSearch", "googleSearchRetrieval"] {
            if let Some(search) = names::object(&mut tool, name)? {
                call.search = Some(WebSearch::read(search, losses)?);
            }
        }
        if let Some(path) = tool.unread_paths().next() {
            return Err(ConversionError::new(path, "is a provider-specific tool; remove it"));
        }
    }
    if let Some(mut config) = names::object(body, "toolConfig")? {
        if let Some(calling) = names::object(&mut config, "functionCallingConfig")? {
            choice(calling, call, losses)?;
        }
        config.finish(losses);
    }
    Ok(())
}

fn function(
    mut declared: ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<ToolDefinition, ConversionError> {
    let subset = declared.take("parameters");
    let subset =
        subset.map(|subset| schema::from_subset(subset, &declared.path("parameters"), losses)).transpose()?;
    let schema = declared.take_json("parametersJsonSchema");
    if schema.is_some() && subset.is_some() {
        let hint = "and `parametersJsonSchema` are both set; send only one";
        return Err(ConversionError::new(declared.path("parameters"), hint));
    }
    let tool = ToolDefinition {
        name: declared.require_string("name")?,
        description: declared.string("description")?,
        schema: schema.map(JsonText::from).or_else(|| subset.map(JsonText::from)),
        strict: None,
        cache: false,
    };
    declared.finish(losses);
    Ok(tool)
}

fn choice(
    mut calling: ObjectReader<'_>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let names = calling.strings("allowedFunctionNames")?;
    let place = calling.path("mode");
    match calling.string("mode")?.map(|mode| mode.to_ascii_uppercase()).as_deref() {
        None | Some("MODE_UNSPECIFIED") => {}
        Some("AUTO") => call.tool_choice = Some(ToolChoice::Auto),
        Some("NONE") => call.tool_choice = Some(ToolChoice::None),
        Some("ANY") if names.is_empty() => call.tool_choice = Some(ToolChoice::Any),
        Some("ANY") => {
            call.tool_choice = Some(ToolChoice::Named(names));
            calling.finish(losses);
            return Ok(());
        }
        Some("VALIDATED") => {
            call.tool_choice = Some(ToolChoice::Auto);
            call.tools.iter_mut().for_each(|tool| tool.strict = Some(true));
        }
        Some(_other) => return Err(ConversionError::new(place, "must be AUTO, ANY, NONE or VALIDATED")),
    }
    // When the model decides, restricting the names is equivalent to omitting the other functions.
    if !names.is_empty() {
        let names: BTreeSet<_> = names.iter().collect();
        call.tools.retain(|tool| names.contains(&tool.name));
    }
    calling.finish(losses);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_ignores_case() {
        let calling = ObjectReader::new("", serde_json::json!({"mode": "any"})).unwrap();
        let mut call = ChatCall::default();
        choice(calling, &mut call, &mut crate::ClientApi::Gemini.losses()).unwrap();
        assert_eq!(call.tool_choice, Some(ToolChoice::Any));
    }
}
