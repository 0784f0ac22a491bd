//! The imagined calls with which a route's rules are tested.

use std::collections::BTreeMap;

use base::WallMs;
use serde_json::Value as Json;
use wire::catalog::{Catalog, Key};

use crate::catalog::caller_policies;
use crate::evaluate::Facts;
use crate::value::Value;
use crate::variable::{BODY, MapVariable, Type, Variable, all_names, suggestion};

/// The name under which an example gives its arrival time.
pub const TIME: &str = "time";

/// The variables that an example gives. All others are missing.
#[derive(Debug, Default)]
pub struct ExampleFacts {
    variables: BTreeMap<Variable, Value<'static>>,
    modalities: Option<Vec<Value<'static>>>,
    entries: BTreeMap<MapVariable, BTreeMap<String, String>>,
    body: String,
    /// The arrival time, from which the `time` variables are computed.
    pub time: Option<WallMs>,
}

impl ExampleFacts {
    /// The variables that all calls of a key share.
    pub fn of_key(catalog: &Catalog, key: &Key) -> Self {
        let text = |text: &str| Value::Text(text.to_owned().into());
        let names = [
            (Variable::Tenant, text(key.tenant.as_str())),
            (Variable::App, text(key.app.as_str())),
            (Variable::Key, text(key.name.as_str())),
        ];
        let mut facts = Self { variables: names.into(), ..Self::default() };
        for policy in caller_policies(catalog, key).into_iter().flatten().rev() {
            let environment =
                policy.environment.as_ref().map(|name| (Variable::Environment, text(name.as_str())));
            facts.variables.extend(environment);
            facts.entries.entry(MapVariable::Labels).or_default().extend(policy.labels.clone());
        }
        facts
    }

    pub(crate) fn of_tenant(name: &str) -> Self {
        let mut facts = Self::default();
        facts.variables.insert(Variable::Tenant, Value::Text(name.to_owned().into()));
        facts
    }

    /// Gives a variable its value.
    ///
    /// # Errors
    /// A message with a hint, if there is no such variable or it cannot have this value.
    pub fn set(&mut self, name: &str, given: &Json) -> Result<(), String> {
        if name.starts_with("time.") {
            return Err("is computed; give `time`, such as 2026-03-02T14:00:00+08:00".to_owned());
        }
        if let Some(variable) = Variable::named(name) {
            return self.set_variable(variable, given);
        }
        let map = MapVariable::named(name);
        if map.is_none() && name != BODY {
            let mut known = all_names();
            known.retain(|known| !known.starts_with("time."));
            known.push(TIME);
            return Err(format!("no such variable; {}", suggestion(name, &known)));
        }
        let members = given.as_object().ok_or("must be a mapping")?;
        let Some(map) = map else {
            self.body = given.to_string();
            return Ok(());
        };
        for (key, value) in members {
            let text = scalar_text(value).ok_or_else(|| format!("the value of {key:?} must be a string"))?;
            self.entries.entry(map).or_default().insert(map.check_key(key)?, text);
        }
        Ok(())
    }

    fn set_variable(&mut self, variable: Variable, given: &Json) -> Result<(), String> {
        let wrong = || format!("must be {}", variable.value_type().describe());
        let text = |given: &Json| {
            let text = scalar_text(given).ok_or_else(wrong)?;
            variable.check_text(&text).map(|()| Value::Text(text.into()))
        };
        let value = match variable.value_type() {
            Type::Bool => Value::Bool(given.as_bool().ok_or_else(wrong)?),
            Type::Int => Value::Int(given.as_i64().ok_or_else(wrong)?),
            Type::Double => Value::Double(given.as_f64().ok_or_else(wrong)?),
            Type::Text | Type::Null | Type::Json => text(given)?,
            Type::List(_) => {
                let elements = given.as_array().ok_or_else(wrong)?;
                self.modalities = Some(elements.iter().map(text).collect::<Result<_, _>>()?);
                return Ok(());
            }
        };
        self.variables.insert(variable, value);
        Ok(())
    }
}

/// YAML reads an unquoted header value such as `2` or `true` as a number or a boolean.
fn scalar_text(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(text.clone()),
        Json::Bool(_) | Json::Number(_) => Some(value.to_string()),
        Json::Null | Json::Array(_) | Json::Object(_) => None,
    }
}

impl Facts for ExampleFacts {
    fn variable(&self, variable: Variable) -> Option<Value<'_>> {
        match variable {
            Variable::Modalities => self.modalities.as_deref().map(Value::List),
            _scalar => self.variables.get(&variable).map(Value::borrowed),
        }
    }

    fn entry(&self, map: MapVariable, key: &str) -> Option<Value<'_>> {
        Some(self.entries.get(&map)?.get(key)?.as_str().into())
    }

    fn body(&self) -> &[u8] {
        self.body.as_bytes()
    }

    fn time(&self) -> Option<WallMs> {
        self.time
    }
}
