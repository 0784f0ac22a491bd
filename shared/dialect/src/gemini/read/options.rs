//! Reads the `generationConfig` of a request.

use crate::canon::{
    ChatCall, ConversionError, Effort, LossReport, ObjectReader, ReasoningConfig, ResponseFormat, Schema,
};
use crate::gemini::{names, schema};

/// Reads the generation settings into `call`.
pub(super) fn generation(
    mut config: ObjectReader<'_>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    require_text_output(&mut config)?;
    limits(&mut config, call)?;
    sampling(&mut config, call)?;
    call.format = format(&mut config, losses)?;
    call.logprobs = logprobs(&mut config)?;
    if let Some(mut thinking) = names::object(&mut config, "thinkingConfig")? {
        call.thinking = self::thinking(&mut thinking)?;
        thinking.finish(losses);
    }
    config.finish(losses);
    Ok(())
}

/// Only text output can be converted.
fn require_text_output(config: &mut ObjectReader<'_>) -> Result<(), ConversionError> {
    let modalities = config.strings("responseModalities")?;
    if modalities.iter().any(|modality| !modality.eq_ignore_ascii_case("TEXT")) {
        let hint = "requests non-text output, which this model cannot produce; send [\"TEXT\"]";
        return Err(ConversionError::new(config.path("responseModalities"), hint));
    }
    Ok(())
}

fn limits(config: &mut ObjectReader<'_>, call: &mut ChatCall) -> Result<(), ConversionError> {
    call.max_tokens = config.count("maxOutputTokens")?;
    call.stops = config.strings("stopSequences")?;
    call.choice_count = match config.count("candidateCount")? {
        None => 1,
        Some(count) => u32::try_from(count)
            .ok()
            .filter(|count| *count > 0)
            .ok_or_else(|| ConversionError::new(config.path("candidateCount"), "must be 1 or more"))?,
    };
    Ok(())
}

fn sampling(config: &mut ObjectReader<'_>, call: &mut ChatCall) -> Result<(), ConversionError> {
    let sampling = &mut call.sampling;
    sampling.temperature = config.number("temperature")?;
    sampling.top_p = config.number("topP")?;
    sampling.top_k = config.number("topK")?;
    sampling.seed = config.number("seed")?;
    sampling.frequency_penalty = config.number("frequencyPenalty")?;
    sampling.presence_penalty = config.number("presencePenalty")?;
    Ok(())
}

fn format(config: &mut ObjectReader<'_>, losses: &mut LossReport) -> Result<ResponseFormat, ConversionError> {
    let subset = config.take("responseSchema");
    let subset = subset
        .map(|subset| schema::from_subset(subset, &config.path("responseSchema"), losses))
        .transpose()?;
    let given = [config.take("responseJsonSchema"), config.take("_responseJsonSchema"), subset];
    let mut given = given.into_iter().flatten();
    let schema = given.next();
    if given.next().is_some() {
        return Err(ConversionError::new(
            config.path("responseSchema"),
            "and `responseJsonSchema` are both set; send only one",
        ));
    }
    let kind = config.text("responseMimeType")?;
    let invalid = |hint| Err(ConversionError::new(config.path("responseMimeType"), hint));
    match (kind.as_deref(), schema) {
        (None | Some("" | "text/plain"), None) => Ok(ResponseFormat::Text),
        (None | Some("" | "text/plain"), Some(_schema)) => {
            invalid("must be application/json where there is a schema")
        }
        (Some("application/json"), None) => Ok(ResponseFormat::Json),
        (Some("application/json"), Some(schema)) => {
            let strict = Some(true);
            Ok(ResponseFormat::Schema(Schema { name: String::new(), description: None, schema, strict }))
        }
        (Some(_other), _) => invalid("must be text/plain or application/json"),
    }
}

fn logprobs(config: &mut ObjectReader<'_>) -> Result<Option<u8>, ConversionError> {
    let top = config.count("logprobs")?;
    let top = u8::try_from(top.unwrap_or(0)).ok().filter(|top| *top <= 20);
    let top = top.ok_or_else(|| ConversionError::new(config.path("logprobs"), "must be 0 to 20"))?;
    Ok(config.flag("responseLogprobs")?.unwrap_or(false).then_some(top))
}

/// `includeThoughts` has no canonical field. On its own it is taken as a request for adaptive reasoning.
fn thinking(config: &mut ObjectReader<'_>) -> Result<Option<ReasoningConfig>, ConversionError> {
    let shown = config.flag("includeThoughts")?.unwrap_or(false);
    let level = config.path("thinkingLevel");
    let budget = config.path("thinkingBudget");
    let effort = match config.string("thinkingLevel")?.map(|level| level.to_ascii_uppercase()).as_deref() {
        None | Some("THINKING_LEVEL_UNSPECIFIED") => None,
        Some("MINIMAL") => Some(Effort::Minimal),
        Some("LOW") => Some(Effort::Low),
        Some("MEDIUM") => Some(Effort::Medium),
        Some("HIGH") => Some(Effort::High),
        Some(_other) => return Err(ConversionError::new(level, "must be MINIMAL, LOW, MEDIUM or HIGH")),
    };
    let tokens = match config.number("thinkingBudget")? {
        None => None,
        Some(number) => match (number.as_i64(), number.as_u64()) {
            (Some(-1), _) => Some(ReasoningConfig::Adaptive),
            (_, Some(0)) => Some(ReasoningConfig::Off),
            (_, Some(tokens)) => Some(ReasoningConfig::Budget(tokens)),
            (_, None) => return Err(ConversionError::new(budget, "must be -1, 0 or a number of tokens")),
        },
    };
    match (effort, tokens) {
        (Some(_), Some(_)) => {
            Err(ConversionError::new(budget, "and `thinkingLevel` are both set; send only one"))
        }
        (Some(effort), None) => Ok(Some(ReasoningConfig::Effort(effort))),
        (None, Some(tokens)) => Ok(Some(tokens)),
        (None, None) => Ok(shown.then_some(ReasoningConfig::Adaptive)),
    }
}
