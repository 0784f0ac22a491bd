//! Turns the options of `create` and `edit` into fields of the configuration.

use serde_json::{Map, Value, json};
use wire::catalog::ObjectKind;

use super::usage_error;
use crate::args::objects::{FlagEffect, WriteArgs};
use crate::failure::CliError;

/// The path of a model's placement settings.
pub(super) const PLACEMENT: &str = "serving.placement";

/// The values that the options set, by dotted path. `was_placed` is whether the stored object is a placed model.
pub(super) fn of_flags(
    kind: ObjectKind,
    options: &WriteArgs,
    was_placed: bool,
) -> Result<Map<String, Value>, CliError> {
    let mut fields = Map::new();
    let mut credential = credential(options)?;
    for (flag, values) in &options.flags {
        let (path, value) = match flag.effect {
            FlagEffect::Field(path) | FlagEffect::Items(path) if *values == ["null"] => (path, Value::Null),
            FlagEffect::Field(path) => (path, values.last().map_or(Value::Bool(true), |text| json!(text))),
            FlagEffect::Items(path) => (path, json!(values)),
            FlagEffect::AuthScheme(scheme) => ("auth", json!({ "scheme": scheme })),
            FlagEffect::Replicas => {
                ("replicas", replicas(values, options.value("region"), credential.take().as_ref()))
            }
            FlagEffect::ReplicaBound(bound) => {
                fields.extend(values.iter().map(|text| replica_bound(bound, text)));
                continue;
            }
            FlagEffect::RoutingRules => {
                ("rules", values.iter().zip(1..).map(routing_rule).collect::<Result<Value, _>>()?)
            }
            FlagEffect::GuardrailRules(field, action) => ("rules", guardrail_rules(field, action, values)),
            FlagEffect::Credential(_)
            | FlagEffect::ApplyTo(_)
            | FlagEffect::ReplicaRegion
            | FlagEffect::Extra => continue,
        };
        match (fields.entry(path).or_insert(Value::Null), value) {
            (Value::Array(items), Value::Array(more)) => items.extend(more),
            (field, value) => *field = value,
        }
    }
    if was_placed || fields.keys().chain(&options.fields).any(|path| path.starts_with(PLACEMENT)) {
        fields.extend(credential.take().map(|reference| (format!("{PLACEMENT}.credential"), reference)));
    }
    if credential.is_some() && kind != ObjectKind::Provider {
        return Err(usage_error("--key-env and --key-file need --url, or a placed model")
            .hint("a hosted model uses its provider's key"));
    }
    fields.extend(credential.map(|reference| ("credential".to_owned(), reference)));
    Ok(fields)
}

/// The reference to the credential, as in a file.
fn credential(options: &WriteArgs) -> Result<Option<Value>, CliError> {
    let given = options.flags.iter().find_map(|(flag, values)| match flag.effect {
        FlagEffect::Credential(source) => Some((source, values.last()?)),
        _other => None,
    });
    match given {
        Some(("file", path)) => {
            let path = std::path::absolute(path).map_err(CliError::local)?;
            Ok(Some(json!({"file": path.to_string_lossy()})))
        }
        // The message omits the value, which may be the key itself.
        Some((_env, name)) if crate::sources::variable(name).is_none() => {
            Err(usage_error("--key-env names a variable that is not set")
                .hint("export the variable, and give its name without a $"))
        }
        other => Ok(other.map(|(source, name)| json!({ source: name }))),
    }
}

fn replicas(urls: &[String], region: Option<&str>, credential: Option<&Value>) -> Value {
    let replica = |url: &String| {
        let fields = [("url", json!(url)), ("region", json!(region)), ("credential", json!(credential))];
        fields.into_iter().filter(|(_name, value)| !value.is_null()).collect::<Value>()
    };
    urls.iter().map(replica).collect()
}

/// The path and the value that `N` or `REGION=N` sets.
fn replica_bound(bound: &str, text: &str) -> (String, Value) {
    let (path, count) = match text.split_once('=') {
        Some((region, count)) => (format!("{PLACEMENT}.per_region[{region}].{bound}"), count),
        None => (format!("{PLACEMENT}.{bound}"), text),
    };
    (path, if count == "null" { Value::Null } else { json!(count) })
}

fn routing_rule((text, number): (&String, usize)) -> Result<Value, CliError> {
    let (condition, models) = text.rsplit_once("=>").ok_or_else(|| {
        usage_error("--rule needs the form 'CONDITION => MODEL', such as 'prompt.tokens > 8000 => gpt-5'")
    })?;
    let targets: Vec<_> = models.split(',').map(str::trim).collect();
    Ok(json!({"name": format!("rule-{number}"), "when": condition.trim(), "targets": targets}))
}

fn guardrail_rules(field: &str, action: &str, values: &[String]) -> Value {
    if field == "words" {
        return json!([{"name": field, field: values, "action": action}]);
    }
    let rule = |(value, number): (&String, usize)| {
        let name = if field == "detect" { value.clone() } else { format!("{action}-{number}") };
        json!({"name": name, field: value, "action": action})
    };
    values.iter().zip(1..).map(rule).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::objects::ObjectVerb;
    use crate::args::tree::{Command, Models, Routes, Tenants};

    fn fields(line: &str) -> Result<Value, CliError> {
        let words: Vec<_> = format!("portolan {line}").split(' ').map(std::ffi::OsString::from).collect();
        let object = match crate::help::parse(&words).map_err(CliError::local)?.command {
            Command::Providers(verb) => verb.0,
            Command::Models { command: Models::Object(verb), .. } => verb.0,
            Command::Routes(Routes::Object(verb)) => verb.0,
            Command::Tenants(Tenants::Object(verb)) => verb.0,
            other => panic!("{other:?}"),
        };
        let ObjectVerb::Write(options) = &object.verb else { panic!() };
        of_flags(object.noun.kind, options, false).map(Value::Object)
    }

    #[test]
    fn fallbacks_follow_the_models_in_any_order_of_options() {
        let rule = json!({"name": "rule-1", "when": "x>=1", "targets": ["d", "a"]});
        let route = fields("routes create r --fallback b,c --model a --rule x>=1=>d,a").unwrap();
        assert_eq!(route, json!({"targets": ["a", "b", "c"], "rules": [rule]}));
        assert!(fields("routes edit r --fallback b").is_err(), "it would drop the first model");
    }

    #[test]
    fn a_placed_model_takes_bounds_for_the_mesh_and_for_regions_and_a_key_without_a_url() {
        let set = fields("models edit m --min-replicas 0,us=2 --max-replicas eu=null --key-file /k").unwrap();
        let expected = json!({
            "serving.placement.min_replicas": "0",
            "serving.placement.per_region[us].min_replicas": "2",
            "serving.placement.per_region[eu].max_replicas": null,
            "serving.placement.credential": {"file": "/k"},
        });
        assert_eq!(set, expected);
        assert!(fields("models edit m --key-file /k").is_err());
    }

    #[test]
    fn a_region_applies_to_each_given_server() {
        let model = fields("models create m --url http://a --region us --url http://b").unwrap();
        let replica = |url| json!({"url": url, "region": "us"});
        assert_eq!(model, json!({"replicas": [replica("http://a"), replica("http://b")]}));
        assert!(fields("models edit m --region us").is_err());
    }

    #[test]
    fn clients_credentials_exclude_a_stored_key() {
        let marked = fields("providers edit p --client-credentials").unwrap();
        assert_eq!(marked, json!({"auth": {"scheme": "client"}}));
        assert!(fields("providers create p --client-credentials --key-file /k").is_err());
    }

    #[test]
    fn only_null_removes_a_field() {
        assert_eq!(fields("tenants edit t --model null").unwrap(), json!({"models": null}));
        assert!(fields("tenants edit t --requests-per-min=").is_err());
    }

    #[test]
    fn a_key_in_place_of_its_variable_is_not_repeated() {
        let error = fields("providers create p --key-env hunter2").unwrap_err().to_string();
        assert!(error.contains("not set") && !error.contains("hunter2"), "{error}");
    }
}
