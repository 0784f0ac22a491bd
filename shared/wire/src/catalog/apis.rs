//! The APIs that serve a model besides its `dialect`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Dialect, Model, RequestOverrides};

/// The APIs that serve a model besides its `dialect`, at the same base URL and with the same keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherApis(pub BTreeMap<Dialect, ApiSettings>);

/// The settings of one more API of an upstream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiSettings {
    /// False turns off an API that a preset or the provider declares.
    pub enabled: bool,
    /// Deviations of the requests from this API.
    pub request: RequestOverrides,
}

impl OtherApis {
    /// The dialects that can be declared: those that clients speak.
    pub const DIALECTS: [Dialect; 4] =
        [Dialect::Openai, Dialect::Anthropic, Dialect::Gemini, Dialect::Responses];

    /// Merges with `below`; these settings take precedence.
    pub fn merged_over(&self, below: &Self) -> Self {
        let mut merged = below.0.clone();
        for (dialect, above) in &self.0 {
            let request = merged
                .get(dialect)
                .map_or_else(|| above.request.clone(), |below| above.request.merged_over(&below.request));
            merged.insert(*dialect, ApiSettings { enabled: above.enabled, request });
        }
        Self(merged)
    }

    /// Whether `dialect` is declared and enabled.
    pub fn offers(&self, dialect: Dialect) -> bool {
        self.0.get(&dialect).is_some_and(|api| api.enabled)
    }

    /// The overrides of requests in `dialect`, if it is offered. Of the `main` dialect's overrides they inherit those
    /// that do not depend on the API: headers, removed fields, the policy for unpriced fields and, between OpenAI's two
    /// APIs, the service tier.
    pub fn overrides(
        &self,
        dialect: Dialect,
        main: (Dialect, &RequestOverrides),
    ) -> Option<RequestOverrides> {
        let (main_dialect, main) = main;
        let api = self.0.get(&dialect).filter(|api| api.enabled)?;
        let share_tiers =
            [dialect, main_dialect].iter().all(|one| matches!(one, Dialect::Openai | Dialect::Responses));
        let tier = main.set.get_key_value("service_tier").filter(|_tier| share_tiers);
        let inherited = RequestOverrides {
            headers: main.headers.clone(),
            remove: main.remove.clone(),
            set: tier.map(|(name, value)| (name.clone(), value.clone())).into_iter().collect(),
            unpriced: main.unpriced.clone(),
            ..RequestOverrides::default()
        };
        Some(api.request.merged_over(&inherited))
    }
}

impl Model {
    /// The model as it is called through another of its APIs; `None` if it does not offer that one. A mapping or a JSON
    /// schema describes the bodies of the main dialect, so a model that has one offers no other API.
    pub fn through(&self, dialect: Dialect) -> Option<Self> {
        let is_described =
            self.mapping.is_some() || self.schema.request.is_some() || self.schema.response.is_some();
        if dialect == self.dialect || is_described {
            return None;
        }
        let request = self.profile.apis.overrides(dialect, (self.dialect, &self.request));
        let request = request.or_else(|| self.detects_api(dialect).then(|| (*self.request).clone()))?;
        Some(Self { dialect, request: Box::new(request), ..self.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn declared(dialect: Dialect, enabled: bool, chat_path: Option<&str>) -> OtherApis {
        let request = RequestOverrides { chat_path: chat_path.map(str::to_owned), ..Default::default() };
        OtherApis([(dialect, ApiSettings { enabled, request })].into())
    }

    #[test]
    fn a_model_keeps_or_turns_off_the_apis_of_its_provider() {
        let provider = declared(Dialect::Responses, true, Some("/r"));
        assert_eq!(declared(Dialect::Responses, true, None).merged_over(&provider), provider);
        assert!(!declared(Dialect::Responses, false, None).merged_over(&provider).offers(Dialect::Responses));
    }

    #[test]
    fn another_api_inherits_headers_and_a_shared_tier_but_no_path_or_cap_field() {
        let main = RequestOverrides {
            chat_path: Some("/chat".into()),
            cap_field: Some("max_tokens".into()),
            headers: [("x-team".into(), "a".into())].into(),
            set: [("service_tier".into(), "\"flex\"".into()), ("seed".into(), "1".into())].into(),
            ..RequestOverrides::default()
        };
        let of = |dialect| declared(dialect, true, None).overrides(dialect, (Dialect::Openai, &main));
        let headers = RequestOverrides { headers: main.headers.clone(), ..RequestOverrides::default() };
        let set = [("service_tier".into(), "\"flex\"".into())].into();
        assert_eq!(of(Dialect::Responses), Some(RequestOverrides { set, ..headers.clone() }));
        assert_eq!(of(Dialect::Anthropic), Some(headers));
    }
}
