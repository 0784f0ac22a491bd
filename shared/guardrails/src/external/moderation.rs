//! OpenAI's moderations API, which classifies texts and changes none.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::json;

use super::{ResponseError, check_count, check_label, check_score, parse};

/// The path of the API.
pub const PATH: &str = "/v1/moderations";

/// The category of a text that is flagged without one.
pub const UNSPECIFIED_CATEGORY: &str = "unspecified";

/// One call of a moderation model.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it holds prompts and completions")]
pub struct ModerationRequest<'a> {
    /// The moderation model.
    pub model: &'a str,
    /// The texts; at least one.
    pub texts: &'a [&'a str],
    /// The lowest score that counts, between 0 and 1, by category. For other categories, the model's own flags count.
    pub thresholds: &'a BTreeMap<String, f64>,
}

#[derive(Deserialize)]
struct RawResponse {
    results: Vec<RawResult>,
}

/// Categories that a model does not know may be `null`.
#[derive(Deserialize)]
struct RawResult {
    flagged: bool,
    #[serde(default)]
    categories: BTreeMap<String, Option<bool>>,
    #[serde(default)]
    category_scores: BTreeMap<String, Option<f64>>,
}

impl ModerationRequest<'_> {
    /// The JSON body.
    pub fn body(&self) -> Vec<u8> {
        json!({"model": self.model, "input": self.texts}).to_string().into_bytes()
    }

    /// The JSON body that has the image at the URL in `texts` checked. A call takes one image.
    pub fn image_body(&self) -> Vec<u8> {
        let image = json!({"type": "image_url", "image_url": {"url": self.texts.first()}});
        json!({"model": self.model, "input": [image]}).to_string().into_bytes()
    }

    /// Parses the model's response into the violated categories of each text. A text with none passes.
    ///
    /// # Errors
    /// [`ResponseError`] if the response is malformed, or lacks a result or a score that is needed.
    pub fn parse_response(&self, body: &[u8]) -> Result<Vec<BTreeSet<String>>, ResponseError> {
        let RawResponse { results } = parse(body)?;
        check_count(self.texts.len(), results.len())?;
        let violations = |result: RawResult| {
            let mut names = result.reaching(self.thresholds)?;
            names.extend(
                result.flagged_categories()?.into_iter().filter(|name| !self.thresholds.contains_key(name)),
            );
            Ok(names)
        };
        results.into_iter().map(violations).collect()
    }
}

impl RawResult {
    fn flagged_categories(self) -> Result<BTreeSet<String>, ResponseError> {
        let flagged = self.categories.into_iter().filter(|(_, flag)| *flag == Some(true));
        let mut names: BTreeSet<_> = flagged.map(|(name, _)| name).collect();
        names.iter().try_for_each(|name| check_label(name))?;
        if self.flagged && names.is_empty() {
            names.insert(UNSPECIFIED_CATEGORY.to_owned());
        }
        Ok(names)
    }

    fn reaching(&self, thresholds: &BTreeMap<String, f64>) -> Result<BTreeSet<String>, ResponseError> {
        let mut names = BTreeSet::new();
        for (name, threshold) in thresholds {
            let score =
                self.category_scores.get(name).copied().flatten().ok_or(ResponseError::MissingScore)?;
            if check_score(score)? >= *threshold {
                names.insert(name.clone());
            }
        }
        Ok(names)
    }
}
