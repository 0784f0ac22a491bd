//! The shipped traits of model families, services and dialects, read from `families.ini`.
//!
//! They are not stored in the configuration. Each node resolves them when the configuration changes, so they apply at
//! every format level.

use std::sync::LazyLock;

use super::ModelTraits;
use crate::catalog::{Dialect, Model, Provider};

static SECTIONS: LazyLock<Vec<Section>> =
    LazyLock::new(|| parse(include_str!("families.ini")).unwrap_or_default());

/// The traits of one family, service or dialect.
#[derive(Debug, Default)]
struct Section {
    kind: &'static str,
    name: &'static str,
    /// Patterns of model names or host names, in which `*` matches any text.
    patterns: Vec<&'static str>,
    traits: ModelTraits,
}

fn parse(file: &'static str) -> Result<Vec<Section>, String> {
    let mut sections = Vec::<Section>::new();
    for line in file.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let header = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')?.split_once(' '));
        if let Some((kind, name)) = header {
            sections.push(Section { kind, name, ..Section::default() });
            continue;
        }
        let (Some((key, value)), Some((section, earlier))) =
            (line.split_once('='), sections.split_last_mut())
        else {
            return Err(format!("{line}: is neither a header nor a field of a section"));
        };
        match (key.trim(), value.trim()) {
            ("match", patterns) => section.patterns.extend(patterns.split(',').map(str::trim)),
            ("extends", name) => {
                let parent = earlier.iter().find(|other| other.kind == section.kind && other.name == name);
                let parent = parent.ok_or_else(|| format!("{line}: names no earlier section"))?;
                section.traits = section.traits.merged_over(&parent.traits);
            }
            (name, value) => section.traits.set(name, value).map_err(|error| format!("{line}: {error}"))?,
        }
    }
    Ok(sections)
}

fn of_kind(kind: &str) -> impl DoubleEndedIterator<Item = &'static Section> {
    SECTIONS.iter().filter(move |section| section.kind == kind)
}

/// The section with the `given` name or, without one, the last section that matches `subject`.
fn select(kind: &str, given: Option<&str>, subject: &str) -> Option<&'static Section> {
    let subject = subject.to_ascii_lowercase();
    of_kind(kind).rfind(|section| match given {
        Some(name) => section.name == name,
        None => section.patterns.iter().any(|pattern| is_match(pattern, &subject)),
    })
}

fn is_match(pattern: &str, text: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_circumfix(prefix, suffix);
    inner
        .and_then(|inner| middle.split('*').try_fold(inner, |text, part| Some(text.split_once(part)?.1)))
        .is_some()
}

fn host_of(url: &str) -> &str {
    let authority = url.split_once("://").map_or(url, |(_scheme, rest)| rest);
    authority.split(['/', ':']).next().unwrap_or(authority)
}

/// The names that `family` accepts.
pub fn family_names() -> impl Iterator<Item = &'static str> {
    of_kind("family").map(|section| section.name)
}

/// The names that `service` accepts.
pub fn service_names() -> impl Iterator<Item = &'static str> {
    of_kind("service").map(|section| section.name)
}

impl ModelTraits {
    /// Adds the traits of the service at `base_url` and of the family of `upstream_model`, unless these traits name
    /// others.
    pub fn resolved(&self, upstream_model: &str, base_url: &str) -> Self {
        let mut traits = self.clone();
        if let Some(service) = select("service", self.service.as_deref(), host_of(base_url)) {
            traits = Self { service: Some(service.name.into()), ..traits.merged_over(&service.traits) };
        }
        // Patterns that begin with `/` match at the start of the name or after an organization or a path.
        let name = format!("/{upstream_model}");
        if let Some(family) = select("family", self.family.as_deref(), &name) {
            traits = Self { family: Some(family.name.into()), ..traits.merged_over(&family.traits) };
        }
        traits
    }

    /// Adds what is safe to assume when a request is converted to `dialect`. Does not allocate.
    pub fn for_dialect(&self, dialect: Dialect) -> Self {
        let defaults = of_kind("dialect").find(|section| section.name == dialect.as_str());
        defaults.map_or_else(|| self.clone(), |defaults| self.merged_over(&defaults.traits))
    }

    /// The `min_output_cap` of [`Self::for_dialect`].
    pub fn min_output_cap_in(&self, dialect: Dialect) -> Option<u32> {
        self.min_output_cap.or_else(|| {
            of_kind("dialect").find(|section| section.name == dialect.as_str())?.traits.min_output_cap
        })
    }
}

impl Model {
    /// The model's traits, completed by those of its provider, its service and its family.
    pub fn resolved_traits(&self, provider: Option<&Provider>) -> ModelTraits {
        let own = &self.profile.traits;
        match provider {
            Some(provider) => {
                own.merged_over(&provider.profile.traits).resolved(self.upstream_name(), &provider.base_url)
            }
            None => own.resolved(self.upstream_name(), ""),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shipped_file_is_valid() {
        for section in parse(include_str!("families.ini")).unwrap() {
            let is_dialect = Dialect::ALL.iter().any(|dialect| dialect.as_str() == section.name);
            assert!(matches!(section.kind, "family" | "service") || is_dialect, "{section:?}");
            assert_eq!(of_kind(section.kind).filter(|other| other.name == section.name).count(), 1);
            assert!(section.patterns.iter().all(|pattern| *pattern == pattern.to_ascii_lowercase()));
        }
    }

    #[test]
    fn a_name_selects_its_family_on_every_platform() {
        for (name, family) in [
            ("claude-opus-4-20250514", Some("claude-4")),
            ("claude-sonnet-4-5@20250929", Some("claude-4-5")),
            ("eu.anthropic.claude-opus-4-8", Some("claude-4-8")),
            ("anthropic/claude-opus-5.5", Some("claude-5-5")),
            ("claude-opus-9", Some("claude")),
            ("openai/o3", Some("o3")),
            ("gpt-5-2025-08-07", Some("gpt-5")),
            ("gpt-5.4-pro", Some("gpt-5.2-pro")),
            ("publishers/google/models/gemini-2.5-flash-lite", Some("gemini-2.5-flash-lite")),
            ("Qwen/Qwen3.6-27B", Some("qwen-3.5")),
            ("zai-org/GLM-5.3", Some("glm-5.3")),
            ("devstral-medium-latest", Some("mistral-reasoning")),
            ("mistralai/Devstral-Small-2507", Some("mistral")),
            ("x-ai/grok-4.7", Some("grok-reasoning")),
            ("grok-4.20-0309-non-reasoning", Some("grok-non-reasoning")),
            ("llama-o3", None),
        ] {
            assert_eq!(ModelTraits::default().resolved(name, "").family.as_deref(), family, "{name}");
        }
    }

    #[test]
    fn declared_traits_precede_the_service_the_family_and_the_dialect() {
        let mut declared = ModelTraits::default();
        declared.set("family", "claude-4-8").unwrap();
        declared.set("max_temperature", "0.25").unwrap();
        let traits = declared.resolved("gpt-5", "https://openrouter.ai:443/api").for_dialect(Dialect::Openai);
        let entries: Vec<_> = traits.entries().map(|(name, _kind, text)| format!("{name}={text}")).collect();
        for entry in
            ["max_temperature=0.25", "max_user_id_length=128", "sampling=", "max_tool_name_length=64"]
        {
            assert!(entries.iter().any(|found| found == entry), "{entry}: {entries:?}");
        }
    }

    #[test]
    fn a_star_matches_any_text() {
        for (pattern, text, expected) in
            [("a*", "ab", true), ("*b*d", "abcd", true), ("a*a", "a", false), ("*c*b*", "abc", false)]
        {
            assert_eq!(is_match(pattern, text), expected, "{pattern} {text}");
        }
    }
}
