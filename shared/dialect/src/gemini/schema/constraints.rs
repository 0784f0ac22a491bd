//! Expresses the constraints that the subset has no keyword for: as a range where that is exact, and otherwise in the
//! description.

use serde_json::Value;

/// Keywords that restrict the valid values. Other unknown keywords, such as `format`, only annotate them.
const ASSERTIONS: [&str; 20] = [
    "enum",
    "const",
    "multipleOf",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "uniqueItems",
    "contains",
    "minContains",
    "maxContains",
    "prefixItems",
    "items",
    "additionalProperties",
    "patternProperties",
    "propertyNames",
    "dependentRequired",
    "dependentSchemas",
    "not",
    "if",
    "then",
    "else",
];

/// Whether the keyword with this value restricts anything.
pub(super) fn is_assertion(name: &str, value: &Value) -> bool {
    ASSERTIONS.contains(&name) && (name, value) != ("uniqueItems", &Value::Bool(false))
}

/// The bounds of a range that holds exactly these values: one number, or consecutive integers.
pub(super) fn exact_range(values: &[Value]) -> Option<(Value, Value)> {
    if let [number @ Value::Number(_)] = values {
        return Some((number.clone(), number.clone()));
    }
    let mut integers: Vec<i64> = values.iter().map(Value::as_i64).collect::<Option<_>>()?;
    integers.sort_unstable();
    integers.dedup();
    let min = *integers.first()?;
    let max = *integers.last()?;
    (max.abs_diff(min) < integers.len() as u64).then(|| (min.into(), max.into()))
}

/// The subset's type of values that are all booleans, all integers or all numbers.
pub(super) fn common_type(values: &[Value]) -> Option<&'static str> {
    let all = |is: fn(&Value) -> bool| !values.is_empty() && values.iter().all(is);
    let types = [
        (all(Value::is_boolean), "BOOLEAN"),
        (all(Value::is_i64), "INTEGER"),
        (all(Value::is_number), "NUMBER"),
    ];
    types.into_iter().find_map(|(is_common, name)| is_common.then_some(name))
}
