//! The CSV exports of hosted providers: their headings, and their names for models.

use super::bill::Quantity::{Cached, Cost, Input, Output, Requests, Uncached};
use super::columns::Column::{self, Currency, Model, Product, Quantity, Service, Time};

/// Words of an Azure meter that describe the tokens or the deployment, not the model.
const AZURE_METER_WORDS: [&str; 29] = [
    "inp", "inpt", "input", "out", "outp", "outpt", "output", "opt", "cached", "cchd", "ccchd", "cd", "wr",
    "gl", "glbl", "global", "regnl", "rgnl", "regional", "dz", "dzone", "data", "zone", "batch", "std",
    "shortco", "longco", "1m", "tokens",
];

/// Parts of the names under which clouds bill for hosted models.
const MODEL_SERVICES: [&str; 4] = ["bedrock", "cognitive", "openai", "foundry"];

/// An export that is recognized by its headings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Export {
    OpenaiUsage,
    OpenaiCost,
    AnthropicUsage,
    AnthropicCost,
    Azure,
    Aws,
}

impl Export {
    /// Each export, with two headings that identify it.
    pub(super) const SIGNATURES: [(Self, [&str; 2]); 8] = [
        (Self::OpenaiUsage, ["starttimeiso", "nummodelrequests"]),
        (Self::OpenaiUsage, ["starttime", "nummodelrequests"]),
        (Self::OpenaiCost, ["amountvalue", "lineitem"]),
        (Self::AnthropicUsage, ["usagedateutc", "modelversion"]),
        (Self::AnthropicCost, ["usagedateutc", "costusd"]),
        (Self::Azure, ["metername", "costinbillingcurrency"]),
        (Self::Azure, ["metername", "metercategory"]),
        (Self::Aws, ["lineitemusagestartdate", "lineitemusagetype"]),
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::OpenaiUsage => "OpenAI's usage export",
            Self::OpenaiCost => "OpenAI's cost export",
            Self::AnthropicUsage => "Anthropic's usage export",
            Self::AnthropicCost => "Anthropic's cost export",
            Self::Azure => "Azure's cost details",
            Self::Aws => "an AWS Cost and Usage Report",
        }
    }

    /// The columns that matter, each with its possible headings in order of preference.
    pub(super) const fn columns(self) -> &'static [(Column, &'static [&'static str])] {
        match self {
            Self::OpenaiUsage => &[
                (Time, &["starttimeiso", "starttime"]),
                (Quantity(Requests), &["nummodelrequests"]),
                (Quantity(Input), &["inputtokens"]),
                (Quantity(Cached), &["inputcachedtokens"]),
            ],
            Self::OpenaiCost => &[
                (Time, &["starttimeiso", "starttime"]),
                (Model, &["lineitem"]),
                (Quantity(Cost), &["amountvalue"]),
                (Currency, &["amountcurrency"]),
            ],
            Self::AnthropicUsage => &[
                (Time, &["usagedateutc"]),
                (Model, &["modelversion"]),
                (Quantity(Uncached), &["usageinputtokensnocache"]),
                (Quantity(Uncached), &["usageinputtokenscachewrite5m"]),
                (Quantity(Uncached), &["usageinputtokenscachewrite1h"]),
                (Quantity(Cached), &["usageinputtokenscacheread"]),
                (Quantity(Output), &["usageoutputtokens"]),
            ],
            Self::AnthropicCost => &[(Time, &["usagedateutc"])],
            Self::Azure => &[
                (Time, &["date", "usagedate", "usagedatetime"]),
                (Model, &["metername"]),
                (Quantity(Cost), &["costinusd", "costinbillingcurrency", "pretaxcost"]),
                (Currency, &["billingcurrency", "billingcurrencycode"]),
                (Service, &["metercategory"]),
            ],
            Self::Aws => &[
                (Time, &["lineitemusagestartdate"]),
                (Model, &["lineitemusagetype"]),
                (Quantity(Cost), &["lineitemunblendedcost"]),
                (Currency, &["lineitemcurrencycode"]),
                (Service, &["lineitemproductcode"]),
                (Product, &["productproductname", "product"]),
            ],
        }
    }

    /// The name of a line's charge; `None` if a cloud bills the line for something other than a hosted model.
    pub(super) fn charge(self, item: &str, service: Option<&str>, product: Option<&str>) -> Option<String> {
        if !matches!(self, Self::Azure | Self::Aws) {
            return Some(item.to_owned());
        }
        // Version 2 of the report has the product's attributes as a JSON object.
        let attributes = product.and_then(|text| serde_json::from_str::<serde_json::Value>(text).ok());
        let product =
            attributes.as_ref().map_or(product, |attributes| attributes.get("product_name")?.as_str());
        let described =
            format!("{} {}", service.unwrap_or_default(), product.unwrap_or_default()).to_lowercase();
        let is_model = item.to_lowercase().contains("token")
            || (service.is_none() && product.is_none())
            || MODEL_SERVICES.iter().any(|name| described.contains(name));
        // The usage types of AWS Marketplace do not name the model.
        let name = product.filter(|product| item.contains("MP:") && !product.is_empty()).unwrap_or(item);
        (is_model && !item.is_empty()).then(|| name.to_owned())
    }

    /// The part of a charge's name that names the model.
    pub(super) fn model(self, charge: &str) -> String {
        let model = match self {
            Self::OpenaiUsage | Self::AnthropicUsage | Self::AnthropicCost => charge.to_owned(),
            // As in `batch api | gpt-4.1-2025-04-14, input`.
            Self::OpenaiCost => {
                let item = charge.rsplit('|').next().unwrap_or(charge);
                item.split(',').next().unwrap_or(item).trim().to_owned()
            }
            Self::Azure => {
                let is_of_model = |word: &&str| !AZURE_METER_WORDS.contains(&word.to_lowercase().as_str());
                charge.split([' ', '-']).filter(is_of_model).collect::<Vec<_>>().join("-")
            }
            Self::Aws => aws_model(charge).to_owned(),
        };
        if model.is_empty() { charge.to_owned() } else { model }
    }
}

/// Finds `NovaLite` in `USE1-NovaLite-input-tokens`, and the name before `(Amazon Bedrock Edition)`.
fn aws_model(charge: &str) -> &str {
    if let Some((name, _edition)) = charge.split_once(" (Amazon Bedrock") {
        return name;
    }
    let is_region = |code: &str| {
        let letters = code.trim_end_matches(|c: char| c.is_ascii_digit());
        code == "EU" || (letters != code && letters.bytes().all(|byte| byte.is_ascii_uppercase()))
    };
    let name =
        charge.split_once('-').filter(|(code, _rest)| is_region(code)).map_or(charge, |(_code, rest)| rest);
    let end = ["-input-", "-output-", "-cache-", "-mantle-"].iter().filter_map(|unit| name.find(unit)).min();
    end.and_then(|end| name.get(..end)).unwrap_or(charge)
}
