//! Renders the feature support of each API as a Markdown table, from the same functions that conversions use.

use crate::canon::{ApiFeature, FeatureSupport};
use crate::{ClientApi, anthropic, bedrock, cohere, gemini, mapped, ollama, openai};

/// Returns a table of each feature's field path in every client API and its support in every upstream API.
pub fn support_table() -> String {
    let mut table = String::from(
        "| what | OpenAI's callers | Anthropic's callers | Gemini's callers | Responses callers | OpenAI's targets | Anthropic's targets | Gemini's targets | Responses targets | Bedrock's targets | Cohere's targets | Ollama's targets | mapped targets |\n\
         |---|---|---|---|---|---|---|---|---|---|---|---|---|\n",
    );
    for feature in ApiFeature::ALL {
        let names = ClientApi::ALL.map(|api| field_cell(api.losses().field_path(feature)));
        let targets = [
            openai::chat::feature_support(feature),
            anthropic::feature_support(feature),
            gemini::feature_support(feature),
            openai::responses::target::feature_support(feature),
            bedrock::feature_support(feature),
            cohere::feature_support(feature),
            ollama::feature_support(feature),
            mapped::feature_support(feature),
        ]
        .map(support_cell);
        let cells = [[words(feature)].as_slice(), &names, &targets].concat();
        table.push_str(&format!("| {} |\n", cells.join(" | ")));
    }
    table
}

/// `ToolChoiceNone` as `tool choice none`.
fn words(feature: ApiFeature) -> String {
    let mut words = String::new();
    for (at, character) in format!("{feature:?}").char_indices() {
        if at > 0 && character.is_ascii_uppercase() {
            words.push(' ');
        }
        words.push(character.to_ascii_lowercase());
    }
    words
}

fn field_cell(field: &str) -> String {
    if field.is_empty() { "–".to_owned() } else { format!("`{field}`") }
}

fn support_cell(support: FeatureSupport) -> String {
    let with = |what: &str, why: &str| match why {
        "" => what.to_owned(),
        why => format!("{what}: {why}"),
    };
    match support {
        FeatureSupport::Kept => "kept".to_owned(),
        FeatureSupport::Changed(how) => with("changed", how),
        FeatureSupport::Dropped(why) => with("dropped", why),
        FeatureSupport::Refused(why) => with("refused", why),
    }
}
