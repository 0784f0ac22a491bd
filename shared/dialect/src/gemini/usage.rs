//! Usage in this API's terms: reasoning is counted separately from the candidates, and built-in tool results separately
//! from the prompt.

use base::ServiceTier;
use serde_json::{Map, Value, json};

use crate::canon::ReportedUsage;
use crate::priced_fields::parse_served_tier;
use crate::usage::MAX_PLAUSIBLE_TOKENS;

/// A count is not a non-negative integer, or is implausibly large.
struct InvalidCountError;

/// Parses a `usageMetadata`. Returns `None` if it has no counts or an invalid one, since a guess would be billed.
pub(crate) fn read(value: &Value) -> Option<ReportedUsage> {
    let fields = value.as_object()?;
    let counted = |name| count(fields, name).ok();
    let prompt = counted("promptTokenCount")?;
    let total = counted("totalTokenCount")?;
    let candidates = counted("candidatesTokenCount")?;
    let thoughts = counted("thoughtsTokenCount")?;
    let tool_input = counted("toolUsePromptTokenCount")?.unwrap_or(0);
    if prompt.is_none() && candidates.is_none() && total.is_none() {
        return None;
    }
    let input = prompt.unwrap_or(0).saturating_add(tool_input);
    let output = candidates.unwrap_or(0).saturating_add(thoughts.unwrap_or(0));
    // Any excess of the total over its parts was generated, and is billed as output.
    let output = output.max(total.unwrap_or(0).saturating_sub(input));
    let cached = |kind| modality(fields, "cacheTokensDetails", kind);
    let fresh = |kind| {
        // Embeddings have the second name.
        let all = ["promptTokensDetails", "promptTokenDetails"]
            .into_iter()
            .find_map(|name| modality(fields, name, kind))?;
        Some(all.saturating_sub(cached(kind).unwrap_or(0)).min(input))
    };
    Some(ReportedUsage {
        input,
        cached: counted("cachedContentTokenCount")?.map(|cached| cached.min(input)),
        input_audio: fresh("AUDIO"),
        media: base::MediaInput {
            image_input: fresh("IMAGE"),
            video_input: fresh("VIDEO"),
            cached_audio: cached("AUDIO"),
            cached_image: cached("IMAGE"),
        },
        output,
        thinking: thoughts.map(|thoughts| thoughts.min(output)),
        output_audio: modality(fields, "candidatesTokensDetails", "AUDIO").map(|audio| audio.min(output)),
        output_image: ["IMAGE", "VIDEO"]
            .into_iter()
            .filter_map(|kind| modality(fields, "candidatesTokensDetails", kind))
            .reduce(u64::saturating_add)
            .map(|image| image.min(output)),
        service_tier: ["serviceTier", "trafficType"]
            .into_iter()
            .find_map(|name| parse_served_tier(fields.get(name)?.as_str()?)),
        ..ReportedUsage::default()
    })
}

fn count(fields: &Map<String, Value>, name: &str) -> Result<Option<u64>, InvalidCountError> {
    match fields.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(value) => match value.as_u64() {
            Some(count) if count < MAX_PLAUSIBLE_TOKENS => Ok(Some(count)),
            Some(_) | None => Err(InvalidCountError),
        },
    }
}

fn modality(fields: &Map<String, Value>, name: &str, modality: &str) -> Option<u64> {
    let entries = fields.get(name)?.as_array()?;
    let matching = entries.iter().filter(|entry| entry.get("modality").is_some_and(|kind| kind == modality));
    matching.filter_map(|entry| entry.get("tokenCount")?.as_u64()).reduce(u64::saturating_add)
}

/// Writes a `usageMetadata`. Cache writes have no field here and count as part of the prompt.
pub(super) fn write(usage: &ReportedUsage) -> Value {
    let ReportedUsage { input, cached, input_audio, output, thinking, output_audio, output_image, .. } =
        usage;
    let visible = output.saturating_sub(thinking.unwrap_or(0));
    let mut fields = Map::new();
    let mut put =
        |name: &str, value: Option<Value>| fields.extend(value.map(|value| (name.to_owned(), value)));
    put("promptTokenCount", Some((*input).into()));
    put("candidatesTokenCount", Some(visible.into()));
    put("totalTokenCount", Some(usage.total().into()));
    put("cachedContentTokenCount", cached.map(Value::from));
    put("thoughtsTokenCount", thinking.map(Value::from));
    put("promptTokensDetails", details(&[("AUDIO", *input_audio)]));
    put("candidatesTokensDetails", details(&[("AUDIO", *output_audio), ("IMAGE", *output_image)]));
    let is_known = |tier: &ServiceTier| *tier <= ServiceTier::Priority;
    put("serviceTier", usage.service_tier.filter(is_known).map(|tier| tier.as_str().into()));
    Value::Object(fields)
}

fn details(counts: &[(&str, Option<u64>)]) -> Option<Value> {
    let entry = |(modality, count): &(&str, Option<u64>)| {
        Some(json!({"modality": modality, "tokenCount": (*count)?}))
    };
    let entries: Vec<_> = counts.iter().filter_map(entry).collect();
    (!entries.is_empty()).then(|| entries.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Case B077 and its counterpart.
    #[test]
    fn thoughts_are_a_part_of_what_was_made() {
        let plain = json!({"promptTokenCount": 20, "candidatesTokenCount": 30, "thoughtsTokenCount": 70,
            "totalTokenCount": 120});
        let expected =
            ReportedUsage { input: 20, output: 100, thinking: Some(70), ..ReportedUsage::default() };
        assert_eq!(read(&plain), Some(expected));
        assert_eq!(write(&expected), plain);
        let tools = json!({"promptTokenCount": 20, "candidatesTokenCount": 30, "thoughtsTokenCount": 70,
            "toolUsePromptTokenCount": 5, "totalTokenCount": 125});
        assert_eq!(read(&tools), Some(ReportedUsage { input: 25, ..expected }));
        assert_eq!(read(&tools).unwrap().total(), 125);
    }

    #[test]
    fn parts_are_parts_and_nothing_is_no_usage() {
        let audio = json!({"promptTokenCount": 9, "cachedContentTokenCount": 90, "totalTokenCount": 11,
            "promptTokensDetails": [{"modality": "TEXT", "tokenCount": 1}, {"modality": "AUDIO", "tokenCount": 8}]});
        let expected = ReportedUsage {
            input: 9,
            cached: Some(9),
            input_audio: Some(8),
            output: 2,
            ..ReportedUsage::default()
        };
        assert_eq!(read(&audio), Some(expected));
        assert_eq!(read(&json!({"trafficType": "ON_DEMAND"})), None);
        for count in [json!(-5), json!(1e30), json!("12"), json!(1.5), json!(18_446_744_073_709_551_615_u64)]
        {
            assert_eq!(read(&json!({"promptTokenCount": 5, "candidatesTokenCount": count})), None, "{count}");
        }
    }
}
