//! Hosted models whose prices and limits come from the product's built-in catalogue.

use serde_json::Value;

/// The preset and catalogue of a simulated provider with such models.
pub(crate) const PRESET: &str = "openai";

/// The catalogue's entry for a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedModel {
    /// An input token's price, in nano-dollars.
    pub input_price: u64,
    /// An output token's price, in nano-dollars.
    pub output_price: u64,
    /// The context window, in tokens.
    pub context: u64,
    /// The output cap of calls without `max_tokens`.
    pub output_cap: u64,
}

impl ListedModel {
    /// The entry of the model `name`; `None` if it has no limits, or no prices in whole nano-dollars per token.
    pub(super) fn find(name: &str) -> Option<Self> {
        let known = central_core::model_facts::service(PRESET)?.find(name)?;
        Some(Self {
            input_price: per_token(known.price.get("input")?)?,
            output_price: per_token(known.price.get("output")?)?,
            context: known.context?,
            output_cap: known.output_cap?,
        })
    }
}

/// Converts dollars per million tokens to nano-dollars per token, which moves the decimal point by three places.
fn per_token(rate: &Value) -> Option<u64> {
    let text = rate.as_str().map_or_else(|| rate.to_string(), str::to_owned);
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    if fraction.len() > 3 {
        return None;
    }
    format!("{whole}{fraction:0<3}").parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rate_is_converted_exactly_or_not_at_all() {
        assert_eq!(per_token(&json!("0.15")), Some(150));
        assert_eq!(per_token(&json!(2)), Some(2_000));
        assert_eq!(per_token(&json!("0.0375")), None);
    }
}
