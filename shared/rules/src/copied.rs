//! An owned copy of a call's facts, with which another thread can evaluate its conditions.

use std::collections::{BTreeMap, BTreeSet};

use base::WallMs;
use bytes::Bytes;

use crate::condition::Field;
use crate::evaluate::Facts;
use crate::value::Value;
use crate::variable::{MapVariable, Variable};

/// The facts that the conditions of one route read. The body is shared.
#[expect(missing_debug_implementations, reason = "it holds a prompt")]
pub struct CopiedFacts {
    scalars: BTreeMap<Field, Value<'static>>,
    lists: BTreeMap<Field, Vec<Value<'static>>>,
    body: Bytes,
    time: Option<WallMs>,
}

impl CopiedFacts {
    pub(crate) fn new(fields: &BTreeSet<Field>, facts: &dyn Facts, body: Bytes) -> Self {
        let mut copy = Self { scalars: BTreeMap::new(), lists: BTreeMap::new(), body, time: facts.time() };
        for field in fields {
            let value = match field {
                Field::Variable(variable) => facts.variable(*variable),
                Field::Entry(map, key) => facts.entry(*map, key),
                Field::Body(_) => None,
            };
            let scalar = match value {
                Some(Value::Bool(flag)) => Value::Bool(flag),
                Some(Value::Int(number)) => Value::Int(number),
                Some(Value::Double(number)) => Value::Double(number),
                Some(Value::Text(text)) => Value::Text(text.into_owned().into()),
                Some(Value::List(elements)) => {
                    copy.lists.insert(field.clone(), elements.to_vec());
                    continue;
                }
                // Only the body has such values.
                Some(Value::Null | Value::JsonArray(_) | Value::JsonObject(_) | Value::Absent) | None => {
                    continue;
                }
            };
            copy.scalars.insert(field.clone(), scalar);
        }
        copy
    }

    fn get(&self, field: &Field) -> Option<Value<'_>> {
        self.scalars.get(field).map(Value::borrowed).or_else(|| Some(Value::List(self.lists.get(field)?)))
    }
}

impl Facts for CopiedFacts {
    fn variable(&self, variable: Variable) -> Option<Value<'_>> {
        self.get(&Field::Variable(variable))
    }

    fn entry(&self, map: MapVariable, key: &str) -> Option<Value<'_>> {
        self.get(&Field::Entry(map, key.to_owned()))
    }

    fn body(&self) -> &[u8] {
        &self.body
    }

    fn time(&self) -> Option<WallMs> {
        self.time
    }
}
