//! Writes a rule's parameter overrides into a request in the client's own API. Other members keep their bytes.

use std::collections::BTreeMap;

use bytes::Bytes;
use dialect::ClientApi;
use dialect::canon::ConversionError;
use json::RawObject;
use rules::Parameter;
use wire::catalog::Operation;

/// The smallest thinking budget that Anthropic's API accepts, in tokens.
const MIN_THINKING_BUDGET: u64 = 1_024;

/// Members by which compatible servers take reasoning settings instead of `reasoning_effort`.
const OTHER_REASONING_FIELDS: [&str; 3] = ["reasoning", "thinking", "enable_thinking"];

/// Whether requests of this API and operation have the parameter `name`. An upstream would reject any other.
pub(crate) fn is_in_api(name: &str, (api, operation): (ClientApi, Operation)) -> bool {
    let parameter = Parameter::ALL.into_iter().find(|parameter| parameter.name() == name);
    parameter.is_some_and(|parameter| match parameter {
        Parameter::MaxTokens | Parameter::Temperature | Parameter::TopP => true,
        Parameter::ReasoningEffort => operation == Operation::Chat,
        Parameter::TopK | Parameter::Stop => api != ClientApi::Responses,
        Parameter::Seed | Parameter::FrequencyPenalty | Parameter::PresencePenalty => {
            matches!(api, ClientApi::Openai | ClientApi::Gemini)
        }
        Parameter::MinP | Parameter::RepetitionPenalty => api == ClientApi::Openai,
        Parameter::Verbosity => {
            operation == Operation::Chat && matches!(api, ClientApi::Openai | ClientApi::Responses)
        }
    })
}

/// A copy of `body` with the `parameters`, whose values are JSON. Those that the API lacks are ignored.
///
/// # Errors
/// [`ConversionError`] if an object to edit repeats a member, since an upstream might read the other one.
pub(crate) fn overridden(
    body: &[u8],
    (api, operation): (ClientApi, Operation),
    parameters: &BTreeMap<String, String>,
) -> Result<Bytes, ConversionError> {
    let known =
        Parameter::ALL.into_iter().filter_map(|one| Some((one, parameters.get(one.name())?.as_str())));
    let known = known.filter(|(one, _value)| is_in_api(one.name(), (api, operation)));
    let mut body = object(body, "")?;
    match api {
        ClientApi::Openai => known.for_each(|(parameter, value)| chat(&mut body, parameter, value)),
        ClientApi::Responses => {
            for (parameter, value) in known {
                responses(&mut body, parameter, value)?;
            }
        }
        ClientApi::Anthropic => {
            for (parameter, value) in known {
                anthropic(&mut body, parameter, value)?;
            }
        }
        ClientApi::Gemini => edit_object(&mut body, &["generationConfig", "generation_config"], |config| {
            known.into_iter().try_for_each(|(parameter, value)| gemini(config, parameter, value))
        })?,
    }
    Ok(body.write())
}

fn object<'a>(json: &'a [u8], name: &str) -> Result<RawObject<'a>, ConversionError> {
    RawObject::parse_unique(json)
        .ok_or_else(|| ConversionError::new(name, "must be a JSON object without repeated fields"))
}

/// Edits a member that is an object, and adds it if it is absent. `spellings` lists its usual name first.
fn edit_object(
    parent: &mut RawObject<'_>,
    spellings: &[&str],
    edit: impl FnOnce(&mut RawObject<'_>) -> Result<(), ConversionError>,
) -> Result<(), ConversionError> {
    let name = spellings.first().copied().unwrap_or_default();
    let mut members = object(spellings.iter().find_map(|name| parent.get(name)).unwrap_or(b"{}"), name)?;
    edit(&mut members)?;
    spellings.iter().skip(1).for_each(|other| parent.remove(other));
    if members.names().next().is_some() {
        parent.set(name, members.write());
    } else {
        parent.remove(name);
    }
    Ok(())
}

fn chat(body: &mut RawObject<'_>, parameter: Parameter, value: &str) {
    match parameter {
        Parameter::MaxTokens if body.get("max_completion_tokens").is_some() => {
            body.remove("max_tokens");
            return body.set("max_completion_tokens", value);
        }
        Parameter::ReasoningEffort => OTHER_REASONING_FIELDS.iter().for_each(|other| body.remove(other)),
        _one_spelling => {}
    }
    body.set(parameter.name(), value);
}

fn responses(body: &mut RawObject<'_>, parameter: Parameter, value: &str) -> Result<(), ConversionError> {
    match parameter {
        Parameter::MaxTokens => body.set("max_output_tokens", value),
        Parameter::ReasoningEffort => edit_object(body, &["reasoning"], |reasoning| {
            reasoning.set("effort", value);
            Ok(())
        })?,
        Parameter::Verbosity => edit_object(body, &["text"], |text| {
            text.set("verbosity", value);
            Ok(())
        })?,
        _same_name => body.set(parameter.name(), value),
    }
    Ok(())
}

fn anthropic(body: &mut RawObject<'_>, parameter: Parameter, value: &str) -> Result<(), ConversionError> {
    match parameter {
        Parameter::Stop => body.set("stop_sequences", value),
        Parameter::MaxTokens => {
            body.set(parameter.name(), value);
            fit_thinking_budget(body, value.parse().unwrap_or(u64::MAX));
        }
        Parameter::ReasoningEffort => {
            let is_off = value == "\"none\"";
            body.set("thinking", if is_off { r#"{"type":"disabled"}"# } else { r#"{"type":"adaptive"}"# });
            edit_object(body, &["output_config"], |config| {
                if is_off {
                    config.remove("effort");
                } else {
                    config.set("effort", if value == "\"minimal\"" { "\"low\"" } else { value });
                }
                Ok(())
            })?;
        }
        _same_name => body.set(parameter.name(), value),
    }
    Ok(())
}

/// Anthropic's API rejects a thinking budget that reaches the output cap. Such a budget becomes half of the cap.
pub(super) fn fit_thinking_budget(body: &mut RawObject<'_>, cap: u64) {
    let Some(mut thinking) = body.get("thinking").and_then(RawObject::parse_unique) else { return };
    let budget = thinking.get("budget_tokens").and_then(|tokens| serde_json::from_slice::<u64>(tokens).ok());
    if budget.is_none_or(|budget| budget < cap) {
        return;
    }
    if cap / 2 < MIN_THINKING_BUDGET {
        return body.set("thinking", r#"{"type":"disabled"}"#);
    }
    thinking.set("budget_tokens", (cap / 2).to_string());
    body.set("thinking", thinking.write());
}

/// Gemini's API takes each name in camel case and in snake case.
fn gemini(config: &mut RawObject<'_>, parameter: Parameter, value: &str) -> Result<(), ConversionError> {
    let (name, other) = match parameter {
        Parameter::MaxTokens => ("maxOutputTokens", Some("max_output_tokens")),
        Parameter::TopP => ("topP", Some("top_p")),
        Parameter::TopK => ("topK", Some("top_k")),
        Parameter::FrequencyPenalty => ("frequencyPenalty", Some("frequency_penalty")),
        Parameter::PresencePenalty => ("presencePenalty", Some("presence_penalty")),
        Parameter::Stop => ("stopSequences", Some("stop_sequences")),
        Parameter::ReasoningEffort => {
            return edit_object(config, &["thinkingConfig", "thinking_config"], |thinking| {
                for name in ["thinkingLevel", "thinking_level", "thinkingBudget", "thinking_budget"] {
                    thinking.remove(name);
                }
                match value {
                    "\"none\"" => thinking.set("thinkingBudget", "0"),
                    "\"xhigh\"" | "\"max\"" => thinking.set("thinkingLevel", "\"HIGH\""),
                    level => thinking.set("thinkingLevel", level.to_ascii_uppercase()),
                }
                Ok(())
            });
        }
        _same_name => (parameter.name(), None),
    };
    other.into_iter().for_each(|other| config.remove(other));
    config.set(name, value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edited(api: ClientApi, body: &str, parameters: &[(&str, &str)]) -> Result<String, ConversionError> {
        let parameters = parameters.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let body = overridden(body.as_bytes(), (api, Operation::Chat), &parameters.collect())?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    #[test]
    fn an_override_replaces_every_spelling_of_its_parameter_and_nothing_else() {
        let all = [("max_tokens", "64"), ("reasoning_effort", "\"low\""), ("top_p", "0.5")];
        for (api, body, expected) in [
            (
                ClientApi::Openai,
                r#"{"x":1.50,"max_tokens":9,"max_completion_tokens":9,"thinking":{"type":"enabled"}}"#,
                r#"{"x":1.50,"max_completion_tokens":64,"reasoning_effort":"low","top_p":0.5}"#,
            ),
            (
                ClientApi::Responses,
                r#"{"reasoning":{"summary":"auto","effort":"high"}}"#,
                r#"{"reasoning":{"summary":"auto","effort":"low"},"max_output_tokens":64,"top_p":0.5}"#,
            ),
            (
                ClientApi::Anthropic,
                r#"{"max_tokens":9000,"thinking":{"type":"enabled","budget_tokens":5000}}"#,
                r#"{"max_tokens":64,"thinking":{"type":"adaptive"},"output_config":{"effort":"low"},"top_p":0.5}"#,
            ),
            (
                ClientApi::Gemini,
                r#"{"generation_config":{"max_output_tokens":9,"seed":1,"thinking_config":{"thinking_budget":9}}}"#,
                r#"{"generationConfig":{"seed":1,"maxOutputTokens":64,"thinkingConfig":{"thinkingLevel":"LOW"},"topP":0.5}}"#,
            ),
        ] {
            assert_eq!(edited(api, body, &all).unwrap(), expected);
        }
    }

    #[test]
    fn each_api_gets_only_the_parameters_and_efforts_that_it_has() {
        let all = [
            ("top_k", "5"),
            ("min_p", "0.1"),
            ("seed", "7"),
            ("presence_penalty", "-1"),
            ("stop", r#"["END"]"#),
            ("verbosity", "\"low\""),
        ];
        for (api, expected) in [
            (
                ClientApi::Openai,
                r#"{"top_k":5,"min_p":0.1,"seed":7,"presence_penalty":-1,"stop":["END"],"verbosity":"low"}"#,
            ),
            (ClientApi::Responses, r#"{"text":{"verbosity":"low"}}"#),
            (ClientApi::Anthropic, r#"{"top_k":5,"stop_sequences":["END"]}"#),
            (
                ClientApi::Gemini,
                r#"{"generationConfig":{"topK":5,"seed":7,"presencePenalty":-1,"stopSequences":["END"]}}"#,
            ),
        ] {
            assert_eq!(edited(api, "{}", &all).unwrap(), expected);
        }
        let effort = |api, level| edited(api, "{}", &[("reasoning_effort", level)]).unwrap();
        assert!(effort(ClientApi::Anthropic, "\"minimal\"").contains(r#""effort":"low""#));
        assert!(effort(ClientApi::Gemini, "\"max\"").contains(r#""thinkingLevel":"HIGH""#));
    }

    #[test]
    fn a_thinking_budget_stays_below_an_overridden_cap() {
        let body = r#"{"max_tokens":9000,"thinking":{"type":"enabled","budget_tokens":5000}}"#;
        let thinking = |cap| {
            let edited = edited(ClientApi::Anthropic, body, &[("max_tokens", cap)]).unwrap();
            edited.parse::<serde_json::Value>().unwrap()["thinking"].to_string()
        };
        assert_eq!(thinking("5001"), r#"{"type":"enabled","budget_tokens":5000}"#);
        assert_eq!(thinking("4096"), r#"{"type":"enabled","budget_tokens":2048}"#);
        assert_eq!(thinking("2000"), r#"{"type":"disabled"}"#);
    }

    #[test]
    fn a_repeated_member_cannot_evade_an_override() {
        let body = r#"{"temperature":2,"temperature":2}"#;
        assert!(edited(ClientApi::Openai, body, &[("temperature", "0")]).is_err());
    }
}
