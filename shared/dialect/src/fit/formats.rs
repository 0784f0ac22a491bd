//! Fits the output format and the schemas of tools. A schema that the model cannot enforce is still shown to it: a
//! tool stops being strict, and an output format becomes an instruction.

use json::IndexedJson;
use serde_json::Value;
use wire::catalog::Dialect;
use wire::catalog::traits::{ModelTraits, OutputFormat, SchemaRule};

use super::FitTarget;
use super::schema::{self, SchemaFitter};
use crate::ClientApi;
use crate::canon::{ApiFeature, ChatCall, ContentPart, LossReport, ResponseFormat, Schema, ToolDefinition};

// The hold covers these texts as part of the model's template.
const ANSWER_IN_JSON: &str = "Give your final answer as JSON only, without a code fence or any other text.";
const ONE_OBJECT: &str = "It must be one object.";
const FOLLOW_SCHEMA: &str = "It must follow this JSON Schema:";

const FITTED: &str = "objects are closed, and constraints that the model lacks move to descriptions";
const NOT_ENFORCED: &str = "the model cannot enforce this schema, so it is not strict";
const AS_INSTRUCTION: &str = "sent as an instruction, which the model does not enforce";

pub(super) fn fit(call: &mut ChatCall, target: FitTarget<'_>, losses: &mut LossReport) {
    let mut fitter = SchemaFitter::new(target.traits.schema_rules);
    fit_output(call, target, &mut fitter, losses);
    for tool in &mut call.tools {
        fit_tool(tool, &mut fitter, losses);
    }
}

/// Whether a chat completion request has an output schema for a model that takes only `json_object`.
pub fn has_unaccepted_schema(body: &IndexedJson, traits: &ModelTraits) -> bool {
    let kind = || body.get("response_format")?.get("type")?.string();
    !accepts(traits, OutputFormat::JsonSchema)
        && accepts(traits, OutputFormat::JsonObject)
        && kind().is_some_and(|kind| kind == "json_schema")
}

fn accepts(traits: &ModelTraits, format: OutputFormat) -> bool {
    traits.output_formats.is_none_or(|accepted| accepted.contains(format))
}

fn fit_output(
    call: &mut ChatCall,
    target: FitTarget<'_>,
    fitter: &mut SchemaFitter,
    losses: &mut LossReport,
) {
    let has_tools = !call.tools.is_empty() || call.search.is_some();
    let takes = |format| {
        accepts(target.traits, format) && (!has_tools || accepts(target.traits, OutputFormat::WithTools))
    };
    let takes_object =
        takes(OutputFormat::JsonObject) && !matches!(target.dialect, Dialect::Anthropic | Dialect::Bedrock);
    let (feature, detail, is_object) = match &mut call.format {
        ResponseFormat::Text => return,
        ResponseFormat::Json if takes_object => {
            // OpenAI rejects this format unless a message mentions JSON, which only its own clients know.
            if target.client == ClientApi::Gemini
                && matches!(target.dialect, Dialect::Openai | Dialect::Responses)
            {
                call.system.push(ContentPart::text(ANSWER_IN_JSON));
                losses.drop(losses.field_path(ApiFeature::JsonObject), "also sent as an instruction");
            }
            return;
        }
        ResponseFormat::Json if target.client == ClientApi::Gemini => {
            (ApiFeature::JsonObject, String::new(), false)
        }
        ResponseFormat::Json => (ApiFeature::JsonObject, ONE_OBJECT.to_owned(), true),
        ResponseFormat::Schema(wanted) => {
            if takes(OutputFormat::JsonSchema) && fit_output_schema(wanted, fitter, losses) {
                return;
            }
            let about = wanted.description.as_deref().unwrap_or_default();
            let detail = format!("{FOLLOW_SCHEMA}\n{}\n{about}", wanted.schema);
            (ApiFeature::JsonSchema, detail, schema::is_object(&wanted.schema))
        }
    };
    call.system.push(ContentPart::text(format!("{ANSWER_IN_JSON} {detail}").trim_end()));
    call.format = if takes_object && is_object { ResponseFormat::Json } else { ResponseFormat::Text };
    losses.drop(losses.field_path(feature), AS_INSTRUCTION);
}

/// Returns whether the schema can be sent as the output format.
fn fit_output_schema(wanted: &mut Schema, fitter: &mut SchemaFitter, losses: &mut LossReport) -> bool {
    let path = losses.field_path(ApiFeature::JsonSchema);
    let is_always_strict = fitter.has(SchemaRule::AlwaysStrict);
    if fitter.has(SchemaRule::ObjectOutput) && !schema::is_object(&wanted.schema) {
        return false;
    }
    if wanted.strict != Some(true) && !is_always_strict {
        return true;
    }
    match fitter.enforceable(&wanted.schema, false) {
        Some(fitted) if fitted == wanted.schema => {}
        Some(fitted) => {
            wanted.schema = fitted;
            losses.drop(path, FITTED);
        }
        None if is_always_strict => return false,
        None => {
            wanted.strict = Some(false);
            losses.drop(path, NOT_ENFORCED);
        }
    }
    true
}

fn fit_tool(tool: &mut ToolDefinition, fitter: &mut SchemaFitter, losses: &mut LossReport) {
    let is_strict = tool.strict == Some(true) && fitter.has_rules();
    let mut fitted: Value = match &tool.schema {
        Some(given) if is_strict || fitter.may_reject_tool(given.as_str()) => given.to_value(),
        None if is_strict => serde_json::json!({"type": "object", "properties": {}}),
        Some(_) | None => return,
    };
    let tools = losses.field_path(ApiFeature::Tools);
    let strict = losses.field_path(ApiFeature::ToolStrict);
    if fitter.has(SchemaRule::ObjectTools) && schema::merge_root(&mut fitted) {
        losses.drop(tools, "the alternatives at the top of a schema are merged into one object");
    }
    if fitter.has(SchemaRule::ArrayItems) {
        schema::add_items(&mut fitted);
    }
    match is_strict.then(|| fitter.enforceable(&fitted, true)) {
        Some(Some(enforced)) if enforced != fitted => {
            fitted = enforced;
            losses.drop(tools, FITTED);
        }
        Some(None) => {
            tool.strict = None;
            losses.drop(strict, NOT_ENFORCED);
        }
        Some(Some(_)) | None => {}
    }
    tool.schema = Some(fitted.into());
}
