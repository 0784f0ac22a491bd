//! Fits a request in the target's own API by editing its bytes, so unknown fields are kept.
//!
//! Only what the traits say the model rejects is changed. A request that fits is not copied.

mod locate;
mod paths;
mod reasoning;

use bytes::Bytes;
use json::{Edits, IndexedJson};
use serde::de::DeserializeOwned;
use serde_json::{Map, Number, Value, json};
use wire::catalog::traits::{ModelTraits, SamplingField, SystemMessages};

use super::names::NameRule;
use super::{FitTarget, ReplacedNames, options, roles, tools};
use crate::ClientApi;
use crate::canon::{ApiFeature, ConversionError, LossReport, ReasoningConfig, SamplingParams};
use locate::Found;
use paths::Field;

/// The result of fitting a request in place.
#[derive(Debug, PartialEq, Eq)]
pub enum PassthroughFit {
    /// The model accepts the request as it is.
    Unchanged,
    /// The edited request, and the names to restore in the response.
    Edited(Bytes, ReplacedNames),
    /// Messages must be merged or moved, which needs a conversion. Only for chat completions.
    NeedsConversion,
}

/// Fits a request in the API of `target.client`.
///
/// # Errors
/// [`ConversionError`] names a field that cannot be fitted without changing the call's meaning.
pub fn fit_passthrough(
    json: &IndexedJson,
    target: FitTarget<'_>,
    losses: &mut LossReport,
) -> Result<PassthroughFit, ConversionError> {
    if *target.traits == ModelTraits::default() {
        return Ok(PassthroughFit::Unchanged);
    }
    let body = json.text();
    let found = locate::locate(json, paths::of(target.client));
    let mut request = RequestFitter { body, found: &found, target, edits: Edits::default(), losses };
    if target.client == ClientApi::Openai && request.needs_conversion() {
        return Ok(PassthroughFit::NeedsConversion);
    }
    request.check_tool_choice()?;
    request.roles();
    let thinking = request.reasoning();
    request.sampling(thinking);
    request.stops_and_user();
    let names = request.names()?;
    Ok(request
        .edits
        .apply(json.body())
        .map_or(PassthroughFit::Unchanged, |body| PassthroughFit::Edited(body, names)))
}

struct RequestFitter<'a> {
    body: &'a str,
    found: &'a [Found<Field>],
    target: FitTarget<'a>,
    edits: Edits,
    losses: &'a mut LossReport,
}

impl<'a> RequestFitter<'a> {
    fn all(&self, field: Field) -> impl Iterator<Item = &'a Found<Field>> + use<'a> {
        self.found.iter().filter(move |found| found.what == field)
    }

    fn bytes(&self, found: &Found<Field>) -> &'a [u8] {
        self.body.as_bytes().get(found.value.clone()).unwrap_or_default()
    }

    /// The first occurrence of a field, if it has the expected type.
    fn get<T: DeserializeOwned>(&self, field: Field) -> Option<(&'a Found<Field>, T)> {
        let found = self.all(field).next()?;
        Some((found, serde_json::from_slice(self.bytes(found)).ok()?))
    }

    /// A string's text with its escapes; empty for another type.
    fn word(&self, found: &Found<Field>) -> &'a str {
        let rest = self.body.get(found.value.clone()).and_then(|value| value.strip_prefix('"'));
        rest.and_then(|rest| rest.strip_suffix('"')).unwrap_or_default()
    }

    fn replace(&mut self, found: &Found<Field>, value: impl Into<Value>) {
        self.edits.splice(found.value.clone(), value.into().to_string());
    }

    fn remove(&mut self, found: &Found<Field>) {
        self.edits.remove(found.start..found.value.end);
    }

    fn report(&mut self, feature: ApiFeature, note: &'static str) {
        self.losses.drop(self.losses.field_path(feature), note);
    }

    fn check_tool_choice(&self) -> Result<(), ConversionError> {
        let is_forced = |choice: &Found<Field>| {
            let is_inside = |name: &Found<Field>| choice.value.contains(&name.start);
            let is_narrowed = memchr::memmem::find(self.bytes(choice), b"\"auto\"").is_some();
            matches!(self.word(choice), "required" | "any" | "tool")
                || (!is_narrowed && self.all(Field::DeclaredName).any(is_inside))
        };
        if self.all(Field::ToolChoice).take(1).any(is_forced) {
            tools::check_forced_choice(self.target.traits, self.losses)?;
        }
        Ok(())
    }

    fn needs_conversion(&self) -> bool {
        let traits = self.target.traits;
        let roles = || self.all(Field::Role).map(|role| self.word(role));
        let turns = || {
            let later = roles().skip_while(|role| is_system(role));
            later.map(|role| if is_system(role) { "user" } else { role })
        };
        let is_repeated = |(role, next): (&str, &str)| role == next && role != "tool";
        let max_leading = match traits.system_messages {
            Some(SystemMessages::Never) => 0,
            Some(_) | None => usize::MAX,
        };
        roles().take_while(|role| is_system(role)).count() > max_leading
            || (traits.user_first == Some(true) && turns().next() == Some("assistant"))
            || (traits.alternating_roles == Some(true) && turns().zip(turns().skip(1)).any(is_repeated))
    }

    fn roles(&mut self) {
        let traits = self.target.traits;
        let is_restricted = traits.system_messages.is_some_and(|allowed| allowed != SystemMessages::Anywhere);
        let mut role = "";
        let mut previous = None;
        let mut end = 0;
        for found in self.found {
            if found.what == Field::Role {
                role = self.word(found);
                // Messages has a field for the system prompt, so each system message in the list is a later one.
                let is_later = previous.is_some_and(|previous| !is_system(previous));
                if is_restricted
                    && is_system(role)
                    && (is_later
                        || self.target.client == ClientApi::Anthropic
                        || traits.system_messages == Some(SystemMessages::Never))
                {
                    role = "user";
                    self.replace(found, role);
                    self.report(ApiFeature::Prefill, roles::SYSTEM_AS_USER);
                }
            } else if found.what == Field::Message {
                if traits.user_after_tool_result == Some(false) && previous == Some("tool") && role == "user"
                {
                    self.add_message(end, "assistant", roles::ACKNOWLEDGEMENT, roles::ACKNOWLEDGEMENT_ADDED);
                }
                (previous, end) = (Some(role), found.value.end);
            }
        }
        // Servers of chat completions have their own fields that allow a prefill.
        if traits.prefill == Some(false)
            && self.target.client == ClientApi::Anthropic
            && previous == Some("assistant")
        {
            self.add_message(end, "user", roles::CONTINUATION, roles::CONTINUATION_ADDED);
        }
    }

    fn add_message(&mut self, after: usize, role: &str, text: &str, note: &'static str) {
        self.edits.splice(after..after, format!(",{}", json!({"role": role, "content": text})));
        self.report(ApiFeature::Prefill, note);
    }

    fn sampling(&mut self, thinking: Option<ReasoningConfig>) {
        let given =
            options::NUMERIC_FIELDS.map(|(field, _feature)| self.get::<Number>(Field::Sampling(field)));
        let (bias, logit_bias) = self.get::<Map<_, _>>(Field::Sampling(SamplingField::LogitBias)).unzip();
        let bias = bias.filter(|_found| logit_bias.as_ref().is_some_and(|bias| !bias.is_empty()));
        let mut sampling =
            SamplingParams { logit_bias: logit_bias.unwrap_or_default(), ..SamplingParams::default() };
        for (number, given) in options::numbers(&mut sampling).into_iter().zip(&given) {
            *number = given.as_ref().map(|(_found, number)| number.clone());
        }
        options::fit_sampling(&mut sampling, thinking, self.target.traits, self.losses);
        for (fitted, given) in options::numbers(&mut sampling).into_iter().zip(given) {
            match (fitted.take(), given) {
                (None, Some((found, _number))) => self.remove(found),
                (Some(fitted), Some((found, number))) if fitted != number => {
                    self.replace(found, fitted);
                }
                _unchanged => {}
            }
        }
        if let Some(bias) = bias.filter(|_found| sampling.logit_bias.is_empty()) {
            self.remove(bias);
        }
    }

    fn stops_and_user(&mut self) {
        let traits = self.target.traits;
        let single = || self.get(Field::Stops).map(|(found, stop)| (found, vec![stop]));
        if let Some((found, mut stops)) = self.get::<Vec<String>>(Field::Stops).or_else(single) {
            let given = stops.len();
            options::fit_stops(&mut stops, traits, self.losses);
            match stops.len() {
                kept if kept == given => {}
                0 => self.remove(found),
                _fewer => self.replace(found, stops),
            }
        }
        for found in self.all(Field::User).filter(|_found| traits.max_user_id_length.is_some()) {
            let Ok(given) = serde_json::from_slice::<String>(self.bytes(found)) else { continue };
            let mut user = Some(given.clone());
            options::fit_user(&mut user, traits, self.losses);
            match user {
                None => self.remove(found),
                Some(user) if user != given => self.replace(found, user),
                Some(_unchanged) => {}
            }
        }
    }

    fn names(&mut self) -> Result<ReplacedNames, ConversionError> {
        let names = NameRule::for_names(self.target.traits);
        let ids = NameRule::for_ids(self.target.traits);
        let mut replaced = ReplacedNames::default();
        for found in self.found {
            let rule = match found.what {
                Field::DeclaredName | Field::UsedName => names,
                Field::ToolId => ids,
                _other => None,
            };
            let Some(rule) = rule.filter(|rule| !rule.accepts(self.word(found))) else { continue };
            // Without its escapes, the text may be accepted after all.
            let text = serde_json::from_slice::<String>(self.bytes(found)).ok();
            let Some(text) = text.filter(|text| !rule.accepts(text)) else { continue };
            let replacement = if found.what == Field::ToolId {
                replaced.id(&text, rule, self.losses)?
            } else {
                replaced.name(&text, rule, self.losses)?
            };
            self.replace(found, replacement);
        }
        if !replaced.is_empty() {
            self.all(Field::DeclaredName)
                .try_for_each(|name| replaced.check_kept(self.word(name), self.losses))?;
        }
        Ok(replaced)
    }
}

fn is_system(role: &str) -> bool {
    matches!(role, "system" | "developer")
}
