//! Expansion of `preset: NAME` in a provider or a model into fields from [`PRESETS`]. Presets are expanded when the
//! file is read, so a later release cannot change an applied configuration.

use std::borrow::Cow;
use std::sync::LazyLock;

use settings::shape::Shape;
use settings::shape::Shape::{Defined, Names};
use settings::{FieldKey, SettingError, SettingNode, SettingValue, SourcePosition, ValueKind, text};
use wire::catalog::Operation;
use wire::catalog::engine::Engine;

/// Every preset, as YAML.
pub const PRESETS: &str = include_str!("presets.yaml");

static PARSED_PRESETS: LazyLock<Vec<(FieldKey, SettingValue)>> =
    LazyLock::new(|| settings::yaml(PRESETS).map(|all| fields(&all).to_vec()).unwrap_or_default());

pub(super) const SHAPE: Shape = Defined("preset", &Names(names));

pub(crate) fn names() -> Vec<&'static str> {
    PARSED_PRESETS.iter().map(|(key, _preset)| key.name.as_str()).collect()
}

/// Adds the preset's fields to an item of `list`, unless the item sets them.
pub(super) fn expand<'a>(list: &str, item: &SettingNode<'a>) -> Result<Cow<'a, SettingValue>, SettingError> {
    let (inherited, named): (&[&str], _) = match (list, field(fields(item.value), "preset")) {
        ("providers", Some(named)) => (
            &[
                "dialect",
                "base_url",
                "auth",
                "request",
                "default_prices",
                "traits",
                "apis",
                "errors",
                "response",
            ],
            named,
        ),
        ("models", Some(named)) if field(fields(item.value), "lora").is_none() => {
            (&["dialect", "request", "mapping", "traits", "apis", "errors", "response", "serving"], named)
        }
        ("models", Some(named)) => {
            (&["dialect", "request", "mapping", "traits", "apis", "errors", "response"], named)
        }
        _without => return Ok(Cow::Borrowed(item.value)),
    };
    let preset = text(named).ok().and_then(|name| field(&PARSED_PRESETS, &name)).ok_or_else(|| {
        let node = SettingNode { file: item.file, path: format!("{}.preset", item.path), value: named };
        node.error(format!("no such preset; expected one of {}", names().join(", ")))
    })?;
    let mut own = fields(item.value).to_vec();
    own.retain(|(key, _value)| key.name != "preset");
    // The fields of one authentication scheme do not apply to another.
    let scheme = |of: &SettingValue| text(field(fields(field(fields(of), "auth")?), "scheme")?).ok();
    let other_scheme = scheme(item.value).is_some_and(|own| Some(own) != scheme(preset));
    // An operator who allowed unpriced tools gets no fees or holds for them from an upgrade.
    let unpriced = field(&own, "request").and_then(|request| text(field(fields(request), "unpriced")?).ok());
    let fees = field(fields(preset), "tool_fees").filter(|_fees| unpriced.as_deref() != Some("allow"));
    let mut preset = fields(preset).to_vec();
    fill(&mut preset, fees.map(fields).unwrap_or_default(), named.at);
    preset.retain(|(key, _value)| {
        inherited.contains(&key.name.as_str()) && !(other_scheme && key.name == "auth")
    });
    let service = text(named).ok().and_then(|name| crate::model_facts::name_for_preset(&name));
    // Replicas with a hosted service's preset are proxies of that service.
    let is_proxy = service != Some(crate::model_facts::SELF_HOSTED)
        && ["provider", "price", "lora"].into_iter().all(|name| field(&own, name).is_none());
    if let Some((service, (key, _value))) =
        service.zip(own.first()).filter(|_| list == "providers" || is_proxy)
    {
        let value = SettingValue { at: named.at, kind: ValueKind::Text(service.to_owned()) };
        preset.push((FieldKey { name: "catalogue".to_owned(), ..key.clone() }, value));
    }
    if list == "models" {
        preset.extend(engine_operations(&own, named));
    }
    fill(&mut own, &preset, named.at);
    Ok(Cow::Owned(SettingValue { at: item.value.at, kind: ValueKind::Map(own) }))
}

/// The default `operations` of a model whose `preset` is an inference engine, unless other settings depend on them.
fn engine_operations(
    own: &[(FieldKey, SettingValue)],
    preset: &SettingValue,
) -> Option<(FieldKey, SettingValue)> {
    const DEPENDENT: [&str; 7] =
        ["capabilities", "dialect", "passthrough", "registration", "request", "schema", "verify"];
    Engine::named(&text(preset).ok()?)?;
    if DEPENDENT.into_iter().any(|name| field(own, name).is_some()) {
        return None;
    }
    let name = text(field(own, "upstream_model").or_else(|| field(own, "name"))?).ok()?;
    let operations = match crate::model_facts::likely_operation(&name) {
        pooling @ (Operation::Embeddings | Operation::Rerank) => vec![pooling],
        _generating => vec![Operation::Chat, Operation::Completions],
    };
    let value = |kind| SettingValue { at: preset.at, kind };
    let items = operations.into_iter().map(|one| value(ValueKind::Text(one.as_str().to_owned())));
    let key = FieldKey { name: "operations".to_owned(), ..own.first()?.0.clone() };
    Some((key, value(ValueKind::List(items.collect()))))
}

/// Adds the preset's fields that `own` lacks, at position `at`. A field that `own` sets to null is removed.
fn fill(own: &mut Vec<(FieldKey, SettingValue)>, preset: &[(FieldKey, SettingValue)], at: SourcePosition) {
    for (key, value) in preset {
        if field(own, &key.name).is_none() {
            let kind = if matches!(value.kind, ValueKind::Map(_)) {
                ValueKind::Map(Vec::new())
            } else {
                value.kind.clone()
            };
            own.push((FieldKey { at, ..key.clone() }, SettingValue { at, kind }));
        }
        own.retain(|(given, value)| given.name != key.name || !value.is_null());
        if let Some((_key, SettingValue { kind: ValueKind::Map(inner), .. })) =
            own.iter_mut().find(|(given, _value)| given.name == key.name)
        {
            fill(inner, fields(value), at);
        }
    }
}

fn fields(value: &SettingValue) -> &[(FieldKey, SettingValue)] {
    if let ValueKind::Map(fields) = &value.kind { fields } else { &[] }
}

fn field<'a>(fields: &'a [(FieldKey, SettingValue)], name: &str) -> Option<&'a SettingValue> {
    fields.iter().find(|(key, _value)| key.name == name).map(|(_key, value)| value)
}
